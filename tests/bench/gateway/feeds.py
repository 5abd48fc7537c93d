"""Feeds from a step to readers by HTTP, beside FastAPI with Redis streams. Both sync an item before anybody reads it.

The CPU time is that of all servers, without the readers in this process. Each reader checks count and order.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterable
from contextlib import AsyncExitStack
from functools import partial

from nodes.gateway.actor import Endpoint
from nodes.gateway.http.server import COMMENT_S
from tests.bench import costs
from tests.bench.entities import actors
from tests.bench.entities.rows import PATIENCE_S, Running
from tests.bench.gateway import feed_apps
from tests.bench.gateway.increments import has_fastapi_with
from tests.bench.harness import Figure, Peer, Row, median_us
from tests.bench.peers import redis_server
from zactor.live.net.openfiles import raise_limit
from zactor.live.ports.listeners import listen

RUNS = 64
PAUSE_S = 1 / 50
WAITING = 10_000
CONNECTING_MAX = 200

NODES = f"""\
  chats: {{kind: '{feed_apps.__file__}:Chat'}}
  counters: {{kind: '{actors.__file__}:Counter'}}
  api:
    kind: gateway.http
    links: {{nodes: [chats, counters]}}
    settings: {{listen: '127.0.0.1:0', expose: [chats.Open, chats.Generate, chats.feed, counters.feed]}}
