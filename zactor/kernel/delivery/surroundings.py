"""The calls by which an actor's work reaches other actors of its kernel, or depends on them.

A replay runs one actor in a real kernel. Nothing that this actor does may reach another actor, and nothing may come
back but what the recording has. So the parts of the kernel make each such call through `Kernel.surroundings`. An
ordinary kernel has `RealSurroundings`, and a replay brings its own (`zactor/debug/replays/surroundings.py`).

A call that only sends a control letter to another process needs no member here, since the kernel of a replay knows no
other process.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from zactor.kernel import events
from zactor.kernel.actors.dispatcher import Dispatcher
from zactor.kernel.asking.cancelling import take_out
from zactor.kernel.formats.timeline import IN_COMMIT, IN_TURN_END, LAP_NS
from zactor.kernel.tap import digest_of

if TYPE_CHECKING:
    from zactor.actor import Actor
    from zactor.errors import Failure
    from zactor.kernel.cell import Cell, Mail, RemoteAsk, Wait
    from zactor.kernel.scheduler import Kernel
    from zactor.kernel.topics.publishing import FanOut
    from zactor.message import Ref
    from zactor.values.wire.bulk import Piece
    from zactor.world import Write


class Surroundings(Protocol):
    """All that lies around one actor, as the kernel's parts call it."""

    # --- messages
    def deliver(self, target: Ref[Any], mail: Mail, wait: Wait | None, /) -> str | None:
        """Send a message; `wait` is given for an ask. Return why the target is full, or None."""

    def queue_up(self, target: Ref[Any], mail: Mail, wait: Wait, /) -> None:
        """Have the message of a `send` wait until its target has capacity."""

    def answer(self, cell: Cell | None, ask: RemoteAsk, value: Any, error: BaseException | None, /) -> None:
        """Answer an ask from another process. In a replay, each ask is such an ask."""

    def spread(self, fan: FanOut, mail: Mail, body: bytes, pieces: tuple[Piece, ...], /) -> None:
        """Give a published message to its subscribers."""

    def take_out(self, receiver: Cell, ask_id: int, process: str, /) -> bool:
        """Remove an ask from the mailbox of its receiver. Return whether it was there."""

    # --- results that the kernel gives an actor because of others; a replay has them as recorded inputs
    def watch(self, cell: Cell, name: str, /) -> None:
        """Have an actor get `Down` and `Up` of the actor `name`."""

    def suspended(self, cell: Cell, wait: Wait, /) -> None:
        """Look for a deadlock, since a busy handler has begun to wait for an answer."""

    def settle_stream(self, wait: Wait, value: object, error: BaseException | None, /) -> None:
        """Give a result to the waiting reader or writer of a stream."""

    def cancel_stream(self, wait: Wait, error: Failure, /) -> None:
        """Cancel the handler of a stream, and end the stream with an error."""

    # --- children
    def create_child(self, parent: Cell, name: str, kind: type[Actor], given: dict[str, object], /) -> Cell:
        """Return the cell of a new child. Raises ValueError if an actor still has that name."""

    def start_child(self, child: Cell, /) -> Ref[Any]:
        """Make the object of a new child, and start it."""

    # --- facts that depend on the topology or on timing
    def is_routed(self, name: str, /) -> bool:
        """Return whether a name is an address for the router, such as that of an entity."""

    def fills(self, dispatcher: Dispatcher, wait_ns: int, /) -> bool:
        """Return whether a short batch should wait for more messages."""

    def was_cancelled(self, is_in_time: bool, /) -> bool:
        """Return the result of `Actor.cancel` for a timer. `is_in_time` is what this kernel's timers say."""

    def halts(self, cell: Cell, /) -> bool:
        """Return whether the `DiskFailed` that an actor has just raised is the one that ends all turns."""

    def write_synced(self, cell: Cell, write: Write, /) -> bool:
        """Write and sync within the turn, if that is quick and delays nobody. Return whether it is done."""

    # --- other outputs, only while the kernel has a tap
    def output(self, cell: Cell, kind: str, values: object, /) -> None:
        """Show the tap an output that is neither a message nor an answer, such as a new timer."""

    def note_event(self, cell: Cell, level: str, event: str, fields: dict[str, Any], is_own: bool, /) -> None:
        """Show the tap a log event. `is_own` is True for an event of `self.log`."""


class RealSurroundings:
    """The other actors and processes, as they are.

    Most members are bound methods of the kernel's parts. So a call through this object costs no further Python call.
    """

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.deliver = kernel.mailroom.deliver
        self.queue_up = kernel.mailroom.queue_up
        self.answer = kernel.mailroom.answer
        self.spread = kernel.publishing.spread
        self.take_out = partial(take_out, kernel)
        self.watch = kernel.watching.watch
        self.suspended = kernel.cycles.suspended
        self.settle_stream = kernel.settle
        self.cancel_stream = kernel.streams.cancel
        self.create_child = kernel.life.create_child
        self.start_child = kernel.life.start_new
        self.is_routed = kernel.routing.owns
        self.fills = Dispatcher.fills
        self.was_cancelled = bool
        self.note_event = events.note_event

    def halts(self, cell: Cell) -> bool:
        """Show the tap that the turn ends here, and return True."""
        self._kernel.observers.input(cell, "halted")
        return True

    def write_synced(self, cell: Cell, write: Write) -> bool:
        """Send the frames that wait, so that other processes work meanwhile, and try the fast path of `QuickDisk`."""
        kernel = self._kernel
        write_synced = getattr(kernel.world, "write_synced", None)
        # Waiting messages should share the sync, and `HeldMessages` must count them before any frame leaves.
        if write_synced is None or kernel.queue or cell.mailbox or kernel.held.touched:
            return False
        disk = kernel.waits.disk_of(cell)
        if disk.dirty or disk.wanted or disk.in_flight or kernel.disk_failure is not None:
            return False  # an earlier write must become durable first, and a snapshot's sync may take long
        if kernel.timeline is not None and (now_ns := kernel.world.now_ns()) - kernel.lap_ns > LAP_NS:
            kernel.timeline.lap(cell, kernel.current.id, IN_TURN_END, now_ns)
        if kernel.peers.due:
            kernel.peers.flush()
        began_ns = kernel.world.now_ns()
        is_done: bool = write_synced(write)
        now_ns = kernel.world.now_ns()
        # The wait for the disk is no work of the actor's code, so neither `top` nor a trace nor the log blames that.
        cell.busy_ns -= now_ns - began_ns
        if now_ns - began_ns > LAP_NS:
            kernel.slow.excuse(began_ns, now_ns - began_ns)
        if now_ns - kernel.lap_ns > LAP_NS:
            kernel.observers.lap(cell, kernel.current.id, IN_COMMIT, now_ns)
        if is_done:
            kernel.observers.input(cell, "written")
        return is_done

    def output(self, cell: Cell, kind: str, values: object) -> None:
        """Show the tap a digest of an actor's output: CRC32C of its encoded form."""
        tap = self._kernel.tap
        assert tap is not None
        tap.output(cell, kind, digest_of(values))
