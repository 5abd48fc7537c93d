"""The client of a replicated state machine: it finds the leader, and each of its changes happens exactly once.

When no answer comes, the client cannot know whether its change was made. To give up may lose the change, and to send a
new request may make it twice. So the client numbers its submits within a session, and repeats the same number; the
replicas recognise the repetition (`sessions.py`; Raft thesis 6.3). A number means nothing in another session. So if the
session is lost after a change was sent, the client raises `OutcomeUnknown`, and does not try again.

A group may begin again while the client lives (`origin.py`). The client then gets `OtherGroup`, forgets its session and
the indices that it has seen, and goes on with the new group. A new client learns the origin in the same way.

The client has no event loop of its own: it asks and sleeps through a `Caller`. Changes that begin in the same turn of
the caller share one `_Submit`, and so one message and one record of the log. Read `SessionClient._answer_to` first.

An actor may hold any object of this file, and recordings hold checkpoints of actors. So the names of these classes and
of their attributes are a stored format: rename or move none, and give a new attribute a default in its class.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, Protocol, TypeVar, cast

from msgspec.structs import replace

from zactor.backoff import Backoff
from zactor.errors import (
    ActorFailed,
    ActorStopped,
    AskTimeout,
    ConnectionLost,
    Corrupt,
    Failure,
    Overloaded,
    TooLarge,
    is_unsendable_text,
)
from zactor.errors import OutcomeUnknown as OutcomeUnknown
from zactor.kernel.connections.progress import RATE_MIN
from zactor.message import Message, Ref
from zactor.replication.clients.route import ATTEMPT_S, Route
from zactor.replication.messages import (
    CHANGES_MAX,
    WINDOW,
    Deposed,
    EndSession,
    FindTermStart,
    Level,
    NoSpace,
    NotLeader,
    OpenSession,
    OtherGroup,
    Query,
    Renew,
    SessionExpired,
    Submit,
    Unavailable,
    Watch,
)
from zactor.units import TimeSpan, to_seconds

A = TypeVar("A")

GIVE_UP_S = 30.0
"""Seconds after which a request without an answer fails. A server that is restarted is back long before."""

WATCH_S = 1.0
"""Seconds that the answer to a watch may come after its time is up."""

PAUSE_S = 0.02
PAUSE_S_MAX = 0.5
"""The pause between two attempts doubles from `PAUSE_S` up to this many seconds."""

TURN_S = 0.002
"""Seconds between two polls of a change that waits for the session. A `Caller` has no locks to wait on."""

MARK_S = 5.0
"""Seconds that the replicas have for the first question of a `Mark`. Nobody waits for more than one of them."""

RATE_ERROR = 0.01
"""The most by which the clock of a client is taken to run faster than the clock of a leader."""

GATHERED_SIZE = 64 << 10
"""Bytes of changes that are sent together, unless a single one is larger."""

ANSWERS_TOO_LARGE = (
    "the change was made, but its answer is lost: changes that are begun together share one answer of at most 8 MiB; "
    "await a change with a large answer before you begin the next"
)

RETRIED = (ConnectionLost, AskTimeout, ActorFailed, ActorStopped, Overloaded, NotLeader, Unavailable)
"""The failures after which a request is repeated. None of them is an answer of the state machine."""


class Caller(Protocol):
    """The sender of a client's requests: an `Actor`, or an `AsyncClient`."""

    def ask(self, target: Ref[Any], message: Message[A], timeout_s: float = 5.0) -> Awaitable[A]:
        """Send a request at once. Awaiting the result gives the answer, or raises the failure."""

    def ask_soon(self, make: Callable[[], tuple[Ref[Any], Message[A]] | None], timeout_s: float = 5.0) -> Awaitable[A]:
        """Send the request that `make` returns at the end of this turn, if any.

        Several coroutines may await the answer.
        """

    def sleep(self, seconds: float) -> Awaitable[None]:
        """Wait for so many seconds of the caller's clock."""

    def now_ns(self) -> int:
        """Nanoseconds of a clock that never goes back."""


def is_there(answer: Awaitable[object]) -> bool:
    """Return whether the answer of a caller has come, so that awaiting it takes no time."""
    done = cast("Any", answer).done  # an attribute of an actor's `Wait`, and a method of a future
    return bool(done() if callable(done) else done)


def forget(answer: Awaitable[object] | None) -> None:
    """Discard an answer that nobody will await. A future or a change is cancelled; an actor's wait needs nothing."""
    cancel = getattr(answer, "cancel", None)
    if cancel is not None:
        cancel()


