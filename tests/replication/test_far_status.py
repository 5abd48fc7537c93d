"""`status` finds the leader over a long path. The commands' own client and texts run in the simulator."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from nodes.paxos.admin import PaxosAdmin
from nodes.raft.admin import RaftAdmin
from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Peers
from tests.support.mutants import Mutant
from zactor.cli import group_commands
from zactor.clients.topology_client import TopologyClient
from zactor.message import Ref
from zactor.sim.world import Knobs
from zactor.testing.clients import StageAsyncClient
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

FILE = "zactor/cli/group_commands.py"
ASKS_AT_ONCE = Mutant(
    "the time for an answer includes the connection", FILE, "await client.reach(peer.name for peer in peers)", "pass"
)
TAKES_SILENCE_FOR_A_FACT = Mutant(
    "silence means that nobody leads", FILE, "if not is_led and silent:", "if False:", needs=ASKS_AT_ONCE
)


class WithoutFolder(TopologyClient):
    def __init__(self) -> None:
        super().__init__(None)


class CommandClient(StageAsyncClient, WithoutFolder):
    """The client of commands, on a stage."""


@pytest.fixture(params=[Peers, PaxosPeers], ids=["raft", "paxos"])
def peers(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Peers]:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)
    with Simulated(1, knobs=Knobs()) as stage:
        yield request.param(stage)


def status(peers: Peers, round_trip_ms: int) -> list[str]:
    """Return what `status` says below its table, from a computer that is so far from all hosts."""
    stage: Any = peers.stage
    peers.leader()
    clients = stage._started_clients()
    operator = stage.client("@operator")
    stage.run(0.1)  # the client gets the addresses, and connects only when it asks
    stage.do("far", "@operator", others=("*",), by_ns=round_trip_ms * 500_000)
    book = clients._book()
    on_hosts = {name: replace(entry, host=name) for name, entry in book.processes.items()}
    client = CommandClient(operator._cell(), replace(book, processes=on_hosts), clients.loop)
    kind = PaxosAdmin if isinstance(peers, PaxosPeers) else RaftAdmin
    said: list[str] = []

    async def command() -> None:
        admin = await group_commands.connected(kind, client, [Ref(name) for name in peers.names])
        group_commands.report_troubles(await admin.status(), said.append, "no majority")

    clients.wait(command)
    return said


@pytest.mark.parametrize("round_trip_ms", [200, 500])
def test_status_finds_the_leader_from_far_away(peers: Peers, round_trip_ms: int) -> None:
    assert status(peers, round_trip_ms) == []


@pytest.mark.parametrize(
    ("mutant", "text"),
    [(ASKS_AT_ONCE, "no leader has answered"), (TAKES_SILENCE_FOR_A_FACT, "nobody leads")],
    ids=["one repair", "both repairs"],
)
def test_only_a_long_path_shows_that_the_repairs_are_missing(peers: Peers, mutant: Mutant, text: str) -> None:
    with mutant.applied():
        assert status(peers, 200)[0].startswith(text)


def test_a_short_path_does_not_show_that_the_repairs_are_missing(peers: Peers) -> None:
    with TAKES_SILENCE_FOR_A_FACT.applied():
        assert status(peers, 2) == []
