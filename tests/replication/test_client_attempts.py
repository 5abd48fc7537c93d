"""Where a client sends each attempt, when it pauses, and with which error it gives up."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from tests.replication.lone_client import (
    NOBODY,
    REQUESTS,
    bodies,
    caller,  # noqa: F401 - a fixture
    client,  # noqa: F401 - a fixture
    new,  # noqa: F401 - a fixture
)
from tests.replication.scripted import HELD
from zactor.errors import ConnectionLost
from zactor.message import Ref
from zactor.replication.clients.client import PAUSE_S, RetryBudget, SessionClient, forget
from zactor.replication.messages import NotLeader, Query, Submit, Unavailable

NOT_SENT = ConnectionLost("it is down", "not sent")


@pytest.mark.parametrize(
    "request_of", [*REQUESTS.values(), lambda client: client.submit(b"")], ids=[*REQUESTS, "submit"]
)
@pytest.mark.parametrize(("names", "error"), [("a", NOT_SENT), ("ab", Unavailable("behind")), ("ab", NOT_SENT)])
def test_only_among_several_replicas_another_failure_becomes_unavailable(caller, request_of, names, error):
    caller.rule = lambda _ask: error

    with pytest.raises((Unavailable, ConnectionLost)) as end:
        caller.finish(request_of(SessionClient(caller, [Ref(name) for name in names], 0.2)))

    if (names, error) == ("ab", NOT_SENT):
        assert str(end.value).startswith("no replica can answer for the group; the last said: ConnectionLost: it is")
        assert end.value.__cause__ is error
    else:
        assert end.value is error


def test_a_budget_makes_no_pause_that_would_use_up_its_time(caller):
    budget = RetryBudget(caller, 3 * PAUSE_S)
    caller.finish(budget.pause(NOBODY))

    with pytest.raises(NotLeader):
        caller.finish(budget.pause(NOBODY))
    assert budget.left_s == 2 * PAUSE_S
    caller.run(1.0)
    assert budget.left_s == 0.0


def test_an_ask_tries_its_target_first_and_then_the_leader_with_the_timeout_that_it_was_given(caller, client):
    caller.answer(NOBODY, NotLeader("b leads", "b"), b"answer")

    assert caller.finish(client.ask(Query(body=b""), Ref("c"), 3.0)) == b"answer"

    assert [(each.target, each.timeout_s) for each in caller.asked] == [("c", 3.0), ("a", 3.0), ("b", 3.0)]


@pytest.mark.parametrize("request_of", [lambda client: client.submit(b""), REQUESTS["query"]], ids=["submit", "query"])
def test_an_answer_at_the_first_attempt_does_not_outdate_the_hint_to_another_request(caller, client, request_of):
    waiting = caller.start(request_of(client))
    caller.answer((b"",), b"", (b"",))
    caller.finish(client.submit(b""))
    caller.finish(client.ask(Query(body=b"")))

    caller.asked[0].end(NotLeader("c leads", "c"))
    caller.run()

    assert (waiting.done(), caller.asked[-1].target) == (True, "c")


def test_a_change_that_has_failed_before_follows_each_hint_whoever_has_recovered_meanwhile(caller, client):
    caller.answer(NotLeader("b leads", "b"), HELD, NotLeader("b was just elected", "b"), b"")
    caller.start(client.submit(b""))
    caller.finish(client.query(b""))

    caller.asked[1].end(NotLeader("c leads", "c"))
    caller.run()

    assert [each.target for each in caller.sent(Submit)] == [*"abc"]


def test_a_watch_pauses_when_each_replica_has_failed_and_an_ask_ends_with_the_budget_that_it_was_given(caller, client):
    caller.rule = lambda _ask: NOBODY
    caller.start(client.watch(b""))
    assert sorted(each.target for each in caller.asked) == [*"abc"]

    assert caller.start(client.ask(Query(body=b""), budget=RetryBudget(caller, 0.0))).done()


def test_an_attempt_is_cancelled_with_the_last_of_its_changes_and_does_not_leave_without_any(caller, client):
    forget(client.submit(b"0"))
    changes = [client.submit(b"1"), client.submit(b"2")]
    assert bodies(caller) == [b"1", b"2"]

    for change, is_cancelled in zip(changes, (False, True), strict=True):
        forget(change)
        assert caller.asked[0].is_cancelled == is_cancelled
