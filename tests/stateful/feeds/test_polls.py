"""Readers of one client share a poll only at the same place, and go on from there after each passing error."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from tests.stateful.feeds.test_window import is_held
from zactor import AskTimeout, ConnectionLost, Refused
from zactor.stateful.feeds.client import FeedCursor


def page(after: int, *items: str, run: int = 1, is_end: bool = False) -> SimpleNamespace:
    return SimpleNamespace(after=after, items=items, run=run, is_end=is_end)


class Client:
    """A client whose asks wait for the test, as `(address, after, run, waits)` with their futures."""

    def __init__(self) -> None:
        self.book = SimpleNamespace(sharded={}, durable=("a", "b"))
        self.connection = SimpleNamespace(is_over=False, check=lambda *_right: None)
        self._name, self.now_ns, self.asks = str, int, []
        self._count = asyncio.Semaphore(0)
        self._usable_connection = self._fresh_connection = lambda: self.connection

    def ask(self, address, message, _timeout_s) -> asyncio.Future:
        answer = asyncio.get_running_loop().create_future()
        self.asks.append(((address, message.after, message.run, message.waits), answer))
        self._count.release()
        return answer

    async def answer(self, outcome) -> tuple:
        await self._count.acquire()
        asked, answer = self.asks.pop(0)
        (answer.set_exception if isinstance(outcome, Exception) else answer.set_result)(outcome)
        return asked

    async def reader(self, address: str = "a", after: int = 5, run: int = 1) -> FeedCursor:
        cursor = FeedCursor(self, address, None, None)
        _, asked = await asyncio.gather(cursor.next_page(), self.answer(page(after, run=run)))
        assert asked == (address, 0, 0, False)
        return cursor


def test_only_readers_of_the_same_feed_offset_and_run_share_a_poll_and_one_may_leave():
    async def main() -> None:
        client = Client()
        places = [("a", 5, 1), ("a", 5, 1), ("b", 5, 1), ("a", 6, 1), ("a", 5, 2)]
        cursors = [await client.reader(*place) for place in places]
        leaving, staying, *others = (asyncio.ensure_future(each.next_page()) for each in cursors)
        assert await is_held(staying)
        assert [asked[:3] for asked, _ in client.asks] == places[1:]

        await client.answer(page(7, "item"))
        leaving.cancel()

        assert not await is_held(staying)
        assert staying.result().items == ("item",)
        assert not any(each.done() for each in others)

    asyncio.run(main())


@pytest.mark.parametrize("first", [AskTimeout("slow"), ConnectionLost("cut"), page(5)], ids=["slow", "cut", "empty"])
def test_a_reader_asks_again_at_its_place_until_items_the_end_or_a_refusal_come(first):
    async def main() -> None:
        client = Client()
        cursor = await client.reader()
        waiting = asyncio.ensure_future(cursor.next_page())
        await client.answer(first)
        assert await is_held(waiting)
        assert await client.answer(page(6, is_end=True)) == ("a", 5, 1, True)
        assert (await waiting).is_end

        with pytest.raises(Refused):
            await asyncio.gather(cursor.next_page(), client.answer(Refused("no")))
        client.connection.is_over = True
        with pytest.raises(ConnectionLost, match="was stopped"):
            await cursor.next_page()

    asyncio.run(main())
