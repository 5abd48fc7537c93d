"""A join of ranges ends cleanly when its file, its servers or its leader go away."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import JoinChunks, NoRoom
from tests.nodes.files.scripted_servers import (
    SECOND,
    SERVERS,
    Group,
    group,  # noqa: F401 - a fixture
)

pytestmark = pytest.mark.costly


def about_to_join(group: Group) -> Group:
    """Append to a file, and run until the leader has begun the put of its join."""
    for _ in range(4):
        group.put("/log", op.Append)
    group.virtual.run(seconds=2, until=lambda: group.leader.namespace.writes.puts)
    return group


@pytest.mark.parametrize("refusal", [None, NoRoom("it is full")])
def test_a_join_of_a_file_that_is_removed_meanwhile_is_neither_a_success_nor_a_warning(group, refusal) -> None:
    for name in SERVERS:
        group.delays[name, JoinChunks] = 0.1
        if refusal:
            group.refusals[name, JoinChunks] = refusal
    about_to_join(group).do(op.Remove("/log"))

    group.run(0.5)

    assert (group.events("parts_merged"), group.warnings()) == ([], [])
    assert [store.held for store in group.stores.values()] == [{}] * 3


def test_a_join_reaches_servers_that_leave_the_link_while_its_beginning_waits_for_the_commit() -> None:
    group = Group(2, election_timeout=SECOND).elect()
    for _ in range(4):
        group.put("/log", op.Append)
    group.run(1.0)
    group.virtual.pause(*group.followers)
    group.run(0.4)
    group.relink(servers=())
    assert len(group.chunks("/log")) == 4

    group.virtual.resume(*group.followers)

    assert [each.size for each in group.run(0.1).chunks("/log")] == [40]


def test_a_join_without_room_is_warned_of_with_the_cause(group) -> None:
    for store in group.stores.values():
        store.room = 0

    about_to_join(group)

    (warning,) = group.events("parts_not_merged")
    assert (warning["parts"], warning["because"][:20]) == (4, "2 file servers with ")


@pytest.mark.parametrize("step", ["begin", "join", "commit"])
def test_a_leader_that_loses_its_majority_during_a_join_ends_it_quietly_and_the_next_one_joins(step) -> None:
    group = Group(2).elect()
    (follower,) = group.followers
    for name in SERVERS:
        group.delays[name, JoinChunks] = 0.6 if step == "join" else 0.0
    if step == "begin":
        for _ in range(4):
            group.put("/log", op.Append)
        group.run(1.2)
    else:
        about_to_join(group)
    group.refusals = {(name, JoinChunks): NoRoom("it is full") for name in SERVERS if step == "join"}
    group.virtual.pause(follower)
    group.run(0.8)
    group.refusals.clear()
    group.virtual.resume(follower)

    group.virtual.run(seconds=5, until=lambda: len(group.chunks("/log")) == 1)

    assert ([each.size for each in group.chunks("/log")], group.events("handler_failed")) == ([40], [])
    assert group.events("parts_not_merged") == [] or step != "join"
