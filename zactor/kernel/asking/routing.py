"""The router takes all messages for entities, finds the processes that serve their shards, and repeats them.

Each kernel has one ordered session with each shard. A message names the one before it, and a shard takes them only in
that order and only once. So asks and tells of one process keep their order through every failover, and may be repeated
freely. Messages of durable actors have numbers of their own, and their senders repeat them.

The router knows no layout. It asks all processes of a node `WhoLeads` when a shard has no known leader, or is silent.
Read `Routing.take`, then `_ShardRoute`.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.actor import Actor
from zactor.errors import (
    ActorStopped,
    AskTimeout,
    ConnectionLost,
    Failure,
    Forbidden,
    OutcomeUnknown,
    Unhandled,
    UserError,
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
    instances_of,
    parse_address,
    shard_of,
)
from zactor.kernel.asking.numbered import ask_as
from zactor.kernel.cell import NOTHING, Cell, Mail, Wait
from zactor.kernel.formats.wire import AGAIN, TOLD, Chain, IsDurable
from zactor.message import BUILT_IN, Opaque, Ref, is_idempotent, is_stream

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

KEY_MESSAGES_MAX, NODE_MESSAGES_MAX = 10_000, 100_000
"""Messages of a process that wait for one entity, as in a mailbox, and for all of a node."""

WINDOW = 512
"""Messages of a session that are in flight."""

TELL_NS = 30_000_000_000
"""The time for one attempt of a tell. Attempts go on as long as the process runs."""

LOOK_NS_MIN, LOOK_NS_SOON, LOOK_NS_MAX = 5_000_000, 40_000_000, 250_000_000
"""Pauses in the search for a leader: the first, the longest within `SOON_NS`, and the longest."""

SOON_NS = 3_000_000_000
SILENT_NS = 400_000_000
"""The silence of a leader after which the others are asked whether it still is one."""

WHO_NS = 1_000_000_000

_ACKNOWLEDGEMENT = Opaque(name="", body=msgspec.Raw(b"\xc0"))


class RoutedMessage(msgspec.Struct, eq=False):
    """A message for an entity. `open` counts its attempts that may have taken effect.

    `place` is its address without the node. `given` are numbers of its sender: those of `TOLD`, or an idempotency key.
    """

    mail: Mail
    wait: Wait | None
    node: _NodeRoutes
    place: str
    slot: int
    sort: str
    given: Chain
    number: int = 0
    open: int = 0
    newest: int = 0  # the id of its last attempt
    route: _ShardRoute | None = None
    is_over: bool = False


class Routing:
    """The router of one kernel. `waiting` counts the messages that it has taken, and whose outcome it does not know."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        # A client with a key may send only under its own name.
        name = f"{kernel.process}/@routing" if kernel.process[:1] == "@" else f"@routing/{kernel.process}"
        self.cell = Cell(kernel, name, Actor, {})  # it owns the attempts; nobody can address it
        self.cell.recorded = False
        self.waiting = 0
        self.on_book: dict[str, Callable[[], None]] = {}  # of the nodes here that have shards
        self.ended_because = ""  # why the run of a client is over, once it is
        self._nodes: dict[str, _NodeRoutes] = {}

    def instances(self, node: str) -> list[str]:
        """Return the processes of a node."""
        kernel = self._kernel
        return instances_of(node, list(kernel.peers.nodes or kernel.cells))

    def owns(self, name: str) -> bool:
        """Return whether a name that no actor has is an address for the router."""
        node, first = name.partition(":")[0].partition("#")[0], f"{name}/0"
        if node != name:
            return node in self._nodes or bool(self.instances(node))
        return "/" not in name and (first in self._kernel.peers.nodes or first in self._kernel.cells)

    def take(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Take a message for an address. Return why there is no capacity for it, or None."""
        kernel = self._kernel
        message = mail.message
        try:
            name, _, slot = parse_address(target.name)
            if is_stream(message):
                raise UserError(f"{target.name} is durable, so it gives one answer; stream from a plain actor")
        except UserError as problem:
            kernel.dead_letter("unhandled", mail, target.name.partition(":")[0], Unhandled(str(problem)))
            return None
        if self.ended_because:
            lost = ConnectionLost(f"{target.name}: {self.ended_because}", "not sent")
            kernel.dead_letter("peer lost", mail, target.name, lost)
            return None
        node = self._nodes.get(name) or self._nodes.setdefault(name, _NodeRoutes(kernel, name))
        place = target.name[len(name) :]
        sort, given = _sort_of(message, wait)
        if sort != TOLD and (node.count >= NODE_MESSAGES_MAX or node.counts[place] >= KEY_MESSAGES_MAX):
            whom = name if node.count >= NODE_MESSAGES_MAX else target.name
            return f"{node.count if whom == name else node.counts[place]} messages of this process wait for {whom}"
        kernel.mailroom.detach(mail, wait)
        kernel.handled += 1
        routed = RoutedMessage(mail, wait, node, place, slot, sort, given)
        if wait is not None:
            wait.target, wait.value = Ref(target.name, self.cell), routed  # its answer comes from within this process
            if message.__class__ is IsDurable:
                kernel.settle(wait, None, None)
                return None
        self.waiting += 1
        node.add(routed)
        if kernel.tap is not None:
            kernel.tap.input(mail.sender if wait is None else wait.cell, "routed", target.name, mail)
        return None

    def waiters(self, target: Ref[Any]) -> deque[Any]:
        """Return the queue of the senders that wait for capacity, after `take` has found none."""
        return self._nodes[parse_address(target.name)[0]].waiters

    def expire(self, wait: Wait) -> None:
        """Fail an ask whose time is over, and say what is known of it."""
        wait.value.node.expire(wait.value)

    def tells(self) -> Counter[str]:
        """Return for each node how many tells wait."""
        return Counter(name for name, node in self._nodes.items() for each in node.messages() if each.wait is None)

    @property
    def is_searching(self) -> bool:
        """Whether a message waits for a leader."""
        return any(node.is_searching for node in self._nodes.values())

    def give_up(self, because: str) -> int:
        """End all messages that wait, since this process ends. Tells become dead letters. Return their number."""
        waiting = [routed for node in self._nodes.values() for routed in node.messages()]
        for routed in waiting:
            routed.node.fail(routed, ActorStopped(because))
        return sum(routed.wait is None for routed in waiting)

    def end_run(self, because: str) -> None:
        """Fail all that waits, and all that comes later: the run that this client took part in is over."""
        self.ended_because = because
        for node in self._nodes.values():
            waiters = node.waiters
            node.waiters = deque()
            for routed in node.messages():
                is_read = routed.sort in (INSPECTED, WAITING)  # `fail` words the doubt about all other messages
                sent = "sent" if routed.open or is_read else "not sent"
                node.fail(routed, ConnectionLost(f"{node.name}{routed.place}: {because}", sent))
            for wait, target, mail in waiters:
                self._kernel.dead_letter("peer lost", mail, target.name)
                self._kernel.settle(wait, None, ConnectionLost(f"{target.name}: {because}", "not sent"))


def _sort_of(message: Any, wait: Wait | None) -> tuple[str, Chain]:
    """Return how a message travels, and the numbers that its sender has given it."""
    if wait is None:
        return SENT, ()
    numbers = () if wait.parent is None else wait.parent.chain or ()
    if len(numbers) == 2 and numbers[1][0] == TOLD:
        return TOLD, numbers
    if len(numbers) == 2 and numbers[1][0] == AGAIN and not numbers[0][1]:
        return ASKED, numbers[:1]
    wire: str = message.name if message.__class__ is Opaque else message.wire
    return INSPECTED if wire.startswith(BUILT_IN) and is_idempotent(message) else ASKED, ()


class _NodeRoutes:
    """The messages for one node, and what is known of its leaders."""

    def __init__(self, kernel: Kernel, name: str) -> None:
        self.kernel = kernel
        self.name = name
        self.count = 0
        self.counts: Counter[str] = Counter()  # by place
        self.waiters: deque[Any] = deque()
        self._routes: list[_ShardRoute] = []  # empty until a process has said how many shards there are
        self._early: list[RoutedMessage] = []
        self._asked: set[str] = set()  # the processes whose answer to `WhoLeads` is awaited
        self._answers: dict[str, Leaders] = {}  # of those that have answered the last time
        self._stopped: set[str] = set()  # those whose process has answered that their node does not run
        self._look_ns = self._lost_ns = 0  # the next look; since when a leader is missing

    def add(self, routed: RoutedMessage) -> None:
        """Send a message, or keep it until its leader is known."""
        self.count += 1
        self.counts[routed.place] += 1
        if self._routes:
            self._routes[shard_of(routed.slot, len(self._routes))].add(routed)
        else:
            self._early.append(routed)
            self.search()

    def messages(self) -> list[RoutedMessage]:
        """Return all messages that wait."""
        waiting = [*self._early, *(routed for route in self._routes for routed in route.messages.values())]
        return [routed for routed in waiting if not routed.is_over]

    # --- outcomes
    def finish(self, routed: RoutedMessage, value: Any, error: BaseException | None) -> None:
        """Give a message its outcome."""
        if routed.is_over:
            return
        kernel = self.kernel
        routed.is_over = True
        kernel.routing.waiting -= 1
        self.count -= 1
        if (left := self.counts.pop(routed.place) - 1) > 0:
            self.counts[routed.place] = left
        if routed.route is not None:
            routed.route.remove(routed)
        if routed.wait is not None:
            kernel.settle(routed.wait, value, error)
        elif error is not None:
            kernel.handled -= 1
            reason = "unhandled" if isinstance(error, Unhandled | Forbidden) else "stopped"
            kernel.dead_letter(reason, routed.mail, self.name + routed.place)
        if self.waiters and self.count <= NODE_MESSAGES_MAX >> 1 and left <= KEY_MESSAGES_MAX >> 1:
            waiters = self.waiters
            self.waiters = deque()
            kernel.mailroom.release(waiters)

    def fail(self, routed: RoutedMessage, error: Failure) -> None:
        """End a message that gets no further attempt. An earlier one may have taken effect."""
        if routed.open and routed.sort in (ASKED, SENT):
            cause = error
            error = OutcomeUnknown(f"{self.name}{routed.place} may have done it or not: {error}")
            error.__cause__ = cause
        self.finish(routed, None, error)

    def expire(self, routed: RoutedMessage) -> None:
        """Fail an ask whose time is over."""
        route = routed.route
        is_served = route is not None and route.leader is not None and route.leader.name in self._answers
        if is_served and routed.sort == WAITING:
            self.fail(routed, AskTimeout(f"{self.name}{routed.place} has not ended in time; it goes on"))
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
            self._lost_ns = self.kernel.now_ns or 1
            self._ask_all()
            self.look_within(LOOK_NS_MIN)

    def look_within(self, span_ns: int) -> None:
        """Look at all shards after this time, or before."""
        due_ns = self.kernel.world.now_ns() + span_ns
        if not 0 < self._look_ns <= due_ns:
            self._look_ns = due_ns
            self.kernel.waits.at(due_ns, partial(self._look, due_ns))

    def _look(self, due_ns: int) -> None:
        if due_ns != self._look_ns:
            return
        self._look_ns = 0
        now_ns = self.kernel.now_ns
        busy = [route for route in self._routes if route.messages]
        for route in busy:
            route.go_on()
        self._early = [routed for routed in self._early if not routed.is_over]
        if self._early or any(route.leader is None for route in busy):
            lost_ns = self._lost_ns = self._lost_ns or now_ns
            self._ask_all()
            self.look_within(min(now_ns - lost_ns, LOOK_NS_SOON) or 1 if now_ns < lost_ns + SOON_NS else LOOK_NS_MAX)
            return
        self._lost_ns = 0
        if any(now_ns - route.heard_ns >= SILENT_NS for route in busy):
            self._ask_all()
        if busy:  # the silence of a shard whose asks all wait for the ends of runs means less, the longer it is
            self.look_within(max(LOOK_NS_MAX, min(route.rest_ns(now_ns) for route in busy) // 4))

    def _ask_all(self) -> None:
        kernel = self.kernel
        instances = kernel.routing.instances(self.name)
        for routed in self.messages() if not instances or self._lost_ns + SOON_NS < kernel.now_ns else ():
            if not instances:
                self.fail(routed, ActorStopped(f"there is no node {self.name}"))
            elif routed.wait is not None and routed.wait.deadline_ns <= kernel.now_ns:
                self.expire(routed)  # its asker has gone, so the kernel does not
        before = kernel.current
        kernel.current = NOTHING
        for name in instances:
            if name not in self._asked:
                self._asked.add(name)
                asked = kernel.ask(kernel.routing.cell, Ref(name), WhoLeads(), WHO_NS)
                asked.notify = partial(self._heard, name)
        kernel.current = before

    def _heard(self, name: str, asked: Wait) -> None:
        self._asked.discard(name)
        self._stopped.discard(name)
        if asked.error is not None:
            self._answers.pop(name, None)
            if isinstance(asked.error, ActorStopped):
                self._stopped.add(name)
            if isinstance(asked.error, Unhandled | Forbidden) and not self._answers:
                self._refuse_all(asked.error)
            return
        leaders = self._answers[name] = asked.value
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
                self.fail(routed, Unhandled(f"{self.name} has no keys: write {self.name}, or keyed=True at its class"))
            else:
                self.fail(routed, ActorStopped(f"there is no actor {self.name}"))

    def _deal(self, shards: int) -> None:
        """Begin with this number of shards."""
        waiting = self.messages()
        for routed in waiting:
            if routed.open:
                self.fail(routed, ActorStopped(f"{self.name} has another number of shards now"))
        self._early, self._routes = [], [_ShardRoute(self, shard) for shard in range(shards)]
        for routed in waiting:
            if not routed.is_over:
                self._routes[shard_of(routed.slot, shards)].add(routed)


class _ShardRoute:
    """The session with one shard (go-back-N). `heard_ns`: when its leader last answered, or got work after a rest."""

    def __init__(self, node: _NodeRoutes, shard: int) -> None:
        self._node = node
        self._kernel = node.kernel
        self.shard = shard
        self.leader: Ref[Any] | None = None
        self.messages: OrderedDict[int, RoutedMessage] = OrderedDict()
        self.heard_ns = self._term = self._last = self._round = 0
        self._session = self._forgotten = ""
        self._ordered: OrderedDict[int, None] = OrderedDict()  # the messages of the session
        self._flying: OrderedDict[int, None] = OrderedDict()  # those of them that were sent in this round
        self._unsent: deque[RoutedMessage] = deque()
        self._waiting = 0  # the count of messages of the sort `WAITING`
        self._is_broken = False  # a message of this round was not taken, so none after it will be

    def add(self, routed: RoutedMessage) -> None:
        """Number a message, and send it if that is possible."""
        if len(self.messages) == self._waiting:
            self.heard_ns = self._kernel.now_ns
            self._node.look_within(SILENT_NS)
        routed.route = self
        routed.number = self._last = self._last + 1
        self.messages[routed.number] = routed
        if routed.sort in (ASKED, SENT):
            self._ordered[routed.number] = None
        self._unsent.append(routed)
        self._send()

    def remove(self, routed: RoutedMessage) -> None:
        """Forget a message that has its outcome."""
        del self.messages[routed.number]
        self._waiting -= routed.sort == WAITING
        self._ordered.pop(routed.number, None)
        self._flying.pop(routed.number, None)

    def rest_ns(self, now_ns: int) -> int:
        """Return for how long it has had only messages that its shard holds, or 0."""
        is_resting = self._waiting == len(self.messages) and not (self._unsent or self._is_broken)
        return now_ns - self.heard_ns if is_resting else 0

    def hear(self, name: str, term: int | None) -> None:
        """Note that a process serves this shard in that term, or does not."""
        if self.leader is not None and self.leader.name == name:
            if term is None:
                self._lose_leader()
            else:
                self._term = term
        elif term is not None and (self.leader is None or term > self._term):
            self.leader = Ref(name)
            self._term = term
            self.heard_ns = self._kernel.now_ns
            self._go_back()

    def go_on(self) -> None:
        """Send what waits, from the oldest message on if a round has failed."""
        if self._is_broken and not self._flying and self.leader is not None:
            self._go_back()
        else:
            self._send()

    def _lose_leader(self) -> None:
        self.leader = None
        self._round += 1
        if self.messages:
            self._node.search()

    def _go_back(self) -> None:
        self._round += 1
        self._is_broken = False
        self._flying.clear()
        for routed in [each for each in self.messages.values() if each.open]:
            if routed.sort == TOLD:  # its sender has to know that it comes a second time
                self._node.fail(routed, ConnectionLost(f"shard {self.shard} of {self._node.name} has another leader"))
            elif self._forgotten and routed.sort not in (INSPECTED, WAITING):
                self._node.fail(routed, ActorStopped("its shard has dropped the session in which this was asked"))
        if self._forgotten:
            self._session = self._new_session(int(self._forgotten[1:12], 16) + 1)
            self._forgotten = ""
        self._unsent = deque(self.messages.values())
        self._send()

    def _new_session(self, least: int) -> str:
        kernel = self._kernel
        return f"${max(kernel.world.wall_ns() >> 20, least):011x}{kernel.sequence:016x}"

    def _send(self) -> None:
        leader = self.leader
        if leader is not None and leader.peer is not None and leader.cell is None and not leader.peer.is_open:
            self._lose_leader()  # else the mail would wait for that process, while another one leads
        elif leader is None and self.messages:
            self._node.search()
        while self.leader is not None and self._unsent and len(self._flying) < WINDOW and not self._is_broken:
            routed = self._unsent.popleft()
            if not routed.is_over and not self._attempt(self.leader, routed):
                self._unsent.appendleft(routed)
                self._node.look_within(LOOK_NS_MIN)
                return

    def _attempt(self, leader: Ref[Any], routed: RoutedMessage) -> bool:
        """Send a message. Return False if the leader has no capacity for it."""
        kernel = self._kernel
        mail = routed.mail
        sort = routed.sort
        number = routed.number
        if sort == TOLD:
            numbers = (*routed.given, (routed.place, 0))
        elif sort in (INSPECTED, WAITING):
            numbers = (("$", 0), (sort, 0), (routed.place, 0))
        else:
            self._session = self._session or self._new_session(0)
            lowest = next(iter(self._ordered))
            previous = next(reversed(self._flying), 0)
            how = REPEATED if routed.open and sort == ASKED else sort
            numbers = ((self._session, number), (how, lowest), (routed.place, previous), *routed.given)
        deadline_ns = kernel.now_ns + TELL_NS if routed.wait is None else routed.wait.deadline_ns
        try:
            attempt = ask_as(kernel.routing.cell, mail, leader, numbers, deadline_ns)
        except Exception as problem:  # it is too large, or has a value that cannot be encoded
            self._node.finish(routed, None, problem)
            return True
        if attempt is None:
            return False
        if sort in (SENT, TOLD):
            attempt.message = _ACKNOWLEDGEMENT  # its answer does not have the type of the message's answer
        if number in self._ordered:
            self._flying[number] = None
        routed.open = routed.open + 1
        routed.newest = attempt.id
        attempt.notify = partial(self._answered, routed, self._round)
        return True

    def _answered(self, routed: RoutedMessage, in_round: int, attempt: Wait) -> None:
        error = attempt.error
        is_current = in_round == self._round
        if is_current:
            self.heard_ns = self._kernel.now_ns
        if isinstance(error, NotYet):
            self._wait(routed, is_current=is_current)
        elif not isinstance(error, _AGAIN):
            if attempt.id != routed.newest:
                return  # if it has changed nothing, the later attempt is done anew, and may have another outcome
            if isinstance(error, Unhandled | Forbidden) and routed.open > 1:  # the kernel there has refused it
                self._node.fail(routed, error)
            self._node.finish(routed, attempt.value, error)
        else:
            routed.open -= _was_not_taken(error)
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
        if self._unsent or self._is_broken:
            self.go_on()

    def _wait(self, routed: RoutedMessage, *, is_current: bool) -> None:
        """Ask again outside of the session, where a long wait holds up no other message."""
        if routed.wait is not None and routed.wait.id not in self._kernel.pending:  # its asker has gone
            self._node.finish(routed, None, None)
        elif is_current and not routed.is_over:
            self._waiting += routed.sort != WAITING
            routed.sort = WAITING
            self._ordered.pop(routed.number, None)
            self._flying.pop(routed.number, None)
            self._unsent.append(routed)


_AGAIN = (NotServed, OutOfOrder, SessionDropped, ConnectionLost, ActorStopped, AskTimeout)


def _was_not_taken(error: Failure) -> bool:
    """Return whether the error of an attempt shows that it has had no effect."""
    if isinstance(error, ConnectionLost):
        return not error.sent
    return isinstance(error, OutOfOrder | SessionDropped) or (isinstance(error, NotServed) and not error.detail)
