"""Extracts one actor's part of a recording, for a replay: the actor's turns with their inputs, and its known
outputs.

The recorder writes each message once, so a sent message is found on the receiver's side: in a frame that left the
process, or in the mail of a local actor. A local message that was still in a mailbox when the recording ended is
unknown, and the replay does not compare it.

To know which messages a turn got, `ActorExtract` follows the actor's mailbox: see `mailbox.py`.

A long recording is not held in memory. The first reading releases older turns in *parts*, each with the outputs that
it has by then. Only outputs that were recorded much later stay, and the last turns. A replay reads the parts again.
"""

from __future__ import annotations

from array import array
from collections.abc import Container, Iterable, Iterator
from sys import intern
from typing import Any, NamedTuple, TypeVar

import msgspec

from zactor.errors import ActorFailed, Refused
from zactor.kernel.addresses import place_in
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import Frame, Letter, decode_frame, targets_of, unfolded
from zactor.message import Opaque
from zactor.recording.fields import AskRow, BootRow, MailRow, ResultRow, RoutedRow, TurnStart, named
from zactor.recording.file import (
    ACTOR,
    CHECKPOINT,
    DROPPED,
    ENDED,
    HEAD,
    INPUT,
    KIND,
    MAIL,
    MAIL_ROWS,
    OUTPUTS,
    RECEIVED,
    ROUTED,
    SENT,
    SETTLED,
    TAKEN,
    TAKEN_COUNT,
    TIMELINE,
    Recording,
)
from zactor.recording.mailbox import RecordedMailbox, each_row
from zactor.recording.values import LostValue, thaw
from zactor.values.secrets.error_texts import IS_MASKED, failure_of
from zactor.values.wire.codec import encoded, exactly

V = TypeVar("V")

PART_BYTES = 256 << 10
"""The bytes of a recording from one part to the next. Two parts are in memory, which take about 4 MB."""

ANSWERS = ("full", "unsent", "timer_cancelled", "spawned", "chance", "clock", "halted", "written")
"""The tags of inputs that answer a call of the actor at once, within the handler."""

NESTED = ("boot", "stop", "child")
"""The tags of inputs whose turn may lie within the turn of another actor."""


TIMER_FIELDS = 6
"""The number of fields in a timer's row. The row of a durable actor has one more: the `Due` that woke the actor."""

OF_ONE = (MAIL, TAKEN, SETTLED, INPUT, CHECKPOINT)
"""The kinds of entries that belong to a single actor, whose name is their second field."""

_ROW_SENDER = MailRow._fields.index("sender")
"""The index by which the rows of other senders are passed over, without the cost of naming their fields."""


class RecordedInput(msgspec.Struct, gc=False):
    """A message that an actor got. `body` is the encoded message, or a `LostValue`."""

    id: int
    cause: int
    root: int
    sender: str | None
    wire: str
    body: Any
    ask: tuple[int, tuple[tuple[str, int], ...]] | None = None
    blobs: tuple[bytes, ...] = ()
    is_idempotent: bool = False
    mark: str = ""
    """The mark of the layout in which the message was written, if known."""
    flags: int = 0
    is_stream: bool = False


class RecordedOutput(NamedTuple):
    """A message or an answer that an actor sent, as recorded. The `body` of an error is its wire name and its text."""

    to: str
    wire: str
    body: Any
    blobs: tuple[bytes, ...] = ()
    cause: int = 0
    root: int = 0


class TurnInput(NamedTuple):
    """An input of a turn other than mail. For each tag with several values, `fields.py` has their names."""

    tag: str
    values: list[Any]


class Turn(msgspec.Struct, gc=False):
    """A recorded turn of an actor, with its inputs and its mail. `ends` is the sequence after the turn, if known."""

    when: TurnStart
    inputs: list[TurnInput] = []
    mail: list[RecordedInput] = []
    ends: int | None = None
    last_id: int | None = None
    """No output of this turn has a higher id: `ends`, or else the sequence of the actor's next turn."""

    @property
    def sequence(self) -> int:
        """The last id that the process had used before this turn."""
        return self.when.sequence


class Damage(NamedTuple):
    """A damaged record at `offset`. The damage may affect the turn with index `turn`, and surely affects `next`."""

    turn: int
    next: int
    offset: int


class Start(msgspec.Struct):
    """The checkpoint from which a replay begins: the actor's class, state, rng and context variables."""

    module: str
    kind: str
    generation: int
    spawned: int
    state: Any
    rng_state: Any
    variables: dict[str, Any] = {}


