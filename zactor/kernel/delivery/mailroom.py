"""The way out of a message: into a mailbox of this process, or into the outbox for another process.

A sender may be faster than the receiver. An unbounded queue would hide that until the memory is full, and blocking the
sender would stop all actors of the process. So each mailbox and outbox has a limit, and `deliver` reports a full target
to the caller. `tell` and `ask` then fail with `Overloaded`, and `send` waits in a queue (`queue_up`). Only over a link
with `overflow="drop"` does `tell` raise nothing, and leave a dead letter.

A sender cannot see a mailbox in another process. That process sends `$pause` when the mailbox is full (`incoming.py`),
and `$resume` when the mailbox is half empty again (`resume`). Answers and the kernels' own letters are never refused:
an actor may need an answer to go on with the mailbox.

`Actor.tell` and `asks.ask` have fast paths around this file. A check in `deliver` sees every message only while the
fast paths are closed, by `Cell.limit = 0` or `PeerLink.hold`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn

from zactor.errors import ActorFailed, ActorStopped, AskCycle, ConnectionLost, Failure, Overloaded, TooLarge
from zactor.kernel.asking.asks import unsendable_answer
from zactor.kernel.asking.cancelling import TAKEN_BACK as TAKEN_BACK
from zactor.kernel.asking.numbered import answered_here
from zactor.kernel.cell import LARGE_ASK, MAILBOX_BYTES, Cell, Mail, RemoteAsk, Wait, WaitingSender, asking
from zactor.kernel.connections.lane import Lane
from zactor.kernel.connections.link import OPEN, PeerLink, objection_to_large
from zactor.kernel.connections.slow_links import arrived_bytes
from zactor.kernel.delivery.backlogs import CONTROL_FRAMES_MIN
from zactor.kernel.formats.layouts import answer_layout, layout_of, signed
from zactor.kernel.formats.wire import (
    BULK,
    CHAIN_LENGTH_MAX,
    CONTROL,
    FRAME_BYTES,
    GATEWAY,
    IsDurable,
    forwards_bulk,
    is_large,
    lane_of,
    size_of,
    unwrap,
)
from zactor.kernel.queries import capacity
from zactor.kernel.queries.work import FullMailboxes
from zactor.message import NAME_LENGTH_MAX, Opaque, Ref, detached
from zactor.values.secrets.error_texts import wire_form
from zactor.values.wire.bulk import Piece, copied_pieces, take_apart
from zactor.values.wire.codec import SCALARS
from zactor.values.wire.packing import for_gateway

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

PROCESS_BYTES = 4 * MAILBOX_BYTES
"""The limit for the bytes from other processes in all mailboxes together.

