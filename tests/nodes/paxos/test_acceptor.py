"""The acceptor and learner of Multi-Paxos at each boundary of their rules, and the acceptors of each slot."""

from __future__ import annotations

from random import Random

import pytest

from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import ALPHA, Config, Configs, encode_quorums
from nodes.paxos.core import MultiPaxos, PaxosSettings
from nodes.paxos.messages import (
    NO_OP,
    AcceptSlots,
    BallotPreempted,
    Heartbeat,
    PrepareSlots,
    PValue,
    Resigned,
    SlotsAccepted,
)
from nodes.paxos.quorums import flexible
from nodes.paxos.slots import Slots
from tests.nodes.paxos.test_counting import HIGH, LOW, NAMES, NOW_NS, peer, promise_of, stand, sync

HIGHER = Ballot(9, "p0")
TIMEOUT_NS = PaxosSettings().election_timeout_ns
OLD, NEW, NEWEST = flexible(NAMES[:3]), flexible(NAMES[1:4]), flexible(NAMES[2:])


def in_role(**roles: bool) -> MultiPaxos:
    return MultiPaxos("p2", "p2", NAMES[:3], Configs([Config(1, OLD)]), Slots(), PaxosSettings(), Random(0), 0, **roles)


def accept(first_slot: int, *values: bytes, ballot: Ballot = HIGH, chosen: int = 0) -> AcceptSlots:
    return AcceptSlots(ballot=ballot, first_slot=first_slot, values=values, chosen=chosen)


def beat(chosen: int = 0, covered: int = 0) -> Heartbeat:
    return Heartbeat(ballot=HIGH, round=1, chosen=chosen, covered=covered)


@pytest.mark.parametrize(
    ("leader", "silent_ns", "promises"), [("p1", TIMEOUT_NS - 1, False), ("p1", TIMEOUT_NS, True), ("p0", 0, True)]
)
def test_a_live_leader_shuts_out_the_scouts_of_others_for_a_timeout(
    leader: str, silent_ns: int, promises: bool
) -> None:
    acceptor = peer("p2")
    acceptor.receive(leader, beat(), NOW_NS - silent_ns)

    assert bool(promise_of(acceptor, PrepareSlots(ballot=HIGHER, first_slot=1))) == promises


def test_a_late_prepare_of_the_leader_does_not_end_its_lead() -> None:
    acceptor = peer("p2")
    acceptor.receive("p0", beat(), NOW_NS)

    assert promise_of(acceptor, PrepareSlots(ballot=HIGH, first_slot=1)) == []
    assert acceptor.leader == "p0"


def test_a_scout_refuses_a_ballot_below_its_own_and_gives_way_to_a_higher_one() -> None:
    scout = peer("p2")
    ballot = stand(scout).ballot

    scout.receive("p0", PrepareSlots(ballot=Ballot(ballot.number, "p0"), first_slot=1), NOW_NS)
    assert scout.ready().send_now == [("p0", BallotPreempted(promised=ballot))]
    assert promise_of(scout, PrepareSlots(ballot=HIGHER, first_slot=1))
    assert scout.role == "acceptor"


def test_a_scout_gives_up_only_for_a_higher_ballot_and_then_outbids_it() -> None:
    scout = peer("p0")
    ballot = stand(scout).ballot

    scout.receive("p1", BallotPreempted(promised=ballot), NOW_NS)
    assert scout.role == "scout"
    scout.receive("p1", BallotPreempted(promised=HIGHER), NOW_NS)
    assert scout.role == "acceptor"
    assert stand(scout).ballot > HIGHER


def test_a_scout_that_is_not_answered_promises_nothing_and_uses_no_ballot_twice() -> None:
    scout = peer("p0")

    assert stand(scout).ballot < stand(scout).ballot
    assert (scout.slots.promised, scout.ready().save) == (HIGH, None)


def test_a_mere_learner_neither_promises_nor_acknowledges_nor_stands() -> None:
    learner = in_role(is_acceptor=False, is_proposer=False)

    learner.receive("p1", PrepareSlots(ballot=LOW, first_slot=1), 0)
    learner.receive("p1", accept(1, b"x", chosen=1), 0)
    learner.tick(learner.deadline_ns)

    ready = learner.ready()
    assert (ready.send_now, ready.send_after, ready.chosen) == ([], [], (PValue(1, HIGH, b"x"),))


def test_values_behind_a_gap_are_acknowledged_and_learnt_only_when_it_is_closed() -> None:
    acceptor = peer("p2", [b"old"])

    for message, slot in ((accept(2, b"b", chosen=2), 0), (accept(1, b"a", chosen=2), 2)):
        acceptor.receive("p1", message, NOW_NS)
        ready = acceptor.ready()
        assert ready.send_after == [("p1", SlotsAccepted(ballot=HIGH, acceptor="p2", slot=slot))]
        assert [each.value for each in ready.chosen] == [b"a", b"b"][:slot]


def test_a_heartbeat_of_a_higher_ballot_is_saved_as_a_promise() -> None:
    acceptor = in_role()

    acceptor.receive("p1", beat(), 0)

    assert acceptor.ready().save.promised == HIGH
    assert not acceptor.hear_snapshot("p0", LOW, 0)
    assert acceptor.hear_snapshot("p1", HIGH, 0)


