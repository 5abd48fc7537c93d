"""The layout of a shard's rows: their keys, their values in msgpack, and the slot to which each belongs. Pure.

| row key | value |
| --- | --- |
| `e` KEY | the `EntityHead` |
| `e` KEY NAME | another entry of that entity: a `TableRow`, a timer, an item of its feed |
| `o` SLOT CHANNEL NUMBER | an `OutgoingRow`: a message that its receiver has not acknowledged |
| `p` SLOT STAMP HASH | a purge, if the topology lists them: see `erasing/purge_list.py` |
| `s` NAME | an entry of the shard itself; all of these are in memory |
| `t` DUE KEY NUMBER | the root id of a timer, sorted by due time |

One scan must find all rows of an entity, and no others. With a plain prefix, the rows of `ab` would lie among the rows
of `a`. So KEY is UTF-8 with escaped zeros, and ends with two zeros. Keys still sort by code points. The first letter of
a NAME gives the kind of entry, as in `zactor.stateful.durable.entries`.

When `shards` changes, all rows are *dealt* to the new shards. So each kind of a shard's entries is declared here,
together with its `Dealing`. A row of any other kind stops the change, and is never dropped.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import Any, Literal, NamedTuple, TypeAlias

import msgspec

from zactor.errors import UserError
from zactor.kernel.addresses import SLOTS, slot_of
from zactor.message import encode
from zactor.stateful.durable import ordered_sessions
from zactor.stateful.durable.entries import (
    ADOPTED,
    ANSWER,
    ATTRIBUTES,
    CLASS,
    EPOCH,
    FORGOTTEN,
    IDEMPOTENT,
    LAYOUT,
    NODE,
    NUMBER,
    OUTDATED,
    OUTGOING,
    PARKED,
    PUBLISHED,
    RECEIVED,
    RNG,
    ROW,
    SESSION,
    STRIKES,
    TIMER,
    Entries,
    Kept,
    entries_of_kind,
    outgoing_entries,
)
from zactor.stateful.durable.timers import CANCELLED, sort_of
from zactor.stateful.entities.store import ENTITY, DamagedRows, RowChanges
from zactor.values.wire.codec import decode_any

OUTBOX = b"o"
PURGES = b"p"
OWN = b"s"
DUE = b"t"

END = b"\xff"
"""A byte that never occurs in UTF-8. So `prefix + END` sorts behind all rows with that prefix."""

ENTITIES_END = ENTITY + END
"""The rows of all entities lie from `ENTITY` up to here."""

NO_LIMIT = 1 << 40
"""The limit of a scan that wants all rows."""


class Dealing(Enum):
    """Says where a kind of a shard's entries goes when the number of shards changes."""

    BY_SLOT = auto()  # to the shard of the slot whose two digits follow on the letter
    BY_NUMBER = auto()  # to the shard of the slot `number % SLOTS`, where the number follows on the letter
    TO_ALL = auto()  # to each new shard; the value of any old shard will do
    DROPPED = auto()  # to no shard; the declaration says why a new shard can do without


ENTRY_KINDS: dict[str, Dealing] = {}
"""All kinds of a shard's entries, by their letter. A kind stays here as long as stored data may have it."""


def _declare(letter: str, dealing: Dealing) -> str:
    assert letter not in ENTRY_KINDS, "each kind of entry has its own letter"
    ENTRY_KINDS[letter] = dealing
    return letter


# The entries of the shell, which `zactor.stateful.durable` describes.
_declare(CLASS, Dealing.TO_ALL)
_declare(LAYOUT, Dealing.TO_ALL)
_declare(RECEIVED, Dealing.BY_SLOT)
_declare(IDEMPOTENT, Dealing.BY_SLOT)
_declare(PARKED, Dealing.BY_NUMBER)
_declare(RNG, Dealing.DROPPED)  # two shards with one seed would draw the same numbers
_declare(ordered_sessions.SESSION, Dealing.DROPPED)  # routers begin new sessions with new shards
_declare(ordered_sessions.ANSWERS, Dealing.DROPPED)  # with their sessions
_declare(FORGOTTEN, Dealing.DROPPED)  # with the sessions
_declare(PUBLISHED, Dealing.DROPPED)  # counts only until the topology stops
_declare(OUTDATED, Dealing.DROPPED)  # the operator has chosen the restored state; peers report further gaps
_declare(ADOPTED, Dealing.DROPPED)  # only keeps that warning back

