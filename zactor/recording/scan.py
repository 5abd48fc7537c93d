"""A scan turns the entries of one recording into a table with one row for each message, and a table of its turns.

`_scan.c` scans if it was compiled, and `Scanner` otherwise; both give the same rows. A row has only what this process
has seen: `debug/runs/join.py` puts the two ends of a message together. Names are indices into `RecordingScan.names`.
Times are readings of the process's monotonic clock, and 0 if unknown. A body stays encoded: the row has its place in
`RecordingScan.content`.
"""

from __future__ import annotations

import contextlib
import functools
import mmap
import os
import struct
from array import array
from bisect import bisect_left
from collections import deque
from collections.abc import Container, Iterator
from itertools import chain, compress, count, islice
from pathlib import Path
from typing import Any

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.kernel.addresses import place_in
from zactor.kernel.formats.timeline import BATCHED, BEGUN, FINISHED, IN_HANDLER, QUEUED
from zactor.kernel.formats.wire import ACCEPTANCE, TOLD, decode_frame, targets_of, unbundled, unfolded
from zactor.message import SEQUENCE_BITS, Opaque
from zactor.recording import file as entries
from zactor.recording.compile import compiled_path
from zactor.recording.fields import AskRow, BootRow, MailRow, RoutedRow, TimerRow, TurnStart, named
from zactor.recording.handlers import Code
from zactor.recording.machines import MachineShapes
from zactor.recording.mailbox import DROPS_BACK, RecordedMailbox
from zactor.recording.tape import HEADER, load
from zactor.system.checksum import crc32c

# The flags of a row, as `_scan.c` has them.
ASK = 1
TIMER = 2
FAR = 4  # the message was in a frame
LEFT = 8  # this is the sender's row of a message for another process, or for an entity
ERROR = 16  # the answer is an error
DEAD = 32  # the message came, and was dropped
WITHDRAWN = 64  # it was taken back from the mailbox, or deferred
CANCELLED = 128
AWAITS = 256  # its handler was suspended
OPEN = 512  # the scan lacks the result of this ask, or the end of this tell's handler
UNSURE = 1024  # a turn may have taken it in a batch whose first frame was not scanned
RENEWED = 2048  # its frame was the first of a connection, so its time has run only since that opened
KEPT = 4096  # a tell between durable actors, which travels as an ask
JOB = 8192  # its sender waits only until a balancer has accepted it
STREAM = 16384
ATTEMPT = 32768  # a router's attempt to deliver the message `cause` to an entity
FOR_ENTITY = 65536  # a router has taken it, and it travels as attempts

MESSAGE = struct.Struct("=13Q8I")
"""The fields of `MessageRow`."""
TURN = struct.Struct("=4Q2I")
"""The fields of `TurnRow`."""
SILENCE = struct.Struct("=2Q")
"""The row of a long piece of work, or of a stall, in which the process read no frame: end, length."""

SIZE_BITS = 24
"""A body's place is one number: so many low bits are the size, and the other bits are the offset."""


class MessageRow(msgspec.Struct, gc=False):
    """A message that a process got or sent. A message within the process has one row for both of its ends."""

    id: int
    cause: int = 0
    root: int = 0
    stamp: int = 0  # of its letter, or else of the last turn before its entry
    sent: int = 0  # the end of the turn that has sent it, if that was in this process
    framed: int = 0  # when its frame came or left
    handled: int = 0
    ended: int = 0  # when its handler has ended, or it was dropped
    answered: int = 0  # when the frame with its answer left or came
    settled: int = 0  # when its asker took the result
    time_left: int = 0  # the time until the deadline of an ask in a frame
    body: int = 0
    answer: int = 0
    sender: int = 0
    target: int = 0
    kind: int = 0
    place: int = 0  # for an attempt: the entity's address, without the node
    flags: int = 0
    batch: int = 0  # not 0 if it was handled in a batch that another message began
    first: int = 0  # the index of the first scanned record that has a fact of this row
    last: int = 0


class TurnRow(msgspec.Struct, gc=False):
    """A turn. `sequence` is the last id that the process had used before it. A short turn has `end` equal to `now`."""

    sequence: int
    stamp: int
    now: int
    end: int
    actor: int
    is_boot: int = 0


class PublishedTo(msgspec.Struct):
    """The subscribers of a node's topics, as a recording's head describes them."""

    subscribers: dict[str, Any] = {}


