"""A follower at each boundary of its rules: votes, heartbeats, entries, snapshots, and entries that it owes."""

from __future__ import annotations

from random import Random

import pytest

from nodes.raft.core import HardState, Raft
from nodes.raft.log import RaftLog, members_entry
from nodes.raft.members import Members
from nodes.raft.messages import Appended, AppendEntries, Heartbeat, HeartbeatReply, RequestVote, TimeoutNow, Vote
from tests.nodes.raft.alone import LONG_NS, SETTINGS, Alone
from tests.nodes.raft.group import entry

MEMBERS = Members(("p0", "p1", "p2"))
TIMEOUT_NS = SETTINGS.election_timeout_ns


def follower(*terms: int, term: int = 3, owed: tuple[int, int] = (0, 0), committed: int = 0) -> Raft:
    log = RaftLog(MEMBERS, entries=[entry(each) for each in terms])
    return Raft("p0", log, HardState(term, "", *owed), SETTINGS, Random(0), 0, committed)


def append(previous: tuple[int, int], *terms: int, term: int = 3, committed: int = 0) -> AppendEntries:
    """Return entries of these terms, which follow the entry with the term and index `previous`."""
    previous_term, previous_index = previous
    entries = tuple(entry(each) for each in terms)
    return AppendEntries(
        term=term, previous_index=previous_index, previous_term=previous_term, commit_index=committed, entries=entries
    )


@pytest.mark.parametrize(("silent_ns", "is_heard"), [(TIMEOUT_NS - 1, False), (TIMEOUT_NS, True)])
def test_a_candidate_is_heard_after_a_whole_timeout_without_the_leader(silent_ns: int, is_heard: bool) -> None:
    core = follower()
    core.receive("p1", Heartbeat(term=3, commit_index=0, round=1), 5)

    core.receive("p2", RequestVote(term=4, last_index=0, last_term=0), 5 + silent_ns)

    assert core.hard_state == (HardState(4, "p2") if is_heard else HardState(3))


@pytest.mark.parametrize(("last_index", "restarts"), [(0, False), (1, True)])
def test_only_a_granted_vote_restarts_the_election_timeout(last_index: int, restarts: bool) -> None:
    core = follower(1)
    deadline_ns = core.deadline_ns

    core.receive("p2", RequestVote(term=4, last_index=last_index, last_term=1), deadline_ns - 1)

    assert (core.deadline_ns > deadline_ns) == restarts


@pytest.mark.parametrize(
    ("last", "is_granted"), [((2, 4), False), ((2, 5), True), ((1, 9), False), ((3, 2), True)], ids=str
)
@pytest.mark.parametrize("is_pre", [False, True])
def test_a_debt_counts_in_a_vote_as_the_end_of_the_log(last: tuple[int, int], is_granted: bool, is_pre: bool) -> None:
    core = follower(1, owed=(2, 5))

    core.receive("p2", RequestVote(term=4, last_term=last[0], last_index=last[1], is_pre=is_pre), 0)

    ready = core.ready()
    assert [vote.is_granted for _, vote in ready.send_now + ready.send_after] == [is_granted]


def test_a_peer_that_owes_entries_does_not_stand_on_request_either() -> None:
    core = follower(1, owed=(2, 5))

    core.receive("p1", TimeoutNow(term=3), 0)

    assert (core.election, core.term) == (None, 3)


@pytest.mark.parametrize(
    ("terms", "before", "named", "after", "has_lost", "owed"),
    [
        ((3, 3), 0, 2, 2, False, (0, 0)),
        ((3, 3), 0, 1, 1, False, (0, 0)),
        ((3, 3), 0, 3, 0, True, (3, 3)),  # an older folder, which is too short
        ((1, 2), 0, 2, 0, True, (0, 0)),  # an older folder, which may have another entry there
        ((1, 3), 0, 1, 0, False, (0, 0)),
        ((1, 2), 2, 2, 2, False, (0, 0)),
        ((3, 3), 2, 1, 2, False, (0, 0)),
    ],
)
def test_a_heartbeat_commits_only_an_entry_that_surely_is_the_leaders(
    terms: tuple[int, ...], before: int, named: int, after: int, has_lost: bool, owed: tuple[int, int]
) -> None:
    core = follower(*terms, committed=before)

    core.receive("p1", Heartbeat(term=3, commit_index=named, round=7), 0)

    assert core.ready().send_now == [("p1", HeartbeatReply(term=3, round=7, has_lost=has_lost))]
    assert (core.commit_index, core.hard_state) == (after, HardState(3, "", *owed))


