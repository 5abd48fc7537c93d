"""`AsyncSubscription` gives a program the messages that nodes publish.

The queue of a subscription is the mailbox of an actor that never starts, in the client's kernel. So the queue has the
limits of a mailbox, and losses are counted as for any subscriber.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import logging
import weakref
from collections import deque
from typing import Any, Generic, NamedTuple, Self, TypeVar

from zactor.actor import SYNC, Actor, Handler
from zactor.errors import UserError
from zactor.kernel.cell import Cell
from zactor.kernel.interface import RuntimeKernel
from zactor.kernel.topics.missed import MissedCount
from zactor.kernel.topics.subscribing import SubscriptionFeed
from zactor.message import Message, bulk_fields, decoder
from zactor.topics import PATTERN_LENGTH_MAX, foreign_wildcard, interest_in

M = TypeVar("M", bound=Message[Any])

_numbers = itertools.count(1)


class SubscriptionLosses(NamedTuple):
    """The messages that a subscription has missed, and the number of its gaps whose sizes nobody knows."""

    missed: int = 0
    uncounted_gaps: int = 0


class AsyncSubscription(Generic[M]):
    """An async iterator over published messages.

    The subscription ends when you close it, when you close its client, or when it is garbage-collected.
    """

    def __init__(self, publishers: list[str], kind: type[M], key: str, node: str = "") -> None:
        given: object = kind
        if not (isinstance(given, type) and issubclass(given, Message)):
            raise TypeError(
                f"cannot subscribe: {kind!r} is not a message class; name one, as in subscribe('sensor', Reading)"
            )
        if len(key) > PATTERN_LENGTH_MAX:
            raise UserError(
                "cannot subscribe, because the argument `key` is too long: a key pattern may have at most "
                f"{PATTERN_LENGTH_MAX} characters, not {len(key)}"
            )
        if problem := foreign_wildcard(key):
            raise UserError(f"cannot subscribe: {problem}")
        if key != "*" and not hasattr(kind, "key"):
            raise UserError(f"cannot filter the subscription by the key {key!r}: {kind.__name__} has no field `key`")
        self._publishers = publishers
        self._holder = _holder_of(given)
        self._node = node  # the name that the program gave: the subscription follows its replicas
        self._interests = (interest_in(kind, key),)
        self._feeds: dict[str, SubscriptionFeed] = {}  # by publisher
        self._cell: Any = None
        self._earlier: deque[M] = deque()  # unread messages of the run before
        self._missed_earlier = 0
        self._gaps_earlier = 0  # the uncounted gaps of the feeds that have ended
        self._has_warned = False
        self._has_begun = False
        self._news = asyncio.Event()
        self._has_ended = False

    @property
    def missed(self) -> int:
        """The number of published messages that this subscription has lost.

        This includes messages that the client or a publisher dropped, and messages that were published while the client
        was disconnected.
        """
        return self._losses().missed

    @property
    def is_missed_exact(self) -> bool:
        """Whether the property `missed` is the exact number of lost messages.

        If this is False, more messages may have been lost. That can happen when a publisher is killed, for example.
        """
        return not self._gaps_earlier and all(feed.missed.is_exact for feed in self._feeds.values())

    def _losses(self) -> SubscriptionLosses:
        gaps = self._gaps_earlier
        missed = self._missed_earlier
        for feed in self._feeds.values():
            gaps += feed.missed.uncounted_gaps
            missed += feed.dropped + feed.missed.count
        return SubscriptionLosses(missed, gaps)

    def _warn_of_gaps(self) -> None:
        if not self._has_warned and self._losses().uncounted_gaps:
            self._has_warned = True
            text = (
                "the subscription to %s may have lost an unknown number of messages, for example because a publisher "
                "was killed; its `missed` is a lower bound from now on"
            )
            logging.getLogger("zactor.client").warning(text, self._node or ", ".join(self._publishers))

    async def ready(self) -> None:
        """Wait until every publisher has registered this subscription.

        Raises `UserError` if a publisher does not publish this class of messages.
        """
        while not self._has_ended and any(feed.refusal is None for feed in self._feeds.values()):
            await self._wait()
        self._check()

    def close(self) -> None:
        """End the subscription. Any `async for` loops over it end too."""
        self._has_ended = True
        self._news.set()
        self._leave()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> M:
        for message in await self.several(1):
            return message
        raise StopAsyncIteration

    async def several(self, count_max: int) -> list[M]:
        """Wait until at least one message is available, and return up to `count_max` messages.

        Return an empty list if the subscription has ended.
        """
        while not self._has_ended:
            if messages := self._take(count_max):
                return messages
            self._warn_of_gaps()
            await self._wait()
        return []

    async def _messages_or_losses(self, count_max: int, known: SubscriptionLosses) -> list[M] | None:
        """Like `several`, but return an empty list when the losses differ from `known`, and None at the end."""
        while not self._has_ended:
            if (messages := self._take(count_max)) or self._losses() != known:
                return messages
            await self._wait()
        return None

    def _take(self, count_max: int) -> list[M]:
        if self._earlier:
            return [self._earlier.popleft() for _ in range(min(count_max, len(self._earlier)))]
        cell = self._cell
        return [mail.message for mail in cell.kernel.subscribing.read(cell, count_max)]

    async def _wait(self) -> None:
        self._check()
        self._news.clear()
        await self._news.wait()

    def _check(self) -> None:
        for feed in self._feeds.values():
            if feed.refusal:
                raise UserError(feed.refusal)

    def _join(self, kernel: RuntimeKernel) -> None:
        """Subscribe in the kernel of a topology run. The unread messages of the last run are kept."""
        if self._has_ended:
            return
        if self._cell is not None:
            self._missed_earlier += len(self._earlier)
            for feed in self._feeds.values():
                self._keep_losses(feed)
            self._earlier = deque(mail.message for mail in self._cell.mailbox)
            self._leave.detach()
        self._cell = kernel.life.add(f"{kernel.process}/{next(_numbers)}", self._holder).cell
        self._feeds = {}
        self._follow(self._publishers)
        if self._earlier:
            self._news.set()
        self._leave: Any = weakref.finalize(self, _leave, asyncio.get_running_loop(), self._cell)

    def _follow(self, publishers: list[str]) -> None:
        """Subscribe at the node's present replicas. While the node has none, keep the former subscriptions."""
        if self._has_ended or not publishers:
            return
        subscribing = self._cell.kernel.subscribing
        self._publishers = publishers
        for name in sorted(self._feeds.keys() - publishers):
            self._keep_losses(self._feeds.pop(name))
            subscribing.unsubscribe(self._cell, name)
            self._news.set()
        for name in publishers:
            if name not in self._feeds:
                feed = self._feeds[name] = subscribing.subscribe(self._cell, name, self._interests)
                feed.news = self._news.set
                feed.missed = MissedCount(is_continued=self._has_begun)
        self._has_begun = True

    def _keep_losses(self, feed: SubscriptionFeed) -> None:
        """Add the messages that were missed in a topology run that ends to the subscription's own counts."""
        feed.missed.end()
        self._missed_earlier += feed.dropped + feed.missed.count
        self._gaps_earlier += feed.missed.uncounted_gaps


def _leave(loop: asyncio.AbstractEventLoop, cell: Cell) -> None:
    """End a subscription, from any thread."""
    with contextlib.suppress(RuntimeError):  # the loop is closed, and so is the client
        loop.call_soon_threadsafe(cell.kernel.life.stop, cell.name)


@functools.lru_cache(maxsize=1024)
def _holder_of(kind: type[Message[Any]]) -> type[Actor]:
    """Return an actor class whose mailbox takes the messages of one class. Its handler is never called."""

    class Holder(Actor):
        pass

    handler = Handler(lambda _actor, _message: None, SYNC, kind, decoder(kind), bool(bulk_fields(kind)))
    Holder._handlers = {kind: handler}
    Holder._wires = {kind.wire.rpartition(".")[2]: handler}
    return Holder
