"""The values that a reader of a feed gets, and the message that reads a feed. Pure."""

from __future__ import annotations

import bisect
from dataclasses import asdict, dataclass
from typing import Any, Literal

import msgspec

from zactor.errors import Failure, Refused, Unhandled
from zactor.kernel.addresses import READ_FEED
from zactor.message import Message
from zactor.stateful.durable.outcomes import NotStorable, stored_value
from zactor.values.storing.stored import dumps_for_readers, loads
from zactor.values.wire.codec import decode_any
from zactor.values.wire.plain import unchanged
from zactor.values.wire.reading import reader_of


class WrongOffset(Refused):
    """`Client.follow` cannot continue reading a feed from the offset (the position of an item) that you gave.

    Follow the feed again without an offset. Either the offset never existed, or one of these events has removed it:

    - The entity or workflow run was erased.
    - A new workflow run has started at the same address.
    - A backup was restored.
    """


@dataclass(frozen=True, slots=True)
class Missed:
    """A notice from `Client.follow`: some items were dropped from the feed before you could read them.

    A feed is the stored list of the items that an actor or a workflow run has emitted. When it is full, it drops its
    oldest items. The field `count` is the number of items that you have missed.

    The dropped part of the feed may have contained a `Reset`, which is a notice to discard earlier items. If you have
    read any of those earlier items, you still get the `Reset`. So one gap in the feed may be reported as a `Missed`, a
    `Reset`, and another `Missed`.
    """

    count: int


@dataclass(frozen=True, slots=True)
class Reset:
    """A notice from `Client.follow`: an attempt of a step failed or was lost, so discard the items that it emitted.

        shown = {offset: item for offset, item in shown.items() if not reset.takes_back(offset)}

    The field `step` names the step. The field `ranges` gives the offsets (positions) of the items to discard, as
    inclusive `(first, last)` pairs. There can be several pairs, because other items may lie in between.

    The field `is_complete` is normally True. If it is False, `ranges` may also cover old items that this attempt did
    not emit, so you may discard too much. `step` may then be empty.

    The ranges can be inexact only for old items that zactor has already deleted from the full feed. For deleted items,
    zactor has limited space to remember which attempt emitted them. It remembers at most:

    - 256 ranges of offsets for each attempt
    - the last 256 `Reset` notices, up to 256 KiB in total
    """

    step: str
    ranges: tuple[tuple[int, int], ...]
    is_complete: bool = True

    def takes_back(self, offset: int) -> bool:
        """Return whether this `Reset` tells you to discard an item that you got earlier from `Client.follow`.

        `offset` is the item's position in the feed, which `Client.follow` yielded together with the item.
        """
        behind = bisect.bisect(self.ranges, (offset + 1,))
        if not behind:
            return False
        _, last = self.ranges[behind - 1]
        return offset <= last


class FeedItem(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An item as it travels. The `body` of a user's item has the form of `zactor.values.storing.stored`."""

    offset: int
    sort: Literal["item", "reset", "missed"]
    body: bytes

    def value(self) -> Any:
        """Return the item. An object whose class this program cannot import comes as a dict of its fields.

        Raises `Unhandled` if this program's class does not fit the item.
        """
        if self.sort != "item":
            return msgspec.msgpack.decode(self.body, type=Reset if self.sort == "reset" else Missed)
        try:
            return reader_of(Any).loose(self.body)
        except ValueError as problem:
            raise Unhandled(
                f"this program cannot read the {self.class_name()} at offset {self.offset}: {problem}"
            ) from None

    def plain(self) -> Any:
        """Return the item as dicts and lists. That needs none of the user's classes."""
        return loads(self.body, unchanged, for_people=True) if self.sort == "item" else asdict(self.value())

    def class_name(self) -> str:
        """Return the name of the item's class, without the module."""
        if self.sort != "item":
            return self.sort.title()
        form = decode_any(self.body)
        if form.__class__ is not list:
            return type(form).__name__
        tag, _, *rest = form
        name = bytes(tag.data).decode()
        return str(rest[0]) if name in ("class", "object") else name


class FeedPage(msgspec.Struct, array_like=True, dict=True):
    """The next items of a feed. `after` and `run` are for the next `ReadFeed`. `is_end`: the run is done."""

    items: list[FeedItem]
    after: int | None
    run: int = 0
    has_more: bool = False
    is_end: bool = False


class ReadFeed(Message[FeedPage], wire=READ_FEED, idempotent=True):
    """Asks for the items after an offset. With `waits`, the answer mostly comes only when there is news.

    `run` marks the run that the reader follows, or is 0. After the last item, a run without a result raises its error.
    """

    after: int | None = None
    run: int = 0
    waits: bool = False


class FeedOwner(msgspec.Struct, frozen=True, gc=False):
    """The state of a run as its readers see it. An entity or an actor has the defaults: its feed never ends."""

    run: int = 0
    is_done: bool = False
    error: Failure | None = None


def stored_item(item: object) -> bytes:
    """Encode an item for `emit`. Raises `NotStorable` and `TooLarge`."""
    kind = item.__class__
    if kind is Reset or kind is Missed:
        raise NotStorable(f"only a feed itself emits a {kind.__name__}: emit an item of your own class")
    return stored_value(item, f"the emitted {kind.__name__}", dumps_for_readers)
