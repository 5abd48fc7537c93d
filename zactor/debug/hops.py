"""A hop is a message on its way from an actor to another. `gather` finds the hops in an entry of a recording."""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Any

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.kernel.addresses import place_in
from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import TOLD, Frame, Letter, decode_frame, targets_of, unfolded
from zactor.message import BUILT_IN, UNDECODABLE, Opaque
from zactor.recording.extract import TIMER_FIELDS, each_row
from zactor.recording.file import (
    ACTOR,
    CHECKPOINT,
    FRAME,
    INPUT,
    INPUT_TAG,
    INPUT_VALUES,
    KIND,
    MAIL,
    RECEIVED,
    ROUTED,
    SENT,
    STAMP,
    TURN,
)
from zactor.recording.values import LostValue, unkept
from zactor.values.codec import encoded, exactly

DUE = f"{BUILT_IN}Due"
"""The timer of a durable actor as older recordings have it: with the name of its message, and without its fields."""

MAIL_COUNT = 3
"""The index in a `MAIL` of the number of messages that its turn was offered."""


class Hop(msgspec.Struct):
    """A message from an actor to another. Times are nanoseconds since 1970, None for what is not known.

    `sent_ns` is not known of one within a process, which takes no time. `lost` says why nobody handled it.
    """

    id: int
    cause: int
    root: int
    wire: str
    sender: str
    target: str
    body: Any = None
    process: str = ""
    is_ask: bool = False
    is_timer: bool = False
    sent_ns: int | None = None
    came: bool = False
    handled_ns: int | None = None
    answered_ns: int | None = None
    failure: str = ""
    lost: str = ""
    effects: list[Hop] = []
    copies: dict[str, Hop] = {}
    """The same message to further subscribers, by their names."""
    earlier: int = 0
    """The number of ticks of the same timer that led to this one, and are left out of the tree."""
    mark: str = ""
    """The mark of the layout in which its body was written, if that is known."""
    is_kept: bool = False
    """Whether a durable actor has told it to another one: if this attempt fails, a further one follows."""
    place: str | None = None
    """For the attempt of a router: the address of the entity without its node."""
    attempts: int | None = None
    """For a message to an entity: the number of its router's attempts."""
    refusal: str = ""
    """The text of the `Refused` that its handler raised, if the message was told."""
    remark: str = ""
    """Why its end is not known, or a failure near it that it may not have caused."""

    def encoded_body(self) -> bytes:
        """Return the body as `zactor.debug.formatting` reads it."""
        if isinstance(self.body, LostValue):
            return encoded(unkept(ValueError(self.body.because)))
        return bytes(self.body) if isinstance(self.body, msgspec.Raw) else encoded(exactly(self.body))

    def to(self, target: str) -> Hop:
        """Return the copy for a subscriber, or else this one."""
        return self.copies.get(target, self)


def gather(
    hops: dict[int, Hop], entry: list[Any], root: int | None, process: str, wanted: Container[int] | None = None
) -> list[int]:
    """Take from an entry what belongs to a root and is wanted, or all. Returns the ids that may wait in a mailbox."""

    def belongs(number: int, of: int) -> bool:
        return (root is None or root in (of, number)) and (wanted is None or number in wanted)

    came = []
    if entry[KIND] in (RECEIVED, SENT):
        for frame, letter in letters_of(entry):
            if belongs(letter.id, letter.root):
                _take_letter(hops, frame, letter, process if entry[KIND] == RECEIVED else "")
                if entry[KIND] == RECEIVED and frame.names[letter.kind][:1] != "$":
                    came.append(letter.id)
    elif entry[KIND] == INPUT and entry[INPUT_TAG] == "timer" and len(entry[INPUT_VALUES]) >= TIMER_FIELDS:
        cause, of, _, wire, body, number = entry[INPUT_VALUES][:TIMER_FIELDS]
        if belongs(number, of):
            wire, body = (body[0], LostValue("an older zactor recorded only its type")) if wire == DUE else (wire, body)
            hop = hop_of(hops, number, cause, of or number, wire, entry[ACTOR], entry[ACTOR])
            hop.body, hop.came, hop.process, hop.is_timer = body, True, process, True
            hop.handled_ns = turn_time(entry)
    elif entry[KIND] == INPUT and entry[INPUT_TAG] == ROUTED:
        row = entry[INPUT_VALUES][2:]
        if belongs(row[0], row[2]):
            hop = _take_row(hops, row, entry[ACTOR])
            hop.process, hop.attempts = process, 0
    else:
        for row in each_row(_rows_of(entry)):
            if row.__class__ is list and belongs(row[0], row[2]):
                hop = _take_row(hops, row, entry[ACTOR])
                hop.came, hop.process = True, process
                if entry[KIND] == MAIL:
                    hop.handled_ns = turn_time(entry)
                    if entry[MAIL_COUNT] > 1:
                        came.append(hop.id)
    return came


