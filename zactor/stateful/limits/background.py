"""`Background` runs the work for permits and threads between the turns of actors.

A permit outlives the term of a shard, and even its node: a thread cannot be stopped. And a replay has no limit to ask,
so a turn of an actor must use up no id and no token for a permit. All such work therefore belongs to one cell of the
process, which is not recorded and never stops.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.actor import Actor
from zactor.kernel.cell import NOTHING, Cell, Wait
from zactor.message import Message, Ref
from zactor.world import InterruptibleCalls

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


class Background:
    """The cell of one process that asks limits and calls the functions that have a permit or a thread."""

    def __init__(self, kernel: Kernel, purpose: str) -> None:
        self.kernel = kernel
        self.cell = Cell(kernel, f"@{purpose}/{kernel.process}", Actor, {})
        self.cell.recorded = False
        self._due: dict[Callable[[], None], None] = {}

    def soon(self, function: Callable[[], None]) -> None:
        """Call a function after the present turn. Several requests for the same function give one call."""
        if not self._due:
            self.kernel.waits.wake(self.cell, self._call_due)
        self._due[function] = None

    def _call_due(self, _wait: Wait) -> None:
        due = self._due
        self._due = {}
        for function in due:
            function()

    def new_wait(self, then: Callable[[Wait], None]) -> Wait:
        """Return a wait for the call of a function.

        `then` is called when the function ends, even if the node stopped.
        """
        wait = self.kernel.waits.wait(self.cell)
        wait.notify = then
        return wait

    def interrupt(self, wait: Wait, *, is_async: bool) -> None:
        """Cancel the coroutine of a call. A function in a thread runs to its end."""
        world = self.kernel.world
        if not wait.is_pending:
            return
        if isinstance(world, InterruptibleCalls):
            world.interrupt(wait.id)
        elif is_async:
            world.cancel(wait.id)
            self.kernel.settle(wait, None, None)

    def ask(self, target: Ref[Any], message: Message[object], timeout_ns: int, then: Callable[[Wait], None]) -> None:
        """Ask an actor, in a trace of its own."""
        self.kernel.run_for(NOTHING, self.kernel.ask, self.cell, target, message, timeout_ns).notify = then

    def is_down(self, node: str) -> bool:
        """Return whether the address book has no running process for a node. An ask would be a dead letter."""
        kernel = self.kernel
        names = kernel.routing.instances(node) or [node]
        return not any(name in kernel.cells or kernel.peers.runs(kernel.peers.process_of(name)) for name in names)


def background_of(cell: Cell, purpose: str = "permits") -> Background:
    """Return the `Background` of a cell's process. Traces show its `purpose` as the name of the sender."""
    shared: dict[str, Background] = vars(cell.kernel).setdefault("backgrounds", {})
    if purpose not in shared:
        shared[purpose] = Background(cell.kernel, purpose)
    return shared[purpose]
