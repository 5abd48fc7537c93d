"""The edges of floors, origins, routes and verdicts; the judges of groups; and the quiet log of a copy."""

from __future__ import annotations

from typing import Any

from nodes.raft import RaftPeer
from zactor import Ref
from zactor.errors import AskTimeout, Refused
from zactor.replication.judging import EachLineage, group_of, groups
from zactor.replication.lineage import floor_above
from zactor.replication.log_pages import ReadLog
from zactor.replication.origin import FORMER_TOKEN_MAX, ORIGIN_MAX, ORIGIN_MIN, origin_of
from zactor.replication.resizing import ResizeVerdict, decide
from zactor.replication.route import PAUSE_S_MAX, PAUSE_S_MAX_OF_MANY, Route
from zactor.replication.routine_log import RoutineLog
from zactor.replication.sessions import SKIPPED
from zactor.sim.virtual import Virtual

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
    assert not route.names_hung(Refused("only `NotLeader` names a leader", "a"))


def test_each_text_of_a_verdict_is_shown_once_with_its_first_actor() -> None:
    texts = {"a/0": "", "a/1": "slow", "a/2": "full", "a/3": "slow"}

    verdict = decide({name: ResizeVerdict("wait", text) for name, text in texts.items()})

    assert verdict.word == "wait"
    assert sorted(verdict.text.split("; ")) == ["a/1: slow", "a/2: full"]


def test_only_notable_events_of_a_copy_stay_at_the_level_info() -> None:
    world = Virtual()
    kernel = world.add("process")
    world.start()
    world.outside("process")
    world.run()
    log = RoutineLog(next(reversed(kernel.cells.values())))

    log.info("became_leader")
    log.info("copy_removed")

    assert [(level, event) for level, _, event, _ in world.logs[-2:]] == [
        ("debug", "became_leader"),
        ("info", "copy_removed"),
    ]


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
