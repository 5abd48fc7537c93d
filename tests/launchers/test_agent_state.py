"""To which launcher an agent listens, and what it tells the next one."""

from __future__ import annotations

from typing import Any

import pytest

from zactor.launchers.remote.protocol import NEW_S, PROTOCOL, AgentEvent, AgentHello, AgentState, AgentWelcome
from zactor.live.process import ProcessReport


def desk(take: int = 0) -> AgentState:
    return AgentState("hand", "0.1.0", "quick", "c1", take, now_s=100.0)


def greet(launcher: str = "one", take: int = 1, **more: Any) -> AgentHello:
    return AgentHello(PROTOCOL, "quick", "c1", launcher, f"the launcher {launcher}", take, **more)


def met(hand: AgentState, said: AgentHello) -> AgentWelcome:
    return hand.greet(said, wall_ns=0)


def test_who_only_looks_takes_nothing_over() -> None:
    hand = desk(take=3)

    assert met(hand, greet(take=0)).take == 3
    assert not met(hand, greet(take=0)).has_launcher
    assert not met(hand, greet(take=4)).refused


def test_a_later_launcher_takes_over_and_the_earlier_one_is_told_who_it_is() -> None:
    hand = desk()
    met(hand, greet("one", 1))
    met(hand, greet("two", 2))

    assert met(hand, greet("one", 1)).refused == "the launcher two has taken over"
    assert not met(hand, greet("two", 2)).refused


def test_of_two_with_the_same_number_all_hands_choose_the_same() -> None:
    for order in (("one", "two"), ("two", "one")):
        hand = desk()
        answers = {name: met(hand, greet(name, 5)).refused for name in order}
        answers |= {name: met(hand, greet(name, 5)).refused for name in order}
        assert [name for name, refused in answers.items() if not refused] == ["two"]


def test_a_number_that_was_taken_before_a_restart_of_the_host_counts() -> None:
    assert "has taken over" in met(desk(take=7), greet(take=6)).refused


@pytest.mark.parametrize(
    ("said", "why"),
    [
        (AgentHello(PROTOCOL + 1, "quick", "c1", "one", take=1), f"speaks protocol {PROTOCOL}"),
        (AgentHello(PROTOCOL, "other", "", "one", take=1), "another topology"),
        (AgentHello(PROTOCOL, "quick", "c2", "one", take=1), "another topology"),
    ],
)
def test_who_means_something_else_is_refused(said: AgentHello, why: str) -> None:
    assert why in met(desk(), said).refused


def test_the_same_launcher_goes_on_where_it_was_and_another_one_gets_the_whole() -> None:
    hand = desk()
    met(hand, greet("one", 1))
    hand.began("store", "run", 4)
    hand.say(AgentEvent("store", pid=17))
    hand.say(AgentEvent("store", report=ProcessReport("life", node="store", state="created")))
    hand.say(AgentEvent("store", report=ProcessReport("life", node="store", state="ready")))

    assert len(hand.session.repeat(1)) == 2
    found = met(hand, greet("two", 2))

    assert found.runs
    assert found.processes["store"].pid == 17
    assert [report.state for report in found.processes["store"].reports.values()] == ["ready"]
    assert hand.session.repeat(0) == []


def test_a_process_that_ended_while_nobody_listened_is_still_told_of() -> None:
    hand = desk()
    hand.began("store", "run", 4)
    hand.say(AgentEvent("store", code=-9))

    found = met(hand, greet())

    assert not found.runs
    assert (found.processes["store"].incarnation, found.processes["store"].code) == (4, -9)


def test_processes_go_on_alone_for_as_long_as_their_launcher_said() -> None:
    hand = desk()
    assert not hand.is_alone(100.0 + NEW_S - 1)
    assert hand.is_alone(100.0 + NEW_S)
    met(hand, greet(alone_s=60.0))
    assert not hand.is_alone(1000.0)

    hand.left(1000.0)

    assert not hand.is_alone(1059.0)
    assert hand.is_alone(1060.0)
    met(hand, greet("two", 2))
    hand.left(2000.0)
    assert not hand.is_alone(1e9)
