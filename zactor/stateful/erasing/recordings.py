"""Has the processes of other nodes remove their recordings. A purge's caller with a key file knows none of them."""

from __future__ import annotations

from typing import Any

from zactor.errors import Failure
from zactor.kernel.cell import Cell
from zactor.kernel.formats.wire import RemoveRecordings
from zactor.message import Ref

ANSWER_NS = 3 * 10**9
"""The time for a process to remove its recordings. The caller of the purge waits longer for its own answer."""


async def remove_other_recordings(cell: Cell, node: str) -> list[str]:
    """Ask each running process without an instance of `node`. Return a sentence for each recording that may stay."""
    if (recordings := getattr(cell.kernel.world, "recordings", None)) is None:
        return []
    kernel = cell.kernel
    running, idle_hosts = recordings.processes()
    own = {process for name, process in kernel.peers.nodes.items() if name.partition("/")[0] == node}
    instances = {process: name for name, process in kernel.peers.nodes.items() if process not in own}
    asks = {}
    for process in sorted(instances.keys() & running):
        target: Ref[Any] = Ref(process)
        target.peer = kernel.peers.link_to(instances[process])  # the kernel finds only nodes by name
        asks[process] = kernel.ask(cell, target, RemoveRecordings(), ANSWER_NS)
    failures = [f"no process runs on the host {host}, which keeps its recordings; purge again" for host in idle_hosts]
    for process, ask in asks.items():
        try:
            failures += await ask
        except Failure as error:
            failures.append(f"{process} has not removed its recording; purge again: {error}")
    return failures
