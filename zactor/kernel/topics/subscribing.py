"""The subscribing side of topics: announces subscriptions, and puts published messages into mailboxes.

A publisher's process may restart and forget the subscribers. So a subscription lives here, and is announced again in
each session, with the id of the last message, so that kept messages do not come twice.

A full mailbox drops a published message. A `$pause` would slow the publisher's other messages to this process. And
since a killed process cannot report the messages in its mailboxes, each subscriber reports its progress in advance. The
publisher then knows how many messages may be lost.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any

import msgspec

from zactor.actor import Handler
from zactor.kernel.cell import MAILBOX_BYTES, Cell, Mail, Published
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.layouts import MARK, Layout
from zactor.kernel.formats.wire import Letter, opaque_parts, targets_of, unfolded
from zactor.kernel.topics.missed import MissedCount, PublishedSoFar
from zactor.kernel.topics.publishing import REPORT_NS
from zactor.kernel.versions import decoder_of_several, find_handler, read_for
from zactor.message import Opaque, decoder, may_change
from zactor.topics import Interests

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

HELD_BYTES = 2 * MAILBOX_BYTES
"""Once all mailboxes hold this many bytes, only an empty mailbox takes published messages.

So a subscriber that hangs cannot bring the process to `PROCESS_BYTES`, where all senders are held up.
"""

_because = decoder(str)
_dropped = decoder(Annotated[int, msgspec.Meta(ge=0)])
_published = decoder(PublishedSoFar)


class SubscriptionFeed(msgspec.Struct):
    """One actor's subscription at one publisher. Only a client has `news`, which is called when something has come."""

    cell: Cell
    interests: Interests
    news: Callable[[], None] | None = None
    process: str = ""  # the publisher's process, once told of the subscription in this session
    refusal: str | None = None  # the publisher's answer to a client: "" accepts
    last: int = 0  # the id of the last message
    came: int = 0  # messages of this session
    dropped: int = 0
    missed: MissedCount = msgspec.field(default_factory=MissedCount)  # those that never came, for a client
    reported_done: int = 0
    reported_dropped: int = 0