class _Part(NamedTuple):
    """Successive turns, with their entries of the tables of `ActorExtract`."""

    turns: list[Turn]
    sent: dict[int, RecordedOutput]
    routed: dict[int, RoutedRow]
    answers: dict[int, list[RecordedOutput]]
    replies: dict[int, tuple[Letter, str, tuple[bytes, ...]]]


class ActorExtract:
    """One actor's turns and outputs in a recording. `start` is None if the extract begins with the actor's start."""

    def __init__(self, recording: Recording, name: str, deferred: set[int] | None = None) -> None:
        """Read the recording. Only a second reading passes the `deferred` of the first, and calls `_parts` itself."""
        self.name = name
        self.start: Start | None = None
        self.turns: list[Turn] = []
        """The turns that no part has: see `all_turns`. No part follows a damaged record, so `damaged` counts these."""
        self.first_turn: Turn | None = None
        self.sent: dict[int, RecordedOutput] = {}
        self.answers: dict[int, list[RecordedOutput]] = {}
        """The answers that the actor may have given, by the id of the ask. A second answer reaches nobody."""
        self.replies: dict[int, tuple[Letter, str, tuple[bytes, ...]]] = {}
        """Answers from other processes, by the id of the ask: letter, mark of its layout, and pieces of bulk."""
        self.routed: dict[int, RoutedRow] = {}
        """For each message to an entity, the kernel's sequence and token after the router took the message."""
        self.routed_nodes: set[str] = set()
        self.output_kinds: list[str] = []
        self.output_digests = array("Q")
        self.given: BootRow | None = None
        """The last making of the actor's object, if the recording has one."""
        self.rng_state: Any = None
        """The state of the actor's rng, if the extract begins with a restart."""
        self.overwritten = not recording.from_start
        """Whether the actor's earlier turns are overwritten, and no checkpoint replaces them."""
        self.seen = False
        self.is_cut = False
        """Whether the recording may end in the middle of the actor's last turn."""
        self._mailbox = RecordedMailbox(_fed, _lost)
        self._open: Turn | None = None  # the actor's last turn, until the next turn of any actor gives its `ends`
        self.damaged: list[Damage] = []
        """The damaged records that may concern this actor."""
        self._recording = recording
        self._asks: set[int] = set()  # the ids of the asks that the actor was offered, until a part has their answers
        self._deferred = set(deferred or ())  # the ids of messages that a later turn gets again
        self._has_parts = deferred is None and sum(1 for _ in self._parts()) > 0

    def all_turns(self) -> Iterator[Turn]:
        """Yield all turns of the actor."""
        again = ActorExtract(self._recording, self.name, self._deferred)
        for part in again._parts() if self._has_parts else ():
            yield from part.turns
        yield from again.turns if self._has_parts else self.turns

    def play(self) -> Iterator[tuple[list[Turn], Iterable[int]]]:
        """Yield all turns in parts, while the tables have their outputs. Each part comes with its new ids in `sent`."""
        again = ActorExtract(self._recording, self.name, self._deferred)
        for part in again._parts() if self._has_parts else ():
            new = {number: known for number, known in part.sent.items() if number not in self.sent}
            self.sent |= new
            self.routed |= part.routed
            self.replies |= part.replies
            self.answers |= {number: known + self.answers.get(number, []) for number, known in part.answers.items()}
            yield part.turns, new
            _taken(self.sent, new)
            _taken(self.routed, part.routed)
        if self._has_parts:
            self.turns = again.turns  # the first reading may have forgotten a message that was deferred later
        yield self.turns, ()

    def _parts(self) -> Iterator[_Part]:
        """Read the recording. Release the turns whose outputs had the length of a part to appear."""
        recording = self._recording
        part_offset = 0
        complete = 0  # the number of complete turns at `part_offset`
        damaged = {place.first + step: place for place in recording.doubtful for step in range(max(1, place.entries))}
        others: set[str] | None = None
        for index, (offset, record) in enumerate(recording.records):
            if abs(offset - part_offset) > PART_BYTES and not (self.overwritten or self.damaged):
                if complete:
                    yield self._release(complete)
                part_offset = offset
                complete = max(0, len(self.turns) - 1)
            place = damaged.get(index)
            makes_sense = True
            try:
                self._take(record)
            except Exception as problem:  # a damaged entry can raise anything
                if (text := f"offset {offset}: a record is malformed: {problem!r}") not in recording.damage:
                    recording.damage.append(text)
                makes_sense = False
            if place is None:
                if not makes_sense:
                    self._note_damage(offset, is_known=False)
            elif not (place.entries and makes_sense):
                self._note_damage(place.offset, is_known=False)
            else:
                if others is None:
                    others = _names(recording, damaged) - {self.name}
                if not _is_of_others(record, others):
                    self._note_damage(place.offset, is_known=True)
        if len(recording.records) in damaged:
            self._note_damage(damaged[len(recording.records)].offset, is_known=False)

    def _release(self, count: int) -> _Part:
        """Remove the first `count` turns, with their outputs."""
        turns = self.turns[:count]
        del self.turns[:count]
        sent = [number for turn in turns for number in range(turn.sequence + 1, (turn.last_id or 0) + 1)]
        fed = [mail for turn in turns for mail in turn.mail]
        settled = [values[0] for turn in turns for tag, values in turn.inputs if tag == "settle" and "reply" in values]
        self._mailbox.forget(mail for mail in fed if mail.id not in self._deferred)
        answers = _taken(self.answers, [mail.id for mail in fed])
        self._asks.difference_update(answers)
        return _Part(turns, _taken(self.sent, sent), _taken(self.routed, sent), answers, _taken(self.replies, settled))

    def _note_damage(self, offset: int, *, is_known: bool) -> None:
        """Note that the recording is damaged in the last turn. If the record is unreadable, it may begin a new turn."""
        turn = max(0, len(self.turns) - 1)
        self.damaged.append(Damage(turn, turn if is_known else turn + 1, offset))

    def _take(self, record: list[Any]) -> None:
        kind = record[KIND]
        if kind == RECEIVED:
            self._received(*record[2:])
        elif kind == SENT:
            self._sent(*record[2:])
        elif kind == MAIL:
            self._mail(*record[1:])
        elif kind == SETTLED:
            self._settled(*record[1:])
        elif kind == INPUT:
            self._input(*record[1:])
        elif kind == TAKEN and record[ACTOR] == self.name:
            self._mailbox.take_only(record[TAKEN_COUNT])
        elif kind == OUTPUTS:
            for name, what, digest in record[1]:
                if name == self.name:
                    self.output_digests.append(digest)
                    self.output_kinds.append(intern(what))
        elif kind == DROPPED:
            _, first, *more = record
            name, count = more or (self.name, 1)  # an entry may have only the id
            if name == self.name and count == 0:
                self._mailbox.withdraw(first)
            elif name == self.name:
                self._mailbox.drop(first, count)
        elif kind == CHECKPOINT and record[ACTOR] == self.name:
            self._checkpoint(*record[2:])
        elif kind not in (HEAD, TAKEN, CHECKPOINT, ENDED) and kind not in TIMELINE:
            raise ValueError(f"the recording contains data of the unknown kind {kind}")

    def _checkpoint(
        self,
        module: str,
        kind: str,
        generation: int,
        spawned: int,
        state: Any,
        rng_state: Any,
        rows: list[Any],
        variables: dict[str, Any] | None = None,
    ) -> None:
        self.seen = True
        self._mailbox.replace([_fed(row) for row in rows])
        if self.overwritten:  # otherwise the replay begins earlier, and needs no checkpoint
            self._begin_here()
            self.start = Start(module, kind, generation, spawned, state, rng_state, variables or {})

    def _begin_here(self) -> None:
        self.overwritten = False
        self.turns = []
        self.first_turn = None
        del self.output_kinds[:], self.output_digests[:]
        self.damaged = []
        self._open = None

    def _turn(self, name: str, when: list[int] | None, *, nested: bool) -> Turn | None:
        """Return the turn to which an entry of the recording belongs; None for another actor. `when` begins a turn."""
        if when is not None and self._open is not None and not nested:
            self._open.ends = self._open.last_id = named(TurnStart, when).sequence
            self._open = None
            self.is_cut = False
        if name != self.name:
            return None
        self.seen = True
        if when is not None:
            self._open = Turn(TurnStart(*when))
            if self.turns and self.turns[-1].last_id is None:
                self.turns[-1].last_id = self._open.sequence
            self.turns.append(self._open)
            self.first_turn = self.first_turn or self._open
            self.is_cut = True
        return self.turns[-1] if self.turns else None

    def _mail(self, name: str, when: list[int] | None, offered: int, rows: Any) -> None:
        turn = self._turn(name, when, nested=False)
        if turn is None:
            self._theirs(name, rows)
        else:
            turn.mail = self._mailbox.offer(offered, rows)  # a `TAKEN` entry may still shorten this list
            for mail in turn.mail:
                if mail.ask is not None:
                    self._asks.add(mail.id)

    def _theirs(self, name: str, rows: Any) -> None:
        """Collect the messages that the extracted actor sent, from the recorded inputs of another actor, `name`."""
        for row in each_row(rows or (), self.name):  # a row that is no list is the id of a message in a frame
            if row.__class__ is list and row[_ROW_SENDER] == self.name and not _is_attempt(row):
                fed = _fed(row)
                wire = fed.wire
                body = fed.body
                if wire == Opaque.wire and not isinstance(body, LostValue):
                    wire, content = named(MailRow, row).body
                    body = body_of(content)
                self.sent[fed.id] = RecordedOutput(name, wire, body, fed.blobs, fed.cause, fed.root)

    def _input(self, name: str, when: list[int] | None, kind: str, values: list[Any]) -> None:
        if kind == ROUTED:
            routed = RoutedRow.of(values)
            self._theirs(name, [routed.mail])
            self.routed_nodes.add(name.partition(":")[0])
            mail = named(MailRow, routed.mail)
            if mail.sender == self.name:
                self.routed[mail.id] = routed
            return
        turn = self._turn(name, when, nested=kind in NESTED)
        if turn is None:
            return
        if kind == "boot":
            self._boot(turn, values)
        elif kind == "deferred":
            self._deferred.update(values)
        turn.inputs.append(TurnInput(kind, values))

    def _boot(self, turn: Turn, values: list[Any]) -> None:
        self.given = boot = named(BootRow, values)
        if boot.mailbox is not None:
            self._mailbox.replace([_fed(row) for row in boot.mailbox])
            if self.overwritten:
                self._begin_here()
                self.turns.append(turn)
                self.first_turn = turn
                self.rng_state = boot.rng_state

    def _settled(self, name: str, when: list[int] | None, rows: list[Any]) -> None:
        turn = self._turn(name, when, nested=False)
        for row in rows:
            if row.__class__ is list and len(row) == 2:
                row.insert(1, "value")  # `Recorder._settled` writes an integer result as (id, value)
            if turn is not None:
                self._fed_input(turn, row)
            elif row.__class__ is list and row[0] is not None:  # a row without an id is a sync: see `result_row`
                self._their_answer(name, named(ResultRow, row))

    def _fed_input(self, turn: Turn, row: Any) -> None:
        if row.__class__ is int:  # the id of an ask whose answer is in a frame: see `replies`
            turn.inputs.append(TurnInput("settle", [row, "reply"]))
        elif isinstance(row, LostValue):
            turn.inputs.append(TurnInput("settle", [row]))
        else:
            turn.inputs.append(TurnInput("synced", row[1:]) if row[0] is None else TurnInput("settle", row))

    def _their_answer(self, to: str, result: ResultRow) -> None:
        """Note the answer that another actor got, since this actor may have given that answer."""
        number, how, value, blobs = result
        if how == "answer":
            self._answered(number, RecordedOutput(to, "", body_of(value), tuple(blobs)))
        elif how == "opaque":
            self._answered(number, RecordedOutput(to, "", body_of(value[1]), tuple(blobs)))
        elif how == "error" and value[0] == "error":  # other exceptions are results of calls, and no answers
            error = thaw(value)
            if isinstance(error, ActorFailed | Refused):  # other errors may come from the kernel
                self._answered(number, RecordedOutput(to, "error", (error.wire, str(error), IS_MASKED in vars(error))))

    def _answered(self, number: int, known: RecordedOutput) -> None:
        if number in self._asks:
            self.answers.setdefault(number, []).append(known)

    def _received(self, blobs: list[bytes], heard_ns: int, data: bytes | None) -> None:
        if data is None:
            return  # the frame was too large to be kept, so its messages count as lost
        frame = decode_frame(data)
        for letter, pieces in letters_with_pieces(frame, blobs):
            kind = frame.names[letter.kind]
            if kind.startswith("$reply"):
                self.replies[letter.id] = (letter, kind.removeprefix("$reply"), pieces)
            elif self.name in targets_of(frame.names[letter.target]) and not kind.startswith("$"):
                self._mailbox.arrive(_fed_by(frame, letter, heard_ns, pieces))

    def _sent(self, blobs: list[bytes], _when_ns: int, data: bytes | None) -> None:
        if data is None:
            return
        frame = decode_frame(data)
        if self.name not in frame.names:
            return
        for letter, pieces in letters_with_pieces(frame, blobs):
            if frame.names[letter.sender] != self.name:
                continue
            kind = intern(frame.names[letter.kind].partition(MARK)[0])
            target = intern(frame.names[letter.target])
            if kind == "$reply":
                self._answered(letter.id, RecordedOutput(target, "", bytes(letter.body), pieces))
            elif kind == "$error":
                wire, text, detail = msgspec.msgpack.decode(letter.body)
                is_masked = IS_MASKED in vars(failure_of(wire, text, detail))
                self._answered(letter.id, RecordedOutput(target, "error", (wire, text, is_masked)))
            elif not kind.startswith("$") and (letter.ask is None or place_in(letter.ask.chain) is None):
                body = bytes(letter.body)
                self.sent[letter.id] = RecordedOutput(target, kind, body, pieces, letter.cause, letter.root)


