"""Queries to a peer, at four levels, and watches. Some are answered at once, others wait.

*Linearizable* (Raft thesis 6.4): the leader asks it once for
all queries of a turn whether it still leads; they are answered when enough others have said so and all that was
committed before is applied. A follower asks the leader for the index up to which that is. *Bounded*: a follower answers
without asking for as long after it asked the last time as the query allows. *Session*: answered when all is applied
that this client has seen. *Eventual*: answered as it is.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from zactor.context import Later
from zactor.errors import Failure, Overloaded, Refused
from zactor.message import Message, Ref
from zactor.replication.statemachine import StateMachine, WatchAnswer, Watched

from .messages import Query, Unavailable, Watch

if TYPE_CHECKING:
    from .member import Member

WAITING_MAX = 10_000
"""Most queries and watches that wait at one peer."""

WAIT_NS = 5 * 10**9
"""The longest wait of a query. Its client may have given up before."""

NEVER_NS = 1 << 63
"""A time by which every wait is over."""

_Asked = tuple[Query | None, Later[Any]]
"""None: a follower asks for the index."""


class FetchIndex(Message[None]):
    """A message to oneself: ask the leader for the committed index."""


class _Waiting:
    """Queries that wait, for a limited time, until a number is reached."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, int, Query | Watch, Later[bytes]]] = []
        self._order = 0

    def __len__(self) -> int:
        return len(self._heap)

    def add(self, number: int, until_ns: int, message: Query | Watch, later: Later[bytes]) -> None:
        """Add a query that waits for a number until a deadline."""
        self._order += 1
        heapq.heappush(self._heap, (number, self._order, until_ns, message, later))

    def take(self, number: int) -> list[tuple[Query | Watch, Later[bytes]]]:
        """Remove and return the queries whose number is reached."""
        taken = []
        while self._heap and self._heap[0][0] <= number:
            _, _, _, message, later = heapq.heappop(self._heap)
            taken.append((message, later))
        return taken

    def expire(self, now_ns: int, watches_ns: int) -> list[Later[bytes]]:
        """Remove and return the queries whose time is over by `now_ns`, and the watches by `watches_ns`."""
        ends = [watches_ns if isinstance(each[3], Watch) else now_ns for each in self._heap]
        late = [each[4] for each, end_ns in zip(self._heap, ends, strict=True) if each[2] <= end_ns]
        if late:
            self._heap = [each for each, end_ns in zip(self._heap, ends, strict=True) if each[2] > end_ns]
            heapq.heapify(self._heap)
        return late


