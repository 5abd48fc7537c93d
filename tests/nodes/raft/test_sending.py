"""What a leader sends to a follower in each state of its progress, and what it counts as committed."""

from __future__ import annotations

import pytest

from nodes.raft.messages import Appended, AppendEntries, HeartbeatReply, Rejected, TimeoutNow
from nodes.raft.progress import PROBE_SIZE_MAX, Progress, ProgressState
from tests.nodes.raft.alone import SETTINGS, Alone
from tests.nodes.raft.test_counting import leader
from zactor.message import Message
from zactor.replication.consensus.inflight import FIRST_SIZE
from zactor.replication.requests.batches import BULK_SIZE

PROBE, REPLICATE, SNAPSHOT = ProgressState
REPLY = HeartbeatReply(term=1, round=1)


def to_p1(sent: list[tuple[str, Message[None]]]) -> list[tuple[int, int]]:
    """Return the previous index and the count of entries of each AppendEntries for p1."""
    appends = [message for target, message in sent if target == "p1" and isinstance(message, AppendEntries)]
    return [(message.previous_index, len(message.entries)) for message in appends]


def proposing(alone: Alone, *sizes: int) -> list[tuple[int, int]]:
    for size in sizes:
        alone.core.propose(bytes(size))
    return to_p1(alone.says())


@pytest.mark.parametrize(
    ("sizes", "count"), [((PROBE_SIZE_MAX - 1, 1, 1), 2), ((PROBE_SIZE_MAX, 1), 1), ((PROBE_SIZE_MAX + 1,), 0)]
)
def test_a_probe_carries_few_entries_and_a_repeated_one_none(sizes, count):
    alone = leader()
    proposing(alone, *sizes)

    assert to_p1(alone.hears("p1", Rejected(term=1, index=2, hint_index=1, hint_term=1))) == [(1, count)]
    assert proposing(alone, 1) == []
    assert to_p1(alone.hears("p1", REPLY)) == [(1, 0)]
    assert to_p1(alone.hears("p1", Appended(term=1, index=1))) == [(1, len(sizes) + 1)]


def test_a_message_has_at_most_half_of_the_window_and_one_turn_fills_it():
    core = leader().core
    for _ in range(5):
        core.propose(bytes(FIRST_SIZE // 4))

    assert to_p1(core.ready().send_now) == [(1, 2), (3, 2)]


def test_large_entries_wait_for_small_ones_and_are_recalled_once_in_a_heartbeat():
    alone = leader()
    leadership = alone.core.leadership
    assert (proposing(alone, 1), proposing(alone, BULK_SIZE), leadership.takes_bulk("p1")) == ([(1, 1)], [], False)

    assert to_p1(alone.hears("p1", Appended(term=1, index=2))) == [(2, 1)]
    assert (leadership.takes_bulk("p1"), leadership.takes_bulk("stranger")) == (True, False)
    assert [to_p1(alone.hears("p1", REPLY)) for _ in range(2)] == [[(3, 0)], []]


@pytest.mark.parametrize("state", [PROBE, REPLICATE])
def test_a_follower_whose_next_entry_is_compacted_gets_the_snapshot_and_nothing_else(state):
    alone = leader()
    proposing(alone, 1)
    proposing(alone, BULK_SIZE, 1)
    if state is PROBE:
        alone.hears("p1", Rejected(term=1, index=2, hint_index=1, hint_term=1))
    alone.hears("p2", Appended(term=1, index=4))
    alone.core.compact(3)

    assert (to_p1(alone.hears("p1", REPLY)), alone.snapshots) == ([], ["p1"])
    assert (to_p1(alone.hears("p1", REPLY)), alone.snapshots) == ([], ["p1"])
    alone.core.leadership.snapshot_sent("p1")
    assert (to_p1(alone.says()), to_p1(alone.hears("p1", REPLY))) == ([], [(3, 1)])


def test_the_end_of_a_snapshot_means_nothing_for_a_peer_that_has_caught_up_or_left():
    alone = leader()

    for name in ("p1", "stranger"):
        alone.core.leadership.snapshot_sent(name)
        alone.core.leadership.snapshot_failed(name)

    assert proposing(alone, 1) == [(1, 1)]


def test_a_transfer_is_repeated_only_for_its_own_peer_and_wakes_the_leader_at_its_end():
    alone = leader()
    alone.core.transfer("p1")
    end_ns = alone.now_ns + SETTINGS.election_timeout_ns
    alone.says()
    assert alone.hears("p2", Appended(term=1, index=1)) == []
    assert alone.hears("p1", Appended(term=1, index=1)) == [("p1", TimeoutNow(term=1))]

    alone.waits(SETTINGS.election_timeout_ns - 1)
    alone.core.leadership.postpone_check(alone.now_ns)

    assert alone.core.deadline_ns == end_ns


@pytest.mark.parametrize(("state", "after"), [(REPLICATE, PROBE), (SNAPSHOT, SNAPSHOT)])
def test_a_loss_voids_the_acknowledgements_and_interrupts_no_snapshot(state, after):
    progress = Progress(5, 6, state)

    progress.lost()

    assert (progress.match_index, progress.next_index, progress.state) == (0, 6, after)


def test_a_follower_that_still_reports_a_loss_is_not_probed_again_while_entries_are_in_flight():
    alone = leader()
    proposing(alone, 1)

    alone.hears("p1", HeartbeatReply(term=1, round=1, has_lost=True))

    assert proposing(alone, 1) == [(2, 1)]
