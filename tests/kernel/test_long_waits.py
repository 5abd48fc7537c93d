"""A timer refuses a number that is still in nanoseconds, and names its line. Arithmetic keeps its values."""

from __future__ import annotations

import math
import pickle
import random
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from zactor import Actor, ActorFailed, Duration, Message, Ref, on
from zactor.units import LONG_S, NEVER_NS, WAIT_NS_MAX, Nanoseconds, to_ns, to_seconds
from zactor.values.storing import stored
from zactor.values.wire.codec import encoded, packed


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
@pytest.mark.parametrize(("expiry", "formula"), [("2ms", "span / 2"), ("200ms", "0.5 * span")])
def test_half_a_duration_is_refused_at_its_line_and_infinity_is_not(virtual, name, expiry, formula) -> None:
    virtual.add("waiter", Waiter, other=virtual.add("other", Waiter), expiry=expiry)
    virtual.run(0.1)
    virtual.actor("waiter").use = lambda actor: USES[name](actor, math.inf)
    virtual.ask("waiter", Go())

    virtual.actor("waiter").use = lambda actor: USES[name](actor, computed(formula, actor.expiry))

    with pytest.raises(ActorFailed, match=f"{USES[name].__code__.co_firstlineno}: the time .* seems to be in nano"):
        virtual.ask("waiter", Go())


@pytest.mark.parametrize("expiry", ["216ms", "2700ms", "27s", "3h", "1d"])
@pytest.mark.parametrize("formula", ["0.5 * span", "1.0 * span"])
def test_a_duration_whose_nanoseconds_look_like_whole_days_is_refused_too(virtual, expiry, formula) -> None:
    virtual.add("waiter", Waiter, other=virtual.add("other", Waiter), expiry=expiry)
    virtual.run(0.1)
    virtual.actor("waiter").use = lambda actor: actor.after(computed(formula, actor.expiry), Go())

    with pytest.raises(ActorFailed, match="seems to be in nanoseconds"):
        virtual.ask("waiter", Go())


@pytest.mark.platform
@pytest.mark.parametrize("is_keyed", [False, True])
def test_the_timer_of_a_durable_actor_or_an_entity_refuses_it_too(virtual, is_keyed: bool) -> None:
    class Holder(Actor, durable=True, keyed=is_keyed):
        @on
        def go(self, message: Go) -> None:
            self.after(Nanoseconds(10**6) // 2, Go())

    virtual.add("holder", Holder)

    with pytest.raises(ActorFailed, match="nanoseconds"):
        virtual.ask("holder:a" if is_keyed else "holder", Go())


def computed(formula: str, span: int) -> Any:
    return eval(formula, {"span": span, "rng": random.Random(1)})


@pytest.mark.parametrize(
    ("formula", "span_ns"),
    [
        *((each, 10**6) for each in ("span / 2", "span // 3", "span * 1.5", "2 * (span / 3)", "span - 5")),
        *((each, 10**6) for each in ("span + span / 2", "span - span // 4", "rng.uniform(span / 2, span)")),
        *((each, 2 * 10**8) for each in ("0.5 * span", "int(span / 2)", "float(span)")),
    ],
)
@pytest.mark.parametrize("convert", [to_ns, to_seconds])
def test_a_result_in_nanoseconds_is_refused_but_is_otherwise_a_plain_number(formula, span_ns, convert) -> None:
    result = computed(formula, Nanoseconds(span_ns))
    plain = computed(formula, span_ns)

    with pytest.raises(TypeError, match="Divide a Duration by 1e9"):
        convert(result)
    for way in (repr, pickle.dumps, stored.dumps, encoded, lambda each: encoded(packed([each], Any))):
        assert way(pickle.loads(pickle.dumps(result))) == way(plain)
        assert way is pickle.dumps or way(result) == way(plain)


@pytest.mark.parametrize(
    "formula",
    ["span / 1e9 / 2", "span / 2e9", "span / 2 / 1e9", "span * 1e-9", "span / 1000 / 1000 / 1000", "span / (span * 2)"],
)
def test_a_result_in_seconds_keeps_its_value(formula: str) -> None:
    result = computed(formula, Nanoseconds(5 * 10**9))

    assert (type(result), to_seconds(result)) == (float, computed(formula, 5 * 10**9))


@pytest.mark.parametrize(
    ("span", "span_ns"),
    [
        (LONG_S - 1, (LONG_S - 1) * 10**9),
        (36_500 * 86_400, 36_500 * 86_400 * 10**9),
        (3650 * 86_400, 3650 * 86_400 * 10**9),
        (timedelta(seconds=10**9), 10**18),
        (Nanoseconds(10**9) * 10**9, 10**18),
        (Nanoseconds(5) + Nanoseconds(2), 7),
        (Nanoseconds(0) / 2, 0),
        (timedelta.max, WAIT_NS_MAX),
        (math.inf, NEVER_NS),
    ],
)
def test_any_other_time_keeps_its_value_as_far_as_a_frame_can_hold_it(span, span_ns: int) -> None:
    assert to_ns(span) == span_ns


@pytest.mark.platform
def test_the_rest_of_a_long_timeout_is_taken_when_zactor_passes_it_on_in_seconds(virtual) -> None:
    answers = []

    class Caller(Actor):
        other: Ref[Echo]

        @on
        async def go(self, message: Go) -> None:
            answers.append(await self.ask(self.other, Echo(), timedelta(days=4000, seconds=1), retry=True))

    class Counter(Actor, durable=True):
        @on
        def echo(self, message: Echo) -> int:
            return 1

    virtual.ask(virtual.add("caller", Caller, other=virtual.add("counter", Counter)), Go())

    assert answers == [1]