class RecordedNode(msgspec.Struct):
    """A node instance as a recording's head or a run's topology describes it, without the settings."""

    name: str
    node: str = ""
    kind: str = ""
    links: dict[str, list[str]] = {}
    record: str = "ring"
    pubsub: PublishedTo | None = None
    durable: int = 0
    sharding: dict[str, Any] | None = None

    def targets(self) -> list[str]:
        """Return the names of the other instances that this instance links to or publishes to."""
        linked = {name for names in self.links.values() for name in names}
        return sorted(linked.union(self.pubsub.subscribers if self.pubsub else ()) - {self.name})


class RecordingFacts(msgspec.Struct):
    """The facts in a recording's head: instances, layouts and code. `code` may be missing."""

    instances: list[RecordedNode] = []
    layouts: dict[str, tuple[str, bytes]] = {}
    code: list[Code] = []
    python: str = ""
    machines: list[tuple[list[str], MachineShapes]] = []
    """The types of each state machine, with the nodes that run it."""


class RecordingScan:
    """The tables of messages and turns in a recording. Raises as `file.read` does.

    `part` has bytes that were read before, and lists their stretches of records as `segments_of` does.
    """

    def __init__(self, path: Path, part: tuple[Any, list[tuple[int, int, int]]] | None = None) -> None:
        content, segments = part or entries.segments_of(path)[:2]
        tables = [bytearray() for _ in range(4)]
        self.rows, self.turns, names, self.silences = tables
        self.content: bytes | bytearray = content
        if (module := compiled()) is not None:
            self.damaged = module.scan(content, array("Q", chain(*segments)), *tables)
        else:
            scanner = Scanner(*tables)
            self.damaged = scanner.scan(content, segments)
            self.content = scanner.bodies
        self.names = [self.body(place).decode(errors="replace") for place in array("Q", names)]
        if isinstance(content, mmap.mmap) and memoryview(content).readonly:
            content.madvise(mmap.MADV_DONTNEED)  # a mapped file: few of its bodies are ever read

    def __len__(self) -> int:
        return len(self.rows) // MESSAGE.size

    def body(self, place: int) -> bytes:
        """Return the encoded bytes that a row's `body` or `answer` points to."""
        offset, size = divmod(place, 1 << SIZE_BITS)
        return bytes(self.content[offset : offset + size])

    def row(self, index: int) -> MessageRow:
        """Return a row of the table of messages."""
        return MessageRow(*MESSAGE.unpack_from(self.rows, index * MESSAGE.size))

    def column(self, field: str) -> memoryview:
        """Return one field of all rows of messages, or of turns if it begins with `turn.`. Nothing is copied."""
        kind, form, table = (TurnRow, TURN, self.turns) if "." in field else (MessageRow, MESSAGE, self.rows)
        index = kind.__struct_fields__.index(field.removeprefix("turn."))
        wide_count = int(form.format[1:].partition("Q")[0])
        if index < wide_count:
            return memoryview(table).cast("Q")[index :: form.size // 8]
        return memoryview(table).cast("I")[wide_count + index :: form.size // 4]

    def where(self, field: str, values: Container[int]) -> Iterator[int]:
        """Yield the indices of the rows in which a field has one of some values."""
        return compress(count(), map(values.__contains__, self.column(field)))


@functools.cache
def compiled() -> Any:
    """Return the compiled `_scan` module, or None if it is missing or switched off."""
    with contextlib.suppress(ImportError, OSError):
        return None if os.environ.get("ZACTOR_COMPILED") == "no" else load(compiled_path(name="_scan"))
    return None


class Scanner:
    """Scans a recording in Python. `_scan.c` does the same faster, in functions with the same names.

    Bodies are copied to `bodies`, since msgspec gives no offsets.
    """

    def __init__(self, *tables: bytearray) -> None:
        self._row_table, self._turn_table, self._places, self._silences = tables
        self.bodies = bytearray()
        self._rows: list[MessageRow] = []
        self._turns: list[TurnRow] = []
        self._asks: dict[int, MessageRow] = {}
        self._tells: dict[tuple[int, int], MessageRow] = {}  # those that came, by id and target
        self._batches: list[tuple[MessageRow, MessageRow]] = []  # each with the first message of its batch
        self._names: dict[str, int] = {}
        self._mailboxes: dict[str, RecordedMailbox[MessageRow]] = {}
        self._turn: TurnRow | None = None  # the present turn, until it has ended
        self._served: deque[MessageRow] = deque()  # the messages of that turn whose ends a further lap moves
        self._now = self._record = self._actor = self._name("")

    def scan(self, content: bytes, segments: list[tuple[int, int, int]]) -> int:
        """Fill the tables. Return the number of damaged records."""
        damaged = 0
        for self._record, payload in enumerate(_records(content, segments)):
            try:
                for entry in msgspec.msgpack.decode(payload):
                    self._entry(*entry)
            except Exception:  # a damaged entry can raise anything
                damaged += 1
                self._break_turn()
        self._finish()
        for table, form, rows in ((self._row_table, MESSAGE, self._rows), (self._turn_table, TURN, self._turns)):
            for row in rows:
                try:
                    table += form.pack(*msgspec.structs.astuple(row))
                except struct.error:
                    damaged += 1
        return damaged

    def _finish(self) -> None:
        self._break_turn()
        for row, first in self._batches:
            if not row.flags & CANCELLED:
                row.ended = first.ended
                row.last = first.last
                row.flags |= first.flags & AWAITS
        for row in self._rows:
            has_answer = row.settled or (row.answered and not row.flags & LEFT)
            if not (has_answer if row.flags & ASK else row.ended or row.flags & LEFT):
                row.flags |= OPEN
        self._rows = [row for row in self._rows if row.kind]  # the others are results of asks that were not scanned

    def _entry(self, kind: int, *fields: Any) -> None:
        if kind in (entries.MAIL, entries.SETTLED, entries.INPUT) and fields[1] is not None:
            self._begin_turn(self._name(fields[0]), TurnStart(*fields[1]))
        if kind in (entries.RECEIVED, entries.SENT):
            self._frame(*fields[2:], came=kind == entries.RECEIVED)
        elif kind == entries.MAIL:
            self._mail(self._mailbox(fields[0]), *fields[2:])
        elif kind == entries.TAKEN:
            for row in self._mailbox(fields[0]).take_only(fields[1]):
                row.handled = row.ended = 0
        elif kind == entries.SETTLED:
            self._settled(fields[2])
        elif kind == entries.INPUT:
            self._input(fields[0], *fields[2:])
        elif kind == entries.CHECKPOINT:
            self._replace_mailbox(fields[0], fields[entries.CHECKPOINT_ROWS - 1])
        elif kind == entries.DROPPED and len(fields) == 3:  # a shorter entry does not name the actor
            self._dropped(*fields)
        elif kind == entries.IDLE:
            self._end_turn()
        elif kind == entries.LAP:
            self._lap(*fields[:4])
        elif kind == entries.STALLED:
            self._silences += SILENCE.pack(*fields[:2])
        elif kind == entries.HANDLER and fields[0] <= BATCHED:
            self._handler(*fields[:3])
        elif kind == entries.POSTED:
            target, is_local, mail = fields
            self._mail_row(target, mail, 0 if is_local else LEFT)

    # --- rows
    def _add(self, row: MessageRow) -> MessageRow:
        """Add a row. An ask may have a row already, since it has waited, or has expired, before it left or came."""
        is_own = row.flags & (FAR | LEFT) != FAR
        row.root = row.root or row.id
        row.first = row.last = self._record
        if is_own:
            row.sent = self._now if row.flags & TIMER else self._sending_time(row)
        if not row.flags & FAR and self._turns:
            row.stamp = self._turns[-1].stamp
        if is_own and row.flags & ASK and (early := self._asks.get(row.id)):
            row.flags |= early.flags & ERROR
            for field in set(MessageRow.__struct_fields__) - {"first", "settled", "answer"}:
                setattr(early, field, getattr(row, field))
            return early
        self._rows.append(row)
        if row.flags & ASK:
            self._asks[row.id] = row
        elif not row.flags & LEFT:
            self._tells[row.id, row.target] = row
        return row

    def _sending_time(self, row: MessageRow) -> int:
        before = bisect_left(self._turns, row.id, key=lambda turn: turn.sequence)
        turn = self._turns[before - 1] if before else None
        if turn is None or (turn.sequence ^ row.id) >> SEQUENCE_BITS:
            return self._now if row.flags & LEFT else 0
        # A letter has the stamp of its turn. Another stamp shows that the real turn is in no recording.
        is_unrecorded = row.flags & FAR and (turn.stamp ^ row.stamp) & WALL_MASK
        return self._now if is_unrecorded and turn.actor != row.sender else turn.end

    def _changed(self, number: int, target: int = 0) -> MessageRow:
        """Return the row to which the present record adds a fact. For an unknown message, that row is in no table."""
        row = self._asks.get(number) or self._tells.get((number, target)) or MessageRow(0)
        row.last = self._record
        return row

    def _ask(self, row: MessageRow, links: Any, flags: int, *, is_stream: bool, asker_count: int = 0) -> None:
        """Take the facts of an ask. The chain of a row ends with the asker, which that of a letter lacks."""
        row.flags |= ASK
        if len(links) == 2 + asker_count and links[1][0] == TOLD:
            row.flags |= KEPT
        if (place := place_in(links)) is not None:
            row.flags |= ATTEMPT
            row.place = self._name(place)
        if flags & ACCEPTANCE:
            row.flags |= JOB
        if is_stream:
            row.flags |= STREAM

    def _frame(self, heard_ns: int, content: bytes | None, *, came: bool) -> None:
        if came:
            self._now = heard_ns
        if not content:
            return
        frame = decode_frame(content)
        flags = FAR | (0 if came else LEFT) | (RENEWED if frame.sequence == 1 else 0)
        for letter in unbundled(frame.letters):
            kind = frame.names[letter.kind]
            if kind.startswith(("$reply", "$error")):
                self._answer(self._changed(letter.id), letter.body, ERROR if kind.startswith("$error") else 0)
            for target in () if kind.startswith("$") else targets_of(frame.names[letter.target]):
                for each in unfolded([letter]):
                    row = MessageRow(each.id, each.cause, each.root, each.hlc, framed=self._now, flags=flags)
                    self._describe(row, frame.names[letter.sender], target, kind, each.body)
                    if (ask := letter.ask) is not None:
                        self._ask(row, ask.chain, ask.flags, is_stream=ask.is_stream)
                        row.time_left = max(0, ask.left_ns)
                    self._add(row)
                    if came:
                        self._mailbox(target).arrive(row)

    def _answer(self, row: MessageRow, body: Any, flags: int) -> None:
        if not (row.answered or row.settled):  # an answer after a timeout does not count
            row.answered = self._now
            row.answer = self._body(body)
            row.flags |= flags

    def _mail_row(self, target: str, fields: list[Any], flags: int = 0) -> MessageRow:
        mail = named(MailRow, fields)
        wire, body = mail.body if mail.wire == Opaque.wire and mail.body.__class__ is list else (mail.wire, mail.body)
        row = MessageRow(mail.id, mail.cause, mail.root, flags=flags)
        self._describe(row, mail.sender or "", target, wire, body)
        if mail.ask:
            ask = named(AskRow, mail.ask)
            self._ask(row, ask.chain, ask.flags, is_stream=ask.is_stream is True, asker_count=1)
        return self._add(row)

    def _settled(self, results: list[Any]) -> None:
        for result in results:
            if result.__class__ is int:  # a frame has the answer
                self._changed(result).settled = self._now
            elif result.__class__ is list and result[2:] and (result[0] or 0) >> SEQUENCE_BITS and result[1] != "value":
                number, how, content, *_ = result
                if how == "error" and number not in self._asks:  # it has expired before its row was written
                    self._add(MessageRow(number, flags=ASK))
                row = self._changed(number)
                row.settled = self._now
                row.answer = self._body(content[1] if how == "opaque" else content)
                row.flags = row.flags & ~ERROR | (ERROR if how == "error" else 0)

    def _input(self, name: str, tag: str, values: list[Any]) -> None:
        actor = self._name(name)
        if tag == "cancel":
            row = self._changed(values[0], actor)
            row.flags |= CANCELLED
            row.ended = row.ended if row.flags & AWAITS else self._now
        elif len(values) < len(BootRow._fields):  # the values could not be recorded
            return
        elif tag == "boot":
            if self._turn is not None and self._actor == actor:
                self._turn.is_boot = 1
            self._replace_mailbox(name, named(BootRow, values).mailbox)
        elif tag == "timer":
            timer = named(TimerRow, values)
            row = MessageRow(timer.id, timer.cause, timer.root, flags=TIMER)
            self._describe(row, name, name, timer.wire, timer.body)
            self._begin(self._add(row))
        elif tag == entries.ROUTED:
            self._mail_row(name, RoutedRow.of(values).mail, LEFT | FOR_ENTITY)
        elif tag == "handled":  # an entity has handled an attempt; the row begins as that of a timer
            self._serve(self._changed(named(TimerRow, values).id, self._actor))

    # --- mailboxes
    def _mailbox(self, actor: str) -> RecordedMailbox[MessageRow]:
        if actor not in self._mailboxes:
            self._mailboxes[actor] = RecordedMailbox(functools.partial(self._mail_row, actor), lambda _: MessageRow(0))
        return self._mailboxes[actor]

    def _mail(self, mailbox: RecordedMailbox[MessageRow], offered: int, listed: Any) -> None:
        for row in mailbox.offer(offered, listed):
            self._begin(row)
        for row in mailbox.arrived() if mailbox.has_unread_batch else ():
            row.flags |= UNSURE

    def _dropped(self, first: int, actor: str, dropped_count: int) -> None:
        mailbox = self._mailbox(actor)
        if dropped_count:
            mailbox.drop(first, dropped_count)
        elif mailbox.withdraw(first) is None:
            return
        for number in range(first, first + min(max(1, dropped_count), DROPS_BACK)):
            row = self._changed(number, self._name(actor))
            row.flags |= DEAD if dropped_count else WITHDRAWN
            row.ended = self._now

    def _replace_mailbox(self, actor: str, listed: list[Any] | None) -> None:
        """Replace an actor's mailbox by the rows of a start or a checkpoint. Messages that are known keep their row."""
        if listed is not None:
            mailbox = self._mailbox(actor)
            mailbox.replace([mailbox.waiting(each[0]) or self._mail_row(actor, each) for each in listed])

    # --- turns and handlers
    def _begin_turn(self, actor: int, when: TurnStart) -> None:
        if self._turn is not None and self._turn.stamp == when.stamp:  # an entity, or a child's start, within that turn
            return
        self._end_turn()
        self._turn = TurnRow(when.sequence, when.stamp, when.now_ns, when.now_ns, actor)
        self._turns.append(self._turn)
        self._now = when.now_ns
        self._actor = actor

    def _end_turn(self) -> None:
        self._turn = None
        self._served.clear()

    def _break_turn(self) -> None:
        """End a turn whose end is not recorded. So its handlers are not known to have returned."""
        for row in self._served:
            if not row.flags & (AWAITS | CANCELLED | DEAD):
                row.ended = 0
        self._end_turn()

    def _begin(self, row: MessageRow) -> None:
        row.handled = self._now
        row.ended = 0
        row.last = self._record
        row.flags &= ~(DEAD | WITHDRAWN | UNSURE)  # a withdrawn message was only deferred
        if not row.flags & ATTEMPT:  # a shard only takes an attempt, and its entity handles it later
            self._serve(row)

    def _serve(self, row: MessageRow) -> None:
        if row.kind:
            row.ended = self._now
            self._served.append(row)

    def _lap(self, end: int, number: int, span_ns: int, work: int) -> None:
        """Move the ends of a turn's messages. Those before the handler that has worked so long had ended already."""
        self._now = end
        self._silences += SILENCE.pack(end, span_ns)
        if self._turn is None:
            return
        self._turn.end = end
        served = self._served
        before = self._served_at(number) if work == IN_HANDLER else 0
        while 0 < before < len(served) and served[before].batch:
            before -= 1
        for _ in range(before):
            served.popleft()
        for row in served:
            if row.ended:
                row.ended = end
                row.last = self._record

    def _served_at(self, number: int) -> int:
        return next((index for index, row in enumerate(self._served) if row.id == number), len(self._served))

    def _handler(self, state: int, number: int, batch_size: int = 0) -> None:
        row = self._changed(number, self._actor)
        if state == FINISHED:
            self._serve(row)
        elif state == QUEUED:
            row.handled = row.ended = 0
        elif state == BEGUN:
            self._begin(row)
        elif state == BATCHED:
            first = self._served_at(number)
            for each in islice(self._served, first + 1, first + batch_size):
                each.batch = 1
                self._batches.append((each, row))
        else:
            row.flags |= AWAITS
            row.ended = 0

    # --- names and bodies
    def _describe(self, row: MessageRow, sender: str, target: str, kind: str, body: Any) -> None:
        row.sender = self._name(sender)
        row.target = self._name(target)
        row.kind = self._name(kind)
        row.body = self._body(body)

    def _name(self, name: str) -> int:
        if name not in self._names:
            self._places += struct.pack("=Q", self._body(msgspec.Raw(name.encode())))
            self._names[name] = len(self._names)
        return self._names[name]

    def _body(self, value: Any) -> int:
        offset = len(self.bodies)
        content = msgspec.msgpack.encode(value)
        self.bodies += content
        return 0 if len(content) >> SIZE_BITS else offset << SIZE_BITS | len(content)  # too long: an empty body


def _records(content: bytes, segments: list[tuple[int, int, int]]) -> Iterator[bytes]:
    """Yield the payload of each record. The payload is empty if the record does not match its checksum."""
    for ordinal, start, end in segments:
        at = start
        while at + HEADER.size <= end:
            checksum, size = HEADER.unpack_from(content, at)
            if not size:
                break
            at += HEADER.size + size
            payload = bytes(content[at - size : at]) if at <= end else b""
            yield payload if crc32c(payload, ordinal) == checksum else b""
