"""The entries in which a recording holds entities, and their reader. All these entries are of the kind `INPUT`.

An entry is `(INPUT, actor, when, tag, values)`. `when` is a `TurnStart` in an entity's input, and None elsewhere.

| actor | tag | values |
| --- | --- | --- |
| `carts/1` | `GIVEN` | a `GivenRow`; once in a segment |
| `carts/1` | `SHARED` | a `SharedRow`; once in a segment for each name |
| `carts:ada` | `OPENED` | an `OpenedRow` |
| `carts:ada` | `HANDLED`, "timer" | a `HandledRow` |
| `carts:ada` | `DID` | a `DidRow`, for that handler or for the start |

The rows are a stored format. A row is stored as a plain array, so the order of its fields never changes, and a new
field goes at the end, with a default. `zactor.stateful.entities.recorded` writes them.

Readings of clocks are recorded as inputs of the instance, between the entity's input and its outputs.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec

from zactor.kernel.formats.layouts import MARK
from zactor.kernel.formats.wire import decode_frame
from zactor.message import encode
from zactor.recording.extract import body_of, letters_with_pieces
from zactor.recording.fields import TurnStart, named
from zactor.recording.file import ACTOR, FRAME, FRAME_PIECES, HEAD_ABOUT, INPUT, KIND, RECEIVED, Recording, version_of
from zactor.recording.values import LostValue
from zactor.version import VERSION

GIVEN = "given"
SHARED = "shared"
OPENED = "opened"
HANDLED = "handled"
DID = "did"

MASKED = "masked"
"""Marks an error whose recorded text is not its whole text."""

_OVERWRITTEN = LostValue("it was overwritten")


class GivenRow(NamedTuple):
    """The settings and links of the instance that serves the entities."""

    given: Any


class SharedRow(NamedTuple):
    """The entries that many entities have in common, under the name that `OpenedRow.shared` uses."""

    name: str
    entries: Any


class DidRow(NamedTuple):
    """The outputs of one handler or start, in order. Each is an `EntityOutput`."""

    outputs: Any


class OpeningRow(NamedTuple):
    """The reason why the entries of an entity are recorded: see `EntityStay`."""

    is_new: bool
    goes_on: bool


class OpenedRow(NamedTuple):
    """The state with which an entity is used from here on. `opening` is an `OpeningRow`."""

    instance: str
    stamp: int
    now_ns: int
    rng: Any
    opening: Any
    shared: str  # the name of the entries that it shares with other entities
    own: Any  # its other entries


class HandledRow(NamedTuple):
    """An input of an entity. Without `wire` it is a call of `on_turn_end`. `call` is a `CallRow`."""

    cause: int
    root: int
    sender: str | None
    wire: str
    body: Any  # None if a frame has the body
    id: int
    call: Any


class CallRow(NamedTuple):
    """The circumstances of a handler's call. `ask` is an `EntityAskRow`, or None."""

    ask: Any
    timer: int  # the number of the entity's timer that is due, or 0
    rng: Any


class EntityAskRow(NamedTuple):
    """The ask by which the router has brought a message. `is_asked` says whether a caller waits for the answer."""

    deadline_ns: int
    sort: str
    is_asked: bool
    run_mark: int = 0  # of the run of a workflow for whose end the ask waits


class EntityOutput(NamedTuple):
    """One output of an entity. The `sort` says what the other fields hold; a field that is not used is "" or None.

    | sort | to | kind | body |
    | --- | --- | --- | --- |
    | answer | | | the answer |
    | error | `MASKED`, or nothing | wire name of the failure | its text |
    | tell | the receiver | kind of the message | the message |
    | full | the receiver whose outbox refused | | the count of messages |
    | publish | the topic | wire name of the message | the message |
    | timer | the span, as a text | kind of the message | the message |
    | cancel | the number of the timer | | |
    | step | the idempotency key | name of the step | digest of attempt and arguments |
    | emit | | | the item of the feed |
    | log | the level | name of the event | |
    | keys | | format of the idempotency keys | |
    | state | | `RUN_STATE` for a run | digest of the changed entries |
    | erase | | | |
    | more | | | digest of all further outputs |

    An answer, a message or an item is in encoded form, or is a digest if it is large.
    """

    sort: str
    to: str
    kind: str
    body: Any

    @property
    def wire(self) -> str:
        """The wire name of the output's message: `kind` without the suffix that identifies the message's layout."""
        wire, _, _ = self.kind.partition(MARK)
        return wire


class EntityInput(msgspec.Struct):
    """An input of an entity: its start, a message, or the end of a turn.

    `outputs` is None if the recording ends first.
    """

    stamp: int
    now_ns: int
    rng: Any
    cause: int = 0
    root: int = 0
    sender: str | None = None
    wire: str = ""
    body: Any = None
    id: int = 0
    ask: EntityAskRow | None = None
    timer: int = 0
    mark: str = ""
    readings: list[Any] = []
    outputs: list[EntityOutput] | None = None
    pieces: tuple[bytes, ...] = ()


