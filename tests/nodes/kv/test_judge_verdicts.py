"""Each rule of the store's judges, with the last history that passes and the first that fails."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from nodes.kv import judges
from nodes.kv.leasejudge import judge_leases
from nodes.kv.models import ItemsModel, ModelState
from nodes.kv.revisions import GAP_MAX, judge_lease_ids, judge_revisions
from zactor.judges.history import Call, History
from zactor.judges.verdict import Verdict

LOST = "lost"
FAILED = "failed"


class Line(NamedTuple):
    """An operation from `begin` to `end`, in milliseconds. By default it takes 5 ms."""

    begin: int
    function: str
    arguments: tuple[Any, ...]
    result: Any
    end: int = 0
    client: str = "a"
    key: str = "g"


def judged(judge: Callable[..., Verdict], lines: list[Line]) -> Verdict:
    events = [(line.begin, False, index) for index, line in enumerate(lines)]
    events += [(line.end or line.begin + 5, True, index) for index, line in enumerate(lines)]
    at_ms = 0
    history = History(lambda: at_ms * 10**6)
    numbers = {}
    for at_ms, ends, index in sorted(events):  # noqa: B007 - the clock reads it
        line = lines[index]
        if not ends:
            numbers[index] = history.invoke(line.client, line.function, *line.arguments, key=line.key)
        elif line.result in (LOST, FAILED):
            (history.unknown if line.result == LOST else history.fail)(numbers[index])
        else:
            history.complete(numbers[index], line.result)
    return judge(history.operations())


def check(judge: Callable[..., Verdict], lines: list[Line], said: str) -> None:
    """Assert that the judge finds the violation `said`, or none for ""."""
    verdict = judged(judge, lines)
    assert verdict.word == ("violation" if said else "ok"), verdict.because
    assert said in verdict.because


def put(begin: int, revision: Any, value: str = "", **more: Any) -> Line:
    result = revision if revision in (LOST, FAILED) else [revision]
    return Line(begin, "put", ("x", value or f"v{revision}"), result, **more)


def read(begin: int, level: str, revision: int, value: str | None = None, modified: int = 0) -> Line:
    return Line(begin, f"get_{level}", ("x", 1000) if level == "bounded" else ("x",), [revision, value, modified])


def txn(begin: int, revision: int, value: str | None) -> Line:
    return Line(begin, "txn", ([], [["x", value]]), [revision, True])


PUT = put(0, 5)
REFUSED_SWAP = Line(10, "cas", ("x", "v0", "v6"), [6, False])


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ([put(10, 7), read(20, "session", 7)], ""),
        ([put(10, 6), read(20, "session", 5)], "a read saw revision 5, but should have seen at least 6"),
        ([put(10, 7, end=25), read(20, "session", 6)], ""),
        ([read(10, "eventual", 3)], ""),
        ([read(10, "eventual", 3), read(20, "session", 4)], "revision 4, but should have seen at least 5"),
        ([put(10, LOST), Line(20, "get_session", ("x",), LOST)], ""),
    ],
)
def test_a_session_read_has_the_highest_revision_that_was_answered_to_its_client(lines: list[Line], said: str) -> None:
    check(judges.judge_session, [PUT, *lines], said)


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ([read(1005, "bounded", 4)], ""),
        ([read(1006, "bounded", 4)], "revision 4, but should have seen at least 5"),
        (
            [put(10, 7), read(20, "eventual", 3), read(2000, "bounded", 6)],
            "revision 6, but should have seen at least 7",
        ),
        ([put(10, LOST), read(2000, "bounded", 5), Line(2010, "get_bounded", ("x", 1000), LOST)], ""),
    ],
)
def test_a_bounded_read_has_all_answers_before_its_bound_by_a_slow_clock(lines: list[Line], said: str) -> None:
    check(judges.judge_bounded, [PUT, *lines], said)


GONE = read(40, "eventual", 9)


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ([put(10, LOST, "v8"), read(20, "eventual", 9, "v8", 8)], ""),
        (
            [put(10, FAILED, "v8"), read(20, "eventual", 9, "v8", 8)],
            "returned 'v8' before any client had tried to write",
        ),
        ([put(10, LOST, "v8"), read(20, "eventual", 9, "v8", 5)], "'v8' (written at 5), but should have returned 'v5'"),
        ([txn(10, 7, "v7"), read(20, "eventual", 9, "v5", 5)], "'v5' (written at 5), but should have returned 'v7'"),
        ([put(10, 6), read(20, "eventual", 9, "v5", 5)], "'v5' (written at 5), but should have returned 'v6'"),
        ([put(10, LOST, "v8"), read(20, "eventual", 7, "v8", 8)], "a value from the later revision 8"),
        ([REFUSED_SWAP, read(20, "eventual", 9, "v5", 5)], ""),
        ([GONE, Line(44, "delete", ("x",), LOST)], ""),
        ([GONE, Line(46, "delete", ("x",), LOST)], "nobody had deleted it"),
        ([GONE, Line(10, "delete", ("x",), FAILED)], "nobody had deleted it"),
        ([GONE, txn(10, 5, None)], "nobody had deleted it"),
        ([GONE, txn(10, 6, None)], ""),
        ([GONE, txn(10, 9, None)], ""),
        ([GONE, txn(10, 10, None)], "nobody had deleted it"),
    ],
)
def test_a_read_shows_only_what_a_request_may_have_done_by_its_revision(lines: list[Line], said: str) -> None:
    check(judges.judge_eventual, [PUT, *lines], said)


def watch(start: int, last: int, *revisions: int, key: str = "g") -> Line:
    return Line(40, "watch", (start,), [last, [[each, "x", f"v{each}"] for each in revisions]], key=key)


def watch_now(revision: int) -> Line:
    return Line(20, "watch_now", (), [revision, [[revision, "x", f"v{revision}"]]], end=50)


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ([watch(5, 5, 5)], ""),
        ([watch(1, 4, 5)], "outside of the revisions 1 to 4"),
        ([watch(6, 9, 5)], "outside of the revisions 6 to 9"),
        ([watch(5, 5, 5, 5)], "out of order, or twice"),
        ([watch(1, 4)], ""),
        ([watch(5, 9)], "the change of x at revision 5 is missing"),
        ([watch(1, 5)], "the change of x at revision 5 is missing"),
        ([watch(1, 9, key="other")], ""),
        ([txn(10, 7, None), watch(6, 9)], ""),
        ([Line(20, "changed", (5,), False)], "client had changed the key at revision 5"),
        ([Line(20, "changed", (6,), False), REFUSED_SWAP], ""),
        ([Line(4, "changed", (5,), False)], ""),
        ([Line(20, "changed", (5,), False, client="b")], ""),
        ([put(10, 6), watch_now(6)], "revision 6 was acknowledged before the watch began"),
        ([watch_now(6), put(25, 6)], ""),
        ([put(10, 7), watch_now(7)], "revision 7 was acknowledged before the watch began"),
        (
            [put(6, 7), read(12, "eventual", 3), watch_now(7)],
            "revision 7 was acknowledged before the watch began",
        ),
        ([watch_now(7), put(25, 7), put(35, 9)], ""),
        ([put(10, 6, end=30), watch_now(7), put(25, 7)], ""),
        ([watch_now(7), put(25, 6), put(35, 7)], "for new changes missed revision 6"),
        ([watch_now(7), put(25, 6, client="b"), put(35, 7)], ""),
        ([Line(20, "watch_now", (), LOST)], ""),
    ],
)
def test_a_watch_has_exactly_the_changes_of_its_group_from_its_start_on(lines: list[Line], said: str) -> None:
    check(judges.judge_watches, [PUT, *lines], said)


def hold(begin: int, end: int, token: int, left_ms: int = 0) -> Line:
    """Return an `acquire` whose holder is sure for a millisecond less than `left_ms`."""
    return Line(begin, "acquire", (1001,), [token, left_ms], end)


SURE = hold(0, 10, 7, 1000)


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ([SURE, hold(20, 1009, 9, 100), Line(30, "list", (), [9, []])], ""),
        ([SURE, hold(20, 1008, 9, 100)], "two clients are sure"),
        ([SURE, hold(20, 900, 9, 100)._replace(key="other")], ""),
        ([SURE, hold(20, 900, 9, 100), Line(30, "release", (7,), None, key="other")], "two clients are sure"),
        ([SURE, hold(20, 900, 9, 100), Line(30, "release", (7,), LOST), Line(950, "release", (7,), None)], ""),
        ([hold(0, 900, 9, 1000), hold(5, 10, 7, 100)], ""),
        ([hold(0, 5, 6), hold(6, 10, 7, 1000), hold(20, 900, 9, 100)], "two clients are sure"),
        ([hold(0, 10, 9), hold(5, 15, 6), hold(20, 30, 8)], "token 8 is not higher"),
        ([hold(0, 10, 7), hold(1, 11, 9), hold(2, 12, 7)], "two clients hold the lock with token 7"),
    ],
)
def test_a_holder_has_a_new_token_and_is_sure_only_after_all_earlier_holders(lines: list[Line], said: str) -> None:
    check(judges.judge_locks, lines, said)


def count(begin: int, version: Any, client: str = "a") -> Line:
    return Line(begin, "count", (), version if version in (LOST, FAILED) else [begin, version], client=client)


@pytest.mark.parametrize(
    ("judge", "lines", "because", "evidence"),
    [
        (judges.judge_once, [PUT, count(10, 1), count(20, 1, "b")], "2 times count: nothing is wrong", []),
        (
            judges.judge_once,
            [count(0, FAILED), count(10, 2)],
            "a key that only a changes has version 2; expected 1",
            [10],
        ),
        (
            judges.judge_once,
            [count(0, 1), count(10, LOST), count(20, 4)],
            "a key that only a changes has version 4; expected 2, or up to 1 more",
            [0, 20],
        ),
        (
            judges.judge_eventual,
            [read(0, "eventual", 5, "v5", 5), put(10, 5)],
            "a read returned 'v5' before any client had tried to write that value",
            [0, 10],
        ),
        (
            judge_lease_ids,
            [Line(0, "grant", (1,), [5, 5]), Line(10, "grant", (1,), LOST), Line(20, "grant", (1,), [5, 6]), PUT],
            "2 leases: nothing is wrong",
            [],
        ),
    ],
)
def test_a_verdict_has_its_reason_and_the_operations_that_prove_it(
    judge: Any, lines: list[Line], because: str, evidence: list[int]
) -> None:
    verdict = judged(judge, lines)

    assert (verdict.because, [each.invoked_ns // 10**6 for each in verdict.evidence]) == (because, evidence)


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ([put(2, 5)], "revision 5 was issued twice"),
        ([put(10, 6), put(20, 6)], "revision 6 is not higher than 6"),
        ([put(10, 9), put(20, 7)], "revision 7 is not higher than 9"),
        ([put(2, 3), put(20, 4)], "revision 4 is not higher than 5"),
        ([put(10, LOST), watch(5, 5 + GAP_MAX), Line(50, "look", (5,), [2 * GAP_MAX, True])], ""),
        ([watch(5, 6 + GAP_MAX)], "a watch continued"),
    ],
)
def test_a_revision_is_new_and_above_all_that_were_answered_before(lines: list[Line], said: str) -> None:
    check(judge_revisions, [PUT, *lines], said)


# --- leases, whose ids are the revisions of their grants here
def leased(lease: int) -> list[Line]:
    return [Line(lease, "grant", (1700,), [lease, lease]), Line(lease + 10, "attach", (lease,), [lease + 1, True])]


def look(begin: int, lease: int, revision: int, is_there: bool, end: int = 0) -> Line:
    return Line(begin, "look", (lease,), [revision, is_there], end)


OUTLIVED = [*leased(7), look(2000, 7, 18, False), look(3000, 5, 21, True)]


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        (
            [Line(90, "revoke", (5,), FAILED), look(100, 5, 9, False)],
            "lease 5 should last 1700 ms, but expired 100 ms after",
        ),
        ([look(50, 5, 20, True), look(100, 5, 9, False)], "expired"),
        ([look(100, 5, 9, False, end=2000), look(200, 5, 9, False)], "expired 200 ms after"),
        ([look(100, 5, 9, False), Line(200, "revoke", (5,), [0, False])], "expired"),
        ([Line(30, "grant", (1700,), LOST), look(100, 8, 9, False), Line(110, "list", (), [9, []])], ""),
        ([*OUTLIVED, Line(100, "keep", (5,), FAILED)], "lease 5 still exists at revision 21"),
        ([*OUTLIVED, Line(100, "look", (5,), LOST)], "lease 5 still exists at revision 21"),
        ([*OUTLIVED, Line(3010, "keep", (5,), LOST)], "lease 5 still exists at revision 21"),
        ([*OUTLIVED, *leased(3), look(2010, 3, 19, False)], "lease 5 still exists at revision 21"),
        ([look(2000, 5, 9, False), look(2010, 5, 10, True)], "lease 5 still exists at revision 10"),
    ],
)
def test_only_a_request_that_may_have_been_done_excuses_a_lease(lines: list[Line], said: str) -> None:
    check(judge_leases, [*leased(5), *lines], said)


def test_the_judge_of_leases_counts_those_that_it_saw_end() -> None:
    verdict = judged(judge_leases, [*leased(5), *leased(7), look(2000, 5, 18, False)])

    assert verdict.because == "2 leases, of which 1 were seen to end: nothing is wrong"


# --- the model
STATE = ModelState(5, (("x", "v5"),))


@pytest.mark.parametrize(
    ("call", "fits", "after"),
    [
        (Call("put", "g", ("y", "v"), (5,)), False, STATE),
        (Call("put", "g", ("y", "v"), (6,)), True, ModelState(6, (("x", "v5"), ("y", "v")))),
        (Call("cas", "g", ("x", "v0", "v"), (4, False)), False, STATE),
        (Call("cas", "g", ("x", "v0", "v"), (5, False)), True, STATE),
        (Call("cas", "g", ("x", "v0", "v"), (9, False)), True, STATE),
        (Call("txn", "g", ((), (("x", None), ("y", None))), (6, True)), True, ModelState(6)),
        (Call("txn", "g", ((), (("y", None),)), (5, True)), True, STATE),
        (Call("guard", "g", (5, "v"), result=True), True, ModelState(5)),
        (Call("guard", "g", (4, "v"), result=False), True, STATE),
    ],
)
def test_only_a_change_needs_a_new_revision_and_moves_the_model(call: Call, fits: bool, after: ModelState) -> None:
    assert ItemsModel().step(STATE, call) == (fits, after)


def test_each_group_is_judged_alone_and_without_the_operations_of_other_judges() -> None:
    calls = [Call("put", "g"), Call("get", "h"), Call("watch", "g")]

    assert list(map(ItemsModel().partition, calls)) == ["g", "h", "elsewhere"]