def _taken(table: dict[int, V], numbers: Iterable[int]) -> dict[int, V]:
    """Remove the entries with these ids from a table, and return them."""
    return {number: table.pop(number) for number in numbers if number in table}


def letters_with_pieces(frame: Frame, blobs: list[bytes]) -> Iterator[tuple[Letter, tuple[bytes, ...]]]:
    """Yield each letter of a frame with its pieces of bulk."""
    taken = 0
    for letter in unfolded(frame.letters):
        yield letter, tuple(blobs[taken : taken + letter.blobs])
        taken += letter.blobs


def body_of(value: Any) -> Any:
    """Encode the body of a recorded message again. A `LostValue` is returned unchanged."""
    return value if isinstance(value, LostValue) else encoded(exactly(value))


def _names(recording: Recording, damaged: Container[int]) -> set[str]:
    """Return the names of the actors that have an undamaged entry."""
    names = set()
    for index, (_, record) in enumerate(recording.records):
        has_actor = record[KIND] in OF_ONE and len(record) > ACTOR
        if has_actor and index not in damaged and record[ACTOR].__class__ is str:
            names.add(record[ACTOR])
    return names


def _is_of_others(record: list[Any], others: Container[str]) -> bool:
    """Return whether a damaged but readable entry of a recording concerns only the actors in `others`."""
    kind = record[KIND]
    if kind in TIMELINE:  # no replay reads these
        return True
    if kind == OUTPUTS:
        names = [name for name, _, _ in record[1]]
    elif kind in OF_ONE:
        names = [record[ACTOR]]
    else:
        return False
    if kind == MAIL and record[MAIL_ROWS].__class__ is list:
        names += [row[_ROW_SENDER] for row in record[MAIL_ROWS] if row.__class__ is list]
    return all(name.__class__ is str and name in others for name in names)


