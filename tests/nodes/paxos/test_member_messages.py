"""What a member reports, what it sends by which lane, and when a leader makes way."""

from __future__ import annotations

import pytest

from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import ALPHA
from nodes.paxos.messages import NO_OP, AcceptSlots, BulkSlots, Heartbeat, Resigned, Status
from tests.nodes.paxos.lone_member import PATIENT, no_ops, tell
from tests.nodes.paxos.scripted import BEAT_S, MEMBER, among_scripted, leading
from tests.nodes.paxos.test_counting import HIGH, LOW
from zactor.message import encode
from zactor.replication.log.log_pages import ReadLog
from zactor.replication.log.saving import Full
from zactor.replication.requests.batches import BULK_SIZE
from zactor.testing.stage import Stage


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