class RetryBudget:
    """Paces the attempts of one request with growing pauses, and ends them after `give_up_s` without progress."""

    _has_timed_out = False  # the last attempt did
    _slow_s = 0.0  # the timeout for a link that seems slow
    _slow_since_ns = 0  # when the last attempt with that timeout began

    def __init__(self, door: Caller, give_up_s: float = GIVE_UP_S, pause_s_max: float = PAUSE_S_MAX) -> None:
        self._door = door
        self._give_up_ns = int(give_up_s * 1e9)
        self._pauses_s = Backoff(PAUSE_S, pause_s_max)
        self.progress()

    def progress(self) -> None:
        """Begin again with the shortest pause, and with the whole of `give_up_s`."""
        self._pause_s = self._pauses_s.first
        self._until_ns = self._door.now_ns() + self._give_up_ns

    @property
    def left_s(self) -> float:
        """The seconds that are left for attempts."""
        return max(0.0, (self._until_ns - self._door.now_ns()) / 1e9)

    def timeout_after_failure_s(self, error: Failure, timeout_s: float, usual_s: float, size: int = 0) -> float:
        """Return the timeout after a failed attempt with `timeout_s`. `size` is that of a request that may be large.

        One timeout points to a replica that hangs. A second in a row points to a slow link, on which each repetition
        only queues behind the others. Later attempts then get the time that a large request or answer may need. If a
        follower then answers quickly, the link is not that slow, and a leader that hangs must not use up the budget.
        """
        is_timeout = isinstance(error, AskTimeout)
        if is_timeout and self._has_timed_out:
            if size > GATHERED_SIZE:
                self._slow_s = max(self._slow_s, 3 * size / RATE_MIN)  # two attempts are still in its way
            if timeout_s >= ATTEMPT_S:
                self._slow_s = max(self._slow_s, 2 * timeout_s)
        self._has_timed_out = is_timeout
        if self._slow_s:
            now_ns = self._door.now_ns()
            if size > GATHERED_SIZE and isinstance(error, NotLeader):  # the whole request has crossed the link
                self._slow_s = min(self._slow_s, 3 * (now_ns - self._slow_since_ns) / 1e9)
            self._slow_since_ns = now_ns
        return self.timeout_on_link_s(usual_s)

    def timeout_on_link_s(self, usual_s: float) -> float:
        """Return the timeout of an attempt: the usual one, or more on a link that seems slow."""
        return max(usual_s, min(self._slow_s, self.left_s)) if self._slow_s else usual_s

    async def pause(self, error: Failure) -> None:
        """Wait before the next attempt. Raises `error` instead, if the time is used up."""
        if self.left_s <= self._pause_s:
            raise error
        await self._door.sleep(self._pause_s)
        self._pause_s = self._pauses_s.after(self._pause_s)


class _LeaderSearch(NamedTuple):
    """The repetition of requests until the leader answers. It has no state of its own, so no client keeps one."""

    door: Caller
    route: Route
    give_up_s: float

    def new_budget(self) -> RetryBudget:
        """Return the budget for one request."""
        return RetryBudget(self.door, self.give_up_s, self.route.pause_s_max)

    async def ask(
        self,
        message: Message[A],
        target: Ref[Any] | None,
        attempt_s: float,
        first: Awaitable[A] | None,
        budget: RetryBudget | None,
        *,
        is_change: bool,
    ) -> A:
        """Do what `SessionClient.ask` describes."""
        route = self.route
        budget = budget or self.new_budget()
        number = 0
        has_failed = False
        may_be_done = False
        timeout_s = attempt_s or route.first_attempt_s
        while True:
            target = target or route.current
            try:
                answer = first or self.door.ask(target, message, timeout_s)
                first = None
                value = await answer
            except RETRIED as error:
                has_failed = True
                if not route.keeps_timeout(error):
                    number += 1
                may_be_done = may_be_done or (is_change and _may_be_handled(error))
                await self.failed(target, error, budget, _unknown(error) if may_be_done else None)
                next_s = budget.timeout_after_failure_s(error, timeout_s, route.attempt_s(number))
                timeout_s = attempt_s or next_s
                target = None
            except NoSpace as error:
                if may_be_done:
                    raise _unknown(error) from error
                raise
            else:
                if has_failed:
                    route.note_recovery()
                return value

    async def failed(
        self, target: Ref[Any], error: Failure, budget: RetryBudget, outcome: Failure | None = None
    ) -> None:
        """Choose the target of the next attempt, and pause unless a replica has named that target as the leader.

        When the time is used up, raises `outcome`, or else the `end` of `error`.
        """
        if not self.route.failed(target, error):
            await budget.pause(outcome or self.end(error))

    def end(self, error: Failure) -> Failure:
        """Return the failure for the user, when `error` has ended the last attempt."""
        if not self.route.is_of_many or isinstance(error, Unavailable):
            return error
        end = Unavailable(f"no replica can answer for the group; the last said: {type(error).__name__}: {error}")
        end.__cause__ = error
        return end


