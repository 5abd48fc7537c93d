"""`bench trace`: the costs of `zactor trace` and `why` on a long run of the tour, and on a loop of many messages."""

from __future__ import annotations

import asyncio
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from tests.bench.harness import Bench, Measure, Peer, Row, Scale
from tests.bench.running import CASE_S, ROOT, zactor
from tests.bench.trace.players import Ball, IsOver
from tests.support.ports import free_port
from zactor.clients.blocking import AsyncClient
from zactor.debug.request.listing import requests_in
from zactor.debug.runs.trace import Traces
from zactor.message import format_id
from zactor.recording.file import RING_SEGMENT_BYTES
from zactor.topology.plugins import registry

HERE = Path(__file__).parent

TOUR_BYTES = 700 * 10**6
LOOP_MESSAGES = 275_000

READERS = 4
"""So many clients use the tour without a pause, so that its recordings grow in minutes as they do in an hour."""

MEASURING = """
import resource, subprocess, sys
subprocess.run([sys.executable, "-m", "zactor.cli.main", *sys.argv[1:]], stdout=subprocess.DEVNULL, check=True)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss << 10)
"""
"""A small program starts the command, since a child begins with the peak memory of its parent."""


@asynccontextmanager
async def _running(folder: Path, file: Path, name: str, *flags: str) -> AsyncIterator[tuple[Path, AsyncClient]]:
    await zactor(folder, "up", str(file), "-d", *flags)
    try:
        run = max((folder / name / "runs").glob("2*"))
        async with AsyncClient(run / "book.json") as client:
            yield run, client
    finally:
        await zactor(folder, "down", "-t", name)


async def recorded_tour(folder: Path, size_bytes: int) -> tuple[Path, Path]:
    """Return a run of the tour whose recordings have this size, and a copy from when they had a tenth of it."""
    tour = sys.modules[registry.find("./tour.py:Editor", ROOT / "configs").__module__]
    ports = "--set", f"http_port={free_port()}", "--set", f"zeromq_port={free_port()}"
    async with _running(folder, ROOT / "configs/tour.yaml", "tour", *ports) as (run, client):

        async def visit(section: str) -> None:
            await client.ask(client.ref("newspaper"), tour.Publish(section=section, text="Hello"), CASE_S)
            await client.ask(client.ref("newspaper"), tour.Read(section=section), CASE_S)

        async def grow(until_bytes: int) -> None:
            while _written_bytes(run) < until_bytes:
                for _ in range(10):
                    await asyncio.gather(*(visit(f"section{number}") for number in range(READERS)))

        await visit("news")
        await grow(size_bytes // 10)
        tenth = shutil.copytree(run, folder / "tenth")
        await grow(size_bytes)
    return run, tenth


def _written_bytes(run: Path) -> int:
    """Return the size of a running topology's recordings. On average, half of each newest segment is still empty."""
    return sum(path.stat().st_size - RING_SEGMENT_BYTES // 2 for path in run.glob("*.rec"))


async def recorded_loop(folder: Path, count: int) -> Path:
    """Return a run in which one tell has led to so many messages. `count` is odd, so the last one goes to `left`."""
    async with _running(folder, HERE / "loop.yaml", "bench-loop") as (run, client):
        await client.send(client.ref("left"), Ball(left=count - 1))
        while not await client.ask(client.ref("left"), IsOver(), CASE_S):  # noqa: ASYNC110 - another process knows
            await asyncio.sleep(1)
    return run


def _first(run: Path, name: str) -> str:
    return format_id(requests_in(Traces(list(run.glob("*.rec"))), name)[0].id)


def _cost(run: Path, *words: str, is_memory: bool = False) -> Measure:
    async def measure() -> float:
        command = sys.executable, "-c", MEASURING, *words, "-r", str(run)
        pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
        process = await asyncio.create_subprocess_exec(*command, **pipes)
        output, errors = await process.communicate()
        if process.returncode:
            raise RuntimeError(errors.decode())
        cpu_s, size_bytes = map(float, output.split())
        return size_bytes if is_memory else cpu_s

    return measure


@asynccontextmanager
async def _open(wanted: Scale) -> AsyncIterator[list[Row]]:
    with tempfile.TemporaryDirectory() as folder:
        if wanted.group == "loop":
            run = await recorded_loop(Path(folder), LOOP_MESSAGES // (10 if wanted.quick else 1) | 1)
            yield [
                Row("loop: CPU for its last message", "s", _cost(run, "trace", "Ball")),
                Row("loop: CPU for its first message", "s", _cost(run, "trace", _first(run, "Ball"))),
                Row("loop: CPU for why", "s", _cost(run, "why")),
            ]
            return
        run, tenth = await recorded_tour(Path(folder), wanted.size_bytes or TOUR_BYTES // (7 if wanted.quick else 1))
        shorter = Peer("a tenth of the run", _cost(tenth, "trace", "Publish"))
        yield [
            Row("tour: CPU for a recent request", "s", _cost(run, "trace", "Publish"), shorter),
            Row("tour: memory for a recent request", "B", _cost(run, "trace", "Publish", is_memory=True), once=True),
            Row("tour: CPU for the oldest request", "s", _cost(run, "trace", _first(run, "Publish"))),
            Row("tour: CPU for --slowest", "s", _cost(run, "trace", "--slowest")),
            Row("tour: CPU for why", "s", _cost(run, "why"), Peer(shorter.name, _cost(tenth, "why"))),
        ]


BENCH = Bench(_open, rounds=3, rounds_quick=1, groups=("tour", "loop"))
