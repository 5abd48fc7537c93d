"""Which message gets a free place of a pool: beside timers and plain handlers, and after a restart."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.napping import Nap, Single
from tests.kernel.pools import Limited, Parse, Pool, Serial, Slow, Worker
from zactor.actor import on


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
