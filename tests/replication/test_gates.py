"""What a member keeps from its core and its clients: other lineages, votes that it cannot keep, and endless waits."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.paxos import messages as paxos
from nodes.paxos.ballots import Ballot
from nodes.raft import messages as raft
from tests.nodes.paxos.peers import Peers as PaxosPeers
from tests.nodes.raft.ledger import Ledger
from tests.nodes.raft.peers import Peers
from zactor.errors import Overloaded, Refused
from zactor.replication.log.logfiles import LogFiles
from zactor.replication.messages import (
    EndSession,
    NotLeader,
    OpenSession,
    Query,
    Recover,
    Renew,
    Rewind,
    Submit,
    Unavailable,
    Watch,
)
from zactor.replication.requests import reads
from zactor.replication.requests.session_records import SKIPPED
from zactor.testing import Stage
from zactor.testing.faults import Simulated

SLOW = {"heartbeat": "200ms", "election_timeout": "600ms"}
FAR = 10**6
"""A count of commands that no test reaches."""


@pytest.fixture(params=[Peers, PaxosPeers], ids=["raft", "paxos"])
def peers(virtual: Stage, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Peers:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)
    found = request.param(virtual, **SLOW)
    found.do(b"a")
    return found


def follower_of(peers: Peers) -> str:
    return next(name for name in peers.names if name != peers.leader())


def test_no_message_of_another_lineage_reaches_a_core(peers: Peers) -> None:
    stranger = peers.stage.probe()
    leader = peers.leader()
    before = peers.term(leader)
    later: dict[str, Any] = {"term": 99} if type(peers) is Peers else {"ballot": Ballot(99, "x")}
    messages: Any = raft if type(peers) is Peers else paxos
    committed = {"commit_index" if type(peers) is Peers else "chosen": 0}

    stranger.tell(leader, messages.Heartbeat(round=1, lineage=(7,), **later, **committed))
    chunk = messages.SnapshotChunk(number=1, offset=0, size=9, data=b"x", lineage=(7,), **later)
    for request in (messages.ReadIndex(lineage=(7,)), chunk):
        with pytest.raises(NotLeader, match="not in the same group"):
            stranger.ask(leader, request)

    assert (peers.term(leader), peers.peer(leader).is_serving) == (before, True)


def test_a_follower_takes_no_request_that_needs_the_leader_and_nobody_recovers_a_group_that_works(peers: Peers) -> None:
    follower = follower_of(peers)
    is_raft = type(peers) is Peers
    requests = [
        OpenSession(),
        Renew(session=1),
        EndSession(session=1),
        Submit(session=1, sequence=1, acknowledged_below=1, bodies=(b"a",)),
        Rewind(given=1),
        raft.ReadIndex() if is_raft else paxos.ReadIndex(),
        raft.SnapshotChunk(term=0, number=1, offset=0, size=9, data=b"x")
        if is_raft
        else paxos.SnapshotChunk(ballot=Ballot(0, ""), number=1, offset=0, size=9, data=b"x"),
    ]

    for request in requests:
        with pytest.raises(NotLeader) as refusal:
            peers.stage.ask(follower, request)
        assert refusal.value.detail == peers.leader()
    for name, because in ((peers.leader(), "it is the leader"), (follower, "also has a copy of the log")):
        with pytest.raises(Refused, match=because):
            peers.stage.ask(name, Recover(), 10.0)


def test_waiting_reads_are_bounded_in_number_and_in_time(peers: Peers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reads, "WAITING_MAX", 2)
    monkeypatch.setattr(reads, "WAIT_NS", 10**9)
    stage = peers.stage
    follower = follower_of(peers)
    query = stage.start_ask(follower, Query(body=b"", level="session", at_least=FAR))
    watch = stage.start_ask(follower, Watch(body=b"0", at_least=FAR, wait_ns=10**9))

    for request in (Query(body=b""), Watch(body=b"0")):
        with pytest.raises(Overloaded):
            stage.ask(follower, request)
    stage.run(0.9)
    assert not query.done
    assert not watch.done
    for answer in (query, watch):
        with pytest.raises(Unavailable):
            answer.result()
    assert stage.ask(follower, Query(body=b""))


def test_a_rewind_is_answered_when_the_counts_are_above_all_that_were_given(peers: Peers) -> None:
    leader = peers.leader()
    given = 1 << 52  # above any time of day in microseconds

    peers.stage.ask(leader, Rewind(given=given))

    assert peers.peer(leader).applied == given + SKIPPED
    peers.do(b"b")
    assert peers.until_equal() == [b"a", b"b"]
    assert {peers.peer(name).applied for name in peers.names} == {given + SKIPPED + 1}


@pytest.mark.parametrize("kind", [Peers, PaxosPeers], ids=["raft", "paxos"])
def test_a_member_with_a_full_disk_neither_stands_nor_votes(
    simulated: Simulated, monkeypatch: pytest.MonkeyPatch, kind: type[Peers]
) -> None:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)
    monkeypatch.setattr(LogFiles, "ahead", 0)
    peers = kind(simulated, **SLOW)
    peers.do(b"a")
    peers.until_equal()
    full = follower_of(peers)
    before = peers.term(full)
    simulated.sim.machines[full].limit(0)
    peers.do(b"b")
    simulated.until(lambda: peers.peer(full).saving.is_full)

    simulated.kill(peers.leader(), stay=True)
    simulated.run(3.0)

    assert (peers.term(full), peers.leaders()) == (before, [])
    assert not simulated.logged("became_pre_candidate" if kind is Peers else "became_scout", full)
    simulated.sim.machines[full].limit(None)
    assert peers.look() == (b"a", b"b")
