"""What a leader sends to each peer, and when: heartbeats, values, reminders and snapshots."""

from __future__ import annotations

import pytest

from nodes.paxos.configs import ALPHA, Config, encode_quorums
from nodes.paxos.core import MultiPaxos, PaxosSettings
from nodes.paxos.messages import NO_OP, AcceptSlots, Heartbeat, PValue, Reminder, ReminderReply, Resigned
from nodes.paxos.slots import Slots
from tests.nodes.paxos.test_acceptor import NEW, TIMEOUT_NS
from tests.nodes.paxos.test_counting import HIGH, LOW, NAMES, hear, promise_of, proposed, stand, sync
from tests.nodes.paxos.test_elections import member, noted
from tests.nodes.paxos.test_leader import HEARTBEAT_NS, accepts, beat, begin_read, elected, first_slots_sent, replies
from zactor.replication.consensus.inflight import FIRST_SIZE, slowest_ns
from zactor.replication.requests.batches import BULK_SIZE


def leader_with(slots: Slots | None = None) -> MultiPaxos:
    """Return p0 with the default settings, just elected with these slots."""
    leader = member("p0", slots=slots)
    hear(leader, promise_of(member("p1"), stand(leader)))
    sync(leader)
    return leader


def sent(leader: MultiPaxos, name: str = "p1") -> list[object]:
    """Return the new messages for a peer: the slots of each `AcceptSlots`, and else the class."""
    messages = [message for target, message in leader.ready().send_now if target == name]
    return [
        list(range(each.first_slot, each.first_slot + len(each.values))) if type(each) is AcceptSlots else type(each)
        for each in messages
    ]


def test_a_leader_beats_at_its_deadlines_and_checks_its_quorum_once_in_each_timeout() -> None:
    leader = elected()
    began_ns = leader.now_ns
    beats = []
    noted(leader)

    while leader.role == "leader":
        leader.tick(leader.deadline_ns - 1)
        assert (leader.role, sent(leader)) == ("leader", [])
        leader.tick(leader.deadline_ns)
        beats += [leader.now_ns - began_ns for _ in sent(leader)]
        if leader.now_ns == began_ns + HEARTBEAT_NS:
            replies(leader, "p1")

    assert beats == list(range(HEARTBEAT_NS, 2 * TIMEOUT_NS, HEARTBEAT_NS))
    assert (leader.now_ns - began_ns, noted(leader)) == (2 * TIMEOUT_NS, [("became_follower", "no quorum answers it")])


def test_a_leader_that_steps_down_sends_no_last_heartbeat() -> None:
    leader = elected()

    leader.tick(leader.now_ns + TIMEOUT_NS)

    assert (leader.role, sent(leader)) == ("acceptor", [])


@pytest.mark.parametrize(
    ("slots", "notes"),
    [
        ((), []),
        ((2, 3), [("values_adopted", {"first": 2, "last": 3})]),
        (
            (3, 13),
            [
                ("values_adopted", {"first": 2, "last": 13}),
                ("gap_filled", {"slots": [2, *range(4, 12)], "count": 10}),
            ],
        ),
    ],
)
def test_a_new_leader_proposes_and_logs_the_adopted_values_and_the_gaps(slots: tuple[int, ...], notes: list) -> None:
    leader = leader_with(Slots(HIGH, 1, accepted=[PValue(slot, LOW, b"x") for slot in (1, *slots)]))

    assert proposed(leader)[1:] == tuple(b"x" if slot in slots else NO_OP for slot in range(2, leader.slots.last + 1))
    assert [(event, {k: v for k, v in fields.items() if k != "rule"}) for event, fields in leader.notes[2:]] == notes


def test_a_leader_follows_the_topology_and_forgets_nothing_of_the_peers_that_stay() -> None:
    leader = elected(b"a")
    accepts(leader, "p1", 1)
    leader.propose(b"b")
    leader.ready()

    leader.change_peers(("p0", "p1", "p3"))
    accepts(leader, "p2", 2)
    leader.leadership.snapshot_ended("p2", is_sent=True)
    leader.resign(helps=False)

    ballot = leader.slots.promised
    values = AcceptSlots(ballot=ballot, first_slot=2, values=(b"b",), chosen=1)
    assert leader.ready().send_now == [("p1", Resigned(ballot=ballot)), ("p3", Resigned(ballot=ballot)), ("p3", values)]
    assert not leader.leadership.takes_bulk("p2")


