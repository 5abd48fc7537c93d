"""The cost of an item of a fast stream between two processes, beside that of a pipelined ask.

python -m tests.bench.streams
"""

from __future__ import annotations

import asyncio
import os
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from zactor import Actor, AsyncClient, Message, on
from zactor.message import Stream

IN_FLIGHT = 128


class Tokens(Stream[str], wire="bench.Tokens"):
    count: int


class Token(Message[str], wire="bench.Token"):
    number: int


class Model(Actor):
    @on(interleave=True)
    async def tokens(self, message: Tokens) -> AsyncIterator[str]:
        for _ in range(message.count):
            yield "token"

    @on
    def token(self, message: Token) -> str:
        return "token"


async def _streamed(client: AsyncClient, count: int) -> int:
    return sum([token == "token" async for token in client.stream("model", Tokens(count=count))])


async def _asked(client: AsyncClient, count: int) -> int:
    good = 0
    for _ in range(count // IN_FLIGHT):
        for answer in [client.ask("model", Token(number=number)) for number in range(IN_FLIGHT)]:
            good += await answer == "token"
    return good


def _cpu_s(pid: int) -> float:
    """Return the CPU time of the node's process and of this one."""
    ticks = sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]))
    return ticks / os.sysconf("SC_CLK_TCK") + time.process_time()


async def _measured(launched: Any, work: Callable[[AsyncClient, int], Awaitable[int]], count: int) -> float:
    async with launched.client() as client:
        await work(client, IN_FLIGHT)
        before_s = _cpu_s(launched.pid("model"))
        assert await work(client, count) == count
        return (_cpu_s(launched.pid("model")) - before_s) / count * 1e6


def fast_stream(quick: bool) -> tuple[float, float]:
    """Return the CPU µs of both processes for an item, and for a pipelined ask: medians of rounds in turns."""
    from tests.live.running import Launched, private_runtime  # the node imports this file, and needs neither

    rounds, count = (1, 100 * IN_FLIGHT) if quick else (3, 300 * IN_FLIGHT)
    topology = f"name: streams\nnodes:\n  model: {{kind: '{__file__}:Model'}}\n"
    with private_runtime(), tempfile.TemporaryDirectory() as folder, Launched(Path(folder), topology) as launched:
        launched.ready()
        pairs = [
            (asyncio.run(_measured(launched, _streamed, 8 * count)), asyncio.run(_measured(launched, _asked, count)))
            for _ in range(rounds)
        ]
    return statistics.median(item for item, _ in pairs), statistics.median(ask for _, ask in pairs)


if __name__ == "__main__":
    item_us, ask_us = fast_stream(quick=False)
    print(f"an item: {item_us:.1f} µs; a pipelined ask: {ask_us:.1f} µs; ratio {item_us / ask_us:.2f}")
