"""`bench remote`: what keys and strangers cost, and what a distance does.

For the keys, two topologies are up, of which one has a host. Half handshakes (`strangers.py`) come to the process that
is asked while it answers; they are cut off within the time of a measurement. For the distance, two processes talk by a
wire that takes its time (`relay.py`); no launcher can be told of it, so each side has a world of its own and a book.
"""

from __future__ import annotations

import asyncio
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from tests.bench.bench import BLOCK_BYTES, RING, Asker, BlockSender, BlockSink, Crowd, Echo, Flood, Ping
from tests.bench.harness import Bench, Measure, Peer, Row, Scale, figure_of, median_us
from tests.bench.running import CROWD, topology
from tests.support.collecting import calm_collector
from zactor import Actor, Message, Ref
from zactor.clients.blocking import AsyncClient
from zactor.live.net.curve import KeyPair, new_secret
from zactor.live.net.sockets import BESIDE
from zactor.live.process import calm_allocator
from zactor.live.world import Book, BookEntry, LiveWorld

HERE = Path(__file__).parent

TRIP_MS = 40
"""There and back: between two cities."""

CASE_S = 60.0

HALF_HANDSHAKES = 1_000

NODES: dict[str, tuple[str, type[Actor], dict[str, str | tuple[str, ...]]]] = {
    "echo": ("far", Echo, {}),
    "block-sink": ("far", BlockSink, {}),
    "asker": ("near", Asker, {"to": "echo"}),
    "block-sender": ("near", BlockSender, {"to": "block-sink"}),
}
"""Of the distance: the process of each node, its kind and its links."""

NUMBERS = {"near": 1, "far": 2}


# --- one side of the wire, in a process of its own
async def _ask(world: LiveWorld, node: str, message: Message[Any]) -> Any:
    done: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    kernel = world.kernel
    wait = kernel.ask(kernel.cells[node], Ref(node), message, int(CASE_S * 1e9))
    wait.notify = done.set_result
    await done
    if wait.error is not None:
        raise wait.error
    return wait.value


async def _be_side(name: str, curve: str) -> None:
    """Say where we are, hear where both are, and then answer each line."""
    calm_allocator()
    calm_collector()
    loop = asyncio.get_running_loop()
    world = LiveWorld(name, number=NUMBERS[name], incarnation=1, run="remote", curve=curve)
    for node, (process, kind, links) in NODES.items():
        if process == name:
            world.kernel.life.add(node, kind, links=links)
    print(world.bind("tcp://127.0.0.1:*"), flush=True)
    ends = msgspec.json.decode(await loop.run_in_executor(None, sys.stdin.readline))
    entries = {process: BookEntry(NUMBERS[process], 1, end) for process, end in ends.items()}
    world.use_book(Book(1, "remote", {node: about[0] for node, about in NODES.items()}, entries))
    world.kernel.life.start()
    while line := await loop.run_in_executor(None, sys.stdin.readline):
        blocks, asks = msgspec.json.decode(line)
        asked = []
        if blocks:
            asked.append(_ask(world, "block-sender", Flood(count=blocks)))
        if asks:
            asked.append(_ask(world, "asker", Ping(count=asks)))
        print(msgspec.json.encode(await asyncio.gather(*asked)).decode(), flush=True)


# --- and whoever measures
class Wire:
    """Two processes and the wire between them."""

    def __init__(self, near: Process) -> None:
        self._near = near

    async def measure(self, blocks: int = 0, asks: int = 0) -> list[Any]:
        """Send blocks, and ask meanwhile: the blocks a second, and the nanoseconds of each ask, for what is wanted."""
        assert self._near.stdin is not None
        self._near.stdin.write(msgspec.json.encode((blocks, asks)) + b"\n")
        found: list[Any] = msgspec.json.decode(await _line(self._near))
        return found


async def _line(process: Process) -> str:
    assert process.stdout is not None
    return (await process.stdout.readline()).decode().strip()


async def _start(stack: AsyncExitStack, *words: object) -> Process:
    command = (sys.executable, "-m", *map(str, words))
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, limit=1 << 24)

    async def end() -> None:
        process.kill()
        await process.wait()

    stack.push_async_callback(end)
    return process


async def wire(stack: AsyncExitStack, trip_ms: float) -> Wire:
    """Two processes that talk, encrypted, by a wire with that round trip."""
    curve, ends, sides = new_secret(), {}, []
    for name in NUMBERS:
        side = await _start(stack, "tests.bench.remote.rows", name, curve)
        sides.append(side)
        relay = await _start(stack, "tests.bench.remote.relay", trip_ms / 2, *(await _line(side)).split(BESIDE))
        ends[name] = BESIDE.join([await _line(relay), await _line(relay)])
    for side in sides:
        assert side.stdin is not None
        side.stdin.write(msgspec.json.encode(ends) + b"\n")
    return Wire(sides[0])


