"""What the members of one group share: a floor, an origin, the route to each other, and a judge."""

from __future__ import annotations

from typing import Any

from nodes.raft import RaftPeer
from zactor import Ref
from zactor.errors import AskTimeout, Refused
from zactor.replication.clients.route import PAUSE_S_MAX, PAUSE_S_MAX_OF_MANY, Route
from zactor.replication.consensus.judging import EachLineage, group_of, groups
from zactor.replication.log.log_pages import ReadLog
from zactor.replication.members.lineage import floor_above
from zactor.replication.members.origin import FORMER_TOKEN_MAX, ORIGIN_MAX, ORIGIN_MIN, origin_of
from zactor.replication.requests.session_records import SKIPPED

A, B, C = (Ref[Any](name) for name in "abc")


def test_the_time_of_day_is_a_floor_only_above_the_last_given_number() -> None:
    assert [floor_above(given, 7_000) for given in (6, 7, 8)] == [7, 7 + SKIPPED, 8 + SKIPPED]


def test_a_group_has_an_origin_only_if_no_token_is_of_a_former_version() -> None:
    new = FORMER_TOKEN_MAX + 1

    assert origin_of({}) == origin_of({"a": new, "b": FORMER_TOKEN_MAX}) == 0
    assert ORIGIN_MIN <= origin_of({"a": new, "b": new + 1}) == origin_of({"x": new + 1, "y": new}) < ORIGIN_MAX


def test_a_route_knows_the_other_replicas_and_pauses_briefly_only_among_many() -> None:
    route = Route((A, B, C))
    route.failed(A, AskTimeout())

    assert (route.others, route.pause_s_max, Route((A,)).pause_s_max) == ([A, C], PAUSE_S_MAX_OF_MANY, PAUSE_S_MAX)
    assert not route.keeps_timeout(Refused("only `NotLeader` names a leader", "a"))


def test_the_members_of_one_lineage_of_one_group_share_a_judge(virtual) -> None:
    settings = {"machine": "kv.store", "heartbeat": "1s", "election_timeout": "3s"}
    for name, peers in (("a/0", ["a/1"]), ("a/1", ["a/0"]), ("b", [])):
        virtual.add(name, RaftPeer, peers=peers, **settings)
    virtual.run(0.5)
    actors = {name: virtual.actor(name) for name in ("a/0", "a/1", "b")}
    judges = EachLineage(object)

    first, second, other = map(judges.of, actors.values())

    assert first is second is not other
    assert [list(group) for group in groups(actors, RaftPeer)] == [["a/0", "a/1"], ["b"]]
    assert [virtual.ask("a/0", ReadLog(count=count)).machine is None for count in (0, 1)] == [False, True]
    actors["a/0"].may_accept = lambda _node: False
    assert group_of(actors["a/0"]) == "a/0"
