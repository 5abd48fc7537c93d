"""A client lets no change overtake a `Mark`."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from tests.replication.lone_client import (
    GIVE_UP_S,
    NOBODY,
    bodies,
    caller,  # noqa: F401 - a fixture
    client,  # noqa: F401 - a fixture
    new,  # noqa: F401 - a fixture
    other_group,
)
from tests.replication.scripted import HELD
from zactor.errors import Refused
from zactor.message import Ref
from zactor.replication.clients import client as client_module
from zactor.replication.clients.client import MARK_S, LogPlace, Mark, RetryBudget, SessionClient, forget
from zactor.replication.messages import FindTermStart, NotLeader, OpenSession, Query, Submit, Unavailable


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


@pytest.mark.parametrize(("start", "applied"), [(3, 3), (0, 0), (12, 9), (None, 9), (other_group(8), 9)])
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
