"""Launchers and the agents of their hosts, through cuts, reboots and takeovers. In virtual time."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.launchers.story import life
from tests.launchers.virtual_hosts import Computer, computers
from tests.launchers.virtual_runs import built, node, now_s, settled, virtual
from zactor.errors import UserError
from zactor.kernel.connections.rights import Rights
from zactor.launchers.control import SOCKET, Admit, RevokeRequest, TakeImage
from zactor.launchers.launcher import Launcher, occupied
from zactor.launchers.processes import LOG, StartFailed
from zactor.launchers.remote.engine import Hosts, HostSurvey
from zactor.launchers.remote.protocol import PROTOCOL, AgentWelcome, ProcessRecord
from zactor.live.book import Book
from zactor.live.home import client_keys
from zactor.live.home.folders import Home
from zactor.live.process import encode_line
from zactor.system.sockets import reachable
from zactor.topology.model import Restart, Topology
from zactor.version import VERSION

pytestmark = pytest.mark.costly

NEVER = Restart(when="never")


def spread(hosts: dict[str, Computer], replicas: int = 0, **more: Any) -> Topology:
    known = {name: replace(each.host, **more) for name, each in hosts.items()}
    return built(node("n", replicas or len(hosts), hosts=tuple(hosts), restart=NEVER), hosts=known)


@contextlib.asynccontextmanager
async def launched(folder: Path, topology: Topology, run: str = "", **more: Any) -> AsyncIterator[Launcher]:
    """Yield a launcher that has started, on a computer with this folder."""
    home = Home(folder / "t", "t")
    with occupied(home, topology, run=run) as run:
        launcher = Launcher(topology, home, run, lambda *_news: None, asyncio.Event(), **more)
        try:
            await launcher.start(5)
            yield launcher
        finally:
            await launcher.stop()


def alive(hosts: dict[str, Computer]) -> list[tuple[str, int]]:
    children = [child for each in hosts.values() for child in each.children if not child.has_ended]
    return [(each.assignment.process, each.assignment.incarnation) for each in children]


@pytest.mark.invariants_of("Hosts", "AgentConnection")
@virtual
async def test_a_launcher_that_takes_over_keeps_the_processes_and_the_replaced_one_stops_none(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts, contextlib.AsyncExitStack() as earlier:
        first = await earlier.enter_async_context(launched(tmp_path / "one", spread(hosts)))
        await first.run.use_programs({"public": Rights("ann")})
        with pytest.raises(UserError, match="t is already running on a, b"):
            async with launched(tmp_path / "two", spread(hosts)):
                pass
        assert not first.replaced

        async with launched(tmp_path / "two", spread(hosts), first.run.id, take=True) as second:
            assert "has taken over" in first.replaced
            assert not await first.ended()
            await earlier.aclose()
            assert (
                b"launcher_replaced" in (Home(tmp_path / "one" / "t", "t").run_folder(first.run.id) / LOG).read_bytes()
            )
            await settled()

            old, new = first.run.book, hosts["b"].children[0].books[-1]
            assert alive(hosts) == [("n/0", 1), ("n/1", 1)]
            assert new.version > old.version
            assert (new.key, new.curve, new.programs) == (old.key, old.curve, old.programs)
            assert [each.state for each in second.run.nodes.values()] == ["ready", "ready"]
        assert alive(hosts) == []


@pytest.mark.parametrize("trouble", ["no route", "another topology"])
@virtual
async def test_nothing_starts_while_a_host_is_away_or_has_a_foreign_state(tmp_path: Path, trouble: str) -> None:
    async with computers(tmp_path, "ab") as hosts:
        hosts["b"].is_cut = trouble == "no route"
        hosts["a"].agent.state.cluster = "f" * 16
        hosts["b"].agent.state.cluster = "e" * 16

        with pytest.raises(UserError, match=f"host b.*{trouble}"):
            async with launched(tmp_path / "one", spread(hosts)):
                pass

        assert alive(hosts) == []


@virtual
async def test_nothing_starts_if_two_hosts_lead_to_one_agent(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts:
        hosts["b"].agent.state._agent = hosts["a"].agent.state._agent

        with pytest.raises(
            UserError, match="hosts a and b share one folder on the same computer; give each host a folder of its own"
        ):
            async with launched(tmp_path / "one", spread(hosts)):
                pass

        assert alive(hosts) == []


@virtual
async def test_a_cut_restarts_nothing_and_loses_no_order_and_no_end(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts, launched(tmp_path / "one", spread(hosts, 3)) as launcher:
        run = launcher.run
        hosts["a"].cut()
        await asyncio.sleep(2)
        run.kill_process("n/0")
        hosts["a"].children[1].on_exit(1)
        await settled()
        assert (list(run.book.away), [each.gone for each in run.book.processes.values()]) == (["a"], [None] * 3)

        hosts["a"].is_cut = False
        await asyncio.sleep(1)

        assert (run.book.away, alive(hosts)) == ({}, [("n/2", 1)])
        assert [bool(each.gone) for each in run.book.processes.values()] == [True, True, False]


@virtual
async def test_after_a_reboot_a_host_knows_its_epoch_and_gets_its_own_processes_again(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts, launched(tmp_path / "one", spread(hosts)):
        await hosts["a"].switch_off()
        hosts["a"].children.clear()

        hosts["a"].boot()
        assert hosts["a"].agent.state.take == 1
        await asyncio.sleep(1)

        assert alive(hosts) == [("n/0", 2), ("n/1", 1)]


@virtual
async def test_a_host_that_leaves_stops_its_nodes_without_a_failure_and_starts_none(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts:
        nodes = node("n", 3, hosts=("a",), restart=NEVER)
        async with launched(
            tmp_path / "one", built(nodes, shared=["n/0", "n/1"], hosts=spread(hosts).hosts)
        ) as launcher:
            slow = hosts["a"].children[0]
            slow.stops = False
            hosts["a"].agent.leave("its pod ends")
            slow.on_report(life("n/0", "stopped", "its pod ends"))
            await asyncio.sleep(1)
            assert (alive(hosts), launcher.run.book.stopped) == ([("shared", 1)], {})
            slow.on_exit(0)
            await asyncio.sleep(1)

            hosts["a"].boot()
            await asyncio.sleep(1)

            assert sorted(alive(hosts)) == [("n/2", 2), ("shared", 2)]


@virtual
async def test_a_takeover_needs_a_host_that_answers(tmp_path: Path) -> None:
    async with computers(tmp_path, "a") as hosts:
        hosts["a"].cut()

        with pytest.raises(UserError, match="no route"):
            async with launched(tmp_path / "one", spread(hosts), take=True):
                pass


@virtual
async def test_a_launcher_stores_a_key_before_it_answers_and_takes_no_snapshot_while_state_moves(
    tmp_path: Path,
) -> None:
    home = Home(tmp_path / "one" / "t", "t")

    async def answer(request: object) -> bytes:
        reader, writer = await asyncio.open_unix_connection(reachable(home.sockets / SOCKET))
        with contextlib.closing(writer):
            writer.write(encode_line(request))
            return await reader.readline()

    async with computers(tmp_path, "a") as hosts, launched(tmp_path / "one", spread(hosts)) as launcher:
        for request, granted in ((Admit("k" * 40, Rights("ann", ("ask",))), ("ask",)), (RevokeRequest("ann"), ())):
            await answer(request)
            for known in (client_keys.read(home), hosts["a"].children[0].books[-1].programs):
                assert [each.granted for each in known.values()] == [granted]
        launcher.run.is_moving_state = True

        assert b"is being moved" in await answer(TakeImage())


@pytest.mark.parametrize("alone_s", [3.0, None])
@virtual
async def test_without_a_launcher_processes_end_only_after_the_time_that_it_gave(tmp_path: Path, alone_s: Any) -> None:
    async with computers(tmp_path, "a") as hosts, launched(tmp_path / "one", spread(hosts), alone_s=alone_s):
        (child,) = hosts["a"].children
        child.stops = False
        await asyncio.sleep(4)
        hosts["a"].cut()

        seen = []
        for seconds in (2.5, 1, 11.5, 1.5):
            await asyncio.sleep(seconds)
            seen.append(child.stopped + child.killed)

        assert seen == ([0, 1, 1, 2] if alone_s else [0] * 4)


@virtual
async def test_a_process_of_an_earlier_run_ends_before_its_successor_starts(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts:
        async with launched(tmp_path / "one", spread(hosts), alone_s=None):
            hosts["b"].cut()
            await settled()
        await settled()
        hosts["a"].boot()
        (old,) = hosts["b"].children
        old.stops = False

        async with launched(tmp_path / "one", spread(hosts), take=True) as launcher:
            hosts["b"].is_cut = False
            await asyncio.sleep(2)
            assert (old.stopped, hosts["b"].children) == (True, [old])
            old.on_exit(0)
            await settled()

            assert hosts["b"].children[1].assignment.run == launcher.run.id
            assert launcher.run.nodes["n/1"].state == "ready"


@pytest.mark.parametrize("forget", [False, True])
@virtual
async def test_an_end_on_the_hosts_removes_state_only_if_asked_and_names_killed_nodes(
    tmp_path: Path, forget: bool
) -> None:
    async with computers(tmp_path, "ab") as hosts, launched(tmp_path / "one", spread(hosts)):
        hosts["b"].children[0].stops = False
        ending = Hosts(spread(hosts), tmp_path / "two", lambda: None, lambda _text: None)
        found = await ending.open(str, None, take=True)

        await ending.end(forget=forget)

        assert (alive(hosts), ending.away(), list(ending.cut_short(found))) == ([], {}, ["n/1"])
        assert ([each.home.state.exists() for each in hosts.values()], round(now_s())) == ([not forget] * 2, 12)
        ending.close()


@virtual
async def test_a_host_that_the_topology_has_no_more_is_told_to_end(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts, launched(tmp_path / "one", spread(hosts)) as launcher:
        await launcher.run.change(spread({"a": hosts["a"]}), lambda _changes: None, 5)
        await asyncio.sleep(1)

        assert (alive(hosts), [each.serving.done() for each in hosts.values()]) == ([("n/0", 1)], [False, True])
        assert launcher.run.book.away == {}


@virtual
async def test_each_process_of_a_host_keeps_two_ports_of_its_own(tmp_path: Path) -> None:
    async with computers(tmp_path, "ab") as hosts:
        async with launched(tmp_path / "one", spread(hosts, 3, ports=(5000, 5003))) as launcher:
            await launcher.run.restart_nodes(["n/2"], "again", 5)
        ports = [[child.assignment.port for child in each.children] for each in hosts.values()]
        assert ports == [[5000, 5002, 5002], [5000]]
        await settled()
        hosts["a"].boot()

        with pytest.raises(StartFailed, match="host a has no more ports"):
            async with launched(tmp_path / "one", spread({"a": hosts["a"]}, 2, ports=(5000, 5002))):
                pass


def test_a_takeover_has_an_epoch_above_all_and_the_newest_book_of_a_host_that_runs() -> None:
    def met(take: int, version: int, code: int | None) -> AgentWelcome:
        processes = {"p": ProcessRecord("r", 1, code=code)}
        return AgentWelcome(PROTOCOL, "", VERSION, 0, take=take, book=Book(version, "r", {}, {}), processes=processes)

    found = HostSurvey({"a": met(1, 5, None), "b": met(7, 6, None), "c": met(2, 9, 0)}, {})

    assert (found.take, found.newest) == (8, found.met["b"])