"""

_TOKEN = re.compile(rb'"number": ?(\d+), ?"text": ?"token", ?"at_ns": ?(\d+)}')


class _Reader(asyncio.Protocol):
    """Follows one feed. It has no task, so that it leaves the cores to the servers."""

    def __init__(self, address: str) -> None:
        self.has_begun = asyncio.Event()
        self.has_ended = asyncio.Event()
        self.numbers: list[int] = []
        self.delays_ns: list[int] = []
        self._address = address
        self._rest = b""

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        transport.max_size = 16 << 10  # asyncio would allocate 256 KiB for each read
        transport.write(f"GET /v1/{self._address}/feed HTTP/1.1\r\nhost: localhost\r\n\r\n".encode())

    def data_received(self, data: bytes) -> None:
        assert self.has_begun.is_set() or data.startswith(b"HTTP/1.1 200"), data
        self.has_begun.set()
        events, _, self._rest = (self._rest + data).rpartition(b"\n\n")
        for number, at_ns in _TOKEN.findall(events):
            self.numbers.append(int(number))
            self.delays_ns.append(time.time_ns() - int(at_ns))
        if b"event: " in events:
            self.transport.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self.has_ended.set()


class FeedServers:
    """The servers of one side."""

    def __init__(self, port: int, pids: Iterable[int]) -> None:
        self._port = port
        self._pids = list(pids)
        self._keys = itertools.count()

    async def _post(self, path: str, **fields: object) -> None:
        body = json.dumps(fields)
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        head = f"POST /v1/{path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
        writer.write(f"{head}content-length: {len(body)}\r\n\r\n{body}".encode())
        answer = await reader.readuntil(b"\r\n\r\n")
        writer.close()
        assert answer.startswith(b"HTTP/1.1 204"), answer

    async def _follow(self, addresses: list[str]) -> list[_Reader]:
        places = asyncio.Semaphore(CONNECTING_MAX)

        async def connect(reader: _Reader) -> _Reader:
            async with places, asyncio.timeout(PATIENCE_S):
                await asyncio.get_running_loop().create_connection(lambda: reader, "127.0.0.1", self._port)
                await reader.has_begun.wait()
            return reader

        return await asyncio.gather(*(connect(_Reader(each)) for each in addresses))

    async def _open(self, runs: int) -> list[str]:
        addresses = [f"chats:{next(self._keys)}" for _ in range(runs)]
        await asyncio.gather(*(self._post(f"{each}/Open") for each in addresses))
        return addresses

    async def _generate(self, addresses: list[str], readers: list[_Reader], count: int, pause_s: float) -> None:
        orders = (
            self._post(f"{address}/Generate", count=count, pause_s=pause_s, phase_s=pause_s * index / len(addresses))
            for index, address in enumerate(addresses)  # the answers of real models are not in step
        )
        await asyncio.gather(*orders)
        async with asyncio.timeout(PATIENCE_S):
            for reader in readers:
                await reader.has_ended.wait()
                assert reader.numbers == list(range(count))

    async def delay_us(self, runs: int, count: int) -> float:
        """Return the median time from `emit` to the reader."""
        addresses = await self._open(runs)
        readers = await self._follow(addresses)
        await self._generate(addresses, readers, count, PAUSE_S)
        return median_us([each for reader in readers for each in reader.delays_ns])

    async def item_us(self, runs: int, readers_each: int, count: int, pause_s: float = PAUSE_S) -> float:
        """Return the CPU time for one item at one reader."""
        addresses = await self._open(runs)
        readers = await self._follow(addresses * readers_each)
        disk = costs.temporary_disk()
        flushes = disk.flushes()
        before_s = costs.cpu_s(*self._pids)
        await self._generate(addresses, readers, count, pause_s)
        items = count * len(readers)
        cpu_s = (costs.cpu_s(*self._pids) - before_s) / items
        return Figure(cpu_s * 1e6, cpu_s, None if flushes is None else (disk.flushes() - flushes) / items)

    async def waiting_us(self, count: int, feeds: int) -> float:
        """Return the CPU time in a second while readers wait. Meanwhile each connection gets one comment."""
        readers = await self._follow([f"counters:{number % feeds}" for number in range(count)])
        await asyncio.sleep(2)
        before_s = costs.cpu_s(*self._pids)
        await asyncio.sleep(COMMENT_S)
        spent_s = costs.cpu_s(*self._pids) - before_s
        for reader in readers:
            assert not reader.has_ended.is_set()
            reader.transport.close()
        return spent_s / COMMENT_S * 1e6


def _fastapi(stack: AsyncExitStack) -> FeedServers:
    others = costs.family(os.getpid())
    url = stack.enter_context(redis_server.redis())
    with listen("127.0.0.1", 0) as listener:
        words = [sys.executable, "-m", "tests.bench.peers.feed_app", str(listener.fileno()), url]
        server = stack.enter_context(subprocess.Popen(words, pass_fds=[listener.fileno()]))
        stack.callback(server.kill)
        return FeedServers(listener.getsockname()[1], costs.family(os.getpid()) - others)


async def rows(stack: AsyncExitStack, size: int) -> list[Row]:
    raise_limit()
    sys.stderr.write(f"bench: {costs.temporary_disk()}\n")
    running = Running(stack, "feed")
    await running.up(NODES)
    url = await running.client.ask("api", Endpoint(), PATIENCE_S)
    ours = FeedServers(int(url.rpartition(":")[2]), running.pids())
    theirs = _fastapi(stack) if redis_server.SERVER and has_fastapi_with("hiredis") else None
    for side in filter(None, (ours, theirs)):
        await side.item_us(RUNS, 1, 3)

    async def call_us() -> float:
        spans_ns = []
        for _ in range(300):
            began_ns = time.perf_counter_ns()
            await running.client.ask("counters:called", actors.Add(), PATIENCE_S)
            spans_ns.append(time.perf_counter_ns() - began_ns)
        return median_us(spans_ns)

    def item_at(side: FeedServers | None) -> partial:
        return partial(FeedServers.item_us, side, RUNS, 1, 75 * size)

    def shared_by(readers: int) -> partial:
        return partial(ours.item_us, 1, readers, 10 * size, 0.05)

    call = Peer("a durable call", call_us)
    redis = Peer("FastAPI, Redis", item_at(theirs), theirs is None, "apt-get install redis-server")
    hundred = Peer("100 readers", shared_by(100))
    return [
        Row("feed: delay from emit to the reader", "us", partial(ours.delay_us, 1, 30 * size), call),
        Row(f"feed: delay with {RUNS} runs", "us", partial(ours.delay_us, RUNS, 30 * size), call),
        Row(f"feed: CPU of an item, {RUNS} runs of 50 a second", "us", item_at(ours), redis),
        Row("feed: CPU of an item for each of 1,000 readers", "us", shared_by(1000), hundred),
        Row(
            f"feed: waiting, CPU a second for {WAITING:,} readers of as many feeds",
            "us",
            partial(ours.waiting_us, WAITING, WAITING),
            Peer("of one feed", partial(ours.waiting_us, WAITING, 1)),  # one ask, so this is what connections cost
            once=True,
            variant=Peer("no reader", partial(ours.waiting_us, 0, 1)),
        ),
    ]
