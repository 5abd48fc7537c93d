"""An ask of a lost session says by its own lane whether it had left, and a new session begins clean."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.pools import Peek, Pool, Serial, Worker
from zactor.actor import on
from zactor.errors import ConnectionLost
from zactor.message import Bulk, Message


class Upload(Message[None]):
    content: Bulk = b"x"


class Store(Worker):
    @on(interleave=True)
    async def upload(self, message: Upload) -> None:
        await self.nap([7], 1)


@pytest.mark.parametrize("kinds", [(Upload, Peek), (Peek, Upload)])
def test_an_ask_that_has_left_is_sent_whatever_the_other_lane_holds(kinds: tuple[Any, Any]) -> None:
    pool = Pool(kind=Store)
    pool.ask(Peek())
    pool.virtual.pause("worker")
    asks = pool.start(kinds[0]())
    pool.run()
    asks += pool.start(kinds[1](), kinds[0]())

    pool.kernel("caller").peers.mend("worker", "the connection broke")

    assert pool.outcomes(asks) == [ConnectionLost.__name__] * 3
    assert [ask.error.sent for ask in asks] == [True, False, False]


@pytest.mark.parametrize("side", ["caller", "worker"])
def test_a_full_mailbox_pauses_its_sender_again_in_the_next_session(side: str) -> None:
    pool = Pool(mailbox_size=1)
    for _ in range(3):
        pool.caller.say("worker", Serial(n=1, seconds=10))
    pool.run()
    link = pool.kernel("caller").peers.links["worker"]

    pool.kernel(side).peers.mend("worker" if side == "caller" else "caller", "the connection broke")
    pool.run(1)
    assert "worker" not in link.paused
    pool.caller.say("worker", Serial(n=2))
    pool.run()

    assert "worker" in link.paused


def test_the_cancellation_of_an_ask_with_bulk_follows_it_on_its_lane() -> None:
    pool = Pool(kind=Store)
    pool.ask(Peek())

    asks = pool.start(Upload())
    pool.cancel(*asks)

    assert pool.outcomes(asks) in (["NotBegun"], ["AskCancelled"])
    pool.end()
    assert pool.actor().begun == pool.actor().cancelled


def test_a_frame_raises_the_clock_to_the_latest_stamp_of_its_letters() -> None:
    pool = Pool()
    pool.ask(Peek())
    pool.caller.say("worker", Peek())
    pool.kernel("caller").hlc += 10**8
    stamp = pool.kernel("caller").hlc
    pool.caller.say("worker", Serial(n=1))

    pool.run(0.001)

    assert pool.kernel("worker").hlc > stamp
