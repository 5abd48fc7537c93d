"""Delivery of messages: within the process, to other processes, and from them; and waiting for capacity.

Letters whose kind begins with `$` are the kernels' own: answers, flow control, probes, and those of `watching`. Nothing
from other processes is trusted: a letter that cannot be decoded, or is not allowed here, is counted with its source and
dropped.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec import Raw, ValidationError

from zactor.errors import (
    ActorFailed,
    ActorStopped,
    AskCycle,
    ConnectionLost,
    Failure,
    Forbidden,
    Overloaded,
    Unhandled,
)
from zactor.kernel.actors.left_threads import LEFT_THREADS
from zactor.kernel.addresses import ROUTED
from zactor.kernel.asking.asks import unsendable_answer
from zactor.kernel.asking.cancelling import TAKEN_BACK as TAKEN_BACK
from zactor.kernel.asking.cancelling import post_cancel, take_out
from zactor.kernel.asking.numbered import answered_here, unless_durable
from zactor.kernel.cell import MAILBOX_BYTES, SENT_FLAGS, Cell, Mail, RemoteAsk, Wait, asking
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.connections.rights import Rights
from zactor.kernel.delivery.backlogs import CONTROL_FRAMES_MIN
from zactor.kernel.delivery.bundles import take_answers, take_calls
from zactor.kernel.delivery.deferring import DeferredWork
from zactor.kernel.formats.layouts import MARK, answer_layout, layout_of, signed
from zactor.kernel.formats.wire import (
    AND,
    CHAIN_LENGTH_MAX,
    CONTROL,
    CREDIT,
    FRAME_LETTERS,
    PART,
    TOLD,
    Asked,
    Chain,
    Frame,
    IsDurable,
    Letter,
    Several,
    lane_of,
    split,
    split_answer,
    unbundled,
    unfolded,
    unsplit,
    unwrap,
)
from zactor.kernel.queries import capacity, describing
from zactor.kernel.topics.missed import DROPPED, PUBLISHED
from zactor.kernel.versions import arranged, decoder_of_several, find_handler, layouts_of, other_sort, read_answer
from zactor.message import (
    BUILT_IN,
    NAME_LENGTH_MAX,
    UNDECODABLE,
    Opaque,
    Ref,
    decoder,
    detached,
)
from zactor.values.classes import without_imports
from zactor.values.codec import SCALARS, read
from zactor.values.text import readable

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

PROCESS_BYTES = 4 * MAILBOX_BYTES
"""Bytes of messages from other processes in all mailboxes together. Beyond that, frames are accepted, but not
acknowledged: so each process can send one more window at most. Control is always acknowledged."""

RENEW_NS = 1_000_000_000
"""The shortest time between two searches of a full outbox for asks that nobody waits for. A search takes some 50 ms."""

LEFT_NS_MAX = 1 << 62
"""The longest remaining time for an ask from another process. A longer one is cut to it."""


_error = decoder(tuple[str, str, str])
_chain = decoder(Chain)
_break = decoder(tuple[int, str])
_layout = decoder(tuple[str, bytes])
_withdraws = decoder(bool | None)
_bodies = decoder(Several[Raw])


def _unread(kind: str, letter: Letter) -> Opaque:
    """Return the message of a letter that becomes a dead letter, so that the log has its name."""
    return Opaque(name=kind.partition(MARK)[0], body=letter.body)


def _opaque(link: PeerLink, kind: str, name: str, body: Raw, bulk: tuple[bytes, ...], asked: Asked | None) -> Opaque:
    """Return a message for an actor that passes it on undecoded."""
    twice, is_stream = (False, False) if asked is None else (asked.is_idempotent, asked.is_stream)
    layout = link.layouts.get(kind)
    return Opaque(name=name, body=body, blobs=bulk, is_idempotent=twice, layout=layout, is_stream=is_stream)


def _follows_own_tell(cell: Cell, sender: str) -> bool:
    """Return whether a mailbox ends with a tell of this sender. Its next ask left before it could know of the pause."""
    return bool(cell.mailbox) and cell.mailbox[-1].ask is None and cell.mailbox[-1].sender == sender


def _is_told(ask: RemoteAsk) -> bool:
    """Return whether an ask is the `tell` of a durable actor, or comes from a router. Their windows bound them."""
    return len(ask.chain) >= 3 and ask.chain[1][0] in (TOLD, *ROUTED)


class Mailroom:
    """Delivers the mail of one kernel."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.cancel_ask = partial(post_cancel, kernel)  # a replay replaces it
        self._controls: dict[str, Callable[[PeerLink, str, str, Letter], None]] = {
            "$error": self._on_error,
            "$pause": self._on_pause,
            "$resume": self._on_resume,
            "$probe": self._on_probe,
            "$break": self._on_break,
            "$cancel": self._on_cancel,
            "$take_back": self._on_take_back,
            "$inspect": self._on_inspect,
            "$taken": self._on_taken,
            "$durable": self._on_durable,
            "$layout": self._on_layout,
            "$layouts": self._on_layouts,
            CREDIT: kernel.streams.on_credit,
            LEFT_THREADS: kernel.left_threads.on_notice,
            "$beat": kernel.peers.on_beat,
            "$bye": kernel.peers.on_bye,
            DROPPED: kernel.subscribing.on_dropped,
            PUBLISHED: kernel.subscribing.on_published,
            "$subscribed": kernel.subscribing.on_subscribed,
            **kernel.publishing.controls(),
            **kernel.watching.controls(),
            **describing.controls(kernel),
            **capacity.controls(kernel),
        }

    # --- out
    def deliver(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Put a message into a mailbox here or an outbox. Return why it is full, or None. Raises `TooLarge`."""
        kernel = self._kernel
        cell = target.cell
        if cell is None or cell.state == "stopped":
            cell = target.cell = kernel.cells.get(target.name)
        if wait is not None and wait.depth > CHAIN_LENGTH_MAX:
            kernel.dead_letter("cycle", mail, target.name, AskCycle(f"asks nested {wait.depth} deep: {target.name}"))
            return None
        if wait is not None and mail.message.__class__ is IsDurable and answered_here(kernel, target, wait):
            return None
        if wait and mail.message.__class__ in capacity.QUERIES and capacity.answered_locally(kernel, target, wait):
            return None
        if getattr(mail.message, "_is_stream", False) and not self._admits_stream(target, mail, wait):
            return None
        if cell is None:
            return self._post(target, mail, wait)
        if wait is not None and cell.held:
            ring = kernel.cycles.closes(cell, wait)
            if ring is not None:
                kernel.dead_letter("cycle", mail, cell.name, AskCycle(ring))
                return None
        if len(cell.mailbox) >= cell.capacity or cell.waiters:  # senders that wait for capacity come first
            return f"the mailbox of {cell.name} holds {cell.waiting_count()} messages already"
        if getattr(mail.message, "_may_change", False):  # what is no message becomes a dead letter
            self.detach(mail, wait)
        self.push(cell, mail)
        return None

    def _admits_stream(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> bool:
        try:
            return self._kernel.streams.admits(target, mail, wait)
        except TypeError as problem:
            self._note_unsent(mail, wait, problem)
            raise

    def detach(self, mail: Mail, wait: Wait | None) -> None:
        """Give a mail its own copy of a message that can change."""
        try:
            mail.message = detached(mail.message)
        except Exception as problem:
            self._note_unsent(mail, wait, problem)
            raise

    def _note_unsent(self, mail: Mail, wait: Wait | None, problem: Exception) -> None:
        kernel = self._kernel
        kernel.unsent += 1
        if wait is not None:
            kernel.waits.forget(wait)
        if kernel.tap is not None and kernel.turning is not None:  # else it waited for capacity: see `release`
            kernel.tap.input(mail.sender, "unsent", mail.id, problem)

    def _post(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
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
        if target.name in link.paused:
            return f"the mailbox of {target.name} is full"
        lane = link.lanes[lane_of(mail.message)]
        if lane.full() and kernel.world.now_ns() - lane.renewed_ns > RENEW_NS:
            kernel.peers.renew(link)
        if lane.waiters or lane.full():
            return f"the outbox for process {link.process} is full"
        asked = None if wait is None else asking(wait, kernel.world.now_ns())
        message = mail.message
        kernel.peers.touch(link)  # also if this message fails: the fields of its kind may have been posted
        try:
            if message.__class__ is Opaque:
                kind, body, blobs = unwrap(message)
                layout = message.layout
            else:
                kind = message.wire
                (body, blobs) = split(message)
                layout = None if kind[:1] == "$" else layout_of(message.__class__)
            if layout is not None:
                kind += layout.mark
                if kind not in lane.kinds:
                    signed(message.__class__)  # lets the fast path know the class
                    link.explain(lane, kind, layout)
            numbers = (mail.id, mail.cause, mail.root, mail.hlc)
            link.post(lane, kind, target.name, mail.sender.name, numbers, body, asked, blobs)
        except Exception as problem:  # it is too large, or has a value that cannot be encoded
            self._note_unsent(mail, wait, problem)
            raise
        if lane.frames:  # a whole frame is ready: let the other side begin with it
            kernel.shipped += link.flush(kernel.ship, kernel.now_ns, whole_frames=True)
        return None

    def _find_peer(self, target: Ref[Any]) -> PeerLink | None:
        if len(target.name) <= NAME_LENGTH_MAX:  # no actor has a longer name, and a frame with it would be refused
            target.peer = self._kernel.peers.link_to(target.name)
        link: PeerLink | None = target.peer
        return link

    def control(self, target: str, kind: str, sender: str, body: Any, number: int = 0) -> None:
        """Send a letter between kernels to the process of an actor."""
        link = self._kernel.peers.link_to(target)
        if link is not None and not link.is_over:
            self.post_control(link, kind, target, sender, body, number)

    def post_control(self, link: PeerLink, kind: str, target: str, sender: str, body: Any, number: int = 0) -> None:
        """Send a letter between kernels by a link."""
        link.control(kind, target, sender, self._kernel.hlc, body, number)
        self._kernel.peers.touch(link)

    def answer(self, cell: Cell | None, ask: RemoteAsk, value: Any, error: BaseException | None) -> None:
        """Send an answer back; it never queues behind a mailbox."""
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
                blobs: tuple[bytes, ...] = ()
                if value.__class__ is Opaque:
                    (_, body, blobs), layout = unwrap(value), value.layout
                elif value.__class__ not in SCALARS:
                    body, blobs = split_answer(value, ask.message)
                    layout = None if ask.message is None else answer_layout(ask.message)
                large_bytes = link.answer("$reply", sender, numbers, body, blobs, load, layout)
            except Exception as problem:  # it is too large, or has a value that cannot be encoded
                error = unsendable_answer(sender, problem, cell, ask.message)
        if error is not None:
            known = error if isinstance(error, Failure) else ActorFailed(f"{type(error).__name__}: {error}")
            about = (known.wire, readable(str(known))[:10_000], readable(known.detail)[:100_000])
            large_bytes = link.answer("$error", sender, numbers, about)
        if large_bytes or len(link.lanes[CONTROL].frames) > CONTROL_FRAMES_MIN:
            kernel.backlogs.answered(cell, link, large_bytes, ask.message or current.message)
        kernel.peers.touch(link)

    def let_in(self, link: PeerLink) -> None:
        """Give the new capacity on a lane to the senders that wait for it, if frames were sent."""
        for lane in link.lanes:
            if lane.waiters and not lane.full():
                waiters = lane.waiters
                lane.waiters = deque()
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
            queue = self._kernel.routing.waiters(target)
        else:
            link = target.peer
            queue = link.paused.get(target.name, link.lanes[lane_of(mail.message)].waiters)
            link.hold()
        wait.value = queue
        queue.append((wait, target, mail))

    def give_up(self, wait: Wait) -> None:
        """Fail a `send` that found no capacity in time."""
        queue = wait.value
        for entry in queue:
            if entry[0] is wait:
                queue.remove(entry)
                self._kernel.dead_letter("full", entry[2], entry[1].name)
                self._kernel.settle(wait, None, Overloaded(f"{entry[1].name} had no capacity in time"))
                return

    def resume(self, cell: Cell) -> None:
        """Give the new capacity of a mailbox to the senders that wait here, then to those in other processes."""
        waiters = cell.waiters
        while waiters and len(cell.mailbox) < cell.capacity:
            wait, _, mail = waiters.popleft()
            self.push(cell, mail)
            self._kernel.settle(wait, None, None)
        if waiters is not None and not waiters:
            cell.waiters = None
            cell.limit = cell.capacity
        waiting = cell.waiting_count()
        is_half_empty = waiting <= cell.capacity - len(cell.mailbox)
        if cell.paused and is_half_empty and cell.bytes <= MAILBOX_BYTES >> 1:
            for process in sorted(cell.paused):
                link = self._kernel.peers.links.get(process)
                if link is not None:
                    self.post_control(link, "$resume", cell.name, "", None)
            cell.paused = None

    def release(self, waiters: deque[Any]) -> None:
        """Deliver the messages of senders that waited for capacity, as far as there is some now."""
        for wait, target, mail in waiters:
            if wait.id not in self._kernel.pending:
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
        if cell.mailbox.__class__ is tuple:  # its first message
            cell.mailbox = deque()
            cell.limit = cell.capacity
        cell.mailbox.append(mail)
        if not cell.queued:
            kernel = self._kernel
            cell.queued = True
            kernel.queue.append(cell)
            if not kernel.armed:
                kernel.arm()

    # --- in
    def take(self, link: PeerLink, frame: Frame, size: int, blobs: Sequence[bytes]) -> None:
        """Deliver the letters of a frame of `size` bytes. A bad letter does not affect the others."""
        names = frame.names
        letters = frame.letters
        if len(letters) == 1 and not (blobs or letters[0].count):
            self._take_letter(link, names, letters[0], size, ())
            return
        count = len(letters) + sum([letter.count for letter in letters])
        if count > FRAME_LETTERS:
            self._kernel.peers.note_rejection(link.name, "bad letter", f"{count} messages in a frame")
            return
        size //= count or 1
        pieces = 0
        replies = {index: name for index, name in enumerate(names) if name[:6] == "$reply"}
        for letter in letters:
            if letter.kind in replies and not (letter.blobs or letter.count):
                self._on_reply(link, replies[letter.kind], letter, ())
                continue
            bulk = tuple(blobs[pieces : pieces + letter.blobs]) if letter.blobs else ()
            pieces += letter.blobs
            is_mail = self._take_letter(link, names, letter, size, bulk)
            if letter.count and not (is_mail and self._take_alike(link, names, letter, size)):
                self._take_each(link, names, letter, size)
        if pieces < len(blobs):
            self._kernel.peers.note_rejection(link.name, "wrong parts", f"{len(blobs) - pieces} are no letter's")

    def take_allowed(self, link: PeerLink, rights: Rights, frame: Frame, size: int, blobs: Sequence[bytes]) -> None:
        """Deliver the letters of a client that its rights allow, and refuse all others."""
        names = frame.names
        allowed = []
        pieces = list(blobs)
        frame.letters = list(unbundled(frame.letters))  # each call has its own rights
        if len(frame.letters) + sum(letter.count for letter in frame.letters) > FRAME_LETTERS:
            self._kernel.peers.note_rejection(f"key {rights.name}", "bad letter", "too many messages in a frame")
            return
        first = 0
        for letter in frame.letters:
            try:
                kind = names[letter.kind]
                target = names[letter.target]
                sender = names[letter.sender]
                because = rights.objection(link.process, kind, target, sender, letter)
            except IndexError:  # `take` reports it
                because = ""
            if because:
                del pieces[first : first + letter.blobs]
                self._forbid(link, rights, (kind, target, sender), letter, size, because)
            else:
                first += letter.blobs
                allowed.append(letter)
        frame.letters = allowed
        with without_imports():
            self.take(link, frame, size, pieces)

    def _forbid(
        self, link: PeerLink, rights: Rights, names: tuple[str, str, str], letter: Letter, size: int, because: str
    ) -> None:
        """Refuse a letter beyond its client's rights: tell the client, and count the letter by its reason."""
        kernel, (kind, target, sender), key = self._kernel, names, f"key {rights.name}"
        if kind[:1] == "$":
            kernel.peers.note_rejection(key, "forbidden", because)
            if kind == "$watch":
                self.post_control(link, "$down", sender, target, (because, True))
            elif kind == "$subscribe":
                self.post_control(link, "$subscribed", sender, target, because)
            return
        try:
            letters = list(unfolded([letter]))
        except UNDECODABLE as problem:
            kernel.peers.note_rejection(key, "bad letter", str(problem))
            return
        for each in letters:
            kernel.received += 1
            ask = None if each.ask is None else self._asked(link, sender, each.id, each.ask)
            mail = Mail(_unread(kind, each), each.id, each.cause, each.root, each.hlc, key, ask, size)
            kernel.dead_letter("forbidden", mail, target, Forbidden(because))

    def _take_alike(self, link: PeerLink, names: list[str], letter: Letter, size: int) -> bool:
        """Deliver the further messages of a letter, if none of them needs further checks.

        This is the main cost of a message from another process for its receiver, so the code is written out for speed.
        """
        kernel = self._kernel
        count = letter.count
        asked = letter.ask
        cell = kernel.cells[names[letter.target]]
        kind = names[letter.kind]
        handler = cell.wires.get(kind)
        mailbox = cell.mailbox
        sender = names[letter.sender]
        name = kind.partition(MARK)[0] if handler is None else ""  # then the first message came as an `Opaque`
        if name in cell.wires or (handler is not None and handler.places is not None):
            return False
        if len(mailbox) + count > cell.capacity or cell.bytes + size * count >= MAILBOX_BYTES:
            return False
        if (asked is not None and cell.held) or cell.deferred is not None:
            return False
        try:
            if handler is None:
                twice, is_stream = (False, False) if asked is None else (asked.is_idempotent, asked.is_stream)
                layout = link.layouts.get(kind)
                messages = [
                    Opaque(name=name, body=body, is_idempotent=twice, layout=layout, is_stream=is_stream)
                    for body in _bodies(letter.more)
                ]
            else:
                messages = decoder_of_several(handler.message)(letter.more)
        except Exception:  # each of them is checked again alone, where its sender can get the error
            return False
        if len(messages) != count:
            return False
        number = letter.id
        cause = letter.cause
        root = letter.root
        stamp = letter.hlc
        if asked is None:
            for message in messages:
                number += 1
                mailbox.append(Mail(message, number, cause, root, stamp, sender, None, size))
        else:
            first = self._asked(link, sender, number, asked)
            chain = asked.chain
            typed = None if handler is None else handler.message
            process = first.process
            deadline_ns = first.deadline_ns
            wants_load = first.wants_load
            flags = first.flags
            for message in messages:
                number += 1
                ask = RemoteAsk(process, number, deadline_ns, (*chain, (sender, number)), wants_load, typed, flags)
                mailbox.append(Mail(message, number, cause, root, stamp, sender, ask, size))
        cell.came += count
        kernel.received += count
        kernel.held_bytes += size * count
        cell.bytes += size * count
        return True

    def _take_each(self, link: PeerLink, names: list[str], letter: Letter, size: int) -> None:
        try:
            alike = list(unfolded([letter]))[1:]
        except UNDECODABLE as problem:
            self._kernel.peers.note_rejection(link.name, "bad letter", str(problem))
            return
        for each in alike:
            self._take_letter(link, names, each, size, ())

    def _take_control(
        self, link: PeerLink, kind: str, target: str, sender: str, letter: Letter, bulk: tuple[bytes, ...]
    ) -> None:
        if kind[:6] == "$reply":
            self._on_reply(link, kind, letter, bulk)
            return
        if kind[:5] == PART:
            self._kernel.streams.on_part(link, kind, letter, bulk)
            return
        control = self._controls.get(kind)
        if control is None:
            self._kernel.peers.note_rejection(link.name, "unknown control", kind)
            return
        try:
            control(link, target, sender, letter)
        except UNDECODABLE as problem:
            self._kernel.peers.note_rejection(link.name, "bad control", f"{kind}: {problem}")

    def _take_letter(
        self, link: PeerLink, names: list[str], letter: Letter, size: int, bulk: tuple[bytes, ...]
    ) -> bool:
        """Deliver one letter. Return whether it was a message for an actor."""
        kernel = self._kernel
        try:
            kind = names[letter.kind]
            target = names[letter.target]
            sender = names[letter.sender]
            if letter.blobs != len(bulk):
                raise IndexError
        except IndexError:
            self._kernel.peers.note_rejection(
                link.name, "bad letter", "an index beyond the names or pieces of its frame"
            )
            return False
        if kind[:1] == "$":
            if letter.calls is not None:
                take_calls(kernel, link, names, letter, self._take_letter, MAILBOX_BYTES)
            elif letter.answers is not None:
                take_answers(kernel, link, names, letter, self._take_letter)
            else:
                self._take_control(link, kind, target, sender, letter, bulk)
            return False
        kernel.received += 1
        ask = None if letter.ask is None else self._asked(link, sender, letter.id, letter.ask)
        mail = Mail(None, letter.id, letter.cause, letter.root, letter.hlc, sender, ask, size)
        cell = kernel.cells.get(target)
        if cell is None:
            if target[-1:] == AND and ask is None and not link.is_client:
                kernel.subscribing.take(link, names, letter, size or 1, bulk)
                letter.count = 0  # its further messages were taken, too
                return False
            mail.message = _unread(kind, letter)
            kernel.dead_letter("unknown", mail, target, ActorStopped(f"there is no actor {target}"))
            return False
        handler = cell.wires.get(kind) or find_handler(cell, kind, link.layouts.get(kind))
        if handler is not None:
            try:
                if ask is not None:
                    ask.message = handler.message
                    if letter.ask.is_stream is not handler.message._is_stream:  # type: ignore[union-attr]
                        raise TypeError(other_sort(handler.message))
                try:
                    message = handler.decode(letter.body)
                except ValidationError:
                    message = read(handler.decode, handler.message, letter.body)
                mail.message = message
                if bulk or handler.is_bulk:
                    mail.message = unsplit(message, arranged(bulk, handler.places) if handler.places else bulk)
            except Exception as problem:  # a message may check itself, with its own code and errors
                mail.message = _unread(kind, letter)
                kernel.dead_letter(
                    "undecodable", mail, target, Unhandled(f"{target}: {handler.message.wire}: {problem}")
                )
                return False
        else:
            name = kind.partition(MARK)[0]
            if Opaque not in cell.handlers:
                wires = cell.wires if cell.sharding is None else cell.kind._wires  # without those of launchers
                own = sorted(name for name in wires if MARK not in name and BUILT_IN not in name)
                known = ", ".join(own) or "nothing"
                mail.message = _unread(kind, letter)
                kernel.dead_letter("unhandled", mail, target, Unhandled(f"{target} handles {known}, not {name}"))
                return False
            mail.message = _opaque(link, kind, name, letter.body, bulk, letter.ask)
        if ask is not None and cell.held:
            ring = kernel.cycles.closes(cell, ask)
            if ring is not None:
                kernel.dead_letter("cycle", mail, target, AskCycle(ring))
                return False
        if cell.deferred is not None and cell.deferred.takes(link.process, mail):
            return self._defer(link, cell, cell.deferred, mail)
        if len(cell.mailbox) >= cell.capacity or cell.bytes >= MAILBOX_BYTES:
            is_late = link.process in (cell.paused or ()) and _follows_own_tell(cell, sender)
            self._pause(cell, link)
            if ask is not None and len(cell.mailbox) >= cell.capacity and not (is_late or _is_told(ask)):
                full = Overloaded(f"the mailbox of {target} holds {cell.waiting_count()} messages already")
                kernel.dead_letter("full", mail, target, full)
                return False
        cell.came += 1
        cell.bytes += size
        kernel.held_bytes += size
        self.push(cell, mail)
        return True

    def _defer(self, link: PeerLink, cell: Cell, deferred: DeferredWork, mail: Mail) -> bool:
        """Keep a message of a process that is behind with its answers. Its queue has the limits of a mailbox."""
        count = deferred.count_of(link.process)
        if count >= cell.capacity or cell.bytes >= MAILBOX_BYTES:
            self._pause(cell, link)
            if isinstance(mail.ask, RemoteAsk) and count >= cell.capacity and not _is_told(mail.ask):
                full = Overloaded(f"{count} messages wait at {cell.name} until {link.process} has read its answers")
                self._kernel.dead_letter("full", mail, cell.name, full)
                return False
        cell.bytes += mail.size
        self._kernel.held_bytes += mail.size
        deferred.add(link.process, mail)
        return True

    def _asked(self, link: PeerLink, sender: str, number: int, asked: Asked) -> RemoteAsk:
        left_ns = asked.left_ns
        if not 0 <= left_ns <= LEFT_NS_MAX:
            left_ns = 0 if left_ns < 0 else LEFT_NS_MAX
        deadline_ns = link.heard_ns + left_ns
        ask = RemoteAsk(link.process, number, deadline_ns, (*asked.chain, (sender, number)), asked.wants_load)
        if asked.flags:
            ask.flags = asked.flags & SENT_FLAGS
        return ask

    def _pause(self, cell: Cell, link: PeerLink) -> None:
        """Have a process hold its messages for an actor whose mailbox is full. Tells in progress are still accepted."""
        if cell.paused is None:
            cell.paused = set()
        if link.process not in cell.paused:
            cell.paused.add(link.process)
            self.post_control(link, "$pause", cell.name, "", None)

    # --- letters between kernels
    def _pending(self, link: PeerLink, letter: Letter) -> Wait | None:
        """Return the ask that a letter answers. A process can only answer what it was asked."""
        wait = self._kernel.pending.get(letter.id)
        if wait is None or wait.target is None or wait.target.peer is not link:
            return None
        return wait

    def _on_layouts(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        nodes = [cell for cell in self._kernel.cells.values() if cell.linked is not None]
        if link.rights is not None:
            nodes = [cell for cell in nodes if link.rights.concern(cell.name)]
        found = {wire: layout.text for cell in nodes for wire, layout in layouts_of(cell.kind).items()}
        self.answer(None, RemoteAsk(link.process, letter.id, 0, ()), found, None)

    def _on_layout(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        link.learn(*_layout(letter.body))

    def _on_reply(self, link: PeerLink, name: str, letter: Letter, bulk: tuple[bytes, ...]) -> None:
        wait = self._kernel.pending.get(letter.id)  # this is `_pending`, written out for speed
        if wait is None or wait.target is None or wait.target.peer is not link:
            return
        kind: Any = wait.message.__class__
        layout = link.layouts.get(name)
        if kind is Opaque:
            answer = Opaque(name="", body=letter.body, blobs=bulk, load=letter.load, layout=layout)
            self._kernel.settle(wait, answer, None)
            return
        try:
            value = read_answer(kind, letter.body, bulk, name[6:], layout)
        except Exception as problem:
            self._kernel.settle(wait, None, Unhandled(f"the answer of {wait.target and wait.target.name}: {problem}"))
        else:
            self._kernel.settle(wait, value, None)

    def _on_error(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        wait = self._pending(link, letter)
        if wait is not None:
            self._kernel.settle(wait, None, Failure.from_wire(*_error(letter.body)))

    def _on_pause(self, link: PeerLink, target: str, _sender: str, _letter: Letter) -> None:
        if self._kernel.peers.process_of(target) == link.process:
            link.pause(target)

    def _on_resume(self, link: PeerLink, target: str, _sender: str, _letter: Letter) -> None:
        waiters = link.paused.pop(target, None)
        if waiters:
            self.release(waiters)

    def _on_probe(self, _link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        cell = self._kernel.cells.get(target)
        path = _chain(letter.body)
        if cell is not None and 0 < len(path) <= CHAIN_LENGTH_MAX:
            self._kernel.cycles.arrive(cell, path)

    def _on_break(self, _link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        self._kernel.cycles.broken(*_break(letter.body))

    def _on_cancel(self, link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        self._kernel.given_up(target, letter.id, link.process, _withdraws(letter.body) is True)

    def take_back(self, asker: Cell, wait: Wait) -> None:
        """Do an `Actor.take_back`."""
        kernel = self._kernel
        if kernel.tap is not None:
            kernel.output(asker, "take_back", wait.id)
        if wait.done or wait.target is None:
            return
        cell = kernel.cells.get(wait.target.name)
        if cell is not None:
            take_out(kernel, cell, wait.id, "")
        elif wait.target.peer is not None:
            self.post_control(wait.target.peer, "$take_back", wait.target.name, asker.name, None, wait.id)

    def _on_take_back(self, link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        cell = self._kernel.cells.get(target)
        if cell is not None:
            take_out(self._kernel, cell, letter.id, link.process)

    def _on_inspect(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        self.answer(None, RemoteAsk(link.process, letter.id, 0, ()), self._kernel.inspect(link.rights), None)

    def _on_durable(self, link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        self.answer(None, RemoteAsk(link.process, letter.id, 0, ()), None, unless_durable(self._kernel, target))

    def _on_taken(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        self.answer(None, RemoteAsk(link.process, letter.id, 0, ()), None, None)