class _Session:
    """The client's side of an open session: the window of its unanswered submits."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.next = 1  # the sequence number of the next submit
        self.low = 1  # the lowest unanswered number; `next` if all are answered
        self.unanswered: set[int] = set()
        self.left: deque[_Submit] = deque()  # the submit of each change that was dropped without an await

    def make_room(self) -> bool:
        """Take the dropped submits that were answered out of the window. Return whether another submit fits."""
        while self.left and is_there(self.left[0].attempt.answer):
            self.left.popleft().let_go()
        return self.next - self.low < WINDOW

    def take(self) -> int:
        """Return the number of a new submit."""
        sequence = self.next
        self.next += 1
        self.unanswered.add(sequence)
        return sequence

    def settle(self, sequence: int) -> None:
        """Note that a submit has its answers, or that nobody wants them any more."""
        self.unanswered.discard(sequence)
        while self.low < self.next and self.low not in self.unanswered:
            self.low += 1


class SessionClient:
    """A client for a replicated state machine. It finds the leader, and ensures that each change is applied once.

    In an actor, create it with `SessionClient(self, targets)`. Outside an actor, pass an `AsyncClient` instead of
    `self`. `targets` is one replica, or a list of all replicas.

    The replicas use a session to recognize this client's retries. The client opens its session with its first change,
    and opens a new one if that session expires.

    If the leader refuses a request, the client raises that error at once. If no answer comes, the client retries for
    `give_up_s` seconds, and then raises one of these errors:

    - `OutcomeUnknown`, if the request was a change that may have been applied.
    - `Unavailable`, if the request has changed nothing, and `targets` has several replicas.
    - The error of the last attempt, such as `ConnectionLost`, in all other cases.

    The attribute `origin` is the id of the group of replicas, or None before the first answer. If it changes, the
    group's state was deleted, for example by `zactor down --delete-state`. Discard all indices and ids that you got
    before then.
    """

    origin: int | None = None
    # The highest index of this group that was seen. Only the machine's own client can read an index from an answer, so
    # the clients in `nodes/kv` and `nodes/files` raise this field. This class resets it for another group.
    _seen = 0
    _seen_before = 0  # the same of the former groups
    # Changes wait for these marks, oldest first. Only the newest mark holds a new change, so a closed mark that holds
    # changes stays until all earlier marks are closed. Invariant: the first mark is open.
    _marks: dict[Mark, None] | None = None
    _is_search_planned = False

    def __init__(self, door: Caller, targets: Ref[Any] | Sequence[Ref[Any]], give_up_s: TimeSpan = GIVE_UP_S) -> None:
        self._door = door
        self._route = Route(targets if isinstance(targets, Sequence) else (targets,))
        self._give_up_s = to_seconds(give_up_s)
        self._session: _Session | None = None
        self._gathering: _Submit | None = None
        self._opening = False
        self._heard_ns = 0

    @property
    def number(self) -> int:
        """The id of the client's session. This is 0 if no session is open, or if the session is known to have ended."""
        return 0 if self._session is None else self._session.number

    @property
    def silent_s(self) -> float:
        """The number of seconds since the leader last answered a request of this client's session.

        A session expires if it is idle for too long. The limit is the setting `lease` of the replicas. Call `renew`
        well before `silent_s` reaches this limit.
        """
        return (self._door.now_ns() - self._heard_ns) / 1e9

    def see_index(self, index: int = 0) -> int:
        """Note that an answer has shown the state after the command `index`. Return the highest such index so far.

        Pass the result to `query` as `at_least`, for the level `session`. Another group begins with 0 again.
        """
        self._seen = max(self._seen, index)
        return self._seen

    def follow(self, targets: Sequence[Ref[Any]]) -> None:
        """Send all further requests and retries to the given replicas. The session stays open."""
        self._route.follow(targets)

    def submit(self, body: bytes) -> Awaitable[bytes]:
        """Have the state machine apply the command `body` exactly once, and return the machine's answer.

        Always await the result. Otherwise the client does not retry the command, and it may be lost. Raises
        `OutcomeUnknown` if the command was sent and no answer came, and `Overloaded` if too many earlier commands are
        still unanswered.
        """
        change = _Change(self, body, self._marks)
        if self._marks:
            self._plan_searches()
        elif self._session is not None and self._session.make_room():
            change.join(self._gather(self._session, len(body)))
        return change

    def query(
        self, body: bytes, level: Level = "linearizable", *, at_least: int = 0, bound_s: TimeSpan = 0.0
    ) -> Awaitable[bytes]:
        """Send the query `body` to the state machine immediately, and return an awaitable for the answer.

        `level` says how fresh the answer must be: see `zactor.replication.Query`.
        """
        bound_ns = int(to_seconds(bound_s) * 1e9)
        message = Query(body=body, level=level, at_least=at_least, bound_ns=bound_ns, origin=self.origin or 0)
        return _Question(self, message, self._door, self._route)

    async def watch(self, body: bytes, *, at_least: int = 0, wait_s: TimeSpan = 10.0) -> bytes:
        """Wait for a change, and return the state machine's answer. Return b"" if nothing changes within `wait_s`.

        `body` tells the state machine which change to wait for.

        The answer may come from a replica that lags behind the leader. To limit the lag, set `at_least` to the index of
        a command. The replica then answers only after it has applied this command.

        If no replica can be reached, the client retries for `give_up_s` seconds (an argument of the constructor).
        Raises `OtherGroup` if the replicas' state was deleted meanwhile.
        """
        wait_s = to_seconds(wait_s)
        message = Watch(body=body, at_least=at_least, wait_ns=int(wait_s * 1e9), origin=self.origin or 0)
        is_first = self.origin is None
        route = self._route
        backoff = None
        failures = 0
        timeout_s = wait_s + WATCH_S
        while True:
            target = route.watched(self._door.now_ns())
            try:
                answer = await self._door.ask(target, message, timeout_s)
            except OtherGroup as error:
                self._meet(message.origin, error.origin)
                if not is_first:
                    raise OtherGroup(
                        "cannot keep watching for changes: the group of replicas was deleted and recreated; start a "
                        "new watch",
                        error.detail,
                    ) from None
                is_first = False
                message = replace(message, origin=error.origin)  # type: ignore[type-var]
            except RETRIED as error:
                route.avoid(target, self._door.now_ns())
                failures += 1
                if failures >= len(route):
                    backoff = backoff or self._leader_search.new_budget()
                    await backoff.pause(self._leader_search.end(error))
                    timeout_s = backoff.timeout_after_failure_s(error, timeout_s, wait_s + WATCH_S)
            else:
                if self.origin is None:
                    self.origin = message.origin
                return answer

    def _meet(self, named: int | None, origin: int) -> None:
        """Note that the group with this `origin` has answered a request, which had `named` an origin."""
        if self.origin is None:
            self.origin = origin
        elif self.origin == named != origin:  # else a later answer has told the news
            self.origin = origin
            self._session = None
            self._seen_before = max(self._seen_before, self._seen)
            self._seen = 0

    async def _ask_group(
        self, message: Query | OpenSession, target: Ref[Any] | None = None, first: Awaitable[Any] | None = None
    ) -> Any:
        """Ask as `ask` does. If another group runs than the message names, ask that group."""
        while True:
            try:
                answer = await self.ask(cast("Message[Any]", message), target, 0.0, first)
            except OtherGroup as error:
                self._meet(message.origin, error.origin)
                first = None
                if isinstance(message, Query) and self._seen_before:
                    # An index of a former group may lie beyond the log of the new group.
                    message = replace(message, at_least=min(message.at_least, self._seen))  # type: ignore[type-var]
                message = replace(message, origin=self.origin)  # type: ignore[type-var]
            else:
                if self.origin is None:
                    self.origin = message.origin
                return answer

    async def ask(
        self,
        message: Message[A],
        target: Ref[Any] | None = None,
        attempt_s: float = 0.0,
        first: Awaitable[A] | None = None,
        budget: RetryBudget | None = None,
        *,
        is_change: bool = False,
    ) -> A:
        """Send `message` to the leader, and retry until an answer comes. Use this only for idempotent requests.

        The other arguments are optional:

        - `target` is the replica to begin with.
        - `attempt_s` overrides the timeout of each attempt.
        - `first` lets you make the first attempt yourself, as in `first=self.ask(target, message)`. The client awaits
          that attempt, and retries if it fails.
        - `budget` is a `RetryBudget`, which limits the time for retries. By default, the client makes a new one.
        - `is_change` says that the request changes something. If the client gives up after an attempt that may have
          arrived, it then raises `OutcomeUnknown`.
        """
        return await self._leader_search.ask(message, target, attempt_s, first, budget, is_change=is_change)

    async def open(self) -> None:
        """Open the session now, rather than with the first change."""
        await self._opened()

    async def renew(self) -> bool:
        """Keep the session alive, if one is open.

        Return False if no session is open, or if the session has expired. An expired session has already lost its locks
        and other resources.
        """
        session = self._session
        if session is None:
            return False
        try:
            await self.ask(Renew(session=session.number))
        except SessionExpired:
            self._forget(session)
            return False
        self._heard_ns = self._door.now_ns()
        return True

    async def close(self) -> None:
        """End the session, and release its locks and other resources.

        If the leader cannot end the session now, the session expires by itself later. The setting `lease` of the
        replicas says how long that takes.
        """
        session = self._session
        self._session = None
        if session is not None:
            try:
                await self._door.ask(self._route.current, EndSession(session=session.number))
            except (*RETRIED, NoSpace):
                return

    async def _opened(self) -> _Session:
        """Return the session, and open it if necessary. Concurrent changes share one `OpenSession`."""
        while self._session is None:
            if self._opening:
                await self._door.sleep(TURN_S)
                continue
            self._opening = True
            try:
                # A retry may open a second session, which holds nothing and ends by its lease.
                self._session = _Session(await self._ask_group(OpenSession(origin=self.origin or 0)))
            finally:
                self._opening = False
            self._heard_ns = self._door.now_ns()
        return self._session

    def _gather(self, session: _Session, size: int) -> _Submit:
        """Return the submit for a change of that size, shared with others if there is room."""
        gathering = self._gathering
        if gathering is None or gathering.session is not session or not gathering.takes(size):
            gathering = _Submit(self._door, self._route, session)
            self._gathering = gathering
        return gathering

    def _answer_to(self, change: _Change, submit: _Submit | None) -> Generator[object, None, bytes]:
        """Repeat the submit of a change until an answer comes. `submit` is None while the change waits to be sent."""
        # Flat on purpose: a coroutine would cost another object for each change, and most need one attempt.
        budget: RetryBudget | None = None
        try:
            while True:
                submit = submit or (yield from self._submit_of(change).__await__())
                attempt = submit.attempt
                began_ns = self._door.now_ns()
                try:
                    answers = yield from attempt.answer.__await__()
                    self._heard_ns = self._door.now_ns()
                    if budget is None:
                        self._route.note_wait(began_ns, self._heard_ns)
                    else:
                        self._route.note_recovery()
                    return change.own(answers)
                except SessionExpired as error:
                    self._forget(submit.session)
                    submit.check_not_made(error)
                    change.cancel()  # the change was surely not made, so it may go into a new session
                except RETRIED as error:
                    if budget is None:
                        self._route.note_vain_wait(began_ns, self._door.now_ns())
                    budget = yield from submit.retry(attempt, error, self._leader_search, budget).__await__()
                    if submit.is_given_up:
                        change.cancel()  # no attempt has arrived, so the change may go into a new submit
                except Failure as error:
                    submit.check_not_made(error)
                    raise
                submit = None
        finally:
            change.cancel()

    async def _submit_of(self, change: _Change) -> _Submit:
        """Return the submit of a change. If it has none, wait until no mark holds it back, and the window has room."""
        search = self._leader_search
        await change.wait_for_marks(search)
        return change.submit or change.join(self._gather(await _with_room(self._opened, search), change.size))

    def _answer_to_query(
        self, query: Query, target: Ref[Any], first: Awaitable[bytes], recoveries: int
    ) -> Generator[object, None, bytes]:
        """Await a query's `first` attempt, which began at so many `recoveries` of the route, and repeat it."""
        began_ns = self._door.now_ns()
        try:
            answer = yield from first.__await__()
        except (OtherGroup, *RETRIED) as error:
            is_outdated = not isinstance(error, OtherGroup) and self._route.has_recovered_since(recoveries)
            self._route.note_vain_wait(began_ns, self._door.now_ns())
        else:
            if self.origin is None:
                self.origin = query.origin
            if query.level == "linearizable":  # a follower says nothing about the leader's pace
                self._route.note_wait(began_ns, self._door.now_ns())
            return answer
        # With `first`, `ask` awaits the failed attempt again, and learns where to go.
        insisting = self._ask_group(query) if is_outdated else self._ask_group(query, target, first)
        return (yield from insisting.__await__())  # type: ignore[no-any-return]

    def _begin_mark(self, mark: Mark) -> None:
        """Let a mark hold back each change that begins from now on."""
        self._marks = self._marks or OrderedDict()  # a `dict` would search for its first key after many deletions
        self._marks[mark] = None

    def _end_mark(self, mark: Mark) -> None:
        """Note that a mark is closed. Send the changes that wait for no other mark, unless the window is full."""
        assert self._marks, "the mark was open"
        if not mark.is_holding:
            del self._marks[mark]
        while self._marks and not (first := next(iter(self._marks))).is_open:
            del self._marks[first]
            for change in first.take_held():
                if change.release(first) and self._session is not None and self._session.make_room():
                    change.join(self._gather(self._session, change.size))

    def _plan_searches(self) -> None:
        """Let held changes be sent when the places are known, also if nobody awaits a change or a place."""
        if not self._is_search_planned:
            self._door.ask_soon(self._begin_searches)
            self._is_search_planned = True

    def _begin_searches(self) -> None:
        """At the end of a turn, look for the place of each mark for which a change waits."""
        self._is_search_planned = False
        marks = list(self._marks or ())
        while marks and not marks[-1].is_holding:
            marks.pop()
        for mark in marks:
            mark.begin_search()

    @property
    def _leader_search(self) -> _LeaderSearch:
        return _LeaderSearch(self._door, self._route, self._give_up_s)

    def _forget(self, session: _Session) -> None:
        if self._session is session:
            self._session = None


