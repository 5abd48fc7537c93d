"""When a peer changes its role, how long it waits, and the reasons that it records for its log."""

from __future__ import annotations

from random import Random

import pytest

from nodes.raft.core import NO_LEADER, HardState, Raft, RaftSettings, Role
from nodes.raft.log import RaftLog
from nodes.raft.members import Members
from nodes.raft.messages import Heartbeat, HeartbeatReply, RequestVote, TimeoutNow, Vote
from tests.nodes.raft.alone import LONG_NS, SETTINGS, Alone
from tests.nodes.raft.group import entry
from tests.nodes.raft.test_follower import append, follower

TIMEOUT_NS = SETTINGS.election_timeout_ns
BEAT = Heartbeat(term=3, commit_index=0, round=1)


def started(me: str, members: Members, settings: RaftSettings = SETTINGS, term: int = 3) -> Raft:
    return Raft(me, RaftLog(members), HardState(term), settings, Random(0), 0)


@pytest.mark.parametrize(("me", "turn_ns"), [("a", 0), ("c", 80), ("d", 160), ("e", 220)])
def test_followers_stand_a_heartbeat_apart_in_the_order_of_their_names_and_sooner_if_the_leader_has_ended(me, turn_ns):
    core = started(me, Members(tuple("abcde"), ("A",)), RaftSettings(heartbeat_ns=80, election_timeout_ns=300))
    core.receive("b", BEAT, 1000)
    deadline_ns = 1000 + 300 + 10 + turn_ns
    core.tick(deadline_ns - 1)
    assert (core.role, core.deadline_ns) == ("follower", deadline_ns)

    core.leader_lost(1100)
    core.leader_lost(1050)  # there is no leader to lose
    assert (core.leader, core.deadline_ns) == ("", 1100 + turn_ns)
    core.receive("a" if me == "e" else "e", RequestVote(term=4, last_index=0, last_term=0, is_pre=True), 1100)
    assert core.ready().send_now[-1][1] == Vote(term=4, is_granted=True, is_pre=True)
    core.tick(core.deadline_ns)
    assert core.role == "candidate"


@pytest.mark.parametrize(
    ("members", "role", "is_at_once"),
    [
        (Members(("a",)), "follower", True),
        (Members(("a",), ("b",)), "follower", False),
        (Members(("b",), ("a",)), "learner", False),
    ],
)
def test_only_the_sole_member_does_not_wait_for_a_leader(members, role, is_at_once):
    core = started("a", members)

    drawn_ns = TIMEOUT_NS + Random(0).randrange(TIMEOUT_NS)
    assert (core.role, core.deadline_ns) == (role, 0 if is_at_once else drawn_ns)
    assert (core.change_members(("a",), ()), core.transfer("b"), core.propose(b"x")) == (NO_LEADER, NO_LEADER, None)


@pytest.mark.parametrize("role", ["follower", "candidate", "leader"])
def test_a_later_term_restarts_the_timeout_of_a_candidate_or_leader_but_not_of_a_follower(role):
    alone = Alone()
    {"follower": alone.says, "candidate": alone.stands, "leader": alone.leads}[role]()
    assert alone.core.role == role
    before_ns = alone.core.deadline_ns
    alone.core.roles = [Role("earlier", 0, "", "", "")]

    alone.core.receive("p1", HeartbeatReply(term=5, round=0), 2 * LONG_NS)

    assert alone.core.deadline_ns == before_ns if role == "follower" else alone.core.deadline_ns > 2 * LONG_NS
    changes = [] if role == "follower" else [Role("follower", 5, "", "p1 is in term 5", "Raft 5.1")]
    assert alone.core.roles[1:] == changes


