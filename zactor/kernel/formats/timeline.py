"""The facts that a trace needs, and a replay does not: where the time of turns and handlers went.

They are neither inputs nor outputs, so they do not pass the tap. Only a kernel with a recorder has a `Timeline`. The
numbers in this file are stored in recordings: see `zactor/recording/file.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell, Mail, Task, Wait

LAP_NS = 1_000_000
"""Work of this length is recorded with its time. A shorter turn costs no entry."""

STALL_NS = 50_000_000
"""A timer that fires so late shows that the process could not run its actors."""

HANDLER = 11
"""The kind of the entry that notes a new state of the handler of a message."""

SUSPENDED, HOLDING, FINISHED, QUEUED, BEGUN, BATCHED, AWAITING = range(7)
"""The states of a handler. `HOLDING` is suspended with the mailbox shut. `QUEUED` waits for a place, until `BEGUN`.

`AWAITING` names the wait at which a handler now stands. It is left out if the actor has no other wait.
"""

IN_HANDLER, IN_SEVERAL, IN_TURN_END, IN_COMMIT = range(4)
"""The work of a lap: the handler of one message, those of several, `on_turn_end`, or a commit to the disk."""

SLEEP, THREAD, CALL, FILE, SYNC, CAPACITY, ITEMS, READER = range(8)
"""The sorts of waits. The reader of a stream waits for `ITEMS`, and its writer for the `READER`."""


class Timeline(Protocol):
    """The part of a recorder that notes times and waits."""

    note: Callable[[tuple[int, ...]], None]
    """Adds a `HANDLER` entry. This is the `append` of a list, so a handler that suspends pays for no Python call."""

    shut: dict[Cell, None]
    """The actors in whose shut mailbox an ask may wait. No turn has recorded such an ask."""

    def lap(self, cell: Cell, number: int, work: int, now_ns: int) -> None:
        """Note that an actor has worked on the message `number` since `Kernel.lap_ns`, and begin the next lap."""

    def waiting(self, wait: Wait, sort: int, detail: int | str = 0) -> None:
        """Note a new wait. `detail` is the span of a sleep, a function's name, a full target, or a stream's id."""

    def looping(self, task: Task) -> None:
        """Note the wait of a handler that has waited several times, with the line of its loop."""

    def begun(self, mail: Mail) -> None:
        """Note that a message has got its place, and that its handler is about to run."""

    def unsent(self, wait: Wait, cause: int, root: int) -> None:
        """Note an ask that stays in the outbox, since its connection is not open."""

    def stalled(self, due_ns: int) -> None:
        """Note that a timer fires only now, which was due at that time."""


def note_wait(wait: Wait, sort: int, detail: int | str = 0) -> None:
    """Show a new wait to the timeline of its kernel, if that has one."""
    wait.cell.kernel.observers.waiting(wait, sort, detail)