class _Attempt:
    """One sending of a submit, at the end of the turn. All changes of the submit await the same `answer`."""

    __slots__ = ("answer", "recoveries", "target")

    def __init__(self, submit: _Submit, timeout_s: float) -> None:
        self.target = submit.route.current
        self.recoveries = submit.route.recoveries
        self.answer: Awaitable[tuple[bytes, ...]] = submit.door.ask_soon(lambda: submit.make(self), timeout_s)


class _Submit:
    """Changes that travel together, under one sequence number."""

    __slots__ = (
        "_attempts",
        "_bodies",
        "_sequence",
        "_size",
        "_wanted",
        "attempt",
        "door",
        "is_closed",
        "may_be_done",
        "route",
        "session",
    )

    def __init__(self, door: Caller, route: Route, session: _Session) -> None:
        self.door = door
        self.route = route
        self.session = session
        self.is_closed = False  # no further change may join
        self.may_be_done = False  # an attempt may have reached the log
        self._sequence = session.take()  # the same in each attempt, so that the replicas recognise a repetition
        self._bodies: list[bytes] = []
        self._size = 0
        self._wanted = 0  # the count of changes that still wait for the answer
        self._attempts = 0
        self.attempt = _Attempt(self, route.first_attempt_s)

    @property
    def is_given_up(self) -> bool:
        """Whether the submit is never sent again. Its number has left the window then."""
        return self._sequence not in self.session.unanswered

    def takes(self, size: int) -> bool:
        """Return whether another change of `size` bytes can join this submit."""
        return not self.is_closed and len(self._bodies) < CHANGES_MAX and self._size + size <= GATHERED_SIZE

    def add(self, body: bytes) -> int:
        """Add a change, and return the place of its answer among the answers."""
        self._bodies.append(body)
        self._size += len(body)
        self._wanted += 1
        return len(self._bodies) - 1

    def make(self, attempt: _Attempt) -> tuple[Ref[Any], Submit] | None:
        """Return the target and the message of an attempt; None if all changes were cancelled."""
        self.is_closed = True
        if not self._wanted:
            return None
        session = self.session
        attempt.target = self.route.current  # anew: the route may have changed since the attempt was made
        return attempt.target, Submit(
            session=session.number,
            sequence=self._sequence,
            acknowledged_below=session.low,
            bodies=tuple(self._bodies),
        )

    async def retry(
        self, attempt: _Attempt, error: Failure, search: _LeaderSearch, budget: RetryBudget | None
    ) -> RetryBudget:
        """Go on after a failed `attempt`. Each change calls this with its own `budget`, which is None at first.

        Only the first call begins the next attempt. Return the budget, or raise when it is used up.

        A change that raises another failure than `OutcomeUnknown` must never be made. Each attempt carries all changes,
        so that change gives up the whole submit.
        """
        route = self.route
        self.may_be_done = self.may_be_done or _may_be_handled(error)
        is_outdated = budget is None and route.has_recovered_since(attempt.recoveries)
        budget = budget or search.new_budget()
        is_longer = not route.keeps_timeout(error)
        if not is_outdated:
            outcome = _unknown(error) if self._may_arrive(attempt) else None
            try:
                await search.failed(attempt.target, error, budget, outcome)
            except RETRIED:
                if not self._may_arrive(attempt):  # else the caller has ended the pause
                    self.session.settle(self._sequence)
                raise
        if self.attempt is attempt and not self.is_given_up:
            timeout_s = budget.timeout_on_link_s(route.attempt_s(self._attempts))
            if is_longer:
                self._attempts += 1
            usual_s = route.attempt_s(self._attempts)
            self.attempt = _Attempt(self, budget.timeout_after_failure_s(error, timeout_s, usual_s, self._size))
        return budget

    def _may_arrive(self, failed: _Attempt) -> bool:
        """Return whether an attempt may have reached the log, or another change has begun one after `failed`."""
        return self.may_be_done or self.attempt is not failed

    def check_not_made(self, error: Failure) -> None:
        """After a refused attempt: raise another failure if the changes were made all the same, or may have been."""
        if isinstance(error, TooLarge):
            if is_unsendable_text(str(error)):  # else the request was too large
                raise TooLarge(ANSWERS_TOO_LARGE) from error
        elif self.may_be_done and isinstance(error, SessionExpired):
            raise OutcomeUnknown(
                "the change may or may not have been applied, because the session was lost before the "
                f"answer came: {error}"
            ) from error
        elif self.may_be_done:  # an earlier attempt may have succeeded
            raise _unknown(error) from error

    def let_go(self) -> None:
        """Note that one of its changes is answered, or not wanted any more."""
        self._wanted -= 1
        if not self._wanted:
            self.is_closed = True
            self.session.settle(self._sequence)
            if not is_there(self.attempt.answer):
                forget(self.attempt.answer)


