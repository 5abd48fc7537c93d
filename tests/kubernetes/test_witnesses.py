"""Pods remember the stamps and the keys for a launcher without a volume. In virtual time, without a cluster."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.launchers.virtual_hosts import Computer, computers
from tests.launchers.virtual_runs import EVENTS, SCRIPT, built, node, now_s, settled, virtual
from zactor.kernel.connections.rights import Rights
from zactor.kubernetes.launcher import GATHER_S, PodRun
from zactor.kubernetes.pod import drain
from zactor.kubernetes.witnesses import WITNESS_S, WitnessedPods, released
from zactor.launchers.remote.protocol import AgentMemory, ProcessRecord
from zactor.live.book import Book, BookEntry
from zactor.live.home.folders import Home
from zactor.live.process import ProcessReport
from zactor.live.state.stamps import Stamped
from zactor.replication.members.resizing import ResizeVerdict

pytestmark = pytest.mark.costly

KEY = "n/0 n/0"
FIRST = Book(0, "r", {}, {})


@contextlib.asynccontextmanager
async def leading(
    folder: Path, pods: dict[str, Computer], stamps: Any = (), last: Book = FIRST, **facts: Any
) -> AsyncIterator[PodRun]:
    """Yield the run of a new launcher, with a replica of `n` in each pod."""
    hosts = {name: each.host for name, each in pods.items()}
    topology = built(node("n", len(pods), hosts=tuple(pods), **facts), hosts=hosts)
    home = Home(folder / "t", "t")
    home.make()
    home.make_run("r")
    engine = WitnessedPods(topology, folder, lambda: None, lambda _text: None, AgentMemory(dict(stamps)))
    found = await engine.open(home.cluster, None, take=True)
    run = PodRun(topology, home, last, engine, lambda *_news: None)
    run.programs = last.programs
    run.learn_clients(is_first=found.newest is None)
    try:
        await run.resume(last, 1)
        await settled()
        yield run
    finally:
        await run.hand_over("the test is over")


def expected(pod: Computer) -> list[tuple[int, bool]]:
    return [(each.stamp, each.repairs) for each in pod.children[-1].assignment.expected.values()]


@virtual
async def test_a_stamp_goes_to_the_next_three_pods_also_to_one_that_was_away(tmp_path: Path) -> None:
    async with computers(tmp_path, "abcde") as pods, leading(tmp_path, pods):
        pods["d"].cut()
        for stamp in (5, 7, 6):
            pods["a"].children[0].on_report(ProcessReport("stamp", stamped=Stamped("n/0", stamp)))
            await asyncio.sleep(0.2)
        pods["d"].is_cut = False
        await asyncio.sleep(1)

        assert [each.agent.state.memory.stamps.get(KEY) for each in pods.values()] == [None, 7, 7, 7, None]


@pytest.mark.parametrize(
    ("stamps", "given", "repairs", "found"),
    [
        ({KEY: 7}, {}, False, [(7, False)]),
        ({KEY: 7}, {KEY: -8}, False, []),
        ({KEY: 9}, {KEY: -8}, False, [(9, False)]),
        ({KEY: 7}, {}, True, [(7, False)]),
        ({KEY: 7, "n/1 n/1": 3}, {}, True, [(7, True)]),
        ({KEY: 7, "n/1 n/1": -3}, {}, True, [(7, False)]),
        ({KEY: 7, "n/1 n/1": 3}, {}, False, [(7, False)]),
    ],
    ids=["lost", "released", "used since", "no peer", "a peer", "a released peer", "cannot repair"],
)
@virtual
async def test_a_process_must_find_the_stamp_that_its_witness_has(
    tmp_path: Path, stamps: dict[str, int], given: dict[str, int], repairs: bool, found: Any
) -> None:
    async with computers(tmp_path, "ab") as pods:
        pods["b"].agent.state.memory.learn(stamps)

        async with leading(tmp_path, pods, given, repairs=repairs):
            assert expected(pods["a"]) == found


@pytest.mark.parametrize("case", ["answers late", "never answers", "another has run"])
@virtual
async def test_a_start_waits_for_a_witness_whose_volume_is_not_new_but_not_for_ever(tmp_path: Path, case: str) -> None:
    async with computers(tmp_path, "abc") as pods:
        pods["c"].agent.state.memory.learn({KEY: 7})
        pods["c"].is_cut = True
        if case == "another has run":
            pods["b"].agent.processes["n/1"] = ProcessRecord("r", 1, code=0)

        async with leading(tmp_path, pods):
            assert bool(pods["a"].children) == (case == "another has run")
            pods["c"].is_cut = case != "answers late"
            await asyncio.sleep(WITNESS_S if case == "never answers" else 1)

            assert expected(pods["a"]) == ([(7, False)] if case == "answers late" else [])


def test_a_release_reaches_the_named_nodes_and_outdates_all_stamps_until_now() -> None:
    memory = AgentMemory({KEY: time.time_ns() - 10**12, "n/1 n/1": 5, "shop @durable/shop": 5})

    memory.learn(released(built(node("n", 2), node("shop", durable=1)), ["n/0", "shop"]))

    assert [key for key, stamp in memory.stamps.items() if stamp > 0] == ["n/1 n/1"]


@virtual
async def test_a_key_that_any_pod_knows_as_revoked_stays_revoked(tmp_path: Path) -> None:
    valid, revoked = Rights("ann"), Rights("ann", ())
    async with computers(tmp_path, "a") as pods, leading(tmp_path, pods) as run:
        for clients in ({"1": valid, "2": revoked}, {"1": revoked, "2": valid, "3": valid}):
            run.merge_clients(AgentMemory(clients=clients))
        await settled()

        assert pods["a"].agent.state.memory.clients == {"1": revoked, "2": revoked, "3": valid}


@virtual
async def test_after_an_outage_a_pod_that_has_missed_a_revocation_serves_nobody_alone(tmp_path: Path) -> None:
    valid, revoked = Rights("ann"), Rights("ann", ())
    async with computers(tmp_path, "abc") as pods:
        for name, pod in pods.items():
            pod.agent.state.memory.clients = {"1": valid if name == "a" else revoked}
            pod.is_cut = name != "a"

        async with leading(tmp_path, pods):
            await asyncio.sleep(3 * WITNESS_S)
            assert not pods["a"].children
            pods["b"].is_cut = False
            await asyncio.sleep(WITNESS_S)

            assert [each.assignment.programs for each in pods["a"].children] == [{"1": revoked}]


@virtual
async def test_a_launcher_that_takes_over_learns_a_revocation_from_a_late_pod(tmp_path: Path) -> None:
    valid, revoked = Rights("ann"), Rights("ann", ())
    async with computers(tmp_path, "abc") as pods:
        pods["a"].agent.state.memory.clients = {"1": valid}
        pods["c"].agent.state.memory.clients = {"1": revoked, "2": valid}
        pods["c"].is_cut = True
        async with leading(tmp_path, pods) as first:
            await asyncio.sleep(WITNESS_S + 1)

        async with leading(tmp_path, pods, last=first.book) as run:
            pods["c"].is_cut = False
            await asyncio.sleep(WITNESS_S)

            assert run.programs == {"1": revoked}


@virtual
async def test_a_removed_process_stays_in_the_book_until_its_pod_has_ended(tmp_path: Path) -> None:
    entries = {"old": BookEntry(8, 1, "tcp://127.0.0.1:7000"), "ended": BookEntry(9, 1, None)}
    running = ["old"]
    async with computers(tmp_path, "a") as pods, leading(tmp_path, pods, last=Book(1, "r", {}, entries)) as run:
        waiting = asyncio.create_task(run.wait_for_going(lambda: running))
        await asyncio.sleep(GATHER_S + 1)
        assert run.book.processes.keys() == {"old", "n/0"}

        running.clear()
        await waiting

        assert run.book.processes.keys() == {"n/0"}


@virtual
async def test_a_pod_that_ends_asks_only_its_balancers_and_its_shards_and_within_its_stop_timeout() -> None:
    pools = [node("pool", to="w", only_drains=True), node("idle", to="s", only_drains=True)]
    topology = built(node("w", 2), node("s", 1, copies=1), node("kv", to="w", asked=True), *pools)
    SCRIPT["StepAside s/0"] = [ResizeVerdict("wait", "it leads")]

    assert await drain(topology.processes[0], topology, lambda: FIRST) == ""
    assert await drain(topology.processes[2], topology, lambda: FIRST) == "s/0: it leads"
    assert (EVENTS, round(now_s())) == (["LetGo pool w/0", "StepAside s/0"], 10)
