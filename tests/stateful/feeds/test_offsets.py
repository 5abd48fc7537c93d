"""Offsets and pages of a feed at their boundaries. Pure."""

from __future__ import annotations

import pytest

from zactor.stateful.durable.entries import Entries, apply
from zactor.stateful.feeds import feed as feeds
from zactor.stateful.feeds.feed import HANDLER, Feed
from zactor.stateful.feeds.messages import Missed, Reset, WrongOffset


def write(feed: Feed, offset: int, count: int, count_max: int = 100) -> None:
    """Append items of two bytes as a new writer, whose clock stands at this offset."""
    feed.head.begin_span(range(feed.first, feed.last + 1), feed.floor, offset * 1000, 0)
    feed.save_head()
    feed.append([b"\xa1x"] * count, HANDLER, count_max)


def offsets_after(feed: Feed, after: int | None) -> list[int]:
    return [each.offset for each in feed.page(after).items]


def test_a_reader_goes_on_after_each_offset_that_was_given_and_after_no_other() -> None:
    feed = Feed(Entries({}))
    write(feed, 10, 2)
    write(feed, 20, 2)
    given = [0, 10, 11, 20, 21]

    for offset in range(25):
        if offset in given:
            assert offsets_after(feed, offset) == [each for each in given if each > offset]
        else:
            with pytest.raises(WrongOffset):
                feed.page(offset)


@pytest.mark.parametrize("clock", [5, 11, 12, 13])
def test_a_new_writer_leaves_a_gap_wherever_its_clock_stands(clock: int) -> None:
    feed = Feed(Entries({}))
    write(feed, 10, 2)

    write(feed, clock, 1)

    assert offsets_after(feed, 11) > [12]
    with pytest.raises(WrongOffset):
        feed.page(12)  # a restore may have undone an item with this offset


def test_only_spans_without_items_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.stateful.feeds.feed.OLD_SPANS_MAX", 1)
    feed = Feed(Entries({}))

    for offset in range(10, 70, 10):
        write(feed, offset, 1, count_max=3)

    assert offsets_after(feed, None) == offsets_after(feed, 30) == [40, 50, 60]
    with pytest.raises(WrongOffset, match="the oldest known one is 30"):
        feed.page(20)


@pytest.mark.parametrize(("count_max", "size_max"), [(3, 100), (100, 6)], ids=["by count", "by bytes"])
def test_a_full_feed_drops_one_item_for_each_new_one_also_after_a_restart(monkeypatch, count_max, size_max) -> None:
    monkeypatch.setattr(feeds, "SIZE_MAX", size_max)
    entries = Entries({})
    write(Feed(entries), 10, 3, count_max)
    feed = Feed(entries)
    assert offsets_after(feed, None) == [10, 11, 12]

    feed.append([b"\xa1x"], HANDLER, count_max)

    assert offsets_after(feed, None) == offsets_after(feed, 10) == [11, 12, 13]
    assert feed.page(0).items[0].value() == Missed(1)


def test_a_feed_that_has_dropped_all_items_counts_on_after_a_restart() -> None:
    entries = Entries({})
    feed = Feed(entries)
    write(feed, 10, 2)
    feed.shrink(0)
    disk: dict[str, object] = {}
    apply(disk, entries.record())

    feed = Feed(Entries(disk))
    feed.append([b"\xa1x"], HANDLER, 5)

    assert offsets_after(feed, 11) == [12]


@pytest.mark.parametrize("bound", [("PAGE_ITEMS", 2), ("PAGE_SIZE", 4)], ids=str)
def test_a_full_page_says_whether_there_is_more(monkeypatch, bound) -> None:
    monkeypatch.setattr(feeds, *bound)
    feed = Feed(Entries({}))
    write(feed, 10, 4)

    pages = [feed.page(after) for after in (None, 10, 11, 13)]

    found = [(len(page.items), page.after, page.has_more) for page in pages]
    assert found == [(2, 11, True), (2, 12, True), (2, 13, False), (0, 13, False)]


def test_a_reset_takes_back_both_ends_of_its_ranges_and_nothing_beside_them() -> None:
    reset = Reset("step", ((2, 3), (5, 5)))

    assert [offset for offset in range(8) if reset.takes_back(offset)] == [2, 3, 5]
