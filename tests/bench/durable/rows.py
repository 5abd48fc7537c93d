"""`bench durable`: answers of a durable actor beside the steps of DBOS on PostgreSQL, and the time of a start."""

from __future__ import annotations

import asyncio
import importlib.util
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

from tests.bench.costs import cpu_s, temporary_disk
from tests.bench.durable.tally import Add
from tests.bench.harness import Bench, Figure, Peer, Row, Scale, figure_of, median_us
from zactor import AsyncClient, launch
from zactor.launchers.control import Nodes, ask_launcher
from zactor.live.home.folders import Home

KIND = f"{Path(__file__).with_name('tally.py')}:Tally"
POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=shutil.which("postgres"))

CLIENTS = 256
ACTORS = 1000
PATIENCE_S = 60


async def costing(count: int, rate: Awaitable[float], *pids: int) -> Figure:
    """Return a figure with the CPU and the syncs that each of its operations took, here and in `pids`."""
    disk = temporary_disk()
    before_s, before = cpu_s(os.getpid(), *pids), disk.flushes()
    figure, after = await rate, disk.flushes()
    syncs = None if before is None or after is None else (after - before) / count
    return Figure(figure, (cpu_s(os.getpid(), *pids) - before_s) / count, syncs)


async def _many(clients: Sequence[AsyncClient], each: int) -> float:
    """Answers a second, with one ask of each client in flight."""

    async def work(client: AsyncClient) -> list[int]:
        return [await client.ask("tally", Add(), PATIENCE_S) for _ in range(each)]

    first, began_s = await clients[0].ask("tally", Add(amount=0)) + 1, time.perf_counter()
    answers = sorted(answer for some in await asyncio.gather(*map(work, clients)) for answer in some)
    assert answers == list(range(first, first + each * len(clients)))
    return len(answers) / (time.perf_counter() - began_s)


async def _one(client: AsyncClient, count: int) -> float:
    """The median microseconds of an ask."""
    first, spans = await client.ask("tally", Add(amount=0)) + 1, []
    for total in range(first, first + count):
        began_ns = time.perf_counter_ns()
        assert await client.ask("tally", Add()) == total
        spans.append(time.perf_counter_ns() - began_ns)
    return median_us(spans)


async def _sync(folder: Path, count: int) -> float:
    """The median microseconds of a small write with its sync, into room that the file has."""
    spans = []
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        file.write(bytes(150 * count))
        os.fsync(file)
        for number in range(count):
            began_ns = time.perf_counter_ns()
            os.pwrite(file.fileno(), b"x" * 150, 150 * number)
            os.fdatasync(file)
            spans.append(time.perf_counter_ns() - began_ns)
    return median_us(spans)


class _Start:
    """A process with many actors, each with `each` records."""

    def __init__(self, client: AsyncClient, home: Home, each: int) -> None:
        self._client, self._home, self._each = client, home, each
        self._names = client.names("many")
        self._is_filled = False

    async def _add(self, amount: int) -> list[int]:
        return await asyncio.gather(*(self._client.ask(name, Add(amount=amount), PATIENCE_S) for name in self._names))

    async def measure(self) -> float:
        """Seconds from the end of the process until each actor of the next one has answered with its sum."""
        for _ in range(0 if self._is_filled else self._each):
            await self._add(1)
        self._is_filled = True
        assert [file.name for file in self._home.state.glob("@durable/all/journal.*")] == ["journal.1"], "no snapshot"
        await asyncio.to_thread(ask_launcher, self._home, Nodes("kill", ("many/0",), PATIENCE_S))
        began_s = time.perf_counter()
        await self._client.ask("many/0", Add(amount=0), PATIENCE_S)
        assert await self._add(0) == [self._each] * ACTORS
        return time.perf_counter() - began_s


@contextmanager
def postgres() -> Iterator[str]:
    """Run PostgreSQL with its defaults, at a socket in a folder of its own. Yield its URL."""
    assert POSTGRES is not None
    user = "nobody" if os.getuid() == 0 else None  # it refuses to run as root
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        tools, run = Path(POSTGRES).parent, partial(subprocess.run, user=user, cwd=folder, capture_output=True)
        run([tools / "initdb", "-U", "bench", "-A", "trust", "files"], check=True)
        words = [POSTGRES, "-D", "files", "-k", folder, "-h", ""]
        with subprocess.Popen(words, user=user, cwd=folder, stderr=subprocess.DEVNULL) as server:
            try:
                while server.poll() is None and run([tools / "pg_isready", "-h", folder]).returncode:
                    time.sleep(0.1)
                yield f"postgresql://bench@localhost/postgres?host={folder}"
            finally:
                server.terminate()


@asynccontextmanager
async def _open(scale: Scale) -> AsyncIterator[list[Row]]:
    sys.stderr.write(f"bench: {temporary_disk()}\n")
    size = 1 if scale.quick else 5
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "one.yaml").write_text(f"name: bench-one\nnodes:\n  tally: {{kind: '{KIND}'}}\n")
        (folder / "all.yaml").write_text(
            "name: bench-all\nprocesses: {all: {nodes: [many]}}\nnodes:\n"
            f"  many: {{kind: '{KIND}', replicas: {ACTORS}, restart: {{backoff: 1ms..1ms, limit: 1000 in 1s}}}}\n"
        )
        client, other = [
            await stack.enter_async_context(launch(folder / f"{name}.yaml", folder=folder)) for name in ("one", "all")
        ]
        missing = POSTGRES is None or importlib.util.find_spec("dbos") is None
        url = "" if missing else stack.enter_context(postgres())

        def dbos(workflows: int, steps: int) -> Peer:
            words = (sys.executable, "-m", "tests.bench.peers.steps", url, str(workflows), str(steps))
            mend = "apt-get install postgresql; pip install dbos"
            return Peer(
                f"DBOS, {workflows} at a time", lambda: costing(workflows * steps, figure_of(*words)), missing, mend
            )

        def many() -> Awaitable[float]:
            return costing(CLIENTS * 40 * size, _many([client] * CLIENTS, 40 * size))

        async def connected() -> float:
            async with AsyncExitStack() as opened:
                home = Home(folder / "bench-one", "bench-one")
                clients = [await opened.enter_async_context(AsyncClient(home)) for _ in range(CLIENTS)]
                await _many(clients, 1)
                return await costing(CLIENTS * 10 * size, _many(clients, 10 * size))

        sync = Peer("a sync", partial(_sync, folder, 400 * size))
        start = _Start(other, Home(folder / "bench-all", "bench-all"), 20 * size)
        yield [
            Row(f"{CLIENTS} clients", "1/s", many, dbos(CLIENTS, size)),
            Row(f"{CLIENTS} clients", "1/s", many, dbos(4, 100 * size)),
            Row("the same, each with its own connection", "1/s", connected),
            Row("one at a time", "us", partial(_one, client, 400 * size), sync),
            Row(f"start: {ACTORS} actors, {ACTORS * 20 * size} records", "s", start.measure),
        ]


BENCH = Bench(_open, wants_quiet=True)
