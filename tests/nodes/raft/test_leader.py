"""A leader at each boundary of its rules: what it tells followers, when it steps down, and which reads it answers."""

from __future__ import annotations

import pytest

from nodes.raft.members import Members
from nodes.raft.messages import Appended, Heartbeat, HeartbeatReply, Rejected, SnapshotTaken, TimeoutNow
from nodes.raft.progress import Progress, ProgressState
from tests.nodes.raft.alone import SETTINGS, Alone
from tests.nodes.raft.test_counting import leader
from zactor.replication.consensus.inflight import FIRST_SIZE, INFLIGHT_MAX

PROBE, REPLICATE, SNAPSHOT = ProgressState
TIMEOUT_NS = SETTINGS.election_timeout_ns


def begin_read(alone: Alone, token: int) -> int:
    """Return the round of heartbeats for which the read waits."""
    alone.core.read_barrier(token)
    [number] = {message.round for _, message in alone.says() if isinstance(message, Heartbeat)}
    return number


def reads_after(alone: Alone, source: str, message: HeartbeatReply | Appended) -> list[tuple[int, int]]:
    alone.core.receive(source, message, alone.now_ns)
    return alone.core.ready().reads


def propose(alone: Alone, body: bytes = b"x") -> int | None:
    index = alone.core.propose(body)
    alone.says()
    return index


def test_a_heartbeat_names_only_entries_that_are_committed_and_that_its_receiver_has() -> None:
    alone = leader(5)
    propose(alone)
    propose(alone)
    alone.hears("p1", Appended(term=1, index=3))
    alone.hears("p2", Appended(term=1, index=2))

    sent = alone.waits(SETTINGS.heartbeat_ns)

    assert [message.commit_index for _, message in sent] == [2, 2, 1, 1]


@pytest.mark.parametrize(("silent_ns", "role"), [(TIMEOUT_NS, "leader"), (TIMEOUT_NS + 1, "follower")])
def test_a_leader_steps_down_after_more_than_a_timeout_of_silence(silent_ns: int, role: str) -> None:
    alone = leader()

    sent = alone.waits(silent_ns)

    assert (alone.role, bool(sent)) == (role, role == "leader")


def test_a_postponed_check_comes_a_timeout_later() -> None:
    alone = leader()
    alone.core.leadership.postpone_check(alone.now_ns + 10)

    alone.waits(TIMEOUT_NS + 9)
    assert alone.role == "leader"
    alone.waits(1)
    assert alone.role == "follower"


def test_the_first_read_of_a_term_waits_for_the_empty_entry_and_includes_it() -> None:
    alone = Alone(terms=(1, 1), term=1)
    alone.leads()
    number = begin_read(alone, 7)

    assert reads_after(alone, "p1", HeartbeatReply(term=2, round=number)) == []
    assert reads_after(alone, "p1", Appended(term=2, index=3)) == [(7, 3)]


def test_reads_have_the_commit_index_of_their_arrival_and_a_late_reply_takes_nothing_back() -> None:
    alone = leader(5)
    first = begin_read(alone, 7)
    propose(alone)
    for name in ("p1", "p2"):
        alone.hears(name, Appended(term=1, index=2))
    second = begin_read(alone, 8)

    assert reads_after(alone, "p1", HeartbeatReply(term=1, round=second)) == []
    assert reads_after(alone, "p1", HeartbeatReply(term=1, round=first - 1)) == []
    assert reads_after(alone, "p2", HeartbeatReply(term=1, round=second)) == [(7, 1), (8, 2)]


def test_a_deposed_leader_refuses_the_reads_with_and_without_a_round() -> None:
    alone = leader()
    begin_read(alone, 7)
    alone.core.read_barrier(8)

    alone.core.receive("p1", HeartbeatReply(term=2, round=0), alone.now_ns)

    assert sorted(alone.core.ready().refused_reads) == [7, 8]


@pytest.mark.parametrize(
    ("report", "is_void"),
    [
        (HeartbeatReply(term=1, round=1), False),
        (HeartbeatReply(term=1, round=1, has_lost=True), True),
        (Rejected(term=1, index=2, hint_index=1, hint_term=1), False),  # late
        (Rejected(term=1, index=2, hint_index=1, hint_term=1, has_lost=True), True),
        (Rejected(term=1, index=3, hint_index=1, hint_term=1), True),  # an older folder
        (Rejected(term=1, index=3, hint_index=2, hint_term=1), False),
    ],
)
def test_an_acknowledgement_is_void_when_its_sender_has_lost_the_entry(
    report: HeartbeatReply | Rejected, is_void: bool
) -> None:
    alone = leader(5)
    propose(alone)
    alone.hears("p1", Appended(term=1, index=2))
    if isinstance(report, Rejected):
        propose(alone)

    alone.hears("p1", report)
    alone.hears("p2", Appended(term=1, index=2))

    assert alone.core.commit_index == (1 if is_void else 2)


def test_a_loaded_snapshot_counts_as_an_acknowledgement() -> None:
    alone = leader()
    propose(alone)

    alone.hears("p1", SnapshotTaken(term=1, last_index=2))

    assert alone.core.commit_index == 2


