"""The publishers of one process: their subscribers, and the way of a published message to each of them.

A message has one id and is encoded once. One letter goes to each process, and names all subscribers there as its
target (`wire.audiences`). Invariant: nothing here waits or raises because of a subscriber; a message for which there
is no capacity is counted in the `ledger`. Read `publish` first. The other side is `subscribing.py`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Annotated, Any

import msgspec

from zactor.actor import Actor, describe
from zactor.errors import TooLarge
from zactor.kernel.cell import GATEWAY, Cell, Mail, Published
from zactor.kernel.connections.lane import OUTBOX_BYTES, OUTBOX_MESSAGES, Lane
from zactor.kernel.connections.link import ENVELOPE_BYTES, PeerLink
from zactor.kernel.formats.layouts import layout_of, signed
from zactor.kernel.formats.wire import AND, FRAME_BYTES, Letter, audiences, lane_of, split, targets_of
from zactor.kernel.topics.audience import Audience
from zactor.kernel.topics.missed import (
    DROPPED,
    KEYS_MAX,
    OTHER_KEYS,
    PUBLISHED,
    KeyCounts,
    PublishedSoFar,
    count_matching,
)
from zactor.message import (
    MESSAGE_SIZE_MAX,
    NAME_LENGTH_MAX,
    SEQUENCE_BITS,
    Message,
    Opaque,
    bulk_fields,
    check_sendable,
    decoder,
    detached,
)
from zactor.topics import PATTERN_LENGTH_MAX, Interests, Keep, RetainedMessages, Topic, key_of, wants
from zactor.values.codec import encoded, packer

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

SHARE = 2
"""Published messages fill at most half of an outbox, so that a `tell` to the same process still finds capacity."""

FANS_MAX = 10_000
"""Most keys of a publisher whose subscribers are remembered. Beyond it they are looked up again."""

SUBSCRIPTIONS_MAX = 100
"""Most subscriptions at one publisher of a client."""

GATEWAY_SUBSCRIPTIONS_MAX = 10_000
"""The same for a gateway, which has one subscription for each of its own clients."""

REPORT_NS = 250_000_000
"""The time after which losses are logged, and subscribers report how far they are."""

_Count = Annotated[int, msgspec.Meta(ge=0)]
_subscribe = decoder(tuple[Interests, _Count])
_progress = decoder(tuple[_Count, _Count])


class _Way(msgspec.Struct, eq=False):
    """The way of one class of messages to some subscribers in another process. Without a link they are away."""

    sender: str
    kind: str
    audience: str
    link: PeerLink | None
    lane: Lane
    sent: int = 0
    dropped: int = 0
    last_dropped: int = 0
    reason: str = ""
    has_untold: bool = False  # it has dropped messages, and its subscribers may not know
    shut: int = 0  # the stamp of the turn that found no capacity: there will be none before that turn ends


class _Fan(msgspec.Struct):
    """The receivers of the messages of one topic, class and key. `is_plain`: they are encoded as they are.

    `published` counts the messages of that topic and class. `has_key`: their key is a field, which is cheap to read.
    """

    cells: list[Cell]
    ways: list[_Way]
    is_plain: bool
    published: KeyCounts = {}
    has_key: bool = False


class _Outlet(Audience):
    """The subscribers and kept messages of one publisher. They outlive a restart within the process."""

    def __init__(self) -> None:
        super().__init__()
        self.kept: dict[str, RetainedMessages[tuple[Mail, bytes, tuple[bytes, ...]]]] = {}
        self.fans: dict[tuple[str, type, str], _Fan] = {}
        self.ways: dict[tuple[type, str], _Way] = {}
        self.published: dict[tuple[str, type], KeyCounts] = {}  # since this process began
        self.untold: Counter[str] = Counter()  # messages that were dropped for clients, which do not know it yet


def check_topic(publisher: type[Actor], topic: str, kind: type) -> None:
    """Raise TypeError unless a kind has this topic, and the topic carries messages of this class."""
    allowed = describe(publisher).topics.get(topic)
    if allowed is None or not issubclass(kind, Message) or kind is Opaque or (allowed and kind not in allowed):
        names = " | ".join(each.__name__ for each in (*(allowed or ()), kind))
        is_subclass = issubclass(kind, allowed or ())
        hint = f": a topic does not carry the subclasses of its messages; write Topic[{names}]" if is_subclass else ""
        raise TypeError(f"{publisher.__name__} has no topic {topic!r} for {kind.__name__}{hint}")
    if not allowed:
        check_sendable(kind)


def _count_key(published: KeyCounts, key: str | None) -> None:
    if key is not None and key not in published and (len(published) >= KEYS_MAX or len(key) > PATTERN_LENGTH_MAX):
        key = OTHER_KEYS
    published[key] = published.get(key, 0) + 1


class Publishing:
    """Sends what the actors of one kernel publish."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._outlets: dict[str, _Outlet] = {}
        self._is_due = False

    def controls(self) -> dict[str, Callable[[PeerLink, str, str, Letter], None]]:
        """Return the handlers of letters from the kernels of subscribers."""
        return {"$subscribe": self._on_subscribe, "$progress": self._on_progress}

    # --- publishing
    def publish(self, cell: Cell, topic: Topic[Any], message: Message[Any]) -> None:
        """Do an `Actor.publish`. It raises only for the message itself, whoever has subscribed."""
        kernel = self._kernel
        if topic.__class__ is not Topic:
            raise TypeError(f"publish takes a topic, such as `readings: Topic[Reading]`, not {topic!r}")
        outlet = self._outlets.get(cell.name) or self._outlet_of(cell)
        place = topic.name, message.__class__, key_of(message) if outlet.keyed else ""
        fan = outlet.fans.get(place) or self._find_fan(cell, outlet, place, message)
        value, blobs = (message, ()) if fan.is_plain else split(message)
        body = encoded(value)
        size = len(body) + sum(map(len, blobs)) if blobs else len(body)
        if size > MESSAGE_SIZE_MAX - ENVELOPE_BYTES:
            raise TooLarge(
                f"{message.wire} has {size} bytes; at most {MESSAGE_SIZE_MAX - ENVELOPE_BYTES} are published"
            )
        kernel.sequence = number = kernel.sequence + 1
        kernel.unsent += 1  # the books count its copies instead
        key = message.key if fan.has_key else OTHER_KEYS  # type: ignore[attr-defined]
        if (key is OTHER_KEYS or key.__class__ is str) and key in fan.published:
            fan.published[key] += 1
        else:
            _count_key(fan.published, key_of(message) if fan.has_key else OTHER_KEYS)
        current = kernel.current
        mail = Mail(message, number, current.id, current.root or number, kernel.hlc, cell)
        if topic.name in outlet.kept:
            kept = Mail(detached(message), number, mail.cause, mail.root, mail.hlc, cell)
            outlet.kept[topic.name].add(key_of(message), (kept, body, blobs), size)
        self.spread(fan, mail, body, blobs)

    def spread(self, fan: _Fan, mail: Mail, body: bytes, blobs: tuple[bytes, ...]) -> None:
        """Give a message to its receivers. This is the main cost of a publisher, so it is written out for speed."""
        kernel = self._kernel
        number = mail.id
        for cell in fan.cells:
            kernel.unsent -= 1
            if len(cell.mailbox) < cell.capacity and not cell.waiters:
                message = detached(mail.message) if mail.message._may_change else mail.message
                kernel.mailroom.push(cell, Published(message, number, mail.cause, mail.root, mail.hlc, mail.sender))
            else:
                kernel.ledger.add("full", mail.message.wire, mail.sender.name, cell.name, number)
                self._log_soon()
        for way in fan.ways:
            lane = way.lane
            batch = lane.batch
            if number == batch.next and batch.like == (way, mail.hlc, mail.cause, mail.root):
                batch.bodies.append(body)  # as in `PeerLink.tell`: only id and body differ from the letter before
                batch.next += 1
                batch.count += 1
                batch.size += len(body)
                if batch.count >= lane.letters_max or batch.size >= FRAME_BYTES:
                    lane.close()
            elif way.shut == kernel.hlc or not self._post(way, mail, body, blobs):
                way.dropped += 1
                way.last_dropped = number
                continue
            way.sent += 1
            kernel.unsent -= 1

    def _post(self, way: _Way, mail: Mail, body: bytes, blobs: tuple[bytes, ...]) -> bool:
        """Begin a letter. Return False if there is no capacity, or nobody to take it."""
        kernel = self._kernel
        link = way.link
        lane = way.lane
        if link is None or link.is_over:
            return self._shut(way, "peer lost")
        if link.is_leaving or link.has_said_bye:
            return self._shut(way, "stopped")
        if lane.frames:  # let the other side begin with them
            kernel.shipped += link.flush(kernel.peers.ship, kernel.now_ns, whole_frames=True)
        if lane.messages * SHARE >= OUTBOX_MESSAGES or lane.size * SHARE >= OUTBOX_BYTES - 2 * FRAME_BYTES:
            return self._shut(way, "full")
        if way.has_untold:
            self._tell_of_losses(way, link)
        if way.kind not in lane.kinds:
            link.explain(lane, way.kind, layout_of(mail.message.__class__))
        numbers = mail.id, mail.cause, mail.root, mail.hlc
        lane.post(way.kind, way.audience, way.sender, numbers, msgspec.Raw(body), None, blobs, is_message=True)
        if lane.batch.letters and not blobs:
            lane.batch.next = mail.id + 1
            lane.batch.like = (way, mail.hlc, mail.cause, mail.root)
        kernel.peers.touch(link)
        return True

    def _shut(self, way: _Way, reason: str) -> bool:
        way.shut = self._kernel.hlc
        way.reason = reason
        way.has_untold = way.link is not None and way.link.is_client
        self._log_soon()
        return False

    def _tell_of_losses(self, way: _Way, link: PeerLink) -> None:
        """Tell the clients of a way what was dropped for them, before its next message."""
        outlet = self._outlets[way.sender]
        way.has_untold = False
        self._settle(outlet, [way])
        for name in targets_of(way.audience):
            self._tell_dropped(way.sender, name, link, way.lane)

    def _tell_dropped(self, publisher: str, name: str, link: PeerLink, lane: Lane) -> None:
        count = self._outlets[publisher].untold.pop(name, 0)
        if count and not link.has_said_bye:
            lane.post(DROPPED, name, publisher, (0, 0, 0, self._kernel.hlc), count)
            self._kernel.peers.touch(link)

    def tell_of_losses(self, *, is_last: bool = False) -> None:
        """Tell clients of the losses that no message has followed. One that still takes nothing is told later."""
        self.settle()
        for publisher, outlet in self._outlets.items():
            for name in list(outlet.untold):
                link = self._kernel.peers.link_to(name)
                if link is None or name not in outlet.subscribers:
                    del outlet.untold[name]
                elif is_last or not link.mail.frames:
                    self._tell_dropped(publisher, name, link, link.mail)
                else:
                    self._log_soon()

    def _outlet_of(self, cell: Cell) -> _Outlet:
        if cell.linked is None:
            raise TypeError(f"{cell.name} is no node, so nobody can subscribe to it: let its parent publish")
        return self._outlets.setdefault(cell.name, _Outlet())

    def _find_fan(self, cell: Cell, outlet: _Outlet, place: tuple[str, type, str], message: Message[Any]) -> _Fan:
        topic, kind, key = place
        check_topic(cell.kind, topic, kind)
        if len(outlet.fans) >= FANS_MAX or len(outlet.ways) >= FANS_MAX:
            self._renew(outlet)
        fan = self._fan(cell.name, outlet, outlet.wanting(*place), message)
        fan.published = outlet.published.setdefault((topic, kind), {})
        fan.has_key = "key" in getattr(kind, "__struct_fields__", ())
        if len(key) <= PATTERN_LENGTH_MAX:
            outlet.fans[place] = fan
        return fan

    def _fan(self, publisher: str, outlet: _Outlet, names: Iterable[str], message: Message[Any]) -> _Fan:
        kernel = self._kernel
        kind = message.__class__
        fan = _Fan([], [], not bulk_fields(kind) and packer(kind) is None)
        far: dict[PeerLink | None, list[str]] = {}
        for name in names:
            if name in kernel.cells:
                fan.cells.append(kernel.cells[name])
            elif outlet.subscribers[name].is_away:
                far.setdefault(None, []).append(name)
            elif (link := kernel.peers.link_to(name)) is not None:
                far.setdefault(link, []).append(name)
        for link, there in far.items():
            lane = Lane(0) if link is None else link.lanes[lane_of(message)]
            for audience in audiences(there):
                way = outlet.ways.get((kind, audience))
                if way is None:
                    way = outlet.ways[kind, audience] = _Way(publisher, signed(kind), audience, link, lane)
                    for name in targets_of(audience):
                        outlet.subscribers[name].ways.append(way)
                fan.ways.append(way)
        return fan

    # --- counting
    def settle(self) -> None:
        """Move the counts of all ways to their subscribers and to the ledger."""
        for outlet in self._outlets.values():
            self._settle(outlet, outlet.ways.values())

    def _settle(self, outlet: _Outlet, ways: Iterable[_Way]) -> None:
        for way in ways:
            for name in targets_of(way.audience) if way.sent or way.dropped else ():
                outlet.subscribers[name].sent += way.sent
                if way.dropped:
                    if name[:1] == "@":
                        outlet.untold[name] += way.dropped
                    self._kernel.unsent -= way.dropped
                    self._kernel.ledger.add(way.reason, way.kind, way.sender, name, way.last_dropped, way.dropped)
            way.sent = way.dropped = 0

    def _renew(self, outlet: _Outlet) -> None:
        """Forget who gets what, before subscribers or their connections change."""
        self._settle(outlet, outlet.ways.values())
        for way in outlet.ways.values():
            for name in targets_of(way.audience):
                outlet.subscribers[name].ways.clear()
        outlet.fans.clear()
        outlet.ways.clear()

    def _log_soon(self) -> None:
        if not self._is_due:
            self._is_due = True
            self._kernel.waits.at(self._kernel.world.now_ns() + REPORT_NS, self._log)

    def _log(self) -> None:
        self._is_due = False
        self._kernel.ledger.flush()
        self.tell_of_losses()

    # --- subscribers come and go
    def set_up(self, publisher: str, keep: Mapping[str, Keep], announced: Mapping[str, Interests]) -> None:
        """Begin with what the topology says. Messages for announced subscribers wait, so they miss none at first."""
        outlet = self._outlets.setdefault(publisher, _Outlet())
        outlet.kept = {topic: RetainedMessages(how) for topic, how in keep.items()}
        for name, interests in announced.items():
            if name not in outlet.subscribers:
                self.subscribe(publisher, name, "", interests, 0)

    def subscribe(self, publisher: str, name: str, process: str, interests: Interests, after: int) -> int:
        """Set all interests of a subscriber; none ends its subscription. `after`: the id of the last message it got.

        Returns the number of kept messages that it is sent.
        """
        self._kernel.ledger.is_on = True
        outlet = self._outlets.setdefault(publisher, _Outlet())
        self._renew(outlet)
        if not interests:
            outlet.remove(name)
            return 0
        known = outlet.subscribers.get(name)
        had = () if known is None or known.is_away or not (known.process or known.sent) else known.interests
        outlet.set(name, process, interests)
        if after >> SEQUENCE_BITS != self._kernel.sequence >> SEQUENCE_BITS:
            after = 0  # another process has sent that
        kept = [(topic, *each) for topic, messages in outlet.kept.items() for each in messages]
        count = 0
        for topic, mail, body, blobs in sorted(kept, key=lambda each: each[1].id):
            place = topic, mail.message.__class__, key_of(mail.message)
            if mail.id > after and wants(interests, *place) and not wants(had, *place):
                self.spread(self._fan(publisher, outlet, [name], mail.message), mail, body, blobs)
                count += 1
        return count

    def forget_kept(self, publisher: str) -> None:
        """Drop the kept messages of a publisher here, since it goes on in another process."""
        for kept in self._outlets[publisher].kept.values() if publisher in self._outlets else ():
            kept.clear()

    def subscribers_of(self, publisher: str) -> Iterable[str]:
        """Return the names of a node's subscribers."""
        return self._outlets[publisher].subscribers if publisher in self._outlets else ()

    def forget(self, process: str) -> dict[str, int]:
        """End the session with a process. Return how many messages each subscriber there may not have handled."""
        unsure: dict[str, int] = {}
        for outlet in self._outlets.values():
            self._renew(outlet)
            for name, each in list(outlet.subscribers.items()):
                if (each.process or self._kernel.peers.process_of(name)) != process:
                    continue
                if each.sent > each.done:
                    unsure[name] = unsure.get(name, 0) + each.sent - each.done
                each.is_away = True
                each.sent = 0
                each.done = 0
                if process[:1] == "@":
                    outlet.remove(name)
                    outlet.untold.pop(name, None)  # its next session begins with the count of all messages
        return unsure

    def on_book(self) -> None:
        """Forget the subscribers that will not come back."""
        peers = self._kernel.peers
        for outlet in self._outlets.values():
            self._renew(outlet)
            for name, each in list(outlet.subscribers.items()):
                process = peers.process_of(name)
                if peers.gone(process) or (each.is_away and not process):
                    outlet.remove(name)

    def _on_subscribe(self, link: PeerLink, publisher: str, name: str, letter: Letter) -> None:
        kernel = self._kernel
        interests, after = _subscribe(letter.body)
        if AND in name or len(name) >= NAME_LENGTH_MAX or not self._may_speak(link, name):
            kernel.peers.note_rejection(link.name, "false name", f"subscribes for {name!r}")
            return
        known = self._outlets[publisher].subscribers if publisher in self._outlets else {}
        if not interests:
            if name in known and known[name].process in ("", link.process):  # else it has moved
                self.subscribe(publisher, name, link.process, (), 0)
            return
        because = self._objection(link, publisher, name, interests) if link.is_client else ""
        if not because:
            kept_count = self.subscribe(publisher, name, link.process, interests, after)
            if link.is_client:
                count, is_exact = count_matching(self._outlets[publisher].published, interests)
                published = PublishedSoFar(kernel.sequence >> SEQUENCE_BITS, max(0, count - kept_count), is_exact)
                kernel.mailroom.post_control(link, PUBLISHED, name, publisher, published)
        if link.is_client:
            kernel.mailroom.post_control(link, "$subscribed", name, publisher, because)

    def _may_speak(self, link: PeerLink, name: str) -> bool:
        """Return whether a subscriber can be in that process. A node may be newer than the book here."""
        return name.partition("/")[0] == link.process if link.is_client else name[:1] != "@"

    def _objection(self, link: PeerLink, publisher: str, name: str, interests: Interests) -> str:
        """Return why a client cannot subscribe, or "". The subscriptions of nodes were checked with the topology."""
        if publisher not in self._kernel.peers.nodes:
            return f"there is no node {publisher}"
        outlet = self._outlets.get(publisher)
        is_gateway = link.rights is None and link.process.startswith(GATEWAY)
        most = GATEWAY_SUBSCRIPTIONS_MAX if is_gateway else SUBSCRIPTIONS_MAX
        if outlet and name not in outlet.subscribers and outlet.of_process[link.process] >= most:
            return f"this program has {most} subscriptions at {publisher} already"
        cell = self._kernel.cells.get(publisher)
        topics = [()] if cell is None else list(describe(cell.kind).topics.values())
        names = sorted({kind.__name__ for kinds in topics for kind in kinds})
        for each in interests:
            if all(topics) and each.message and each.message not in names:
                return f"{publisher} publishes {', '.join(names) or 'nothing'}, not {each.message}"
        return ""

    def _on_progress(self, link: PeerLink, publisher: str, name: str, letter: Letter) -> None:
        done, dropped = _progress(letter.body)
        outlet = self._outlets.get(publisher)
        subscriber = None if outlet is None else outlet.subscribers.get(name)
        if outlet is None or subscriber is None or not self._may_speak(link, name):
            return
        self._settle(outlet, subscriber.ways)
        done = min(done, subscriber.sent)
        dropped = min(dropped, done - subscriber.done)
        subscriber.done = max(done, subscriber.done)
        if link.is_client and dropped > 0:  # a client has no log of its own
            self._kernel.unsent -= dropped
            self._kernel.ledger.add("full", subscriber.interests[0].message, publisher, name, letter.id, dropped)
            self._log_soon()
