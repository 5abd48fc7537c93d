"""What only Raft peers do as actors: snapshots, and changes of members. See also `tests.replication.test_peers`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from nodes.raft import RaftOperator
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Open, Peers
from zactor.replication.members.identity import node_of
from zactor.replication.messages import Submit
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def _ledger(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.raft.actor.machine", lambda name: Ledger)


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1) as stage:
        yield stage


@pytest.fixture
def peers(stage: Simulated) -> Peers:
    return Peers(stage)


# --- snapshots
def test_section_7_a_peer_that_was_away_is_sent_the_snapshot(stage: Simulated) -> None:
    peers = Peers(stage, snapshot_bytes=2000, keep_bytes=300)
    peers.do(b"x")
    away = next(name for name in peers.names if name != peers.leader())
    stage.kill(away, stay=True)
    for _ in range(40):
        peers.do(b"y" * 200)
    assert stage.logged("snapshot_taken")
    stage.start(away)
    assert len(peers.until_equal()) == 41
    assert stage.logged("snapshot_installed", away)
    stage.power(away)
    stage.run(2.0)
    assert len(peers.until_equal()) == 41
    assert peers.do(b"z") == b"42"


def test_a_snapshot_has_the_sessions_too(stage: Simulated) -> None:
    peers = Peers(stage)
    session = stage.ask("user", Open())
    change = Submit(session=session, sequence=1, acknowledged_below=1, bodies=(b"x",))
    stage.ask(peers.leader(), change)
    for name in peers.names:
        peers.operate("snapshot", name)
    peers.power_all()
    assert stage.ask(peers.leader(), change) == (b"1",)
    assert peers.until_equal() == [b"x"]


# --- who takes part
def test_a_group_forms_when_all_are_there_and_not_before(stage: Simulated) -> None:
    peers = Peers(stage)
    stage.begin()
    stage.partition("kv/2")
    stage.run(5.0)
    formed = [name for name in peers.names if peers.peer(name).raft is not None]
    stage.heal()
    assert len(formed) in (0, 3)  # it may have been quicker than the fault
    assert peers.do(b"x") == b"1"


def test_a_peer_that_is_left_out_stays_out_and_comes_back_when_it_is_added(peers: Peers) -> None:
    peers.do(b"x")
    out = next(name for name in peers.names if name != peers.leader())
    assert out not in peers.operate("remove", out)
    peers.do(b"y")
    assert peers.operate("add", out).endswith(f"learners {out}")
    peers.stage.until(lambda: out in peers.peer(peers.leader()).raft.members.voters, within=10.0)
    assert peers.until_equal() == [b"x", b"y"]


@pytest.mark.parametrize("count", [2, 3])
def test_the_operator_of_trials_shrinks_a_group_of_three_and_no_smaller_one(stage: Simulated, count: int) -> None:
    peers = Peers(stage, count)
    stage.add("operator", RaftOperator, peers=peers.names, pause="100ms")

    stage.run(2.0)

    assert min((len(each["voters"]) for each in stage.logged("members_changed")), default=count) == 2


@pytest.mark.parametrize("waits", [False, True])
def test_the_operator_of_trials_makes_each_change(stage: Simulated, waits: bool) -> None:
    peers = Peers(stage)
    stage.add("operator", RaftOperator, peers=peers.names, pause="50ms", waits=waits)
    for event in ("transfer_begun", "snapshot_taken", "peer_promoted"):
        stage.until(lambda event=event: bool(stage.logged(event)), within=10.0, what=event)

    assert bool(stage.logged("handed_over")) == waits


def test_the_operator_of_trials_goes_on_while_no_peer_answers(stage: Simulated) -> None:
    peers = Peers(stage, 1)
    stage.kill("kv/0", stay=True)
    stage.add("operator", RaftOperator, peers=peers.names, pause="50ms")

    stage.until(lambda: len(stage.logged("change_refused")) == 4, within=3000.0)

    assert stage.logged("handler_failed") == []


def test_thesis_4_a_lost_disk_comes_back_as_a_learner_under_another_name(stage: Simulated) -> None:
    peers = Peers(stage)
    peers.do(b"x")
    lost = next(name for name in peers.names if name != peers.leader())
    stage.kill(lost, stay=True)
    machine = stage.sim.machines[lost]
    for key in [key for key in machine.files if key[0] == lost]:
        del machine.files[key]
    peers.do(b"y")
    stage.start(lost)
    assert peers.until_equal() == [b"x", b"y"]
    assert stage.logged("peer_replaced")
    members = peers.peer(peers.leader()).raft.members
    stage.until(lambda: len(peers.peer(peers.leader()).raft.members.voters) == 3, within=10.0)
    members = peers.peer(peers.leader()).raft.members
    assert lost not in members.voters
    assert sorted(map(node_of, members.voters)) == peers.names
    peers.do(b"z")
    peers.power_all()
    assert peers.do(b"!") == b"4"
