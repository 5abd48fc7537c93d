"""Idle groups sleep, share one heartbeat between two processes, and fail over as fast as groups that are awake."""

from __future__ import annotations

import itertools

import pytest

from nodes.entities.candidacy import Candidacy
from nodes.entities.heartbeats import ANSWER_NS_MAX, BEAT_NS
from nodes.raft.messages import AppendEntries
from tests.nodes.entities.cluster import settled
from zactor.stateful.entities.store import wake

pytestmark = pytest.mark.costly


@pytest.fixture
def cluster():
    """Three processes whose two groups sleep."""
    with settled(3, 3, shards=2, write_s=0) as cluster:
        cluster.until(lambda: all(copy.group_sleep.is_asleep for copy in copies(cluster)), seconds=4)
        yield cluster


def copies(cluster, names=None, shards=(0, 1)):
    return [cluster.copy(name, shard) for name in names or cluster.members for shard in shards]


def leader_and_followers(cluster):
    leader = next(name for name in cluster.members if cluster.copy(name, 0).is_serving)
    return leader, [name for name in cluster.members if name != leader]


def use_store(cluster, name, work):
    """Call `work(store, done)` in a turn of the shard 0. Return a list that gets an item when it is done."""
    runtime, done = cluster.placement(name).runtime, []
    wake(runtime, lambda: work(runtime.stores[0], lambda: done.append(cluster.sim.now_ns)))
    return done


def cut_off(cluster, name):
    for way in itertools.permutations(cluster.members, 2):
        if name in way:
            cluster.sim.network.shut(*way)


def lose_entries(monkeypatch, core):
    receive = type(core).receive

    def without_entries(self, source, message, *more):
        if self is not core or not isinstance(message, AppendEntries):
            receive(self, source, message, *more)

    monkeypatch.setattr(type(core), "receive", without_entries)


def seconds_to_a_leader(cluster, names):
    began_ns = cluster.sim.now_ns
    while not any(copy.is_serving for copy in copies(cluster, names, [0])):
        assert cluster.sim.now_ns < began_ns + 3 * 10**9
        cluster.run(0.01)
    return (cluster.sim.now_ns - began_ns) / 1e9


def test_sleeping_copies_get_no_message_and_keep_their_leaders(cluster):
    cluster.run(1.2)  # the last timers of the followers
    handled = [copy._cell.handled for copy in copies(cluster)]
    terms = [copy.core.term for copy in copies(cluster)]
    for copy in copies(cluster):
        for timer in list(copy._cell.timers or ()):
            copy.cancel(timer)  # of the scrubber

    cluster.run(5)

    assert [copy._cell.handled for copy in copies(cluster)] == handled
    assert [copy.core.term for copy in copies(cluster)] == terms
    assert not cluster.warnings()
    assert not any(copy.early_warnings(frozenset()) for copy in copies(cluster))


@pytest.mark.parametrize("is_write", [True, False])
def test_a_call_wakes_its_group_alone_and_the_group_falls_asleep_again(cluster, is_write):
    leader, _ = leader_and_followers(cluster)
    began_ns = cluster.sim.now_ns

    done = use_store(
        cluster, leader, lambda store, done: store.keep({b"e": b"1"}, done) if is_write else store.confirm(done)
    )
    cluster.run(0.9)

    assert done[0] - began_ns < 20_000_000
    assert [copy.group_sleep.is_asleep for copy in copies(cluster)] == [False, True] * 3
    cluster.run(1.5)
    assert all(copy.group_sleep.is_asleep for copy in copies(cluster))
    assert len({copy.applied_index for copy in copies(cluster, shards=[0])}) == 1


def test_a_group_that_is_only_read_stays_awake(cluster):
    leader, _ = leader_and_followers(cluster)
    before = len(cluster.logged("group_sleeps"))

    for _ in range(5):
        use_store(cluster, leader, lambda store, done: store.confirm(done))
        cluster.run(0.7)

    assert len(cluster.logged("group_sleeps")) == before


@pytest.mark.parametrize(("fault", "seconds_max"), [("kill", 0.15), ("pause", 1.1), ("cut", 1.1)])
def test_a_leader_that_is_lost_in_its_sleep_is_replaced_within_the_usual_time(cluster, fault, seconds_max):
    leader, followers = leader_and_followers(cluster)
    cluster.run((BEAT_NS - cluster.sim.now_ns % BEAT_NS) / 1e9 + 0.01)  # just after a heartbeat: the longest wait

    if fault == "kill":
        cluster.kill(leader)
    elif fault == "pause":
        cluster.launcher.members[leader].world.pause()
    else:
        cut_off(cluster, leader)

    assert seconds_to_a_leader(cluster, followers) < seconds_max
    assert cluster.logged("leader_lost_in_sleep")


