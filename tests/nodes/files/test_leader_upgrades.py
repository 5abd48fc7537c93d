"""A metadata leader allows a new format only when all replicas know it."""

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.metaserver import upgrading
from nodes.files.metaserver.superblock import Sharing
from nodes.files.metaserver.upgrading import ASK_FORMAT, ASK_IDS
from tests.nodes.files.scripted_servers import FULL, SECOND, A, Group, hold_back
from zactor.message import encode
from zactor.replication.messages import NotLeader, Query

pytestmark = pytest.mark.costly


@pytest.mark.parametrize(
    ("unknown", "allowed"),
    [
        (["ASK_SHARING", "ASK_IDS"], (Sharing.UNKNOWN, False, 0)),
        (["ASK_IDS"], (Sharing.ALLOWED, False, 0)),
        (["ASK_FORMAT"], (Sharing.USED, True, 1)),
    ],
)
def test_a_leader_allows_once_what_all_replicas_know_and_the_rest_when_one_comes_back(
    monkeypatch, unknown, allowed
) -> None:
    with monkeypatch.context() as older:
        for name in unknown:
            older.setattr(upgrading, name, encode(("unknown",)))  # refused
        group = Group(2, survey_every=SECOND // 4).elect()
        leader = group.leader
        (follower,) = group.followers
        applied = leader.applied
        answers = [group.ask(Query(body=ASK_FORMAT)), group.run(0.5).ask(Query(body=ASK_FORMAT))]
        superblock = leader.namespace.superblock
        marks = len(group.events("snapshot_taken")) // 2

        assert ((superblock.sharing, superblock.era != 0, marks), leader.applied) == (allowed, applied)
        obstacle = f"{follower} does not know this format, so upgrade it"
        assert answers == [encode(obstacle)] * 2
        assert group.ask(Query(body=ASK_IDS)) == encode("" if superblock.era else obstacle)
        with pytest.raises(NotLeader):
            group.ask(Query(body=ASK_FORMAT), follower)

    surveys = len(group.requests(A))
    group.virtual.run(seconds=1, until=lambda: len(group.requests(A)) > surveys)
    group.restart(follower, 0.01)
    group.run(0.15)
    assert group.ask(Query(body=ASK_FORMAT)) == encode("")


def test_the_first_shared_content_makes_each_replica_store_a_format_that_version_0_3_refuses(monkeypatch) -> None:
    monkeypatch.setattr(upgrading, "ASK_IDS", encode(("unknown",)))
    group = Group(2).elect()
    group.put("/a")
    assert group.events("snapshot_taken") == []

    group.do(op.CopyFile("/a", "/b"))

    assert len(group.run(0.2).events("snapshot_taken")) == 2


@pytest.mark.parametrize(
    ("failure", "count", "obstacle"),
    [(None, 1, "the metadata servers are being asked for their versions"), (FULL, 3, str(FULL))],
)
def test_an_upgrade_counts_only_after_its_commit_and_is_tried_again_after_a_failure(
    monkeypatch, failure, count, obstacle
) -> None:
    attempts = hold_back(monkeypatch, op.AllowFormat, failure)

    group = Group().elect().run(2)

    assert (len(attempts), group.ask(Query(body=ASK_FORMAT))) == (count, encode(obstacle))