class _Change:
    """The awaitable that `submit` returns. Awaiting it repeats the submit until an answer comes."""

    __slots__ = ("_body", "_client", "_marks", "_place", "_submit")

    def __init__(self, client: SessionClient, body: bytes, marks: dict[Mark, None] | None) -> None:
        self._client = client
        self._body = body
        self._submit: _Submit | None = None
        self._place = 0
        self._marks = {next(reversed(marks)): None} if marks else None  # the marks that hold the change
        for mark in self._marks or ():
            mark.hold(self)

    @property
    def size(self) -> int:
        """The bytes of the change."""
        return len(self._body)

    @property
    def submit(self) -> _Submit | None:
        """The submit that has the change; None while the change waits, and after its end."""
        return self._submit

    def release(self, mark: Mark) -> bool:
        """Note that a mark holds this change back no more. Return whether that was the last such mark."""
        assert self._marks, "a mark holds only changes that wait for it"
        del self._marks[mark]
        return not self._marks

    def __del__(self) -> None:
        if self._submit is not None:
            # A finalizer may run at any point, so the window is changed only later, by `make_room`.
            self._submit.session.left.append(self._submit)

    def cancel(self) -> None:
        """Discard the answer. The change may be made all the same."""
        submit = self._submit
        self._submit = None
        for mark in self._marks or ():
            mark.forget(self)
        self._marks = None
        if submit is not None:
            submit.let_go()

    def join(self, submit: _Submit) -> _Submit:
        """Add the change to a submit, and return the submit."""
        self._submit = submit
        self._place = submit.add(self._body)
        return submit

    def __await__(self) -> Generator[object, None, bytes]:
        return self._client._answer_to(self, self._submit)

    async def wait_for_marks(self, search: _LeaderSearch) -> None:
        """Raises `Unavailable` or the like if no leader answers. The change was not sent then."""
        if self._marks:
            budget = search.new_budget()
            while self._marks and (marks := self._client._marks):
                try:
                    await next(iter(marks)).wait(budget)
                except RETRIED:
                    if self._marks:  # else the owner has closed the mark meanwhile, and the change may be on its way
                        raise

    def own(self, answers: tuple[bytes, ...]) -> bytes:
        """Return this change's answer among those of its submit."""
        if self._place >= len(answers):
            if not answers:  # a snapshot has left them out
                raise TooLarge(ANSWERS_TOO_LARGE)
            raise Corrupt(
                f"a batch of changes got only {len(answers)} answers, so change {self._place + 1} has no answer"
            )
        return answers[self._place]


