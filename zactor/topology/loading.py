"""Loading of a topology for a command, which imports no code of users: see `zactor.plugins.apart`."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.plugins.apart import apart, quietly
from zactor.topology.compose import FILE_SIZE_MAX, Overrides, overrides_from, read_text
from zactor.topology.diagnostics import Diagnostic, Diagnostics, TopologyError
from zactor.topology.model import Topology
from zactor.topology.read import composed, read
from zactor.topology.secrets import SIZE_MAX, wants_piped
from zactor.topology.values import is_name
from zactor.units import format_size
from zactor.values.text import decode_text

PIPED = "<stdin>"
"""The name of the file of a topology that comes by standard input. Its paths are relative to the current folder."""


class GivenTopology(msgspec.Struct, frozen=True):
    """A topology as a command gets it: not checked yet, but with all that comes by standard input."""

    text: str
    path: Path
    overrides: Overrides
    piped: str = ""
    """The secret of an override with `@-`."""

    @classmethod
    def of(cls, path: Path, words: Sequence[str] = ()) -> GivenTopology:
        """Read a file, or standard input for `-`; `words` are those of `--set`. Raises `UserError`."""
        overrides = overrides_from(words)
        if path != Path("-"):
            piped = decode_text(sys.stdin.buffer.read(SIZE_MAX)) if wants_piped(overrides) else ""
            return cls(read_text(path), path, overrides, piped)
        if wants_piped(overrides):
            raise UserError("standard input can be read only once; name a file for the topology or for the secret")
        return cls(_piped_text(sys.stdin), Path(PIPED), overrides)

    def load(self, *, inline: bool = False) -> Topology:
        """Return the checked topology, as `read.load` does. Its kinds are imported here only with `inline`."""
        if inline:
            return self._read(inline=True)
        found = apart(_checked, self)
        if not isinstance(found, Topology):
            raise TopologyError(found)
        return found

    def load_to_run(self) -> Topology:
        """Return the checked topology for a command that runs its code. What that prints at import is discarded."""
        with quietly():
            return self._read()

    def named(self) -> Topology:
        """Return a topology with only the name and the folder of this one. Raises `TopologyError` without a name."""
        return self.only_named() or self.load()  # it says what is wrong

    def only_named(self) -> Topology | None:
        """Return what `named` does, or None without a name."""
        name = composed(self.text, self.path, self.overrides, Diagnostics(str(self.path), self.text)).get("name")
        if name is None or not isinstance(name.value, str) or not is_name(name.value):
            return None
        return Topology(name.value, str(self.path), str(Path(os.path.abspath(self.path)).parent), {}, (), ())

    def _read(self, *, inline: bool = False) -> Topology:
        return read(self.text, self.path, inline=inline, overrides=self.overrides, piped=self.piped)


@functools.lru_cache(maxsize=1)
def _piped_text(stream: Any) -> str:
    """Read a topology from standard input. A command may need it twice, and the stream gives it once."""
    content = stream.buffer.read(FILE_SIZE_MAX + 1)
    if len(content) > FILE_SIZE_MAX:
        raise UserError(f"standard input: a topology has at most {format_size(FILE_SIZE_MAX)}, this one has more")
    return decode_text(content)


def _checked(given: GivenTopology) -> Topology | tuple[Diagnostic, ...]:
    try:
        return given._read()
    except TopologyError as error:
        return error.diagnostics