def _keys(keyed: AsyncClient, plain: AsyncClient, scale: int) -> list[Row]:
    def row(case: str, unit: Any, node: str, message: Message[float], size: int = 1) -> Row:
        def measured(client: AsyncClient) -> Measure:
            async def measure() -> float:
                return size * await client.ask(client.ref(node), message, CASE_S)

            return measure

        return Row(case, unit, measured(keyed), Peer("without keys", measured(plain)))

    return [
        row("tell with keys", "1/s", "sender", Flood(count=500 * RING * scale)),
        row(f"ask with keys, {CROWD} at a time", "1/s", "asker", Crowd(width=CROWD, count=2_000 * scale)),
        row("bulk with keys", "B/s", "block-sender", Flood(count=8 * RING * scale), BLOCK_BYTES),
    ]


def _beside_pyzmq(keyed: AsyncClient, scale: int) -> list[Row]:
    tells = 500 * RING * scale
    asks = 2_000 * scale

    def bare(name: str, count: int) -> Peer:
        command = (sys.executable, "-m", "tests.bench.peers.sockets", name, "curve", str(count))
        return Peer("pyzmq with CURVE", partial(figure_of, *command))

    async def tell() -> float:
        return await keyed.ask("sender", Flood(count=tells), CASE_S)

    async def ask() -> float:
        return median_us(await keyed.ask("asker", Ping(count=asks), CASE_S))

    return [
        Row("CURVE on both sides: tell", "1/s", tell, bare("tell", tells)),
        Row("CURVE on both sides: ask, median", "us", ask, bare("ask-median", asks)),
    ]


async def _amid_strangers(stack: AsyncExitStack, keyed: AsyncClient, scale: int) -> Row:
    """Asks while strangers begin to come in, beside the same without them."""
    book = keyed.book
    endpoint = book.processes["far"].endpoint
    assert endpoint is not None
    where, key = endpoint.split(BESIDE)[0], KeyPair.of(book.curve).public.decode()
    strangers = await _start(stack, "tests.bench.remote.half_handshakes", where, key, HALF_HANDSHAKES)

    async def asked() -> float:
        return await keyed.ask(keyed.ref("asker"), Crowd(width=CROWD, count=100_000 * scale), CASE_S)

    async def amid() -> float:
        assert strangers.stdin is not None
        strangers.stdin.write(b"\n")
        rate, _ = await asyncio.gather(asked(), _line(strangers))
        return rate

    return Row(f"the same amid {HALF_HANDSHAKES:,} half handshakes", "1/s", amid, Peer("without", asked))


def _distance(long: Wire, short: Wire, scale: int) -> list[Row]:
    blocks, asks = 8 * RING * scale, 10 * scale

    def bulk(by: Wire) -> Measure:
        async def measure() -> float:
            return BLOCK_BYTES * float((await by.measure(blocks))[0])

        return measure

    async def idle() -> float:
        return median_us((await long.measure(asks=asks))[-1])

    async def amid_bulk() -> float:
        return median_us((await long.measure(blocks, asks))[-1])

    case = f"over {TRIP_MS} ms there and back"
    undelayed = Peer("the same wire without delay", bulk(short))
    return [
        Row(f"bulk {case}", "B/s", bulk(long), undelayed),
        Row(f"ask amid bulk {case}, median", "us", amid_bulk, Peer("the same, idle", idle)),
    ]


@asynccontextmanager
async def _open(wanted: Scale) -> AsyncIterator[list[Row]]:
    scale = 1 if wanted.quick else 3
    async with AsyncExitStack() as stack:
        keyed = await stack.enter_async_context(topology(HERE / "keys.yaml", "bench-keys"))
        plain = await stack.enter_async_context(topology(HERE / "plain.yaml", "bench-plain"))
        long, short = await wire(stack, TRIP_MS), await wire(stack, 0)
        strangers = await _amid_strangers(stack, keyed, scale)
        rows = [*_keys(keyed, plain, scale), *_beside_pyzmq(keyed, scale), strangers, *_distance(long, short, scale)]
        rows = [row for row in rows if wanted.wants(row.case)]
        for row in rows:  # once unmeasured: connections open, and windows grow
            assert row.peer is not None
            await row.measure()
            await row.peer.measure()
        yield rows


BENCH = Bench(_open, wants_quiet=True)

if __name__ == "__main__":
    asyncio.run(_be_side(*sys.argv[1:]))
