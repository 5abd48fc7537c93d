"""The format of a snapshot of the store: a head, and then parts with leases, with changes and with items.

A snapshot may have gigabytes, and the store must go on while the snapshot is written. Leases and changes are bounded,
so their references are copied at once. The items are read later, from a frozen view (`Items.freeze`).
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from typing import TypeAlias

import msgspec

from zactor.errors import Corrupt
from zactor.message import decoder, encode
from zactor.replication.log.parts import decoded, in_parts

from .backlog import Backlog
from .items import Items
from .leases import LeaseTable, StoredLease
from .operations import Item, Number

FORMAT = 1
"""The version of the format. A snapshot with another version is refused."""

PART_SIZE = 256 << 10
"""The most bytes of a part, unless a single item is larger."""

ITEM_SIZE = 40
"""The approximate bytes of an encoded lease, and of an encoded item besides its key and value."""


class StoreHead(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """The first part of a snapshot. Its counts reveal a missing part."""

    format: int
    revision: Number
    time_ns: Number
    compacted: Number
    first_change: Number
    lease_count: Number
    change_count: Number
    item_count: Number


class LeasesPart(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A part of the key-value store's snapshot with leases, in the order of their ids."""

    leases: list[StoredLease]


class ChangesPart(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A part of the key-value store's snapshot with the last changes, which watches read, in order."""

    changes: list[Item]


class ItemsPart(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A part of the key-value store's snapshot with keys and their values, in the order of the keys."""

    items: list[Item]


Part: TypeAlias = StoreHead | LeasesPart | ChangesPart | ItemsPart

_decode = decoder(Part)


class SnapshotContent(msgspec.Struct, frozen=True):
    """The decoded state of a snapshot, which `Store.restore` takes over."""

    head: StoreHead
    leases: LeaseTable
    backlog: Backlog
    items: Items


def freeze(revision: int, time_ns: int, leases: LeaseTable, backlog: Backlog, items: Items) -> Generator[bytes]:
    """Yield the encoded parts of the state as of this call. `close` an unfinished snapshot before the next begins."""
    held = list(leases.by_id.values())
    changes = list(backlog.changes)
    head = StoreHead(
        FORMAT, revision, time_ns, backlog.compacted, backlog.first, len(held), len(changes), len(items.by_key)
    )
    parts = _parts(head, held, changes, items.freeze())
    next(parts)  # run up to the `try`, so that `close` drops the items
    return parts


def _parts(
    head: StoreHead, held: list[StoredLease], changes: list[Item], blocks: Generator[list[Item]]
) -> Generator[bytes]:
    try:
        yield b""
        yield encode(head)
        for some in in_parts(held, lambda _: ITEM_SIZE, PART_SIZE):
            yield encode(LeasesPart(some))
        for part in in_parts(changes, _item_size, PART_SIZE):
            yield encode(ChangesPart(part))
        for block in blocks:
            for part in in_parts(block, _item_size, PART_SIZE):
                yield encode(ItemsPart(part))
    finally:
        blocks.close()


def _item_size(item: Item) -> int:
    return len(item.key) + len(item.value) + ITEM_SIZE


def restore(parts: Iterable[bytes]) -> SnapshotContent:
    """Decode the parts of a snapshot. Raises `Corrupt` for a damaged or missing part."""
    remaining = iter(parts)
    head = _decode_head(next(remaining, b""))
    held: list[StoredLease] = []
    changes: list[Item] = []
    items: list[Item] = []
    for part in (decoded(_decode, each) for each in remaining):
        match part:
            case LeasesPart():
                held += part.leases
            case ChangesPart():
                changes += part.changes
            case ItemsPart():
                items += part.items
            case StoreHead():
                raise Corrupt("a snapshot is damaged: it has two headers")
    backlog = Backlog(changes, head.compacted, head.first_change)
    restored = SnapshotContent(head, LeaseTable(held), backlog, Items(items))
    counts = (len(restored.leases.by_id), len(changes), len(restored.items.by_key))
    if counts != (head.lease_count, head.change_count, head.item_count):
        raise Corrupt(
            "a snapshot is damaged: its content does not match its header. The numbers of (leases, changes, items) "
            f"in the content are {counts}, but the header is {head}"
        )
    _attach(restored)
    return restored


def _attach(restored: SnapshotContent) -> None:
    """Attach each key to its lease: the snapshot stores the lease only in the item."""
    for item in restored.items.by_key.values():
        if item.lease:
            if item.lease not in restored.leases.by_id:
                raise Corrupt(
                    f"a snapshot is damaged: a key refers to the lease {item.lease}, which the snapshot lacks"
                )
            restored.leases.attach(item.key, item.lease)


def _decode_head(part: bytes) -> StoreHead:
    head = decoded(_decode, part)
    if not isinstance(head, StoreHead):
        raise Corrupt("a snapshot is damaged: it does not begin with a header")
    if head.format != FORMAT:
        raise Corrupt(f"the snapshot has format {head.format}, but this version reads {FORMAT}")
    return head
