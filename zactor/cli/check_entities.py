"""Before `up` and `restart` end a node with keys or copies, its new code has to open a sample of its entities."""

from __future__ import annotations

import asyncio
import contextlib
import random
from functools import partial

from msgspec.structs import replace

from zactor.cli.client import TopologyClient
from zactor.cli.commands.state import copy_of
from zactor.cli.shards import one_line
from zactor.clients.entities import shard_addresses
from zactor.durability.export import read_copy
from zactor.entities.messages import KeyPage, ListKeys, NoSuchEntity
from zactor.errors import Refused
from zactor.kernel.addresses import Sharding
from zactor.sim.virtual import Virtual
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance

SAMPLE_COUNT, SAMPLE_SIZE_MAX = 1000, 128 << 20
"""Entities that are tried, and the bytes after which no more of them are read."""

START_S = 60
"""Virtual seconds for the new code to start."""


async def sample_of(client: TopologyClient, node: str, timeout_s: float) -> dict[str, bytes]:
    """Return copies of some entities of a running node, by their keys. Raises `Failure`."""
    if not client.book.sharded[node]:
        with contextlib.suppress(NoSuchEntity):
            return {"": await copy_of(client, node, timeout_s)}
        return {}
    ask = partial(client.ask, timeout_s=timeout_s)
    shards = await shard_addresses(ask, node)
    pages = await asyncio.gather(*(ask(shard, ListKeys(limit=SAMPLE_COUNT)) for shard in shards))
    keys = [key for page in pages for key in page.keys]
    chosen, copies, size = set(random.sample(keys, min(len(keys), SAMPLE_COUNT))), dict[str, bytes](), 0

    async def read(page: KeyPage) -> None:
        nonlocal size
        for key in chosen.intersection(page.keys):  # in turn: a shard keeps one copy in flight for each client
            if size > SAMPLE_SIZE_MAX:
                return
            with contextlib.suppress(NoSuchEntity):  # it was erased meanwhile
                copies[key] = await copy_of(client, f"{node}:{key}", timeout_s)
                size += len(copies[key])

    await asyncio.gather(*map(read, pages))
    return copies


def objection(instance: Instance, copies: dict[str, bytes]) -> str:
    """Return why the code of a node cannot open these entities, or "". Nothing that they send or begin leaves."""
    virtual, node = Virtual(), instance.node
    kernel = virtual.add("trial")
    add_instance(kernel.life, replace(instance, name=node, sharding=Sharding(shards=1)))
    cell = kernel.cells[node]
    virtual.start()
    virtual.run(START_S, until=lambda: cell.state not in ("created", "starting") and _is_loaded(cell.durable))
    if cell.state != "ready" or not _is_loaded(cell.durable):
        return f"the code of {node} does not start: {cell.last_error or cell.state}"
    shard, refusals = cell.durable.shards[0], {}
    for key in sorted(copies):  # the world stands still from here on
        try:
            shard.entity(key).restore(read_copy(copies[key]))
        except Refused as problem:
            refusals[key] = str(problem)
        finally:
            shard.leave()
    if not refusals:
        return ""
    key, because = next(iter(refusals.items()))
    share = f" ({len(refusals):,} of the {len(copies):,} entities that were tried fail)" if key else ""
    return f"the code of {node} cannot take the state of {one_line(node + ':' * bool(key) + key)}{share}: {because}"


def _is_loaded(host: object) -> bool:
    return any(shard.is_loaded for shard in getattr(host, "shards", {}).values())
