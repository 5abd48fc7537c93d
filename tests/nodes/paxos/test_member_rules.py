"""A member as an actor: what it reports, what it sends by which lane, and which slots its snapshots replace."""

from __future__ import annotations

import pytest

from nodes.paxos.actor import AcceptorAlone, LearnerReplica
from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import ALPHA
from nodes.paxos.messages import (
    NO_OP,
    AcceptSlots,
    BallotPreempted,
    BulkSlots,
    Heartbeat,
    Hello,
    PrepareSlots,
    Reconfigure,
    Resigned,
    SnapshotChunk,
    Status,
    TakeSnapshotNow,
)
from tests.nodes.paxos.scripted import BEAT_S, MEMBER, ScriptedPeer, among_scripted, leading
from tests.nodes.paxos.test_counting import HIGH, LOW
from zactor.actor import LinkChanged
from zactor.errors import Refused
from zactor.message import encode
from zactor.replication.batches import BULK_SIZE
from zactor.replication.identity import PeerIdentity
from zactor.replication.log_pages import ReadLog
from zactor.replication.messages import NotLeader, OpenSession, Recover
from zactor.replication.saving import Full
from zactor.sim.world import Knobs
from zactor.testing.faults import Simulated
from zactor.testing.stage import Stage

PATIENT = {"heartbeat": "1s", "election_timeout": "9s"}


def tell(stage: Stage, *messages: object) -> None:
    for message in messages:
        stage.tell(MEMBER, message)
        stage.run(0.02)


def no_ops(count: int, chosen: int, ballot: Ballot = LOW) -> AcceptSlots:
    return AcceptSlots(ballot=ballot, first_slot=1, values=(NO_OP,) * count, chosen=chosen)


def test_a_member_reports_its_slots_and_warns_of_a_leader_that_lacks_them(virtual: Stage) -> None:
    member, *_ = among_scripted(virtual, **PATIENT)
    tell(virtual, no_ops(3, chosen=2))
    status = virtual.ask(MEMBER, Status())
    assert (status.ballot, status.chosen, status.first_slot, status.last_slot, status.trouble) == (LOW, 2, 1, 3, "")
    assert (member.status(), member.progress) == ("acceptor, ballot 1 of p1, chosen 2, 0 commands", (3, 1))
    assert virtual.ask(MEMBER, ReadLog()).outline.quorums_until == 2 + ALPHA
    assert [virtual.logged(event) for event in ("journal_cut", "journal_damaged", "learns_only")] == [[], [], []]
    assert (member.early_warnings(frozenset()), member.order(NO_OP)) == ({}, None)

    tell(virtual, Heartbeat(ballot=HIGH, chosen=0, round=1, first_free=1))

    trouble = virtual.ask(MEMBER, Status()).trouble
    assert trouble.startswith("answered writes are lost: it has the chosen slots 1 to 2")
    assert member.early_warnings(frozenset()) == {"writes_lost": trouble}
    assert "[error] writes_lost" in virtual.story(whole=True)


@pytest.mark.parametrize(
    ("more", "promised", "last"), [({}, LOW, 1), ({"round": 1}, LOW, 0), ({"round": 1, "lineage": (1,)}, None, 0)]
)
def test_the_bulk_lane_carries_values_and_reminders_of_the_own_lineage(
    virtual: Stage, more: dict, promised: Ballot | None, last: int
) -> None:
    member, *_ = among_scripted(virtual, **PATIENT)
    slots = member.core.slots
    before = slots.promised
    assert member.status() == "acceptor, ballot 0 of nobody, chosen 0, 0 commands"

    tell(virtual, BulkSlots(ballot=LOW, first_slot=1, chosen=1, values=encode((NO_OP,)), **more))

    assert (slots.promised, slots.last, slots.chosen) == (promised or before, last, last)


def test_a_leader_sends_large_values_and_their_reminders_by_the_bulk_lane(virtual: Stage) -> None:
    leader, peer, _ = leading(virtual)

    for value in (NO_OP, bytes(BULK_SIZE)):
        leader.core.propose(value)
        virtual.run(BEAT_S)

    small, large, reminder, *_ = [each for each in peer.heard if isinstance(each, AcceptSlots | BulkSlots)]
    assert (type(small), large.first_slot, large.chosen, large.round) == (AcceptSlots, 2, 1, 0)
    assert (large.values, reminder.values, reminder.round > 0) == (encode((bytes(BULK_SIZE),)), encode(()), True)


@pytest.mark.parametrize(("is_peer_full", "count"), [(False, 1), (True, 0)])
def test_a_leader_makes_way_only_if_the_others_with_free_space_can_elect(
    virtual: Stage, is_peer_full: bool, count: int
) -> None:
    leader, peer, _ = leading(virtual)
    if is_peer_full:
        virtual.tell("kv/2", Full())  # which repeats it to the leader
    virtual.run(0.01)

    leader.let_another_lead()
    virtual.run(BEAT_S)

    assert [type(each) for each in peer.heard].count(Resigned) == count
    assert (leader.can_commit_without(["kv/1"]), leader.can_commit_without(["kv/1", "kv/2"])) == (True, False)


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


# --- starts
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
