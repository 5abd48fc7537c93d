"""The limits of feeds, at the sizes of the manual."""

from __future__ import annotations

import asyncio
import threading
from types import SimpleNamespace

import pytest

from tests.stateful.feeds.kinds import Say, read
from zactor import Actor, Missed, Overloaded, on
from zactor.stateful.feeds.client import FeedPolls, _Place
from zactor.stateful.feeds.emitter import Emitter

pytestmark = pytest.mark.extra


class Usual(Actor, durable=True, keyed=True):
    @on
    def say(self, message: Say) -> None:
        for item in message.items:
            self.emit(item)


class Longest(Usual, feed_items=100_000):
    pass


@pytest.mark.parametrize(("kind", "most"), [(Usual, 10_000), (Longest, 100_000)])
def test_a_feed_keeps_its_last_items_and_counts_the_others(virtual, kind, most):
    virtual.add("diaries", kind, shards=1)

    virtual.ask("diaries:1", Say(items=list(range(most))), 60)
    virtual.ask("diaries:1", Say(items=[most]), 60)

    assert list(read(virtual, "diaries:1", 0).values()) == [Missed(1), *range(1, most + 1)]


def test_a_longer_feed_is_refused_at_its_class():
    with pytest.raises(TypeError, match="from 1 to 100,000"):

        class TooLong(Usual, feed_items=100_001):
            pass


@pytest.mark.parametrize(("size", "most"), [(1 << 19, 256), (1, 260_000)])
def test_a_coroutine_that_does_not_await_its_items_is_stopped(size, most):
    world = SimpleNamespace(has_threads=True, report=lambda _deliver, _body, _store: None)
    emitter = Emitter(world, print, threading.get_ident())

    def emit(count):
        for _ in range(count):
            emitter.emit(bytes(size))

    emit(most)
    with pytest.raises(Overloaded, match="write `await attempt"):
        emit(most // 100)


def test_a_client_waits_for_50_000_feeds():
    async def outcomes():
        news = asyncio.get_running_loop().create_future()
        client = SimpleNamespace(ask=lambda *_: news)
        polls = FeedPolls()
        readers = [asyncio.create_task(polls.next_page(client, _Place(f"a:{key}", 0, 0))) for key in range(50_001)]
        with pytest.raises(Overloaded, match="50,000 feeds"):
            await asyncio.wait_for(readers.pop(), 600)
        news.set_result("page")
        return await asyncio.gather(*readers)

    assert asyncio.run(outcomes()) == ["page"] * 50_000
