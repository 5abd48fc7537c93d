"""When a file server counts as silent, unchecked, drained or given up."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.messages import BUCKETS, bucket_of, chunk_id
from nodes.files.metaserver.draining import let_go, may_go
from nodes.files.metaserver.health import Health, ServerAudit, ServerHealth
from nodes.files.metaserver.known_servers import AWAY_NS, STOPPED_NS
from tests.nodes.files.planner_parts import NAMES, SECOND, Parts


def test_a_server_is_given_up_by_the_time_of_its_first_failure() -> None:
    parts = Parts()
    for now_ns in (100, 105):
        parts.servers.on_lost("s0", "it is silent", now_ns, has_ended=False)

    assert [parts.servers.mark_gone(10, now_ns) for now_ns in (109, 110, 111)] == [False, True, False]
    parts.become("s0", "up")
    assert parts.servers.gone() == []


def test_puts_wait_for_a_silent_server_longer_than_for_a_stopped_one_and_not_for_a_refused_one() -> None:
    parts = Parts()
    name = parts.first
    parts.servers.on_lost(name, "it is silent", 0, has_ended=False)

    def state(now_ns: int, linked: Any = NAMES, stopped: Any = ()) -> str:
        return next(each.state for each in parts.servers.health(linked, stopped, now_ns).servers if each.server == name)

    assert [state(AWAY_NS - 1), state(AWAY_NS)] == ["away", "lost"]
    assert [state(STOPPED_NS - 1, stopped=[name]), state(STOPPED_NS, stopped=[name])] == ["away", "lost"]
    assert state(0, linked=()) == "lost"
    parts.servers.on_refused(name, "another volume", 0)
    assert state(0) == "lost"


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("up", "unchecked", (0, 0)),
        ("up", "away", (1, 0)),
        ("lacking", "up", (1, 0)),
        ("lacking", "away", (0, 1)),
        ("lacking", "lacking", (0, 1)),
        ("gone", "away", (0, 1)),
    ],
)
def test_the_health_counts_only_copies_that_can_be_read(first: str, second: str, expected: tuple[int, int]) -> None:
    parts = Parts()
    parts.become(parts.first, first)
    parts.become(parts.second, second)

    health = parts.health()

    assert (health.short, health.out_of_reach) == expected


def test_a_server_with_an_older_folder_is_unchecked_until_the_puts_that_wrote_there_have_ended() -> None:
    parts = Parts()
    begun = parts.machine.do(op.Begin((10,)))
    same = [0] * BUCKETS

    def checked() -> set[str]:
        for server in parts.servers.by_name.values():
            server.audit.on_digests(same, same, parts.namespace.writes.puts)
        return {each.server for each in parts.health().servers if each.state == "up"}

    for name in NAMES:
        parts.servers.on_found(name, parts.inventory(name, is_behind=True))

    assert checked() == set(NAMES) - set(begun.places[0].servers)
    parts.machine.end(1)
    assert checked() == set(NAMES)


def test_only_a_right_digest_clears_the_doubts_about_a_bucket() -> None:
    audit = ServerAudit()
    found, missing = chunk_id(1, 0), chunk_id(2, 0)
    audit.add(found)
    audit.add(missing)
    held = [int(bucket == bucket_of(missing)) for bucket in range(BUCKETS)]

    assert audit.on_digests(held, [0] * BUCKETS, {}) == [found]
    assert (audit.has(found), audit.has(chunk_id(2, 1)), list(audit.lacking())) == (True, False, [missing])


def test_a_leaving_server_waits_for_copies_that_are_away_and_stays_for_copies_that_are_lost() -> None:
    parts = Parts()
    parts.machine.do(op.Drain(parts.first), 0)
    for name in parts.chunk.servers:
        parts.become(name, "away")

    found = [let_go(parts.namespace, parts.health(now_ns), [parts.first])[0].word for now_ns in (SECOND, 2 * AWAY_NS)]

    assert found == ["wait", "no"]


def test_a_server_that_is_no_longer_linked_takes_no_copies_of_a_leaving_one() -> None:
    parts = Parts()

    def word(*linked: str) -> str:
        health = Health(tuple(ServerHealth(name, "up", is_linked=name in linked) for name in NAMES), 0, 0, 2)
        return may_go(parts.namespace, health, [parts.first], []).word

    assert [word(parts.second, parts.spare), word(parts.second)] == ["yes", "no"]
