"""The router delivers each message for an entity to the process that serves the entity's shard, and retries.

An entity has no fixed process, and a shard may change its leader while a message is on the way. If each sender retried
by itself, a message could take effect twice, or overtake an earlier message. So the router of each kernel keeps every
message until the outcome is known. Messages of durable actors are the exception: their senders number and repeat them.

Nothing is sent within a turn. At the end of the pass each shard gets its new calls as one *bundle*, so a single call
waits for no other. Read `take`, then `node_routes.py` for the leaders and the order.
"""

from __future__ import annotations

from collections import Counter, deque
from typing import TYPE_CHECKING, Any

from zactor.errors import (
    ActorStopped,
    ConnectionLost,
    Unhandled,
    UserError,
)
from zactor.kernel.addresses import (
    ASKED,
    INSPECTED,
    READ_FEED,
    SENT,
    WAITING,
    parse_address,
    slot_of,
)
from zactor.kernel.asking.routing import ROUTERS, TakeLetter
from zactor.kernel.cell import MAILBOX_BYTES, Cell, Mail, Wait, WaitingSender
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.wire import AGAIN, TOLD, Chain, IsDurable, Letter
from zactor.message import BUILT_IN, Opaque, Ref, is_idempotent, is_stream
from zactor.stateful.entities.routing.bundles import take_answers, take_calls
from zactor.stateful.entities.routing.leader_watch import LeaderWatch, begin_watch
from zactor.stateful.entities.routing.node_routes import NodeRoutes, RoutedMessage

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel
    from zactor.message import Message

_OWN_MESSAGES = BUILT_IN, "$"
"""The beginnings of the wire names of the messages of tools and kernels."""