class Reads:
    """The queries to one peer."""

    def __init__(self, actor: Member[Any], machine: StateMachine) -> None:
        self._actor = actor
        self._machine = machine
        self._turn: list[_Asked] = []  # linearizable, at the leader
        self._rounds: dict[int, list[_Asked]] = {}  # by the token that the core was given
        self._token = 0
        self._fetched: list[tuple[int, Query, Later[bytes]]] = []  # until when; they wait for the leader's answer
        self._is_fetching = False
        self._known: tuple[int, int] | None = None  # when the leader was asked, and what it said
        self._for_index = _Waiting()  # of the log
        self._for_commands = _Waiting()
        self._watches: dict[int, tuple[int, Later[bytes]]] = {}  # by token: until when
        self._watch_token = 0

    # --- what is asked
    def query(self, message: Query) -> Later[bytes]:
        """Answer a `Query`. Raises `NotLeader` where there is no group, and `Unavailable`."""
        if not self._actor.has_group:
            raise self._actor.not_leader()
        if self._actor.applied < self._actor.lineage_guard.floor and message.level != "eventual":
            raise Unavailable(f"{self._actor.ref.name} was restored or recovered, and waits for its first leader")
        later: Later[bytes] = self._actor.later()
        if message.level == "session" and self._actor.applied < message.at_least:
            self._for_commands.add(message.at_least, self._actor.now_ns() + WAIT_NS, message, later)
        elif message.level in ("session", "eventual") or (message.level == "bounded" and self._is_fresh(message)):
            self._answer(message, later)
        elif self._is_crowded:
            later.fail(Overloaded(f"{WAITING_MAX} queries wait here already"))
        elif self._actor.is_serving:
            self._turn.append((message, later))
        else:
            self._fetched.append((self._actor.now_ns() + WAIT_NS, message, later))
            self._fetch()
        return later

    def read_index(self) -> Later[int]:
        """Tell a follower the committed index. Raises `NotLeader`."""
        if not self._actor.is_serving:
            raise self._actor.not_leader()
        later: Later[int] = self._actor.later()
        self._turn.append((None, later))
        return later

    @property
    def _is_crowded(self) -> bool:
        waiting = len(self._turn) + len(self._fetched) + len(self._for_index) + len(self._for_commands)
        return waiting >= WAITING_MAX

    def _is_fresh(self, message: Query) -> bool:
        if self._known is None:
            return False
        asked_ns, index = self._known
        return self._actor.applied_index >= index and self._actor.now_ns() - asked_ns <= message.bound_ns

    def _answer(self, message: Query, later: Later[bytes]) -> None:
        try:
            answer = self._machine.query(message.body)
        except Refused as error:
            later.fail(error)
        else:
            later.reply(answer)

    # --- at the leader
    def ask(self) -> None:
        """At the end of a turn, ask the core once for all queries."""
        if not self._turn:
            return
        asked = self._turn
        self._turn = []
        if self.begin_barrier(self._token + 1):
            self._token += 1
            self._rounds[self._token] = asked
        else:
            self._fail(asked)

    def begin_barrier(self, token: int) -> bool:
        """Let the core confirm that this member still leads. Return False if the member knows that it does not."""
        return self._actor.has_group and bool(self._actor.core.read_barrier(token))

    def answer(self, reads: Iterable[tuple[int, int]]) -> None:
        """Answer reads: all up to their indices is applied here."""
        for token, index in reads:
            for message, later in self._rounds.pop(token):
                if message is None:
                    later.reply(index)
                else:
                    self._answer(message, later)

    def refuse(self, tokens: Iterable[int]) -> None:
        """Fail queries, since this peer no longer leads."""
        for token in tokens:
            self._fail(self._rounds.pop(token))

    def _fail(self, asked: Iterable[_Asked]) -> None:
        error = self._actor.not_leader()
        for _, later in asked:
            later.fail(error)

    # --- at a follower
    def _fetch(self) -> None:
        if not self._is_fetching:
            self._is_fetching = True
            # A timer of no time: nobody's deadline is its own.
            self._actor.after(0.0, FetchIndex())

    async def fetch(self) -> None:
        """Ask the leader once for all queries that wait now. Later ones are the next round."""
        actor = self._actor
        asked_ns = actor.now_ns()
        asked = self._fetched
        self._fetched = []
        try:
            index = await actor.ask(*self.question_for_leader())
        except Failure as error:
            self._fail_fetched(asked, error)
        else:
            self._known = asked_ns, index
            for until_ns, message, later in asked:
                self._for_index.add(index, until_ns, message, later)
            self.on_applied()
        self._is_fetching = False
        if self._fetched:
            self._fetch()

    def question_for_leader(self) -> tuple[Ref[Any], Message[int], float]:
        """Return the target, message and timeout of the ask for the commit index. Raises `NotLeader`."""
        actor = self._actor
        if not actor.has_group or not actor.core.leader:
            raise actor.not_leader()
        leader = actor.roster.ref_of(actor.roster.node_of(actor.core.leader))
        return leader, actor.roster.stamped(actor.index_question()), actor.election_timeout / 1e9

    @staticmethod
    def _fail_fetched(asked: Iterable[tuple[int, Query, Later[bytes]]], error: Failure) -> None:
        unavailable = Unavailable(f"the leader did not say what is committed: {error}")
        for _, _, later in asked:
            later.fail(unavailable)

    # --- what waits
    def on_applied(self) -> None:
        """Answer the queries that waited for the entries just applied."""
        waited = self._for_index.take(self._actor.applied_index) + self._for_commands.take(self._actor.applied)
        for message, later in waited:
            if isinstance(message, Query):
                self._answer(message, later)
            else:
                self._watch(message, self._actor.now_ns() + message.wait_ns, later)

    def beat(self) -> None:
        """End the waits that took too long: a query fails, a watch gets an empty answer.

        A peer that hears no leader learns nothing new. So its watchers are sent on to another one at once.
        """
        now_ns = self._actor.now_ns()
        self.expire(now_ns, now_ns if self._actor.group_health.hears_leader else NEVER_NS)

    def expire(self, now_ns: int, watches_ns: int) -> None:
        """End the queries whose time is over by `now_ns`, and the watches whose time is over by `watches_ns`."""
        for later in self._for_index.expire(now_ns, watches_ns) + self._for_commands.expire(now_ns, watches_ns):
            later.fail(Unavailable("this peer has not received what was asked for; ask another"))
        for token in [token for token, (until_ns, _) in self._watches.items() if until_ns <= watches_ns]:
            assert isinstance(self._machine, Watched), "it took the watch"
            self._machine.unwatch(token)
            self._watches.pop(token)[1].reply(b"")

    # --- watches
    def watch(self, message: Watch) -> Later[bytes]:
        """Answer a `Watch`. Raises `NotLeader` where there is no group."""
        if not self._actor.has_group:
            raise self._actor.not_leader()
        later: Later[bytes] = self._actor.later()
        until_ns = self._actor.now_ns() + message.wait_ns
        if not isinstance(self._machine, Watched):
            later.fail(Refused("this state machine has nothing that can be watched"))
        elif len(self._watches) + len(self._for_commands) >= WAITING_MAX:
            later.fail(Overloaded(f"{WAITING_MAX} watches wait here already"))
        elif self._actor.applied < (at_least := max(message.at_least, self._actor.lineage_guard.floor)):
            self._for_commands.add(at_least, until_ns, message, later)
        else:
            self._watch(message, until_ns, later)
        return later

    def _watch(self, message: Watch, until_ns: int, later: Later[bytes]) -> None:
        assert isinstance(self._machine, Watched), "it was looked at before"
        self._watch_token += 1
        try:
            answer = self._machine.watch(self._watch_token, message.body)
        except Refused as error:
            later.fail(error)
            return
        if answer is not None:
            later.reply(answer)
        else:
            self._watches[self._watch_token] = until_ns, later

    def on_events(self, events: Iterable[Any]) -> None:
        """Handle the events of the machine after it has applied entries."""
        for event in events:
            if isinstance(event, WatchAnswer):
                self._watches.pop(event.token)[1].reply(event.answer)

    def restart(self) -> None:
        """End all watches: the state is that of a snapshot, whose machine does not know them. Clients ask again."""
        watches = self._watches
        self._watches = {}
        for _, later in watches.values():
            later.reply(b"")
