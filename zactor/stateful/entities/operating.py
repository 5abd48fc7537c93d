"""The part of a shard that serves `client.keys`, `zactor state` and `zactor lost`."""

from __future__ import annotations

import bisect
import itertools
from typing import TYPE_CHECKING

from zactor.errors import Unhandled
from zactor.kernel.addresses import slots_of
from zactor.stateful.durable.entries import TIMER
from zactor.stateful.durable.messages import AdoptState, GetCopy, GiveBack, ListAside, PutCopy, RemoveTimers, WentBack
from zactor.stateful.durable.operating import check_is_command
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.durable.timers import removable
from zactor.stateful.entities import rows
from zactor.stateful.entities.damaged import entities_around, erase_damaged
from zactor.stateful.entities.messages import (
    PAGE_MAX,
    Activate,
    CountShard,
    EraseEntity,
    KeyPage,
    ListKeys,
    ListShared,
    ReadEntities,
    RewriteEntities,
    RowPage,
    ShardCounts,
)
from zactor.stateful.entities.rewriting import PageRewriter, list_shared
from zactor.stateful.entities.store import ENTITY, DamagedRows
from zactor.stateful.erasing.messages import CountLeftovers, PurgeEntities, PurgeFormerValues
from zactor.stateful.erasing.purged_runs import LateSignal
from zactor.stateful.erasing.purging import PARKED_RUN, count_leftovers, purge_entities, purge_former_values

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard

SERVED = (
    Activate,
    AdoptState,
    CountLeftovers,
    CountShard,
    EraseEntity,
    GetCopy,
    GiveBack,
    ListAside,
    ListKeys,
    ListShared,
    PurgeEntities,
    PurgeFormerValues,
    PutCopy,
    ReadEntities,
    RemoveTimers,
    RewriteEntities,
    WentBack,
)


_FOR_ONE_ENTITY = (Activate, EraseEntity, GetCopy, PutCopy, RemoveTimers)

PAGE_ROWS = 1024
PAGE_SIZE = 2 << 20
"""Rows and bytes in one answer to `ReadEntities`."""


