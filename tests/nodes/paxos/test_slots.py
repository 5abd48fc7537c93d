"""Many slots under one ballot, by the sections of "Paxos Made Simple" (MS)."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

import pytest

from nodes.paxos.ballots import Ballot
from nodes.paxos.configs import ALPHA, Config, Configs
from nodes.paxos.core import MultiPaxos, PaxosSettings, Sent
from nodes.paxos.messages import (
    NO_OP,
    AcceptSlots,
    BallotPreempted,
    Heartbeat,
    PrepareSlots,
    PromiseSlots,
    PValue,
    SlotsAccepted,
)
from nodes.paxos.quorums import flexible
from nodes.paxos.slots import Slots
from tests.nodes.paxos.group import MS, Group, all_agree, applied, followers, happened, isolate

NAMES = ("p0", "p1", "p2")
LOW, HIGH = Ballot(1, "p1"), Ballot(2, "p2")
LATER_NS = 10**9


def acceptor(accepted: Sequence[PValue] = (), promised: Ballot = LOW, collected: int = 0) -> MultiPaxos:
    """p0, which nobody has told anything for long."""
    slots = Slots(promised, collected=collected, accepted=accepted)
    return MultiPaxos("p0", "p0", NAMES, Configs([Config(1, flexible(NAMES))]), slots, PaxosSettings(), Random(0), 0)


def after_save(paxos: MultiPaxos) -> tuple[list[Sent], list[Sent]]:
    """What it sends at once, and what when its save is durable."""
    ready = paxos.ready()
    assert ready.save is not None or not ready.send_after
    return ready.send_now, ready.send_after


# --- phase 1
def test_ms_2_2_a_promise_names_what_was_accepted_from_that_slot_on_and_waits_for_the_disk() -> None:
    a, b = PValue(1, LOW, b"a"), PValue(2, LOW, b"b")
    paxos = acceptor([a, b])

    paxos.receive("p2", PrepareSlots(ballot=HIGH, first_slot=2), LATER_NS)

    assert after_save(paxos) == ([], [("p2", PromiseSlots(ballot=HIGH, acceptor="p0", first_slot=2, accepted=(b,)))])


def test_ms_2_2_a_lower_ballot_is_refused_in_both_phases() -> None:
    paxos = acceptor(promised=HIGH)
    refusal = ("p1", BallotPreempted(promised=HIGH))

    paxos.receive("p1", PrepareSlots(ballot=LOW, first_slot=1), LATER_NS)
    paxos.receive("p1", AcceptSlots(ballot=LOW, first_slot=1, values=(b"x",), chosen=0), LATER_NS)

    assert after_save(paxos) == ([refusal, refusal], [])
    assert paxos.slots.last == 0


def test_ms_2_2_an_acceptance_waits_for_the_disk() -> None:
    paxos = acceptor()

    paxos.receive("p1", AcceptSlots(ballot=LOW, first_slot=1, values=(b"x", b"y"), chosen=0), LATER_NS)

    assert after_save(paxos) == ([], [("p1", SlotsAccepted(ballot=LOW, acceptor="p0", slot=2))])


def test_ms_2_2_of_several_values_for_a_slot_that_of_the_highest_ballot_is_proposed_again() -> None:
    paxos = acceptor([PValue(1, LOW, b"old")], promised=HIGH)
    paxos.tick(LATER_NS)
    assert paxos.scout is not None
    ballot = paxos.scout.ballot

    paxos.receive(
        "p2", PromiseSlots(ballot=ballot, acceptor="p2", first_slot=1, accepted=(PValue(1, HIGH, b"new"),)), LATER_NS
    )
    save = paxos.ready().save
    assert save is not None
    paxos.persisted(save.number)

    assert paxos.slots.get(1) == PValue(1, ballot, b"new")


def test_a_promise_in_parts_counts_when_all_have_come() -> None:
    paxos = acceptor()
    paxos.tick(LATER_NS)
    assert paxos.scout is not None
    ballot = paxos.scout.ballot
    parts = [
        PromiseSlots(
            ballot=ballot, acceptor="p2", first_slot=1, accepted=(PValue(part, LOW, b"x"),), part=part - 1, parts=2
        )
        for part in (1, 2)
    ]

    for part in (parts[0], parts[0]):
        paxos.receive("p2", part, LATER_NS)
    assert paxos.ready().save is None  # the own acceptor was not asked yet
    paxos.receive("p2", parts[1], LATER_NS)

    assert paxos.ready().save is not None


def test_who_lacks_what_an_acceptor_has_collected_is_promised_nothing() -> None:
    paxos = acceptor(collected=5)

    paxos.receive("p2", PrepareSlots(ballot=HIGH, first_slot=5), LATER_NS)
    assert after_save(paxos) == ([], [])
    paxos.receive("p2", PrepareSlots(ballot=HIGH, first_slot=6), LATER_NS)
    assert after_save(paxos)[1] == [("p2", PromiseSlots(ballot=HIGH, acceptor="p0", first_slot=6, accepted=()))]


def test_who_lacks_too_much_is_promised_nothing() -> None:
    paxos = acceptor([PValue(slot, LOW, bytes(1 << 20)) for slot in range(1, 40)])

    paxos.receive("p2", PrepareSlots(ballot=HIGH, first_slot=1), LATER_NS)
    assert after_save(paxos) == ([], [])
    paxos.receive("p2", PrepareSlots(ballot=HIGH, first_slot=30), LATER_NS)

    assert len(after_save(paxos)[1]) == 10  # in parts


def test_who_hears_a_leader_helps_nobody_to_take_its_place() -> None:
    paxos = acceptor()
    paxos.receive("p1", Heartbeat(ballot=LOW, chosen=0, round=1), LATER_NS)
    paxos.ready()

    paxos.receive("p2", PrepareSlots(ballot=HIGH, first_slot=1), LATER_NS + 100 * MS)
    assert after_save(paxos) == ([], [])
    paxos.receive("p2", PrepareSlots(ballot=HIGH, first_slot=1), LATER_NS + 300 * MS)
    assert after_save(paxos)[1] != []


# --- a stable leader
def test_ms_3_a_leader_does_phase_1_once_for_all_slots() -> None:
    group = Group()
    leader = group.leader()
    group.sent.clear()

    for number in range(100):
        group.propose(leader, b"%d" % number)
    group.run(100)

    assert [applied(group, name) for name in group.peers] == [[b"%d" % number for number in range(100)]] * 3
    assert not [message for _, _, message in group.sent if isinstance(message, PrepareSlots)]


def test_ms_3_a_value_takes_one_round_and_one_sync() -> None:
    group = Group()
    leader = group.leader()
    group.run(100)

    group.propose(leader, b"x")
    group.run(0.25)  # 50 µs there, 100 µs for the disk, 50 µs back

    assert applied(group, leader) == [b"x"]


def test_ms_3_a_slot_that_nobody_knows_of_is_filled_with_nothing() -> None:
    group = Group()
    leader = group.leader()
    group.run(100)
    group.propose(leader, b"a")
    group.run(50)
    delay_ns, group.delay_ns = group.delay_ns, lambda _source, _target: None
    group.propose(leader, b"lost")
    group.delay_ns = delay_ns
    group.propose(leader, b"c")
    group.run(0.2)
    group.kill(leader)

    following = group.leader()

    assert group.peers[following].applied == [b"a", NO_OP, b"c"]
    assert happened(group, "gap_filled")[0]["count"] == 1


def test_who_is_preempted_goes_on_in_a_higher_ballot() -> None:
    group = Group()
    leader = group.leader()
    group.run(100)
    other = followers(group, leader)[0]
    group.do(other, lambda core: core.slots.promise(Ballot(9, other)))  # by an attempt that came to nothing

    group.run(500)

    assert happened(group, "preempted")
    assert group.core(group.leader()).slots.promised.number > 9
    all_agree(group)


def test_who_was_cut_off_disturbs_nobody_when_it_is_back() -> None:
    group = Group()
    leader = group.leader()
    away = followers(group, leader)[0]
    isolate(group, away)
    group.run(5_000)
    ballot = group.core(leader).slots.promised
    group.cuts = set()
    group.run(1_000)

    assert group.leader() == leader
    assert group.core(away).slots.promised == ballot


def test_a_leader_that_no_quorum_answers_stops_leading() -> None:
    group = Group()
    leader = group.leader()
    isolate(group, leader)

    group.run(500)

    assert group.core(leader).leadership is None
    assert group.leader() != leader


def test_a_leader_that_starts_again_does_not_go_on_in_its_old_ballot() -> None:
    group = Group(1)
    before = group.core(group.leader()).slots.promised
    group.propose("p0", b"x")
    group.kill("p0")
    group.start("p0")
    group.leader()

    assert group.core("p0").slots.promised > before


# --- learners
def test_ms_2_3_who_missed_values_is_sent_them_again() -> None:
    group = Group()
    leader = group.leader()
    away = followers(group, leader)[0]
    isolate(group, away)
    for number in range(20):
        group.propose(leader, b"%d" % number)
    group.run(100)
    assert applied(group, away) == []

    group.cuts = set()
    group.run(200)

    assert applied(group, away) == applied(group, leader)


def test_who_lacks_what_is_collected_gets_a_snapshot() -> None:
    group = Group()
    leader = group.leader()
    away = followers(group, leader)[0]
    isolate(group, away)
    for number in range(20):
        group.propose(leader, b"%d" % number)
    group.run(100)
    group.collect(leader)
    group.cuts = set()
    group.run(500)

    assert group.installed == 1
    assert applied(group, away) == applied(group, leader)


def test_a_gap_that_a_snapshot_closes_makes_what_is_behind_it_count() -> None:
    paxos = acceptor()
    paxos.receive("p1", AcceptSlots(ballot=LOW, first_slot=3, values=(b"x",), chosen=0), LATER_NS)
    save = paxos.ready().save
    assert save is not None
    paxos.persisted(save.number)
    assert paxos.durable_slot == 0

    paxos.install(2)
    paxos.ready()

    assert paxos.durable_slot == 3


# --- reads
def test_a_read_is_answered_when_a_quorum_still_takes_it_for_the_leader() -> None:
    group = Group()
    leader = group.leader()
    group.propose(leader, b"x")
    group.run(50)

    group.do(leader, lambda core: core.read_barrier(7))
    assert group.peers[leader].answered == {}
    group.run(1)

    assert group.peers[leader].answered == {7: 1}


def test_a_read_at_a_leader_that_was_replaced_is_refused() -> None:
    group = Group()
    leader = group.leader()
    isolate(group, leader)

    group.do(leader, lambda core: core.read_barrier(7))
    group.run(1_000)

    assert (group.peers[leader].answered, group.peers[leader].refused) == ({}, [7])


# --- other acceptors
def acceptors(group: Group, name: str) -> tuple[str, ...]:
    return group.core(name).quorums.acceptors


def test_ms_3_the_log_says_who_the_acceptors_are() -> None:
    group = Group(5, quorums=flexible(NAMES))
    leader = group.leader()
    group.propose(leader, b"before")
    group.run(100)
    assert group.do(leader, lambda core: core.reconfigure(flexible(["p2", "p3", "p4"]))) == ""
    while group.propose(leader, b"meanwhile"):  # as many as are theirs
        pass
    group.run(200)

    assert {acceptors(group, name) for name in group.peers} == {("p2", "p3", "p4")}
    assert len(applied(group, group.leader())) == ALPHA
    for name in ("p0", "p1"):
        group.kill(name)
    group.run_until(lambda: group.propose(group.leader(), b"after") is not None)
    group.run(200)
    assert applied(group, "p3")[-1] == b"after"


def test_a_leader_of_the_old_acceptors_knows_nothing_of_what_others_have_chosen() -> None:
    group = Group(5, quorums=flexible(NAMES))
    leader = group.leader()
    others = [name for name in NAMES if name != leader][:2]
    group.cuts = {(leader, others[0])}  # it does not hear what follows
    group.do(leader, lambda core: core.reconfigure(flexible(sorted({"p3", "p4", leader}))))
    group.run(200)
    group.propose(group.leader(), b"x")
    group.run(200)
    isolate(group, *others)  # a quorum of the old ones, perhaps

    group.run(3_000)

    for name in others:
        leadership = group.core(name).leadership
        assert leadership is None or leadership.is_passing
    all_agree(group)


def test_one_change_of_acceptors_comes_after_the_other() -> None:
    group = Group(5, quorums=flexible(NAMES))
    leader = group.leader()

    assert group.do(leader, lambda core: core.reconfigure(flexible(["p2", "p3", "p4"]))) == ""
    assert "others are about to follow" in group.do(leader, lambda core: core.reconfigure(flexible(NAMES)))


# --- quorums
@pytest.mark.parametrize(("phase2", "is_chosen"), [(1, True), (2, False)])
def test_flexible_quorums_choose_with_those_that_phase_2_needs(phase2: int, is_chosen: bool) -> None:
    group = Group(quorums=flexible(NAMES, 3, phase2))
    leader = group.leader()
    group.run(100)
    isolate(group, leader)

    group.propose(leader, b"x")
    group.run(10)

    assert (applied(group, leader) == [b"x"]) is is_chosen