def test_each_change_of_the_role_or_the_leader_is_recorded_once_with_its_rule():
    core = follower(term=2)
    core.receive("p1", BEAT, 0)
    core.receive("p1", append((0, 0), 3), 0)
    core.tick(core.deadline_ns)
    core.tick(core.deadline_ns)
    core.receive("p2", Vote(term=4, is_granted=True, is_pre=True), core.now_ns)
    core.receive("p2", Heartbeat(term=4, commit_index=0, round=1), core.now_ns)
    core.receive("p2", TimeoutNow(term=4), core.now_ns)
    core.persisted(core.ready().save.number)
    core.receive("p1", Vote(term=5, is_granted=True), core.now_ns)
    core.leader_lost(core.now_ns)
    core.receive("p1", TimeoutNow(term=5), core.now_ns)

    assert core.roles == [
        Role("follower", 2, "", "it has just started", "Raft 5.2"),
        Role("follower", 3, "p1", "p1 is in term 3", "Raft 5.1"),
        Role("pre_candidate", 3, "", "p1 is silent", "Raft thesis 9.6"),
        Role("pre_candidate", 3, "", "nobody leads", "Raft thesis 9.6"),
        Role("candidate", 4, "", "nobody leads", "Raft 5.2"),
        Role("follower", 4, "p2", "p2 leads", "Raft 5.2"),
        Role("candidate", 5, "", "p2 wants it to lead", "Raft thesis 3.10"),
        Role("leader", 5, "p0", "a majority voted for it", "Raft 5.2"),
    ]


@pytest.mark.parametrize(
    ("term", "voted_for", "last", "because"),
    [
        (3, "", (2, 5), "its vote is free, and the candidate's log is up to date"),
        (3, "p1~new", (2, 5), "it has voted for p1 in this term"),
        (3, "", (1, 3), "the candidate's log ends at index 3 of term 1, its own at 1 of term 2"),
        (
            3,
            "",
            (2, 4),
            "the candidate's log ends at index 4 of term 2, before entries that it has acknowledged",
        ),
        (2, "", (2, 5), "it is in term 3 already"),
    ],
)
def test_a_voter_records_the_reason_for_its_answer(term, voted_for, last, because):
    core = follower(2, owed=(2, 5))
    core.vote_for(voted_for)
    request = RequestVote(term=term, last_term=last[0], last_index=last[1])

    core.receive("p2", request, 0)

    [(candidate, asked, reason)] = core.votes
    assert (candidate, asked, reason.is_granted) == ("p2", request, core.voted_for == "p2")
    assert reason.because.startswith(because)


def test_a_leader_refuses_a_pre_vote_that_claims_a_transfer():
    alone = Alone()
    alone.leads()

    sent = alone.hears("p1", RequestVote(term=2, last_index=9, last_term=1, is_pre=True, is_transfer=True))

    assert sent == [("p1", Vote(term=1, is_granted=False, is_pre=True))]
    assert (alone.role, alone.core.votes[-1][2].because) == ("leader", "it leads this term")


@pytest.mark.parametrize(("is_pre", "is_granted", "term"), [(True, True, 3), (True, False, 5), (False, True, 5)])
def test_only_the_term_of_a_granted_pre_vote_is_not_adopted(is_pre, is_granted, term):
    core = started("a", Members(("a", "b")))

    core.receive("b", Vote(term=5, is_granted=is_granted, is_pre=is_pre), 0)

    assert core.term == term


def test_a_pre_vote_asks_the_voters_at_once_and_ends_when_either_joint_majority_refuses():
    core = started("a", Members(("a", "b", "c"), ("learner",), ("d", "e", "f")))
    core.tick(core.deadline_ns)
    core.persisted(7)
    assert [target for target, _ in core.ready().send_now] == list("bcdef")

    for name in "bde":
        assert core.role == "candidate"
        core.receive(name, Vote(term=3, is_granted=False, is_pre=True), core.now_ns)

    assert (core.role, core.term) == ("follower", 3)


def test_a_save_has_only_what_has_changed():
    core = follower(3)
    core.receive("p1", append((3, 1), 3), 0)
    save = core.ready().save
    assert (save.hard_state, save.first_index, save.entries) == (None, 2, (entry(3),))

    core.receive("p1", append((3, 1), 3), 0)
    assert core.ready().save is None

    core.stand_alone(0)
    assert len(core.ready().save.entries) == 1


def test_a_snapshot_cuts_the_log_only_if_it_is_newer_than_the_last_one():
    core = follower(1, 1, 1, committed=3)

    for index, first_index in ((1, 2), (2, 3), (1, 3)):
        core.compact(index)
        assert core.log.first_index == first_index
    assert not core.install(core.members, 3, 2)