class ShardOperating:
    """Answers the commands for one shard."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._runtime = shard.runtime

    def serve(self, request: DurableRequest) -> object:
        """Carry out a command. Raises a `Failure`, or `NotCached` before anything has changed."""
        message = request.message
        node = self._runtime.node
        if request.__class__ is LateSignal:
            raise self._shard.purged_runs.refuse(request)
        match message:
            case ListKeys():
                return self._list(message)
            case CountShard():
                return self._count()
            case WentBack():
                return self._shard.shell.operating.serve(request)
        check_is_command(request, node)
        if isinstance(message, _FOR_ONE_ENTITY) and self._runtime.is_keyed and not request.key:
            raise Unhandled(f"{node} is keyed: write {node}:KEY")
        match message:
            case ReadEntities():
                return _narrowed(self._read(message), message.only)
            case ListShared():
                return list_shared(self._shard)
            case RewriteEntities():
                return PageRewriter(self._shard, message).run()
            case EraseEntity():
                return self._erase(request.key)
            case RemoveTimers():
                return self._remove_timers(request.key, message.message)
            case CountLeftovers():
                return count_leftovers(self._shard, message.keys)
            case PurgeEntities():
                purge_entities(self._shard, message.keys)
                return None
            case PurgeFormerValues():
                purge_former_values(self._shard, message.keys)
                return None
            case Activate():
                self._activate(request.key)
                return None
        return self._shard.shell.operating.serve(request)

    def _erase(self, key: str) -> bool:
        was_stored = erase_damaged(self._shard, key)
        if not was_stored:
            entity = self._shard.entity(key)
            was_stored = entity.is_stored
            entity.remove()
        self._shard.shell.parked.discard(f"{self._runtime.node}:{key}", PARKED_RUN)
        return was_stored

    def _remove_timers(self, key: str, message: str) -> int:
        entity = self._shard.entity(key)
        numbers = removable(entity.entries, message)
        if numbers:
            entity.close()  # the object is made again, from the entries without the timers
            for number in numbers:
                entity.entries.drop(f"{TIMER}{number}")
            entity.save()
        return len(numbers)

    def _activate(self, key: str) -> None:
        entity = self._shard.entity(key)
        error = entity.open() if entity.is_stored else entity.not_stored()
        if error is not None:
            raise error

    def _list(self, message: ListKeys) -> KeyPage:
        limit = max(1, min(message.limit, PAGE_MAX))
        prefix = rows.key_prefix(message.prefix)
        start = max(prefix, rows.head_of(message.after) + rows.END)
        end = prefix + rows.END
        keys: dict[str, None] = {}
        while start < end and not keys:
            try:
                found, start = self._shard.scan(start, end, 2 * limit)
            except DamagedRows as block:
                found, _ = self._shard.scan(start, max(start, block.first), 2 * limit)
                keys = dict.fromkeys(rows.key_in(row) for row, _ in found)
                if len(keys) <= limit:
                    last = rows.key_in(block.last + b"\0")
                    head = rows.head_of(last)
                    if block.last < head < end and self._has_row(head):
                        keys[last] = None  # it was erased from the block, and stored again
                    return KeyPage(tuple(keys), True, str(block), last)
            keys = dict.fromkeys(rows.key_in(row) for row, _ in found)
        return KeyPage(tuple(keys)[:limit], start < end or len(keys) > limit)

    def _has_row(self, row: bytes) -> bool:
        found, _ = self._shard.scan(row, row + b"\0", 1)
        return bool(found)

    def _read(self, message: ReadEntities) -> RowPage:
        start = max(message.start, ENTITY)
        try:
            return self._read_to(start, rows.ENTITIES_END, b"")
        except DamagedRows as block:
            if not message.skips_damage:
                raise
            begin, behind = entities_around(block)
            return self._read_to(start, begin, begin) if start < begin else RowPage([], "", behind, {}, str(block))

    def _read_to(self, start: bytes, end: bytes, next_start: bytes) -> RowPage:
        found, reached = self._shard.scan(start, end, PAGE_ROWS)
        count = bisect.bisect(list(itertools.accumulate(len(value) for _, value in found)), PAGE_SIZE)
        if not found or (reached == end and count == len(found)):
            return self._page(found, next_start if reached == end else reached)
        last_row, _ = found[min(count, len(found) - 1)]
        key = rows.key_in(last_row)  # the first entity that may have further rows
        whole = [(row, value) for row, value in found if row < rows.head_of(key)]
        return self._page(whole, rows.head_of(key)) if whole else RowPage([], key, rows.head_of(key) + rows.END)

    def _page(self, found: list[tuple[bytes, bytes]], start: bytes) -> RowPage:
        names = sorted({rows.shared_name_in(value) for row, value in found if rows.is_head(row)})
        return RowPage(found, "", start, {name: self._shard.entries.values[name] for name in names})

    def _count(self) -> ShardCounts:
        shard = self._shard
        shards = self._runtime.sharding.shards
        slots = slots_of(shard.store.shard, shards)
        unsent = sum(map(len, shard.shell.delivery.outboxes.values()))
        numbers = shard.active, shard.stored.total, len(shard.shell.parked.numbers), unsent
        has_runs = self._runtime.has_runs
        return ShardCounts(shard.store.shard, shards, (slots.start, slots.stop), self._runtime.name, *numbers, has_runs)


def _narrowed(page: RowPage, only: tuple[str, ...]) -> RowPage:
    """Return a page with just the entities whose shared entries have one of these names, if any are given."""
    if not only or page.shared.keys() <= set(only):
        return page
    kept = []
    is_wanted = False
    for row, value in page.rows:
        if rows.is_head(row):
            is_wanted = rows.shared_name_in(value) in only
        if is_wanted:
            kept.append((row, value))
    return RowPage(kept, page.large, page.start, page.shared, page.damage)
