"""How a member begins: in a new group, as a learner, after a lost end, as a leader, and by a recovery."""

from __future__ import annotations

import pytest

from nodes.paxos.actor import LearnerReplica
from nodes.paxos.ballots import Ballot
from nodes.paxos.messages import Heartbeat, Hello, PrepareSlots, Reconfigure, Status, TakeSnapshotNow
from tests.nodes.paxos.lone_member import PATIENT, tell
from tests.nodes.paxos.scripted import MEMBER, ScriptedPeer, among_scripted, leading
from zactor.actor import LinkChanged
from zactor.replication.members.identity import PeerIdentity
from zactor.replication.messages import OpenSession, Recover
from zactor.sim.world import Knobs
from zactor.testing.faults import Simulated
from zactor.testing.stage import Stage


@pytest.mark.parametrize(("is_founder", "role"), [(True, "acceptor"), (False, "proposer")])
def test_a_member_takes_the_first_acceptors_from_the_group_whatever_its_topology_says(
    virtual: Stage, is_founder: bool, role: str
) -> None:
    peers = [virtual.add(name, ScriptedPeer, member=MEMBER) for name in ("kv/1", "kv/2")]
    virtual.run(0.1)
    virtual.actor("kv/1").known = None
    virtual.add(MEMBER, "paxos.peer", peers=peers, machine="kv.store", **PATIENT)
    token = virtual.ask(MEMBER, Hello()).token

    virtual.actor("kv/2").known = PeerIdentity(7, {MEMBER: token if is_founder else 6, "kv/2": 7, "kv/9": 7})
    virtual.run(0.3)

    member = virtual.actor(MEMBER)
    assert (member.regrouping.voters, member.status().split(",")[0]) == ({MEMBER, "kv/2", "kv/9"}, role)
    assert bool(virtual.logged("learns_only")) != is_founder


def test_a_learner_joins_without_a_warning_also_if_its_links_change_while_it_waits(virtual: Stage) -> None:
    acceptor = virtual.add("acceptor", ScriptedPeer, member=MEMBER)
    virtual.run(0.1)
    virtual.actor(acceptor).known = None
    virtual.add(MEMBER, LearnerReplica, acceptors=[acceptor], peers=[], machine="kv.store")
    tell(virtual, LinkChanged(link="peers", targets=(), added=(), removed=()))

    virtual.actor(acceptor).known = PeerIdentity(7, {"acceptor": 7})
    virtual.run(3.0)

    assert (virtual.logged("learns_only"), virtual.logged("handler_failed")) == ([], [])
    assert "no proposer among its peers runs" in virtual.ask(MEMBER, Status()).trouble


def test_after_a_lost_end_a_member_knows_its_acceptors_and_accepts_but_promises_nothing(simulated: Simulated) -> None:
    _, *peers = leading(simulated)
    for message in (Reconfigure(acceptors=(MEMBER, "kv/1")), TakeSnapshotNow()):
        simulated.ask(MEMBER, message)
    journal = simulated.sim.machines[MEMBER].files[MEMBER, "journal.2"]
    size = len(journal.rstrip(b"\0"))
    simulated.ask(MEMBER, OpenSession())
    simulated.kill(MEMBER)
    del journal[size + 10 :]
    for peer in peers:
        peer.known = None
    simulated.run(1.0)
    assert simulated.ask(MEMBER, Status()).ballot == Ballot(3, "")
    member = simulated.actor(MEMBER)
    assert (member.regrouping.voters, len(simulated.logged("journal_damaged"))) == ({MEMBER, "kv/1"}, 1)

    tell(
        simulated,
        Heartbeat(ballot=Ballot(8, "p"), chosen=0, round=1),
        PrepareSlots(ballot=Ballot(9, "p"), first_slot=99),
    )

    assert member.core.slots.promised == Ballot(8, "p")


def test_the_timeouts_of_a_new_leader_count_from_the_end_of_its_slow_sync() -> None:
    with Simulated(1, knobs=Knobs(sync_ns=300_000_000)) as stage:
        leader, *_ = among_scripted(stage, **PATIENT)
        stage.until(lambda: leader.is_serving)

        assert leader.core.deadline_ns - leader.now_ns() > 900_000_000


def test_a_recovery_waits_for_a_snapshot_that_it_has_caused(virtual: Stage) -> None:
    member, *_ = among_scripted(virtual, snapshot_bytes=1, **PATIENT)

    virtual.ask(MEMBER, Recover())

    assert (member.regrouping.voters, member.core.slots.collected) == ({MEMBER}, 1)