# --- values
def test_a_message_has_half_a_window_at_most_and_the_rest_waits_for_room() -> None:
    leader = leader_with()
    for _ in range(5):
        leader.propose(bytes(FIRST_SIZE // 4))

    assert sent(leader) == [[1, 2], [3, 4]]
    accepts(leader, "p1", 2)
    assert sent(leader) == [[5]]


def test_a_value_that_does_not_fit_into_a_message_does_not_count_for_its_lane() -> None:
    leader = leader_with()
    leader.settings = PaxosSettings(accept_size_max=4)
    for value in (b"aa", b"bb", b"c", bytes(BULK_SIZE), b"d"):
        leader.propose(value)

    assert (sent(leader), leader.leadership.takes_bulk("p1")) == ([[1, 2], [3]], False)
    accepts(leader, "p1", 3)
    assert (sent(leader), leader.leadership.takes_bulk("p1")) == ([[4], [5]], True)


@pytest.mark.parametrize(("arrived", "expected"), [(0, [[1, 2, 3]]), (1, [[2, 3]]), (2, [])])
def test_slots_that_this_leader_never_sent_follow_the_first_answer_once(arrived: int, expected: list) -> None:
    leader = leader_with(Slots(HIGH, 2, accepted=[PValue(slot, LOW, b"x") for slot in (1, 2, 3)]))

    for values in (expected, []):
        replies(leader, "p1", arrived=arrived)
        assert sent(leader) == values


@pytest.mark.parametrize(("arrived", "expected"), [(0, [[1, 2]]), (1, [])])
def test_a_value_that_was_sent_after_the_last_look_is_not_taken_for_lost(arrived: int, expected: list) -> None:
    leader = leader_with()
    leader.propose(b"a")
    leader.ready()
    replies(leader, "p1", beat(leader))
    number = beat(leader)
    later = beat(leader)
    leader.propose(b"b")
    leader.ready()

    replies(leader, "p1", number, arrived=arrived)
    assert sent(leader) == expected
    replies(leader, "p1", later, arrived=arrived)
    assert sent(leader) == []


def test_an_acceptance_that_was_overtaken_takes_nothing_back() -> None:
    leader = elected(b"a", b"b", count=5)

    for name, slot in (("p1", 2), ("p1", 1), ("p2", 2)):
        accepts(leader, name, slot)

    assert leader.slots.chosen == 2


def with_bulk(*sizes: int) -> MultiPaxos:
    leader = leader_with()
    for size in sizes:
        leader.propose(bytes(size))
        leader.ready()
    return leader


def test_reminders_follow_large_values_once_a_heartbeat_until_all_have_arrived() -> None:
    leader = with_bulk(BULK_SIZE)

    for after_ns, arrived, expected in ((0, 0, [Reminder]), (1, 0, []), (HEARTBEAT_NS, 1, [])):
        leader.now_ns += after_ns
        replies(leader, "p1", arrived=arrived)
        assert sent(leader) == expected


def test_a_peer_that_answers_reminders_gets_no_value_again_for_mere_slowness() -> None:
    leader = with_bulk(BULK_SIZE)
    leader.receive("p1", ReminderReply(ballot=leader.slots.promised, round=1, arrived=0), leader.now_ns)

    leader.now_ns += 2 * slowest_ns(BULK_SIZE)
    replies(leader, "p1")

    assert sent(leader) == [Reminder]


@pytest.mark.parametrize(("size", "counted"), [(1, BULK_SIZE), (2 * BULK_SIZE, 2 * BULK_SIZE)])
def test_the_time_of_the_slowest_path_counts_from_the_last_arrival(size: int, counted: int) -> None:
    leader = with_bulk(BULK_SIZE, size)

    for after_ns, again in ((slowest_ns(BULK_SIZE), []), (slowest_ns(counted), []), (1, [2])):
        leader.now_ns += after_ns
        replies(leader, "p1", arrived=1)
        assert first_slots_sent(leader, "p1") == again


def test_the_arrival_of_a_single_byte_renews_the_time_of_the_slowest_path() -> None:
    leader = with_bulk(BULK_SIZE, 1, BULK_SIZE)

    for arrived in (1, 2, 2):
        leader.now_ns += slowest_ns(BULK_SIZE)
        replies(leader, "p1", arrived=arrived)
        assert first_slots_sent(leader, "p1") == []


# --- snapshots
def sending_snapshot() -> MultiPaxos:
    """Return a leader with slot 3 after a snapshot, which is on its way to p2."""
    leader = leader_with(Slots(HIGH, collected=2, accepted=[PValue(3, LOW, b"c")]))
    replies(leader, "p2", arrived=0)
    assert leader.ready().snapshots == ["p2"]
    return leader


def test_no_value_and_no_second_snapshot_is_sent_until_the_peer_has_the_first() -> None:
    leader = sending_snapshot()

    for arrived in (0, 1, 1):
        replies(leader, "p2", beat(leader), arrived=arrived)
        leader.receive("p2", ReminderReply(ballot=leader.slots.promised, round=beat(leader), arrived=0), leader.now_ns)
        ready = leader.ready()
        assert (ready.snapshots, ready.send_now) == ([], [])
    replies(leader, "p2", arrived=2)

    assert sent(leader, "p2") == [[3]]


def test_the_values_follow_a_loaded_snapshot_and_answers_of_before_do_not_repeat_it() -> None:
    leader = sending_snapshot()
    early = [beat(leader), beat(leader)]

    leader.leadership.snapshot_ended("p2", is_sent=True)
    assert sent(leader, "p2") == [[3]]
    for number in early:
        replies(leader, "p2", number, arrived=0)

    assert leader.ready().snapshots == []


def test_a_snapshot_that_could_not_be_sent_is_tried_again_when_the_peer_answers() -> None:
    leader = sending_snapshot()

    leader.leadership.snapshot_ended("p2", is_sent=False)
    ready = leader.ready()
    assert (ready.snapshots, ready.send_now) == ([], [])
    replies(leader, "p2", arrived=0)

    assert leader.ready().snapshots == ["p2"]


def test_an_acceptor_without_a_machine_skips_the_last_collected_slot_too() -> None:
    leader = leader_with(Slots(HIGH, collected=2, accepted=[PValue(3, LOW, b"c")]))

    replies(leader, "p2", arrived=1, is_replica=False)

    assert sent(leader, "p2") == [[3]]


# --- reads and other acceptors
def test_each_read_waits_for_its_own_round_and_sees_what_was_chosen_when_it_came() -> None:
    leader = elected()
    first = begin_read(leader, 7)
    leader.propose(b"x")
    sync(leader)
    accepts(leader, "p1", 1)
    second = begin_read(leader, 8)

    for number, reads in ((first, [(7, 0)]), (second, [(8, 1)])):
        replies(leader, "p2", number)
        assert leader.ready().reads == reads


def test_a_leader_that_finishes_a_chosen_change_fills_its_slots_and_refuses_reads() -> None:
    leader = leader_with(Slots(HIGH, 1, accepted=[PValue(1, LOW, encode_quorums(NEW))]))
    assert (proposed(leader)[1:], bool(leader.reconfigure(NEW))) == ((NO_OP,) * (ALPHA - 1), True)
    replies(leader, "p1", begin_read(leader, 7))
    noted(leader)

    accepts(leader, "p1", ALPHA)

    ready = leader.ready()
    assert (ready.reads, ready.refused_reads) == ([], [7])
    assert [name for name, _ in ready.send_now] == list(NAMES[1:4])
    assert noted(leader, "acceptors")[0] == ("acceptors_changed", "p1, p2, p3")


def test_a_leader_that_gets_a_late_snapshot_begins_again_with_the_acceptors_after_it() -> None:
    leader = elected(encode_quorums(NEW))

    leader.install(ALPHA + 5, [Config(ALPHA + 1, NEW)])
    leader.tick(leader.deadline_ns)

    assert leader.role == "scout"
    assert [(name, each.first_slot) for name, each in leader.ready().send_now] == [
        (n, ALPHA + 6) for n in NEW.acceptors
    ]


def test_covered_slots_stay_covered_when_a_replica_comes_back_with_less() -> None:
    leader = elected()

    for kept in (5, 0):
        for name in NAMES[1:3]:
            replies(leader, name, kept=kept)
        leader.tick(leader.deadline_ns)
        assert {each.covered for _, each in leader.take_send_now() if isinstance(each, Heartbeat)} == {5}
