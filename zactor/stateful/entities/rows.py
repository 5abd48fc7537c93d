"""The layout of a shard's rows: how row keys are made, and to which slot each row belongs. Values are msgpack. Pure.

| row key | value |
| --- | --- |
| `e` KEY | the head of an entity: the id of the shared entries, the attributes, the counters |
| `e` KEY NAME | another entry of that entity: a row of a table, a timer, an item of its feed |
| `o` SLOT CHANNEL NUMBER | a message that its receiver has not acknowledged |
| `p` SLOT STAMP HASH | a purge, if the topology lists them: see `erasing/purge_list.py` |
| `s` NAME | an entry of the shard itself; all of these are in memory |
| `t` DUE KEY NUMBER | the root id of a timer, sorted by due time |

One scan must find all rows of an entity, and no others. With a plain prefix, the rows of `ab` would lie among the rows
of `a`. So KEY is UTF-8 with escaped zeros, and ends with two zeros. Keys still sort by code points. The first letter of
a NAME gives the sort of entry, as in `zactor.stateful.durable.entries`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from typing import Any, Literal

import msgspec

from zactor.kernel.addresses import SLOTS, slot_of
from zactor.message import encode
from zactor.stateful.durable.entries import (
    ATTRIBUTES,
    CLASS,
    EPOCH,
    IDEMPOTENT,
    LAYOUT,
    NUMBER,
    OUTGOING,
    PARKED,
    PUBLISHED,
    RECEIVED,
    RNG,
    ROW,
    TIMER,
)
from zactor.stateful.durable.timers import CANCELLED, sort_of
from zactor.stateful.entities.store import ENTITY

OUTBOX = b"o"
PURGES = b"p"
OWN = b"s"
DUE = b"t"

END = b"\xff"
"""A byte that never occurs in UTF-8. So `prefix + END` sorts behind all rows with that prefix."""

# Entries of a shard. Those of a slot have its two digits after their letter: also `RECEIVED` and `IDEMPOTENT`.
# `zactor.stateful.durable.ordered_sessions` has the letters S and Q.
SHARED = "D"  # with a hash: the class, layouts and shapes that many entities have
STORED = "E"  # with a slot: the number of its entities
WAITING = "W"  # with a slot: the number of its runs of workflows that have not ended
CHANNEL = "O"  # with a slot and a receiver: the epoch, and the number of the last message
PARKED_COUNT = "X"  # with a slot
ERASED_STEP = "Z"  # with a slot and the idempotency key of a step that goes on after the erasure of its entity
ERASED_OFFSET = "G"  # with a slot: the highest offset in the feeds of its erased entities
ERASED_ANSWER = "V"  # with the name of an idempotency key whose entity was erased: when that key expires
PURGED_RUN = "P"  # with a slot and the hash of a key: when its run was purged, see `purged_runs.py`
PUBLISHED_GAPS = "H"  # with a publisher: the ids that leaders have passed over, see `published_progress.py`
UNSWEPT = "Y"  # the time of the oldest erasure that waits for a sweep, see `erasures.py`
ALL_MARKED = "U"  # says that no older version has erased entities, or that their answers were found since
CLOCK = "T"  # a boot, and the highest offset of its wall clock from its steady clock with which a timer was set
RETENTION = "R"  # the longest `retention` that the timer of a run may have, see `lowered_retention.py`
SCHEDULE = "C"  # with a slot and the name of a workflow's schedule: its next time, see `workflows/schedules.py`
OUTGOING_TRACE = "K"  # with a slot, a receiver and a number: the trace context of a message in an outbox

RETENTION_NS_MAX = (1 << 63) - 1

_OF_ERASURES = ERASED_STEP + ERASED_ANSWER + ERASED_OFFSET + PURGED_RUN
_SLOT_BYTE = 1  # in the row key of a message in an outbox, and of a purge
_OF_A_SLOT = (
    RECEIVED + IDEMPOTENT + STORED + WAITING + CHANNEL + PARKED_COUNT + SCHEDULE + OUTGOING_TRACE + _OF_ERASURES
)

IN_THE_HEAD = ATTRIBUTES + NUMBER
"""The first letters of the entries that are stored in the head of an entity."""
IS_SHARED = CLASS + LAYOUT
"""The first letters of the entries that the shard stores once for many entities."""


class _Head(msgspec.Struct, array_like=True, gc=False):
    shared: bytes


_read_head = msgspec.msgpack.Decoder(_Head).decode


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


def shared_name_in(head: bytes) -> str:
    """Return the name of an entity's shared entries, from the value of the head."""
    return SHARED + _read_head(head).shared.hex()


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