def _is_attempt(row: list[Any]) -> bool:
    """Return whether a recorded row is an attempt to deliver a message to a shard, and not the original message."""
    ask = named(MailRow, row).ask
    return ask is not None and place_in(named(AskRow, ask).chain) is not None


def _lost(number: int) -> RecordedInput:
    return RecordedInput(
        number, 0, 0, None, "", LostValue("the frame that brought it was overwritten or was too large to be kept")
    )


def _fed(row: list[Any]) -> RecordedInput:
    """Convert the recorded row of a message from the same process to a `RecordedInput`."""
    mail = named(MailRow, row)
    sender = mail.sender and intern(mail.sender)
    fed = RecordedInput(
        mail.id, mail.cause, mail.root, sender, intern(mail.wire), body_of(mail.body), blobs=tuple(mail.pieces)
    )
    if mail.ask is not None:
        ask = named(AskRow, mail.ask)
        fed.ask = ask.deadline_ns, tuple((name, link) for name, link in ask.chain)
        fed.is_idempotent = ask.is_idempotent is True
        fed.flags = ask.flags
        fed.is_stream = ask.is_stream is True
    return fed


def _fed_by(frame: Frame, letter: Letter, heard_ns: int, blobs: tuple[bytes, ...]) -> RecordedInput:
    """Convert a message in a frame from another process, which arrived at `heard_ns`, to a `RecordedInput`."""
    sender = intern(frame.names[letter.sender])  # a million messages have only a few names
    wire, _, mark = frame.names[letter.kind].partition(MARK)
    body = bytes(letter.body)
    fed = RecordedInput(
        letter.id, letter.cause, letter.root, sender, intern(wire), body, None, blobs, mark=intern(mark)
    )
    if letter.ask is not None:
        left_ns = min(max(letter.ask.left_ns, 0), 1 << 62)
        fed.ask = heard_ns + left_ns, (*letter.ask.chain, (sender, letter.id))
        fed.is_idempotent = letter.ask.is_idempotent
        fed.flags = letter.ask.flags
        fed.is_stream = letter.ask.is_stream
    return fed
