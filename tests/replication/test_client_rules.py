"""A client knows which group answers, ends with the right error, and lets no change overtake a `Mark`."""

from __future__ import annotations

import pytest

from tests.replication.scripted import HELD, ScriptedCaller
from zactor.errors import ConnectionLost, Refused, Unhandled
from zactor.message import Ref
from zactor.replication import client as client_module
from zactor.replication.client import MARK_S, PAUSE_S, WATCH_S, LogPlace, Mark, RetryBudget, SessionClient, forget
from zactor.replication.messages import (
    FindTermStart,
    NotLeader,
    OpenSession,
    OtherGroup,
    Query,
    Submit,
    Unavailable,
    Watch,
)

GIVE_UP_S = 1.0
NOBODY = NotLeader("nobody leads", "")
NOT_SENT = ConnectionLost("it is down", "not sent")


def other_group(origin: int, index: int = 0) -> OtherGroup:
    return OtherGroup("another group runs", f"{origin} {index}")


@pytest.fixture
def caller() -> ScriptedCaller:
    return ScriptedCaller()


@pytest.fixture
def new(caller):
    """A client of the replicas a, b and c that has asked nothing yet."""
    return SessionClient(caller, [Ref(name) for name in "abc"], GIVE_UP_S)


@pytest.fixture
def client(caller, new):
    """That client, with the session 70 of the group 7."""
    caller.answer(other_group(7), 70)
    caller.finish(new.open())
    caller.asked.clear()
    return new


def bodies(caller) -> list[bytes]:
    caller.run()
    return [body for each in caller.sent(Submit) for body in each.message.bodies]


# --- the origin
REQUESTS = {
    "query": lambda client: client.query(b""),
    "watch": lambda client: client.watch(b""),
    "open": lambda client: client.open(),
}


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


# --- attempts and their end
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


# --- marks
def test_a_mark_asks_all_replicas_and_holds_later_changes_until_its_place_is_known(caller, client):
    mark = Mark(client, b"where", int)
    changes = [client.submit(body) for body in (b"1", b"cancelled", b"2")]
    forget(changes[1])
    assert bodies(caller) == []
    assert [(each.target, each.message) for each in caller.asked] == [
        (n, Query(body=b"where", origin=7)) for n in "abc"
    ]
    assert [each.timeout_s for each in caller.asked[1:]] == [MARK_S] * 2

    caller.asked[0].end(b"5")

    assert bodies(caller) == [b"1", b"2"], "nobody has awaited them, nor the place"
    assert [each.is_cancelled for each in caller.asked[1:3]] == [True, True]
    assert caller.finish(mark.place()) == LogPlace(7, 5)
    assert len(caller.sent(Query)) == 3
    mark.close()
    changes.append(client.submit(b"3"))
    assert bodies(caller) == [b"1", b"2", b"3"]


@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_change_waits_for_all_earlier_marks_and_for_no_later_one(caller, client, is_awaited):
    first = Mark(client, b"", int)
    second = Mark(client, b"", int)
    change = client.submit(b"x")
    Mark(client, b"", int)
    if is_awaited:
        caller.start(change)

    caller.asked[0].end(b"5")
    assert bodies(caller) == []
    caller.asked[3].end(b"6")
    assert bodies(caller) == [b"x"]

    assert [caller.finish(each.place()).applied for each in (first, second)] == [5, 6]
    assert len(caller.sent(Query)) == 9


@pytest.mark.parametrize(
    ("answers", "place"),
    [
        ((b"4", b"5", b"6"), (7, 4)),
        ((NOBODY, b"5", b"6"), (7, 5)),
        ((NOBODY, NOBODY, b"6"), (7, 6)),
        ((HELD, HELD, b"6"), (7, 6)),
        ((other_group(8, 3), HELD, HELD), (8, 3)),
    ],
)
def test_the_first_replica_that_has_answered_gives_the_place(caller, client, answers, place):
    caller.answer(*answers)
    mark = Mark(client, b"", int)
    caller.run()

    assert caller.finish(mark.place()) == place
    assert (len(caller.asked), client.origin, client.number) == (3, place[0], 70 if place[0] == 7 else 0)
    assert caller.now_ns() < 10**9, "it has not waited for a silent replica"


@pytest.mark.parametrize(("answer", "place"), [(b"4", (0, 4)), (other_group(7, 3), (7, 3))])
def test_a_new_client_learns_the_origin_from_a_mark_and_opens_its_session_afterwards(caller, new, answer, place):
    caller.answer(answer, HELD, HELD, 70, (b"done",))
    mark = Mark(new, b"", int)

    assert caller.finish(new.submit(b"x")) == b"done"

    assert (caller.finish(mark.place()), new.origin, caller.asked[0].message.origin) == (place, place[0], 0)


