"""`Caller` lets a program that is no actor use a kernel: a client, or the probe of a test.

Each message needs a sender, so such a program has a cell. But the program has no turns, and the kernel cannot close its
tasks as it closes handlers. So the program gets each `Wait` as it is, and has to say when it no longer needs a result.

A plain ask goes to `Kernel.ask` directly: a gateway does little else, and a method here would add a Python call.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from zactor.actor import Down
from zactor.errors import ActorStopped, Failure
from zactor.kernel.cell import Cell, Mail, Wait
from zactor.kernel.hooks import InputPlace, Witness
from zactor.kernel.observers import put_observer
from zactor.message import Message, Ref, Stream

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel
    from zactor.kernel.streaming.stream_reader import StreamInflow

Result = TypeVar("Result")


class Caller:
    """Sends, watches and reads in the name of a cell, from outside of all turns."""

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self._kernel = cell.kernel

    def enter_trace(self, trace: bytes) -> Mail:
        """Give the next messages a trace context. Return the value for `leave_trace`, which must follow at once."""
        before = self._kernel.current
        self._kernel.current = Mail(None, 0, 0, 0, 0, None, None, 0, trace)
        return before

    def leave_trace(self, before: Mail) -> None:
        """Undo `enter_trace`."""
        self._kernel.current = before

    def in_trace(self, trace: bytes | None, function: Callable[..., Result], *values: object) -> Result:
        """Call a function whose messages get a trace context."""
        return self._kernel.run_for(Mail(None, 0, 0, 0, 0, None, None, 0, trace), function, *values)

    def ref(self, name: str) -> Ref[Any]:
        """Return a ref to an actor anywhere."""
        return self._kernel.ref(name)

    def send(self, target: Ref[Any], message: Message[object], timeout_ns: int) -> Wait:
        """Send a message. The `Wait` ends when the target has capacity."""
        return self._kernel.send(self._cell, target, message, timeout_ns)

    def ask_soon(self, make: Callable[[], tuple[Ref[Any], Message[object]] | None], timeout_ns: int) -> Wait:
        """Ask in the next pass. `make` then returns the target and the message."""
        return self._kernel.ask_soon(self._cell, make, timeout_ns)

    def ask_again(self, target: Ref[Any], message: Message[object], timeout_ns: int) -> Wait:
        """Ask, and repeat the ask while the target restarts or moves."""
        return self._kernel.ask_again(self._cell, None, target, message, timeout_ns)

    def abandon(self, wait: Wait) -> None:
        """Drop a result that nobody needs any more, and cancel the handler that works on the ask."""
        if wait.is_pending:
            self._kernel.waits.forget(wait)
            if wait.target is not None:
                self._kernel.cancel_ask(wait)

    def stream(self, target: Ref[Any], message: Stream[Any], timeout_ns: int) -> StreamInflow:
        """Ask for a stream, and return the end from which the program reads."""
        return self._kernel.streams.open(self._cell, target, message, timeout_ns)

    def close_streams(self, because: str) -> None:
        """Fail all streams that the program still reads."""
        for inflow in list(self._kernel.streams.inflows.values()):
            inflow.close(ActorStopped(because))

    def pause_answers(self, is_paused: bool) -> None:
        """Take no large answers and items, or take them again. Meanwhile they wait at their nodes."""
        self._kernel.backlogs.pause(is_paused)

    def watch(self, name: str, down_because: str = "") -> None:
        """Watch an actor. With `down_because`, the program believes the actor down, and wants the next `Up`."""
        self._kernel.life.watch(self._cell, Ref(name))
        if down_because:  # only a watcher that has got a Down gets an Up
            self._kernel.watching.notice(self._cell.name, Down(ref=Ref(name), reason=down_because, final=False))

    def unwatch(self, name: str) -> None:
        """End a watch."""
        self._kernel.life.unwatch(self._cell, Ref(name))


# --- the failures of actors, for a test
# A stage does not make its kernels, and a workflow's run is no part of one. So neither has the kernel's hooks itself.
def report_unasked_failure(cell: Cell, actor: str, kind: type[BaseException], text: str, trace: str) -> None:
    """Report that the code of an actor or a run has failed, and that no asker gets this failure."""
    cell.kernel.hooks.on_unasked_failure(actor, kind, text, trace)


def watch_unasked_failures(kernel: Kernel, watcher: Callable[[str, type[BaseException], str, str], None]) -> None:
    """Have `watcher` called with each such failure in a kernel."""
    kernel.hooks.on_unasked_failure = watcher


def give_witness(kernel: Kernel, witness: Witness) -> None:
    """Let a witness hear all that goes wrong in a kernel."""
    kernel.hooks.witness = witness
    put_observer(kernel.observers, Witness, witness)


def watch_inputs(kernel: Kernel, watcher: Callable[[Cell, Mail, InputPlace], None]) -> None:
    """Have `watcher` called after each input of an actor, and after each turn. It may call `halt`."""
    kernel.observers.after_input = watcher


def watch_results(kernel: Kernel, watcher: Callable[[Wait], None]) -> None:
    """Have `watcher` called with each wait whose value or error an actor gets next."""
    kernel.observers.on_result = watcher


def halt(kernel: Kernel) -> None:
    """End the running turn before its next message, and the pass with that turn, so that a test sees this state."""
    kernel.hooks.is_halted = True


def filter_timers(kernel: Kernel, holds: Callable[[Cell, Any, Callable[[], bool]], bool]) -> None:
    """Ask `holds` whether a timer that is due has to wait: see `OwnerHooks.holds_timer`."""
    kernel.hooks.holds_timer = holds


def watch_received_failures(cell: Cell, watcher: Callable[[Failure], None]) -> None:
    """Have `watcher` called with each failure that another process sends to an asker in the process of `cell`."""
    cell.kernel.hooks.on_failure_received = watcher
