"""`bench machines`: a typed counter beside the same counter on bytes, and the digests of a large state."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from nodes.raft.messages import Status
from tests.bench.costs import cpu_s
from tests.bench.harness import Bench, Figure, Peer, Row, Scale
from tests.bench.machines.counters import Large, Typed
from tests.bench.raft.load import CONNECTIONS
from tests.bench.raft.rows import CLIENTS
from tests.bench.running import launched
from zactor import AsyncClient, MachineClient, SessionClient

TOPOLOGY = Path(__file__).with_name("topology.yaml")
NAME = "bench-machines"
STEP = 5_000


def peers_of(client: AsyncClient, node: str) -> list:
    return [client.ref(name) for name in client.names(node)]


def pids_of(client: AsyncClient, node: str) -> list[int]:
    return [client.book.processes[client.book.nodes[name]].pid for name in client.names(node)]


async def rate(adders: list[Callable[[], Awaitable[int]]], pids: list[int], seconds: float) -> float:
    """Return the commands a second of clients that each have one command in flight, and check the count."""
    first = await adders[0]()
    end_s = time.monotonic() + seconds

    async def work(add: Callable[[], Awaitable[int]]) -> int:
        count = 0
        while time.monotonic() < end_s:
            await add()
            count += 1
        return count

    began_s, cpu_before_s = time.monotonic(), cpu_s(*pids) + time.process_time()
    count = sum(await asyncio.gather(*(work(adders[index % len(adders)]) for index in range(CLIENTS))))
    took_s, cpu_after_s = time.monotonic() - began_s, cpu_s(*pids) + time.process_time()
    assert await adders[0]() == first + count + 1
    return Figure(count / took_s, (cpu_after_s - cpu_before_s) / count, None)


class LargeState:
    """Fills a group with 100 MB in so many items, and measures its digests."""

    def __init__(self, count: int, size: int, *, as_objects: bool) -> None:
        self._filling = count, size, as_objects
        self._found_s = 0.0

    async def share(self) -> float:
        """Return the microseconds of CPU that the state costs a peer each second, at ten commands a second."""
        count, size, as_objects = self._filling
        async with launched(TOPOLOGY, NAME) as run, AsyncClient(run / "book.json") as client:
            empty = await self._busy_us(client)
            for first in range(0, count, STEP):
                await client.ask("large", Large.fill(first, STEP, size, as_objects), 30.0)
            full = await self._busy_us(client)
            await client.ask("large", Large.plant(random.randrange(count), pids_of(client, "large")[1]))
            planted_s = time.monotonic()
            while not (await client.ask("large/1", Status())).machine_state:
                if time.monotonic() - planted_s > 60:
                    raise RuntimeError("the difference was not found in a minute")
                await asyncio.sleep(0.2)
            self._found_s = time.monotonic() - planted_s
        return full - empty

    async def found_s(self) -> float:
        """Return the time in which the last round has found its planted difference."""
        return self._found_s

    async def _busy_us(self, client: AsyncClient) -> float:
        pids = pids_of(client, "large")
        began_s, before_s = time.monotonic(), cpu_s(*pids)
        for _ in range(150):
            await client.ask("large", Large.plant(0, 0), 30.0)
            await asyncio.sleep(0.1)
        return 1e6 * (cpu_s(*pids) - before_s) / len(pids) / (time.monotonic() - began_s)


def counter_row(clients: list[AsyncClient], seconds: float) -> Row:
    def typed(client: AsyncClient) -> Callable[[], Awaitable[int]]:
        counter = MachineClient(client, peers_of(client, "typed"))
        return lambda: counter.ask(Typed.add(1))

    def on_bytes(client: AsyncClient) -> Callable[[], Awaitable[int]]:
        counter = SessionClient(client, peers_of(client, "bytes"))

        async def add(amount: int = 1) -> int:
            return int(await counter.submit(b"%d" % amount))

        return add

    ours, theirs = list(map(typed, clients)), list(map(on_bytes, clients))
    peer = Peer("on bytes", lambda: rate(theirs, pids_of(clients[0], "bytes"), seconds))
    return Row(
        f"a typed counter, {CLIENTS} clients", "1/s", lambda: rate(ours, pids_of(clients[0], "typed"), seconds), peer
    )


@asynccontextmanager
async def _open(scale: Scale) -> AsyncIterator[list[Row]]:
    async with launched(TOPOLOGY, NAME) as run, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(AsyncClient(run / "book.json")) for _ in range(CONNECTIONS)]
        rows = [counter_row(clients, 2.0 if scale.quick else 5.0)]
        states = {
            "1,000,000 texts": LargeState(10**6, 90, as_objects=False),
            "100,000 objects": LargeState(10**5, 990, as_objects=True),
            "1,000,000 objects": LargeState(10**6, 90, as_objects=True),
        }
        for name, state in () if scale.quick else states.items():
            rows.append(Row(f"digests of 100 MB in {name}, CPU each second", "us", state.share, once=True))
            rows.append(Row(f"a difference among {name} is found", "s", state.found_s, once=True))
        yield rows


BENCH = Bench(_open)
