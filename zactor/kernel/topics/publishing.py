"""The publishing side of topics: who has subscribed, and how a message gets to each subscriber.

A `tell` to each subscriber would encode the message again and again, and one slow subscriber would stop the publisher
for all. So a message has one id and is encoded once. One letter goes to each process, and names all subscribers there
(`wire.audiences`). `publish` never waits or raises because of a subscriber: without capacity, the message is dropped
for that subscriber, and counted as a dead letter.

Matching all subscriptions for each message would be slow, too. So the receivers are cached as a `FanOut`, until a
subscriber or a session changes. Begin with `publish`. The other side is `subscribing.py`.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Annotated, Any

import msgspec

from zactor.actor import Actor, describe
from zactor.errors import TooLarge
from zactor.kernel.cell import Cell, Mail, Published
from zactor.kernel.connections.lane import ENVELOPE_BYTES, OUTBOX_BYTES, OUTBOX_MESSAGES, Lane
from zactor.kernel.connections.link import PeerLink, objection_to_large
from zactor.kernel.formats.layouts import layout_of, signed
from zactor.kernel.formats.wire import AND, BULK, FRAME_BYTES, GATEWAY, Letter, audiences, is_large, lane_of, targets_of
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
from zactor.telemetry.current import outgoing
from zactor.topics import (
    PATTERN_LENGTH_MAX,
    Interests,
    Keep,
    RetainedMessages,
    Topic,
    interest_in,
    is_named,
    is_pattern,
    key_of,
    wants,
)
from zactor.values.wire.bulk import Piece, copied_pieces, take_apart
from zactor.values.wire.codec import encoded, packer
from zactor.values.wire.notes import own_size

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

SHARE = 2
"""Published messages fill at most half of an outbox, so that a `tell` to the same process still finds capacity."""

PUBLISHED_BYTES_MAX = MESSAGE_SIZE_MAX - ENVELOPE_BYTES
"""The most bytes of a published body, which has to fit into a letter with any envelope."""

FANS_MAX = 10_000
"""The most cached fan-outs of one publisher. At this number the cache is cleared."""

SUBSCRIPTIONS_MAX = 100
"""The most subscriptions of one client at one publisher."""

GATEWAY_SUBSCRIPTIONS_MAX = 10_000
"""The same limit for a gateway, which subscribes once for each caller."""

REPORT_NS = 250_000_000
"""The time after which losses are logged, and subscribers report their progress."""

_Count = Annotated[int, msgspec.Meta(ge=0)]
_subscribe = decoder(tuple[Interests, _Count])
_progress = decoder(tuple[_Count, _Count])


class _Route(msgspec.Struct, eq=False):
    """The route of one class of messages to some subscribers in one other process.

    Messages are counted here, once for all these subscribers. `Publishing.settle` passes the counts on.
    """

    sender: str
    kind: str
    audience: str  # the target of the letters
    link: PeerLink | None  # None while the subscribers' process is away
    lane: Lane
    sent: int = 0
    dropped: int = 0
    last_dropped: int = 0  # an id
    reason: str = ""  # why messages were dropped last
    has_untold: bool = False  # messages were dropped for a client, who has not been told yet
    blocked_in: int = 0  # the stamp of the turn that found no capacity; none can come before that turn ends


class FanOut(msgspec.Struct):
    """The receivers of the messages with one *subject*: topic, class and topic key."""

    cells: list[Cell]  # subscribers in this process
    routes: list[_Route]
    is_plain: bool  # the class needs no packing, and has no bulk
    published: KeyCounts = {}  # the counts for this topic and class: see `missed.py`
    has_key: bool = False  # the topic key is a field, and so cheap to read


class Reach(msgspec.Struct):
    """The published messages of one topic, class and key. `subscribers` is None if they are unknown."""

    topic: str
    kind: type
    key: str | None
    count: int
    subscribers: list[str] | None


class _KeptMessage(msgspec.Struct):
    """A message that a topic keeps for later subscribers."""

    topic: str
    mail: Mail
    body: bytes
    pieces: tuple[Piece, ...]


class Subscriber(msgspec.Struct):
    """A subscriber of one publisher."""

    order: int
    interests: Interests = ()
    process: str = ""  # "" while only the topology has named the subscriber
    is_away: bool = False  # the session was lost, and the subscriber has not subscribed again
    sent: int = 0  # messages of this session
    done: int = 0  # the messages that the subscriber has reported as handled or dropped
    routes: list[_Route] = []  # the routes that lead to this subscriber


class Audience:
    """The subscribers of one publisher. Change `subscribers` only by `set` and `remove`.

    A gateway may have thousands of subscriptions, each for one topic key. With the index, a new topic key is matched
    only against the subscribers of that key and the subscribers with patterns.
    """

    def __init__(self) -> None:
        self.subscribers: dict[str, Subscriber] = {}
        self.of_process: Counter[str] = Counter()
        self.keyed = 0  # the count of interests that depend on the key
        self._by_key: dict[str | None, dict[str, None]] = {}  # under None: the subscribers with a pattern
        self._orders = itertools.count()

    def set(self, name: str, process: str, interests: Interests) -> None:
        """Add a subscriber, or replace the subscriber's process and interests."""
        subscriber = self.subscribers.get(name)
        if subscriber is None:
            subscriber = Subscriber(next(self._orders))
            self.subscribers[name] = subscriber
        else:
            self._unlist(name, subscriber)
        subscriber.interests = interests
        subscriber.process = process
        subscriber.is_away = False
        self.of_process[process] += 1
        self.keyed += _count_keyed(interests)
        for key in _keys(interests):
            self._by_key.setdefault(key, {})[name] = None

    def remove(self, name: str) -> None:
        """Remove a subscriber, if there is one."""
        if name in self.subscribers:
            self._unlist(name, self.subscribers.pop(name))

    def _unlist(self, name: str, subscriber: Subscriber) -> None:
        self.of_process[subscriber.process] -= 1
        if not self.of_process[subscriber.process]:
            del self.of_process[subscriber.process]
        self.keyed -= _count_keyed(subscriber.interests)
        for key in _keys(subscriber.interests):
            del self._by_key[key][name]
            if not self._by_key[key]:
                del self._by_key[key]

    def wanting(self, topic: str, kind: type, key: str) -> list[str]:
        """Return the subscribers that want a message, oldest subscriber first."""
        everybody = self.subscribers
        names = self._by_key.get(None, {}) | self._by_key.get(key, {})
        found = [name for name in names if wants(everybody[name].interests, topic, kind, key)]
        return sorted(found, key=lambda name: everybody[name].order)


