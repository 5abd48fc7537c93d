"""A client knows which group answers, and notices when another group has taken its place."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from tests.replication.lone_client import (
    NOBODY,
    REQUESTS,
    caller,  # noqa: F401 - a fixture
    client,  # noqa: F401 - a fixture
    new,  # noqa: F401 - a fixture
    other_group,
)
from zactor.replication.clients.client import PAUSE_S, WATCH_S
from zactor.replication.messages import OpenSession, OtherGroup, Query, Watch


@pytest.mark.parametrize("request_of", REQUESTS.values(), ids=REQUESTS)
@pytest.mark.parametrize(("refusals", "named"), [([], [0]), ([NOBODY], [0, 0]), ([other_group(7)], [0, 7])])
def test_a_new_client_learns_the_origin_from_any_request(caller, new, request_of, refusals, named):
    caller.answer(*refusals, 1)

    caller.finish(request_of(new))

    assert ([each.message.origin for each in caller.asked], new.origin) == (named, named[-1])


@pytest.mark.parametrize("name", ["query", "watch"])
@pytest.mark.parametrize("refusals", [[], [NOBODY]], ids=["at once", "repeated"])
@pytest.mark.parametrize("late", [b"old", other_group(7), other_group(8)])
def test_a_late_answer_of_a_former_group_takes_neither_origin_nor_session(caller, client, name, refusals, late):
    caller.answer(*refusals)
    caller.start(REQUESTS[name](client))
    caller.run(PAUSE_S)
    held = caller.asked[-1]
    caller.answer(other_group(9), b"new", 90)
    caller.finish(client.query(b""))
    assert (client.origin, client.number, held.message.origin) == (9, 0, 7)
    caller.finish(client.open())

    held.end(late)

    assert (client.origin, client.number, caller.sent(OpenSession)[0].message.origin) == (9, 90, 9)


def test_a_query_goes_on_in_a_new_group_and_a_watch_does_not(caller, client):
    caller.answer(other_group(8, 3), other_group(9), b"answer")

    with pytest.raises(OtherGroup, match="cannot keep watching") as refusal:
        caller.finish(client.watch(b"w", at_least=5, wait_s=2.0))
    assert (refusal.value.detail, client.origin, client.number) == ("8 3", 8, 0)
    assert caller.finish(client.query(b"q", "session", at_least=4, bound_s=2.0)) == b"answer"

    assert [each.message for each in caller.asked] == [
        Watch(body=b"w", at_least=5, wait_ns=2 * 10**9, origin=7),
        *[Query(body=b"q", level="session", at_least=4, bound_ns=2 * 10**9, origin=each) for each in (8, 9)],
    ]
    assert (caller.asked[0].timeout_s, caller.asked[1].target) == (2.0 + WATCH_S, caller.asked[2].target)
