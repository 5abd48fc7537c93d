"""`bench paxos`: the same store on Paxos and on Raft, driven alike, both up at once and loaded in turn.

What differs is who orders the log: `configs/paxos-kv.yaml` and `configs/raft-kv.yaml` have nothing else that is not the
same. See `tests.bench.raft.rows` for how they are driven.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import get_args

from nodes.paxos.messages import Status
from tests.bench.costs import Disk, temporary_disk
from tests.bench.harness import Bench, Measure, Peer, Row, Scale
from tests.bench.raft import failover
from tests.bench.raft.load import CONNECTIONS, Load
from tests.bench.raft.rows import CLIENTS, CONFIG, Side, beside_etcd, ours, start_etcd
from tests.bench.running import launched
from zactor.clients.blocking import AsyncClient
from zactor.launchers import control
from zactor.launchers.control import ask_launcher
from zactor.live.home.folders import Home

NAME = "paxos-kv"
PAXOS = CONFIG.with_name("paxos-kv.yaml")

SLOW_NS = 5_000_000


def rows_of(paxos: Side, raft: Side, etcd: Side | None, scale: Scale) -> list[Row]:
    """The cases beside Raft, and the first one also beside etcd."""
    warm_s, measure_s = (1.0, 3.0) if scale.quick else (2.0, 10.0)
    many, some, one = (Load("put", clients, warm_s, measure_s) for clients in (CLIENTS, CONNECTIONS, 1))
    reads = Load("get", CLIENTS, warm_s, measure_s)
    return [
        Row(f"durable puts, {CLIENTS} clients", "1/s", paxos.rate(many), Peer("Raft", raft.rate(many))),
        Row(
            f"durable puts, {CLIENTS} clients", "1/s", paxos.rate(many), beside_etcd(etcd.rate(many) if etcd else None)
        ),
        Row(f"durable puts, {CONNECTIONS} clients", "1/s", paxos.rate(some), Peer("Raft", raft.rate(some))),
        Row("durable puts, 1 client, p50", "us", paxos.p50(one), Peer("Raft", raft.p50(one))),
        Row(f"linearizable reads, {CLIENTS} clients", "1/s", paxos.rate(reads), Peer("Raft", raft.rate(reads))),
    ]


async def _slow_one(run: Path) -> None:
    """All that an acceptor who does not lead says comes late."""
    home = Home(run.parent.parent, run.parent.parent.name)
    async with AsyncClient(run / "book.json") as client:
        leader = await failover.Ours(run, client, home.name, Status()).leader()
        slow = next(name for name in client.names(failover.STORE) if name != leader)
    fault = control.FaultRequest("slow", (slow,), failover.GIVE_UP_S, by_ns=SLOW_NS)
    await asyncio.to_thread(ask_launcher, home, fault)


def _beside_slow(disk: Disk, name: str, settings: str, load: Load) -> Measure:
    """The median of a load on the same topology with more settings, in which one acceptor is slow."""

    async def measure() -> float:
        text = PAXOS.read_text().replace(f"name: {NAME}", f"name: {name}")
        with tempfile.TemporaryDirectory(prefix="bench-paxos-") as folder:
            file = Path(folder) / f"{name}.yaml"
            file.write_text(text.replace("{machine: kv.store}", f"{{machine: kv.store{settings}}}"))
            async with ours(disk, file, name, _slow_one) as side:
                return await side.p50(load)()

    return measure


def slow_rows(disk: Disk, scale: Scale) -> list[Row]:
    """What it saves that one acceptor is enough to choose, if all have to promise."""
    rows = []
    for clients in (1, CONNECTIONS):
        load = Load("put", clients, 1.0, 3.0 if scale.quick else 10.0)
        majority = Peer("majority", _beside_slow(disk, "paxos-majority", "", load))
        flexible = _beside_slow(disk, "paxos-flexible", ", phase1: 3, phase2: 1", load)
        rows.append(Row(f"one acceptor slow, quorums of 3 and 1, {clients} clients, p50", "us", flexible, majority))
    return rows


@asynccontextmanager
async def _group() -> AsyncIterator[failover.Ours]:
    """The store on Paxos, up, so that something may befall its leader."""
    async with launched(PAXOS, NAME) as run, AsyncClient(run / "book.json") as client:
        yield failover.Ours(run, client, NAME, Status())


def failover_rows(scale: Scale) -> list[Row]:
    """The leader is killed, paused and cut off."""
    times = 1 if scale.quick else failover.TIMES
    rows = []
    for fault in get_args(failover.Fault):
        raft = Peer("Raft", failover.gaps(failover.ours, fault, times))
        measure = failover.gaps(_group, fault, times)
        rows.append(Row(f"leader {fault}, to the next put", "s", measure, raft))
    return rows


@asynccontextmanager
async def _open(scale: Scale) -> AsyncIterator[list[Row]]:
    disk = temporary_disk()
    sys.stderr.write(f"bench: {disk}\n")
    async with AsyncExitStack() as stack:
        _, etcd = await start_etcd(stack, disk)
        raft = await stack.enter_async_context(ours(disk))
        paxos = await stack.enter_async_context(ours(disk, PAXOS, NAME))
        yield [*rows_of(paxos, raft, etcd, scale), *slow_rows(disk, scale), *failover_rows(scale)]


BENCH = Bench(_open)
