"""Only the metadata replica whose claim is the latest manages the file servers."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

from contextlib import suppress

import pytest

from nodes.files import operations as op
from nodes.files.messages import Survey, chunk_id
from nodes.files.metaserver.health import ASK_HEALTH
from nodes.files.metaserver.leadership import Act, Work
from nodes.raft.messages import Transfer
from tests.nodes.files.scripted_servers import (
    SECOND,
    A,
    B,
    Group,
    group,  # noqa: F401 - a fixture
)
from zactor.message import encode
from zactor.replication.members.resizing import MayGo, Welcome
from zactor.replication.messages import NotLeader, Query

pytestmark = pytest.mark.costly


def test_a_follower_leaves_the_file_servers_alone_and_sends_questions_on() -> None:
    group = Group(3, survey_every=SECOND // 10).elect()
    name = group.followers[0]
    follower = group.replica(name)
    group.restart(A, 0.01)
    group.relink(servers=(A, B))
    for message in (Work(), Act(fence=1, number=1)):
        group.ask(message, name)
    applied = group.run(0.1).leader.applied
    group.run(0.2)

    assert (follower.is_outdated, follower.early_warnings(frozenset()), follower.applied) == (False, {}, applied)
    assert follower.status().startswith("follower of term 1")
    assert follower.status().endswith("; files: 0, puts in progress: 0")
    assert group.leader.status().startswith("leader of term 1")
    assert group.ask(MayGo(going=(A,)), name).text == f"{name} does not lead; {group.leader.ref.name} does"
    with pytest.raises(NotLeader):
        group.ask(Query(body=ASK_HEALTH), name)


def test_a_replaced_leader_asks_nothing_more_and_ignores_late_answers_and_old_jobs() -> None:
    group = Group(3, survey_every=SECOND // 10).elect()
    old = group.leader
    fence = old.namespace.superblock.fence
    group.delays[A, Survey] = 0.2
    group.stores[A].partials[chunk_id(group.do(op.Create("/empty")).inode, 0)] = None
    group.run(0.1)

    group.ask(Transfer())
    group.elect().asked.clear()
    group.ask(Act(fence=fence, number=1))
    group.run(0.3)

    assert group.leader is not old
    assert {message.fence for _, message in group.asked} == {group.leader.namespace.superblock.fence}
    assert "servers" not in old.status()
    assert {node for _, node, event, _ in group.virtual.logs if event == "chunks_dropped"} == {group.leader.ref.name}


def test_a_leader_that_has_applied_a_later_claim_sends_no_index_that_would_lock_its_successor_out(group) -> None:
    fence = group.leader.namespace.superblock.fence
    group.leader.propose(encode((op.Lead(),)), lambda _answer: None)

    survey = group.run(1).requests(A)[-1]

    assert (survey.fence, survey.index) == (fence, 0)


@pytest.mark.parametrize(("silence_s", "count"), [(0.1, 1), (0.8, 0)])
def test_a_leader_manages_no_server_before_its_one_claim_is_committed(silence_s, count) -> None:
    group = Group(2, survey_every=SECOND // 25).run(0.01)

    def claiming() -> str:
        for name in group.replicas:
            with suppress(NotLeader):
                return group.replica(name).leading() and name
        return ""

    group.virtual.run(seconds=2, until=claiming)
    (follower,) = set(group.replicas) - {claiming()}
    group.virtual.pause(follower)
    assert group.run(silence_s).asked == []
    group.virtual.resume(follower)

    assert len(group.run(0.005).events("namespace_opened")) == count


def test_a_replica_that_is_linked_later_becomes_a_member(group) -> None:
    leader = group.leader
    group.replicas += ("metadata/1",)
    group.virtual.add("metadata/1")
    group.restart("metadata/1")
    group.relink(peers=group.replicas)

    group.ask(Welcome(coming=("metadata/1",)))
    group.run(0.5)

    assert (group.ask(Welcome(coming=("metadata/1",))).word, group.leader) == ("yes", leader)


def test_the_end_of_the_leader_is_noticed_before_an_election_timeout() -> None:
    group = Group(3, election_timeout=SECOND).elect()
    old = group.leader

    group.virtual.kill(old.ref.name)
    group.run(0.5)

    assert group.leader is not old
