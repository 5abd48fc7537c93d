"""A scan lists all messages, answers and turns of one recording as rows of numbers, for the viewer and for reports.

`_scan.c` scans if it was compiled, and `Scanner` otherwise; both give the same rows. Names are indices into
`RecordingScan.names`. Times are from the process's monotonic clock, and 0 if unknown. A body stays encoded: the row
has the body's place in `RecordingScan.content`.
"""

from __future__ import annotations

import contextlib
import functools
import os
import struct
from array import array
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.kernel.formats.timeline import FINISHED
from zactor.kernel.formats.wire import decode_frame, targets_of, unbundled, unfolded
from zactor.message import UNDECODABLE, Opaque
from zactor.recording.compile import compiled_path
from zactor.recording.fields import BootRow, TimerRow, named
from zactor.recording.file import (
    ACTOR,
    CHECKPOINT,
    CHECKPOINT_ROWS,
    DROPPED,
    HANDLER,
    HEAD,
    INPUT,
    LAP,
    MAIL,
    RECEIVED,
    SENT,
    SETTLED,
    SETTLED_ROWS,
    STALLED,
    TAKEN,
    segments_of,
)
from zactor.recording.file import TURN as BEGUN_TURN
from zactor.recording.handlers import Code
from zactor.recording.machines import MachineShapes
from zactor.recording.mailbox import RecordedMailbox
from zactor.recording.tape import HEADER, load
from zactor.system.checksum import crc32c

# The flags of a row, as `_scan.c` has them.
ASK = 1
TIMER = 2
FAR = 4  # the row comes from a frame
LOST = 8
FAILED = 16
LEFT = 32  # an answer that this process sent

# With these flags, a row among the answers is no answer, but tells of the message's handler at that time.
RETURNED = LEFT
AWAITS = LEFT | ASK
WORKED = LEFT | TIMER

MESSAGE = struct.Struct("=6Q4I")
"""The fields of `MessageRow`."""
ANSWER = struct.Struct("=4Q")
"""The row of an answer: the id of the ask, time, body, flags."""
TURN = struct.Struct("=3Q")
"""The row of a turn: the last id that the process had used before the turn, stamp, time."""

SILENCE = struct.Struct("=2Q")
"""The row of a long piece of work, or of a stall, in which the process read no frame: end, length."""

DEADLINE = struct.Struct("=3Q")
"""The row of an ask that came in a frame: id, the time that it had left, and 1 if that frame opened its connection."""

DEPARTURE = struct.Struct("=2Q")
"""The row of a message that left in a frame: id, time."""

SIZE_BITS = 24
"""A body's place is one number: so many low bits are the size, and the other bits are the offset."""


class MessageRow(msgspec.Struct, gc=False):
    """A message that a process got or sent. Only a message from a frame has a `stamp` and an arrival time, `came`."""

    id: int
    cause: int
    stamp: int
    came: int
    handled: int
    body: int
    sender: int
    target: int
    kind: int
    flags: int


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


class SegmentHead(msgspec.Struct, array_like=True):
    """The decoded `HEAD` entry, with which each segment begins."""

    entry: int
    format: int
    process: str
    incarnation: int
    about: RecordingFacts | None
    version: str = ""