@pytest.mark.parametrize("index", [1, 2])
def test_a_heartbeat_neither_lowers_a_debt_nor_commits_beside_it(index: int) -> None:
    core = follower(3, owed=(3, 9))

    core.receive("p1", Heartbeat(term=3, commit_index=index, round=1), 0)

    assert (core.hard_state, core.commit_index, core.is_outrun) == (HardState(3, "", 3, 9), 0, False)


@pytest.mark.parametrize(("terms", "is_whole"), [((2,), False), ((2, 2), True), ((3,), True), ((1, 1, 1), False)])
def test_a_debt_is_paid_by_its_last_entry_or_one_of_a_later_term(terms: tuple[int, ...], is_whole: bool) -> None:
    core = follower(1, owed=(2, 3))

    core.receive("p1", append((1, 1), *terms), 0)

    assert core.is_whole == is_whole


@pytest.mark.parametrize("count", range(5))
@pytest.mark.parametrize("snapshot", [2, 3])
def test_entries_from_before_the_snapshot_are_acknowledged_only_as_far_as_they_go(snapshot: int, count: int) -> None:
    core = Raft("p0", RaftLog(MEMBERS, snapshot, 1), HardState(3), SETTINGS, Random(0), 0)

    core.receive("p1", append((1, 1), *(1, 1, 2, 3)[:count]), 0)

    ready = core.ready()
    assert (ready.send_now, ready.send_after) == ([], [("p1", Appended(term=3, index=1 + count))])
    assert [each.term for each in core.log.slice(4, 9)] == list((1, 1, 2, 3)[2:count])


def test_entries_behind_the_compared_ones_are_neither_acknowledged_nor_committed() -> None:
    core = follower(1, 1, 2)

    core.receive("p1", append((1, 1), 1, committed=3), 0)

    assert (core.commit_index, core.ready().send_after) == (2, [("p1", Appended(term=3, index=2))])


@pytest.mark.parametrize(
    ("second", "first_index", "terms"),
    [(append((3, 3), 4, term=4), 3, [3, 4]), (append((1, 1), 4, term=4), 2, [4])],
    ids=["appended", "replaced"],
)
def test_one_save_has_all_changes_of_a_turn(second: AppendEntries, first_index: int, terms: list[int]) -> None:
    core = follower(1, 2)

    core.receive("p1", append((2, 2), 3), 0)
    core.receive("p2", second, 0)

    save = core.ready().save
    assert (save.first_index, [each.term for each in save.entries]) == (first_index, terms)
    assert (save.previous_term, save.hard_state) == (first_index - 1, HardState(4))


def test_replaced_entries_are_not_durable_by_the_sync_of_the_former_ones() -> None:
    core = follower(1, 1)
    core.receive("p1", append((1, 2), 3), 0)
    former = core.ready().save
    core.receive("p2", append((1, 1), 4, 4, term=4, committed=2), 0)
    latter = core.ready().save

    assert core.durable_index == 1
    core.persisted(former.number)
    assert (core.durable_index, core.is_outrun) == (1, True)
    core.persisted(latter.number)
    core.commit(3)
    assert (core.durable_index, core.is_outrun) == (3, False)


@pytest.mark.parametrize(
    ("index", "term", "is_replaced", "committed", "last_index"),
    [
        (1, 1, False, 2, 4),
        (2, 1, False, 2, 4),
        (3, 1, True, 3, 3),
        (3, 2, False, 3, 4),
        (3, 3, True, 3, 3),
        (5, 2, True, 5, 5),
    ],
)
def test_a_snapshot_replaces_only_a_log_that_lacks_its_last_entry(
    index: int, term: int, is_replaced: bool, committed: int, last_index: int
) -> None:
    core = follower(1, 1, 2, 2, committed=2)
    core.compact(2)

    assert core.install(MEMBERS, index, term) == is_replaced

    assert (core.commit_index, core.log.last_index, core.durable_index) == (committed, last_index, last_index)
    assert len(core.ready().committed) == (0 if is_replaced else committed - 2)