def _count_keyed(interests: Interests) -> int:
    return len([each for each in interests if each.key != "*"])


def _keys(interests: Interests) -> dict[str | None, None]:
    return dict.fromkeys(None if is_pattern(each.key) else each.key for each in interests)


class _PublisherState(Audience):
    """The subscribers and kept messages of one publisher. Both outlive a restart within the process."""

    def __init__(self) -> None:
        super().__init__()
        self.kept: dict[str, RetainedMessages[_KeptMessage]] = {}  # by topic
        self.fans: dict[tuple[str, type, str], FanOut] = {}
        self.routes: dict[tuple[type, str], _Route] = {}
        self.published: dict[tuple[str, type], KeyCounts] = {}  # since this process began
        self.untold: Counter[str] = Counter()  # messages that were dropped for clients, which do not know it yet

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        subscribers = self.subscribers.values()
        assert self.of_process == Counter(each.process for each in subscribers), "subscribers are counted by process"
        assert all(each.done <= each.sent for each in subscribers), "progress counts only for messages that were sent"
        routes = {route for each in subscribers for route in each.routes}
        assert routes == set(self.routes.values()), "each route is listed, so that its counts reach the ledger"
        assert all(len(key) <= PATTERN_LENGTH_MAX for _, _, key in self.fans), "no long key is cached"
        for counts in self.published.values():
            assert all(len(key) <= PATTERN_LENGTH_MAX for key in filter(None, counts)), "no long key is counted apart"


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


