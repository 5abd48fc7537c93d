"""`bench entities`: entities and workflows beside Restate, DBOS and Temporal; failover; and a million entities.

Each of the `GROUPS` of rows has its own processes, and `--only NAME` measures one of them.
"""

from __future__ import annotations

import asyncio
import importlib.util
import itertools
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.bench.costs import cpu_s, memory_bytes, temporary_disk
from tests.bench.durable.rows import POSTGRES, costing, postgres
from tests.bench.entities.actors import Add
from tests.bench.entities.queries import query_rows
from tests.bench.entities.runs import Work
from tests.bench.harness import Bench, Peer, Row, Scale, figure_of, median_us
from tests.bench.peers import restate_server, temporal_server
from zactor import AsyncClient

HERE = Path(__file__).parent
CALLERS, KEYS, WORKFLOWS, STEPS = 256, 10_000, 64, 10
PATIENCE_S = 120
NARROW = 5

Call = Callable[[int, str, str, int], Awaitable[int]]
"""One request of a caller, by its number: the sort of work, the key, and a count."""

_numbers = itertools.count()


async def _all(work: Iterable[Awaitable[object]]) -> None:
    """Await all. After a failure or a cancellation, none goes on."""
    tasks = [*map(asyncio.ensure_future, work)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancelling() or task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class Running:
    """A topology that the command line runs. Its processes are no children of this one."""

    def __init__(self, stack: AsyncExitStack, name: str) -> None:
        self._stack, self._name = stack, f"bench-{name}"
        self._file = Path(stack.enter_context(tempfile.TemporaryDirectory()), "topology.yaml")
        self.client: AsyncClient = None
        stack.push_async_callback(self._command, "down", "-t", str(self._file))

    async def _command(self, *words: str) -> tuple[int, str]:
        """Return the exit code and the errors of a command. It is never cut short, so `down` finds all of an `up`."""
        words = sys.executable, "-m", "zactor.cli.main", *words
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        running = asyncio.ensure_future(asyncio.to_thread(subprocess.run, words, **quiet, start_new_session=True))
        try:
            done = await asyncio.shield(running)
        finally:
            await asyncio.wait([running])
        return done.returncode, done.stderr.decode()

    async def up(self, nodes: str, refusal: str = "") -> float:
        """Start these nodes, or change to them; or expect that this is refused. Return the seconds of the command."""
        self._file.write_text(f"name: {self._name}\nnodes:\n{nodes}".replace("./", f"{HERE}/"))
        began_s = time.perf_counter()
        code, errors = await self._command("up", "-d", str(self._file), "--timeout", f"{PATIENCE_S}s")
        took_s = time.perf_counter() - began_s
        assert bool(code) == bool(refusal), errors
        assert refusal in errors, errors
        self.client = self.client or await self._stack.enter_async_context(AsyncClient(self._file))
        return took_s

    async def down(self) -> None:
        code, errors = await self._command("down", "-t", str(self._file))
        assert not code, errors

    def pids(self, node: str = "") -> list[int]:
        return [each.pid for name, each in self.client.book.processes.items() if each.pid and name.startswith(node)]

    def call(self, _caller: int, sort: str, key: str, count: int) -> Awaitable[int]:
        if sort == "add":
            return self.client.ask(f"counters:{key}", Add(amount=count), PATIENCE_S)
        return self.client.ask(f"jobs:{key}", Work(sort=sort, count=count), PATIENCE_S)


class Side:
    """The work of one side. It checks each answer."""

    def __init__(self, call: Call, pids: Callable[[], Iterable[int]] = tuple) -> None:
        self._call, self._pids = call, pids
        self._totals: Counter[str] = Counter()

    async def add(self, caller: int, key: str) -> None:
        least = self._totals[key] + 1
        total = await self._call(caller, "add", key, 1)
        self._totals[key] += 1
        assert least <= total <= self._totals[key] + CALLERS, (key, total)

    async def _rate(self, count: int, work: Iterable[Awaitable[None]]) -> float:
        async def timed() -> float:
            began_s = time.perf_counter()
            await _all(work)
            return count / (time.perf_counter() - began_s)

        return await costing(count, timed(), *self._pids())

    def many(self, each: int, keys: int = KEYS) -> Awaitable[float]:
        async def work(caller: int) -> None:
            for _ in range(each):
                await self.add(caller, str(random.randrange(keys)))

        return self._rate(CALLERS * each, map(work, range(CALLERS)))

    def fill(self, keys: int) -> Awaitable[float]:
        async def work(caller: int) -> None:
            for key in range(caller, keys, 4 * CALLERS):
                await self.add(caller, str(key))

        return self._rate(keys, map(work, range(4 * CALLERS)))

    async def one(self, count: int) -> float:
        spans = []
        for _ in range(count):
            began_ns = time.perf_counter_ns()
            await self.add(0, "alone")
            spans.append(time.perf_counter_ns() - began_ns)
        return median_us(spans)

    def workflows(self, sort: str, each: int) -> Awaitable[float]:
        async def work(caller: int) -> None:
            for _ in range(each):
                assert await self._call(caller, sort, f"run-{next(_numbers)}", STEPS) == STEPS

        return self._rate(WORKFLOWS * each * STEPS, map(work, range(WORKFLOWS)))

    async def longest(self, during: Callable[[], Awaitable[object]]) -> float:
        """Return the seconds of the longest call of 64 callers, each of which calls 20 times a second."""
        spans: list[float] = []
        task = asyncio.ensure_future(during())

        async def work(caller: int) -> None:
            while not task.done():
                began_s = time.perf_counter()
                await self.add(caller, f"steady-{caller}")
                spans.append(time.perf_counter() - began_s)
                await asyncio.sleep(0.05)

        await _all([task, *map(work, range(WORKFLOWS))])
        return max(spans)


def _nodes(replicas: int, copies: int, shards: int = 12) -> str:
    how = f"replicas: {replicas}, copies: {copies}, shards: {shards}"
    return f"  counters: {{kind: ./actors.py:Counter, {how}}}\n"


def _jobs(replicas: int, copies: int, shards: int = 12) -> str:
    how = f"replicas: {replicas}, copies: {copies}, shards: {shards}"
    return f"  jobs: {{kind: ./runs.py:Job, {how}, links: {{counters: counters}}}}\n"


async def _restate(stack: AsyncExitStack, nodes: int) -> Callable[[Callable[[Side], Awaitable[float]]], Peer]:
    side = None
    if not restate_server.MISSING:
        servers = await stack.enter_async_context(restate_server.restate(nodes, CALLERS))
        side = Side(lambda caller, sort, key, count: servers.connections[caller].post(f"/counter/{key}/{sort}", count))
    return lambda measure: Peer("Restate", partial(measure, side), side is None, restate_server.MEND)


def _beside(name: str, ours: Side, peer: Callable[..., Peer], size: int) -> list[Row]:
    """Return the rows that one copy and three copies share."""
    calls = partial(ours.many, 40 * size), peer(lambda side: side.many(8 * size))
    alone = partial(ours.one, 200 * size), peer(lambda side: side.one(80 * size))
    steps = partial(ours.workflows, "steps", 10 * size), peer(lambda side: side.workflows("steps", 4 * size))
    return [
        Row(f"{name}: {CALLERS} callers, {KEYS} keys", "1/s", *calls),
        Row(f"{name}: one at a time", "us", *alone),
        Row(f"{name}: steps of {WORKFLOWS} workflows", "1/s", *steps),
    ]


async def _one_copy(stack: AsyncExitStack, size: int) -> list[Row]:
    running, peer = Running(stack, "one"), await _restate(stack, 1)
    await running.up(_nodes(2, 1) + _jobs(2, 1))  # Restate, too, runs on both cores
    ours = Side(running.call, running.pids)
    is_missing = POSTGRES is None or importlib.util.find_spec("dbos") is None
    url = "" if is_missing else stack.enter_context(postgres())
    words = sys.executable, "-m", "tests.bench.peers.steps", url, str(WORKFLOWS), str(STEPS * size)
    dbos = Peer("DBOS", partial(figure_of, *words), is_missing, "apt-get install postgresql; pip install dbos")
    asks = partial(ours.workflows, "asks", 4 * size), peer(lambda side: side.workflows("asks", size))
    few = Running(stack, "two-shards")
    await few.up(_nodes(1, 1, 1) + _jobs(2, 1, 2))
    two_shards = partial(Side(few.call, few.pids).workflows, "steps", 10 * size)
    restate_steps = peer(lambda side: side.workflows("steps", 4 * size))
    return [
        *_beside("one copy", ours, peer, size),
        Row("one copy: steps with two shards", "1/s", two_shards, restate_steps),
        Row(f"one copy: steps of {WORKFLOWS} workflows", "1/s", partial(ours.workflows, "steps", 10 * size), dbos),
        Row("one copy: awaited asks between entities", "1/s", *asks),
    ]


async def _temporal(stack: AsyncExitStack, size: int) -> list[Row]:
    running = Running(stack, "temporal")
    await running.up(_nodes(2, 1) + _jobs(2, 1))
    ours = partial(Side(running.call, running.pids).workflows, "steps", 10 * size)
    run = None if temporal_server.MISSING else await stack.enter_async_context(temporal_server.temporal())
    theirs = partial(Side(lambda _caller, _sort, key, count: run(key, count)).workflows, "steps", 1)
    peer = Peer("Temporal's development server", theirs, temporal_server.MISSING, temporal_server.MEND)
    return [Row(f"temporal: steps of {WORKFLOWS} workflows", "1/s", ours, peer)]


async def _three_copies(stack: AsyncExitStack, size: int) -> list[Row]:
    running, peer = Running(stack, "three"), await _restate(stack, 3)
    await running.up(_nodes(3, 3) + _jobs(3, 3))
    ours = Side(running.call, running.pids)
    await ours.many(4)
    await ours.workflows("steps", 1)
    return _beside("three copies", ours, peer, size)


async def _failover(stack: AsyncExitStack, _size: int) -> list[Row]:
    running = Running(stack, "failover")
    await running.up(_nodes(3, 3))
    ours, victims = Side(running.call), itertools.cycle(range(3))
    await ours.fill(KEYS)

    async def signalled(number: int, seconds: float) -> None:
        await asyncio.sleep(2)  # for the leaders to come back
        pid = running.pids()[next(victims)]
        os.kill(pid, number)
        try:
            await asyncio.sleep(seconds)
        finally:
            if number == signal.SIGSTOP:
                os.kill(pid, signal.SIGCONT)
        await asyncio.sleep(1.5)  # it comes back under load

    async def after_sleep(number: int) -> float:
        """Return the seconds from a signal to the answers of all shards, whose groups slept."""
        await asyncio.sleep(4)
        pid = running.pids()[next(victims)]
        began_s = time.perf_counter()
        os.kill(pid, number)
        try:
            await _all(ours.add(caller, f"steady-{caller}") for caller in range(WORKFLOWS))
            return time.perf_counter() - began_s
        finally:
            if number == signal.SIGSTOP:
                os.kill(pid, signal.SIGCONT)

    async def resized() -> None:
        for replicas in (5, 3):
            await running.up(_nodes(replicas, 3))

    async def idle() -> float:
        await asyncio.sleep(2)
        before_s = cpu_s(*running.pids())
        await asyncio.sleep(5)
        return (cpu_s(*running.pids()) - before_s) / 5

    killed, stopped = partial(signalled, signal.SIGKILL, 1), partial(signalled, signal.SIGSTOP, 3)
    return [
        Row("failover: CPU in an idle second", "s", idle, once=True),
        Row("failover: longest call, kill -9", "s", partial(ours.longest, killed)),
        Row("failover: longest call, a process hangs", "s", partial(ours.longest, stopped)),
        Row("failover: first calls after a sleep, kill -9", "s", partial(after_sleep, signal.SIGKILL)),
        Row("failover: first calls after a sleep, a process hangs", "s", partial(after_sleep, signal.SIGSTOP)),
        Row("failover: longest call, 3 to 5 to 3 processes", "s", partial(ours.longest, resized)),
    ]


async def _million(stack: AsyncExitStack, size: int) -> list[Row]:
    running, count = Running(stack, "million"), 1_000_000 if size > 1 else 20_000
    await running.up("  counters: {kind: ./actors.py:Device, restart: {backoff: 1ms..1ms, limit: 1000 in 1s}}\n")
    ours = Side(running.call, running.pids)

    async def memory() -> float:
        return memory_bytes(running.pids()[0])

    async def start() -> float:
        os.kill(running.pids()[0], signal.SIGKILL)
        began_s = time.perf_counter()
        await ours.add(0, str(random.randrange(count)))
        return time.perf_counter() - began_s

    async def active() -> float:
        await ours.fill(5000)
        return await ours.many(80, 5000)

    return [
        Row(f"million: fill {count} entities", "1/s", partial(ours.fill, count), once=True),
        Row("million: memory", "B", memory, once=True),  # later rounds have a new process
        Row("million: random keys", "1/s", partial(ours.many, 80, count), Peer("active keys", active)),
        Row("million: first answer after kill -9", "s", start),
    ]


async def _waiting(stack: AsyncExitStack, size: int) -> list[Row]:
    running, count = Running(stack, "waiting"), 100_000 if size > 1 else 2000

    def nodes(fee: str) -> str:
        counters = "  counters: {kind: ./actors.py:Device}\n"
        return f"{counters}  jobs: {{kind: ./runs.py:Job, settings: {{fee: {fee}}}, links: {{counters: counters}}}}\n"

    await running.up(nodes("never"))
    started: list[int] = []

    async def runs() -> float:
        async def work(first: int) -> None:
            for key in range(first, count, CALLERS):
                await running.client.start(f"jobs:{key}", Work(sort="wait"), PATIENCE_S)
            started.append(first)

        await _all(map(work, range(CALLERS)))
        return memory_bytes(running.pids("jobs")[0])

    async def entities() -> float:
        await Side(running.call).fill(count)
        return memory_bytes(running.pids("counters")[0])

    async def up(fee: str, refusal: str = "", *, is_cold: bool = False) -> float:
        if not started:
            await runs()
        if is_cold:
            await running.down()
        return await running.up(nodes(fee), refusal)

    checks = {
        "refuses code that differs": partial(up, "always", f"{count:,} runs of jobs"),
        "takes patched code": partial(up, "patched"),
        "after down": partial(up, "patched", is_cold=True),
    }
    return [
        Row(f"waiting: memory of {count} runs", "B", runs, Peer("idle entities", entities), once=True),
        *(Row(f"waiting: up {what}", "s", check, once=True) for what, check in checks.items()),
    ]


async def _growth(_stack: AsyncExitStack, size: int) -> list[Row]:
    figures: dict[tuple[int, ...], tuple[float, float]] = {}

    async def measure(shape: tuple[int, ...], index: int) -> float:
        if shape not in figures:
            async with AsyncExitStack() as stack:
                running = Running(stack, "growth")
                await running.up(_nodes(*shape))
                ours = Side(running.call, running.pids)
                await ours.fill(KEYS)
                figures[shape] = await ours.many(20 * size), sum(map(memory_bytes, running.pids())) / shape[0]
        return figures[shape][index]

    layouts = ((1, 1), (4, 1), (16, 1), (3, 3), (16, 3)) if size > 1 else ((2, 1),)
    return [
        Row(
            "growth: replicas {}, copies {}, shards {}: ".format(*layout, shards) + what,
            unit,
            partial(measure, (*layout, shards), index),
            once=True,
        )
        for layout in layouts
        for shards in (12, 64)
        for index, (what, unit) in enumerate((("calls", "1/s"), ("memory of a process", "B")))
    ]


async def _shards(stack: AsyncExitStack, size: int) -> list[Row]:
    """The price of shards: the same calls with one shard for each process, with the default, and with the most."""
    rows = []
    keys = 1000
    for replicas, copies in ((2, 1), (3, 3)) if size > 1 else ((2, 1),):
        for shards in (replicas, 12, 64):
            running = Running(stack, f"shards-{copies}-{shards}")
            await running.up(_nodes(replicas, copies, shards))
            ours = Side(running.call, running.pids)
            await ours.fill(keys)
            case = f"shards: {shards} in {replicas} processes, copies {copies}"
            rows.append(Row(case, "1/s", partial(ours.many, 15 * size, keys)))
    return rows


async def _many_shards(_stack: AsyncExitStack, size: int) -> list[Row]:
    """The start and the idle CPU of a large node. Its groups sleep."""
    shape = (16, 3, 64) if size > 1 else (4, 3, 16)
    figures: list[float] = []

    async def measure(index: int) -> float:
        if not figures:
            async with AsyncExitStack() as stack:
                running = Running(stack, "many-shards")
                up_s = await running.up(_nodes(*shape))
                await asyncio.sleep(12 if size > 1 else 2)  # the first pass of scrubbing
                before_s = cpu_s(*running.pids())
                await asyncio.sleep(4 * size)
                figures.extend((up_s, (cpu_s(*running.pids()) - before_s) / (4 * size)))
        return figures[index]

    name = "many shards: {} processes, copies {}, shards {}".format(*shape)
    return [
        Row(f"{name}: up", "s", partial(measure, 0), once=True),
        Row(f"{name}: CPU in an idle second", "s", partial(measure, 1), once=True),
    ]


async def _purge(stack: AsyncExitStack, size: int) -> list[Row]:
    running, count = Running(stack, "purge"), 60_000 if size > 1 else 4000
    await running.up("  counters: {kind: ./actors.py:Device, copies: 3}\n")
    await Side(running.call).fill(count)
    unused = iter(range(count))

    async def purge(keys: int) -> float:
        addresses = tuple(f"counters:{key}" for key in itertools.islice(unused, keys))
        began_s = time.perf_counter()
        erasure = await running.client.erase(*addresses, purge=True, timeout_s=PATIENCE_S)
        assert len(erasure.erased) == keys
        return time.perf_counter() - began_s

    return [Row(f"purge: {keys} of {count} entities, three copies", "s", partial(purge, keys)) for keys in (1, 1000)]


def _limited(paced: str) -> str:
    limits = {"wide": "at_once: 1000", "narrow": f"at_once: {NARROW}", "paced": f"rate: {paced}"}
    nodes = "".join(f"  {name}: {{kind: entities.limit, settings: {{{each}}}}}\n" for name, each in limits.items())
    return nodes + "  jobs: {kind: ./runs.py:Limited, links: {wide: wide, narrow: narrow, paced: paced}}\n"


async def _limits(stack: AsyncExitStack, size: int) -> list[Row]:
    running = Running(stack, "limits")
    await running.up(_limited("100/s"))
    ours = Side(running.call, running.pids)
    is_missing = POSTGRES is None or importlib.util.find_spec("dbos") is None
    url = "" if is_missing else stack.enter_context(postgres())
    words = sys.executable, "-m", "tests.bench.peers.queues", url, str(100 * size), str(NARROW)
    dbos = Peer("DBOS", partial(figure_of, *words), is_missing, "apt-get install postgresql; pip install dbos")

    async def backlog(limit: str, count: int) -> float:
        began_s = time.perf_counter()
        results = await asyncio.gather(*(running.call(0, limit, f"run-{next(_numbers)}", 1) for _ in range(count)))
        assert results == [1] * count
        return count / (time.perf_counter() - began_s)

    wide = partial(ours.workflows, "wide", 3 * size)
    without = Peer("no limit", partial(ours.workflows, "steps", 3 * size))
    return [
        Row("limits: steps under a limit that is not reached", "1/s", wide, without),
        Row(f"limits: jobs, {NARROW} at once", "1/s", partial(backlog, "narrow", 100 * size), dbos),
        Row("limits: a backlog at 100/s", "1/s", partial(backlog, "paced", 500 * size), once=True),
    ]


async def _backlog(stack: AsyncExitStack, size: int) -> list[Row]:
    """Jobs wait at a limit that is nearly closed. `up` opens it for the rows about the cost of a permit."""
    running = Running(stack, "backlog")
    count = 100_000 if size > 1 else 2000
    span_s = 2.5 * size
    started = itertools.count()

    async def set_rate(rate: str) -> None:
        await running.up(_limited(rate) + "  counters: {kind: ./actors.py:Device}\n")

    async def about(node: str) -> dict[str, Any]:
        actors = (await running.client.inspect(node, PATIENCE_S))["actors"]
        return next(each["durable"] for each in actors if each["name"] == node)

    async def waiting() -> int:
        return (await about("paced"))["limit"]["waiting"]

    async def fill(total: int) -> None:
        async def work() -> None:
            for _ in missing:
                await running.client.start(f"jobs:{next(started)}", Work(sort="paced", count=1), PATIENCE_S)

        missing = iter(range(total - await waiting()))
        await _all(work() for _ in range(CALLERS))
        await asyncio.sleep(3)  # the last jobs are queued, and their journals merged

    async def spent_s(*nodes: str) -> float:
        def total_s() -> float:  # finer than the ticks of `cpu_s`
            tasks = (Path(f"/proc/{pid}/task") for node in nodes for pid in running.pids(node))
            return sum(int(file.read_text().split()[0]) for each in tasks for file in each.glob("*/schedstat")) / 1e9

        before_s = total_s()
        await asyncio.sleep(span_s)
        return total_s() - before_s

    async def permit_us() -> float:
        await set_rate("100/s")
        await asyncio.sleep(1)
        before = await waiting()
        return await spent_s("jobs", "paced") / (before - await waiting()) * 1e6

    async def known(figure: float) -> float:
        return figure

    await set_rate("1/d")
    await fill(1000)
    few = Peer("1000 wait", partial(known, await permit_us()))
    await set_rate("1/d")
    await Side(running.call).fill(count)
    await fill(count)
    jobs_s, entities_s, limit_s = await asyncio.gather(spent_s("jobs"), spent_s("counters"), spent_s("paced"))
    idle = Peer("idle entities", partial(known, entities_s / span_s * 1e6))
    memory = memory_bytes(running.pids("jobs")[0])
    name = f"backlog of {count}"
    return [
        Row(f"{name}: CPU a second", "us", partial(known, jobs_s / span_s * 1e6), idle, once=True),
        Row(f"{name}: CPU a second of the limit", "us", partial(known, limit_s / span_s * 1e6), once=True),
        Row(f"{name}: memory", "B", partial(known, memory), once=True),
        Row(f"{name}: CPU of a job", "us", partial(known, await permit_us()), few, once=True),
    ]


GROUPS = {
    "one copy": _one_copy,
    "temporal": _temporal,
    "three copies": _three_copies,
    "failover": _failover,
    "million": _million,
    "waiting": _waiting,
    "growth": _growth,
    "limits": _limits,
    "backlog": _backlog,
    "shards": _shards,
    "many shards": _many_shards,
    "purge": _purge,
    "query": lambda stack, size: query_rows(Running(stack, "query"), size),
}


@asynccontextmanager
async def _open(scale: Scale) -> AsyncIterator[list[Row]]:
    sys.stderr.write(f"bench: {temporary_disk()}\n")
    async with AsyncExitStack() as stack:
        yield await GROUPS[scale.group](stack, 1 if scale.quick else 2)


BENCH = Bench(_open, rounds=3, rounds_quick=1, wants_quiet=True, groups=tuple(GROUPS))
