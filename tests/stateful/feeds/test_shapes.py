"""A feed is the same for a durable actor, one with copies, an entity and a run."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from tests.stateful.feeds.kinds import Say, Speak, Token, attempts, read, shown
from zactor import ActorFailed, AsyncClient, Cancelled, Missed, Reset, UserError, WrongOffset
from zactor.stateful.durable.export import pieces_of
from zactor.stateful.durable.messages import GetCopy
from zactor.stateful.feeds.client import _POLLS
from zactor.stateful.feeds.messages import ReadFeed
from zactor.testing import Stage

pytestmark = pytest.mark.costly


def test_a_reader_gets_each_item_once_and_goes_on_after_any_offset(virtual: Stage, feed: str) -> None:
    items = [Token("a\nb"), None, {"done": 3}, 1 << 70]
    virtual.ask(feed, Say(items=items))

    found = read(virtual, feed)

    assert list(found.values()) == items
    for count, offset in enumerate(found, 1):
        assert list(read(virtual, feed, offset, 0.1).values()) == items[count:]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_reset_takes_back_a_failed_attempt_and_leaves_a_parallel_step_alone(
    virtual: Stage, feed: str, is_async: bool
) -> None:
    virtual.allow_failures(ConnectionError, "talks")
    virtual.ask(feed, Speak(text="123456"))
    virtual.ask(feed, Speak(text="abcd", failures=1, is_async=is_async, pause_s=0.1 if is_async else 0))

    found = read(virtual, feed)

    (reset,) = [item for item in found.values() if isinstance(item, Reset)]
    assert [item for offset, item in found.items() if reset.takes_back(offset)] == [Token("a"), Token("b")]
    assert "".join(sorted(shown(found.items()), key=str.isalpha)) == "123456abcd"


def test_a_reader_behind_a_full_feed_gets_the_count_of_what_it_missed(virtual: Stage, feed: str) -> None:
    virtual.ask(feed, Say(items=[0]))
    (offset,) = read(virtual, feed)
    virtual.ask(feed, Say(items=list(range(1, 58))))

    behind = read(virtual, feed, offset)

    assert list(behind.values()) == [Missed(7), *range(8, 58)]
    assert list(read(virtual, feed, min(behind)).values()) == list(range(8, 58))
    assert list(read(virtual, feed).values()) == [Missed(8), *range(8, 58)]
    assert next(virtual.follow(feed, after=0)) == (min(behind), Missed(8))


def test_a_reader_behind_a_full_feed_gets_the_reset_for_what_it_has_read(virtual: Stage, feed: str) -> None:
    virtual.allow_failures(ConnectionError, "talks")
    virtual.ask(feed, Speak(text="abc", failures=1))
    offset, token = next(virtual.follow(feed))
    virtual.run(1)
    virtual.ask(feed, Say(items=[0] * 50))
    export, _ = virtual.ask(feed, GetCopy(offset=0))
    _restore(virtual, feed, export)

    behind = read(virtual, feed, offset)

    assert list(behind.values()) == [Missed(1), Reset("speak_async", ((offset, offset + 1),)), Missed(4), *[0] * 50]
    assert shown([(offset, token), *behind.items()]) == ""


def test_the_items_of_a_step_that_fails_for_good_are_taken_back(virtual: Stage, feed: str) -> None:
    virtual.allow_failures(ConnectionError, "talks")
    virtual.ask(feed, Speak(text="abcd", failures=2))

    found = read(virtual, feed)

    assert [type(item) for item in found.values()] == [Token, Token, Reset] * 2 + [str]
    assert shown(found.items()) == ""
    with pytest.raises(Cancelled, match="can emit no more"):
        attempts[0].emit(Token("late"))


def test_a_handler_that_fails_has_emitted_nothing(virtual: Stage, feed: str) -> None:
    virtual.allow_failures(ValueError, "talks")
    virtual.ask(feed, Say(items=["kept"]))
    with contextlib.suppress(ActorFailed):
        virtual.ask(feed, Say(items=["undone"], fails=True))

    assert [item.value() for item in virtual.ask(feed, ReadFeed()).items] == ["kept"]


def test_a_wrong_offset_is_refused_with_its_reason(virtual: Stage, feed: str) -> None:
    virtual.ask(feed, Say(items=["a"]))
    (offset,) = read(virtual, feed)

    for wrong, reason in {offset + 1: "from the future", 5: "the oldest known one is"}.items():
        with pytest.raises(WrongOffset, match=reason):
            read(virtual, feed, wrong)
    for bad in (-1, str(offset), 1.0, True, 1 << 64):
        with pytest.raises(UserError, match="is not an offset"):
            virtual.follow(feed, after=bad)


def _restore(stage: Stage, feed: str, export: bytes) -> None:
    for piece in pieces_of(export):
        stage.ask(feed, piece)


def test_after_a_restore_a_later_offset_is_an_error_however_far_the_feed_grows(virtual: Stage, feed: str) -> None:
    virtual.ask(feed, Say(items=["saved"]))
    export, _ = virtual.ask(feed, GetCopy(offset=0))
    virtual.ask(feed, Say(items=["undone"]))
    saved, undone = read(virtual, feed)
    waiting = virtual.start_ask(feed, ReadFeed(after=undone, waits=True))

    _restore(virtual, feed, export)

    with pytest.raises(WrongOffset, match="a restore has undone it"):
        waiting.result()
    virtual.ask(feed, Say(items=list(range(53))))
    with pytest.raises(WrongOffset, match="a restore has undone it"):
        read(virtual, feed, undone)
    found = read(virtual, feed, saved)
    assert list(found.values()) == [Missed(3), *range(3, 53)]
    assert min(found) > undone


def test_after_a_restore_offsets_grow_even_if_they_were_ahead_of_the_clock(virtual: Stage, feed: str) -> None:
    virtual.ask(feed, Say(items=["saved"]))
    export, _ = virtual.ask(feed, GetCopy(offset=0))
    virtual.ask(feed, Say(items=[0] * 20_000))  # an offset counts microseconds, so these reach into the future
    undone = virtual.ask(feed, ReadFeed()).after

    _restore(virtual, feed, export)

    virtual.ask(feed, Say(items=["new"]))
    assert max(read(virtual, feed)) > undone


def test_a_restore_in_the_middle_of_a_step_leaves_no_hole(virtual: Stage, feed: str) -> None:
    virtual.ask(feed, Speak(text="abcdefgh"))
    virtual.run(0.15)
    export, _ = virtual.ask(feed, GetCopy(offset=0))
    virtual.run(0.3)

    _restore(virtual, feed, export)

    assert shown(read(virtual, feed).items()) == "abcdefgh"


def test_the_readers_of_one_client_wait_with_one_ask(virtual: Stage, feed: str) -> None:
    async def first_items(client: AsyncClient) -> list[tuple[int, str]]:
        readers = asyncio.gather(*(anext(client.follow(feed)) for _ in range(100)))
        await asyncio.sleep(1)
        assert len(_POLLS[client]._readers) == 1
        await client.ask(feed, Say(items=["news"]))
        return await readers

    assert [item for _, item in virtual._as_client().run(first_items)] == ["news"] * 100
