"""Queries at four levels of freshness, and watches.

A replica that answers from its own state may be behind, and even a leader may have been deposed without knowing. To put
each query into the log would be correct, but costs a sync. So a query waits only as long as its level demands:

- *Linearizable* (Raft thesis 6.4): the leader notes its commit index, confirms by a round of heartbeats that it still
  leads, and answers when it has applied that index. All queries of a turn share the round. A follower asks the leader
  for such an index, and answers when it has applied as much.
- *Bounded*: the same, but a follower may use the index that it asked for within the query's bound.
- *Session*: the query waits until the replica has applied all that its client has seen.
- *Eventual*: the query is answered at once.

A request that names an index of another group must not wait for that index (`origin.py`).
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from zactor.context import Later
from zactor.errors import Failure, Overloaded, Refused
from zactor.message import Message, Ref
from zactor.replication.members.roster import Roster
from zactor.replication.messages import FindTermStart, Query, Unavailable, Watch
from zactor.replication.requests.replica import AnswerReceiver
from zactor.replication.requests.sessions import Sessions
from zactor.replication.statemachine import StateMachine, WatchAnswer, Watched

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

WAITING_MAX = 10_000
"""Most queries and watches that wait at one peer."""

WAIT_NS = 5 * 10**9
"""The longest wait of a query. Its client may have given up before."""

NEVER_NS = 1 << 63
"""A time by which every wait is over."""

_Asked = tuple[Query | FindTermStart | None, AnswerReceiver]
"""A request that waits for the leader's round of heartbeats. None stands for a follower's ask for the index."""


class AppliedState(Protocol):
    """The state from which reads are answered. Its owner calls `Reads.on_applied` after each change of these values."""

    @property
    def sessions(self) -> Sessions:
        """The state machine with its guard."""

    @property
    def applied(self) -> int:
        """The number of commands that the machine has applied."""

    @property
    def is_before_jump(self) -> bool:
        """Whether the state still lacks the jump of a restore or a recovery, so that its counts mean nothing yet."""

    @property
    def origin(self) -> int:
        """The origin of the group, or 0."""

    def check_origin(self, origin: int | None) -> None:
        """Raise `OtherGroup` if a request names an origin, and this group has another."""


class FetchIndex(Message[None]):
    """A message to oneself: ask the leader for the committed index."""


class _Parked(msgspec.Struct, frozen=True):
    """A query or watch that waits for its answer, at most until `until_ns`."""

    until_ns: int
    message: Query | Watch
    later: AnswerReceiver


class _Waiting:
    """Queries and watches that each wait until an index, or a count of commands, is reached."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, _Parked]] = []  # the awaited number, then the order of arrival
        self._order = 0

    def __len__(self) -> int:
        return len(self._heap)

    def __iter__(self) -> Iterator[_Parked]:
        return (parked for _, _, parked in self._heap)

    def add(self, awaited: int, parked: _Parked) -> None:
        """Let a request wait for the number `awaited`."""
        self._order += 1
        heapq.heappush(self._heap, (awaited, self._order, parked))

    def take(self, reached: int) -> list[_Parked]:
        """Remove and return the requests that wait for `reached` or less."""
        taken = []
        while self._heap:
            awaited, _, parked = self._heap[0]
            if awaited > reached:
                break
            heapq.heappop(self._heap)
            taken.append(parked)
        return taken

    def expire(self, now_ns: int, watches_ns: int) -> list[AnswerReceiver]:
        """Remove and return the queries whose time is over by `now_ns`, and the watches by `watches_ns`."""
        late = []
        kept = []
        for awaited, order, parked in self._heap:
            end_ns = watches_ns if isinstance(parked.message, Watch) else now_ns
            if parked.until_ns <= end_ns:
                late.append(parked.later)
            else:
                kept.append((awaited, order, parked))
        heapq.heapify(kept)
        self._heap = kept
        return late


