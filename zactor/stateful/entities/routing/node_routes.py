"""The router's routes to the shards of one node, and the search for the leaders of these shards.

Shards move, and their leaders change. An address book with the leaders would always be late, so the router has none.
The router asks all processes of the node `WhoLeads` when a shard has no known leader, or is silent. A timeout for each
attempt would be simpler, but would double the load of a shard that is only slow.

Each message gets exactly one outcome, in `finish`. A failure says whether the message may have taken effect.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING

from zactor.errors import (
    ActorStopped,
    AskTimeout,
    Failure,
    Forbidden,
    OutcomeUnknown,
    Unhandled,
)
from zactor.kernel.addresses import (
    WAITING,
    Leaders,
    NoLeader,
    WhoLeads,
    shard_of,
)
from zactor.kernel.cell import NOTHING, Wait, WaitingSender
from zactor.message import Ref
from zactor.stateful.entities.routing.routed import IN_SESSION, RoutedMessage
from zactor.stateful.entities.routing.shard_route import LOOK_NS_MIN, LOOK_NS_SOON, SILENT_NS, ShardRoute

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
            kernel.handled -= 1
            reason = "unhandled" if isinstance(error, Unhandled | Forbidden) else "stopped"
            kernel.dead_letter(reason, routed.mail, self.name + routed.place)
        if self.waiters and self.count <= NODE_MESSAGES_MAX >> 1 and left <= KEY_MESSAGES_MAX >> 1:
            waiters = self.waiters
            self.waiters = deque()
            kernel.mailroom.release(waiters)

    def fail(self, routed: RoutedMessage, error: Failure) -> None:
        """Fail a message for good. If an earlier attempt may have taken effect, the error is `OutcomeUnknown`."""
        if routed.open and routed.sort in IN_SESSION:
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
        """Make sure that the leaders of all shards are checked within `span_ns`."""
        due_ns = self.kernel.world.now_ns() + span_ns
        if not 0 < self._look_ns <= due_ns:
            self._look_ns = due_ns
            self.kernel.waits.at(due_ns, partial(self._look, due_ns))

    def _look(self, due_ns: int) -> None:
        """Resume the routes that have messages, ask for missing or silent leaders, and plan the next look."""
        if due_ns != self._look_ns:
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
                self.fail(routed, Unhandled(f"{self.name} has no keys: write {self.name}, or keyed=True at its class"))
            else:
                self.fail(routed, ActorStopped(f"there is no actor {self.name}"))

    def _deal(self, shards: int) -> None:
        """Make new routes for a new number of shards.

        Messages that may have taken effect fail; all others move over.
        """
        waiting = self.messages()
        for routed in waiting:
            if routed.open:
                self.fail(routed, ActorStopped(f"{self.name} has another number of shards now"))
        for route in self._routes:
            route.close()
        self._early = []
        self._routes = [ShardRoute(self, shard) for shard in range(shards)]
        for routed in waiting:
            if not routed.is_over:
                routed.number = 0
                self._routes[shard_of(routed.slot, shards)].add(routed)


def search_pause_ns(missing_ns: int) -> int:
    """Return the pause before the next search for a leader that has been missing for so long.

    A new leader waits unseen for up to one pause. So the pause is only a quarter of the time that has passed.
    """
    if missing_ns >= SOON_NS:
        return LOOK_NS_MAX
    return min(max(LOOK_NS_MIN, missing_ns // 4), LOOK_NS_SOON)
