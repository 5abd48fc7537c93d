"""What reaches the processes on hosts, and in which order. Real agents in virtual time."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.launchers.story import life
from tests.launchers.test_takeovers import alive, launched, spread
from tests.launchers.virtual_hosts import computers
from tests.launchers.virtual_runs import built, node, settled, virtual
from zactor.launchers.remote import engine
from zactor.launchers.remote.protocol import PROTOCOL, AgentEvent, AgentHello, AgentState, ProcessRecord
from zactor.live.process import ProcessReport
from zactor.live.state.stamps import Stamped

pytestmark = pytest.mark.costly


@virtual
async def test_each_process_of_a_host_gets_a_book_before_a_later_order(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts, launched(tmp_path / "one", spread(hosts, 3)) as launcher:
        ending, *others = hosts["a"].children
        seen = []
        others[0].signal = lambda _number: seen.append([each.books[-1].version for each in others])
        launcher.run._publish()
        launcher.run.kill_process(others[0].assignment.process)
        await settled()
        assert seen == [[launcher.run.book.version] * 2]

        ending.on_exit(1)
        await settled()

        assert [each.books[-1].processes["n/0"].endpoint for each in others] == [None, None]


@virtual
async def test_a_change_of_keys_is_confirmed_only_when_each_host_has_it(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts, launched(tmp_path / "one", spread(hosts)) as launcher:
        await launcher.run.use_programs({})

        assert [each.children[0].books[-1].version for each in hosts.values()] == [launcher.run.book.version] * 2


@virtual
async def test_a_launcher_that_takes_over_starts_only_the_process_that_has_ended_meanwhile(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts, launched(tmp_path / "one", spread(hosts, 2), alone_s=None) as first:
        hosts["a"].cut()
        hosts["a"].children[1].on_exit(1)
        await settled()
        hosts["a"].is_cut = False

        async with launched(tmp_path / "two", spread(hosts, 2), first.run.id, take=True):
            await settled()
            assert alive(hosts) == [("n/0", 1), ("n/1", 2)]


@virtual
async def test_a_launcher_that_takes_over_gives_no_port_of_a_running_process_to_another(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts:
        one, two = (spread(hosts, replicas, ports=(7000, 7009)) for replicas in (1, 2))
        async with (
            launched(tmp_path / "one", one) as first,
            launched(tmp_path / "two", one, first.run.id, take=True) as second,
        ):
            await second.run.change(two, lambda _changes: None, 5)

            assert [each.assignment.port for each in hosts["a"].children] == [7000, 7002]


@virtual
async def test_a_host_that_leaves_still_reports_the_last_stamps(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts, launched(tmp_path / "one", spread(hosts)) as launcher:
        (child,) = hosts["a"].children
        child.stops = False
        hosts["a"].agent.leave("its pod ends")

        child.on_report(ProcessReport("stamped", node="n/0", stamped=Stamped("n/0", 77)))
        await settled()
        child.on_exit(0)

        assert list(launcher.run.custodian.memory.stamps.values()) == [77]


@virtual
async def test_a_host_keeps_its_state_while_a_process_cannot_be_ended(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts, launched(tmp_path / "one", spread(hosts)):
        (child,) = hosts["a"].children
        child.stops = False
        child.kill = lambda: None
        ending = engine.Hosts(spread(hosts), tmp_path / "two", lambda: None, lambda _text: None)
        await ending.open(str, None, take=True)

        await ending.end(forget=True)

        ending.close()
        assert (hosts["a"].serving.done(), hosts["a"].home.state.exists()) == (True, True)


@virtual
async def test_the_reports_of_an_earlier_run_are_not_taken_for_those_of_its_successor(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts:
        topology = built(node("n", 2, hosts=("a", "b")), hosts=spread(hosts).hosts)
        async with launched(tmp_path / "one", topology, alone_s=None):
            hosts["b"].cut()
            await settled()
        await settled()
        hosts["a"].boot()
        (old,) = hosts["b"].children
        old.stops = False

        async with launched(tmp_path / "one", topology, take=True) as launcher:
            hosts["b"].is_cut = False
            await asyncio.sleep(2)
            old.on_report(life("n/1", "ready"))
            await settled()
            assert launcher.run.nodes["n/1"].state != "ready"

            await asyncio.sleep(20)
            assert (old.killed, launcher.run.nodes["n/1"].state) == (True, "ready")


def test_a_record_has_the_last_report_of_each_node_and_of_each_folder() -> None:
    stamps = [ProcessReport("stamped", stamped=Stamped(folder, stamp)) for stamp in (1, 2) for folder in "ab"]
    lives = [life(name, state) for state in ("starting", "ready") for name in "ab"]
    record = ProcessRecord("r", 1)

    for event in (AgentEvent(pid=7), AgentEvent(code=0), *(AgentEvent(report=each) for each in stamps + lives)):
        record.note(event)

    assert (record.pid, record.runs, list(record.reports.values())) == (7, False, stamps[2:] + lives[2:])


@pytest.mark.parametrize("change", [{"take": 1}, {"cluster": "other"}, {"take": 0}])
def test_a_greeting_that_is_not_obeyed_changes_nothing(change: dict) -> None:
    state = AgentState("agent", "0", "t", "", 0, 0.0)
    hello = AgentHello(PROTOCOL, "t", "ours", "one", "the first", 2, alone_s=5.0)
    state.greet(hello, 0)
    state.left(10.0)
    before = state.greet(AgentHello(PROTOCOL, "t"), 0), state.session

    state.greet(replace(hello, launcher="two", who="the second", alone_s=None, **{"take": 3} | change), 0)

    assert (state.greet(AgentHello(PROTOCOL, "t"), 0), state.session) == before
    assert (before[0].cluster, state.is_alone(15.0)) == ("ours", True)