class Reads:
    """The queries and watches that one member has not answered yet.

    The subclass in `nodes/entities/records.py` adds barriers of its own to `_turn`, and reads `_rounds`.
    """

    _term_start: tuple[int, int] | None = None  # when this member last began to serve, and its commands at that time

    def __init__(self, actor: Member[Core], state: AppliedState, roster: Roster) -> None:
        self._actor = actor
        self._state = state
        self._roster = roster
        self._guard = state.sessions.guard
        self._machine: StateMachine = self._guard.machine

        # At the leader: the queries of this turn, and those whose round of heartbeats is in flight.
        self._turn: list[_Asked] = []
        self._rounds: dict[int, list[_Asked]] = {}  # by the token that the core was given
        self._token = 0

        # At a follower: the queries for which the leader is yet to be asked.
        self._to_fetch: list[_Parked] = []
        self._is_fetching = False
        self._known: tuple[int, int] | None = None  # when the leader was last asked, and the index that it named

        # At any member: requests that wait for the state machine.
        self._for_index = _Waiting()
        self._for_commands = _Waiting()
        self._watches: dict[int, _Parked] = {}  # by the token that the machine was given
        self._watch_token = 0
        self.due_ns = NEVER_NS
        """No wait ends before this time."""

    # --- queries
    def query(self, message: Query) -> Later[bytes]:
        """Answer a `Query` when its level allows. Raises `NotLeader` at a member without a group, and `Unavailable`."""
        if not self._actor.has_group:
            raise self._actor.not_leader()
        if self._guard.halt is not None or self._guard.distrust:
            raise self._guard.unavailable()
        if self._state.is_before_jump and message.level != "eventual":
            raise Unavailable(
                f"cannot answer the query yet: {self._actor.ref.name} was restored or recovered, and its group still "
                "has to elect a leader"
            )
        later: Later[bytes] = self._actor.later()
        if message.level == "session" and self._actor.applied < message.at_least:
            self._state.check_origin(message.origin)
            self._for_commands.add(message.at_least, self._park(self._actor.now_ns() + WAIT_NS, message, later))
        elif message.level in ("session", "eventual") or (message.level == "bounded" and self._is_fresh(message)):
            self._answer(message, later)
        else:
            self._confirm(message, later)
        return later

    def _confirm(self, message: Query, later: Later[bytes]) -> None:
        """Let a request wait until the state here has all changes that were answered before the request."""
        if self._is_crowded:
            later.fail(Overloaded(f"{WAITING_MAX} queries wait here already"))
        elif self._actor.is_serving:
            self._turn.append((message, later))
        else:
            self._to_fetch.append(self._park(self._actor.now_ns() + WAIT_NS, message, later))
            self._fetch()

    def read_index(self) -> Later[int]:
        """Tell a follower the commit index, after the next round of heartbeats. Raises `NotLeader`."""
        if not self._actor.is_serving:
            raise self._actor.not_leader()
        later: Later[int] = self._actor.later()
        self._turn.append((None, later))
        return later

    def begin_term(self) -> None:
        """Note that this member begins to serve."""
        self._term_start = self._actor.now_ns(), self._actor.applied

    def term_start(self, message: FindTermStart) -> Later[int | None]:
        """Answer after the next round of heartbeats, since a deposed leader knows nothing of later terms."""
        self._actor.leading()
        self._state.check_origin(message.origin)
        later: Later[int | None] = self._actor.later()
        self._turn.append((message, later))
        return later

    def _applied_at_term_start(self, within_ns: int) -> int | None:
        if self._term_start is None:
            return None
        began_ns, applied = self._term_start
        return applied if self._actor.now_ns() - began_ns < within_ns else None

    @property
    def _is_crowded(self) -> bool:
        waiting = len(self._turn) + len(self._to_fetch) + len(self._for_index) + len(self._for_commands)
        return waiting >= WAITING_MAX

    def _is_fresh(self, message: Query) -> bool:
        """Return whether the state has all that was committed `bound_ns` ago."""
        if self._known is None:
            return False
        asked_ns, index = self._known
        return self._actor.applied_index >= index and self._actor.now_ns() - asked_ns <= message.bound_ns

    def _answer(self, message: Query, later: AnswerReceiver) -> None:
        try:
            state = self._state
            if message.origin != state.sessions.origin or not state.applied:  # the usual query saves two calls
                state.check_origin(message.origin)
            answer = (state.sessions.watch or self._guard).query(message.body)
        except Refused as error:
            later.fail(error)
        else:
            later.reply(answer)

    # --- at the leader
    def ask(self) -> None:
        """At the end of a turn, begin one round of heartbeats for all queries of the turn."""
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
        """Let the core confirm that this member still leads. Return False if the member is known not to lead."""
        return self._actor.has_group and bool(self._actor.core.read_barrier(token))

    def answer(self, reads: Iterable[tuple[int, int]]) -> None:
        """Answer the queries of confirmed rounds. The driver has applied all committed entries before this call."""
        for token, index in reads:
            for message, later in self._rounds.pop(token):
                if message is None:
                    later.reply(index)
                elif isinstance(message, Query):
                    self._answer(message, later)
                else:
                    later.reply(self._applied_at_term_start(message.within_ns))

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
            # By a timer, so that the question does not inherit the deadline of the first query.
            self._actor.after(0.0, FetchIndex())

    async def fetch(self) -> None:
        """Ask the leader for the commit index, once for all queries that wait.

        A query that comes meanwhile needs the next question: this answer may be older than that query.
        """
        asked_ns = self._actor.now_ns()
        queries = self._to_fetch
        self._to_fetch = []
        try:
            index = await self._actor.ask(*self.question_for_leader())
        except Failure as error:
            unavailable = Unavailable(f"the leader did not say what is committed: {error}")
            for parked in queries:
                parked.later.fail(unavailable)
        else:
            self._known = asked_ns, index
            for parked in queries:
                self._for_index.add(index, parked)
                self.due_ns = min(self.due_ns, parked.until_ns)
            self.on_applied()
        self._is_fetching = False
        if self._to_fetch:
            self._fetch()

    def question_for_leader(self) -> tuple[Ref[Any], Message[int], float]:
        """Return the target, message and timeout of the ask for the commit index. Raises `NotLeader`."""
        actor = self._actor
        if not actor.has_group or not actor.core.leader:
            raise actor.not_leader()
        leader = self._roster.ref_of(self._roster.node_of(actor.core.leader))
        return leader, self._roster.stamped(actor.index_question()), actor.election_timeout / 1e9

    # --- waiting for the state machine
    def _park(self, until_ns: int, message: Query | Watch, later: AnswerReceiver) -> _Parked:
        self.due_ns = min(self.due_ns, until_ns)
        return _Parked(until_ns, message, later)

    def on_applied(self) -> None:
        """Answer the queries that waited for the entries just applied."""
        waited = self._for_index.take(self._actor.applied_index)
        if not self._state.is_before_jump:
            waited = waited + self._for_commands.take(self._actor.applied)
        for parked in waited:
            if isinstance(parked.message, Query):
                self._answer(parked.message, parked.later)
            else:
                self._watch(parked.message, self._actor.now_ns() + parked.message.wait_ns, parked.later)

    def beat(self, *, hears_leader: bool) -> None:
        """End the waits that took too long: a query fails, a watch gets an empty answer.

        A peer that hears no leader learns nothing new. So its watchers are sent on to another one at once.
        """
        now_ns = self._actor.now_ns()
        self.expire(now_ns, now_ns if hears_leader else NEVER_NS)

    def expire(self, now_ns: int, watches_ns: int) -> None:
        """End the queries whose time is over by `now_ns`, and the watches whose time is over by `watches_ns`."""
        for later in self._for_index.expire(now_ns, watches_ns) + self._for_commands.expire(now_ns, watches_ns):
            later.fail(Unavailable("this peer has not received what was asked for; ask another"))
        for token in [token for token, parked in self._watches.items() if parked.until_ns <= watches_ns]:
            self._guard.unwatch(token)
            self._watches.pop(token).later.reply(b"")
        waiting = (*self._for_index, *self._for_commands, *self._watches.values())
        self.due_ns = min([parked.until_ns for parked in waiting], default=NEVER_NS)

    # --- watches
    def watch(self, message: Watch) -> Later[bytes]:
        """Answer a `Watch`. Raises `NotLeader` where there is no group, and `OtherGroup`."""
        if not self._actor.has_group:
            raise self._actor.not_leader()
        state = self._state
        state.check_origin(message.origin)
        later: Later[bytes] = self._actor.later()
        until_ns = self._actor.now_ns() + message.wait_ns
        if not isinstance(self._machine, Watched):
            later.fail(Refused("this state machine has nothing that can be watched"))
        elif len(self._watches) + len(self._for_commands) >= WAITING_MAX:
            later.fail(Overloaded(f"{WAITING_MAX} watches wait here already"))
        elif state.applied >= message.at_least and not state.is_before_jump:
            self._watch(message, until_ns, later)
        else:
            self._for_commands.add(message.at_least, self._park(until_ns, message, later))
        return later

    def _watch(self, message: Watch, until_ns: int, later: AnswerReceiver) -> None:
        self._watch_token += 1
        try:
            answer = self._guard.watch(self._watch_token, message.body)
        except Refused as error:
            later.fail(error)
            return
        if answer is not None:
            later.reply(answer)
        else:
            self._watches[self._watch_token] = self._park(until_ns, message, later)

    def on_events(self, events: Iterable[object]) -> None:
        """Pass the machine's answers to watches on to their clients."""
        for event in events:
            if not isinstance(event, WatchAnswer):
                continue
            if event.token in self._watches:
                self._watches.pop(event.token).later.reply(event.answer)
            else:
                self._guard.note_stray_answer()

    def restart(self) -> None:
        """End all watches after a snapshot was loaded, since the machine has forgotten them. Clients ask again."""
        watches = self._watches
        self._watches = {}
        for parked in watches.values():
            parked.later.reply(b"")