def test_saves_from_before_a_snapshot_count_for_no_entry_behind_it() -> None:
    core = follower()
    core.receive("p1", append((0, 0), 1, 1, 1, 1), 0)
    save = core.ready().save
    core.receive("p1", append((1, 4), 1), 0)

    core.install(MEMBERS, 2, 2)
    core.persisted(save.number)

    assert (core.durable_index, core.ready().save) == (2, None)


@pytest.mark.parametrize(("index", "term", "is_whole"), [(2, 2, True), (1, 1, False), (3, 2, True), (5, 1, False)])
def test_a_snapshot_pays_a_debt_that_it_reaches(index: int, term: int, is_whole: bool) -> None:
    core = follower(1, 2, owed=(2, 2))

    core.install(MEMBERS, index, term)

    assert core.is_whole == is_whole


@pytest.mark.parametrize(("term", "after", "leader"), [(2, 3, ""), (3, 3, "p1"), (4, 4, "p1")])
def test_a_chunk_of_a_snapshot_counts_only_from_the_present_leader(term: int, after: int, leader: str) -> None:
    core = follower()
    core.vote_for("p2")

    assert core.hear_snapshot("p1", term, LONG_NS) == bool(leader)

    assert core.voted_for == ("p2" if after == 3 else "")
    assert (core.term, core.leader, core.deadline_ns > LONG_NS) == (after, leader, bool(leader))


@pytest.mark.parametrize(
    ("before", "committed", "stands"), [(MEMBERS, 0, True), (MEMBERS, 1, False), (Members(("p1",)), 0, False)]
)
def test_a_peer_that_is_no_voter_stands_only_until_its_removal_is_committed(
    before: Members, committed: int, stands: bool
) -> None:
    log = RaftLog(before, entries=[members_entry(1, Members(("p1", "p2")))])
    core = Raft("p0", log, HardState(1), SETTINGS, Random(0), 0, committed)

    core.tick(core.deadline_ns)

    assert (core.election is not None) == stands


def test_a_peer_that_stands_alone_saves_a_later_term_and_owes_nothing() -> None:
    core = follower(1, owed=(2, 5))

    core.stand_alone(7, b"command")

    save = core.ready().save
    assert (save.hard_state, core.members, core.deadline_ns) == (HardState(4), Members(("p0",)), 7)
    assert save.entries == (members_entry(4, Members(("p0",))), entry(4, b"command"))


def test_a_candidate_asks_for_votes_only_when_its_term_is_durable() -> None:
    alone = Alone()
    alone.waits()

    alone.core.receive("p1", Vote(term=1, is_granted=True, is_pre=True), alone.now_ns)

    ready = alone.core.ready()
    assert (ready.send_now, ready.save.hard_state) == ([], HardState(1, "p0"))
    assert [target for target, _ in ready.send_after] == ["p1", "p2"]


@pytest.mark.parametrize(("term", "role"), [(3, "pre_candidate"), (4, "candidate"), (5, "pre_candidate")])
def test_a_granted_pre_vote_counts_only_for_the_next_term(term: int, role: str) -> None:
    alone = Alone(term=3)
    alone.waits()

    alone.hears("p1", Vote(term=term, is_granted=True, is_pre=True))

    assert alone.role == role


def test_an_earlier_sync_does_not_make_the_own_vote_count() -> None:
    core = follower()
    core.receive("p1", append((0, 0), 3), 0)
    earlier = core.ready().save
    core.receive("p1", TimeoutNow(term=3), 0)
    core.receive("p1", Vote(term=4, is_granted=True), 0)

    core.persisted(earlier.number)

    assert core.leadership is None


@pytest.mark.parametrize(("count", "refusals"), [(3, 2), (4, 2), (5, 3)])
def test_a_candidate_gives_up_when_a_majority_is_impossible(count: int, refusals: int) -> None:
    alone = Alone(count=count)
    alone.stands()

    for number in range(1, refusals + 1):
        assert alone.role == "candidate"
        alone.hears(f"p{number}", Vote(term=1, is_granted=False))

    assert alone.role == "follower"
