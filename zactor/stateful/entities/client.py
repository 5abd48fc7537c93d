"""The calls by which a client lists the keys and the shards of a keyed node."""

from __future__ import annotations

import asyncio
import heapq
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, TypeAlias

from zactor.errors import Corrupt
from zactor.kernel.addresses import slot_of, slots_of
from zactor.message import Message
from zactor.stateful.entities.messages import CountShard, ListKeys, ShardCounts

AskShard: TypeAlias = Callable[[str, Message[Any]], Awaitable[Any]]

PAGE = 1000
"""The number of keys that a client asks one shard for at a time."""


async def shard_addresses(ask: AskShard, node: str) -> list[str]:
    """Return an address for each shard of a node."""
    first: ShardCounts = await ask(f"{node}#0", CountShard())
    return [f"{node}#{slots_of(shard, first.shards)[0]}" for shard in range(first.shards)]


async def is_absent(ask: AskShard, address: str) -> bool:
    """Return whether it is certain that nothing is stored for an entity. The entity's code does not run."""
    node, _, key = address.partition(":")
    page = await ask(f"{node}#{slot_of(key)}", ListKeys(prefix=key, limit=1))
    return key not in page.keys and not page.damage


class _ShardKeys:
    """The keys of one shard that were not yielded yet."""

    def __init__(self, ask: AskShard, address: str, prefix: str, after: str) -> None:
        self._ask = ask
        self._address = address
        self._prefix = prefix
        self._after = after
        self.page: deque[str] = deque()
        self.has_more = True
        self.damage: list[str] = []

    async def read(self) -> None:
        """Read the next page that is not empty, if there is one."""
        while self.has_more and not self.page:
            page = await self._ask(self._address, ListKeys(prefix=self._prefix, after=self._after, limit=PAGE))
            self.page += page.keys
            self.damage += filter(None, [page.damage])
            self._after = page.last_damaged or (page.keys[-1] if page.keys else "")
            self.has_more = page.has_more and bool(self._after)


async def key_batches(ask: AskShard, node: str, prefix: str, after: str) -> AsyncIterator[list[str]]:
    """Yield the sorted keys of all shards. A batch ends where a shard has to be asked again.

    Raises `Corrupt` after the last batch, if the keys of damaged blocks are missing.
    """
    shards = [_ShardKeys(ask, address, prefix, after) for address in await shard_addresses(ask, node)]
    await asyncio.gather(*(shard.read() for shard in shards))
    heads = [(shard.page.popleft(), index) for index, shard in enumerate(shards) if shard.page]
    heapq.heapify(heads)
    batch: list[str] = []
    while heads:
        key, index = heapq.heappop(heads)
        batch.append(key)
        shard = shards[index]
        if not shard.page and shard.has_more:
            yield batch
            batch = []
            await shard.read()
        if shard.page:
            heapq.heappush(heads, (shard.page.popleft(), index))
    if batch:
        yield batch
    raise_for_damage(node, [each for shard in shards for each in shard.damage])


def raise_for_damage(node: str, damage: list[str]) -> None:
    """Raise `Corrupt` if a listing has left out the keys of damaged blocks. `damage` describes these blocks."""
    if damage:
        more = f" (other damaged blocks: {len(damage) - 1})" if len(damage) > 1 else ""
        raise Corrupt(
            f"some keys of {node} are missing in this list: {damage[0]}{more}; restore a backup to get those keys"
        )
