"""The rows of `bench kernel` for large messages: the CPU that all processes spend on one array."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path

from tests.bench.array_actors import AskPictures, CpuTime, PublishPictures
from tests.bench.harness import Measure, Peer, Row, figure_of
from tests.bench.running import CASE_S
from zactor.clients.blocking import AsyncClient

TOPOLOGY = Path(__file__).with_name("arrays.yaml")

MB = 1_000_000
SUBSCRIBERS = 4

ROUND_BYTES = 150 * MB
"""A round sends this much, times the scale, and at least three arrays."""

WARM_COUNT = 2
"""The arrays before a round, on both sides. They are not measured."""


def _ours(
    client: AsyncClient, nodes: Sequence[str], kind: type[AskPictures | PublishPictures], size: int, count: int
) -> Measure:
    async def cpu_s() -> float:
        return sum(await asyncio.gather(*(client.ask(client.ref(node), CpuTime(), CASE_S) for node in nodes)))

    async def measure() -> float:
        camera = client.ref(nodes[0])
        await client.ask(camera, kind(size=size, count=WARM_COUNT), CASE_S)
        before_s = await cpu_s()
        await client.ask(camera, kind(size=size, count=count), CASE_S)
        return (await cpu_s() - before_s) / count * 1e6

    return measure


def _peer(name: str, library: str, way: str, size: int, count: int) -> Peer:
    async def measure() -> float:
        return await figure_of(sys.executable, "-m", "tests.bench.peers.arrays", library, way, str(size), str(count))

    return Peer(name, measure, missing=find_spec(library) is None, mend=f"pip install {library}")


def rows(client: AsyncClient, scale: int) -> list[Row]:
    """Return the rows, for a client of `TOPOLOGY`. iceoryx2 stands beside those of one computer, if it is installed."""

    def row(case: str, nodes: Sequence[str], way: str, size: int) -> Row:
        count = max(3, ROUND_BYTES * scale // size)
        kind = PublishPictures if way == "publish" else AskPictures
        bare = _peer("pyzmq PUB/SUB" if way == "publish" else "pyzmq, copy=False", "zmq", way, size, count)
        shared = _peer("iceoryx2", "iceoryx2", way, size, count)
        beside = None if way == "tcp" or shared.missing else shared
        return Row(f"{case}, CPU", "us", _ours(client, nodes, kind, size, count), bare, variant=beside)

    viewers = [f"viewer/{index}" for index in range(SUBSCRIBERS)]
    return [
        *(row(f"array of {mb} MB, ask, ipc", ["ipc-camera", "ipc-summer"], "ipc", mb * MB) for mb in (6, 25, 256)),
        row(f"array of 6 MB to {SUBSCRIBERS} subscribers", ["ipc-camera", *viewers], "publish", 6 * MB),
        row("array of 25 MB, ask, tcp", ["tcp-camera", "tcp-summer"], "tcp", 25 * MB),
    ]
