"""The same durable increment by HTTP: on an entity, on FastAPI with PostgreSQL, and on FastAPI with Redis.

All sides sync before they answer. The CPU time is that of all servers, without the callers in this process.
"""

from __future__ import annotations

import asyncio
import importlib.util
import os
import random
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, AsyncExitStack
from functools import partial

from nodes.gateway.actor import Endpoint
from tests.bench import costs
from tests.bench.durable.rows import POSTGRES, postgres
from tests.bench.entities.rows import PATIENCE_S, Running
from tests.bench.harness import Figure, Peer, Row
from tests.bench.peers import redis_server
from zactor.live.ports.listeners import listen

CONNECTIONS = 64
KEYS = 1000

INSTALLS = {
    "PostgreSQL": "apt-get install postgresql; pip install fastapi uvloop asyncpg",
    "Redis": "apt-get install redis-server; pip install fastapi uvloop redis hiredis",
}

REQUEST = (
    b"POST /v1/counters:%d/Add HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
    b'content-length: 12\r\n\r\n{"amount":1}'
)


class _Caller(asyncio.Protocol):
    """One connection with one request at a time. It has no task, so that it leaves the cores to the servers."""

    def __init__(self, keys: Iterator[int], totals: dict[int, list[int]]) -> None:
        self.done = asyncio.get_running_loop().create_future()
        self._keys = keys
        self._totals = totals

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        transport.max_size = 4096  # asyncio would allocate 256 KiB for each read

    def ask(self) -> None:
        self._received = b""
        self._key = next(self._keys, None)
        if self._key is None:
            self._transport.close()
        else:
            self._transport.write(REQUEST % self._key)

    def data_received(self, data: bytes) -> None:
        self._received += data
        head, _, body = self._received.partition(b"\r\n\r\n")
        if body and b"content-length: %d\r" % len(body) in head + b"\r":
            assert head.startswith(b"HTTP/1.1 200"), self._received
            self._totals[self._key].append(int(body))
            self.ask()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.done.done():
            self.done.set_result(exc)


class Counters:
    """The servers of one side. One turn gives two rows their figures: the CPU time, and then the rate."""

    def __init__(self, port: int, pids: Iterable[int]) -> None:
        self._port = port
        self._pids = list(pids)
        self._counts: Counter[int] = Counter()
        self._last_rate: Figure | None = None

    async def add(self, keys: list[int], connections: int = CONNECTIONS) -> None:
        """Add 1 at each key, and check that each total was answered exactly once."""
        totals: dict[int, list[int]] = defaultdict(list)
        connect = partial(asyncio.get_running_loop().create_connection, partial(_Caller, iter(keys), totals))
        callers = [(await connect("127.0.0.1", self._port))[1] for _ in range(connections)]
        for caller in callers:
            caller.ask()
        errors = await asyncio.wait_for(asyncio.gather(*(caller.done for caller in callers)), PATIENCE_S)
        for key, count in Counter(keys).items():
            first = self._counts[key] + 1
            assert sorted(totals[key]) == list(range(first, first + count)), (key, set(errors))
        self._counts.update(keys)

    async def _turn(self, count: int, connections: int) -> Figure:
        keys = random.choices(range(KEYS), k=count)
        disk = costs.temporary_disk()
        flushes = disk.flushes()
        before_s = costs.cpu_s(*self._pids)
        began_s = time.perf_counter()
        await self.add(keys, connections)
        rate = count / (time.perf_counter() - began_s)
        syncs = None if flushes is None else (disk.flushes() - flushes) / count
        return Figure(rate, (costs.cpu_s(*self._pids) - before_s) / count, syncs)

    async def cpu_us(self, count: int, connections: int) -> float:
        self._last_rate = await self._turn(count, connections)
        return self._last_rate.cpu * 1e6

    async def rate(self, count: int, connections: int) -> float:
        rate = self._last_rate or await self._turn(count, connections)
        self._last_rate = None
        return rate


async def entities(stack: AsyncExitStack, shards: int) -> Counters:
    """Start a gateway, and one process with entities."""
    running = Running(stack, f"increment-{shards}")
    settings = "{listen: '127.0.0.1:0', expose: [counters.Add]}"
    await running.up(
        f"  counters: {{kind: ./actors.py:Counter, shards: {shards}}}\n"
        f"  api: {{kind: gateway.http, links: {{nodes: counters}}, settings: {settings}}}\n"
    )
    url = await running.client.ask("api", Endpoint(), PATIENCE_S)
    counters = Counters(int(url.rpartition(":")[2]), running.pids())
    await counters.add(list(range(KEYS)))
    return counters


async def _fastapi(stack: AsyncExitStack, store: Callable[[], AbstractContextManager[str]]) -> Counters:
    others = costs.family(os.getpid())
    url = stack.enter_context(store())
    with listen("127.0.0.1", 0) as listener:
        words = [sys.executable, "-m", "tests.bench.peers.increment_app", str(listener.fileno()), url]
        server = stack.enter_context(subprocess.Popen(words, pass_fds=[listener.fileno()]))  # noqa: ASYNC220
        stack.callback(server.kill)
        counters = Counters(listener.getsockname()[1], costs.family(os.getpid()) - others)
    await counters.add(list(range(KEYS)))
    return counters


def has_fastapi_with(*modules: str) -> bool:
    return all(map(importlib.util.find_spec, ("fastapi", "uvloop", *modules)))


async def rows(stack: AsyncExitStack, size: int) -> list[Row]:
    sys.stderr.write(f"bench: {costs.temporary_disk()}\n")
    one_shard = await entities(stack, 1)
    usual = await entities(stack, 12)
    peers = {
        "PostgreSQL": await _fastapi(stack, postgres) if POSTGRES and has_fastapi_with("asyncpg") else None,
        "Redis": await _fastapi(stack, redis_server.redis)
        if redis_server.SERVER and has_fastapi_with("hiredis")
        else None,
    }

    def pair(case: str, ours: Counters, store: str, connections: int) -> list[Row]:
        our_count, their_count = (4000 * size, 1000 * size) if connections > 1 else (300 * size, 300 * size)

        def row(what: str, unit: str, measure: Callable[..., object]) -> Row:
            theirs = partial(measure, peers[store], their_count, connections)
            peer = Peer(f"FastAPI, {store}", theirs, peers[store] is None, INSTALLS[store])
            return Row(f"increment: {case}: {what}", unit, partial(measure, ours, our_count, connections), peer)

        return [row("CPU", "us", Counters.cpu_us), row("rate", "1/s", Counters.rate)]

    return [
        *pair(f"{CONNECTIONS} connections, one shard", one_shard, "PostgreSQL", CONNECTIONS),
        *pair(f"{CONNECTIONS} connections, one shard", one_shard, "Redis", CONNECTIONS),
        *pair(f"{CONNECTIONS} connections, 12 shards", usual, "PostgreSQL", CONNECTIONS),
        *pair("one connection, 12 shards", usual, "PostgreSQL", 1),
        *pair("one connection, 12 shards", usual, "Redis", 1),
    ]
