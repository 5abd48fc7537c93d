"""A client of a replicated state machine: its changes happen exactly once, however often they are sent.

It talks through a caller, which is whatever has an `ask` that is in flight as soon as it is called, a clock and a
pause: an actor's `self`, or a client of a running topology. So it needs no event loop of its own, and many changes are
in flight when many are asked for before the first is awaited. Those that are asked for at once travel as one: on them
lies the cost of one message and of one record in the log.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Generator, Sequence
from typing import Any, Protocol, TypeVar, cast

from zactor.backoff import Backoff
from zactor.errors import ActorFailed, ActorStopped, AskTimeout, ConnectionLost, Corrupt, Failure, Overloaded, Refused
from zactor.errors import OutcomeUnknown as OutcomeUnknown
from zactor.message import Message, Ref
from zactor.units import TimeSpan, to_seconds

from .messages import (
    CHANGES_MAX,
    WINDOW,
    Deposed,
    EndSession,
    Level,
    NoSpace,
    NotLeader,
    OpenSession,
    Query,
    Renew,
    SessionExpired,
    Submit,
    Unavailable,
    Watch,
)
from .route import Route

A = TypeVar("A")

GIVE_UP_S = 30.0
"""Seconds after which a request without an answer fails. A server that is restarted is back long before."""

WATCH_S = 1.0
"""Seconds that the answer to a watch may come after its time is up."""

PAUSE_S = 0.02
PAUSE_S_MAX = 0.5
"""The longest pause between attempts that fail at once, as they do when the server is known to be gone. Pauses
double."""

TURN_S = 0.002
"""Seconds between two checks by a coroutine that waits for another one of this client. A caller has nothing
for which two could wait."""

GATHERED_SIZE = 64 << 10
"""Bytes of changes that are sent together, unless a single one is larger."""

RETRIED = (ConnectionLost, AskTimeout, ActorFailed, ActorStopped, Overloaded, NotLeader, Unavailable)
"""Failures after which the same request is repeated: none of them is an answer."""


class Caller(Protocol):
    """The sender of a client's requests: an `Actor` is one, and an `AsyncClient`."""

    def ask(self, target: Ref[Any], message: Message[A], timeout_s: float = 5.0) -> Awaitable[A]:
        """Send at once; the answer or the failure is at the await."""

    def ask_soon(self, make: Callable[[], tuple[Ref[Any], Message[A]] | None], timeout_s: float = 5.0) -> Awaitable[A]:
        """Ask when what is ready now has run: then `make` says whom and what, or None. Several may await the answer."""

    def sleep(self, seconds: float) -> Awaitable[None]:
        """Wait."""

    def now_ns(self) -> int:
        """Nanoseconds of a clock that never goes back."""


def is_there(answer: Awaitable[Any]) -> bool:
    """Return whether the answer of a caller has come, so that awaiting it takes no time."""
    done = cast("Any", answer).done  # of a `Wait` it says so, of a future it is asked
    return bool(done() if callable(done) else done)


def forget(answer: Awaitable[Any] | None) -> None:
    """Discard an answer that nobody will await. A future or a change is cancelled; an actor's wait needs nothing."""
    cancel = getattr(answer, "cancel", None)
    if cancel is not None:
        cancel()


class RetryBudget:
    """Pauses between attempts, which get longer, until there was no progress for `give_up_s`."""

    def __init__(self, door: Caller, give_up_s: float = GIVE_UP_S, pause_s_max: float = PAUSE_S_MAX) -> None:
        self._door = door
        self._give_up_ns = int(give_up_s * 1e9)
        self._pauses_s = Backoff(PAUSE_S, pause_s_max)
        self.progress()

    def progress(self) -> None:
        """Note progress: the pauses begin again."""
        self._pause_s = self._pauses_s.first
        self._until_ns = self._door.now_ns() + self._give_up_ns

    @property
    def left_s(self) -> float:
        """Seconds until it ends."""
        return max(0.0, (self._until_ns - self._door.now_ns()) / 1e9)

    async def pause(self, error: Failure) -> None:
        """Wait before the next attempt. Raises `error`, which ended the last one, when the patience has ended."""
        if self.left_s <= self._pause_s:
            raise error
        await self._door.sleep(self._pause_s)
        self._pause_s = self._pauses_s.after(self._pause_s)