SHARED = _declare("D", Dealing.TO_ALL)
"""With a hash: the class, layouts and shapes that many entities have."""
STORED = _declare("E", Dealing.BY_SLOT)
"""The number of a slot's entities."""
WAITING = _declare("W", Dealing.BY_SLOT)
"""The number of a slot's runs of workflows that have not ended."""
CHANNEL = _declare("O", Dealing.BY_SLOT)
"""With a receiver: the epoch, and the number of the last message."""
OUTGOING_TRACE = _declare("K", Dealing.BY_SLOT)
"""With a receiver and a number: the trace context of a message in an outbox."""
PARKED_COUNT = _declare("X", Dealing.BY_SLOT)
"""The counter that numbers a slot's parked messages."""
SCHEDULE = _declare("C", Dealing.BY_SLOT)
"""With the name of a workflow's schedule: its next time. See `workflows/shard_schedules.py`."""
ERASED_STEP = _declare("Z", Dealing.BY_SLOT)
"""With an idempotency key: a step that goes on after the erasure of its entity."""
ERASED_OFFSET = _declare("G", Dealing.BY_SLOT)
"""The highest offset in the feeds of a slot's erased entities."""
ERASED_ANSWER = _declare("V", Dealing.BY_SLOT)
"""With the name of an idempotency key whose entity was erased: when that key expires."""
PURGED_RUN = _declare("P", Dealing.BY_SLOT)
"""With the hash of a key: when its run was purged. See `purged_runs.py`."""
PUBLISHED_GAPS = _declare("H", Dealing.DROPPED)  # counts only until the topology stops
"""With a publisher: the ids that leaders have passed over. See `published_progress.py`."""
ALL_MARKED = _declare("U", Dealing.DROPPED)  # a shard without it searches again, and then sweeps
"""Says that no entity was erased without marks, or that their answers were found since."""
UNSWEPT = _declare("Y", Dealing.DROPPED)  # a shard without `ALL_MARKED` sweeps anyway
"""The time of the oldest erasure that waits for a sweep. See `erasures.py`."""
CLOCK = _declare("T", Dealing.DROPPED)  # as on another computer, the timers then follow the wall clock
"""A boot, and the highest offset of its wall clock from its steady clock with which a timer was set."""
RETENTION = _declare("R", Dealing.DROPPED)  # a shard without it looks through all its runs
"""The longest `retention` that the timer of a run may have. See `head_walk.py`."""

RETENTION_NS_MAX = (1 << 63) - 1

_SLOT_BYTE = 1  # in the row key of a message in an outbox, and of a purge
_LEFT_IN_THE_JOURNAL = SESSION + ANSWER + FORGOTTEN + STRIKES + OUTDATED + ADOPTED + NODE
"""The kinds of entries that a durable actor does not take along when it gets `copies`."""

IN_THE_HEAD = ATTRIBUTES + NUMBER
"""The first letters of the entries that are stored in the head of an entity."""
IS_SHARED = CLASS + LAYOUT
"""The first letters of the entries that the shard stores once for many entities."""
IS_WAITING = NUMBER + WAITING
"""The counter in the head of a run that has not ended."""

Row: TypeAlias = tuple[bytes, bytes]
"""A row key and its value."""


class UnknownRowKind(UserError):
    """Rows cannot go to new shards, because no rule says where one of them belongs."""

    def __init__(self, kind: bytes) -> None:
        shown = kind.decode(errors="backslashreplace")
        super().__init__(f"the stored state has data of the kind {shown!r}, which only a newer zactor can move")


