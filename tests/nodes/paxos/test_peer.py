"""What only Paxos peers do as actors: snapshots, and changes of members. See also `tests.replication.test_peers`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from nodes.paxos.actor import AcceptorAlone, Replica
from nodes.paxos.messages import Reconfigure, Resign, TakeSnapshotNow
from tests.nodes.paxos.peers import Peers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Open, Unknown
from zactor.errors import Refused
from zactor.replication.messages import NotLeader, Submit, Unavailable
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def _ledger(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.paxos.actor.machine", lambda name: Ledger)


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1) as stage:
        yield stage


@pytest.fixture
def peers(stage: Simulated) -> Peers:
    return Peers(stage)


def other_than(peers: Peers, leader: str) -> str:
    return next(name for name in peers.names if name != leader)


def lose_disk(stage: Simulated, name: str) -> None:
    """The peer is killed, and all its files are gone."""
    stage.kill(name, stay=True)
    machine = stage.sim.machines[name]
    for key in [key for key in machine.files if key[0] == name]:
        del machine.files[key]


def test_a_leader_that_resigns_is_followed_before_an_election_timeout(stage: Simulated, peers: Peers) -> None:
    peers.do(b"x")
    old = peers.leader()
    stage.ask(old, Resign())
    stage.until(lambda: peers.leader() != old, within=0.15)
    assert peers.do(b"y") == b"2"
    with pytest.raises(NotLeader):
        stage.ask(old, Resign())


# --- snapshots
def test_a_peer_that_was_away_is_sent_the_snapshot(stage: Simulated) -> None:
    peers = Peers(stage, snapshot_bytes=2000, keep_bytes=300)
    peers.do(b"x")
    away = other_than(peers, peers.leader())
    stage.kill(away, stay=True)
    for _ in range(40):
        peers.do(b"y" * 200)
    assert stage.logged("snapshot_taken")
    stage.start(away)
    assert len(peers.until_equal()) == 41
    stage.until(lambda: bool(stage.logged("snapshot_installed", away)))
    assert len(stage.logged("snapshot_sent")) == 1
    stage.power(away)
    stage.run(2.0)
    assert len(peers.until_equal()) == 41
    assert peers.do(b"z") == b"42"


def test_a_snapshot_has_the_sessions_too(stage: Simulated) -> None:
    peers = Peers(stage)
    session = stage.ask("user", Open())
    change = Submit(session=session, sequence=1, acknowledged_below=1, bodies=(b"x",))
    stage.ask(peers.leader(), change)
    peers.until_equal()
    for name in peers.names:
        stage.ask(name, TakeSnapshotNow())
    peers.power_all()
    assert stage.ask(peers.leader(), change) == (b"1",)
    assert peers.until_equal() == [b"x"]


# --- who takes part
def test_made_live_5_1_who_has_forgotten_its_promises_is_no_acceptor_until_it_is_made_one(stage: Simulated) -> None:
    peers = Peers(stage)
    peers.do(b"x")
    lost = other_than(peers, peers.leader())
    lose_disk(stage, lost)
    peers.do(b"y")
    stage.start(lost)
    assert peers.until_equal() == [b"x", b"y"]
    assert stage.logged("learns_only", lost)
    third = next(name for name in peers.names if name not in (lost, peers.leader()))
    stage.kill(third, stay=True)
    with pytest.raises((Unknown, Unavailable, NotLeader)):
        peers.do(b"z")  # two are there, and one of them promises nothing
    stage.start(third)

    assert reconfigure(peers, *peers.names) == tuple(peers.names)

    stage.kill(third, stay=True)
    peers.do(b"!")
    assert peers.items(lost)[-1] == peers.items(peers.leader())[-1] or peers.leader() == lost


def test_acceptors_that_are_not_needed_any_more_may_go(stage: Simulated) -> None:
    peers = Peers(stage, 5)
    peers.do(b"x")
    stay = [peers.leader(), *[name for name in peers.names if name != peers.leader()][:2]]

    assert set(reconfigure(peers, *stay)) == set(stay)

    for name in peers.names:
        if name not in stay:
            stage.kill(name, stay=True)
    stage.kill(stay[2], stay=True)
    assert peers.do(b"y") == b"2"


def test_only_a_node_that_is_there_is_made_an_acceptor(peers: Peers) -> None:
    peers.do(b"x")
    with pytest.raises(Refused, match="kv/9 is not an acceptor of this topology"):
        reconfigure(peers, "kv/0", "kv/9")


def reconfigure(peers: Peers, *names: str) -> tuple[str, ...]:
    """Have these as acceptors."""
    return peers.stage.ask(peers.leader(), Reconfigure(acceptors=names), 10.0)


def test_a_quorum_of_phase_2_may_be_small_if_that_of_phase_1_is_large(stage: Simulated) -> None:
    peers = Peers(stage, phase1=3, phase2=1)
    peers.do(b"x")
    leader = peers.leader()
    for name in [name for name in peers.names if name != leader]:
        stage.kill(name, stay=True)
    assert peers.do(b"y") == b"2"
    for name in peers.names:
        if name != leader:
            stage.start(name)
    assert peers.until_equal() == [b"x", b"y"]


# --- roles as nodes of their own
def apart(stage: Simulated, acceptors: int = 3) -> Peers:
    """Two replicas with that many acceptors."""
    names = [f"acceptor/{index}" for index in range(acceptors)]
    replicas = ["kv/0", "kv/1"]
    for name in names:
        stage.add(name, AcceptorAlone, acceptors=[each for each in names if each != name], peers=replicas)
    return Apart(stage, 2, acceptors=names)


class Apart(Peers):
    """The replicas, and a user of theirs."""

    kind = Replica


def test_acceptors_alone_forget_what_the_replicas_keep(stage: Simulated) -> None:
    peers = apart(stage)
    for _ in range(20):
        peers.do(b"x")
    stage.run(1.0)

    for name in ("acceptor/0", "acceptor/1", "acceptor/2"):
        slots = stage.actor(name).core.slots
        assert slots.collected >= 18
        assert len(slots.after(0)) <= 3


def test_a_store_goes_on_without_a_replica_and_an_acceptor_and_all_come_back(stage: Simulated) -> None:
    peers = apart(stage)
    peers.do(b"x")
    stage.kill(peers.leader(), stay=True)
    stage.kill("acceptor/1", stay=True)
    assert peers.do(b"y") == b"2"
    for name in ("kv/0", "kv/1", "acceptor/1"):
        if name not in peers.here():
            stage.start(name)
    stage.run(1.0)

    for name in (*peers.names, "acceptor/0", "acceptor/1", "acceptor/2"):
        stage.power(name)
    stage.run(1.0)

    assert peers.do(b"z") == b"3"
    assert peers.until_equal() == [b"x", b"y", b"z"]