def test_the_bound_of_open_bytes_is_exact_and_counts_no_entry_of_an_earlier_leader() -> None:
    alone = Alone(terms=(1, 1), term=1)
    alone.core.settings = type(SETTINGS)(uncommitted_size_max=10)
    alone.leads()

    for index in (4, 5):
        alone.hears("p1", Appended(term=2, index=index - 1))
        assert propose(alone, bytes(11)) is None
        assert propose(alone, bytes(10)) == index
        assert propose(alone, b"x") is None


def test_members_change_neither_to_no_voter_nor_during_a_transfer() -> None:
    core = leader().core
    assert isinstance(core.change_members((), ("p0",)), str)

    core.transfer("p1")

    assert isinstance(core.change_members(("p0", "p1"), ()), str)
    assert core.log.last_index == 1


def test_a_joint_change_goes_on_only_when_its_own_entry_is_committed() -> None:
    alone = leader(5)
    propose(alone)
    alone.core.change_members(("p0", "p1", "p2"), ())
    alone.says()

    for index, is_joint in ((2, True), (3, False)):
        for name in ("p1", "p2"):
            alone.hears(name, Appended(term=1, index=index))
        assert (alone.core.commit_index, alone.core.members.is_joint) == (index, is_joint)

    assert alone.core.members == Members(("p0", "p1", "p2"))
    assert list(alone.core.leadership.progress) == ["p1", "p2"]


def test_a_transfer_holds_writes_up_for_one_timeout_and_names_only_a_whole_log() -> None:
    alone = leader()
    propose(alone)
    alone.core.transfer("p1")
    sent = alone.says() + alone.waits(TIMEOUT_NS - 1)

    assert not [message for _, message in sent if isinstance(message, TimeoutNow)]
    assert propose(alone) is None
    alone.waits(1)
    assert propose(alone) == 3


# --- the progress of one follower
@pytest.mark.parametrize(("count", "size"), [(INFLIGHT_MAX, 1), (4, FIRST_SIZE // 4)])
def test_the_window_closes_at_its_bounds_and_opens_with_the_oldest_answer(count: int, size: int) -> None:
    progress = Progress(0, 1, REPLICATE)
    for number in range(1, count + 1):
        assert progress.may_send
        progress.sent(2 * number, size)

    progress.appended(1)
    assert not progress.may_send
    progress.appended(2)
    assert (progress.may_send, progress.next_index) == (True, 2 * count + 1)


def test_a_late_acknowledgement_takes_nothing_back() -> None:
    progress = Progress(5, 9, REPLICATE)

    assert [progress.appended(index) for index in (4, 5, 6, 3)] == [False, False, True, False]
    assert (progress.match_index, progress.next_index) == (6, 9)


@pytest.mark.parametrize(("index", "state"), [(6, SNAPSHOT), (7, REPLICATE)])
def test_no_entries_are_sent_until_the_whole_snapshot_is_acknowledged(index: int, state: ProgressState) -> None:
    progress = Progress(0, 1)
    progress.send_snapshot(7)

    progress.appended(index)

    assert (progress.state, progress.may_send, progress.next_index) == (state, state is REPLICATE, 8)


@pytest.mark.parametrize(
    ("before", "index", "hint", "after"),
    [
        (REPLICATE, 3, 2, (REPLICATE, 9)),
        (REPLICATE, 4, 2, (PROBE, 4)),
        (REPLICATE, 7, 5, (PROBE, 5)),
        (REPLICATE, 7, 8, (PROBE, 7)),
        (PROBE, 7, 5, (PROBE, 9)),
        (PROBE, 8, 5, (PROBE, 5)),
        (PROBE, 9, 5, (PROBE, 9)),
        (SNAPSHOT, 8, 5, (SNAPSHOT, 9)),
    ],
)
def test_a_rejection_goes_back_to_its_hint_unless_it_is_late(
    before: ProgressState, index: int, hint: int, after: tuple[ProgressState, int]
) -> None:
    progress = Progress(3, 9, before)

    progress.rejected(index, hint)

    assert (progress.state, progress.next_index) == after


@pytest.mark.parametrize(
    ("state", "match_index", "next_index", "contradicts"),
    [
        (PROBE, 3, 4, True),
        (PROBE, 3, 5, False),
        (PROBE, 4, 5, False),
        (PROBE, 4, 4, False),
        (PROBE, 1, 4, False),
        (PROBE, 1, 2, False),
        (REPLICATE, 3, 4, False),
    ],
)
def test_a_rejected_probe_at_the_acknowledged_entry_shows_an_older_folder(
    state: ProgressState, match_index: int, next_index: int, contradicts: bool
) -> None:
    assert Progress(match_index, next_index, state).contradicts(3, 1) == contradicts


def test_a_snapshot_that_failed_is_offered_again_only_after_an_answer() -> None:
    progress = Progress(3, 9)
    progress.send_snapshot(7)

    progress.give_up_snapshot()

    assert (progress.state, progress.next_index, progress.may_send) == (PROBE, 4, False)