class EntityHead(msgspec.Struct, array_like=True, gc=False):
    """The value of an entity's first row. `shared_id` names the entries that the entity shares with others."""

    shared_id: bytes
    attributes: bytes
    counters: dict[str, int]


class StoredEntity(NamedTuple):
    """The rows of one entity. `entries` has the values of all but the head, encoded, by name."""

    key: str
    head: EntityHead
    entries: dict[str, bytes]


class TableRow(NamedTuple):
    """A row of a `Table`. Both parts are encoded."""

    key: bytes
    value: bytes


class OutgoingRow(msgspec.Struct, array_like=True, gc=False):
    """A message in an outbox. `root` is the id that began its trace. A row has exactly these fields."""

    kept: Kept
    sender_key: str
    address: str
    root: int


class ScheduleEntry(NamedTuple):
    """The line of a workflow's schedule, and its next time.

    The drawn `salt` is a part of the idempotency keys of its runs. An entry of 0.9.0 has none.
    """

    line: str
    zone: str
    due_ns: int
    salt: str = ""


read_head = msgspec.msgpack.Decoder(EntityHead).decode
read_outgoing = msgspec.msgpack.Decoder(OutgoingRow).decode
_read_table_row = msgspec.msgpack.Decoder(TableRow).decode


class SharedEntries:
    """The classes, layouts and shapes that a shard keeps once for all its entities.

    These entries are mostly larger than the attributes, so an entity stores only a hash as a name.
    """

    def __init__(self, entries: Entries, *, is_keyed: bool) -> None:
        self._entries = entries
        self._is_keyed = is_keyed
        self._decoded: dict[str, dict[str, Any]] = {}

    def named(self, name: str) -> dict[str, Any]:
        """Return the shared entries with this name."""
        if name not in self._decoded:
            self._decoded[name] = decode_any(self._entries.values[name])
        return self._decoded[name]

    def share(self, values: Mapping[str, Any]) -> str:
        """Store the class, layouts and shapes of an entity, unless the shard has the same. Return the name."""
        entries = self._entries
        name, content = shared_entries(values)
        if not self._is_keyed and tuple(values[CLASS]) != tuple(entries.values.get(CLASS, ())):
            entries.put(CLASS, values[CLASS])  # not before: after an upgrade that fails, the old code may go on
        if name not in entries.values:
            entries.put(name, content)
        return name

    def adopt(self, kept: Kept, source: Entries) -> Kept:
        """Give the shard the layout and shapes of an entity's message, so that the message can outlive the entity."""
        kind, _ = kept
        for name in entries_of_kind(kind):
            if name in source.values:
                self._entries.put(name, source.values[name])
        return kept


class SlotCounter:
    """A count that is stored by slot, and so stays right when the slots are dealt to other shards."""

    def __init__(self, entries: Entries, letter: str) -> None:
        self._entries = entries
        self._letter = letter
        self.total = 0

    def load(self) -> None:
        """Add up the slots, once the shard's entries have been read."""
        self.total = sum(count for _, count in self._entries.of(self._letter))

    def add(self, slot: int, more: int) -> None:
        """Change the count of a slot."""
        name = f"{self._letter}{slot:02}"
        self._entries.put(name, self._entries.values.get(name, 0) + more)
        self.total += more


def key_prefix(key: str) -> bytes:
    """Return the beginning of the rows of all entities whose keys begin like this."""
    return ENTITY + key.encode().replace(b"\0", b"\0\1")


def head_of(key: str) -> bytes:
    """Return the row key of an entity's first row, the *head*. All other rows of the entity have this prefix."""
    return key_prefix(key) + b"\0\0"


def key_in(row: bytes) -> str:
    """Return the key of the entity to which a row belongs."""
    return row[1 : row.index(b"\0\0")].replace(b"\0\1", b"\0").decode()


def is_head(row: bytes) -> bool:
    """Return whether a row is the first row of an entity."""
    return row.endswith(b"\0\0")


