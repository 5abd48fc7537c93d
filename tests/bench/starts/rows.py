"""`bench starts`: how long processes take to be ready, and to be there again; what memory they take; commands."""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from nodes.hello.messages import Greet
from tests.bench.harness import Bench, Peer, Row, Scale
from tests.bench.running import launched, zactor
from tests.bench.starts import commands
from tests.bench.starts.reloads import CASE, reload_rows
from zactor.clients.blocking import AsyncClient
from zactor.errors import Failure
from zactor.launchers.control import Nodes, ask_launcher
from zactor.live.home.folders import Home

QUICKSTART = Path(__file__).parents[3] / "configs" / "quickstart.yaml"

FRAIL = "name: bench-frail\nnodes:\n  greeter: {kind: hello.greeter, restart: {backoff: 1ms..1ms, limit: 1000 in 1s}}\n"

PATIENCE_S = 10.0


def _greeters(count: int) -> str:
    return f"name: bench-many\nnodes:\n  greeter: {{kind: hello.greeter, replicas: {count}}}\n"


class _Many:
    """As many greeters as are wanted, each in a process of its own."""

    def __init__(self, folder: Path, count: int) -> None:
        self._file = folder / "many.yaml"
        self._file.write_text(_greeters(count))
        self._count = count
        self._each_bytes = 0.0

    async def ready(self) -> float:
        """Seconds that `zactor up -d` takes."""
        started_ns = time.perf_counter_ns()
        async with launched(self._file, "bench-many") as run:
            elapsed_ns = time.perf_counter_ns() - started_ns
            async with AsyncClient(run / "book.json") as client:
                pids = [entry.pid for entry in client.book.processes.values() if entry.pid is not None]
            if len(pids) != self._count:
                raise RuntimeError(f"{len(pids)} of {self._count} greeters are there")
            self._each_bytes = sum(map(_share_bytes, pids)) / self._count
        return elapsed_ns / 1e9

    async def memory(self) -> float:
        """Bytes of each, as of the last time that they were ready; what is shared counts once."""
        return self._each_bytes

    async def interpreters(self) -> float:
        """Seconds until so many Pythons of their own have imported what a process of a topology needs."""
        started_ns = time.perf_counter_ns()
        command = (sys.executable, "-P", "-c", "import zactor.live.main")
        started = [await asyncio.create_subprocess_exec(*command) for _ in range(self._count)]
        for process in started:
            await process.wait()
        return (time.perf_counter_ns() - started_ns) / 1e9


def _share_bytes(pid: int) -> int:
    """The memory of a process; of what several share, its part (proc(5), Pss)."""
    text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    return int(text.partition("\nPss:")[2].split()[0]) << 10


async def _quickstart() -> float:
    """Seconds that `zactor up -d configs/quickstart.yaml` takes."""
    with tempfile.TemporaryDirectory() as temporary:
        started_ns = time.perf_counter_ns()
        await zactor(Path(temporary), "up", "-d", str(QUICKSTART))
        elapsed_ns = time.perf_counter_ns() - started_ns
        await zactor(Path(temporary), "down", "-t", "quickstart")
    return elapsed_ns / 1e9


class _Frail:
    """A greeter that is killed, and restarted at once."""

    def __init__(self, run: Path, client: AsyncClient) -> None:
        self._home = Home(run.parents[1], "bench-frail")
        self._client = client

    async def back(self) -> float:
        """Seconds from its end until its next incarnation answers."""
        kill = Nodes("kill", ("greeter",), PATIENCE_S)
        await asyncio.to_thread(ask_launcher, self._home, kill)  # it is answered when the process has ended
        started_ns = time.perf_counter_ns()
        while time.perf_counter_ns() - started_ns < PATIENCE_S * 1e9:
            try:
                await self._client.ask("greeter", Greet(name="world"), PATIENCE_S)
                return (time.perf_counter_ns() - started_ns) / 1e9
            except Failure:  # it was in progress to the one that has ended
                await asyncio.sleep(0.001)
        raise RuntimeError("the greeter did not come back")


@asynccontextmanager
async def _open(wanted: Scale) -> AsyncIterator[list[Row]]:
    async with AsyncExitStack() as stack:
        rows = []
        if not wanted.only.startswith((CASE, commands.CASE)):
            rows += await stack.enter_async_context(_start_rows(wanted))
        if wanted.only in CASE or wanted.only.startswith(CASE):
            rows += await stack.enter_async_context(reload_rows())
        if any(map(wanted.wants, commands.COMMANDS)):
            rows += await stack.enter_async_context(commands.command_rows())
        yield rows


@asynccontextmanager
async def _start_rows(wanted: Scale) -> AsyncIterator[list[Row]]:
    count = 20 if wanted.quick else 100
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        many = _Many(folder, count)
        (folder / "frail.yaml").write_text(FRAIL)
        async with launched(folder / "frail.yaml", "bench-frail") as run, AsyncClient(run / "book.json") as client:
            by_themselves = Peer("a Python for each", many.interpreters)
            yield [
                Row(f"{count} greeters ready", "s", many.ready, by_themselves),
                Row("memory of each", "B", many.memory),
                Row("killed, until its next answer", "s", _Frail(run, client).back),
                Row("up -d configs/quickstart.yaml", "s", _quickstart),
            ]


BENCH = Bench(_open)