@pytest.mark.parametrize(
    ("start", "applied"), [(3, 3), (0, 0), (12, 9), (None, 9), (Unhandled("too old"), 9), (other_group(8), 9)]
)
def test_a_place_that_is_found_late_is_the_start_of_a_term_that_has_begun_since(caller, client, start, applied):
    caller.answer(NotLeader("c leads", "c"), NOBODY, NOBODY, b"9", start)
    caller.run(5.0)
    mark = Mark(client, b"", int)
    caller.run(2.0)

    assert caller.finish(mark.place()) == (7, applied)

    assert [each.target for each in caller.asked] == [*"abccc"]
    assert caller.asked[-1].message == FindTermStart(within_ns=1_980_000_000, origin=7)


@pytest.mark.parametrize("has_given_up", [False, True])
def test_a_mark_that_asks_again_goes_to_the_leader_that_another_request_has_found(caller, client, has_given_up):
    caller.answer(NOBODY, NOBODY, NOBODY, NotLeader("c leads", "c"), b"", b"9", None)
    mark = Mark(client, b"", int)
    if has_given_up:
        with pytest.raises(Unavailable):
            caller.finish(mark.wait(RetryBudget(caller, 0.0)))
    caller.finish(client.query(b""))

    assert caller.finish(mark.place()) == (7, 9)
    assert [each.target for each in caller.asked[4:]] == [*"ccc"]


def test_without_a_leader_a_held_change_fails_unsent_and_the_mark_asks_again_later(caller, client):
    caller.rule = lambda _ask: NOBODY
    mark = Mark(client, b"", int)
    dropped = client.submit(b"kept")
    caller.run(2 * GIVE_UP_S)
    for waiter in (lambda: client.submit(b"lost"), mark.place):
        with pytest.raises(Unavailable, match="nobody leads"):
            caller.finish(waiter())

    caller.answer(b"9", None)
    later = client.submit(b"later")

    assert bodies(caller) == [b"kept", b"later"]
    assert caller.finish(mark.place()) == (7, 9)
    del dropped, later


def test_a_refused_mark_tells_its_owner_and_lets_the_changes_go(caller, client):
    caller.answer(Refused("no such key"), HELD, HELD, (b"done",))
    mark = Mark(client, b"", int)

    assert caller.finish(client.submit(b"x")) == b"done"

    with pytest.raises(Refused, match="no such key"):
        caller.finish(mark.place())


@pytest.mark.parametrize("end", ["answer", "close", "patience"])
@pytest.mark.parametrize("searcher", ["owner", "unawaited change"])
def test_a_change_waits_for_the_search_that_is_in_progress_and_begins_no_second_one(caller, searcher, end):
    client = SessionClient(caller, Ref("a"), GIVE_UP_S)
    caller.rule = lambda ask: {OpenSession: 70, Submit: (b"done", b"done")}.get(type(ask.message), HELD)
    mark = Mark(client, b"", int)
    searching = caller.start(mark.place()) if searcher == "owner" else client.submit(b"unawaited")
    caller.run()
    change = caller.start(client.submit(b"x"))
    caller.run(GIVE_UP_S - 0.01)
    assert (change.done(), len(caller.asked)) == (False, 1)

    if end == "answer":
        caller.asked[0].end(b"5")
    elif end == "close":
        mark.close()
    caller.run(0.02)

    if end == "patience":
        with pytest.raises(Unavailable, match="This client has called `watch`"):
            change.result()
    else:
        assert change.result() == b"done"
    del searching


@pytest.mark.parametrize("how", ["closed in the turn", "closed in the search", "change cancelled"])
def test_a_search_that_nobody_needs_any_more_asks_nothing_more(caller, client, how):
    caller.rule = lambda ask: NOBODY if isinstance(ask.message, Query) else HELD
    mark = Mark(client, b"", int)
    change = client.submit(b"x")
    if how == "closed in the search":
        caller.run()

    if how == "change cancelled":
        forget(change)
    else:
        mark.close()
    caller.run(0.1)

    assert len(caller.sent(Query)) == 3
    assert bodies(caller) == ([] if how == "change cancelled" else [b"x"])
    assert caller.asked[0].is_cancelled == (how == "closed in the turn")


def test_a_change_that_a_mark_lets_go_waits_for_room_in_the_window(caller, client, monkeypatch):
    monkeypatch.setattr(client_module, "WINDOW", 1)
    caller.start(client.submit(b"1"))
    mark = Mark(client, b"", int)
    change = client.submit(b"2")

    mark.close()
    caller.start(change)
    assert bodies(caller) == [b"1"]
    caller.asked[0].end((b"",))
    caller.run(0.01)

    assert bodies(caller) == [b"1", b"2"]