class _Session:
    """An open session, and its submits without an answer."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.next = 1
        self.low = 1  # of all unanswered, or `next`
        self.unanswered: set[int] = set()
        self.left: deque[_Submit] = deque()  # once for each of its changes that nobody will await

    def has_capacity(self) -> bool:
        """Return whether one more submit fits into the window. One that nobody awaits leaves it when its answer has
        come.
        """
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
    """One session with a state machine, opened when it is needed, and again after a loss.

    `targets`: that actor, or all replicas, of which the client finds the leader, and follows it. `submit`, `query`,
    `renew` and `close` fail with what the machine's host refuses, or when no answer came in `give_up_s` with the
    failure of the last attempt: `ConnectionLost` and its like, `Unavailable` when nobody leads, `OutcomeUnknown` for a
    change that was sent.
    """

    def __init__(self, door: Caller, targets: Ref[Any] | Sequence[Ref[Any]], give_up_s: TimeSpan = GIVE_UP_S) -> None:
        self._door = door  # recorded checkpoints have this name
        self._route = Route(targets if isinstance(targets, Sequence) else (targets,))
        self._give_up_s = to_seconds(give_up_s)
        self._session: _Session | None = None
        self._gathering: _Submit | None = None
        self._opening = False
        self._heard_ns = 0

    @property
    def number(self) -> int:
        """The id of the open session; 0 when there is none, or when it is known to be over."""
        return 0 if self._session is None else self._session.number

    @property
    def silent_s(self) -> float:
        """Seconds since the host last answered in this session, which is how long it has surely lived since."""
        return (self._door.now_ns() - self._heard_ns) / 1e9

    def follow(self, targets: Sequence[Ref[Any]]) -> None:
        """Use these replicas from now on, also for retries of requests in flight. The session stays open."""
        self._route.follow(targets)

    def submit(self, body: bytes) -> Awaitable[bytes]:
        """Make a change, exactly once. If a session is open, it is sent together with other changes that begin now.

        Await it: a dropped one is sent only once, and its outcome is unknown. Raises `OutcomeUnknown` when the session
        was lost after it was sent, and no answer came; and `Overloaded` when too many others have none.
        """
        return _Change(self, body)

    def query(
        self, body: bytes, level: Level = "linearizable", *, at_least: int = 0, bound_s: TimeSpan = 0.0
    ) -> Awaitable[bytes]:
        """Ask a query. It is in progress when this returns. See `Query` for the levels."""
        message = Query(body=body, level=level, at_least=at_least, bound_ns=int(to_seconds(bound_s) * 1e9))
        return _Question(self, message)

    async def watch(self, body: bytes, *, at_least: int = 0, wait_s: TimeSpan = 10.0) -> bytes:
        """Ask any replica for changes. Return b"" when there are none within `wait_s`, or that replica knows of none.

        It fails only when each replica has failed. The patience begins then, since one attempt may take all of it.
        """
        wait_s = to_seconds(wait_s)
        message = Watch(body=body, at_least=at_least, wait_ns=int(wait_s * 1e9))
        route = self._route
        backoff = None
        failures = 0
        while True:
            target = route.watched(self._door.now_ns())
            try:
                return await self._door.ask(target, message, wait_s + WATCH_S)
            except RETRIED as error:
                route.avoid(target, self._door.now_ns())
                failures += 1
                if failures >= len(route):
                    backoff = backoff or self._new_backoff()
                    await backoff.pause(self._end(error))

    async def ask(
        self,
        message: Message[A],
        target: Ref[Any] | None = None,
        attempt_s: float = 0.0,
        first: Awaitable[A] | None = None,
    ) -> A:
        """Ask whoever leads, or `target` first, and again when no answer comes: for what may be done twice.

        `attempt_s`: how long an attempt may take, if that is known. `first`: the first one, which is in progress.
        """
        backoff = self._new_backoff()
        number = 0
        while True:
            target = target or self._route.current
            try:
                answer = first or self._door.ask(target, message, attempt_s or self._route.attempt_s(number))
                first = None
                return await answer
            except RETRIED as error:
                await self._failed(target, error, backoff)
            target = None
            number = number + 1

    async def open(self) -> None:
        """Open the session now, rather than with the first change."""
        await self._opened()

    async def renew(self) -> bool:
        """Renew the session, if there is one. Return False when it was lost, with all that it held."""
        session = self._session
        if session is None:
            return False
        try:
            await self.ask(Renew(session=session.number))
        except SessionExpired:
            self._forget(session)
            return False
        self._heard()
        return True

    async def close(self) -> None:
        """End the session, and free what it held. A host that is unreachable or full ends it after its lease."""
        session = self._session
        self._session = None
        if session is not None:
            try:
                await self._door.ask(self._route.current, EndSession(session=session.number))
            except (*RETRIED, NoSpace):
                return

    async def _opened(self) -> _Session:
        """Return the session. If several changes need one at once, the first opens it."""
        while self._session is None:
            if self._opening:
                await self._door.sleep(TURN_S)
                continue
            self._opening = True
            try:
                # One whose answer is lost holds nothing, and ends by itself.
                self._session = _Session(await self.ask(OpenSession()))
            finally:
                self._opening = False
            self._heard()
        return self._session

    def _gather(self, session: _Session, size: int) -> _Submit:
        """Return the submit for a change of that size, shared with others if there is room."""
        gathering = self._gathering
        if gathering is None or gathering.session is not session or not gathering.takes(size):
            gathering = self._gathering = _Submit(self._door, self._route, session)
        return gathering

    def _new_backoff(self) -> RetryBudget:
        return RetryBudget(self._door, self._give_up_s, self._route.pause_s_max)

    async def _failed(
        self, target: Ref[Any], error: Failure, backoff: RetryBudget, outcome: Failure | None = None
    ) -> None:
        """An attempt failed: find out where the next one goes, and wait unless it is known to be the right place.

        Raises `outcome` at the end of all patience; without one the error, or of several replicas `Unavailable`.
        """
        if not self._route.failed(target, error):
            await backoff.pause(outcome or self._end(error))

    def _end(self, error: Failure) -> Failure:
        if not self._route.is_of_many or isinstance(error, Unavailable):
            return error
        end = Unavailable(f"no replica answers for all of them; the last said: {type(error).__name__}: {error}")
        end.__cause__ = error
        return end

    def _heard(self) -> None:
        self._heard_ns = self._door.now_ns()

    def _forget(self, session: _Session) -> None:
        if self._session is session:
            self._session = None


class _Attempt:
    """One sending of a submit. `answer` may be awaited by all its changes; it is in progress when the turn ends."""

    __slots__ = ("answer", "target")

    def __init__(self, submit: _Submit, timeout_s: float) -> None:
        self.target = submit.route.current
        self.answer: Awaitable[tuple[bytes, ...]] = submit.door.ask_soon(lambda: submit.make(self), timeout_s)


class _Submit:
    """Changes that are sent together, with one number of their session for as long as that lives."""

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
        self.is_closed = self.may_be_done = False
        self._sequence = session.take()
        self._bodies: list[bytes] = []
        self._size = self._wanted = self._attempts = 0
        self.attempt = _Attempt(self, route.first_attempt_s)

    def takes(self, size: int) -> bool:
        """Return whether one more change of that size can be sent with it."""
        return not self.is_closed and len(self._bodies) < CHANGES_MAX and self._size + size <= GATHERED_SIZE

    def add(self, body: bytes) -> int:
        """Add a change. Return its place."""
        self._bodies.append(body)
        self._size += len(body)
        self._wanted += 1
        return len(self._bodies) - 1

    def make(self, attempt: _Attempt) -> tuple[Ref[Any], Submit] | None:
        """Make the request at the end of the turn: the target and the message."""
        self.is_closed = True
        if not self._wanted:
            return None
        session = self.session
        attempt.target = self.route.current
        return attempt.target, Submit(
            session=session.number,
            sequence=self._sequence,
            acknowledged_below=session.low,
            bodies=tuple(self._bodies),
        )

    def failed(self, error: Failure) -> Failure | None:
        """Note that an attempt failed. Return the final error if it was the last: the change may have been made."""
        self.may_be_done = self.may_be_done or _may_be_handled(error)
        return _unknown(error) if self.may_be_done else None

    def again(self, attempt: _Attempt) -> None:
        """Send it once more, unless another of its changes has done so since that attempt."""
        if self.attempt is attempt:
            self._attempts += 1
            self.attempt = _Attempt(self, self.route.attempt_s(self._attempts))

    def let_go(self) -> None:
        """Note that one of its changes is answered, or not wanted any more."""
        self._wanted -= 1
        if not self._wanted:
            self.is_closed = True
            self.session.settle(self._sequence)
            if not is_there(self.attempt.answer):
                forget(self.attempt.answer)


class _Change:
    """A change in progress."""

    __slots__ = ("_body", "_client", "_place", "_submit")

    def __init__(self, client: SessionClient, body: bytes) -> None:
        self._client = client
        self._body = body
        self._submit: _Submit | None = None
        self._place = 0
        if client._session is not None and client._session.has_capacity():
            self._join(client._session)

    def __del__(self) -> None:
        if self._submit is not None:
            self._submit.session.left.append(self._submit)

    def cancel(self) -> None:
        """Discard the answer. The change may be made all the same."""
        self._let_go()

    def _join(self, session: _Session) -> _Submit:
        self._submit = submit = self._client._gather(session, len(self._body))
        self._place = submit.add(self._body)
        return submit

    def __await__(self) -> Generator[Any, None, bytes]:
        # Not by a coroutine: that would be one more object for each change, and most end at their first attempt.
        client = self._client
        backoff: RetryBudget | None = None
        try:
            while True:
                submit = self._submit or self._join((yield from self._session().__await__()))
                attempt = submit.attempt
                try:
                    answers = yield from attempt.answer.__await__()
                    client._heard()
                    return self._own(answers)
                except SessionExpired as error:
                    client._forget(submit.session)
                    if submit.may_be_done:
                        raise OutcomeUnknown(f"the session was lost before the answer came: {error}") from error
                    self._let_go()
                except RETRIED as error:
                    outcome = submit.failed(error)
                    backoff = backoff or client._new_backoff()
                    yield from client._failed(attempt.target, error, backoff, outcome).__await__()
                    submit.again(attempt)
                except Refused as error:
                    if submit.may_be_done:  # it was refused now; an earlier attempt was perhaps not
                        raise _unknown(error) from error
                    raise
        finally:
            self._let_go()

    def _own(self, answers: tuple[bytes, ...]) -> bytes:
        if self._place >= len(answers):
            raise Corrupt(f"{len(answers)} answers came, to change {self._place + 1} of a submit none")
        return answers[self._place]

    async def _session(self) -> _Session:
        """A session with room in its window. Raises `Overloaded` when that has not moved for too long."""
        client = self._client
        first = (0, 0)
        backoff = client._new_backoff()
        while not (session := await client._opened()).has_capacity():
            if (session.number, session.low) != first:
                first = session.number, session.low
                backoff.progress()
            elif not backoff.left_s:
                raise Overloaded(
                    f"{WINDOW} changes of this session were begun after one that has no answer yet, and none came in "
                    f"{client._give_up_s:g} s: await each change that is begun"
                )
            await client._door.sleep(TURN_S)
        return session

    def _let_go(self) -> None:
        submit = self._submit
        self._submit = None
        if submit is not None:
            submit.let_go()


class _Question:
    """A query in progress."""

    def __init__(self, client: SessionClient, message: Query) -> None:
        self._client = client
        self._message = message
        route = client._route
        self._target = route.current if message.level == "linearizable" else route.any()
        self._first = client._door.ask(self._target, message, route.first_attempt_s)

    def __await__(self) -> Generator[Any, None, bytes]:
        try:
            return (yield from self._first.__await__())
        except RETRIED:
            # It fails once more where it is told what comes next.
            insisting = self._client.ask(self._message, self._target, 0.0, self._first)
        return (yield from insisting.__await__())


def _may_be_handled(error: Failure) -> bool:
    if isinstance(error, ConnectionLost):
        return error.sent
    return not isinstance(error, Overloaded | NotLeader) or isinstance(error, Deposed)


def _unknown(error: Failure) -> Failure:
    unknown = OutcomeUnknown(f"no answer came, and the last attempt failed with: {error}")
    unknown.__cause__ = error
    return unknown
