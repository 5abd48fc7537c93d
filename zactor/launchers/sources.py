"""The sources of a topology's own kinds, which are copied to its other hosts: all `*.py` beside its file and below."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from zactor.errors import UserError
from zactor.registry import is_file, names_class
from zactor.topology.model import Instance, Topology
from zactor.units import format_size

FILES_MAX = 2_000
BYTES_MAX = 16 << 20

NOT_OURS = "pyvenv.cfg"
"""The file that marks a folder of installed packages, which are installed on other hosts, too."""


class Sources(NamedTuple):
    """Files by their path in the topology's folder, and a name that is unique for this set."""

    name: str
    files: dict[str, bytes]


NOTHING = Sources("", {})


def sources_of(instances: tuple[Instance, ...]) -> Sources:
    """Return the sources that these nodes may need; none for installed kinds. Raises `UserError` for too many."""
    folders = {each.folder for each in instances if is_file(each.kind) or any(map(names_class, each.settings.values()))}
    return _read(folders.pop()) if folders else NOTHING


def sources_in(topology: Topology) -> Sources:
    """Return the sources that reading a topology's file needs: those of its nodes, and of its workload."""
    if topology.sim is not None and is_file(topology.sim.workload):
        return _read(topology.folder)
    return sources_of(tuple(each for process in topology.processes for each in process.instances))


def _read(folder: str) -> Sources:
    files: dict[str, bytes] = {}
    size = 0
    for path in _sources(Path(folder)):
        content = path.read_bytes()
        size += len(content)
        files[str(path.relative_to(folder))] = content
        if len(files) > FILES_MAX or size > BYTES_MAX:
            limit = f"{FILES_MAX} files or {format_size(BYTES_MAX)}"
            raise UserError(f"{folder} has more than {limit} of *.py for the other hosts; put the topology apart")
    digest = hashlib.blake2b(digest_size=16)
    for name, content in sorted(files.items()):
        digest.update(b"%d %d %b%b" % (len(os.fsencode(name)), len(content), os.fsencode(name), content))
    return Sources(digest.hexdigest(), files)


def _sources(folder: Path) -> Iterator[Path]:
    for place, folders, names in os.walk(folder):
        if NOT_OURS in names:
            folders.clear()
            continue
        folders[:] = [name for name in folders if not name.startswith((".", "__pycache__", "node_modules"))]
        yield from (Path(place, name) for name in names if name.endswith(".py"))