async def _with_room(opened: Callable[[], Awaitable[_Session]], search: _LeaderSearch) -> _Session:
    """Wait for a session with room in its window. Raises `Overloaded` if the window stands still for too long."""
    window = None
    budget = search.new_budget()
    while not (session := await opened()).make_room():
        if (session.number, session.low) != window:
            window = session.number, session.low
            budget.progress()
        elif not budget.left_s:
            raise Overloaded(
                f"cannot send another change: too many are pending (the limit is {WINDOW}), and the oldest is "
                f"still unanswered after {search.give_up_s:g} s; await the result of each change"
            )
        await search.door.sleep(TURN_S)
    return session


class _Question:
    """The awaitable that `query` returns. Only a failed first attempt pays for a coroutine and a `RetryBudget`."""

    def __init__(self, client: SessionClient, message: Query, door: Caller, route: Route) -> None:
        self._client = client
        self._message = message
        self._target = route.current if message.level == "linearizable" else route.any()
        self._recoveries = route.recoveries
        self._first = door.ask(self._target, message, route.first_attempt_s)

    def __await__(self) -> Generator[object, None, bytes]:
        return self._client._answer_to_query(self._message, self._target, self._first, self._recoveries)


class LogPlace(NamedTuple):
    """A place in the log of the group with this `origin`, behind `applied` commands."""

    origin: int | None
    applied: int


