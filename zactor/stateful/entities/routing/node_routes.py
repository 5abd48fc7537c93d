"""The router's routes to the shards of one node: `NodeRoutes` finds the leaders, and a `ShardRoute` keeps the order.

Shards move, and their leaders change. An address book with the leaders would always be late, so the router has none.
The router asks all processes of the node `WhoLeads` when a shard has no known leader, or is silent. A timeout for each
attempt would be simpler, but would double the load of a shard that is only slow.

Each message gets exactly one outcome, in `finish`. A failure says whether the message may have taken effect.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import asdict

from zactor.errors import (
    ActorStopped,
    AskTimeout,
    ConnectionLost,
    Failure,
    Forbidden,
    OutcomeUnknown,
    Overloaded,
    Unhandled,
)
from zactor.kernel.addresses import (
    ASKED,
    INSPECTED,
    REPEATED,
    SENT,
    WAITING,
    Leaders,
    NoLeader,
    NotServed,
    NotYet,
    OutOfOrder,
    SessionDropped,
    WhoLeads,
    shard_of,
)
from zactor.kernel.asking.numbered import ask_as
from zactor.kernel.cell import NOTHING, Mail, Wait, WaitingSender
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.wire import BUNDLE_BYTES, TOLD, Call, CallBundle, Chain, TracedCall
from zactor.message import Opaque, Ref
from zactor.stateful.entities.routing.bundles import bundling_link, encoded_call

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

KEY_MESSAGES_MAX = 10_000
"""The most messages of a process that may wait for one entity, as in a mailbox."""

NODE_MESSAGES_MAX = 100_000
"""The most messages of a process that may wait for all entities of a node together."""

SOON_NS = 3_000_000_000
"""The time for which the router searches eagerly for a leader. A failover takes less."""

LOOK_NS_MAX = 250_000_000
"""The pause between two searches for a leader, once `SOON_NS` has passed."""

WHO_NS = 1_000_000_000
"""The time for an answer to `WhoLeads`."""

SWEEP_COUNT = 64
SWEEP_NS = 600_000_000_000
"""With at least `SWEEP_COUNT` waiting messages and no missing leader, expired messages are sought every `SWEEP_NS`.

Thousands of asks may wait for feeds or results. A search at each look would cost CPU while nothing happens.
"""

WINDOW = 512
"""The most messages of a session that may be in flight."""

KEY_WINDOW = WINDOW // 2
"""The most messages for one key in the session. A call for another key waits behind no more than so many."""

TELL_NS = 30_000_000_000
"""The time for one attempt of a tell. Attempts go on as long as the process runs."""

LOOK_NS_MIN = 5_000_000
"""The first pause before the router tries again."""

LOOK_NS_SOON = 40_000_000
"""The pause for a shard that is busy, and the longest pause early in the search for a leader."""

SILENT_NS = 400_000_000
"""The silence of a leader after which the other processes are asked whether it still leads."""

_ACKNOWLEDGEMENT = Opaque(name="", body=msgspec.Raw(b"\xc0"))
"""Replaces the message in the attempt of a tell. The attempt is only acknowledged, so its answer has another type."""

_BUNDLED: Chain = (("$", 0), (ASKED, 0), ("", 0), ("", 0))
"""The chain of each attempt in a bundle. This chain only tells the ledger that a router will repeat the attempt."""

_AGAIN = (NotServed, OutOfOrder, SessionDropped, ConnectionLost, ActorStopped, AskTimeout)
"""The errors of an attempt after which the router retries."""

IN_SESSION = frozenset((ASKED, SENT))
"""The sorts of messages that the router's session numbers. Other sorts change nothing, or come with numbers."""