def encode_head(shared: str, values: Mapping[str, object], counters: list[str]) -> bytes:
    """Return the value of an entity's first row."""
    numbers = {name: values[name] for name in counters} if counters else {}
    return encode((bytes.fromhex(shared[1:]), values[ATTRIBUTES], numbers))


def deal(row: bytes, _value: bytes) -> int | Literal["all", "none"]:
    """Return where a row goes when the number of shards changes: to a slot, to all new shards, or to none.

    For a row that goes to all, the value from any old shard will do. Sessions go to none, so earlier callers have to
    begin new sessions.
    """
    sort = row[:1]
    if sort in (OUTBOX, PURGES):
        return row[_SLOT_BYTE]
    if sort == ENTITY:
        return slot_of(key_in(row))
    if sort != OWN:
        _, key, _ = parse_due(row)
        return slot_of(key)
    name = row[1:].decode()
    if name[0] == PARKED:
        return int(name[1:]) % SLOTS
    if name[0] in _OF_A_SLOT:
        return int(name[1:3])
    return "all" if name[0] in SHARED + LAYOUT + CLASS else "none"


def rows_of_durable(values: Mapping[str, Any]) -> dict[bytes, bytes]:
    """Convert the entries of a durable actor to the rows of a shard with one entity. Sessions are left out."""
    shared, content = shared_entries(values)
    head = head_of("")
    counters = [name for name in values if name == NUMBER + TIMER]
    own: dict[str, Any] = {shared: content, f"{STORED}00": 1}
    rows = {head: encode_head(shared, values, counters)}
    for name, value in values.items():
        if name[0] in ROW + TIMER or name[0].isupper():
            rows[head + name.encode()] = encode(value)
        if name[0] == TIMER and (due_ns := due_of(value)) is not None:
            rows[due_row(due_ns, "", int(name[1:]))] = encode(0)
        elif name[0] == OUTGOING:
            number, _, channel = name[1:].partition(" ")
            kind, body, *addresses = value  # the address of an entity may follow, and then a trace context
            address = addresses[0] if addresses else channel
            rows[channel_prefix(0, channel) + int(number).to_bytes(8)] = encode(((kind, body), "", address, 0))
            if len(addresses) > 1:
                own[f"{OUTGOING_TRACE}00{channel} {number}"] = addresses[1]
        own.update(_own_entries(name, value, values))
    return rows | {OWN + name.encode(): encode(value) for name, value in own.items()}


def _own_entries(name: str, value: Any, values: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    if name[0] in CLASS + LAYOUT + RNG + PUBLISHED:
        yield name, value
    elif name[0] == RECEIVED:
        yield f"{RECEIVED}00 {name[1:]}", value
    elif name[0] == IDEMPOTENT:
        yield f"{IDEMPOTENT}00{name[1:]} ", value
    elif name[0] == PARKED:
        yield f"{PARKED}{int(name[1:]) * SLOTS}", value
    elif name == NUMBER + PARKED:
        yield f"{PARKED_COUNT}00", value + 1
    elif name.startswith(NUMBER + OUTGOING):
        yield f"{CHANNEL}00{name[2:]}", (values[EPOCH], value)
