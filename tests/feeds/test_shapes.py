"""A feed is the same for a durable actor, one with copies, an entity and a run."""

from __future__ import annotations

import pytest

from tests.feeds.kinds import Say, Speak, Token, read, shown
from zactor import Missed, Reset
from zactor.testing import Stage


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
    assert list(read(virtual, feed).values()) == list(range(8, 58))
    assert next(virtual.follow(feed, after=0)) == (min(behind), Missed(8))