class RecordingScan:
    """The tables of messages, answers and turns in a recording's last `size_max` bytes. Raises as `file.read` does.

    `part` has the bytes of some segments that were read before, and lists these segments as `segments_of` does.

    With a `root`, the compiled scan also fills `mentions`. It has four numbers for each message or answer of that root:
    id, cause, the index of the record, and a label. The label is 0 for an answer, and otherwise
    `kind << 33 | target << 2 | flags & TIMER | 1`.
    """

    def __init__(
        self,
        path: Path,
        size_max: int = 1 << 62,
        *,
        part: tuple[Any, list[tuple[int, int, int]]] | None = None,
        root: int = 0,
    ) -> None:
        self.path = path
        content, segments = part or segments_of(path)[:2]
        _, start, end = segments[0]
        segments = segments[-max(1, size_max // max(1, end - start)) :]
        first_ordinal, _, _ = segments[0]
        self.from_start = first_ordinal == 0
        # Both scanners take the tables in this order.
        tables = [bytearray() for _ in range(8)]
        self.came, self.left, self.answers, self.turns, names, *others = tables
        self.silences, self.deadlines, self.departures = others
        self.mentions = bytearray()
        self.content: bytes | bytearray = content
        if (module := compiled()) is not None:
            head, self.damaged = module.scan(content, array("Q", chain(*segments)), *tables, self.mentions, root)
        else:
            scanner = Scanner(*tables)
            head, self.damaged = scanner.scan(content, segments)
            self.content = scanner.bodies
        self.names = [self.body(place).decode(errors="replace") for place in array("Q", names)]
        try:
            self.head = msgspec.msgpack.decode(self.body(head), type=SegmentHead)
        except UNDECODABLE as problem:
            raise UserError(f"{path}: cannot read the list of recorded nodes: {problem}") from None
        self.about = self.head.about or RecordingFacts()

    def body(self, place: int) -> bytes:
        """Return the encoded bytes that a row's `body` field points to."""
        offset, size = divmod(place, 1 << SIZE_BITS)
        return bytes(self.content[offset : offset + size])

    def back_from(self, index: int) -> Iterator[MessageRow]:
        """Yield the messages that arrived before the message with this index, newest first."""
        for each in reversed(range(index)):
            yield MessageRow(*MESSAGE.unpack_from(self.came, each * MESSAGE.size))


@functools.cache
def compiled() -> Any:
    """Return the compiled `_scan` module, or None if it is missing or switched off."""
    with contextlib.suppress(ImportError, OSError):
        return None if os.environ.get("ZACTOR_COMPILED") == "no" else load(compiled_path(name="_scan"))
    return None


class Scanner:
    """Scans a recording into tables of messages, answers and turns, in Python; `_scan.c` does the same faster.

    Bodies are copied to `bodies`, since msgspec gives no offsets.
    """

    def __init__(self, *tables: bytearray) -> None:
        self._came, self._left, self._answers, self._turns, self._places, *others = tables
        self._silences, self._deadlines, self._departures = others
        self.bodies = bytearray()
        self._rows: list[MessageRow] = []
        self._names: dict[str, int] = {}
        self._mailboxes: dict[str, RecordedMailbox[MessageRow]] = {}
        self._now = self._head = 0

    def scan(self, content: bytes, segments: list[tuple[int, int, int]]) -> tuple[int, int]:
        """Fill the tables. Return the last head's place in `bodies`, and the number of damaged records."""
        damaged = 0
        for payload in _records(content, segments):
            try:
                for entry in msgspec.msgpack.decode(payload):
                    self._entry(entry)
            except Exception:  # a damaged entry can raise anything
                damaged += 1
        for row in self._rows:  # packed last, since later entries change `handled` and `flags`
            try:
                self._came += MESSAGE.pack(*msgspec.structs.astuple(row))
            except struct.error:
                damaged += 1
        return self._head, damaged

    def _entry(self, entry: list[Any]) -> None:
        kind, *fields = entry
        if kind in (MAIL, SETTLED, INPUT) and entry[BEGUN_TURN] is not None:
            sequence, _, stamp, self._now = entry[BEGUN_TURN]
            self._turns += TURN.pack(sequence, stamp, self._now)
        if kind in (RECEIVED, SENT):
            _process, _blobs, heard_ns, content = fields
            if content:
                self._frame(content, heard_ns, came=kind == RECEIVED)
        elif kind == MAIL:
            actor, _turn, count, rows = fields
            for row in self._mailbox(actor).offer(count, rows):
                row.handled = self._now
                row.flags &= ~LOST  # a withdrawn message was only deferred
        elif kind == TAKEN:
            actor, count = fields
            for row in self._mailbox(actor).take_only(count):
                row.handled = 0
        elif kind == SETTLED:
            self._settled(entry[SETTLED_ROWS])
        elif kind == INPUT:
            actor, _turn, tag, values = fields
            self._input(actor, tag, values)
        elif kind == CHECKPOINT:
            self._replace_mailbox(entry[ACTOR], entry[CHECKPOINT_ROWS])
        elif kind == DROPPED and len(fields) == 3:  # a shorter entry does not name the actor
            self._dropped(*fields)
        elif kind == LAP:
            self._now, number, span_ns, *_ = fields
            self._answers += ANSWER.pack(number, self._now, 0, WORKED)
            self._silences += SILENCE.pack(self._now, span_ns)
        elif kind == STALLED:
            self._silences += SILENCE.pack(*fields[:2])
        elif kind == HANDLER:
            state, number, *_ = fields
            if state <= FINISHED:
                self._answers += ANSWER.pack(number, self._now, 0, RETURNED if state == FINISHED else AWAITS)
        elif kind == HEAD:
            self._head = self._body(entry)

    def _mailbox(self, actor: str) -> RecordedMailbox[MessageRow]:
        if actor not in self._mailboxes:
            self._mailboxes[actor] = RecordedMailbox(functools.partial(self._row, actor), _placeholder)
        return self._mailboxes[actor]

    def _dropped(self, first: int, actor: str, count: int) -> None:
        if count > 0:
            for row in self._mailbox(actor).drop(first, count):
                row.flags |= LOST
        elif withdrawn := self._mailbox(actor).withdraw(first):
            withdrawn.flags |= LOST

    def _frame(self, content: bytes, heard_ns: int, *, came: bool) -> None:
        frame = decode_frame(content)
        for letter in unbundled(frame.letters):
            kind = frame.names[letter.kind]
            if kind.startswith(("$reply", "$error")):
                flags = FAR if came else FAR | LEFT
                if kind.startswith("$error"):
                    flags |= FAILED
                self._answers += ANSWER.pack(letter.id, heard_ns if came else self._now, self._body(letter.body), flags)
            if kind.startswith("$"):
                continue
            for target in targets_of(frame.names[letter.target]):
                names = self._name(frame.names[letter.sender]), self._name(target), self._name(kind)
                flags = FAR if letter.ask is None else FAR | ASK
                for each in unfolded([letter]):
                    fields = (each.id, each.cause, each.hlc, heard_ns, 0, self._body(each.body), *names, flags)
                    if came:
                        self._mailbox(target).arrive(self._add(*fields))
                    else:
                        self._left += MESSAGE.pack(*fields)
                        self._departures += DEPARTURE.pack(each.id, self._now)
                    if came and letter.ask is not None:
                        self._deadlines += DEADLINE.pack(each.id, max(0, letter.ask.left_ns), frame.sequence == 1)

    def _row(self, target: str, row: list[Any]) -> MessageRow:
        number, cause, _, sender, wire, body, *more = row
        if wire == Opaque.wire and body.__class__ is list:
            wire, body = body
        names = self._name(sender or ""), self._name(target), self._name(wire)
        return self._add(number, cause, 0, 0, 0, self._body(body), *names, ASK if more and more[0] else 0)

    def _replace_mailbox(self, actor: str, rows: list[Any] | None) -> None:
        """Replace an actor's mailbox by the rows of a start or a checkpoint. Messages that are known keep their row."""
        if rows is not None:
            mailbox = self._mailbox(actor)
            mailbox.replace([mailbox.waiting(row[0]) or self._row(actor, row) for row in rows])

    def _input(self, name: str, tag: str, values: list[Any]) -> None:
        if len(values) < 6:  # the values of a start or a timer could not be recorded
            return
        if tag == "boot":
            self._replace_mailbox(name, named(BootRow, values).mailbox)
        elif tag == "timer":
            timer = named(TimerRow, values)
            actor = self._name(name)
            body = self._body(timer.body)
            self._add(timer.id, timer.cause, 0, 0, self._now, body, actor, actor, self._name(timer.wire), TIMER)

    def _settled(self, rows: list[Any]) -> None:
        for row in rows:
            # Only local answers count: not an id whose answer is in a frame, an operation's result, or a sync.
            if row.__class__ is list and row[2:] and row[0] is not None and row[1] != "value":
                number, outcome, content, *_ = row
                body = self._body(content[1] if outcome == "opaque" else content)
                self._answers += ANSWER.pack(number, self._now, body, FAILED if outcome == "error" else 0)

    def _add(self, *fields: int) -> MessageRow:
        self._rows.append(MessageRow(*fields))
        return self._rows[-1]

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


def _placeholder(_number: int) -> MessageRow:
    """Return a row that is in no table, for a message whose frame is not in the recording."""
    return MessageRow(0, 0, 0, 0, 0, 0, 0, 0, 0, 0)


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
