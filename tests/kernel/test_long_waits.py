"""A finite wait of over ten years warns once, and names its line. It keeps its meaning."""

from __future__ import annotations

import math
import warnings
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import pytest

from zactor import Actor, Duration, Message, Ref, on, units
from zactor.units import LONG_S, NEVER_NS, WAIT_NS_MAX, Nanoseconds, to_ns, to_seconds


class Go(Message[None]):
    pass


class Echo(Message[int], idempotent=True):
    pass


class Waiter(Actor):
    expiry: Duration = 5 * 10**9
    other: Ref[Echo] | None = None
    use: Any = None

    @on
    def go(self, message: Go) -> None:
        self.use(self)

    @on
    def echo(self, message: Echo) -> int:
        return 1


@pytest.fixture
def caught(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[warnings.WarningMessage]]:
    monkeypatch.setattr(units, "_places_of_long_waits", set())
    with warnings.catch_warnings(record=True, action="always") as found:
        yield found


USES: dict[str, Callable[[Any, float], object]] = {
    "after": lambda actor, span: actor.after(span, Echo()),
    "every": lambda actor, span: actor.every(span, Echo()),
    "sleep": lambda actor, span: actor.sleep(span),
    "ask": lambda actor, span: actor.ask(actor.other, Echo(), span),
    "retry": lambda actor, span: actor.ask(actor.other, Echo(), span, retry=True),
    "ask_soon": lambda actor, span: actor.ask_soon(lambda: None, span),
    "map": lambda actor, span: actor.map(actor.other, [], timeout_s=span),
}


@pytest.mark.parametrize("name", USES)
@pytest.mark.parametrize("is_finite", [True, False])
def test_half_a_duration_warns_once_at_its_line_and_infinity_does_not(virtual, caught, name, is_finite) -> None:
    virtual.add("waiter", Waiter, other=virtual.add("other", Waiter))
    virtual.run(0.1)
    virtual.actor("waiter").use = lambda actor: USES[name](actor, actor.expiry / 2 if is_finite else math.inf)

    for _ in range(2):
        virtual.ask("waiter", Go())

    start = f"{__file__}:{USES[name].__code__.co_firstlineno}: a timer, timeout or sleep waits 79 years. "
    assert [str(each.message)[: len(start)] for each in caught] == [start] * is_finite


@pytest.mark.platform
@pytest.mark.parametrize("is_keyed", [False, True])
def test_the_timer_of_a_durable_actor_or_an_entity_warns(virtual, caught, is_keyed: bool) -> None:
    class Holder(Actor, durable=True, keyed=is_keyed):
        @on
        def go(self, message: Go) -> None:
            self.after(2.5e9, Go())

    virtual.add("holder", Holder)

    virtual.ask("holder:a" if is_keyed else "holder", Go())

    assert ["waits 79 years" in str(each.message) for each in caught] == [True]


@pytest.mark.parametrize(
    ("span", "span_ns", "count"),
    [
        (LONG_S, LONG_S * 10**9, 0),
        (10**9, 10**18, 1),
        (timedelta(seconds=10**9), 10**18, 1),
        (Nanoseconds(10**9) * 10**9, 10**18, 1),
        (3e10, WAIT_NS_MAX, 1),
        (math.inf, NEVER_NS, 0),
    ],
)
def test_a_long_time_keeps_its_value_as_far_as_a_frame_can_hold_it(caught, span, span_ns: int, count: int) -> None:
    assert (to_ns(span), len(caught)) == (span_ns, count)


def test_seconds_for_a_client_are_checked_too(caught) -> None:
    assert (to_seconds(math.inf), to_seconds(2.5e9), len(caught)) == (math.inf, 2.5e9, 1)


def test_the_rest_of_an_infinite_wait_gets_no_warning(caught) -> None:
    to_ns((NEVER_NS - 3600 * 10**9) / 1e9)

    assert caught == []


def test_a_filter_that_makes_errors_of_warnings_ends_no_wait(caught) -> None:
    warnings.simplefilter("error")

    assert (to_ns(10**9), len(caught)) == (10**18, 1)
