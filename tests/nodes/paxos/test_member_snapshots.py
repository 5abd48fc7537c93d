"""Which slots a member's snapshots replace, and when a snapshot is loaded or sent again."""

from __future__ import annotations

import pytest

from nodes.paxos.actor import AcceptorAlone, LearnerReplica
from nodes.paxos.ballots import Ballot
from nodes.paxos.messages import AcceptSlots, BallotPreempted, Heartbeat, SnapshotChunk, Status, TakeSnapshotNow
from tests.nodes.paxos.lone_member import PATIENT, no_ops, tell
from tests.nodes.paxos.scripted import MEMBER, ScriptedPeer, among_scripted, leading
from tests.nodes.paxos.test_counting import HIGH, LOW
from zactor.errors import Refused
from zactor.replication.messages import NotLeader, OpenSession, Recover
from zactor.testing.faults import Simulated
from zactor.testing.stage import Stage


@pytest.mark.parametrize(("values", "less", "first_slot"), [(0, 0, 3), (1, 1, 3), (1, 0, 2), (9, 0, 1)])
def test_a_snapshot_leaves_the_values_that_just_exceed_keep_bytes(
    virtual: Stage, values: int, less: int, first_slot: int
) -> None:
    leader, *_ = leading(virtual)
    for _ in range(3):
        virtual.ask(MEMBER, OpenSession())
    leader.keep_bytes = values * len(leader.core.slots.get(3).value) - less

    assert (virtual.ask(MEMBER, TakeSnapshotNow()), virtual.ask(MEMBER, Status()).first_slot) == (3, first_slot)


@pytest.mark.parametrize(("chosen", "is_installed"), [(1, True), (2, False)])
def test_a_snapshot_is_loaded_only_if_it_is_whole_of_a_live_ballot_and_brings_news(
    simulated: Stage, chosen: int, is_installed: bool
) -> None:
    simulated.add("donor", "paxos.peer", peers=[], machine="kv.store")
    member, *_ = among_scripted(simulated, **PATIENT)
    simulated.until(lambda: bool(simulated.logged("serving", "donor")))
    for message in (OpenSession(), OpenSession(), TakeSnapshotNow()):
        simulated.ask("donor", message)
    content = bytes(simulated.sim.machines["donor"].files["donor", "snapshot.2"])
    tell(simulated, no_ops(3, chosen, HIGH))

    def send(ballot: Ballot, number: int, data: bytes) -> int:
        return simulated.ask(MEMBER, SnapshotChunk(ballot=ballot, number=number, offset=0, size=len(data), data=data))

    with pytest.raises(NotLeader):
        send(LOW, 2, content)
    with pytest.raises(Refused, match="the received snapshot cannot be used"):
        send(HIGH, 1, content[:-1])
    assert send(HIGH, 2, content) == len(content)

    assert (member.core.slots.collected, member.applied_index, member.core.slots.last) == (2 * is_installed, 2, 3)
    assert (MEMBER, "snapshot.taken") not in simulated.sim.machines[MEMBER].files


def test_a_learner_keeps_the_slots_that_are_not_covered_and_cannot_go_on_alone(virtual: Stage) -> None:
    for name in ("acceptor", "proposer"):
        virtual.add(name, ScriptedPeer, member=MEMBER)
    virtual.add(MEMBER, LearnerReplica, acceptors=["acceptor"], peers=["proposer"], machine="kv.store", keep_bytes=-1)
    virtual.until(lambda: bool(virtual.logged("log_recovered")))
    tell(virtual, no_ops(3, chosen=3), Heartbeat(ballot=LOW, chosen=3, round=1, covered=1))

    assert (virtual.ask(MEMBER, TakeSnapshotNow()), virtual.ask(MEMBER, Status()).first_slot) == (3, 2)
    assert [virtual.actor(MEMBER).may_accept(name) for name in (MEMBER, "proposer", "acceptor")] == [False, False, True]
    assert virtual.actor(MEMBER).regrouping.voters == {"acceptor"}
    with pytest.raises(Refused, match="kv/0 is a learner, and a learner cannot become the leader"):
        virtual.ask(MEMBER, Recover())


def test_a_mere_acceptor_applies_nothing_and_its_snapshot_replaces_only_covered_slots(simulated: Simulated) -> None:
    simulated.add("proposer", ScriptedPeer, member=MEMBER)
    simulated.add(MEMBER, AcceptorAlone, acceptors=[], peers=["proposer"], **PATIENT)
    simulated.until(lambda: bool(simulated.logged("log_recovered")))
    values = AcceptSlots(ballot=LOW, first_slot=1, values=(b"no batch",) * 3, chosen=3)
    tell(simulated, values, Heartbeat(ballot=LOW, chosen=3, round=1, covered=2))
    assert (simulated.ask(MEMBER, TakeSnapshotNow()), simulated.actor(MEMBER).applied_index) == (2, 0)

    simulated.kill(MEMBER)
    simulated.run(1.0)

    status = simulated.ask(MEMBER, Status())
    assert (status.ballot, status.first_slot, status.last_slot) == (LOW, 3, 3)
    assert simulated.actor(MEMBER).regrouping.voters == {MEMBER}


@pytest.mark.costly
def test_a_mere_acceptor_that_has_skipped_covered_slots_starts_again_after_a_crash_in_its_snapshot(
    simulated: Simulated,
) -> None:
    simulated.add("proposer", ScriptedPeer, member=MEMBER)
    simulated.add(MEMBER, AcceptorAlone, acceptors=[], peers=["proposer"], **PATIENT)
    simulated.until(lambda: bool(simulated.logged("log_recovered")))
    third = AcceptSlots(ballot=LOW, first_slot=3, values=(b"no batch",), chosen=3)
    tell(simulated, Heartbeat(ballot=LOW, chosen=2, round=1, covered=2), third)
    simulated.until(lambda: simulated.actor(MEMBER).core.slots.chosen == 3)
    disk = simulated.sim.machines[MEMBER]
    simulated.tell(MEMBER, TakeSnapshotNow())
    simulated.until(lambda: (MEMBER, "snapshot.tmp") in disk.files)

    simulated.kill(MEMBER)
    simulated.run(1.0)

    assert simulated.logged("snapshot_taken") == []
    status = simulated.ask(MEMBER, Status())
    assert (status.ballot, status.last_slot) == (LOW, 3)


@pytest.mark.parametrize("is_deposed", [False, True])
def test_a_snapshot_that_is_refused_is_sent_again_but_only_by_a_leader(virtual: Stage, is_deposed: bool) -> None:
    leader, peer, _ = leading(virtual, keep_bytes=-1)
    for message in (OpenSession(), TakeSnapshotNow()):
        virtual.ask(MEMBER, message)
    if is_deposed:
        peer.before_answer = [BallotPreempted(promised=HIGH)]
    else:
        peer.known = None
    peer.claims = {"arrived": 0}

    virtual.until(lambda: len(virtual.logged("snapshot_not_sent")) == 2 - is_deposed, within=0.3)

    assert ("is no longer the leader" in virtual.logged("snapshot_not_sent")[0]["because"]) == is_deposed
    assert (virtual.actor(MEMBER) is leader, virtual.logged("handler_failed")) == (True, [])
