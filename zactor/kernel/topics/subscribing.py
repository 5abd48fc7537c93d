"""The subscribers of one process: it tells publishers what they want, and puts what comes into their mailboxes.

A message is decoded once for all subscribers here. A full mailbox drops it, and pauses nobody. Each subscriber reports
how many messages it is done with. So its publisher can say how many may be lost when this process dies.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any

import msgspec

from zactor.actor import Handler
from zactor.kernel.cell import MAILBOX_BYTES, Cell, Mail, Published
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.layouts import MARK, Layout
from zactor.kernel.formats.wire import Letter, targets_of, unfolded, unsplit
from zactor.kernel.topics.missed import MissedCount, PublishedSoFar
from zactor.kernel.topics.publishing import REPORT_NS
from zactor.kernel.versions import arranged, decoder_of_several, find_handler
from zactor.message import Opaque, decoder, may_change
from zactor.topics import Interests
from zactor.values.codec import read

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

HELD_BYTES = 2 * MAILBOX_BYTES
"""Bytes in all mailboxes from which on only an empty one takes published messages. So subscribers that hang do not
bring their process to the limit at which it holds up all senders."""

_because = decoder(str)
_dropped = decoder(Annotated[int, msgspec.Meta(ge=0)])
_published = decoder(PublishedSoFar)


class SubscriptionFeed(msgspec.Struct):
    """One subscriber's side of its subscription at one publisher. `news` tells a client that something came."""

    cell: Cell
    interests: Interests
    news: Callable[[], None] | None = None
    process: str = ""  # the process that was told of it in the present session
    refusal: str | None = None  # the publisher's answer to a client: "" accepts
    last: int = 0  # the id of the last message
    came: int = 0  # messages of this session
    dropped: int = 0
    missed: MissedCount = msgspec.field(default_factory=MissedCount)  # those that never came, for a client
    reported: tuple[int, int] = (0, 0)  # done and dropped


