"""The leader of Multi-Paxos at each boundary of its rules: quorums, reads, covered slots, and changes of acceptors."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from nodes.paxos.configs import ALPHA, Config, Configs, encode_quorums
from nodes.paxos.core import MultiPaxos, PaxosSettings
from nodes.paxos.leader import AcceptorProgress
from nodes.paxos.messages import (
    NO_OP,
    AcceptSlots,
    BallotPreempted,
    Heartbeat,
    PrepareSlots,
    Reminder,
    ReminderReply,
    SlotsAccepted,
)
from nodes.paxos.quorums import flexible
from tests.nodes.paxos.test_acceptor import HIGHER, NEW, TIMEOUT_NS
from tests.nodes.paxos.test_counting import NAMES, hear, peer, promise_of, proposed, reply_of, stand, sync
from zactor.replication.consensus.inflight import FIRST_SIZE, INFLIGHT_MAX, slowest_ns
from zactor.replication.requests.batches import BULK_SIZE

HEARTBEAT_NS = PaxosSettings().heartbeat_ns


def elected(*adopted: bytes, count: int = 3, phase2: int = 0) -> MultiPaxos:
    leader = peer("p0", adopted, count=count)
    leader.configs = Configs([Config(1, flexible(NAMES[:count], count, phase2))])
    prepare = stand(leader)
    hear(leader, [part for name in NAMES[1:count] for part in promise_of(peer(name, count=count), prepare)])
    sync(leader)
    return leader


def accepts(leader: MultiPaxos, name: str, slot: int) -> None:
    leader.receive(name, SlotsAccepted(ballot=leader.slots.promised, acceptor=name, slot=slot), leader.now_ns)


def replies(leader: MultiPaxos, name: str, number: int = 1, **fields: object) -> None:
    leader.receive(name, replace(reply_of(name, leader.slots.promised, number, 0), **fields), leader.now_ns)


def begin_read(leader: MultiPaxos, token: int) -> int:
    """Return the round of heartbeats for which the read waits."""
    leader.read_barrier(token)
    [number] = {message.round for _, message in leader.ready().send_now if isinstance(message, Heartbeat)}
    return number


def first_slots_sent(leader: MultiPaxos, name: str) -> list[int]:
    sent = [message for target, message in leader.ready().send_now if target == name]
    return [message.first_slot for message in sent if isinstance(message, AcceptSlots)]


@pytest.mark.parametrize("phase2", [2, 3, 4, 5])
def test_values_and_reads_need_exactly_a_quorum_of_phase_2(phase2: int) -> None:
    leader = elected(count=5, phase2=phase2)
    leader.propose(b"x")
    sync(leader)
    number = begin_read(leader, 7)

    for name in NAMES[1:phase2]:
        assert (leader.slots.chosen, leader.ready().reads) == (0, [])
        accepts(leader, name, 1)
        replies(leader, name, number, arrived=1, accepted=1)

    assert (leader.slots.chosen, leader.ready().reads) == (1, [(7, 0)])


def test_a_value_that_has_only_arrived_does_not_count() -> None:
    leader = elected()
    leader.propose(b"x")
    sync(leader)

    replies(leader, "p1", arrived=1, accepted=0)
    assert leader.slots.chosen == 0
    replies(leader, "p1", arrived=1, accepted=1)
    assert leader.slots.chosen == 1


def test_a_read_counts_only_later_heartbeats_and_only_under_the_identity_that_answered() -> None:
    leader = elected(count=5)
    number = begin_read(leader, 7)

    replies(leader, "p1", number, acceptor="p1~other")
    replies(leader, "p1", number - 1)
    replies(leader, "p2", number)
    replies(leader, "p2", number - 1)
    assert leader.ready().reads == []
    replies(leader, "p1", number)
    assert leader.ready().reads == [(7, 0)]


def test_a_preempted_leader_refuses_the_reads_with_and_without_a_round() -> None:
    leader = elected()
    begin_read(leader, 7)
    leader.read_barrier(8)

    leader.receive("p1", BallotPreempted(promised=HIGHER), leader.now_ns)

    assert (sorted(leader.ready().refused_reads), leader.propose(b"x")) == ([7, 8], None)


@pytest.mark.parametrize(
    ("identity", "silent_ns", "leads"), [("p1", TIMEOUT_NS, True), ("p1", TIMEOUT_NS + 1, False), ("p1~new", 0, False)]
)
def test_a_leader_needs_answers_of_acceptors_within_a_timeout(identity: str, silent_ns: int, leads: bool) -> None:
    leader = elected()
    check_ns = leader.now_ns + 2 * TIMEOUT_NS
    leader.now_ns = check_ns - silent_ns
    replies(leader, "p1", acceptor=identity)

    leader.tick(check_ns)

    assert (leader.role == "leader") == leads


@pytest.mark.parametrize(
    ("helps", "after_ns", "leads"), [(False, 0, True), (True, TIMEOUT_NS - 1, False), (True, TIMEOUT_NS, True)]
)
def test_a_leader_promises_only_shortly_after_it_has_resigned(helps: bool, after_ns: int, leads: bool) -> None:
    leader = elected()
    leader.resign(helps=helps)

    leader.receive("p1", PrepareSlots(ballot=HIGHER, first_slot=1), leader.now_ns + after_ns)

    assert (leader.role == "leader") == leads


@pytest.mark.parametrize(
    ("acceptors_only", "leaving", "covered"),
    [
        ((), (), 2),
        (("p4",), (), 1),
        (("p1", "p2"), (), 3),
        ((), ("p4",), 1),
        ((), ("p0", "p1"), 3),
        ((), NAMES, 0),
    ],
)
def test_slots_are_covered_when_a_majority_of_the_replicas_that_stay_keeps_them(
    acceptors_only: tuple[str, ...], leaving: tuple[str, ...], covered: int
) -> None:
    leader = elected(count=5)
    leader.leaving = leaving
    for kept, name in enumerate(NAMES[1:], 1):
        replies(leader, name, kept=kept, is_replica=name not in acceptors_only)

    leader.tick(leader.now_ns + HEARTBEAT_NS)

    assert {message.covered for _, message in leader.ready().send_now} == {covered}


def test_open_bytes_are_bounded_and_free_again_when_they_are_chosen() -> None:
    leader = elected()
    leader.settings = PaxosSettings(unchosen_size_max=4)
    assert [leader.propose(value) for value in (b"aaaa", b"b", b"c")] == [1, 2, None]
    sync(leader)

    accepts(leader, "p1", 1)

    assert leader.propose(b"c") == 3


def test_the_old_acceptors_choose_alpha_slots_from_the_change_on_and_no_more() -> None:
    leader = elected()

    assert leader.reconfigure(NEW) == ""

    assert leader.reconfigure(NEW)
    assert not leader.leadership.is_passing
    assert [leader.propose(b"x") for _ in range(ALPHA)] == [*range(2, ALPHA + 1), None]
    sync(leader)
    accepts(leader, "p1", ALPHA - 1)
    assert leader.role == "leader"
    accepts(leader, "p1", ALPHA)
    assert (leader.role, leader.quorums) == ("scout", NEW)


def test_the_slots_after_a_change_are_filled_only_when_it_is_chosen() -> None:
    leader = elected()
    leader.propose(b"x")
    leader.reconfigure(NEW)
    sync(leader)

    accepts(leader, "p1", 1)
    assert len(proposed(leader)) == 2
    accepts(leader, "p1", 2)
    assert proposed(leader)[2:] == (NO_OP,) * (ALPHA - 1)


def test_acceptors_change_only_after_the_adopted_values_are_chosen() -> None:
    leader = elected(b"x")

    assert leader.reconfigure(NEW)
    accepts(leader, "p1", 1)
    assert leader.reconfigure(NEW) == ""


def test_a_leader_that_adopts_a_change_proposes_no_slot_of_the_next_acceptors() -> None:
    change = encode_quorums(NEW)

    leader = elected(change, b"x", change, *[b"x"] * ALPHA)

    ballot = leader.slots.promised
    assert [each.slot for each in leader.slots.after(0) if each.ballot == ballot] == list(range(1, ALPHA + 1))
    assert (leader.leadership.is_passing, leader.propose(b"y")) == (True, None)


def beat(leader: MultiPaxos) -> int:
    """Let the leader send its next heartbeat, and return the round."""
    leader.tick(leader.now_ns + HEARTBEAT_NS)
    return max(message.round for _, message in leader.take_send_now() if isinstance(message, Heartbeat))


def test_values_are_sent_again_only_when_a_later_heartbeat_has_arrived_without_them() -> None:
    leader = elected()
    for value in (b"aaa", b"b", b"too large for a message"):
        leader.propose(value)
    assert first_slots_sent(leader, "p1") == [1, 3]
    early = [beat(leader) for _ in range(3)]

    for number in early:  # the first reply marks what was sent, and these heartbeats were sent before that
        replies(leader, "p1", number, arrived=2)
        assert first_slots_sent(leader, "p1") == []
    replies(leader, "p1", beat(leader), arrived=2)

    assert first_slots_sent(leader, "p1") == [3]


def with_large_value_in_flight() -> MultiPaxos:
    leader = elected()
    leader.propose(bytes(BULK_SIZE))
    assert first_slots_sent(leader, "p1") == [1]
    return leader


def test_a_large_value_is_lost_only_if_a_reminder_has_overtaken_it() -> None:
    leader = with_large_value_in_flight()

    for again in ([], [1]):
        for _ in range(2):
            replies(leader, "p1", beat(leader), arrived=0)
            [(_, reminder)] = leader.ready().send_now
            assert isinstance(reminder, Reminder)
        leader.receive("p1", ReminderReply(ballot=reminder.ballot, round=reminder.round, arrived=0), leader.now_ns)
        assert first_slots_sent(leader, "p1") == again


def test_a_peer_that_knows_no_reminders_gets_a_large_value_again_after_the_time_of_the_slowest_path() -> None:
    leader = with_large_value_in_flight()

    for after_ns, again in ((slowest_ns(BULK_SIZE), []), (1, [1])):
        leader.now_ns += after_ns
        replies(leader, "p1", arrived=0)
        assert first_slots_sent(leader, "p1") == again


@pytest.mark.parametrize(("adopted", "first_free"), [((), 1), ((b"a", b"b"), 3), ((encode_quorums(NEW),), 0)])
def test_a_leader_names_its_first_free_slot_unless_other_acceptors_follow(
    adopted: tuple[bytes, ...], first_free: int
) -> None:
    leader = elected(*adopted)
    leader.tick(leader.now_ns + HEARTBEAT_NS)

    assert {each.first_free for _, each in leader.take_send_now() if isinstance(each, Heartbeat)} == {first_free}


@pytest.mark.parametrize(("first_free", "is_lost"), [(0, False), (1, True), (2, True), (3, False)])
def test_a_peer_notices_a_leader_that_lacks_its_chosen_values(first_free: int, is_lost: bool) -> None:
    former = elected(b"a", b"b")
    accepts(former, "p1", 2)
    ballot = former.slots.promised.next_for("p1")

    former.receive("p1", Heartbeat(ballot=ballot, chosen=1, round=1, first_free=first_free), former.now_ns)
    former.receive("p1", AcceptSlots(ballot=ballot, first_slot=3, values=(b"c",), chosen=3), former.now_ns)
    former.receive("p1", Heartbeat(ballot=ballot, chosen=3, round=2, first_free=first_free), former.now_ns)

    assert (f"chosen slots {first_free} to 2" in former.lost_writes) == is_lost
    assert [event for event, _ in former.notes].count("writes_lost") == is_lost


@pytest.mark.parametrize(
    ("size", "timeouts", "is_promised"), [(BULK_SIZE, 2, False), (1, 2, True), (BULK_SIZE, 11, True)]
)
def test_a_proposer_sends_many_chosen_values_to_a_scout_only_if_nobody_has_won_for_long(
    size: int, timeouts: int, is_promised: bool
) -> None:
    acceptor = peer("p1")
    acceptor.receive("p0", AcceptSlots(ballot=HIGHER, first_slot=1, values=(bytes(size),), chosen=1), 0)

    acceptor.receive("p2", PrepareSlots(ballot=HIGHER.next_for("p2"), first_slot=1), timeouts * TIMEOUT_NS)

    assert (acceptor.slots.promised > HIGHER) == is_promised


@pytest.mark.parametrize(
    ("arrived", "is_replica", "snapshots", "sent"), [(1, True, ["p2"], []), (2, True, [], [3]), (1, False, [], [3])]
)
def test_only_a_replica_that_lacks_a_collected_slot_gets_the_snapshot(
    arrived: int, is_replica: bool, snapshots: list[str], sent: list[int]
) -> None:
    leader = elected(b"a", b"b", b"c")
    accepts(leader, "p1", 3)
    leader.ready()
    leader.collect(2)

    for _ in range(2):
        replies(leader, "p2", beat(leader), arrived=arrived, is_replica=is_replica)

    ready = leader.ready()
    assert (ready.snapshots, [message.first_slot for _, message in ready.send_now]) == (snapshots, sent)


@pytest.mark.parametrize(("count", "size"), [(INFLIGHT_MAX, 1), (4, FIRST_SIZE // 4)])
def test_the_window_closes_at_its_bounds_and_opens_with_the_oldest_answer(count: int, size: int) -> None:
    progress = AcceptorProgress(1, 1)
    for number in range(1, count + 1):
        assert progress.may_send
        progress.sent(2 * number, size)

    progress.took(1)
    assert not progress.may_send
    progress.took(2)
    assert (progress.may_send, progress.next_slot) == (True, 2 * count + 1)