def owner_of(row: Row) -> bytes:
    """Return the beginning of the row key, which all rows of one entity share."""
    row_key, _ = row
    owner, _, _ = row_key.partition(b"\0\0")
    return owner


def belongs_to_entity(row: Row) -> bool:
    """Return whether a row is one of an entity, and not of the shard."""
    row_key, _ = row
    return row_key.startswith(ENTITY)


def entities_around(damage: DamagedRows) -> tuple[bytes, bytes]:
    """Return the first row of the first entity that has damaged rows, and the row behind the last such entity."""
    first = damage.first
    last = damage.last
    # An erased entity splits the damage. The parts then end just before its head, and begin at its `END`.
    begin = first if first.endswith(END) else head_of(key_in(first))
    end = head_of(key_in(last)) + END if b"\0\0" in last else last + b"\0"
    return begin, end


def shared_name(shared_id: bytes) -> str:
    """Return the name of the shard's entry with the shared entries that have this id."""
    return SHARED + shared_id.hex()


def shared_name_in(head: bytes) -> str:
    """Return the name of an entity's shared entries, from the value of the head."""
    return shared_name(read_head(head).shared_id)


def entities_in(found: Iterable[Row]) -> Iterator[StoredEntity]:
    """Yield the entities whose heads are among some sorted rows."""
    entity = None
    head = b""
    for row, value in found:
        if row.startswith(ENTITY) and is_head(row):
            if entity is not None:
                yield entity
            head = row
            entity = StoredEntity(key_in(row), read_head(value), {})
        elif entity is not None and row.startswith(head):
            entity.entries[row.removeprefix(head).decode()] = value
    if entity is not None:
        yield entity


def table_prefix(number: int) -> str:
    """Return the beginning of the names of a table's entries. `loads` can put this in the place of each table."""
    return f"{ROW}{number}."


def table_rows(entries: Iterable[tuple[str, Any]], prefix: str) -> list[TableRow]:
    """Return the rows of one table, from the names and encoded values of an entity's entries."""
    return [_read_table_row(value) for name, value in entries if name.startswith(prefix)]


def own_entries(found: Iterable[Row]) -> dict[str, Any]:
    """Return the decoded entries in some rows of the shard itself, by name."""
    return {row.removeprefix(OWN).decode(): decode_any(value) for row, value in found}


def own_changes(changes: Mapping[str, object]) -> RowChanges:
    """Return the changes of rows that store these changes of the shard's entries. None removes an entry."""
    return {OWN + name.encode(): None if value is None else encode(value) for name, value in changes.items()}


def schedule_entry(name: str) -> str:
    """Return the name of a schedule's entry: the mark, two digits of the slot, and the schedule's name."""
    return f"{SCHEDULE}{slot_of(name):02}{name}"


def schedule_in(entry: Any) -> ScheduleEntry:
    """Return the value of an entry `SCHEDULE`. Further fields of a later version are skipped."""
    return ScheduleEntry(*entry[: len(ScheduleEntry._fields)])


def due_row(due_ns: int, key: str, number: int) -> bytes:
    """Return the row key that sorts a timer by due time."""
    return DUE + due_ns.to_bytes(8) + key.encode() + number.to_bytes(8)


def parse_due(row: bytes) -> tuple[int, str, int]:
    """Return the time, the entity and the number of a timer."""
    return int.from_bytes(row[1:9]), row[9:-8].decode(), int.from_bytes(row[-8:])


def due_of(entry: Any) -> int | None:
    """Return when the entry of a timer is due; None for a missing or cancelled timer."""
    return None if entry is None or sort_of(entry) == CANCELLED else int(entry[0])


def channel_prefix(slot: int, channel: str) -> bytes:
    """Return the beginning of the rows of the messages from a slot to a receiver."""
    return OUTBOX + bytes((slot,)) + channel.encode() + b"\0"


def parse_outgoing(row: bytes) -> tuple[int, str, int]:
    """Return the slot, the receiver and the number of a message in an outbox."""
    return row[_SLOT_BYTE], row[2:-9].decode(), int.from_bytes(row[-8:])


