"""Reads and sets the code that the processes of a topology name. Pure."""

from __future__ import annotations

from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from zactor.topology.model import Topology


def keeps_code(running: Topology) -> bool:
    """Return whether a running topology has releases. One that runs inline, in pods or by an older zactor has none."""
    return any(process.code is not msgspec.UNSET for process in running.processes)


def with_code(topology: Topology, code: str, processes: Collection[str] | None = None) -> Topology:
    """Return a topology in which these processes, or all, have the code with this id."""
    changed = (
        replace(each, code=code) if processes is None or each.name in processes else each for each in topology.processes
    )
    return replace(topology, processes=tuple(changed))
