"""The way in of a message: from a letter of another process into a mailbox.

Another process may run other code, or be faulty. An exception here would end all actors of this process. So each letter
is checked and decoded alone. A bad letter is counted and dropped, and an asker gets the reason as its answer.

A mailbox may be full when a letter comes. To stop reading the socket would hold up the mail of all other actors, and to
drop a tell would lose it after `tell` has returned. So the mailbox takes the tells that are on their way, and the
sending process gets a `$pause` for this one actor. An ask can be told of a refusal, and fails with `Overloaded`.
The mailbox still takes an ask that follows its sender's own tell, and one whose sender limits what is in flight.
Only the number of messages refuses an ask: a mailbox that is full by its bytes just sends the `$pause`.

Letters whose kind begins with `$` are for the kernel: answers (`_on_reply`), parts of streams, and the control letters
of `controls.py`. Begin with `_take_letter`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from msgspec import Raw, ValidationError

from zactor.errors import ActorStopped, AskCycle, Forbidden, Overloaded, Unhandled
from zactor.kernel.addresses import ROUTED, sort_in
from zactor.kernel.asking.asks import note_wrong_answer
from zactor.kernel.cell import MAILBOX_BYTES, SENT_FLAGS, Cell, Mail, RemoteAsk
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.connections.rights import Rights
from zactor.kernel.delivery import release_check
from zactor.kernel.delivery.controls import ControlLetters
from zactor.kernel.delivery.deferring import DeferredWork
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import (
    AND,
    FRAME_LETTERS,
    PART,
    REPEATED,
    TOLD,
    Asked,
    Frame,
    Letter,
    Several,
    opaque_parts,
    unbundled,
    unfolded,
)
from zactor.kernel.versions import decoder_of_several, find_handler, other_sort, read_answer, read_for
from zactor.message import BUILT_IN, UNDECODABLE, Opaque, decoder
from zactor.values.secrets.error_texts import failure_of
from zactor.values.types.classes import without_imports
from zactor.values.wire.codec import read

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

LEFT_NS_MAX = 1 << 62
"""The remaining time of an incoming ask is cut to this value, so that the deadline fits into 64 bits."""

REPLY = "$reply"
"""The kind of a letter with an answer. The mark of the answer's layout may follow."""

_error = decoder(tuple[str, str, str])
_bodies = decoder(Several[Raw])