@pytest.mark.parametrize(("is_replica", "kept"), [(True, 1), (False, 0)])
def test_only_a_replica_keeps_chosen_slots_and_only_after_the_sync(is_replica: bool, kept: int) -> None:
    member = in_role(is_replica=is_replica)
    member.receive("p1", accept(1, b"a", b"b", chosen=1), 0)
    save = member.ready().save
    member.receive("p1", beat(chosen=2), 0)
    member.ready()
    assert (member.kept, member.durable_slot, member.is_outrun) == (0, 0, True)

    member.persisted(save.number)

    assert (save.chosen, member.kept, member.durable_slot, member.is_outrun) == (kept, kept, 2, False)
    member.receive("p1", accept(3, b"c", chosen=3), 0)
    assert member.is_outrun


@pytest.mark.parametrize(("is_replica", "left"), [(True, 3), (False, 2)])
def test_only_an_acceptor_without_a_machine_forgets_the_covered_slots(is_replica: bool, left: int) -> None:
    member = in_role(is_replica=is_replica)
    member.receive("p1", accept(1, b"a", b"b", b"c"), 0)
    sync(member)

    member.receive("p1", beat(chosen=2, covered=1), 0)
    member.receive("p1", beat(chosen=2, covered=0), 0)

    assert (len(member.slots.after(0)), member.covered) == (left, 1)


def test_only_the_leader_can_resign_and_its_values_count_without_putting_the_election_off() -> None:
    acceptor = peer("p2")
    acceptor.receive("p1", beat(), NOW_NS)
    acceptor.receive("p0", Resigned(ballot=HIGH), NOW_NS)
    assert acceptor.leader == "p1"

    acceptor.receive("p1", Resigned(ballot=HIGH), NOW_NS)
    acceptor.receive("p1", accept(1, b"x"), NOW_NS + TIMEOUT_NS - 1)

    assert (acceptor.leader, acceptor.slots.arrived) == ("", 1)
    assert acceptor.deadline_ns < NOW_NS + TIMEOUT_NS
    acceptor.receive("p1", beat(), NOW_NS + TIMEOUT_NS)
    assert acceptor.leader == "p1"


def test_a_survivor_keeps_its_values_up_to_the_first_gap_and_no_later_one() -> None:
    survivor = peer("p2", [b"a"])
    survivor.receive("p1", accept(2, b"b"), NOW_NS)
    survivor.receive("p1", accept(4, b"d"), NOW_NS)

    survivor.choose_all()
    survivor.stand_alone()

    assert [each.value for each in survivor.ready().chosen] == [b"a", b"b", NO_OP, NO_OP, NO_OP]
    assert survivor.quorums == flexible(["p2"])


# --- slots
def test_a_higher_promise_voids_what_has_arrived_but_keeps_what_is_chosen() -> None:
    slots = Slots()
    slots.accept(LOW, 1, [b"a", b"b", b"c"])
    slots.learn(LOW, 2)
    slots.learn(LOW, 1)
    slots.learn(HIGH, 3)
    slots.take_unsaved()

    slots.promise(HIGH)
    assert (slots.chosen, slots.arrived, slots.last) == (2, 2, 3)
    slots.accept(HIGH, 2, [b"b"])
    assert (slots.take_unsaved(), slots.last) == ((), 3)


def test_a_snapshot_removes_its_own_slots_and_no_later_value() -> None:
    slots = Slots(HIGH, accepted=[PValue(slot, HIGH, b"x") for slot in (2, 3, 5)])

    slots.install(2)
    slots.install(1)

    assert [each.slot for each in slots.after(0)] == [3, 5]
    assert (slots.collected, slots.chosen, slots.arrived, slots.last) == (2, 2, 3, 5)


# --- the acceptors of a slot
def two_changes() -> Configs:
    configs = Configs([Config(1, OLD)])
    for slot, value in ((1, b"command"), (2, encode_quorums(NEW)), (40, encode_quorums(NEWEST))) * 2:
        configs.learn(slot, value)
    return configs


def test_acceptors_choose_from_alpha_slots_after_their_own_and_are_learnt_once() -> None:
    configs = two_changes()

    assert configs.known == (Config(1, OLD), Config(2 + ALPHA, NEW), Config(40 + ALPHA, NEWEST))
    assert [configs.at(slot) for slot in (1 + ALPHA, 2 + ALPHA)] == [OLD, NEW]
    assert [configs.last_slot(slot) for slot in (1 + ALPHA, 2 + ALPHA, 40 + ALPHA)] == [1 + ALPHA, 39 + ALPHA, None]


def test_acceptors_that_are_named_in_the_very_next_slot_count_too() -> None:
    configs = two_changes()

    configs.learn(41, encode_quorums(OLD))

    assert [configs.at(slot) for slot in (40 + ALPHA, 41 + ALPHA)] == [NEWEST, OLD]


@pytest.mark.parametrize(
    ("slot", "expected"),
    [(1, [OLD]), (2, [OLD, NEW]), (ALPHA, [OLD, NEW]), (ALPHA + 1, [NEW]), (39, [NEW]), (40, [NEW, NEWEST])],
)
def test_a_snapshot_has_the_acceptors_that_it_has_chosen_and_that_later_slots_need(slot: int, expected: list) -> None:
    assert [each.quorums for each in two_changes().as_of(slot)] == expected


def test_the_acceptors_of_a_snapshot_replace_the_known_ones() -> None:
    member = in_role()

    member.install(50, [Config(20, NEW)])

    assert (member.quorums, member.kept, member.ready().chosen) == (NEW, 50, ())


def test_a_promise_is_split_only_where_a_message_is_full() -> None:
    parts = promise_of(peer("p2", [b"too large", b"aa", b"bb", b"c"]), PrepareSlots(ballot=HIGHER, first_slot=1))

    assert [[each.slot for each in part.accepted] for part in parts] == [[1], [2, 3], [4]]
