"""When a batch begins and ends, and which of its messages fail with it."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
from msgspec import Raw

from tests.kernel.pools import Double, Peek, Pool, Slow, Worker
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.errors import Refused
from zactor.message import Message, Opaque


@pytest.mark.parametrize("timeouts_s", [(0.5, 5), (5, 0.5)])
def test_a_batch_outlives_the_deadline_of_its_most_impatient_caller(timeouts_s: tuple[float, float]) -> None:
    pool = Pool("near")
    asks = [pool.start(Slow(n=1), timeout_s=seconds)[0] for seconds in timeouts_s]

    assert pool.outcomes(asks) == [1 if seconds > 1 else "AskTimeout" for seconds in timeouts_s]
    assert pool.actor().batches == [[1, 1]]


def test_each_batch_has_its_own_time_to_fill() -> None:
    class Patient(Worker):
        @on(batch=3, wait_s=1)
        def double(self, messages: list[Double]) -> list[int]:
            self.batches.append([each.n for each in messages])
            return self.batches[-1]

    pool = Pool("near", Patient)
    cancelled = pool.start(Double(n=0))
    pool.run(0.7)
    pool.cancel(*cancelled)
    pool.run(0.1)
    for numbers, seconds in (((1,), 0.7), ((2, 3, 4), 0.7), ((5,), 0.5)):
        pool.start(*[Double(n=n) for n in numbers])
        pool.run(seconds)

    assert pool.actor().batches == [[1, 2, 3], [4, 5]]


class Half(Actor):
    @on(batch=4)
    def double(self, messages: list[Double], laters: list[Later[int]]) -> None:
        self.kept = laters
        laters[1].reply(7)
        if messages[0].n:
            return (each for each in laters)
        raise Refused("the rest")


def test_a_batch_with_laters_that_raises_fails_only_the_unanswered_asks() -> None:
    pool = Pool(kind=Half)

    assert pool.outcomes(pool.start(*[Double(n=n) for n in range(3)])) == ["Refused", 7, "Refused"]
    assert pool.outcomes(pool.start(Double(n=1), Double(n=1))) == ["ActorFailed", 7]
    pool.end()


class Picky(Actor):
    @on(batch=4)
    def double(self, messages: list[Double]) -> list[int]:
        return [(0, Refused("no"), ValueError("bad"))[each.n] for each in messages]


def test_an_error_for_a_tell_in_a_batch_is_a_dead_letter_and_a_refusal_is_only_logged() -> None:
    pool = Pool(kind=Picky)
    for n in range(3):
        pool.caller.say("worker", Double(n=n))

    assert pool.outcomes(pool.start(Double(n=2))) == ["ActorFailed"]
    pool.end()
    assert dict(pool.kernel("worker").dead) == {"failed": 1}


@pytest.mark.parametrize(
    ("message", "name"),
    [
        (Peek(), "Peek"),
        (Opaque(name="unknown", body=Raw(b"\x90")), "Opaque"),
        (Opaque(name=Double.wire, body=Raw(b"\x90")), "Opaque"),
    ],
)
def test_a_message_that_no_handler_can_read_fails_alone(message: Message[Any], name: str) -> None:
    pool = Pool("near", Picky)
    asks = pool.start(Double(n=0), message, Double(n=0))

    assert pool.outcomes(asks) == [0, "Unhandled", 0]
    assert str(asks[1].error) == f"worker handles Double, not {name}"


@pytest.mark.parametrize(
    ("result", "text"),
    [
        (None, "a NoneType"),
        ("x", "a str"),
        (np.array(1), "ndarray"),
        ((1, 2), "a list of 2"),
        ((n for n in [1]), "<genexpr>"),
    ],
)
def test_a_batch_that_returns_no_list_of_answers_fails_also_for_a_timer(result: Any, text: str) -> None:
    class Wrong(Actor):
        @on(batch=2)
        def double(self, messages: list[Double]) -> list[int]:
            return result

    pool = Pool("near", Wrong)
    pool.actor().after(0, Double(n=1))
    pool.run()

    assert [text in each["error"] for each in pool.logged("handler_failed")] == [True]