def _checked_body(message: Message[object], body: bytes) -> bytes:
    """Return the body of a message. Raises `TooLarge` if it is too large to be published."""
    size = len(body)
    if size > PUBLISHED_BYTES_MAX:
        limit = f"at most {PUBLISHED_BYTES_MAX} are published"
        raise TooLarge(f"{message.wire} has {size} bytes; {limit}, besides 1 GiB of arrays and Bulk fields")
    return body


def _count_key(published: KeyCounts, key: str | None) -> None:
    if key is not None and key not in published and (len(published) >= KEYS_MAX or len(key) > PATTERN_LENGTH_MAX):
        key = OTHER_KEYS
    published[key] = published.get(key, 0) + 1


class Publishing:
    """Sends the published messages of one kernel's actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._states: dict[str, _PublisherState] = {}
        self._is_due = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert self._kernel.waits.planned_count(self._log) == self._is_due, "one timer logs all losses"

    def controls(self) -> dict[str, Callable[[PeerLink, str, str, Letter], None]]:
        """Return the handlers of letters from the kernels of subscribers."""
        return {"$subscribe": self._on_subscribe, "$progress": self._on_progress}

    # --- publishing
    def publish(self, cell: Cell, topic: Topic[Any], message: Message[object]) -> None:
        """Encode, count, keep and send a message. Errors depend on the message alone, and never on the subscribers."""
        kernel = self._kernel
        if topic.__class__ is not Topic:
            raise TypeError(f"publish takes a topic, such as `readings: Topic[Reading]`, not {topic!r}")
        state = self._states.get(cell.name) or self._state_of(cell)
        # Unless a subscriber chooses by topic key, one fan-out serves all keys.
        subject = (topic.name, message.__class__, key_of(message) if state.keyed else "")
        fan = state.fans.get(subject) or self._find_fan(cell, state, subject, message)
        value, pieces = (message, ()) if fan.is_plain else take_apart(message)
        body = encoded(value)
        if len(body) > PUBLISHED_BYTES_MAX:
            body = _checked_body(message, body)
        if pieces and topic.name in state.kept:  # the kept pieces must not change with the publisher's arrays
            message = detached(message)
            value, pieces = take_apart(message)
            body = _checked_body(message, encoded(value))
        number = kernel.sequence + 1
        kernel.sequence = number
        kernel.unsent += 1  # the books count one message for each receiver instead
        key = message.key if fan.has_key else OTHER_KEYS  # type: ignore[attr-defined]
        if (key is OTHER_KEYS or key.__class__ is str) and key in fan.published:
            fan.published[key] += 1
        else:
            _count_key(fan.published, key_of(message) if fan.has_key else OTHER_KEYS)
        current = kernel.current
        trace = current.trace and outgoing(current.trace)
        mail = Mail(message, number, current.id, current.root or number, kernel.hlc, cell, None, 0, trace)
        if topic.name in state.kept:
            kept = Mail(message if pieces else detached(message), number, mail.cause, mail.root, mail.hlc, cell)
            size = own_size(body) + sum(map(len, pieces))
            state.kept[topic.name].add(key_of(message), _KeptMessage(topic.name, kept, body, pieces), size)
        kernel.surroundings.spread(fan, mail, body, pieces)

    def spread(self, fan: FanOut, mail: Mail, body: bytes, pieces: tuple[Piece, ...]) -> None:
        """Give a message to all receivers. In a burst, a further message for a process costs no Python call here."""
        kernel = self._kernel
        number = mail.id
        for cell in fan.cells:
            kernel.unsent -= 1
            if len(cell.mailbox) < cell.capacity and not cell.waiters:
                message = detached(mail.message) if mail.message._may_change else mail.message
                published = Published(
                    message, number, mail.cause, mail.root, mail.hlc, mail.sender, None, 0, mail.trace
                )
                if message.__class__ not in kernel.trusted_messages:
                    kernel.message_checks.check(message.__class__, message, mail.sender, cell)
                kernel.mailroom.push(cell, published)
            else:
                kernel.ledger.add("full", mail.message.wire, mail.sender.name, cell.name, number)
                self._log_soon()
        if pieces:
            self._spread_bulk(fan.routes, mail, body, pieces)
            return
        for route in fan.routes:
            lane = route.lane
            batch = lane.batch
            if number == batch.next and batch.like == (route, mail.hlc, mail.cause, mail.root, mail.trace):
                batch.bodies.append(body)  # as in `PeerLink.tell`: only id and body differ from the letter before
                batch.next += 1
                batch.count += 1
                batch.size += len(body)
                if batch.count >= lane.letters_max or batch.size >= FRAME_BYTES:
                    lane.close()
            elif route.blocked_in != kernel.hlc and self._admit_or_block(route, lane):
                self._post(route, lane, mail, body, ())
            else:
                route.dropped += 1
                route.last_dropped = number
                continue
            route.sent += 1
            kernel.unsent -= 1

    def _spread_bulk(self, routes: list[_Route], mail: Mail, body: bytes, pieces: tuple[Piece, ...]) -> None:
        """Give a message with pieces of bulk to other processes. Its arrays are copied once, if anybody takes them."""
        is_too_long = is_large(msgspec.Raw(body), pieces)
        takers = []
        for route in routes:
            lane = route.link.lanes[BULK] if is_too_long and route.link is not None else route.lane
            if is_too_long and route.link is not None and objection_to_large(route.link):
                self._note_loss(route, "too large")
            elif route.blocked_in != self._kernel.hlc and self._admit_or_block(route, lane):
                takers.append((route, lane))
                continue
            route.dropped += 1
            route.last_dropped = mail.id
        blobs_by_link: dict[PeerLink | None, tuple[bytes, ...]] = {}
        sharing = self._kernel.sharing
        for group in sharing.groups_of([route.link for route, _ in takers if route.link is not None]):
            is_bulk = is_too_long or lane_of(mail.message) == BULK
            blobs = sharing.blobs_for(group, msgspec.Raw(body), pieces) if is_bulk else copied_pieces(pieces)
            blobs_by_link |= dict.fromkeys(group, blobs)
        for route, lane in takers:
            self._post(route, lane, mail, body, blobs_by_link[route.link])
            route.sent += 1
            self._kernel.unsent -= 1

    def _admit_or_block(self, route: _Route, lane: Lane) -> bool:
        """Return whether a lane takes a message. If the outbox is too full or the process is away, block the route."""
        kernel = self._kernel
        link = route.link
        if link is None or link.is_over:
            return self._block(route, "peer lost")
        if link.is_leaving or link.has_said_bye:
            return self._block(route, "stopped")
        if lane.frames:  # let the other side begin with them
            kernel.shipped += link.flush(kernel.peers.ship, kernel.now_ns, whole_frames=True)
        if lane.messages * SHARE >= OUTBOX_MESSAGES or lane.size * SHARE >= OUTBOX_BYTES - 2 * FRAME_BYTES:
            return self._block(route, "full")
        return True

    def _post(self, route: _Route, lane: Lane, mail: Mail, body: bytes, blobs: tuple[bytes, ...]) -> None:
        """Begin a letter."""
        link = route.link
        assert link is not None
        if route.has_untold:
            self._tell_of_losses(route, link)
        if route.kind not in lane.kinds:
            link.explain(lane, route.kind, layout_of(mail.message.__class__))
        numbers = mail.id, mail.cause, mail.root, mail.hlc
        lane.post(
            route.kind,
            route.audience,
            route.sender,
            numbers,
            msgspec.Raw(body),
            None,
            blobs,
            mail.trace,
            is_message=True,
        )
        if lane.batch.letters and not blobs:  # `spread` may add to the letter; `fold` needs the trace last
            lane.batch.next = mail.id + 1
            lane.batch.like = (route, mail.hlc, mail.cause, mail.root, mail.trace)
        self._kernel.peers.touch(link)

    def _block(self, route: _Route, reason: str) -> bool:
        """Drop the messages of a route for the rest of this turn. Return False, for `_admit_or_block`."""
        route.blocked_in = self._kernel.hlc
        self._note_loss(route, reason)
        return False

    def _note_loss(self, route: _Route, reason: str) -> None:
        route.reason = reason
        route.has_untold = route.link is not None and route.link.is_client
        self._log_soon()

    def _tell_of_losses(self, route: _Route, link: PeerLink) -> None:
        """Tell the clients of a route how many messages were dropped, ahead of the next message."""
        state = self._states[route.sender]
        route.has_untold = False
        self._settle(state, [route])
        for name in targets_of(route.audience):
            self._tell_dropped(route.sender, name, link, route.lane)

    def _tell_dropped(self, publisher: str, name: str, link: PeerLink, lane: Lane) -> None:
        count = self._states[publisher].untold.pop(name, 0)
        if count and not link.has_said_bye:
            lane.post(DROPPED, name, publisher, (0, 0, 0, self._kernel.hlc), count)
            self._kernel.peers.touch(link)

    def tell_of_losses(self, *, is_last: bool = False) -> None:
        """Tell clients of the losses that no message has followed. A client that still reads nothing is told later."""
        self.settle()
        for publisher, state in self._states.items():
            for name in list(state.untold):
                link = self._kernel.peers.link_to(name)
                if link is None or name not in state.subscribers:
                    del state.untold[name]
                elif is_last or not link.mail.frames:
                    self._tell_dropped(publisher, name, link, link.mail)
                else:
                    self._log_soon()

    def _state_of(self, cell: Cell) -> _PublisherState:
        if cell.linked is None:
            raise TypeError(f"{cell.name} is a child actor, and only nodes can publish: let its parent publish")
        return self._states.setdefault(cell.name, _PublisherState())

    def _find_fan(
        self, cell: Cell, state: _PublisherState, subject: tuple[str, type, str], message: Message[object]
    ) -> FanOut:
        """Find and cache the receivers of a subject."""
        topic, kind, key = subject
        check_topic(cell.kind, topic, kind)
        if len(state.fans) >= FANS_MAX or len(state.routes) >= FANS_MAX:
            self._clear_routes(state)
        fan = self._fan(cell.name, state, state.wanting(*subject), message)
        fan.published = state.published.setdefault((topic, kind), {})
        fan.has_key = "key" in getattr(kind, "__struct_fields__", ())
        if len(key) <= PATTERN_LENGTH_MAX:
            state.fans[subject] = fan
        return fan

    def _fan(self, publisher: str, state: _PublisherState, names: Iterable[str], message: Message[object]) -> FanOut:
        """Group subscribers into local cells and routes to other processes."""
        kernel = self._kernel
        kind = message.__class__
        fan = FanOut([], [], not bulk_fields(kind) and packer(kind) is None)
        far: dict[PeerLink | None, list[str]] = {}
        for name in names:
            if name in kernel.cells:
                fan.cells.append(kernel.cells[name])
            elif state.subscribers[name].is_away:
                far.setdefault(None, []).append(name)
            elif (link := kernel.peers.link_to(name)) is not None:
                far.setdefault(link, []).append(name)
        for link, there in far.items():
            lane = Lane(0) if link is None else link.lanes[lane_of(message)]  # `Lane(0)` never gets a letter
            for audience in audiences(there):
                route = state.routes.get((kind, audience))
                if route is None:
                    route = _Route(publisher, signed(kind), audience, link, lane)
                    state.routes[kind, audience] = route
                    for name in targets_of(audience):
                        state.subscribers[name].routes.append(route)
                fan.routes.append(route)
        return fan

    # --- counting
    def settle(self) -> None:
        """Move the counts of all routes to the subscribers and to the ledger."""
        for state in self._states.values():
            self._settle(state, state.routes.values())

    def _settle(self, state: _PublisherState, routes: Iterable[_Route]) -> None:
        for route in routes:
            if not (route.sent or route.dropped):
                continue
            for name in targets_of(route.audience):
                state.subscribers[name].sent += route.sent
                if route.dropped:
                    if name[:1] == "@":
                        state.untold[name] += route.dropped
                    self._kernel.unsent -= route.dropped
                    self._kernel.ledger.add(
                        route.reason, route.kind, route.sender, name, route.last_dropped, route.dropped
                    )
            route.sent = 0
            route.dropped = 0

    def _clear_routes(self, state: _PublisherState) -> None:
        """Clear the cache of receivers, before subscribers or sessions change."""
        self._settle(state, state.routes.values())
        for route in state.routes.values():
            for name in targets_of(route.audience):
                state.subscribers[name].routes.clear()
        state.fans.clear()
        state.routes.clear()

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
        """Subscribe the nodes that the topology names, so that a subscriber that starts later misses nothing."""
        state = self._states.setdefault(publisher, _PublisherState())
        state.kept = {topic: RetainedMessages(how) for topic, how in keep.items()}
        for name, interests in announced.items():
            if name not in state.subscribers:
                self.subscribe(publisher, name, "", interests, 0)

    def subscribe(self, publisher: str, name: str, process: str, interests: Interests, after: int) -> int:
        """Set all interests of a subscriber. No interests end the subscription.

        Also send the kept messages that are new to the subscriber, and return their number. `after` is the id of the
        last message that the subscriber has got.
        """
        self._kernel.ledger.has_topics = True
        state = self._states.setdefault(publisher, _PublisherState())
        self._clear_routes(state)
        if not interests:
            state.remove(name)
            return 0
        known = state.subscribers.get(name)
        # Kept messages that match `had` were sent before. A subscriber that was away may have missed some.
        had = () if known is None or known.is_away or not (known.process or known.sent) else known.interests
        state.set(name, process, interests)
        if after >> SEQUENCE_BITS != self._kernel.sequence >> SEQUENCE_BITS:
            after = 0  # an id of another process or incarnation says nothing about these messages
        all_kept = [kept for messages in state.kept.values() for kept in messages]
        count = 0
        for kept in sorted(all_kept, key=lambda kept: kept.mail.id):
            mail = kept.mail
            subject = (kept.topic, mail.message.__class__, key_of(mail.message))
            if mail.id > after and wants(interests, *subject) and not wants(had, *subject):
                self.spread(self._fan(publisher, state, [name], mail.message), mail, kept.body, kept.pieces)
                count += 1
        return count

    def forget_kept(self, publisher: str) -> None:
        """Drop the kept messages of a publisher that goes on in another process."""
        if publisher in self._states:
            for kept in self._states[publisher].kept.values():
                kept.clear()

    def subscribers_of(self, publisher: str) -> Iterable[str]:
        """Return the names of a node's subscribers."""
        return self._states[publisher].subscribers if publisher in self._states else ()

    def reach_of(self, publisher: str, keys_max: int) -> Iterator[Reach]:
        """Yield all that a node has published, with its present subscribers. Only the newest keys are looked up."""
        state = self._states.get(publisher) or _PublisherState()
        for (topic, kind), counts in state.published.items():
            keys = list(itertools.islice((key for key in reversed(counts) if key is not OTHER_KEYS), keys_max))
            for key in keys:
                yield Reach(topic, kind, key, counts[key], state.wanting(topic, kind, key))
            if rest := sum(counts.values()) - sum(counts[key] for key in keys):
                is_known = not (state.keyed and hasattr(kind, "key"))
                yield Reach(topic, kind, OTHER_KEYS, rest, state.wanting(topic, kind, "") if is_known else None)

    def forget(self, process: str) -> dict[str, int]:
        """End the session with a process. Return how many messages each subscriber there may not have handled."""
        unconfirmed: dict[str, int] = {}
        for state in self._states.values():
            self._clear_routes(state)
            for name, each in list(state.subscribers.items()):
                if (each.process or self._kernel.peers.process_of(name)) != process:
                    continue
                if each.sent > each.done:
                    unconfirmed[name] = unconfirmed.get(name, 0) + each.sent - each.done
                each.is_away = True
                each.sent = 0
                each.done = 0
                if process[:1] == "@":
                    state.remove(name)
                    state.untold.pop(name, None)  # its next session begins with the count of all messages
        return unconfirmed

    def on_book(self) -> None:
        """Forget the subscribers that will not come back."""
        peers = self._kernel.peers
        for state in self._states.values():
            self._clear_routes(state)
            for name, each in list(state.subscribers.items()):
                process = peers.process_of(name)
                if peers.gone(process) or (each.is_away and not process):
                    state.remove(name)

    def _on_subscribe(self, link: PeerLink, publisher: str, name: str, letter: Letter) -> None:
        kernel = self._kernel
        interests, after = _subscribe(letter.body)
        if AND in name or len(name) >= NAME_LENGTH_MAX or not self._may_speak(link, name):
            kernel.peers.note_rejection(link.name, "false name", f"subscribes for {name!r}")
            return
        known = self._states[publisher].subscribers if publisher in self._states else {}
        if not interests:
            if name in known and known[name].process in ("", link.process):  # else it has moved
                self.subscribe(publisher, name, link.process, (), 0)
            return
        because = self._objection(link, publisher, name, interests) if link.is_client else ""
        if not because:
            kept_count = self.subscribe(publisher, name, link.process, interests, after)
            if link.is_client:
                count, is_exact = count_matching(self._states[publisher].published, interests)
                # Without the kept messages that were just sent: the client counts these when they come.
                published = PublishedSoFar(kernel.sequence >> SEQUENCE_BITS, max(0, count - kept_count), is_exact)
                kernel.mailroom.post_control(link, PUBLISHED, name, publisher, published)
        if link.is_client:
            kernel.mailroom.post_control(link, "$subscribed", name, publisher, because)

    def _may_speak(self, link: PeerLink, name: str) -> bool:
        """Return whether a subscriber can be in that process. A node may be newer than the book here."""
        if link.is_client:
            return name.partition("/")[0] == link.process
        return not name.startswith("@")

    def _objection(self, link: PeerLink, publisher: str, name: str, interests: Interests) -> str:
        """Return why a client cannot subscribe, or "". The subscriptions of nodes were checked with the topology."""
        if publisher not in self._kernel.peers.nodes:
            return f"there is no node {publisher}"
        state = self._states.get(publisher)
        is_gateway = link.rights is None and link.process.startswith(GATEWAY)
        most = GATEWAY_SUBSCRIPTIONS_MAX if is_gateway else SUBSCRIPTIONS_MAX
        if state and name not in state.subscribers and state.of_process[link.process] >= most:
            return f"this program has {most} subscriptions at {publisher} already"
        cell = self._kernel.cells.get(publisher)
        topics = [()] if cell is None else list(describe(cell.kind).topics.values())  # () allows any class
        published = {kind for kinds in topics for kind in kinds}
        names = sorted({interest_in(kind, "*").message for kind in published})
        for each in interests:
            if all(topics) and each.message and not any(is_named(kind, each.message) for kind in published):
                return f"{publisher} publishes {', '.join(names) or 'nothing'}, not {each.message}"
        return ""

    def _on_progress(self, link: PeerLink, publisher: str, name: str, letter: Letter) -> None:
        """Take a subscriber's report, cut to the messages that were really sent."""
        done, dropped = _progress(letter.body)
        state = self._states.get(publisher)
        if state is None or name not in state.subscribers or not self._may_speak(link, name):
            return
        subscriber = state.subscribers[name]
        self._settle(state, subscriber.routes)
        done = min(done, subscriber.sent)
        dropped = min(dropped, done - subscriber.done)
        subscriber.done = max(done, subscriber.done)
        if link.is_client and dropped > 0:  # a client has no log of its own
            self._kernel.unsent -= dropped
            self._kernel.ledger.add("full", subscriber.interests[0].message, publisher, name, letter.id, dropped)
            self._log_soon()
