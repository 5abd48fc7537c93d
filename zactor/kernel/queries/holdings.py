"""Lists the timers, streams and publications of a whole kernel, for the simulator's run without faults."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from zactor.kernel.cell import Cell, Task
from zactor.message import Message

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel
    from zactor.kernel.topics.publishing import Reach


def all_timers(kernel: Kernel) -> Iterator[tuple[Cell, Message[object], int]]:
    """Yield actor, message and remaining time of each timer that is set."""
    return kernel.waits.set_timers(len(kernel.waits.heap))


def all_publications(kernel: Kernel, keys_max: int) -> Iterator[tuple[str, Reach]]:
    """Yield what each actor has published, beside the actor's name."""
    return ((name, reach) for name in kernel.cells for reach in kernel.publishing.reach_of(name, keys_max))


def awaited_streams(kernel: Kernel) -> Iterator[int]:
    """Yield the id of each stream whose reader waits for the next item."""
    return (each.wait.id for each in kernel.streams.inflows.values() if each.wanted_token in kernel.pending)


def generator_of(task: Task) -> object:
    """Return the generator of a handler that makes a stream, or None."""
    return task.cell.kernel.streams.generator_for(task.mail)
