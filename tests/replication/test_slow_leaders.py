"""A client stays with a leader that is slow, and leaves one that hangs as soon as there is another."""

import pytest

from tests.launchers.shardkeepers import Add
from tests.replication.groups import NAMES, group, leader_of
from tests.replication.test_slow_disks import slow_down
from zactor.replication.member import Member

pytestmark = [pytest.mark.costly, pytest.mark.parametrize("kind", ["raft", "paxos"])]


@pytest.fixture
def refusals(monkeypatch):
    """The names of the members that have refused a request since they do not lead."""
    names, not_leader = [], Member.not_leader
    monkeypatch.setattr(Member, "not_leader", lambda member: names.append(member.own_name) or not_leader(member))
    return names


@pytest.mark.parametrize("sync_s", [0.2, 0.4, 1.0])
def test_slow_commits_cost_a_few_questions_to_followers_and_then_none(simulated, tmp_path, kind, refusals, sync_s):
    address = group(simulated, kind, tmp_path)
    for name in NAMES:
        slow_down(simulated, name, sync_s)
    refusals.clear()

    for count in range(1, 21):
        assert simulated.ask(address, Add(), 30.0) == count

    assert len(refusals) <= 6


def test_a_follower_names_its_leader_only_while_it_hears_that_leader(simulated, tmp_path, kind):
    group(simulated, kind, tmp_path)
    leader = leader_of(simulated, kind)
    follower = simulated.actor(next(name for name in NAMES if name != leader))
    assert follower.not_leader().detail == leader

    simulated.pause(leader)
    simulated.until(lambda: follower.not_leader().detail != leader, 1.0)

    assert (follower.not_leader().detail, bool(follower.core.leader)) == ("", True)
