"""Streams beside each other: each has its own deadline, window and order."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.kernel.pools import Pool
from tests.kernel.test_streams import Count, Source
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.errors import ActorFailed
from zactor.kernel.caller import Caller
from zactor.kernel.streaming.stream_parts import WINDOW_ITEMS
from zactor.message import Opaque, Ref


def open_stream(pool: Pool, message: Count, timeout_s: float = 100) -> Any:
    cell = pool.kernel("caller").cells[pool.caller.ref.name]
    return Caller(cell).stream(pool.target, message, int(timeout_s * 1e9))


@pytest.mark.invariants_of("StreamInflow", "StreamWriter")
def test_silent_streams_with_timeouts_in_any_order_each_fail_at_their_own() -> None:
    pool, timeouts_s = Pool(kind=Source), (4, 2, 1, 3)
    inflows = [open_stream(pool, Count(pause_s=50), seconds) for seconds in timeouts_s]
    pool.run(0.5)

    for now_s in range(5):
        assert [each.has_ended for each in inflows] == [seconds <= now_s for seconds in timeouts_s]
        assert pool.actor().running == 4 - now_s
        pool.run(1)


@pytest.mark.parametrize("place", ["near", "far", "relayed"])
def test_a_writer_gets_credit_only_for_what_its_own_reader_has_consumed(place: str) -> None:
    pool = Pool(place, Source)
    first, second = open_stream(pool, Count()), open_stream(pool, Count())
    pool.run(1)
    assert pool.actor().yielded == 2 * WINDOW_ITEMS

    taken = sum(part.count for part in first.take())
    pool.run(1)
    assert pool.actor().yielded == 2 * WINDOW_ITEMS

    first.take()
    pool.run(1)
    assert pool.actor().yielded == 2 * WINDOW_ITEMS + taken
    assert (first.has_ended, second.has_ended) == (False, False)


@pytest.mark.parametrize("place", ["near", "far"])
def test_the_items_before_a_restart_of_the_writer_do_not_look_complete(place: str) -> None:
    class Fragile(Source):
        @on(interleave=True)
        async def numbers(self, message: Count) -> AsyncIterator[int]:
            assert message.count
            yield 1
            try:
                await self.sleep(5)
            except GeneratorExit:
                return

    pool = Pool(place, Fragile)
    inflow = open_stream(pool, Count())
    pool.run(1)
    open_stream(pool, Count(count=0))
    pool.run(1)

    assert [part.count for part in inflow.take()] == [1]
    with pytest.raises(ActorFailed):
        inflow.take()


class Twice(Actor):
    """Forwards a stream, and does so again at once or after its end."""

    is_at_once: bool = False

    @on
    def request(self, message: Opaque) -> Later[Opaque]:
        later = self.later()
        for _ in range(1 + self.is_at_once):
            self.forward(later, Ref("behind"), message, self.done, (later, message))
        return later

    def done(self, request: Any, answer: Opaque | None, error: Exception | None) -> None:
        later, message = request
        self.forward(later, Ref("behind"), message, self.done, request)


@pytest.mark.parametrize("is_at_once", [False, True])
def test_a_stream_that_runs_or_has_items_is_not_forwarded_again(is_at_once: bool) -> None:
    pool = Pool(kind=Twice, given={"is_at_once": is_at_once})
    pool.kernel("worker").life.spawn(Source, "behind")

    open_stream(pool, Count(count=2))
    pool.run(1)

    assert ["already forwarded" in each["error"] for each in pool.logged("handler_failed")] == [True]