Beyond the limit, frames are accepted but not acknowledged, so each sender stops after one more window. The control lane
is always acknowledged.
"""

RENEW_NS = 1_000_000_000
"""The shortest time between two searches of a full outbox for asks that nobody waits for. A search takes some 50 ms."""


class Mailroom:
    """Delivers the messages and answers that the actors of one kernel send."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.full = FullMailboxes()

    # --- out
    def deliver(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Put a message into a mailbox or an outbox. `wait` is given for an ask. Raises `TooLarge`.

        If the target is full, return a text that says so, and leave the message to the caller. Otherwise return None,
        also if the message has become a dead letter.
        """
        kernel = self._kernel
        cell = target.cell
        if cell is None or cell.state == "stopped":
            cell = kernel.cells.get(target.name)
            target.cell = cell  # kept in the ref, for the fast paths
        if wait is not None and wait.depth > CHAIN_LENGTH_MAX:
            kernel.dead_letter("cycle", mail, target.name, AskCycle(f"asks nested {wait.depth} deep: {target.name}"))
            return None
        if wait is not None and mail.message.__class__ is IsDurable and answered_here(kernel, target, wait):
            return None
        if wait and mail.message.__class__ in capacity.QUERIES and capacity.answered_locally(kernel, target, wait):
            return None
        if getattr(mail.message, "_is_stream", False) and (wait is None or wait.reader is None):
            self._refuse_stream(mail, wait)
        if cell is None:
            return self._post(target, mail, wait)
        if wait is not None and cell.held:
            ring = kernel.cycles.closes(cell, wait)
            if ring is not None:
                kernel.dead_letter("cycle", mail, cell.name, AskCycle(ring))
                return None
            if kernel.timeline is not None:
                kernel.timeline.shut[cell] = None
        if len(cell.mailbox) >= cell.capacity or cell.waiters:  # senders that wait for capacity come first
            self.full.note(cell)
            return f"the mailbox of {cell.name} holds {cell.waiting_count()} messages already"
        if getattr(mail.message, "_may_change", False):  # a user may have sent an object that is no `Message`
            self.detach(mail, wait)
        if mail.message.__class__ not in kernel.trusted_messages:
            kernel.message_checks.check(mail.message.__class__, mail.message, mail.sender, cell)
        self.push(cell, mail)
        return None

    def _refuse_stream(self, mail: Mail, wait: Wait | None) -> NoReturn:
        name = mail.message.name if mail.message.__class__ is Opaque else type(mail.message).__name__
        problem = TypeError(f"{name} is a Stream: read its items with stream(...), since it has no single answer")
        self._note_unsent(mail, wait, problem)
        raise problem

    def detach(self, mail: Mail, wait: Wait | None) -> None:
        """Copy a mutable message, so that the receiver does not see later changes by the sender."""
        try:
            mail.message = detached(mail.message)
        except Exception as problem:
            self._note_unsent(mail, wait, problem)
            raise

    def _note_unsent(self, mail: Mail, wait: Wait | None, problem: Exception) -> None:
        """Undo the bookkeeping for a message that cannot be sent. The sender gets `problem` as an exception."""
        kernel = self._kernel
        kernel.unsent += 1
        if wait is not None:
            kernel.waits.forget(wait)
        if kernel.turning is not None:  # else it waited for capacity: see `release`
            kernel.observers.input(mail.sender, "unsent", mail.id, problem)

    def _post(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Deliver a message whose target is not in this process. The result is as for `deliver`."""
        kernel = self._kernel
        link = target.peer or self._find_peer(target)
        if link is not None and link.has_moved:
            link = self._find_peer(target)  # its node may have moved to another process
        if link is None and kernel.routing.owns(target.name):
            return kernel.routing.take(target, mail, wait)
        if link is None:
            kernel.dead_letter("unknown", mail, target.name, ActorStopped(f"there is no actor {target.name}"))
            return None
        if link.is_over:
            lost = ConnectionLost(f"{target.name}: {link.because}", "not sent")
            kernel.dead_letter("peer lost", mail, target.name, lost)
            return None
        if link.is_leaving:
            kernel.dead_letter("stopped", mail, target.name, ActorStopped(f"{target.name}: {link.process} stops"))
            return None
        message = mail.message
        # A balancer holds the bytes of a request anyway, and limits how many requests a worker gets.
        is_limited = message.__class__ is Opaque and message.blobs and forwards_bulk(mail.sender.kind)
        if target.name in link.paused and not is_limited:
            return f"the mailbox of {target.name} is full"
        lane = link.lanes[lane_of(message)]
        if (lane.waiters or lane.full()) and not is_limited and self._stays_full(link, lane):
            return f"the outbox for process {link.process} is full"
        asked = None if wait is None else asking(wait, kernel.world.now_ns())
        kernel.peers.touch(link)  # also if this message fails: the fields of its kind may have been posted
        try:
            pieces: tuple[Piece, ...]
            if message.__class__ is Opaque:
                kind, body, pieces = unwrap(message)
                layout = message.layout
            else:
                kind = message.wire
                (body, pieces) = take_apart(message)
                layout = None if kind[:1] == "$" else layout_of(message.__class__)
            if pieces:
                body = _body_for(link, f"{kind} to {target.name}", body, pieces)
            if pieces and is_large(body, pieces):
                if lane.number != BULK and self._stays_full(link, link.lanes[BULK]):
                    return f"the outbox for process {link.process} is full"
                lane = link.lanes[BULK]
                if wait is not None:
                    wait.flags |= LARGE_ASK  # so that `lane_of_ask` finds this lane after a loss or a cancellation
            blobs: tuple[bytes, ...] = ()
            if pieces:
                blobs = kernel.sharing.blobs_for([link], body, pieces) if lane.number == BULK else copied_pieces(pieces)
            if layout is not None:
                kind += layout.mark
                if kind not in lane.kinds:
                    signed(message.__class__)  # lets the fast path know the class
                    link.explain(lane, kind, layout)
            numbers = (mail.id, mail.cause, mail.root, mail.hlc)
            link.post(lane, kind, target.name, mail.sender.name, numbers, body, asked, blobs, mail.trace)
        except Exception as problem:  # it is too large, or has a value that cannot be encoded
            self._note_unsent(mail, wait, problem)
            raise
        if wait is not None and link.ours != OPEN and kind[:1] != "$":
            kernel.observers.unsent(wait, mail.cause, mail.root)
        if lane.frames:  # a whole frame is ready: let the other side begin with it
            kernel.shipped += link.flush(kernel.peers.ship, kernel.now_ns, whole_frames=True)
        return None

    def _stays_full(self, link: PeerLink, lane: Lane) -> bool:
        """Return whether an outbox takes no message, even without the asks that nobody waits for any more."""
        if lane.full() and self._kernel.world.now_ns() - lane.renewed_ns > RENEW_NS:
            self._kernel.peers.renew(link)
        return bool(lane.waiters) or lane.full()

    def _find_peer(self, target: Ref[Any]) -> PeerLink | None:
        if len(target.name) <= NAME_LENGTH_MAX:  # no actor has a longer name, and a frame with it would be refused
            target.peer = self._kernel.peers.link_to(target.name)  # an answer counts only if it comes by this link
        link: PeerLink | None = target.peer
        return link

    def control(self, target: str, kind: str, sender: str, body: object, number: int = 0) -> None:
        """Send a control letter to the kernel of the actor `target`, unless that process is gone."""
        link = self._kernel.peers.link_to(target)
        if link is not None and not link.is_over:
            self.post_control(link, kind, target, sender, body, number)

    def post_control(self, link: PeerLink, kind: str, target: str, sender: str, body: object, number: int = 0) -> None:
        """Send a control letter to the kernel at the other end of a link."""
        link.control(kind, target, sender, self._kernel.hlc, body, number)
        self._kernel.peers.touch(link)

    def answer(self, cell: Cell | None, ask: RemoteAsk, value: Any, error: BaseException | None) -> None:
        """Send an answer to another process. `cell` is None if the kernel itself answers."""
        kernel = self._kernel
        link = kernel.peers.links.get(ask.process)
        if link is None:
            return
        current = kernel.current
        numbers = (ask.id, current.id, current.root, kernel.hlc)
        sender = "" if cell is None else cell.name
        large_bytes = 0
        if error is None:
            load = cell.load() if ask.wants_load and cell is not None else None
            try:
                body = value
                layout = None
                pieces: tuple[Piece, ...] = ()
                if value.__class__ is Opaque:
                    _, body, pieces = unwrap(value)
                    layout = value.layout
                elif value.__class__ not in SCALARS:
                    kind = None if ask.message is None else ask.message.answer
                    is_gateway = ask.process.startswith(GATEWAY)
                    body, pieces = for_gateway(take_apart, value, kind) if is_gateway else take_apart(value, kind)
                    layout = None if ask.message is None else answer_layout(ask.message)
                if pieces:
                    body = _body_for(link, "", body, pieces)
                blobs = kernel.sharing.blobs_for([link], body, pieces) if pieces else ()
                large_bytes = link.answer("$reply", sender, numbers, body, blobs, load, layout)
            except Exception as problem:  # it is too large, or has a value that cannot be encoded
                error = unsendable_answer(sender, problem, cell, ask.message, value)
        if error is not None:
            known = error if isinstance(error, Failure) else ActorFailed(f"{type(error).__name__}: {error}")
            large_bytes = link.answer("$error", sender, numbers, wire_form(known))
        if large_bytes >= FRAME_BYTES and arrived_bytes(link, kernel.hooks.arrived_bytes, [CONTROL]) is not None:
            # On a slow link, answers that come too late would delay the next ones, until all come too late.
            link.lanes[BULK].expire_answer(large_bytes, ask.deadline_ns)
        if large_bytes or len(link.lanes[CONTROL].frames) > CONTROL_FRAMES_MIN:
            kernel.backlogs.answered(cell, link, large_bytes, ask.message or current.message)
        kernel.peers.touch(link)

    def let_in(self, link: PeerLink) -> None:
        """Let waiting senders into the outboxes of a link, after frames have left."""
        for lane in link.lanes:
            if lane.waiters and not lane.full():
                waiters = lane.waiters
                lane.waiters = deque()  # `deliver` refuses while senders wait, and `release` may queue them again
                self.release(waiters)

    # --- capacity
    def queue_up(self, target: Ref[Any], mail: Mail, wait: Wait) -> None:
        """Have the message of a `send` wait for capacity, after `deliver` has found none."""
        if getattr(mail.message, "_may_change", False):
            self.detach(mail, wait)
        cell = target.cell
        if cell is not None:
            if cell.waiters is None:
                cell.waiters = deque()
            cell.limit = 0  # while senders wait, the fast path of `tell` is closed
            queue = cell.waiters
        elif target.peer is None:
            queue = self._kernel.routing.router().waiters(target)
        else:
            link = target.peer
            lane = link.lanes[lane_of(mail.message)]
            if not (lane.waiters or lane.full()):  # then the size of the message has chosen the lane
                lane = link.lanes[BULK]
            queue = link.paused.get(target.name, lane.waiters)
            link.hold()
        wait.value = queue  # for `give_up`
        queue.append((wait, target, mail))

    def give_up(self, wait: Wait) -> None:
        """Fail a `send` that found no capacity in time."""
        queue = wait.value
        for entry in queue:
            waiting, target, mail = entry
            if waiting is wait:
                queue.remove(entry)
                self._kernel.dead_letter("full", mail, target.name)
                text = f"{target.name} had no capacity in time: its queue stayed full, so the message was not sent"
                self._kernel.settle(wait, None, Overloaded(text))
                return

    def resume(self, cell: Cell) -> None:
        """Let waiting senders into a mailbox that has capacity again: first local senders, then other processes."""
        waiters = cell.waiters
        while waiters and len(cell.mailbox) < cell.capacity:
            wait, _, mail = waiters.popleft()
            if mail.message.__class__ not in self._kernel.trusted_messages:
                self._kernel.message_checks.check(mail.message.__class__, mail.message, mail.sender, cell)
            self.push(cell, mail)
            self._kernel.settle(wait, None, None)
        if waiters is not None and not waiters:
            cell.waiters = None
            cell.limit = cell.capacity
        waiting = cell.waiting_count()
        is_half_empty = waiting <= cell.capacity - len(cell.mailbox)
        if cell.paused and is_half_empty and cell.bytes <= MAILBOX_BYTES // 2:
            for process in sorted(cell.paused):
                link = self._kernel.peers.links.get(process)
                if link is not None:
                    self.post_control(link, "$resume", cell.name, "", None)
            cell.paused = None

    def release(self, waiters: deque[WaitingSender]) -> None:
        """Try again to deliver the messages of waiting senders. A sender whose target is still full waits on."""
        for wait, target, mail in waiters:
            if wait.id not in self._kernel.pending:  # the sender has stopped or restarted
                self._kernel.dead_letter("stopped", mail, target.name)
                continue
            try:
                problem = self.deliver(target, mail, None)
            except Exception as error:  # it is too large, or cannot be encoded: its sender gets the error
                self._kernel.settle(wait, None, error)
                continue
            if problem is None:
                self._kernel.settle(wait, None, None)
            else:
                self.queue_up(target, mail, wait)

    def push(self, cell: Cell, mail: Mail) -> None:
        """Put a message into a mailbox here, even if it is full."""
        if cell.mailbox.__class__ is tuple:
            cell.open_mailbox()
        cell.mailbox.append(mail)
        if not cell.queued:
            kernel = self._kernel
            cell.queued = True
            kernel.queue.append(cell)
            if not kernel.armed:
                kernel.arm()

    def take_back(self, asker: Cell, wait: Wait) -> None:
        """Remove an ask from the receiver's mailbox, if no handler has begun the ask. The asker gets `NotBegun`."""
        kernel = self._kernel
        kernel.output(asker, "take_back", wait.id)
        if wait.done or wait.target is None:
            return
        cell = kernel.cells.get(wait.target.name)
        if cell is not None:
            kernel.surroundings.take_out(cell, wait.id, "")
        elif wait.target.peer is not None:
            self.post_control(wait.target.peer, "$take_back", wait.target.name, asker.name, None, wait.id)


def _body_for(link: PeerLink, name: str, body: Any, pieces: tuple[Piece, ...]) -> Any:
    """Return the body of a message with pieces. Raises `TooLarge` if it is large, and the link takes no such message.

    `name` is empty for an answer.
    """
    if is_large(body, pieces) and (objection := objection_to_large(link)):
        raise TooLarge(f"{name or 'it'} has {size_of(body, pieces)} bytes; {objection}")
    return body


def show_local_mail(kernel: Kernel, on_mail: Callable[[int, object], None]) -> None:
    """Call `on_mail` for messages within the process. Two functions are replaced, so other kernels pay for no `if`."""
    push = kernel.mailroom.push

    def show_and_push(cell: Cell, mail: Mail) -> None:
        if not mail.size:
            on_mail(mail.id, mail.message)
        push(cell, mail)

    def show_and_wrap(message: object, number: int, cause: int, root: int, hlc: int, sender: Cell) -> Mail:
        on_mail(number, message)
        return Mail(message, number, cause, root, hlc, sender)

    kernel.mailroom.push = show_and_push  # type: ignore[method-assign]
    kernel.mail = show_and_wrap  # the fast path of `Actor.tell` does not call `push`