class ShardRouter:
    """The router of one kernel. As a part of the kernel, the router uses more than `kernel/interface.py` declares."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._routing = kernel.routing
        self._nodes: dict[str, NodeRoutes] = {}

    @property
    def waiting(self) -> int:
        """The number of messages that the router has taken, and whose outcome is not known yet."""
        return sum(node.count for node in self._nodes.values())

    def ask(self, cell: Cell, target: Ref[Any], message: Message[object], timeout_ns: int) -> Wait:
        """A shortcut for `Kernel.ask`, for a client that has checked the address and owns `target` and `message`.

        A gateway does little else, and the way through the mailroom to `take` would cost a fifth of each call.
        """
        kernel = self._kernel
        name, colon, key = target.name.partition(":")
        node = self._nodes.get(name)
        wire = message.name if message.__class__ is Opaque else message.wire
        is_usual = key and not (wire.startswith(_OWN_MESSAGES) or message._is_stream or self._routing.ended_because)
        place = colon + key
        if node is None or not is_usual or node.objection(place):
            return kernel.ask(cell, target, message, timeout_ns)
        number = kernel.sequence + 1
        kernel.sequence = number
        deadline_ns = kernel.world.now_ns() + timeout_ns
        target.cell = self._routing.cell
        wait = Wait(cell, number, deadline_ns, target, None, 1, message)
        kernel.pending[number] = wait
        cell.outstanding += 1
        if not 0 < kernel.waits.first_deadline_ns <= deadline_ns:
            kernel.waits.watch_deadline(deadline_ns)
        mail = Mail(message, number, 0, number, kernel.hlc, cell, wait, 0, kernel.current.trace)
        routed = RoutedMessage(mail, wait, node, place, slot_of(key), ASKED, ())
        wait.value = routed  # for `expire`, until the answer replaces it
        kernel.handled += 1
        node.add(routed)
        return wait

    def take(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Take a message for an address. Return None, or the reason why the router has no capacity for the message."""
        kernel = self._kernel
        message = mail.message
        try:
            name, _, slot = parse_address(target.name)
            if is_stream(message):
                raise UserError(f"{target.name} is durable, so it cannot answer with a stream; use a non-durable actor")
        except UserError as problem:
            kernel.dead_letter("unhandled", mail, target.name.partition(":")[0], Unhandled(str(problem)))
            return None
        if self._routing.ended_because:
            lost = ConnectionLost(f"{target.name}: {self._routing.ended_because}", "not sent")
            kernel.dead_letter("peer lost", mail, target.name, lost)
            return None
        node = self._nodes.get(name) or self._add_node(name)
        place = target.name[len(name) :]
        sort, given = _sort_of(message, wait)
        if sort != TOLD and (objection := node.objection(place)) is not None:
            return objection
        if message._may_change:
            kernel.mailroom.detach(mail, wait)
        kernel.handled += 1
        routed = RoutedMessage(mail, wait, node, place, slot, sort, given)
        if wait is not None:
            wait.value = routed  # for `expire`, until the answer replaces it
            wait.target = Ref(target.name, self._routing.cell)  # its answer comes from within this process
            if message.__class__ is IsDurable:
                kernel.settle(wait, None, None)
                return None
        node.add(routed)
        if kernel.tap is not None:
            kernel.tap.input(mail.sender if wait is None else wait.cell, "routed", target.name, mail)
        return None

    def _add_node(self, name: str) -> NodeRoutes:
        node = NodeRoutes(self._kernel, name)
        self._nodes[name] = node
        self._routing.routed_nodes.add(name)
        return node

    def take_bundle(self, link: PeerLink, names: list[str], letter: Letter, take_letter: TakeLetter) -> None:
        """Take a letter that has several calls to a shard, or several answers of a shard."""
        if letter.calls is not None:
            take_calls(self._kernel, link, names, letter, take_letter, MAILBOX_BYTES)
        else:
            take_answers(self._kernel, link, names, letter, take_letter)

    def begin_watch(self, node: str, number: int) -> LeaderWatch:
        """Start the hidden actor that watches a node with copies."""
        return begin_watch(self._kernel, node, number)

    def waiters(self, target: Ref[Any]) -> deque[WaitingSender]:
        """Return the queue of the senders that wait for capacity, after `take` has found none."""
        return self._nodes[parse_address(target.name)[0]].waiters

    def waiters_count(self) -> int:
        """Return the number of all senders that wait for capacity."""
        return sum(len(node.waiters) for node in self._nodes.values())

    def expire(self, wait: Wait) -> None:
        """Fail an ask whose time is over, with an error that says whether the ask may have taken effect."""
        wait.value.node.expire(wait.value)

    def tells(self) -> Counter[str]:
        """Return for each node how many tells wait."""
        return Counter(name for name, node in self._nodes.items() for each in node.messages() if each.wait is None)

    @property
    def is_searching(self) -> bool:
        """Whether a message waits for a leader."""
        return any(node.is_searching for node in self._nodes.values())

    def give_up(self, because: str) -> int:
        """Fail all waiting messages, since this process ends. Return the number of tells, which become dead letters."""
        waiting = [routed for node in self._nodes.values() for routed in node.messages()]
        for routed in waiting:
            routed.node.fail(routed, ActorStopped(because))
        return sum(1 for routed in waiting if routed.wait is None)

    def end_topology_run(self, because: str) -> None:
        """Fail all messages that wait, since this client's topology run is over."""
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


ROUTERS.provider(ShardRouter)


def _sort_of(message: Message[object], wait: Wait | None) -> tuple[str, Chain]:
    """Return the sort of a message, which decides how it travels, and the numbers that the sender has given."""
    if wait is None:
        return SENT, ()
    numbers = () if wait.parent is None else wait.parent.chain or ()
    if len(numbers) == 2:
        (session, number), (sort, _) = numbers
        if sort == TOLD:
            return TOLD, numbers
        if sort == AGAIN and not number:  # an idempotency key
            return ASKED, ((session, 0),)
    wire: str = message.name if message.__class__ is Opaque else message.wire
    if wire == READ_FEED:
        return WAITING, ()
    return INSPECTED if wire.startswith(BUILT_IN) and is_idempotent(message) else ASKED, ()
