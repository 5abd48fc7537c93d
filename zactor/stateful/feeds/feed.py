"""`Feed` keeps the items of one durable object among the object's entries. Pure.

So the items are committed, copied, moved, saved and erased with the rest of the state. A `Table` would give that, too.
But each batch of a step would then be a transaction, and the feed would take the room of the user's own state.

| entry | value |
| --- | --- |
| `F` | the `FeedHead` |
| `Fi` NUMBER | an item: its source, and its body |
| `Fs` KEY | the `OpenAttempt` of the step with that idempotency key |
| `Fr` NUMBER | the body of an *old reset*: the feed has dropped it, but a slow reader may show what it takes back |

The *source* of an item names the attempt that has emitted the item, by the number of the attempt's first item. So an
append writes only items, and a reset looks for the items that it takes back. Read `append`, `reset_for`, then `page`.
"""

from __future__ import annotations

import bisect
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import NamedTuple

import msgspec

from zactor.stateful.durable.entries import FEED, FEED_SHAPES, Entries, with_shapes
from zactor.stateful.feeds.messages import FeedItem, FeedPage, Missed, Reset, WrongOffset
from zactor.values.storing.changes import Migration, are_current, classes_named_in, decode_shapes
from zactor.values.storing.stored import Unkeepable, dumps_for_readers, has_objects
from zactor.values.wire.notes import own_size

ITEMS = 10_000
ITEMS_MAX = 100_000
"""The default and the highest `feed_items` of a class. An object is loaded with its whole feed."""

SIZE_MAX = 8 << 20
"""Bytes of the items that a feed keeps, without their notes."""

DROPPED_RANGES_MAX = 256
"""Ranges of dropped items that are remembered for the reset of an attempt. Each drop writes them all again."""

OLD_RESETS_MAX = 256
OLD_RESETS_SIZE_MAX = 256 << 10
"""The count and the bytes of the old resets of a feed. All of them may stand in one page."""

PAGE_ITEMS = 4096
PAGE_SIZE = 256 << 10
"""The items and the bytes after which a page ends."""

ITEM = FEED + "i"
ATTEMPT = FEED + "s"
OLD_RESET = FEED + "r"

# The sources of items that no attempt has emitted.
HANDLER = 0
RESET = -1

OLD_SPANS_MAX = 256
"""Spans that a feed remembers after dropping their items. A reader that is further behind gets an error."""

GAP_MIN = 1 << 24
GAP_SPREAD = 1 << 32
"""The gap before a span while the clock is behind the offsets. It is drawn, so that two writers differ."""


class OffsetSpan(NamedTuple):
    """The first item of a span. Items have numbers from 1 on, without gaps."""

    number: int
    offset: int


_BY_NUMBER = attrgetter("number")
_BY_OFFSET = attrgetter("offset")


class FeedHead(msgspec.Struct, array_like=True):
    """Gives the items of a feed offsets that are never used twice.

    The head is written once for each span, and not for each item.

    `writer` marks the writer of the last span. `floor` is the last offset of a feed that this one has replaced.
    `dropped` is the number of the last item, if an upgrade has dropped all items. `forgotten_reset` is the number of
    the newest reset of which nothing is kept.

    The count of the items would be the simplest offset. But the count goes back after an erasure or a restore, and a
    reader would then take other items for the ones that follow. A restored state cannot even know that it was restored.

    So each new *writer* begins a new *span* of offsets at the present time, in microseconds. A writer is one start of
    an actor, or one term of a shard. Within a span the offsets count up by one, which is slower than the clock. The
    offsets that a restore has undone therefore lie in a gap between two spans, where a reader's offset is found to be
    wrong.
    """

    spans: list[OffsetSpan] = []
    writer: int = 0
    floor: int = 0
    dropped: int = 0
    forgotten_reset: int = 0

    def offset_of(self, number: int) -> int:
        """Return the offset of an item, and 0 for the number 0."""
        if not number:
            return 0
        span = self.spans[bisect.bisect(self.spans, number, key=_BY_NUMBER) - 1]
        return span.offset + number - span.number

    def number_at(self, offset: int, last: int) -> int | None:
        """Undo `offset_of` in a feed with `last` items so far. Return None if no item has had the offset."""
        behind = bisect.bisect(self.spans, offset, key=_BY_OFFSET)
        if not behind:
            return None if offset else 0
        span = self.spans[behind - 1]
        number = span.number + offset - span.offset
        end = self.spans[behind].number if behind < len(self.spans) else last + 1
        return number if number < end else None

    def begin_span(self, kept: range, floor: int, wall_ns: int, lot: int) -> None:
        """Begin a span above the offset `floor`, after the items with the numbers `kept`. `lot` is any large number."""
        offset = wall_ns // 1000
        if offset <= floor + 1:
            offset = floor + GAP_MIN + lot % GAP_SPREAD
        old_count = bisect.bisect(self.spans, kept.start, key=_BY_NUMBER)
        del self.spans[: max(0, old_count - OLD_SPANS_MAX)]
        self.spans.append(OffsetSpan(kept.stop, offset))


