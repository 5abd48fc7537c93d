"""A member notices missing peers, silent sessions, and slow or full disks, and warns or hands over."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.raft import messages as raft
from tests.replication.played import ME, TIMEOUT_S
from tests.replication.watched_groups import group_of  # noqa: F401 - a fixture
from zactor.replication.consensus import health
from zactor.replication.log.saving import FULL_S, Full
from zactor.replication.members.regrouping import SILENT_TIMEOUTS

pytestmark = pytest.mark.costly


def test_a_member_warns_when_one_more_failure_would_end_the_quorum_and_when_it_has_ended(group_of):
    group = group_of(count=5)
    group.form()

    assert [group.warnings(*down) for down in (["kv/1", "other"], ["kv/2", "kv/1"], ["kv/1", "kv/2", "kv/3"])] == [
        {},
        {"quorum_at_risk": "without kv/1, kv/2, one more failure ends the quorum"},
        {"quorum_lost": "without kv/1, kv/2, kv/3 there is no quorum"},
    ]


def test_a_member_that_has_been_without_a_leader_for_long_says_why(group_of):
    group = group_of(count=2)
    group.lead()
    group.run(2.0)
    assert group.warnings() == {}
    group.played[0].follows = False
    group.until(lambda: not group.me.is_serving)

    group.run((SILENT_TIMEOUTS - 2) * TIMEOUT_S)
    assert group.warnings() == {}
    group.run(6 * TIMEOUT_S)
    late = f"answers within election_timeout ({TIMEOUT_S * 1000:g}ms)"
    why = f"it has no leader: no majority of kv/0, kv/1 has its log and {late}, or it was removed"
    assert (group.warnings(), group.ask(ME, raft.Status()).trouble) == ({"no_leader": why}, why)
    assert group.warnings("kv/1") == {"quorum_lost": "without kv/1 there is no quorum"}

    group.kernel(ME).following.change(ME, "peers", ["db"])
    group.run(0.8)
    assert "the topology lacks the members kv/1; put them back" in group.me.status()
    assert group.warnings() == {"quorum_lost": "without kv/1 there is no quorum"}


def test_a_member_without_a_leader_names_its_full_disk(group_of, monkeypatch):
    monkeypatch.setattr("zactor.replication.log.logfiles.LogFiles.ahead", 0)
    monkeypatch.setattr(health, "SILENT_TIMEOUTS", 1)
    group = group_of()
    group.form()
    group.sim.machines[ME].limit(0)

    group.say(1, raft.RequestVote(term=9, last_index=9, last_term=8))
    group.run(2.5)

    assert group.warnings()["no_leader"].startswith("it has no leader, and its disk is full")


def test_a_leader_warns_of_a_peer_that_answers_and_stays_behind_but_not_of_a_silent_one(group_of):
    group = group_of(count=5)
    group.lead()
    group.played[0].saves = False
    group.played[1].follows = False
    group.kill("kv/2", stay=True)

    group.change(b"1", wait_s=3.5)

    assert group.warnings() == {"member_behind": "kv/1 has the log up to entry 1 of 3"}
    group.kernel(ME).times_handlers = True  # as for metrics
    assert group.inspect(ME)["actors"][0]["lags"] == {"kv/1": 2, "kv/2": 2, "kv/3": 0, "kv/4": 0}
    group.say(3, raft.Heartbeat(term=9, commit_index=0, round=1))
    assert group.inspect(ME)["actors"][0]["lags"] == {}


@pytest.mark.parametrize("are_faster", [True, False])
def test_a_leader_whose_disk_stalls_hands_over_only_to_peers_that_are_faster(group_of, are_faster):
    group = group_of()
    group.lead()
    group.change(b"1")
    for peer in group.played:
        peer.saves = are_faster

    group.do("stall_disk", ME)
    group.change(b"1", wait_s=2.4)
    group.say(1, raft.Heartbeat(term=9, commit_index=0, round=1))
    group.run(2.5)

    said = [each["because"] for each in group.logged("leader_too_slow")]
    assert said == [f"its disk is {word}, but other peers' disks are not" for word in ("slow", "stalled") if are_faster]
    assert any(peer.all(raft.TimeoutNow) for peer in group.played) == are_faster


def test_a_follower_with_a_slow_disk_runs_for_leader_in_time_and_then_waits_for_the_disks_of_its_voters(group_of):
    group = group_of()
    group.form()
    group.do("stall_disk", ME, for_s=1.5)
    for _ in range(8):
        group.say(1, raft.Heartbeat(term=1, commit_index=0, round=1))
        group.run(0.3)

    group.run(2 * TIMEOUT_S)
    assert len(group.played[0].all(raft.RequestVote)) == 1
    group.run(1.5)
    assert len(group.played[0].all(raft.RequestVote)) == 1


def test_a_voter_whose_vote_was_slow_gives_the_other_voters_twice_that_time(group_of):
    group = group_of()
    group.form()
    group.do("stall_disk", ME, for_s=1.0)
    group.say(1, raft.RequestVote(term=9, last_index=9, last_term=8))

    group.run(2.9)
    assert (len(group.played[0].all(raft.Vote)), group.played[0].all(raft.RequestVote)) == (1, [])
    group.run(0.4)
    assert group.played[0].all(raft.RequestVote)


def test_a_leader_tells_its_peers_of_its_full_disk_and_hands_over_when_the_retry_fails(group_of, monkeypatch):
    monkeypatch.setattr("zactor.replication.log.logfiles.LogFiles.ahead", 0)
    group = group_of()
    group.lead()
    group.change(b"1")
    group.sim.machines[ME].limit(0)

    group.change(b"1")
    assert (len(group.played[1].all(Full)), group.played[0].all(raft.TimeoutNow)) == (1, [])
    group.run(FULL_S)

    assert any(peer.all(raft.TimeoutNow) for peer in group.played)


@pytest.mark.parametrize("peers", [1, 2], ids=["has rested", "never rests"])
def test_a_leader_that_had_no_sessions_for_long_ends_a_silent_one(group_of, peers):
    group = group_of(count=peers, lease="1s")
    group.lead()
    group.run(2.0 if peers == 2 else 100.0)
    if peers == 1:
        group.kernel(ME).following.change(ME, "peers", ["kv/1"])
        group.run(0.01)

    group.change(b"1", wait_s=2.5)

    assert (len(group.logged("lease_ended")), len(group.logged("became_leader"))) == (1, 1)
