"""The requests of clients at the leader, from their arrival to their answer.

Changes wait here until `Service.propose` takes a batch of them. `settle` answers the changes that were applied, and
`refuse` answers the others. Each change that `take` has returned goes to exactly one of these two, or to `put_back`.

A session whose client has gone must end, or its locks are held for ever. If each replica decided that by its own clock,
their states would differ. So only the leader measures the silence, and ends the session by a record in the log. A new
leader does not know when clients last spoke, and gives each session a whole lease.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

import msgspec

from zactor.actor import Actor
from zactor.context import Later
from zactor.errors import Failure, Overloaded
from zactor.message import Message
from zactor.replication.guards.machine_guard import SCREEN
from zactor.replication.messages import EndSession, Renew, SessionExpired, Submit
from zactor.replication.requests.session_records import encode_change, encode_end, encode_open, encode_own
from zactor.replication.requests.sessions import Sessions, Standing

BATCH_SIZE = 1 << 20
"""The bytes of changes in a full batch. A batch is applied in one piece, and queries wait meanwhile."""

WAITING_SIZE_MAX = 64 << 20
"""Most bytes of changes that wait for the log. Beyond this limit, clients are told to retry."""

SESSIONS_MAX = 10_000


class Beat(Message[None]):
    """A timer message: check the leases of the sessions."""


class AnswerReceiver(Protocol):
    """The receiver of a change's answer, such as a `Later`."""

    def reply(self, value: Any, /) -> None:
        """Answer that the change is made."""
        ...

    def fail(self, error: Failure, /) -> None:
        """Answer with a failure."""
        ...


class CallbackAnswer:
    """An `AnswerReceiver` that gives both an answer and a failure to the function `tell`."""

    __slots__ = ("fail", "reply")

    def __init__(self, tell: Callable[[bytes | Failure], None]) -> None:
        self.reply: Callable[[Any], None] = tell
        self.fail: Callable[[Failure], None] = tell


class PendingChange(msgspec.Struct, eq=False):
    """A record with `count` changes, which waits to be committed.

    For a submit, `submit_id` is its session and sequence number, and `again` has the repetitions that came meanwhile.
    """

    record: bytes
    answer: AnswerReceiver
    submit_id: tuple[int, int] | None = None
    count: int = 1
    again: tuple[AnswerReceiver, ...] = ()