class OpenAttempt(msgspec.Struct, array_like=True):
    """An attempt that has emitted items, and has no result so far. `dropped` has ranges of offsets, as a `Reset`."""

    key: str
    step: str
    source: int
    dropped: list[tuple[int, int]] = []
    is_complete: bool = True

    def note_dropped(self, offset: int) -> None:
        """Remember a dropped item. Past the limit, the oldest two ranges become one, with all that lies between."""
        _add_offset(self.dropped, offset)
        if len(self.dropped) > DROPPED_RANGES_MAX:
            (first, _), (_, last) = self.dropped[:2]
            self.dropped[:2] = [(first, last)]
            self.is_complete = False


_encode = msgspec.msgpack.Encoder().encode
_read_head = msgspec.msgpack.Decoder(FeedHead).decode
_read_attempt = msgspec.msgpack.Decoder(OpenAttempt).decode
_read_reset = msgspec.msgpack.Decoder(Reset).decode


class Feed:
    """The feed in some entries. The kept items have the numbers from `first` to `last`, and `size` bytes."""

    __slots__ = ("_by_source", "_entries", "_old_resets", "_size_of", "attempts", "first", "head", "last", "size")

    def __init__(self, entries: Entries) -> None:
        self._entries = entries
        values = entries.values
        self.head = _read_head(values[FEED]) if FEED in values else FeedHead()
        self.attempts: dict[str, OpenAttempt] = {}  # by idempotency key
        self._old_resets: dict[int, bytes] = {}  # by number
        self.size = 0
        self._size_of: Callable[[bytes], int] = len  # `own_size` decodes each item, so only a full feed uses it
        numbers = []
        for name, value in values.items() if FEED in values else ():
            if name.startswith(ITEM):
                _, body = value
                numbers.append(int(name.removeprefix(ITEM)))
                self.size += len(body)
            elif name.startswith(ATTEMPT):
                self.attempts[name.removeprefix(ATTEMPT)] = _read_attempt(value)
            elif name.startswith(OLD_RESET):
                self._old_resets[int(name.removeprefix(OLD_RESET))] = value
        self._by_source = {each.source: each for each in self.attempts.values()}
        self.last = max(numbers, default=self.head.dropped)
        self.first = self.last + 1 - len(numbers)

    @property
    def floor(self) -> int:
        """The highest offset that a reader of this address can have."""
        return max(self.head.floor, self.head.offset_of(self.last))

    def save_head(self) -> None:
        """Store the `head` after a change."""
        self._entries.put(FEED, _encode(self.head))

    # --- items
    def append(self, bodies: Sequence[bytes], source: int, count_max: int) -> None:
        """Add items to the last span, and drop the oldest items of a full feed."""
        entries = self._entries
        for body in bodies:
            self.last += 1
            self.size += self._size_of(body)
            entries.put(f"{ITEM}{self.last}", (source, body))
        if classes := classes_named_in(b"".join(bodies)):
            before = entries.values.get(FEED_SHAPES)
            if (shapes := with_shapes(before, frozenset(classes))) != before:
                entries.put(FEED_SHAPES, shapes)
        if self.last - self.first >= count_max or self.size > SIZE_MAX:
            self.shrink(count_max)

    def shrink(self, count_max: int) -> None:
        """Drop the oldest items until the feed is within its bounds."""
        if self.size > SIZE_MAX and self._size_of is len:
            self._size_of = own_size
            items = (self._entries.values[f"{ITEM}{number}"] for number in range(self.first, self.last + 1))
            self.size = sum(own_size(body) for _, body in items)
        changed: dict[str, OpenAttempt] = {}
        while self.last - self.first >= count_max or self.size > SIZE_MAX:
            name = f"{ITEM}{self.first}"
            source, body = self._entries.values[name]
            self._entries.drop(name)
            attempt = self._by_source.get(source)
            if attempt is not None:  # a reader may still show the item
                attempt.note_dropped(self.head.offset_of(self.first))
                changed[attempt.key] = attempt
            elif source == RESET:
                self._keep_old_reset(self.first, body)
            self.first += 1
            self.size -= self._size_of(body)
        for attempt in changed.values():
            self._entries.put(ATTEMPT + attempt.key, _encode(attempt))
        if self.first > self.last:
            self.head.dropped = self.last
            self.save_head()

    def _keep_old_reset(self, number: int, body: bytes) -> None:
        resets = self._old_resets
        resets[number] = body
        self._entries.put(f"{OLD_RESET}{number}", body)
        while len(resets) > OLD_RESETS_MAX or sum(map(len, resets.values())) > OLD_RESETS_SIZE_MAX:
            oldest = min(resets)
            del resets[oldest]
            self._entries.drop(f"{OLD_RESET}{oldest}")
            self.head.forgotten_reset = oldest
            self.save_head()

    # --- attempts
    def open_attempt(self, key: str, step: str) -> None:
        """Note the attempt whose first item is appended next."""
        attempt = OpenAttempt(key, step, self.last + 1)
        self.attempts[key] = attempt
        self._by_source[attempt.source] = attempt
        self._entries.put(ATTEMPT + key, _encode(attempt))

    def close_attempt(self, key: str) -> None:
        """Forget an attempt, so that nothing takes its items back from now on."""
        del self._by_source[self.attempts.pop(key).source]
        self._entries.drop(ATTEMPT + key)

    def reset_for(self, key: str) -> bytes:
        """Return the body of the reset that takes back the items of an open attempt."""
        attempt = self.attempts[key]
        ranges = list(attempt.dropped)
        for number in range(max(self.first, attempt.source), self.last + 1):
            source, _ = self._entries.values[f"{ITEM}{number}"]
            if source == attempt.source:
                _add_offset(ranges, self.head.offset_of(number))
        return _encode(Reset(attempt.step, tuple(ranges), attempt.is_complete))

    # --- reading
    def page(self, after: int | None, address: str = "this address") -> FeedPage:
        """Return the next items after an offset, or the oldest items. Raises `WrongOffset`."""
        head = self.head
        number = self.first - 1 if after is None else head.number_at(after, self.last)
        if number is None:
            because = self._why_wrong(after or 0)
            raise WrongOffset(f"the feed of {address} has no offset {after}: {because}; follow it without an offset")
        items = []
        if number < self.first - 1:
            items = self._dropped_after(number)
            number = self.first - 1
        size = 0
        while number < self.last and size < PAGE_SIZE and len(items) < PAGE_ITEMS:
            number += 1
            source, body = self._entries.values[f"{ITEM}{number}"]
            size += len(body)
            items.append(FeedItem(head.offset_of(number), "reset" if source == RESET else "item", body))
        return FeedPage(items, items[-1].offset if items else head.offset_of(number), has_more=number < self.last)

    def _dropped_after(self, number: int) -> list[FeedItem]:
        """Return the old resets that the reader at an item needs, with a `Missed` for each series of other items."""
        items = []
        for reset_number, body in sorted(self._resets_needed_at(number).items()):
            items += self._missed_between(number, reset_number)
            items.append(FeedItem(self.head.offset_of(reset_number), "reset", body))
            number = reset_number
        return items + self._missed_between(number, self.first)

    def _resets_needed_at(self, number: int) -> dict[int, bytes]:
        offset = self.head.offset_of(number)
        if 0 < number < self.head.forgotten_reset:  # any item of this reader may have been taken back
            return {self.head.forgotten_reset: _encode(Reset("", ((0, offset),), is_complete=False))}
        needed = {}
        for reset_number, body in self._old_resets.items():
            is_unread = reset_number > number
            if is_unread and any(first <= offset for first, _ in _read_reset(body).ranges):
                needed[reset_number] = body  # it takes back an item that this reader has got
        return needed

    def _missed_between(self, before: int, behind: int) -> list[FeedItem]:
        count = behind - before - 1
        return [FeedItem(self.head.offset_of(behind - 1), "missed", _encode(Missed(count)))] if count else []

    def _why_wrong(self, offset: int) -> str:
        if not self.last:
            return "the feed has no items, so the offset is wrong, or from before an erasure, a new run or a restore"
        oldest = self.head.spans[0].offset
        newest = self.head.offset_of(self.last)
        if offset < oldest:
            return (
                f"the oldest known one is {oldest}, so it is wrong, or from before an erasure, a new run or a restore"
            )
        if offset > newest:
            return f"the newest one is {newest}, so it is from the future, or a restore has undone it"
        return "it is of another feed, or a restore has undone it"