class Subscribing:
    """The subscriptions of one kernel's actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.feeds: dict[tuple[str, str], SubscriptionFeed] = {}  # by publisher and subscriber
        self._publishers: dict[str, dict[str, None]] = {}  # by subscriber
        self._subscribers: dict[str, dict[str, SubscriptionFeed]] = {}  # by publisher
        self._is_due = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert all(self._publishers.values()), "a subscriber is forgotten with its last subscription"
        assert self._kernel.waits.planned_count(self._report_all) == self._is_due, "one timer reports all progress"

    def subscribe(self, cell: Cell, publisher: str, interests: Interests) -> SubscriptionFeed:
        """Subscribe a local actor until the actor stops, wherever the publisher runs now or later."""
        self._kernel.ledger.has_topics = True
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
        del self._publishers[cell.name][publisher]
        del self._subscribers[publisher][cell.name]
        if not self._publishers[cell.name]:
            del self._publishers[cell.name]
        self._report(publisher, feed)
        self._send_interests(feed.process, publisher, cell.name, (), 0)

    def read(self, cell: Cell, count_max: int) -> list[Mail]:
        """Take messages from the mailbox of a subscriber that has no turns: the subscription of a client."""
        mails = [cell.mailbox.popleft() for _ in range(min(count_max, len(cell.mailbox)))]
        self._kernel.free(cell, sum(mail.size for mail in mails))
        self._kernel.handled += len(mails)
        return mails

    def renew(self) -> None:
        """Announce the subscriptions that their publishers do not know, after a new book or in a new session."""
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
        if process != feed.process and self._send_interests(
            process, publisher, feed.cell.name, feed.interests, feed.last
        ):
            feed.process = process
            feed.came = 0
            feed.reported_done = 0

    def _send_interests(self, process: str, publisher: str, name: str, interests: Interests, after: int) -> bool:
        """Give a publisher the interests of a subscriber. Return False if the process cannot be reached now."""
        kernel = self._kernel
        if process == kernel.process:
            kernel.publishing.subscribe(publisher, name, process, interests, after)
            return True
        link = kernel.peers.link_with(process)
        if link is None or link.is_over or link.has_said_bye or not link.is_reachable:
            return False
        # On the mail lane, so that a later message to the publisher cannot overtake the subscription.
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
        """Handle a publisher's count of the matching messages before this session."""
        feed = self.feeds.get((publisher, name))
        if feed is not None and feed.news is not None and feed.process == link.process:
            feed.missed.begin_session(_published(letter.body), link.incarnation)
            feed.news()

    def on_dropped(self, link: PeerLink, name: str, publisher: str, letter: Letter) -> None:
        """Handle a publisher's count of the messages that were just dropped for a client."""
        feed = self.feeds.get((publisher, name))
        if feed is not None and feed.news is not None and feed.process == link.process:
            feed.missed.dropped(_dropped(letter.body))
            feed.news()

    # --- messages
    def take(self, link: PeerLink, names: list[str], letter: Letter, size: int, bulk: tuple[bytes, ...]) -> None:
        """Deliver all messages of a letter, each of `size` bytes, to all subscribers in the letter's target."""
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
                self._send_interests(link.process, publisher, name, (), 0)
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
                    # Only one subscriber's arrays are made of the blobs themselves, and an `Opaque` holds those, too.
                    owns_blobs = kernel.hooks.owns_blobs and name == targets[-1] and Opaque not in decoded
                    messages = _decoded(handler, kind, layout, letter, bulk, owns_blobs)
                    decoded[form] = _as_mail(messages, publisher, letter, size)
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
        """Return how many more messages of this size fit into a mailbox."""
        if cell.waiters or (cell.bytes and self._kernel.held_bytes >= HELD_BYTES):
            return 0
        deferred = 0 if cell.deferred is None else cell.deferred.count
        by_size = (MAILBOX_BYTES - cell.bytes) // size
        if not cell.bytes:  # an empty mailbox takes one message of any size
            by_size = max(1, by_size)
        return max(0, min(cell.capacity - len(cell.mailbox) - deferred, by_size))

    def _deliver(self, feed: SubscriptionFeed, mail: list[Mail], size: int) -> None:
        cell = feed.cell
        if cell.mailbox.__class__ is tuple:
            cell.open_mailbox()
        # Published messages keep their order with the tells of the same process, so both are deferred together.
        if cell.deferred is not None and mail and cell.deferred.takes(feed.process, mail[0]):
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
        self._kernel.observers.dropped(first, name, count)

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
            if feed.process and feed.reported_done < feed.came:
                self._report_soon()

    def _report(self, publisher: str, feed: SubscriptionFeed) -> None:
        """Tell a publisher how many messages are surely done. All waiting mail counts as that publisher's."""
        cell = feed.cell
        link = self._kernel.peers.links.get(feed.process)
        running = [task for task in cell.tasks or () if task.mail.sender == publisher]
        done = feed.came - cell.waiting_count() - len(running)
        if link is not None and done > feed.reported_done:
            body = (done, feed.dropped - feed.reported_dropped)
            feed.reported_done = done
            feed.reported_dropped = feed.dropped
            self._kernel.mailroom.post_control(link, "$progress", publisher, cell.name, body, feed.last)


def _as_mail(messages: list[Any], publisher: str, letter: Letter, size: int) -> list[Mail]:
    cause = letter.cause
    root = letter.root
    stamp = letter.hlc
    return [
        Published(message, number, cause, root, stamp, publisher, None, size, letter.trace)
        for number, message in enumerate(messages, letter.id)
        if message is not None
    ]


def _decoded(
    handler: Handler | None, kind: str, layout: Layout | None, letter: Letter, bulk: tuple[bytes, ...], owns_blobs: bool
) -> list[Any]:
    """Return the messages of a letter, with None for each bad message. Without a handler, return `Opaque`s."""
    messages = [_decode_one(handler, kind, layout, letter.body, bulk, owns_blobs)]
    if letter.count:
        try:
            messages += _decode_further(handler, kind, layout, letter)[: letter.count]
        except (msgspec.MsgspecError, RecursionError):  # no array of bodies
            pass
    return messages + [None] * (1 + letter.count - len(messages))


def _decode_further(handler: Handler | None, kind: str, layout: Layout | None, letter: Letter) -> list[Any]:
    if handler is not None and handler.places is None:
        try:
            return decoder_of_several(handler.message)(letter.more)
        except Exception:  # noqa: S110 - each of them is tried alone, and counted
            pass
    return [_decode_one(handler, kind, layout, each.body, (), False) for each in list(unfolded([letter]))[1:]]


def _decode_one(
    handler: Handler | None,
    kind: str,
    layout: Layout | None,
    body: msgspec.Raw,
    bulk: tuple[bytes, ...],
    owns_blobs: bool,
) -> object:
    if handler is None:
        body, bulk = opaque_parts(object, body, bulk)  # all subscribers here get the same `Opaque`
        return Opaque(name=kind.partition(MARK)[0], body=body, blobs=bulk, layout=layout)
    try:
        return read_for(handler, body, bulk, owns_blobs=owns_blobs)
    except Exception:  # a message may check itself, with its own code and errors
        return None