class IncomingMail:
    """Delivers the letters that other processes send to one kernel."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._mailroom = kernel.mailroom
        self._controls = ControlLetters(kernel).handlers()
        self._controls["$error"] = self._on_error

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
        size //= count or 1  # each message counts with the average size
        pieces = 0
        replies = {index: name for index, name in enumerate(names) if name.startswith(REPLY)}
        for letter in letters:
            if letter.kind in replies and not (letter.blobs or letter.count):
                self._on_reply(link, replies[letter.kind], letter, ())
                continue
            bulk = tuple(blobs[pieces : pieces + letter.blobs]) if letter.blobs else ()
            pieces += letter.blobs
            is_mail = self._take_letter(link, names, letter, size, bulk)
            # `_take_alike` relies on the first message, which has opened the mailbox and queued the actor.
            if letter.count and not (is_mail and self._take_alike(link, names, letter, size)):
                self._take_each(link, names, letter, size)
        if pieces < len(blobs):
            self._kernel.peers.note_rejection(
                link.name, "wrong parts", f"{len(blobs) - pieces} parts belong to no message"
            )

    def _take_letter(
        self, link: PeerLink, names: list[str], letter: Letter, size: int, bulk: tuple[bytes, ...]
    ) -> bool:
        """Check, decode and deliver one letter. Return whether a message now waits for an actor."""
        kernel = self._kernel
        try:
            kind = names[letter.kind]
            target = names[letter.target]
            sender = names[letter.sender]
            if letter.blobs != len(bulk):
                raise IndexError
        except IndexError:
            self._kernel.peers.note_rejection(
                link.name, "bad letter", "the message refers to a name or a part that its frame does not have"
            )
            return False
        if kind[:1] == "$":
            if letter.calls is not None or letter.answers is not None:
                kernel.routing.take_bundle(link, names, letter, self._take_letter)
            else:
                self._take_control(link, kind, target, sender, letter, bulk)
            return False

        # Find the receiver.
        kernel.received += 1
        ask = None if letter.ask is None else self._asked(link, sender, letter.id, letter.ask)
        mail = Mail(None, letter.id, letter.cause, letter.root, letter.hlc, sender, ask, size, letter.trace)
        cell = kernel.cells.get(target)
        if cell is None:
            if target[-1:] == AND and ask is None and not link.is_client:
                kernel.subscribing.take(link, names, letter, size or 1, bulk)
                letter.count = 0  # its further messages were taken, too
                return False
            mail.message = _unread(link, kind, letter)
            kernel.dead_letter("unknown", mail, target, ActorStopped(f"there is no actor {target}"))
            return False

        # Decode the message, or keep it undecoded for an actor that forwards it.
        handler = cell.wires.get(kind) or find_handler(cell, kind, link.layouts.get(kind))
        if handler is not None:
            try:
                if ask is not None:
                    ask.message = handler.message
                    if letter.ask.is_stream is not handler.message._is_stream:  # type: ignore[union-attr]
                        raise TypeError(other_sort(handler.message))
                if bulk or handler.is_bulk:
                    mail.message = read_for(handler, letter.body, bulk, owns_blobs=kernel.hooks.owns_blobs)
                else:
                    try:
                        mail.message = handler.decode(letter.body)
                    except ValidationError:
                        mail.message = read(handler.decode, handler.message, letter.body)
            except Exception as problem:  # a message may check itself, with its own code and errors
                mail.message = _unread(link, kind, letter)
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
                mail.message = _unread(link, kind, letter)
                kernel.dead_letter("unhandled", mail, target, Unhandled(f"{target} handles {known}, not {name}"))
                return False
            body, bulk = opaque_parts(cell.kind, letter.body, bulk) if bulk else (letter.body, bulk)
            mail.message = _opaque(link, kind, name, body, bulk, letter.ask)

        # Queue the message, unless it is an ask that would wait for itself or finds the mailbox full.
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
            if ask is not None and len(cell.mailbox) >= cell.capacity and not (is_late or _is_limited_by_sender(ask)):
                full = Overloaded(f"the mailbox of {target} holds {cell.waiting_count()} messages already")
                kernel.dead_letter("full", mail, target, full)
                return False
        cell.came += 1
        cell.bytes += size
        kernel.held_bytes += size
        if cell.mailbox.__class__ is tuple:
            cell.open_mailbox()
        cell.mailbox.append(mail)
        if not cell.queued:  # `Kernel.schedule`, written out: one Python call less for each letter
            cell.queued = True
            kernel.queue.append(cell)
            if not kernel.armed:
                kernel.arm()
        return True

    def _take_alike(self, link: PeerLink, names: list[str], letter: Letter, size: int) -> bool:
        """Deliver the further messages of a letter together.

        Return False if the checks of `_take_letter` are needed.

        This is the fast path of a flood: one call of the decoder for up to 127 messages, and no Python call for each.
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
                is_idempotent = asked is not None and asked.is_idempotent
                is_stream = asked is not None and asked.is_stream
                layout = link.layouts.get(kind)
                messages = [
                    Opaque(name=name, body=body, is_idempotent=is_idempotent, layout=layout, is_stream=is_stream)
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
        trace = letter.trace
        if asked is None:
            for message in messages:
                number += 1
                mailbox.append(Mail(message, number, cause, root, stamp, sender, None, size, trace))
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
                mailbox.append(Mail(message, number, cause, root, stamp, sender, ask, size, trace))
        cell.came += count
        kernel.received += count
        kernel.held_bytes += size * count
        cell.bytes += size * count
        return True

    def _take_each(self, link: PeerLink, names: list[str], letter: Letter, size: int) -> None:
        """Deliver the further messages of a letter one by one."""
        try:
            alike = list(unfolded([letter]))[1:]
        except UNDECODABLE as problem:
            self._kernel.peers.note_rejection(link.name, "bad letter", str(problem))
            return
        for each in alike:
            self._take_letter(link, names, each, size, ())

    def _asked(self, link: PeerLink, sender: str, number: int, asked: Asked) -> RemoteAsk:
        """Return the address for the answer to a letter, with the deadline on the clock of this process."""
        left_ns = asked.left_ns
        if not 0 <= left_ns <= LEFT_NS_MAX:
            left_ns = 0 if left_ns < 0 else LEFT_NS_MAX
        deadline_ns = link.heard_ns + left_ns
        ask = RemoteAsk(link.process, number, deadline_ns, (*asked.chain, (sender, number)), asked.wants_load)
        if asked.flags:
            ask.flags = asked.flags & SENT_FLAGS
            if asked.flags & REPEATED:
                self._kernel.hooks.on_repeated_task()
        return ask

    def _defer(self, link: PeerLink, cell: Cell, deferred: DeferredWork, mail: Mail) -> bool:
        """Put off a message of a process that is slow to read answers. The limits of a mailbox apply."""
        count = deferred.count_of(link.process)
        if count >= cell.capacity or cell.bytes >= MAILBOX_BYTES:
            self._pause(cell, link)
            if isinstance(mail.ask, RemoteAsk) and count >= cell.capacity and not _is_limited_by_sender(mail.ask):
                full = Overloaded(
                    f"the process {link.process} reads answers too slowly, so {cell.name} has put {count} of its "
                    "messages on hold and accepts no more"
                )
                self._kernel.dead_letter("full", mail, cell.name, full)
                return False
        cell.bytes += mail.size
        self._kernel.held_bytes += mail.size
        deferred.add(link.process, mail)
        return True

    def _pause(self, cell: Cell, link: PeerLink) -> None:
        """Tell a process to hold further messages for an actor whose mailbox is full."""
        if cell.paused is None:
            cell.paused = set()
        if link.process not in cell.paused:
            cell.paused.add(link.process)
            self._mailroom.full.note(cell)
            self._mailroom.post_control(link, "$pause", cell.name, "", None)

    # --- answers and control letters
    def _take_control(
        self, link: PeerLink, kind: str, target: str, sender: str, letter: Letter, bulk: tuple[bytes, ...]
    ) -> None:
        if kind.startswith(REPLY):
            self._on_reply(link, kind, letter, bulk)
            return
        if kind.startswith(PART):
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

    def _on_reply(self, link: PeerLink, name: str, letter: Letter, bulk: tuple[bytes, ...]) -> None:
        """Decode an answer, and settle the ask. Only the process that was asked may answer."""
        wait = self._kernel.pending.get(letter.id)
        if wait is None or wait.target is None or wait.target.peer is not link:
            if link.is_unchecked and letter.id == release_check.QUESTION_ID:
                release_check.take_version(self._kernel, link, letter.body)
            return
        kind: Any = wait.message.__class__
        layout = link.layouts.get(name)
        if kind is Opaque:
            body, bulk = opaque_parts(wait.cell.kind, letter.body, bulk) if bulk else (letter.body, bulk)
            answer = Opaque(name="", body=body, blobs=bulk, load=letter.load, layout=layout)
            self._kernel.settle(wait, answer, None)
            return
        owns_blobs = self._kernel.hooks.owns_blobs
        try:
            value = read_answer(kind, letter.body, bulk, name.removeprefix(REPLY), layout, owns_blobs=owns_blobs)
        except Exception as problem:
            note_wrong_answer(self._kernel, wait.target.name, kind, problem)
            self._kernel.settle(wait, None, Unhandled(f"the answer of {wait.target.name}: {problem}"))
        else:
            self._kernel.settle(wait, value, None)

    def _on_error(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        wait = self._kernel.pending.get(letter.id)
        if wait is not None and wait.target is not None and wait.target.peer is link:
            failure = failure_of(*_error(letter.body))
            self._kernel.hooks.on_failure_received(failure)
            self._kernel.settle(wait, None, failure)

    # --- clients with limited rights
    def take_allowed(self, link: PeerLink, rights: Rights, frame: Frame, size: int, blobs: Sequence[bytes]) -> None:
        """Deliver a frame of a client that has a client key. Letters beyond the client's rights are refused."""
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
                del pieces[first : first + letter.blobs]  # `take` gives the pieces to the letters by position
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
        kernel = self._kernel
        kind, target, sender = names
        client = f"key {rights.name}"
        if kind[:1] == "$":
            kernel.peers.note_rejection(client, "forbidden", because)
            if kind == "$watch":
                self._mailroom.post_control(link, "$down", sender, target, (because, True))
            elif kind == "$subscribe":
                self._mailroom.post_control(link, "$subscribed", sender, target, because)
            return
        try:
            letters = list(unfolded([letter]))
        except UNDECODABLE as problem:
            kernel.peers.note_rejection(client, "bad letter", str(problem))
            return
        for each in letters:
            kernel.received += 1
            ask = None if each.ask is None else self._asked(link, sender, each.id, each.ask)
            mail = Mail(_unread(link, kind, each), each.id, each.cause, each.root, each.hlc, client, ask, size)
            kernel.dead_letter("forbidden", mail, target, Forbidden(because))


def _unread(link: PeerLink, kind: str, letter: Letter) -> Opaque:
    """Return the message of a letter that becomes a dead letter, with the name and layout that the ledger needs."""
    return Opaque(name=kind.partition(MARK)[0], body=letter.body, layout=link.layouts.get(kind))


def _opaque(link: PeerLink, kind: str, name: str, body: Raw, bulk: tuple[bytes, ...], asked: Asked | None) -> Opaque:
    """Return a message for an actor that passes it on undecoded."""
    return Opaque(
        name=name,
        body=body,
        blobs=bulk,
        is_idempotent=asked is not None and asked.is_idempotent,
        layout=link.layouts.get(kind),
        is_stream=asked is not None and asked.is_stream,
    )


def _follows_own_tell(cell: Cell, sender: str) -> bool:
    """Return whether a mailbox ends with a tell of this sender, whose next ask left before the pause was known."""
    return bool(cell.mailbox) and cell.mailbox[-1].ask is None and cell.mailbox[-1].sender == sender


def _is_limited_by_sender(ask: RemoteAsk) -> bool:
    """Return whether an ask is the `tell` of a durable actor, or comes from a router.

    A full mailbox still takes such asks, since their senders limit how many are in flight.
    """
    return len(ask.chain) >= 3 and sort_in(ask.chain) in (TOLD, *ROUTED)