class RoutedMessage(msgspec.Struct, eq=False):
    """A message for an entity. It is kept until its outcome is known. `wait` is the asker's, or None for a tell."""

    mail: Mail
    wait: Wait | None
    node: NodeRoutes
    place: str  # the address without the node
    slot: int
    sort: str  # `TOLD`, or one of `addresses.ROUTED`
    given: Chain  # numbers from the sender: those of `TOLD`, or an idempotency key
    route: ShardRoute | None = None  # None until the number of shards is known
    number: int = 0  # 0 until the route has given the message its place in the order
    open: int = 0  # the count of attempts that may have taken effect
    newest: int = 0  # the id of the last attempt
    is_over: bool = False
    run_mark: int = 0  # of the run that it waits for: see `NotYet`
    has_arrived: bool = False  # it has left the session by `NotYet`, and may have started the run


class NodeRoutes:
    """Holds the waiting messages for one node, and tracks the leaders of the node's shards."""

    def __init__(self, kernel: Kernel, name: str) -> None:
        self.kernel = kernel
        self.name = name
        self.count = 0
        self._counts: dict[str, int] = {}  # by place
        self.waiters: deque[WaitingSender] = deque()
        self._routes: list[ShardRoute] = []  # empty until a process has said how many shards there are
        self._early: list[RoutedMessage] = []
        self._asked: set[str] = set()  # the processes whose answer to `WhoLeads` is awaited
        self._answers: dict[str, Leaders] = {}  # of those that have answered the last time
        self._stopped: set[str] = set()  # those whose process has answered that their node does not run
        self._look_ns = 0  # the time of the next look
        self._lost_ns = 0  # since when a leader is missing
        self._sweep_ns = 0

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        messages = self.messages()
        assert self.count == len(messages), "a message is kept until it has its outcome"
        assert self._counts == Counter(each.place for each in messages), "each address has the count of its messages"
        assert not (self._early and self._routes), "a message gets its route as soon as the shards are known"
        assert self._look_ns or not messages, "the router watches the leaders while messages wait"

    def objection(self, place: str) -> str | None:
        """Return why no further message for an address may wait, or None."""
        if self.count >= NODE_MESSAGES_MAX:
            return f"{self.count} messages of this process wait for {self.name}"
        if self.count >= KEY_MESSAGES_MAX and self._counts.get(place, 0) >= KEY_MESSAGES_MAX:
            return f"{self._counts[place]} messages of this process wait for {self.name}{place}"
        return None

    def add(self, routed: RoutedMessage) -> None:
        """Send a message, or keep it until its leader is known."""
        self.count += 1
        self._counts[routed.place] = self._counts.get(routed.place, 0) + 1
        if self._routes:
            self._routes[shard_of(routed.slot, len(self._routes))].add(routed)
        else:
            self._early.append(routed)
            self.search()

    def messages(self) -> list[RoutedMessage]:
        """Return all messages that wait."""
        waiting = [*self._early, *(routed for route in self._routes for routed in route.all_messages())]
        return [routed for routed in waiting if not routed.is_over]

    # --- outcomes
    def finish(self, routed: RoutedMessage, value: object, error: BaseException | None) -> None:
        """Give a message its outcome."""
        if routed.is_over:
            return
        kernel = self.kernel
        routed.is_over = True
        self.count -= 1
        if (left := self._counts.pop(routed.place) - 1) > 0:
            self._counts[routed.place] = left
        if routed.route is not None:
            routed.route.remove(routed)
        if routed.wait is not None:
            kernel.settle(routed.wait, value, error)
        elif error is not None:
            kernel.handled -= 1  # the router's `take` has counted it as handled
            kernel.dead_letter(_reason_of(error), routed.mail, self.name + routed.place)
        if self.waiters and self.count <= NODE_MESSAGES_MAX >> 1 and left <= KEY_MESSAGES_MAX >> 1:
            waiters = self.waiters
            self.waiters = deque()
            kernel.mailroom.release(waiters)

    def fail(self, routed: RoutedMessage, error: Failure) -> None:
        """Fail a message for good. If an earlier attempt may have taken effect, the error is `OutcomeUnknown`."""
        if (routed.open and routed.sort in IN_SESSION) or (routed.has_arrived and isinstance(error, NoLeader)):
            cause = error
            error = OutcomeUnknown(f"{self.name}{routed.place} may have done it or not: {error}")
            error.__cause__ = cause
        self.finish(routed, None, error)

    def expire(self, routed: RoutedMessage) -> None:
        """Fail an ask whose time is over."""
        route = routed.route
        is_served = route is not None and route.leader is not None and route.leader.name in self._answers
        if is_served and routed.sort == WAITING:
            self.fail(routed, AskTimeout(f"{self.name}{routed.place} has not ended in time, and keeps running"))
            return
        reasons = [each.troubles.get(route.shard, "") for each in self._answers.values()] if route else []
        because = next(filter(None, reasons), "")
        what = self.name if route is None else f"shard {route.shard} of {self.name}"
        is_whole = because.startswith(f"{what} ")
        if is_served:
            self.fail(routed, AskTimeout(f"{what} gave no answer in time{f': {because}' if is_whole else ''}"))
        elif because:
            self.fail(routed, NoLeader(because if is_whole else f"{what} has no leader: {because}"))
        else:
            self.fail(routed, NoLeader(f"{what} {self._silence()}"))

    def _silence(self) -> str:
        """Say why no process serves a shard, if none of them gives a reason."""
        peers = self.kernel.peers
        silent = [name for name in self.kernel.routing.instances(self.name) if name not in self._answers]
        stopped = [name for name in silent if name in self._stopped or not peers.runs(peers.process_of(name))]
        if silent != stopped:
            names = ", ".join(name for name in silent if name not in stopped)
            causes = (
                "its loop is blocked, or it is paused or cut off; `loop_blocked` in its log names a handler or step"
            )
            return f"got no answer from {names}: {causes}"
        return f"has no leader: {', '.join(stopped)} is stopped or restarts" if stopped else "has no leader: it starts"

    # --- leaders
    @property
    def is_searching(self) -> bool:
        """Whether a message waits for a leader."""
        return bool(self.count) and (not self._routes or any(r.leader is None and r.messages for r in self._routes))

    def search(self) -> None:
        """Look for a leader that is missing."""
        if not self._lost_ns:
            self._lost_ns = self.kernel.now_ns or 1  # 0 means that no leader is missing
            self._ask_all()
            self.look_within(LOOK_NS_MIN)

    def look_within(self, span_ns: int) -> None:
        """Make sure that the leaders of all shards are checked within `span_ns`."""
        due_ns = self.kernel.world.now_ns() + span_ns
        if not 0 < self._look_ns <= due_ns:
            self._look_ns = due_ns
            self.kernel.waits.at(due_ns, partial(self._look, due_ns))

    def _look(self, due_ns: int) -> None:
        """Resume the routes that have messages, ask for missing or silent leaders, and plan the next look."""
        if due_ns != self._look_ns:  # an earlier look has replaced this one
            return
        self._look_ns = 0
        now_ns = self.kernel.now_ns
        busy = [route for route in self._routes if route.messages]
        for route in busy:
            route.go_on()
        self._early = [routed for routed in self._early if not routed.is_over]
        if self._early or any(route.leader is None for route in busy):
            lost_ns = self._lost_ns or now_ns
            self._lost_ns = lost_ns
            self._ask_all()
            self.look_within(search_pause_ns(now_ns - lost_ns))
            return
        self._lost_ns = 0
        if any(now_ns - route.heard_ns >= SILENT_NS for route in busy):
            self._ask_all()
        if busy:  # the silence of a shard whose asks all wait for the ends of runs means less, the longer it is
            self.look_within(max(LOOK_NS_MAX, min(route.rest_ns(now_ns) for route in busy) // 4))

    def _ask_all(self) -> None:
        kernel = self.kernel
        instances = kernel.routing.instances(self.name)
        if not instances:
            for routed in self.messages():
                self.fail(routed, ActorStopped(f"there is no node {self.name}"))
        elif self._lost_ns + SOON_NS < kernel.now_ns:
            self._sweep()
        for name in instances:
            if name not in self._asked:
                self._asked.add(name)
                asked = kernel.run_for(NOTHING, kernel.ask, kernel.routing.cell, Ref(name), WhoLeads(), WHO_NS)
                asked.notify = partial(self._heard, name)

    def _sweep(self) -> None:
        """End the expired messages whose askers have gone. The kernel ends all other expired messages."""
        now_ns = self.kernel.now_ns
        if self.count >= SWEEP_COUNT and not self._lost_ns and now_ns < self._sweep_ns:
            return
        self._sweep_ns = now_ns + SWEEP_NS
        for routed in self.messages():
            if routed.wait is not None and routed.wait.deadline_ns <= now_ns:
                self.expire(routed)

    def _heard(self, name: str, asked: Wait) -> None:
        """Take a process's answer to `WhoLeads`, and tell each route whether that process leads the route's shard."""
        self._asked.discard(name)
        self._stopped.discard(name)
        if asked.error is not None:
            self._answers.pop(name, None)
            if isinstance(asked.error, ActorStopped):
                self._stopped.add(name)
            if isinstance(asked.error, Unhandled | Forbidden) and not self._answers:
                self._refuse_all(asked.error)
            return
        leaders = asked.value
        self._answers[name] = leaders
        if leaders.shards != len(self._routes):
            self._deal(leaders.shards)
        for route in self._routes:
            route.hear(name, leaders.terms.get(route.shard))
        if all(route.leader is not None or not route.messages for route in self._routes):
            self._lost_ns = 0

    def _refuse_all(self, error: Failure) -> None:
        """Fail all messages for a node that has no shards."""
        for routed in self.messages():
            if isinstance(error, Forbidden):
                self.fail(routed, error)
            elif routed.place:
                fix = f"write {self.name} without a key, or declare its class with keyed=True"
                self.fail(routed, Unhandled(f"{self.name} has no keys: {fix}"))
            else:
                self.fail(routed, ActorStopped(f"there is no actor {self.name}"))

    def _deal(self, shards: int) -> None:
        """Make new routes for a new number of shards.

        Messages that may have taken effect fail; all others move over.
        """
        waiting = self.messages()
        for routed in waiting:
            if routed.open:
                self.fail(routed, ActorStopped(f"the number of shards of {self.name} changed during the request"))
        for route in self._routes:
            route.close()
        self._early = []
        self._routes = [ShardRoute(self, shard) for shard in range(shards)]
        for routed in waiting:
            if not routed.is_over:
                routed.number = 0
                self._routes[shard_of(routed.slot, shards)].add(routed)


def _reason_of(error: BaseException) -> str:
    """Return the reason of the dead letter for a tell that has failed."""
    if isinstance(error, Unhandled | Forbidden):
        return "unhandled"
    return "full" if isinstance(error, Overloaded) else "stopped"


def search_pause_ns(missing_ns: int) -> int:
    """Return the pause before the next search for a leader that has been missing for so long.

    A new leader waits unseen for up to one pause. So the pause is only a quarter of the time that has passed.
    """
    if missing_ns >= SOON_NS:
        return LOOK_NS_MAX
    return min(max(LOOK_NS_MIN, missing_ns // 4), LOOK_NS_SOON)


class ShardRoute:
    """The session with one shard: sends its calls in bundles, and repeats calls after a failover.

    `heard_ns` is the time when the leader last answered, or got work after being idle.

    A leader can die with any part of the calls in flight committed. Repeating only the failed calls would change the
    order, and repeating all calls blindly would run some twice. So each call has a number, and names its predecessor.
    The shard takes a call only once, and only after the predecessor. After any failure a new *round* sends all open
    calls again, the oldest first (go-back-N). A bundle is only an envelope without number or outcome, so a bundle may
    be split anywhere.

    A single order for the whole shard would make every key wait behind the backlog of a hot key. So only `KEY_WINDOW`
    calls of a key have numbers at a time, and the key's further calls wait outside the session.

    Read `add`, `send`, then `_answered`.
    """

    def __init__(self, node: NodeRoutes, shard: int) -> None:
        self._node = node
        self._kernel = node.kernel
        self._due = node.kernel.routing.due
        self.shard = shard
        self.leader: Ref[Any] | None = None
        self.heard_ns = 0
        self.messages: dict[int, RoutedMessage] = {}  # by number
        self._term = 0
        self._last = 0  # number
        self._round = 0
        self._session = ""
        self._session_time_min = 0
        self._forgotten = ""  # the shard has dropped all sessions up to this id
        self._ordered: OrderedDict[int, None] = OrderedDict()  # the numbers of the messages in the session
        self._flying: dict[int, None] = {}  # those of them that were sent in this round
        self._unsent: deque[RoutedMessage] = deque()
        self._in_session: dict[str, int] = {}  # the count of messages in the session, by place
        self._backlogs: dict[str, OrderedDict[RoutedMessage, None]] = {}  # of hot keys, by place
        self._waiting = 0  # the count of messages of the sort `WAITING`
        self._is_broken = False  # a message of this round was not taken, so none after it will be

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        messages = self.messages.values()
        if not messages:  # the route may be closed
            return
        in_session = [each for each in messages if each.sort in IN_SESSION]
        assert list(self._ordered) == sorted(each.number for each in in_session), "the session has its calls in order"
        assert self._in_session == Counter(each.place for each in in_session), "each key has the count of its calls"
        assert self._waiting == sum(each.sort == WAITING for each in messages), "the asks for results are counted"
        assert self._flying.keys() <= self._ordered.keys(), "only open calls are in flight"
        assert len(self._flying) <= WINDOW, "the calls in flight fit into the window"
        for routed in messages:
            assert not routed.is_over, "a message with an outcome is not sent again"
            assert routed.open >= 0, "each attempt ends once"
        for place in self._backlogs:
            assert self._in_session.get(place, 0) >= KEY_WINDOW, "only a key with a full window has a backlog"
        if self.leader is not None and not self._is_broken:
            unsent = [each.number for each in self._unsent if each.number in self._ordered]
            assert [*self._flying, *unsent] == list(self._ordered), "a round sends each open call once, and in order"

    # --- messages
    def add(self, routed: RoutedMessage) -> None:
        """Number a message, to be sent at the end of this pass. A message for a hot key goes into the key's backlog."""
        routed.route = self
        place = routed.place
        count = self._in_session.get(place, 0)
        # The limit is for keys only: a node without keys has the place "".
        if count >= KEY_WINDOW and place and routed.sort != TOLD:
            self._backlogs.setdefault(place, OrderedDict())[routed] = None
            return
        if len(self.messages) == self._waiting:
            self.heard_ns = self._kernel.now_ns
            self._node.look_within(SILENT_NS)
        number = self._last + 1
        routed.number = number
        self._last = number
        self.messages[number] = routed
        if routed.sort in IN_SESSION:
            self._ordered[number] = None
            self._in_session[place] = count + 1
        elif routed.sort == WAITING:
            self._waiting += 1
        self._unsent.append(routed)
        if self not in self._due:
            self._send_soon()

    def remove(self, routed: RoutedMessage) -> None:
        """Forget a message that has its outcome."""
        if not routed.number:
            del self._backlogs[routed.place][routed]
            return
        del self.messages[routed.number]
        if routed.sort in IN_SESSION:
            self._leave_session(routed)
        elif routed.sort == WAITING:
            self._waiting -= 1

    def _leave_session(self, routed: RoutedMessage) -> None:
        del self._ordered[routed.number]
        self._flying.pop(routed.number, None)
        count = self._in_session.pop(routed.place)
        if count > 1:
            self._in_session[routed.place] = count - 1
        if self._backlogs and routed.place in self._backlogs:
            self._admit(routed.place)

    def _admit(self, place: str) -> None:
        """Give the oldest messages in the backlog of a key their numbers, behind the calls for other keys."""
        backlog = self._backlogs[place]
        while backlog and self._in_session.get(place, 0) < KEY_WINDOW:
            oldest, _ = backlog.popitem(last=False)
            self.add(oldest)
        if not backlog:
            del self._backlogs[place]

    def all_messages(self) -> list[RoutedMessage]:
        """Return the numbered messages and the backlogs. The messages for each key are in their order."""
        return [*self.messages.values(), *(routed for backlog in self._backlogs.values() for routed in backlog)]

    def close(self) -> None:
        """Send nothing more: other routes take over the messages."""
        self.leader = None
        self._round += 1  # late answers then belong to an old round
        self.messages = {}

    def rest_ns(self, now_ns: int) -> int:
        """Return for how long the route has had only asks that wait for the ends of runs, or 0."""
        is_resting = self._waiting == len(self.messages) and not (self._unsent or self._is_broken)
        return now_ns - self.heard_ns if is_resting else 0

    # --- leaders and rounds
    def hear(self, name: str, term: int | None) -> None:
        """Note that the process `name` leads this shard in `term`. None means that the process does not lead."""
        if self.leader is not None and self.leader.name == name:
            if term is None:
                self._lose_leader()
            else:
                self._term = term
        elif term is not None and (self.leader is None or term > self._term):
            self.leader = Ref(name)
            self.leader.peer = self._kernel.peers.link_to(name)
            self._term = term
            self.heard_ns = self._kernel.now_ns
            self._go_back()

    def go_on(self) -> None:
        """Send the waiting messages. After a failed round, begin again with the oldest message."""
        if self._is_broken and not self._flying and self.leader is not None:
            self._go_back()
        else:
            self._send_soon()

    def _lose_leader(self) -> None:
        self.leader = None
        self._round += 1
        if self.messages:
            self._node.search()

    def _go_back(self) -> None:
        """Begin a new round, which sends all open messages again. Fail the messages that must not be repeated."""
        self._round += 1
        self._is_broken = False
        self._flying.clear()
        for routed in [each for each in self.messages.values() if each.open]:
            if routed.sort == TOLD:  # its sender has to know that it comes a second time
                self._node.fail(routed, ConnectionLost(f"shard {self.shard} of {self._node.name} has a new leader"))
            elif self._forgotten and routed.sort in IN_SESSION:
                self._node.fail(routed, ActorStopped("the shard no longer remembers if it handled this request"))
        if self._forgotten:
            self._session = ""
            self._session_time_min = int(self._forgotten[1:12], 16) + 1  # the time in the id: see `_new_session`
            self._forgotten = ""
        self._unsent = deque(self.messages.values())
        self._send_soon()

    def _new_session(self) -> str:
        """Return a new session id. The id begins with the time, since a shard refuses ids below any dropped session."""
        kernel = self._kernel
        return f"${max(kernel.world.wall_ns() >> 20, self._session_time_min):011x}{kernel.sequence:016x}"

    # --- sending
    def _send_soon(self) -> None:
        self._due[self] = None
        if not self._kernel.armed:
            self._kernel.arm()

    def send(self) -> None:
        """Send as many messages as the window allows. The router calls this at the end of a pass."""
        leader = self.leader
        if leader is None:
            if self.messages:
                self._node.search()
            return
        if leader.peer is not None and leader.cell is None and not leader.peer.is_open:
            self._lose_leader()  # else the mail would wait for that process, while another one leads
            return
        if self._ordered and not self._session:  # not earlier: no other route may draw an id from the same sequence
            self._session = self._new_session()
        while self._unsent and len(self._flying) < WINDOW and not self._is_broken:
            link = bundling_link(self._kernel, leader)
            if link is not None and self._send_bundle(leader, link):
                continue
            routed = self._unsent.popleft()
            if not routed.is_over and not self._send_alone(leader, routed):
                self._unsent.appendleft(routed)
                self._node.look_within(LOOK_NS_MIN)
                return

    def _send_bundle(self, leader: Ref[Any], link: PeerLink) -> bool:
        """Send the next messages as one letter. Return False if the first message cannot travel in a bundle."""
        kernel = self._kernel
        cell = kernel.routing.cell
        unsent = self._unsent
        lane = link.mail
        count_max = lane.make_room(min(len(unsent), WINDOW - len(self._flying)))
        names = lane.batch.names
        now_ns = kernel.world.now_ns()
        previous = next(reversed(self._flying), 0)
        answered = partial(self._answered, self._round)
        calls: list[Any] = []  # `Call`s, and a `TracedCall` for a message with a trace context
        size = 0
        for _ in range(count_max):
            routed = unsent[0]
            mail = routed.mail
            encoded = None if routed.is_over or size >= BUNDLE_BYTES else encoded_call(mail.message, lane.kinds)
            if encoded is None:
                break
            unsent.popleft()
            kind, body = encoded
            size += len(body)
            # An attempt is pending like any ask. So a lost link, a deadline or an error ends it by itself.
            number = kernel.sequence + 1
            kernel.sequence = number
            routed.newest = number
            deadline_ns = now_ns + TELL_NS if routed.wait is None else routed.wait.deadline_ns
            attempt = Wait(cell, number, deadline_ns, leader, None, 2, mail.message)
            kernel.pending[number] = attempt
            attempt.routed = routed
            attempt.chain = _BUNDLED
            attempt.notify = answered
            if not 0 < kernel.waits.first_deadline_ns <= deadline_ns:
                kernel.waits.watch_deadline(deadline_ns)
            sort = routed.sort
            if sort in (SENT, TOLD):
                attempt.message = _ACKNOWLEDGEMENT
            call = Call(
                names.setdefault(kind, len(names)),
                names.setdefault(mail.sender.name, len(names)),
                mail.id,
                mail.root or number,
                body,
                deadline_ns - now_ns,
                REPEATED if routed.open and sort == ASKED else sort,
                routed.place,
                routed.given,
            )
            if sort in IN_SESSION:
                call.previous = previous
                previous = routed.number
                call.number = previous
                self._flying[previous] = None
            else:
                call.previous = routed.run_mark
            calls.append(call if mail.trace is None else TracedCall(**asdict(call), trace=mail.trace))
            routed.open += 1
        if not calls:
            return False
        cell.outstanding += len(calls)
        lowest = next(iter(self._ordered), 0)
        # The receiver numbers the calls from the id of the letter, so the attempts above need consecutive ids.
        lane.post_calls(leader.name, kernel.sequence, kernel.hlc, CallBundle(self._session, lowest, calls))
        kernel.peers.touch(link)
        return True

    def _send_alone(self, leader: Ref[Any], routed: RoutedMessage) -> bool:
        """Send a message as an ordinary ask. Return False if the leader has no capacity for it."""
        kernel = self._kernel
        deadline_ns = kernel.now_ns + TELL_NS if routed.wait is None else routed.wait.deadline_ns
        try:
            attempt = ask_as(kernel.routing.cell, routed.mail, leader, self._chain_of(routed), deadline_ns)
        except Exception as problem:  # it is too large, or has a value that cannot be encoded
            self._node.finish(routed, None, problem)
            return True
        if attempt is None:
            return False
        if routed.sort in (SENT, TOLD):
            attempt.message = _ACKNOWLEDGEMENT
        if routed.sort in IN_SESSION:
            self._flying[routed.number] = None
        routed.open += 1
        routed.newest = attempt.id
        attempt.routed = routed
        attempt.notify = partial(self._answered, self._round)
        return True

    def _chain_of(self, routed: RoutedMessage) -> Chain:
        """Return the numbers of the next attempt: see `addresses.ROUTED`."""
        if routed.sort == TOLD:
            return *routed.given, (routed.place, 0)
        if routed.sort in (INSPECTED, WAITING):
            return ("$", 0), (routed.sort, 0), (routed.place, routed.run_mark)
        lowest = next(iter(self._ordered))
        previous = next(reversed(self._flying), 0)
        sort = REPEATED if routed.open and routed.sort == ASKED else routed.sort
        return (self._session, routed.number), (sort, lowest), (routed.place, previous), *routed.given

    # --- answers
    def succeed(self, routed: RoutedMessage, value: object, heard_ns: int) -> None:
        """Take the answer to the last attempt of a message, straight from a bundle of answers."""
        self.heard_ns = heard_ns
        self._node.finish(routed, value, None)
        if self._is_broken or (self._unsent and self not in self._due):
            self.go_on()

    def _answered(self, in_round: int, attempt: Wait) -> None:
        """Take the end of any attempt, in a turn of the router."""
        routed = attempt.routed
        assert isinstance(routed, RoutedMessage)
        error = attempt.error
        is_current = in_round == self._round
        if is_current:
            self.heard_ns = self._kernel.now_ns
        if isinstance(error, _AGAIN):
            self._repeat(routed, error, is_current=is_current)
            return
        if isinstance(error, NotYet):
            self._wait(routed, error, is_current=is_current)
        elif attempt.id != routed.newest:
            return  # if it has changed nothing, the later attempt is done anew, and may have another outcome
        elif isinstance(error, Unhandled | Forbidden) and routed.open > 1:  # the kernel there has refused it
            self._node.fail(routed, error)
        else:
            self._node.finish(routed, attempt.value, error)
        if self._unsent or self._is_broken:
            self.go_on()

    def _repeat(self, routed: RoutedMessage, error: Failure, *, is_current: bool) -> None:
        """End the round in which an attempt has failed. The next round begins when no attempt is in flight."""
        if _was_not_taken(error):
            routed.open -= 1
        if routed.wait is not None and routed.wait.deadline_ns <= self._kernel.now_ns:
            self._node.expire(routed)
        if not is_current:
            return
        self._is_broken = True
        self._flying.pop(routed.number, None)
        if isinstance(error, SessionDropped):
            self._forgotten = error.detail
        elif not isinstance(error, OutOfOrder | AskTimeout):
            self._lose_leader()
        elif error.detail:  # the shard is busy
            self._node.look_within(LOOK_NS_SOON)
            return
        self.go_on()

    def _wait(self, routed: RoutedMessage, error: NotYet, *, is_current: bool) -> None:
        """Repeat an ask that got `NotYet`, outside of the session, where a long wait holds up no other message."""
        if routed.wait is not None and routed.wait.id not in self._kernel.pending:  # its asker has gone
            self._node.finish(routed, None, None)
        elif is_current and not routed.is_over:
            if routed.sort in IN_SESSION:
                self._leave_session(routed)
                routed.has_arrived = True
            if routed.sort != WAITING:
                self._waiting += 1
            routed.sort = WAITING
            if error.detail.isdecimal():
                routed.run_mark = int(error.detail)
            self._unsent.append(routed)


def _was_not_taken(error: Failure) -> bool:
    """Return whether the error of an attempt shows that the attempt has had no effect."""
    if isinstance(error, ConnectionLost):
        return not error.sent
    return isinstance(error, OutOfOrder | SessionDropped) or (isinstance(error, NotServed) and not error.detail)