def test_a_split_vote_after_a_kill_waits_for_no_election_timeout(cluster, monkeypatch):
    leader, followers = leader_and_followers(cluster)
    term = cluster.copy(leader, 0).core.term
    hurry = Candidacy.hurry

    def stand_at_once(self):
        hurry(self)
        self._copy.core.campaign(because="it has stood at the same time as the other copy", is_transfer=True)

    monkeypatch.setattr(Candidacy, "hurry", stand_at_once)
    cluster.kill(leader)

    assert seconds_to_a_leader(cluster, followers) < 0.3
    assert {copy.core.term for copy in copies(cluster, followers, [0])} == {term + 2}


def test_a_read_that_wakes_a_deposed_leader_gets_no_answer(cluster):
    leader, followers = leader_and_followers(cluster)
    heard_ns = cluster.placement(leader).heartbeats.heard_ns
    cluster.until(lambda: len(heard_ns) == 2 and cluster.sim.now_ns - min(heard_ns.values()) < BEAT_NS + 60_000_000)
    cut_off(cluster, leader)
    seconds_to_a_leader(cluster, followers)
    assert cluster.copy(leader, 0).group_sleep.is_asleep

    done = use_store(cluster, leader, lambda store, done: store.confirm(done))
    cluster.run(1.5)

    assert not done
    assert [node for node, _ in cluster.logged("read_woke_deposed_leader")] == [f"{leader}/shards/0"]


def test_a_sleeping_leader_notices_silent_followers_before_the_kernel_does(cluster):
    leader, _ = leader_and_followers(cluster)
    for name in cluster.members:
        cluster.launcher.members[name].world.kernel.peers.heartbeats._timeout_ns = 100 * 10**9
    cut_off(cluster, leader)

    cluster.run(ANSWER_NS_MAX / 1e9 + 1.7)

    assert cluster.copy(leader, 0).core.leadership is None


def test_a_follower_does_not_blame_the_leader_for_its_own_pause(cluster):
    _, followers = leader_and_followers(cluster)
    before = len(cluster.logged("became_pre_candidate"))
    worlds = [cluster.launcher.members[name].world for name in cluster.members]

    for world in worlds:
        world.pause()
    cluster.run(1.5)
    for world in sorted(worlds, key=lambda world: world.process not in followers):
        world.resume()
        cluster.run(0.05)
    cluster.run(1)

    assert len(cluster.logged("became_pre_candidate")) == before


def test_a_follower_that_cannot_sleep_keeps_its_leader_awake(cluster):
    leader, (follower, _) = leader_and_followers(cluster)
    before = len(cluster.logged("became_pre_candidate"))
    copy = cluster.copy(follower, 0)

    copy.folder.is_busy = True
    copy.group_sleep.interrupt()
    cluster.run(0.6)

    assert not cluster.copy(leader, 0).group_sleep.is_asleep
    copy.folder.is_busy = False
    cluster.run(2)
    assert len(cluster.logged("became_pre_candidate")) == before


def test_followers_wake_when_a_heartbeat_no_longer_names_their_group():
    with settled(3, 3, shards=6, write_s=0) as cluster:
        cluster.until(lambda: all(copy.group_sleep.is_asleep for copy in copies(cluster, shards=range(6))), seconds=4)
        leader, _ = leader_and_followers(cluster)
        copy = cluster.copy(leader, 0)
        term = copy.core.term
        copy.candidacy.hold_back()

        wake(copy, lambda: copy.replica.step_down("a test wants it"))
        cluster.run(1.1)

        assert copy.core.term > term


def test_a_group_stays_awake_until_each_follower_has_all_entries(cluster, monkeypatch):
    leader, (follower, _) = leader_and_followers(cluster)
    with monkeypatch.context() as losing:
        lose_entries(losing, cluster.copy(follower, 0).core)
        done = use_store(cluster, leader, lambda store, done: store.keep({b"e": b"1"}, done))
        cluster.run(1.6)

        assert done
        assert not cluster.copy(leader, 0).group_sleep.is_asleep

    cluster.until(lambda: all(copy.group_sleep.is_asleep for copy in copies(cluster)), seconds=4)
    assert len({copy.applied_index for copy in copies(cluster, shards=[0])}) == 1
