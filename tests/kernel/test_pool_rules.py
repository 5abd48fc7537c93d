"""Places and batches in rare states: after a restart, beside tells and timers, and with mixed deadlines."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
from msgspec import Raw

from tests.kernel.pools import Double, Limited, Parse, Peek, Pool, Serial, Slow, Worker
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.errors import Refused
from zactor.message import Message, Opaque


class Nap(Message[None]):
    n: int
    seconds: float = 0.0


class Single(Worker):
    @on(concurrency=1)
    async def one(self, message: Nap) -> None:
        self.begun.append(message.n)
        if message.seconds:
            await self.sleep(message.seconds)

    @on
    def parse(self, message: Parse) -> int:
        return self.after(1, Nap(n=int(message.text)))


def test_a_timer_does_not_overtake_the_messages_that_wait_when_a_place_becomes_free() -> None:
    pool = Pool("near", Single)
    pool.start(Nap(n=1, seconds=1), Nap(n=2), Nap(n=3), Parse(text="4"))

    pool.end()

    assert pool.actor().begun == [1, 2, 3, 4]


@pytest.mark.parametrize(("mailbox_size", "how"), [(4, "send"), (1000, "send"), (None, "tell")])
def test_more_waiting_messages_than_a_turn_takes_all_begin_in_their_order(mailbox_size, how: str) -> None:
    pool = Pool("near", Single, mailbox_size=mailbox_size)
    pool.caller.say("worker", Nap(n=0, seconds=1))
    for n in range(1, 140):
        if how == "tell":
            pool.caller.say("worker", Nap(n=n))
        else:
            pool.caller.send(pool.target, Nap(n=n), 9)

    pool.run(2)

    assert pool.actor().begun == list(range(140))


def test_a_free_place_stays_empty_while_a_plain_handler_waits() -> None:
    pool = Pool("near", Single)
    pool.start(Nap(n=1, seconds=1), Nap(n=2), Serial(n=3, seconds=2))

    pool.run(1.5)
    assert pool.actor().begun == [1, 3]
    pool.end()
    assert pool.actor().begun == [1, 3, 2]


def test_a_handler_that_ends_at_once_takes_no_place() -> None:
    pool = Pool("near", Single)
    pool.start(Limited(n=1, seconds=5), Nap(n=2), Nap(n=3))

    pool.run()

    assert pool.actor().begun == [1, 2, 3]
    pool.end()


class Fragile(Worker):
    @on(batch=4, concurrency=1)
    async def slow(self, messages: list[Slow]) -> list[int]:
        return await super().slow(messages)


@pytest.mark.parametrize("kind", [Limited, Slow])
def test_a_restart_frees_all_places_and_reports_each_tell_that_it_cuts_off(kind: Any) -> None:
    pool = Pool(kind=Fragile)
    for n in (1, 2, 3):
        pool.caller.say("worker", kind(n=n))
    pool.start(Parse(text="no number"))
    pool.run(2)
    assert dict(pool.kernel("worker").dead) == {"failed": 3}

    pool.start(kind(n=4), kind(n=5), kind(n=6))
    pool.run()

    assert pool.actor().begun == [4, 5, 6]
    pool.end()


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


def test_the_mailbox_has_its_whole_size_again_after_queued_asks_are_cancelled() -> None:
    pool = Pool("near", Single, mailbox_size=3)
    pool.start(Limited(n=1, seconds=0), Nap(n=1, seconds=5))
    pool.run()
    for _ in range(2):
        asks = pool.start(*[Nap(n=2) for _ in range(3)])
        pool.run()
        assert not pool.kernel("worker").queue, "the free places of another handler are no work"
        assert pool.outcomes(pool.start(Peek())) == ["Overloaded"]

        pool.cancel(*asks)

        assert pool.outcomes(asks) == ["NotBegun"] * 3
    pool.end()


@pytest.mark.parametrize("place", ["near", "far"])
def test_asks_with_deadlines_in_any_order_each_end_at_their_own(place: str) -> None:
    pool = Pool(place)
    pool.caller.say("worker", Serial(n=1, seconds=50))
    pool.start(Peek())
    timeouts_s = (4, 2, 5, 1, 3)
    asks = [pool.start(Peek(), timeout_s=seconds)[0] for seconds in timeouts_s]
    pool.run(0.5)

    for now_s in range(6):
        assert [ask.done for ask in asks] == [seconds <= now_s for seconds in timeouts_s]
        pool.run(1)


def test_handlers_with_deadlines_in_any_order_are_each_cancelled_at_their_own() -> None:
    pool = Pool()
    for seconds in (3, 1, 2):
        pool.start(Limited(n=seconds, seconds=50), timeout_s=seconds)
    pool.run(0.5)
    pool.virtual.pause("caller")

    for now_s in range(4):
        assert pool.actor().cancelled == [1, 2, 3][:now_s]
        pool.run(1)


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
