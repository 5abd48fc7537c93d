"""The work at ten times the size, counted in calls of functions."""

from __future__ import annotations

import asyncio
import contextlib
import cProfile

import pytest

from tests.stateful.feeds.kinds import Begin, KeyedSpeaker, Say, Speak, Speaker, Speech, read, shown
from zactor import ActorFailed, AsyncClient
from zactor.stateful.feeds.feed import ITEMS_MAX

pytestmark = pytest.mark.costly


class LongSpeaker(Speaker, durable=True, feed_items=ITEMS_MAX):
    pass


class LongKeyedSpeaker(LongSpeaker, durable=True, keyed=True):
    pass


class LongSpeech(Speech, feed_items=ITEMS_MAX):
    pass


def calls_in(profile: cProfile.Profile) -> int:
    return sum(each.callcount for each in profile.getstats())


@pytest.mark.parametrize("length", [500, pytest.param(ITEMS_MAX // 10, marks=pytest.mark.extra)])
@pytest.mark.parametrize("kind", [LongSpeaker, LongKeyedSpeaker, LongSpeech])
def test_new_items_cost_the_same_in_a_feed_that_is_ten_times_as_long(virtual, kind, length):
    virtual.allow_failures(ConnectionError, "talks")
    feed = "talks" if kind is LongSpeaker else "talks:1"
    virtual.add("talks", kind, **({} if kind is LongSpeaker else {"shards": 1}))
    if kind is LongSpeech:
        virtual.start(feed, Begin())

    def cost_after(count: int) -> int:
        for _ in range(count):
            virtual.ask(feed, Say(items=[0] * length))
        after = max(read(virtual, feed))
        with cProfile.Profile() as profile:
            if kind is not LongSpeech:
                with contextlib.suppress(ActorFailed):
                    virtual.ask(feed, Say(items=["undone"], fails=True))
            virtual.ask(feed, Speak(text="abc", failures=1))
            assert shown(read(virtual, feed, after).items()) == "abc"
        return calls_in(profile)

    cost_after(1)  # imports and caches
    short = cost_after(0)
    long = cost_after(9)

    assert long < 1.25 * short


@pytest.mark.parametrize("count", [50, pytest.param(1000, marks=pytest.mark.extra)])
def test_ten_times_the_readers_of_one_feed_cost_at_most_ten_times_as_much(virtual, count):
    virtual.add("talks", KeyedSpeaker, shards=1)

    async def cost(client: AsyncClient, count: int) -> int:
        with cProfile.Profile() as profile:
            readers = asyncio.gather(*(anext(client.follow(f"talks:{count}")) for _ in range(count)))
            await asyncio.sleep(5)
            await client.ask(f"talks:{count}", Say(items=["news"]))
            assert [item for _, item in await readers] == ["news"] * count
        return calls_in(profile)

    async def costs(client: AsyncClient) -> list[int]:
        return [await cost(client, each) for each in (1, count, 10 * count)]

    _, few, many = virtual._as_client().run(costs)

    assert many < 12.5 * few


@pytest.mark.extra
@pytest.mark.parametrize("count", [100, pytest.param(1000, marks=pytest.mark.extra)])
def test_no_function_is_called_for_a_reader_that_waits_while_its_client_works(virtual, count):
    virtual.add("talks", KeyedSpeaker, shards=1)

    async def cost(client: AsyncClient, count: int) -> int:
        readers = [asyncio.ensure_future(anext(client.follow(f"talks:{key}"))) for key in range(count)]
        await asyncio.sleep(15)
        with cProfile.Profile() as profile:
            for _ in range(5):
                await client.ask("talks:other", Say(items=[]))
                await asyncio.sleep(1)
        for reader in readers:
            assert reader.cancel()
        return calls_in(profile)

    async def costs(client: AsyncClient) -> list[int]:
        await client.ask("talks:other", Say(items=[]))
        return [await cost(client, each) for each in (count, 10 * count)]

    few, many = virtual._as_client().run(costs)

    assert many < 1.25 * few
