"""`bench raft`: the replicated key-value store beside etcd and PySyncObj.

Our side is what a user has: `configs/raft-kv.yaml`, which `zactor up` launches, with recorder, logs and sessions, and
clients of a program. Everybody is driven alike: logical clients with one request outstanding each, which share
connections, random keys, small values; a warm-up, then what is measured. All keep what they have on one disk. etcd and
we sync what we acknowledge; PySyncObj has no such thing.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from importlib.util import find_spec
from pathlib import Path

import msgspec

from tests.bench.costs import Disk, temporary_disk
from tests.bench.harness import Bench, Measure, Peer, Row, Scale, Unit
from tests.bench.peers import etcd
from tests.bench.raft.failover import failover_rows
from tests.bench.raft.load import CONNECTIONS, Load, Measured, measured
from tests.bench.running import ROOT, launched
from tests.bench.worker import module
from zactor.live.home.folders import Home
from zactor.live.world import Book

NAME = "raft-kv"
CONFIG = ROOT / "configs" / "raft-kv.yaml"

CLIENTS = 256

Run = Callable[[Load], Awaitable[Measured]]


class Side:
    """One of those who are measured. What a load measured besides its rate is asked for after it, in the same turn."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._last: dict[Load, Measured] = {}

    def rate(self, load: Load) -> Measure:
        """Requests a second, of a load that is done now."""

        async def measure() -> float:
            self._last[load] = await self._run(load)
            return self._last[load].rate

        return measure

    def p50(self, load: Load) -> Measure:
        """The median, of a load that is done now."""

        async def measure() -> float:
            self._last[load] = await self._run(load)
            return self._last[load].p50_us

        return measure

    def p99(self, load: Load) -> Measure:
        """What 99 of 100 stay below in the load that was done last."""

        async def measure() -> float:
            if load not in self._last:
                self._last[load] = await self._run(load)
            return self._last[load].p99_us

        return measure


@asynccontextmanager
async def ours(
    disk: Disk, config: Path = CONFIG, name: str = NAME, befall: Callable[[Path], Awaitable[None]] | None = None
) -> AsyncIterator[Side]:
    """Our store, up, on whoever orders its log in that topology. `befall`: does something to the run before."""
    async with launched(config, name) as run:
        if befall is not None:
            await befall(run)
        book = msgspec.json.decode((run / "book.json").read_bytes(), type=Book)
        launcher = Home(run.parent.parent, name).running()
        assert launcher is not None, "it is up"
        pids = [launcher.pid, *(entry.pid for entry in book.processes.values() if entry.pid is not None)]

        async def load(wanted: Load) -> Measured:
            return await measured(
                wanted, disk, pids, *module("raft.client", "load", run / "book.json", *wanted.words())
            )

        yield Side(load)


@asynccontextmanager
async def theirs(disk: Disk, program: Path) -> AsyncIterator[Side]:
    """etcd, up, as it is by default."""
    with tempfile.TemporaryDirectory(prefix="bench-raft-") as folder, etcd.running(Path(folder)) as cluster:

        async def load(wanted: Load) -> Measured:
            return await measured(wanted, disk, cluster.pids, str(program), "load", cluster.endpoints, *wanted.words())

        yield Side(load)


def syncobj(disk: Disk) -> Side:
    """PySyncObj, whose load starts it."""

    async def load(wanted: Load) -> Measured:
        return await measured(wanted, disk, (), *module("peers.syncobj", *wanted.words()))

    return Side(load)


async def _nobody() -> float:
    raise AssertionError("who is missing is not measured")


def beside_etcd(measure: Measure | None) -> Peer:
    """Return etcd as a peer. Without a measure it is missing."""
    return Peer("etcd", measure or _nobody, missing=measure is None, mend=etcd.MEND)


async def start_etcd(stack: AsyncExitStack, disk: Disk) -> tuple[Path, Side] | tuple[None, None]:
    """Build the program that loads etcd, and start etcd, if it is installed. Return both."""
    if etcd.missing():
        return None, None
    program = etcd.build(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-raft-"))))
    return program, await stack.enter_async_context(theirs(disk, program))


def load_rows(our: Side, their: Side | None, third: Side, scale: Scale) -> list[Row]:
    """The cases without faults."""
    warm_s, measure_s = (1.0, 3.0) if scale.quick else (2.0, 10.0)

    def load(verb: str, clients: int) -> Load:
        return Load(verb, clients, warm_s, measure_s)

    many, some, one, reads = load("put", CLIENTS), load("put", CONNECTIONS), load("put", 1), load("get", CLIENTS)
    no_syncobj = Peer(
        "PySyncObj", third.rate(many), missing=find_spec("pysyncobj") is None, mend="pip install pysyncobj"
    )
    rows: list[tuple[str, Unit, Callable[[Side, Load], Measure], Load]] = [
        (f"durable puts, {CLIENTS} clients", "1/s", Side.rate, many),
        (f"durable puts, {CLIENTS} clients, p99", "us", Side.p99, many),
        (f"durable puts, {CONNECTIONS} clients", "1/s", Side.rate, some),
        ("durable puts, 1 client, p50", "us", Side.p50, one),
        (f"linearizable reads, {CLIENTS} clients", "1/s", Side.rate, reads),
    ]
    made = [
        Row(case, unit, of(our, load), beside_etcd(of(their, load) if their else None)) for case, unit, of, load in rows
    ]
    return [*made, Row(f"puts, {CLIENTS} clients, theirs not synced", "1/s", our.rate(many), no_syncobj)]


@asynccontextmanager
async def _open(scale: Scale) -> AsyncIterator[list[Row]]:
    disk = temporary_disk()
    sys.stderr.write(f"bench: {disk}\n")
    async with AsyncExitStack() as stack:
        program, their = await start_etcd(stack, disk)
        our = await stack.enter_async_context(ours(disk))
        yield [*load_rows(our, their, syncobj(disk), scale), *failover_rows(program, scale)]


BENCH = Bench(_open)