class EntityStay(msgspec.Struct):
    """The recorded time in which an entity's object stayed in memory, or the part of that time in one segment.

    `is_new` means that the object is created when the stay begins. `goes_on` means that the previous stay's object
    continues in a new segment. `version` is the zactor that wrote the recording, or "" if the head names none.
    """

    recording: str
    instance: str
    start: EntityInput
    is_new: bool
    goes_on: bool
    shared: str
    values: Any
    given: Any
    inputs: list[EntityInput] = []
    is_on_hold: bool = False
    version: str = VERSION

    @property
    def stamp(self) -> int:
        """The time at which the stay begins, by the hybrid logical clock."""
        return self.start.stamp


def stays_of(recording: Recording, address: str) -> list[EntityStay]:
    """Return the recorded stays of the entity at `address`. Malformed entries are added to `recording.damage`."""
    reader = _StayReader(recording.name, address)
    for offset, entry in recording.records:
        try:
            reader.take(entry)
        except Exception as problem:  # a damaged entry can raise anything
            recording.damage.append(f"offset {offset}: a record is malformed: {problem!r}")
    reader.complete()
    if reader.in_frames:
        for _, entry in recording.records:
            if entry[KIND] == RECEIVED:
                reader.take_frame(entry)
    head = recording.head
    about = head[HEAD_ABOUT]
    for stay in reader.stays:
        stay.version = version_of(head)
        stay.is_on_hold = isinstance(about, dict) and about.get("is_on_hold", False)
    return reader.stays


class _StayReader:
    def __init__(self, recording: str, address: str) -> None:
        self._recording = recording
        self._address = address
        self._place = encode(address[len(address.partition(":")[0]) :])  # ":KEY", as frames have it
        self.stays: list[EntityStay] = []
        self.in_frames: dict[int, list[EntityInput]] = {}  # by message id: inputs whose body `take_frame` fills in
        self._given: dict[str, list[Any]] = {}  # by instance
        self._shared: dict[str, Any] = {}
        self._running: EntityInput | None = None  # the input to which the next readings and outputs belong

    def take(self, entry: list[Any]) -> None:
        if entry[KIND] != INPUT:
            return
        _, name, when, tag, values = entry
        if tag == GIVEN:
            self._given.setdefault(name, []).append(named(GivenRow, values).given)
        elif tag == SHARED:
            shared = named(SharedRow, values)
            self._shared[shared.name] = shared.entries
        elif tag == "clock" and self._running is not None and name == self.stays[-1].instance:
            self._running.readings += values
        elif entry[ACTOR] != self._address:
            return
        elif tag == OPENED:
            self._opened(named(OpenedRow, values))
        elif tag == DID and self._running is not None:
            self._running.outputs = [EntityOutput(*fields) for fields in named(DidRow, values).outputs]
            self._running = None
        elif tag in (HANDLED, "timer") and self.stays:  # without a stay, the entity's opening was overwritten
            self._handled(TurnStart(*when), named(HandledRow, values))

    def _handled(self, when: TurnStart, row: HandledRow) -> None:
        call = named(CallRow, row.call)
        ask = named(EntityAskRow, call.ask) if call.ask else None
        body = _OVERWRITTEN if row.body is None else body_of(row.body)  # unless `take_frame` finds the body
        self._running = EntityInput(
            when.stamp, when.now_ns, call.rng, row.cause, row.root, row.sender, row.wire, body, row.id, ask, call.timer
        )
        self.stays[-1].inputs.append(self._running)
        if row.wire and row.body is None:
            self.in_frames.setdefault(row.id, []).append(self._running)

    def _opened(self, row: OpenedRow) -> None:
        start = EntityInput(row.stamp, row.now_ns, row.rng)
        given = self._given.get(row.instance, [None])[-1]
        opening = named(OpeningRow, row.opening)
        goes_on = opening.goes_on and bool(self.stays)  # the stay before may be overwritten
        self.stays.append(
            EntityStay(self._recording, row.instance, start, opening.is_new, goes_on, row.shared, row.own, given)
        )
        self._running = start if opening.is_new else None

    def complete(self) -> None:
        """Fill in each `EntityStay`'s settings, and the attributes that are recorded once for several entities.

        At the start of a ring, these may be recorded after the stay.
        """
        for stay in self.stays:
            if stay.given is None:
                stay.given = self._given.get(stay.instance, [_OVERWRITTEN])[0]
            if stay.shared and not isinstance(stay.values, LostValue):
                shared = self._shared.get(stay.shared, _OVERWRITTEN)
                stay.values = shared if isinstance(shared, LostValue) else shared | stay.values

    def take_frame(self, entry: list[Any]) -> None:
        """Fill in the bodies of the entity's messages that arrived in the frame of this entry of the recording."""
        try:
            if self._place not in entry[FRAME]:
                return
            frame = decode_frame(entry[FRAME])
            for letter, pieces in letters_with_pieces(frame, entry[FRAME_PIECES]):
                if letter.ask is None:  # an answer has the same id, and each attempt of a router is an ask
                    continue
                for each in self.in_frames.get(letter.id, ()):
                    _, sign, mark = frame.names[letter.kind].partition(MARK)
                    each.body = bytes(letter.body)
                    each.mark = sign + mark
                    each.pieces = pieces
        except Exception:  # the frame was too large or is damaged, so its bodies stay lost
            return