def has_current_items(entries: Entries) -> bool:
    """Return whether the code has the classes with which the items were written."""
    return FEED_SHAPES not in entries.values or are_current(decode_shapes(entries.values[FEED_SHAPES]))


def fit_items(entries: Entries, *, may_drop: bool) -> int:
    """Write the items again with the present classes. Return the count of dropped items. Raises ValueError.

    The rule is that of attributes (`zactor.values.storing.changes`).
    An `upgrade` cannot replace an item, since readers have it already. So `may_drop` drops the items up to the
    last one that does not fit. The shapes are an entry of their own, beside `SHAPES`.
    """
    feed = Feed(entries)
    migration = Migration(decode_shapes(entries.values[FEED_SHAPES]), "", is_upgrade=False)
    classes: set[type] = set()
    dropped = 0
    for number in range(feed.last, feed.first - 1, -1):
        source, body = entries.values[f"{ITEM}{number}"]
        if source == RESET or not has_objects(body):
            continue
        try:
            fitted = dumps_for_readers(migration.read(body))  # a new field gets one default for all readers
        except (ValueError, Unkeepable) as problem:
            if not may_drop:
                raise ValueError(str(problem)) from None
            dropped = number + 1 - feed.first
            Feed(entries).shrink(feed.last - number)
            break
        classes |= classes_named_in(fitted)
        if fitted != body:
            entries.put(f"{ITEM}{number}", (source, fitted))
    entries.put(FEED_SHAPES, with_shapes(None, frozenset(classes)))
    return dropped


def _add_offset(ranges: list[tuple[int, int]], offset: int) -> None:
    if ranges:
        first, last = ranges[-1]
        if last + 1 == offset:
            ranges[-1] = first, offset
            return
    ranges.append((offset, offset))