def turn_time(entry: list[Any]) -> int | None:
    """Return the time of the turn that begins with an entry, or None if it is not the first of its turn."""
    return None if entry[TURN] is None else entry[TURN][STAMP] & WALL_MASK


def _rows_of(entry: list[Any]) -> list[Any]:
    """Return the rows of a turn's mail, or of a whole mailbox: those are written once, at a start or a checkpoint."""
    rows = None
    if entry[KIND] in (MAIL, CHECKPOINT):
        rows = entry[-2] if isinstance(entry[-1], dict) else entry[-1]  # context variables may follow
    elif entry[KIND] == INPUT and entry[INPUT_TAG] == "boot":
        rows = entry[INPUT_VALUES][-1]
    return rows if isinstance(rows, list) else []


def _take_row(hops: dict[int, Hop], row: list[Any], target: str) -> Hop:
    number, cause, root, sender, wire, body, *more = row
    if wire == Opaque.wire and body.__class__ is list:
        wire, body = body
    hop = hop_of(hops, number, cause, root, wire, sender or "", target)
    if hop.body is None:  # else its frame was found
        hop.body, hop.is_ask = body, bool(more and more[0])
        hop.is_kept = hop.is_ask and _is_told(more[0][1][:-1])
        hop.place = place_in(more[0][1]) if hop.is_ask else None
    return hop


def _take_letter(hops: dict[int, Hop], frame: Frame, letter: Letter, process: str) -> None:
    """One letter of a frame that left, or that came to a process."""
    wire, sign, mark = frame.names[letter.kind].partition(MARK)
    if wire in ("$reply", "$error"):
        hop = hops.get(letter.id)
        if hop is None:  # its ask may be found later, in the recording of another process
            hop = hops[letter.id] = Hop(letter.id, 0, letter.root, "", "", "")
        hop.answered_ns = letter.hlc & WALL_MASK
        if wire == "$error":
            hop.failure = str(msgspec.msgpack.decode(letter.body)[1])
    elif wire[:1] != "$":
        for target in targets_of(frame.names[letter.target]):
            hop = hop_of(hops, letter.id, letter.cause, letter.root, wire, frame.names[letter.sender], target)
            hop.body, hop.mark, hop.sent_ns = letter.body, sign + mark, letter.hlc & WALL_MASK
            if letter.ask is not None:
                hop.is_ask, hop.is_kept, hop.place = True, _is_told(letter.ask.chain), place_in(letter.ask.chain)
            if process:
                hop.came, hop.process = True, process


def _is_told(numbers: Any) -> bool:
    return len(numbers) == 2 and bool(numbers[1][0] == TOLD)


def hop_of(hops: dict[int, Hop], number: int, cause: int, root: int, wire: str, sender: str, target: str) -> Hop:
    """Return the hop of a message to a target, and add it if it is new."""
    hop = hops.get(number)
    if hop is None:
        hop = hops[number] = Hop(number, cause, root, wire, sender, target)
    elif not hop.wire:
        hop.cause, hop.root, hop.wire, hop.sender, hop.target = cause, root, wire, sender, target
    elif hop.target != target:
        hop = hop.copies.setdefault(target, Hop(number, cause, root, wire, sender, target))
    return hop


def letters_of(entry: list[Any]) -> Iterator[tuple[Frame, Letter]]:
    """Yield each message in the frame of an entry, in a letter of its own."""
    if entry[FRAME] is None:
        return  # too large to be kept
    try:
        frame = decode_frame(entry[FRAME])
        letters = list(unfolded(frame.letters))
    except UNDECODABLE:
        return
    for letter in letters:
        yield frame, letter
