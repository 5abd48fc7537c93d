"""Asks that wait in a mailbox end at their own deadlines, and a cancelled ask leaves the others alone."""

from __future__ import annotations

import random

import pytest
from msgspec import Raw

from tests.kernel.balance import assert_all_balanced
from tests.kernel.napping import Nap, Single
from tests.kernel.pools import Limited, Peek, Pool, Serial
from tests.kernel.test_sessions import Hold, Item, received, two
from tests.kernel.working import Plain, Work, started
from zactor.actor import Actor, on
from zactor.errors import NotBegun
from zactor.kernel.asking.cancelling import SEARCH_MAX
from zactor.message import Opaque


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


@pytest.mark.parametrize("process", ["front", "back"])
def test_cancelling_asks_in_a_long_mailbox_leaves_the_others_in_their_order(process: str) -> None:
    virtual, _, back, _ = two()
    outside = virtual.outside(process)
    outside.say("far", Hold())
    asks = [outside.ask(outside.to("far"), Item(number=number), 60) for number in range(2 * SEARCH_MAX)]
    cancelled = random.Random(1).sample(range(len(asks)), SEARCH_MAX)
    virtual.run(seconds=0.1)

    for number in cancelled:
        outside.cancel(asks[number])
    virtual.run(seconds=0.1)
    outside.say("far", Item(number=len(asks)))
    virtual.run()

    assert received(back) == [number for number in range(len(asks) + 1) if number not in cancelled]
    assert all(isinstance(asks[number].error, NotBegun) for number in cancelled)
    assert_all_balanced(virtual)


class Pooled(Plain):
    @on(concurrency=2)
    async def work(self, message: Work) -> None:
        self.done += 1


class Batched(Plain):
    @on(batch=2)
    def work(self, messages: list[Work]) -> None:
        self.done += len(messages)


@pytest.mark.parametrize("kind", [Plain, Pooled, Batched])
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("left_ns", [0, 1])
@pytest.mark.parametrize("message", [Work(), Opaque(name=Work.wire, body=Raw(b"\x90"))])
def test_an_ask_is_begun_only_before_its_deadline(message, kind: type[Actor], count: int, left_ns: int) -> None:
    virtual, kernel, outside = started(kind)
    for _ in range(count):
        outside.ask(outside.to("actor"), message, 1.0)

    virtual.now_ns += 10**9 - left_ns  # the process was held up
    kernel.run()

    done = kernel.cells["actor"].actor.done
    assert (done, kernel.dead["expired"]) == ((count, 0) if left_ns else (0, count))
    assert_all_balanced(virtual)