def shared_entries(values: Mapping[str, object]) -> tuple[str, bytes]:
    """Return the name and the encoded content of the entries that an entity shares with others."""
    content = encode({name: values[name] for name in sorted(values) if name[0] in IS_SHARED})
    return SHARED + hashlib.blake2b(content, digest_size=8).hexdigest(), content


def encode_head(shared: str, values: Mapping[str, Any], counters: list[str]) -> bytes:
    """Return the encoded `EntityHead`."""
    numbers = {name: values[name] for name in counters} if counters else {}
    return encode(EntityHead(bytes.fromhex(shared[1:]), values[ATTRIBUTES], numbers))


def deal(row: bytes, _value: bytes) -> int | Literal["all", "none"]:
    """Return where a row goes when the number of shards changes: to a slot, to all new shards, or to none.

    Raises `UnknownRowKind`.
    """
    kind = row[:1]
    if kind in (OUTBOX, PURGES):
        return row[_SLOT_BYTE]
    if kind == ENTITY:
        return slot_of(key_in(row))
    if kind == DUE:
        _, key, _ = parse_due(row)
        return slot_of(key)
    if kind != OWN:
        raise UnknownRowKind(kind)
    name = row[1:].decode()
    match ENTRY_KINDS.get(name[0]):
        case Dealing.BY_SLOT:
            return int(name[1:3])
        case Dealing.BY_NUMBER:
            return int(name[1:]) % SLOTS
        case Dealing.TO_ALL:
            return "all"
        case Dealing.DROPPED:
            return "none"
    raise UnknownRowKind(row[:2])


def rows_of_durable(values: Mapping[str, Any]) -> dict[bytes, bytes]:
    """Convert the entries of a durable actor to the rows of a shard with one entity. Raises `UnknownRowKind`."""
    shared, content = shared_entries(values)
    head = head_of("")
    counters = [name for name in values if name == NUMBER + TIMER]
    own: dict[str, Any] = {shared: content, f"{STORED}00": 1}
    rows = {head: encode_head(shared, values, counters)}
    for name, value in values.items():
        if name[0] in ROW + TIMER or name[0].isupper():
            rows[head + name.encode()] = encode(value)
        elif name[0] not in ATTRIBUTES + OUTGOING + EPOCH + _LEFT_IN_THE_JOURNAL and name not in counters:
            own_name, own_value = _converted_entry(name, value, values)
            own[own_name] = own_value
        if name[0] == TIMER and (due_ns := due_of(value)) is not None:
            rows[due_row(due_ns, "", int(name[1:]))] = encode(0)
    for message in outgoing_entries(values):
        row = channel_prefix(0, message.channel) + message.number.to_bytes(8)
        rows[row] = encode(OutgoingRow(message.kept, "", message.address, 0))
        if message.trace is not None:
            own[f"{OUTGOING_TRACE}00{message.channel} {message.number}"] = message.trace
    return rows | {OWN + name.encode(): encode(value) for name, value in own.items()}


def _converted_entry(name: str, value: Any, values: Mapping[str, object]) -> tuple[str, object]:
    """Return the entry that the shard itself has for an entry of a durable actor. All belong to slot 0."""
    if name[0] in CLASS + LAYOUT + RNG + PUBLISHED:
        return name, value
    if name[0] == RECEIVED:
        return f"{RECEIVED}00 {name[1:]}", value
    if name[0] == IDEMPOTENT:
        return f"{IDEMPOTENT}00{name[1:]} ", value
    if name[0] == PARKED:
        return f"{PARKED}{int(name[1:]) * SLOTS}", value
    if name == NUMBER + PARKED:
        return f"{PARKED_COUNT}00", value + 1
    if name.startswith(NUMBER + OUTGOING):
        return f"{CHANNEL}00{name[2:]}", (values[EPOCH], value)
    raise UnknownRowKind(name[0].encode())
