"""Asks a running node for its due work. This module provides the seam `due_work`."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial

import msgspec

from zactor.clients.topology_client import TopologyClient
from zactor.launchers.backup.hold import DUE_WORK, DueWork
from zactor.stateful.entities.client import shard_addresses
from zactor.stateful.holds.messages import DuePage, ListDue


async def due_work(client: TopologyClient, name: str, timeout_s: float) -> AsyncIterator[DueWork]:
    """Yield the due work of a durable actor, or of all shards of a node. Raises `Failure`."""
    ask = partial(client.ask, timeout_s=timeout_s)
    for address in await shard_addresses(ask, name) if name in client.book.sharded else [name]:
        start: bytes | None = b""
        while start is not None:
            page: DuePage = await ask(address, ListDue(start=start))
            for item in page.items:
                yield DueWork(*msgspec.structs.astuple(item))
            start = page.start


LIST = DUE_WORK.provider(due_work)