class Mark:
    """Finds the place that the log has reached now. `body` is a query from whose answer `index_in` reads the index.

    The place is behind each change that was answered before, and before each change that this client begins later.
    A linearizable query alone would not do: a later change may overtake the query, or a repetition of it. So later
    changes wait until the place is known.

    Nobody repeats the query before somebody awaits the place, or a change waits for it. So all replicas are asked at
    once, and any one that reaches the leader is enough.

    Without a majority, the place is found only later, and changes of other clients may get ahead of the query. But all
    changes that were answered before the call are of earlier terms than a leader that has begun since. So the place is
    then the start of that leader's term.

    A mark holds changes back until it has its place, or is closed.
    """

    _is_closed = False

    def __init__(self, client: SessionClient, body: bytes, index_in: Callable[[bytes], int]) -> None:
        self._client = client
        self._query = Query(body=body, origin=client.origin or 0)
        self._index_in = index_in
        self._found: LogPlace | Failure | None = None
        self._is_asking = False
        self._held: dict[_Change, None] = {}
        door, route, _ = self._leader_search
        self._called_ns = door.now_ns()
        self._target = route.current
        self._first: Awaitable[bytes] | None = door.ask(self._target, self._query, route.first_attempt_s)
        self._others = [door.ask(each, self._query, MARK_S) for each in route.others]
        client._begin_mark(self)

    @property
    def _leader_search(self) -> _LeaderSearch:
        return self._client._leader_search

    @property
    def is_open(self) -> bool:
        """Whether the mark still looks for its place."""
        return not self._is_closed and self in (self._client._marks or ())

    @property
    def is_holding(self) -> bool:
        """Whether the mark holds a change back."""
        return bool(self._held)

    def hold(self, change: _Change) -> None:
        """Hold a change back, until this mark and all earlier marks are closed."""
        self._held[change] = None

    def take_held(self) -> list[_Change]:
        """Return the changes that the mark has held, in their order."""
        held = list(self._held)
        self._held = {}
        return held

    def begin_search(self) -> None:
        """Look for the place, unless somebody awaits the place or a change, and so looks already."""
        if not self._is_asking:
            self._drive(self._search())

    def _drive(self, search: Coroutine[Any, Any, None]) -> None:
        """Run a search up to its next wait, and go on by a callback, since no handler and no task awaits a search."""
        if not self.is_open:
            search.close()
            return
        try:
            waited = search.send(None)
        except StopIteration:
            return
        if hasattr(waited, "add_done_callback"):  # a future of a client
            waited.add_done_callback(lambda _future: self._drive(search))
        else:
            cast("Any", self._leader_search.door).then(waited, lambda _value, _error: self._drive(search))

    async def _search(self) -> None:
        self._is_asking = True
        try:
            with suppress(Exception):  # whoever awaits the place asks again, and gets the failure
                self._found = await self._ask(self._leader_search.new_budget())
                self.close()
        finally:
            self._is_asking = False

    def forget(self, change: _Change) -> None:
        """Drop a change that is not wanted any more."""
        del self._held[change]

    async def place(self) -> LogPlace:
        """Return the place. Raises the failures of a query; after one of `RETRIED`, the next call asks again."""
        await self.wait(self._leader_search.new_budget())
        if isinstance(self._found, Failure):
            raise self._found
        assert self._found is not None, "only the owner closes a mark"
        return self._found

    async def wait(self, budget: RetryBudget) -> None:
        """Wait until the mark is closed. Raises one of `RETRIED` when the budget is used up."""
        while self._is_asking and self.is_open:
            if not budget.left_s:
                raise Unavailable(
                    "the change was not sent, because no leader answers. This client has called `watch`, and delays "
                    "its changes until a leader confirms the start of the watch, so that the watch cannot miss them"
                )
            await self._leader_search.door.sleep(TURN_S)
        if not self.is_open:
            return
        self._is_asking = True
        try:
            self._found = await self._ask(budget)
        except RETRIED:
            raise
        except Failure as error:  # the owner is told, and the changes have attempts of their own
            self._found = error
        finally:
            self._is_asking = False
        self.close()

    def close(self) -> None:
        """Stop looking for the place. The changes that the mark holds go when all earlier marks are closed, too."""
        if not self.is_open:
            return
        for answer in (self._first, *self._others):
            forget(answer)
        self._is_closed = True
        self._client._end_mark(self)

    async def _ask(self, budget: RetryBudget) -> LogPlace:
        client = self._client
        first = self._first
        self._first = None  # a cancelled task cancels the answer that it awaits
        place = None if first is None else await self._place_in(first)
        for answer in self._others:
            if place is None and is_there(answer):
                place = await self._place_in(answer)
        if place is None:
            target = None if first is None else self._target
            place = await self._place_of(client.ask(self._query, target, 0.0, first, budget))
            return await self._moved_to_term_start(place, budget)
        return place

    async def _moved_to_term_start(self, late: LogPlace, budget: RetryBudget) -> LogPlace:
        """Return the start of the leader's term if that has begun since the call, and else the place `late`."""
        waited_ns = self._leader_search.door.now_ns() - self._called_ns
        question = FindTermStart(within_ns=int(waited_ns * (1 - RATE_ERROR)), origin=late.origin)
        try:
            applied = await self._client.ask(question, budget=budget)
        except OtherGroup:  # the leader of a group that has begun just now
            return late
        return late if applied is None else LogPlace(late.origin, min(applied, late.applied))

    async def _place_in(self, answer: Awaitable[bytes]) -> LogPlace | None:
        try:
            return await self._place_of(answer)
        except RETRIED:
            return None

    async def _place_of(self, answer: Awaitable[bytes]) -> LogPlace:
        named = self._query.origin
        try:
            place = LogPlace(named, self._index_in(await answer))
        except OtherGroup as error:
            place = LogPlace(error.origin, error.index)
        self._client._meet(named, place.origin or 0)
        return place


def _may_be_handled(error: Failure) -> bool:
    """Return whether a change may be in the log, although its attempt ended with `error`."""
    if isinstance(error, ConnectionLost):
        return error.sent
    return not isinstance(error, Overloaded | NotLeader) or isinstance(error, Deposed)


def _unknown(error: Failure) -> Failure:
    unknown = OutcomeUnknown(f"no answer came, and the last attempt failed with: {error}")
    unknown.__cause__ = error
    return unknown
