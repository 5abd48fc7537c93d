"""A bundle is a file that reproduces a failed simulation, even on another machine and after the code has changed.

A bundle has the faults as an explicit schedule, since later code may draw other faults from the same seed.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.storage.atomic import write_output
from zactor.topology.model import Topology
from zactor.topology.read import read
from zactor.values.texts.text import read_text
from zactor.version import VERSION

FORMAT = 5
"""The format gets a new number if a plan gets a field without which a reader would make another run."""

SIZE_MAX = 1 << 30
"""The size of the largest bundle that is read, in bytes."""


class Bundle(msgspec.Struct, frozen=True, kw_only=True):
    """A failed simulation with its plan and result.

    `file` and `text` are the name and the content of the topology's file. `command` runs the bundle again.
    """

    zactor_bundle: int = FORMAT
    version: str
    file: str
    text: str
    plan: SeedPlan
    result: SeedResult
    command: str

    @property
    def is_of_this_release(self) -> bool:
        """Whether this release has made the bundle. Under any other, the same plan may take another course."""
        return (self.version, self.zactor_bundle) == (VERSION, FORMAT)

    def topology(self, base: Path) -> Topology:
        """Return the bundled topology. Its kinds' files are found beside `file`, from the current folder or `base`."""
        file = Path(self.file)
        if not file.parent.is_dir() and not file.is_absolute():
            file = base / file
        in_trials = file.parent / "trials" / file.name  # a bundle may name a trial of `configs/` without that folder
        return read(self.text, in_trials if not file.exists() and in_trials.is_file() else file)

    def write(self, path: Path) -> None:
        """Write the bundle as readable JSON. If that fails, as on a full disk, an earlier bundle stays whole."""
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        bundle = msgspec.structs.replace(self, result=self.result.public())
        write_output(path, (msgspec.json.format(msgspec.json.encode(bundle), indent=1), b"\n"), mode=0o666)


def is_bundle(path: Path) -> bool:
    """Return whether a path names a bundle, judged by the suffix `.json`."""
    return path.suffix == ".json"


def read_bundle(path: Path, text: str | None = None) -> Bundle:
    """Read a bundle from its file, or from the `text` of that file. Raises `UserError`."""
    try:
        bundle = msgspec.json.decode(read_text(path, SIZE_MAX) if text is None else text, type=Bundle)
    except msgspec.MsgspecError as error:
        raise UserError(
            f"{path}: cannot load a failed run: the file is damaged, or was not saved by `zactor sim`: {error}"
        ) from error
    if bundle.zactor_bundle > FORMAT:
        raise UserError(
            f"{path}: the bundle has format {bundle.zactor_bundle}, but this zactor reads only format {FORMAT}: "
            "upgrade zactor"
        )
    return bundle