class Subscribing:
    """The subscriptions of one kernel's actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.feeds: dict[tuple[str, str], SubscriptionFeed] = {}  # by publisher and subscriber
        self._publishers: dict[str, dict[str, None]] = {}  # by subscriber
        self._subscribers: dict[str, dict[str, SubscriptionFeed]] = {}  # by publisher
        self._is_due = False

    def subscribe(self, cell: Cell, publisher: str, interests: Interests) -> SubscriptionFeed:
        """Subscribe an actor here until it stops, wherever the publisher runs now or later."""
        self._kernel.ledger.is_on = True
        feed = self.feeds.setdefault((publisher, cell.name), SubscriptionFeed(cell, interests))
        feed.interests = interests
        feed.process = ""
        self._publishers.setdefault(cell.name, {})[publisher] = None
        self._subscribers.setdefault(publisher, {})[cell.name] = feed
        self._announce(publisher, feed)
        return feed

    def stopped(self, cell: Cell) -> None:
        """End the subscriptions of an actor."""
        for publisher in list(self._publishers.get(cell.name, ())):
            self.unsubscribe(cell, publisher)

    def unsubscribe(self, cell: Cell, publisher: str) -> None:
        """End the subscription of an actor at one publisher."""
        feed = self.feeds.pop((publisher, cell.name))
        del self._publishers[cell.name][publisher], self._subscribers[publisher][cell.name]
        if not self._publishers[cell.name]:
            del self._publishers[cell.name]
        self._report(publisher, feed)
        self._tell(feed.process, publisher, cell.name, (), 0)

    def renew(self) -> None:
        """Subscribe wherever a publisher does not know of it: after a new book, and in a new session."""
        for (publisher, _), feed in self.feeds.items():
            self._announce(publisher, feed)

    def renew_at(self, publisher: str) -> None:
        """Subscribe at a publisher that was added to this process."""
        for feed in self._subscribers.get(publisher, {}).values():
            self._announce(publisher, feed)

    def forget(self, process: str, *, is_orderly: bool = False) -> None:
        """End the session with a process."""
        for feed in self.feeds.values():
            if feed.process == process:
                feed.process = ""
                feed.missed.end_session(feed.came, is_orderly=is_orderly)

    def _announce(self, publisher: str, feed: SubscriptionFeed) -> None:
        process = self._kernel.peers.process_of(publisher)
        if process != feed.process and self._tell(process, publisher, feed.cell.name, feed.interests, feed.last):
            feed.process = process
            feed.came = 0
            feed.reported = (0, feed.reported[1])

    def _tell(self, process: str, publisher: str, name: str, interests: Interests, after: int) -> bool:
        kernel = self._kernel
        if process == kernel.process:
            kernel.publishing.subscribe(publisher, name, process, interests, after)
            return True
        link = kernel.peers.links.get(process)
        if link is None or link.is_over or link.has_said_bye or not link.is_reachable:
            return False
        # As mail: a later message to the publisher does not overtake it.
        link.mail.post("$subscribe", publisher, name, (0, 0, 0, kernel.hlc), (interests, after))
        kernel.peers.touch(link)
        return True

    def on_subscribed(self, link: PeerLink, name: str, publisher: str, letter: Letter) -> None:
        """Handle a publisher's answer."""
        feed = self.feeds.get((publisher, name))
        if feed is not None and feed.news is not None and feed.process == link.process:
            feed.refusal = _because(letter.body)
            feed.news()

    def on_published(self, link: PeerLink, name: str, publisher: str, letter: Letter) -> None:
        """Handle a publisher's count of what it had for a client before this session."""
        feed = self.feeds.get((publisher, name))
        if feed is not None and feed.news is not None and feed.process == link.process:
            feed.missed.begin_session(_published(letter.body), link.incarnation)
            feed.news()

    def on_dropped(self, link: PeerLink, name: str, publisher: str, letter: Letter) -> None:
        """Handle a publisher's count of what it has just dropped for a client."""
        feed = self.feeds.get((publisher, name))
        if feed is not None and feed.news is not None and feed.process == link.process:
            feed.missed.dropped(_dropped(letter.body))
            feed.news()

    # --- messages
    def take(self, link: PeerLink, names: list[str], letter: Letter, size: int, bulk: tuple[bytes, ...]) -> None:
        """Deliver all messages of a letter, each of `size` bytes, to all subscribers that it names."""
        kernel = self._kernel
        kind = names[letter.kind]
        publisher = names[letter.sender]
        count = 1 + letter.count
        targets = targets_of(names[letter.target])
        layout = link.layouts.get(kind)
        kernel.received += letter.count
        kernel.unsent -= count * (len(targets) - 1)
        decoded: dict[type, list[Mail]] = {}  # all mailboxes hold the same mail, unless it can change
        for name in targets:
            feed = self.feeds.get((publisher, name))
            if feed is None:
                self._drop("stopped", kind, publisher, name, letter.id, count)
                self._tell(link.process, publisher, name, (), 0)
                continue
            feed.came += count
            feed.last = letter.id + letter.count
            # A program knows its class by the bare name, however it has imported the file.
            known = kind if feed.news is None else kind.rpartition(".")[2]
            handler = feed.cell.wires.get(known) or find_handler(feed.cell, known, layout)
            form = Opaque if handler is None else handler.message
            if form not in feed.cell.handlers:
                self._miss(feed, "unhandled", kind, publisher, letter.id, count)
                continue
            capacity = min(count, self._capacity(feed.cell, size))
            if capacity > 0:
                if form not in decoded or may_change(form):
                    decoded[form] = _as_mail(_decoded(handler, kind, layout, letter, bulk), publisher, letter, size)
                mail = decoded[form]
                if capacity < count or len(mail) < count:
                    mail = [each for each in mail if each.id < letter.id + capacity]
                    for number in sorted({*range(letter.id, letter.id + capacity)} - {each.id for each in mail}):
                        self._miss(feed, "undecodable", kind, publisher, number, 1)
                self._deliver(feed, mail, size)
            if capacity < count:
                self._miss(feed, "full", kind, publisher, letter.id + capacity, count - capacity)
        self._report_soon()

    def _capacity(self, cell: Cell, size: int) -> int:
        if cell.waiters or (cell.bytes and self._kernel.held_bytes >= HELD_BYTES):
            return 0
        deferred = 0 if cell.deferred is None else cell.deferred.count
        return max(0, min(cell.capacity - len(cell.mailbox) - deferred, (MAILBOX_BYTES - cell.bytes) // size))

    def _deliver(self, feed: SubscriptionFeed, mail: list[Mail], size: int) -> None:
        cell = feed.cell
        if cell.mailbox.__class__ is tuple:  # its first message
            cell.mailbox = deque()
            cell.limit = cell.capacity
        if (
            cell.deferred is not None and mail and cell.deferred.takes(feed.process, mail[0])
        ):  # they keep their order with tells
            for each in mail:
                cell.deferred.add(feed.process, each)
        else:
            cell.mailbox += mail
            cell.came += len(mail)
        cell.bytes += size * len(mail)
        self._kernel.held_bytes += size * len(mail)
        self._kernel.schedule(cell)
        if feed.news is not None:
            feed.news()

    def _miss(self, feed: SubscriptionFeed, reason: str, kind: str, publisher: str, first: int, count: int) -> None:
        feed.dropped += count
        self._drop(reason, kind, publisher, feed.cell.name, first, count)
        if feed.news is not None and reason != "full":
            feed.refusal = f"{publisher} publishes a {kind.partition(MARK)[0]} that does not fit this program's class"
            feed.news()

    def _drop(self, reason: str, kind: str, publisher: str, name: str, first: int, count: int) -> None:
        self._kernel.ledger.add(reason, kind, publisher, name, first + count - 1, count)
        if self._kernel.tap is not None:
            self._kernel.tap.dropped(first, name, count)

    # --- progress
    def _report_soon(self) -> None:
        if not self._is_due:
            self._is_due = True
            self._kernel.waits.at(self._kernel.world.now_ns() + REPORT_NS, self._report_all)

    def _report_all(self) -> None:
        self._is_due = False
        self._kernel.ledger.flush()  # a dropped message counts as done only when the log has it
        for (publisher, _), feed in self.feeds.items():
            self._report(publisher, feed)
            if feed.process and feed.reported[0] < feed.came:
                self._report_soon()

    def _report(self, publisher: str, feed: SubscriptionFeed) -> None:
        cell = feed.cell
        link = self._kernel.peers.links.get(feed.process)
        waiting = cell.waiting_count() + sum(task.mail.sender == publisher for task in cell.tasks or ())
        done = feed.came - waiting
        if link is not None and done > feed.reported[0]:
            body = done, feed.dropped - feed.reported[1]
            feed.reported = done, feed.dropped
            self._kernel.mailroom.post_control(link, "$progress", publisher, cell.name, body, feed.last)


def _as_mail(messages: list[Any], publisher: str, letter: Letter, size: int) -> list[Mail]:
    cause = letter.cause
    root = letter.root
    stamp = letter.hlc
    return [
        Published(message, number, cause, root, stamp, publisher, None, size)
        for number, message in enumerate(messages, letter.id)
        if message is not None
    ]


def _decoded(
    handler: Handler | None, kind: str, layout: Layout | None, letter: Letter, bulk: tuple[bytes, ...]
) -> list[Any]:
    """Return the messages of a letter, with None for each that cannot be decoded. Without a handler they are opaque."""
    messages = [_one(handler, kind, layout, letter.body, bulk)]
    if letter.count:
        try:
            messages += _more(handler, kind, layout, letter)[: letter.count]
        except (msgspec.MsgspecError, RecursionError):  # no array of bodies
            pass
    return messages + [None] * (1 + letter.count - len(messages))


def _more(handler: Handler | None, kind: str, layout: Layout | None, letter: Letter) -> list[Any]:
    if handler is not None and handler.places is None:
        try:
            return decoder_of_several(handler.message)(letter.more)
        except Exception:  # noqa: S110 - each of them is tried alone, and counted
            pass
    return [_one(handler, kind, layout, each.body, ()) for each in list(unfolded([letter]))[1:]]


def _one(handler: Handler | None, kind: str, layout: Layout | None, body: msgspec.Raw, bulk: tuple[bytes, ...]) -> Any:
    if handler is None:
        return Opaque(name=kind.partition(MARK)[0], body=body, blobs=bulk, layout=layout)
    try:
        message = read(handler.decode, handler.message, body)
        if bulk or handler.is_bulk:
            return unsplit(message, arranged(bulk, handler.places) if handler.places else bulk)
    except Exception:  # a message may check itself, with its own code and errors
        return None
    return message
