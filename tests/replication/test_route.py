"""Where a client asks: it is told who leads, and avoids a replica that has failed."""

from __future__ import annotations

from typing import Any

from zactor.errors import AskTimeout, ConnectionLost
from zactor.message import Ref
from zactor.replication.clients.route import AVOIDED_NS, FIRST_ATTEMPT_S, FIRST_ATTEMPT_S_MAX, SUSPECTED_TIMES, Route
from zactor.replication.messages import NotLeader

A, B, C = (Ref[Any](name) for name in "abc")


def not_leader(leader: str = "") -> NotLeader:
    return NotLeader("it does not lead", leader)


def test_one_that_knows_who_leads_is_followed_at_once() -> None:
    route = Route((A, B, C))
    assert route.failed(A, not_leader("c"))
    assert route.current == C


def test_one_that_knows_nobody_sends_it_on_after_a_pause() -> None:
    route = Route((A, B, C))
    assert not route.failed(A, not_leader())
    assert route.current == B
    assert not route.failed(B, not_leader("b"))  # elected, and not serving yet
    assert route.current == B


def test_one_that_does_not_answer_is_asked_again_only_when_another_names_it() -> None:
    route = Route((A, B, C))
    assert not route.failed(A, AskTimeout())
    for target in (B, C, B):
        assert route.current == target
        assert not route.failed(target, not_leader())
    assert route.failed(route.current, not_leader("a"))
    assert route.current == A


def test_one_that_is_named_again_and_again_is_asked_once_more() -> None:
    route = Route((A, B, C))
    route.failed(A, ConnectionLost())
    for _ in range(SUSPECTED_TIMES - 1):
        assert not route.failed(route.current, not_leader("a"))
    assert route.failed(route.current, not_leader("a"))
    assert route.current == A


def test_whoever_failed_elsewhere_goes_where_others_have_found_the_leader() -> None:
    route = Route((A, B, C))
    route.failed(A, not_leader("c"))
    assert route.failed(A, not_leader("c"))
    assert route.current == C
    route.failed(C, AskTimeout())
    assert not route.failed(C, AskTimeout())


def test_of_one_alone_nothing_else_is_asked_and_an_attempt_may_take_long() -> None:
    route = Route((A,))
    assert not route.failed(A, ConnectionLost())
    assert route.current == A
    assert route.attempt_s(0) > 5.0 > Route((A, B)).attempt_s(0)


def test_what_every_replica_can_do_goes_to_each_in_turn() -> None:
    route = Route((A, B, C))
    assert {route.any().name for _ in range(3)} == {"a", "b", "c"}


def test_a_leader_that_joined_later_is_followed_and_becomes_one_of_the_replicas() -> None:
    route = Route((A,))
    assert route.failed(A, not_leader("b"))
    assert (route.current.name, len(route), route.first_attempt_s) == ("b", 2, FIRST_ATTEMPT_S)
    assert not route.failed(route.current, AskTimeout())
    assert route.current == A
    assert not route.failed(A, not_leader())
    assert route.current.name == "b", "of two replicas, the suspect is the only other one"


def test_new_replicas_keep_the_leader_only_if_it_is_among_them() -> None:
    route = Route((A,))
    route.follow((A, B, C))
    assert route.first_attempt_s == FIRST_ATTEMPT_S
    route.failed(A, not_leader("c"))
    route.follow((B, C))
    assert route.current == C
    route.follow((A, B))
    assert not route.failed(C, AskTimeout()), "nobody has named the next target"
    assert route.current == A


def test_a_replica_gets_no_watch_for_a_while_after_one_has_failed() -> None:
    route = Route((A, B, C))

    def watched(now_ns: int) -> set[str]:
        return {route.watched(now_ns).name for _ in range(3)}

    route.avoid(B, 5)
    assert (watched(AVOIDED_NS + 4), watched(AVOIDED_NS + 5)) == ({"a", "c"}, {"a", "b", "c"})
    route.avoid(A, 6)
    route.avoid(C, 7)
    assert watched(8) == {"b"}


def test_refusals_keep_the_timeout_only_after_a_timeout_until_a_leader_is_named() -> None:
    for error, is_hung in ((ConnectionLost(), False), (AskTimeout(), True)):
        route = Route((A, B, C))
        route.failed(A, error)
        assert (route.keeps_timeout(not_leader()), route.keeps_timeout(AskTimeout())) == (is_hung, False)
        route.failed(B, not_leader("c"))
        assert not route.keeps_timeout(not_leader("a"))
        assert route.failed(C, not_leader("a"))


def test_the_first_timeout_is_twice_the_longest_recent_wait_within_its_bounds() -> None:
    route = Route((A, B, C))

    def timeout_after(waited_s: float, at_s: int) -> float:
        route.note_wait(at_s * 10**9 - int(waited_s * 1e9), at_s * 10**9)
        return route.first_attempt_s

    assert timeout_after(0.001, 1) == FIRST_ATTEMPT_S
    assert [timeout_after(*each) for each in ((0.4, 2), (0.001, 3), (0.3, 11), (0.001, 20))] == [0.8] * 4
    assert timeout_after(0.001, 22) == FIRST_ATTEMPT_S
    assert timeout_after(9.0, 40) == FIRST_ATTEMPT_S_MAX