class RequestHandler:
    """Queues and answers the requests of clients, and watches the leases of their sessions."""

    def __init__(
        self, actor: Actor, sessions: Sessions, *, lease_ns: int, may_answers_change: Callable[[], bool] = lambda: False
    ) -> None:
        self.sessions = sessions
        self._screen: Callable[[bytes], bytes] | None = getattr(sessions.guard.machine, SCREEN, None)
        self._actor = actor
        self._lease_ns = lease_ns
        self._heard: dict[int, int] = {}  # the time of each session's last request
        self._beat_ns = actor.now_ns()
        self._waiting: list[PendingChange] = []
        self._waiting_size = 0
        self._under_way: dict[tuple[int, int], PendingChange] = {}
        self._may_answers_change = may_answers_change  # stored answers may get new revisions just after a restore

    def begin(self) -> None:
        """Begin to answer for the sessions: each gets a whole lease."""
        self._heard = dict.fromkeys(self.sessions.ids(), self._actor.now_ns())

    # --- requests
    def open_session(self) -> Later[int]:
        """Answer an `OpenSession`."""
        later = self._actor.later()
        if len(self._heard) >= SESSIONS_MAX:
            later.fail(Overloaded(f"there are {SESSIONS_MAX} sessions already; each ends after a silence"))
        else:
            self._enqueue(PendingChange(encode_open(), later))
        return later

    def renew(self, message: Renew) -> None:
        """Answer a `Renew`. Raises `SessionExpired`."""
        if message.session not in self._heard:
            raise SessionExpired(f"session {message.session} is unknown or has expired")
        self._heard[message.session] = self._actor.now_ns()

    def end_session(self, message: EndSession) -> Later[None]:
        """Answer an `EndSession`."""
        later: Later[None] = self._actor.later()
        if message.session in self._heard:
            self._end(message.session, later)
        else:
            later.reply(None)
        return later

    def _end(self, session: int, later: Later[None] | None) -> None:
        heard_ns = self._heard.pop(session)

        def tell(answer: bytes | Failure) -> None:
            if isinstance(answer, Failure):
                self._heard[session] = heard_ns  # the session lives on, until its lease ends it
                if later is not None:
                    later.fail(answer)
            elif later is not None:
                later.reply(None)

        self._enqueue(PendingChange(encode_end(session), CallbackAnswer(tell)))

    def submit(self, message: Submit) -> Later[tuple[bytes, ...]]:
        """Queue a new submit, or give a repeated submit the same answers. Raises `SessionExpired`, `OutOfWindow`."""
        session = message.session
        if session not in self._heard:
            raise SessionExpired(f"session {session} is unknown or has expired")
        self._heard[session] = self._actor.now_ns()
        submit_id = (session, message.sequence)
        standing = self.sessions.check(message)
        later: Later[tuple[bytes, ...]] = self._actor.later()
        if standing is Standing.NEW and self._waiting_size > WAITING_SIZE_MAX:
            self.sessions.withdraw(*submit_id)
            later.fail(Overloaded(f"{self._waiting_size} bytes of changes wait for the log"))
        elif standing is Standing.NEW:
            if self._screen is not None:
                bodies = tuple(map(self._screen, message.bodies))
                message = msgspec.structs.replace(message, bodies=bodies)  # type: ignore[type-var]
            change = PendingChange(encode_change(message), later, submit_id, len(message.bodies))
            self._under_way[submit_id] = change
            self._enqueue(change)
        elif standing is Standing.UNDER_WAY:
            self._under_way[submit_id].again += (later,)
        elif self._may_answers_change():  # a repetition in the log gets the answers that are stored by then
            self._enqueue(PendingChange(encode_change(message), later, count=len(message.bodies)))
        else:
            later.reply(standing)
        return later

    def propose(self, body: bytes, tell: Callable[[bytes | Failure], None]) -> None:
        """Queue a change of the leader itself. `tell` gets the machine's answer, or a failure."""
        self._enqueue(PendingChange(encode_own(body), CallbackAnswer(tell)))

    def _enqueue(self, change: PendingChange) -> None:
        self._waiting.append(change)
        self._waiting_size += len(change.record)

    # --- batches
    @property
    def waiting(self) -> int:
        """The number of changes that wait."""
        return len(self._waiting)

    def take(self) -> list[PendingChange]:
        """Remove and return as many of the waiting changes as fit into one batch."""
        if self._waiting_size <= BATCH_SIZE:
            taken = self._waiting
            self._waiting = []
            self._waiting_size = 0
            return taken
        size = 0
        count = 0
        for change in self._waiting:
            size += len(change.record)
            if size > BATCH_SIZE and count:
                break
            count += 1
        taken = self._waiting[:count]
        self._waiting = self._waiting[count:]
        self._waiting_size -= sum(len(change.record) for change in taken)
        return taken

    def put_back(self, changes: list[PendingChange]) -> None:
        """Put changes that could not be proposed back at the head of the queue."""
        self._waiting = changes + self._waiting
        self._waiting_size += sum(len(change.record) for change in changes)

    def settle(self, changes: Sequence[PendingChange], answers: Sequence[object]) -> None:
        """Give each applied change its answer."""
        for change, answer in zip(changes, answers, strict=True):
            if isinstance(answer, int):  # the id of a new session
                self._heard[answer] = self._actor.now_ns()
            self._answer(change, answer)

    def refuse(self, changes: Sequence[PendingChange], error: Failure) -> None:
        """Fail changes. If a client repeats one of them, the repetition counts as new."""
        for change in changes:
            if change.submit_id is not None:
                self.sessions.withdraw(*change.submit_id)
            self._answer(change, error)

    def _answer(self, change: PendingChange, answer: object) -> None:
        if change.submit_id is not None:
            del self._under_way[change.submit_id]
        for each in (change.answer, *change.again):
            if isinstance(answer, Failure):
                each.fail(answer)
            else:
                each.reply(answer)

    # --- leases
    @property
    def has_sessions(self) -> bool:
        """Whether there is a lease to watch."""
        return bool(self._heard)

    @property
    def _beat_every_ns(self) -> int:
        return max(self._lease_ns // 8, 1)

    def start_beating(self) -> None:
        """Set the first timer for `beat`."""
        self._beat_ns = self._actor.now_ns()
        self._actor.after(self._beat_every_ns / 1e9, Beat())

    def beat(self, *, ends: bool = True) -> None:
        """Set the next timer. At the leader (`ends`), also end the sessions that were silent for a lease.

        If this process was paused, the pause does not count as silence: renewals may lie unread in the mailbox.
        """
        actor = self._actor
        actor.after(self._beat_every_ns / 1e9, Beat())
        now_ns = actor.now_ns()
        late_ns = now_ns - self._beat_ns - self._beat_every_ns
        self._beat_ns = now_ns
        if not ends:
            return
        if late_ns > self._beat_every_ns:
            self._heard = {session: heard_ns + late_ns for session, heard_ns in self._heard.items()}
        silent = [session for session, heard_ns in self._heard.items() if now_ns - heard_ns >= self._lease_ns]
        for session in silent:
            actor.log.info("lease_ended", session=session, because="client_silent")
            self._end(session, None)
