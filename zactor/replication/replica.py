"""A replica: a state machine with its sessions, and the changes and answers that clients wait for. It does not order
the log.

Changes wait here until the consensus algorithm takes them, a batch at a time. When the batch is committed, or was not,
`settle` or `refuse` sends the answers. Sessions end after a silence by the own clock of the replica that answers for
them, which no other clock has a part in; that they have ended is a record of the log.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

import msgspec

from zactor.actor import Actor
from zactor.context import Later
from zactor.errors import Failure, Overloaded
from zactor.message import Message

from .messages import EndSession, Renew, SessionExpired, Submit
from .sessions import Sessions, Standing, encode_change, encode_end, encode_open, encode_own

BATCH_SIZE = 1 << 20
"""Bytes of changes after which a batch takes no more. A batch is applied at once, and delays queries."""

WAITING_SIZE_MAX = 64 << 20
"""Most bytes of changes that wait for the log. Beyond it, clients are told to retry."""

SESSIONS_MAX = 10_000


class Beat(Message[None]):
    """A timer message: check the leases of the sessions."""


class AnswerReceiver(Protocol):
    """The receiver of a change's answer; a `Later` is one."""

    def reply(self, value: Any, /) -> None:
        """Answer that it is done."""
        ...

    def fail(self, error: Failure, /) -> None:
        """Answer that it is not done, and will not be."""
        ...


class CallbackAnswer:
    """Answers by a call of a function, with the machine's answer, or the reason why nothing was changed."""

    __slots__ = ("fail", "reply")

    def __init__(self, tell: Callable[[bytes | Failure], None]) -> None:
        self.reply: Callable[[Any], None] = tell
        self.fail: Callable[[Failure], None] = tell


class PendingChange(msgspec.Struct, eq=False):
    """A record that waits for the log, with its number of changes. `again`: clients that repeated the same request."""

    record: bytes
    answer: AnswerReceiver
    key: tuple[int, int] | None = None
    count: int = 1
    again: tuple[AnswerReceiver, ...] = ()


class RequestHandler:
    """Answers the requests of clients. Call `begin` when this replica becomes the one that answers."""

    def __init__(self, actor: Actor, sessions: Sessions, *, lease_ns: int) -> None:
        self.sessions = sessions
        self._actor = actor
        self._lease_ns = lease_ns
        self._heard: dict[int, int] = {}  # when a session last said something
        self._beat_ns = actor.now_ns()
        self._waiting: list[PendingChange] = []
        self._waiting_size = 0
        self._under_way: dict[tuple[int, int], PendingChange] = {}

    def begin(self) -> None:
        """Begin to answer for the sessions: each gets a whole lease."""
        self._heard = dict.fromkeys(self.sessions.ids(), self._actor.now_ns())

    # --- what clients say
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
            raise SessionExpired(f"session {message.session} is not known, or over")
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
            if isinstance(answer, Failure):  # it goes on, and ends by its lease if nobody says more
                self._heard[session] = heard_ns
            if later is not None and isinstance(answer, Failure):
                later.fail(answer)
            elif later is not None:
                later.reply(None)

        self._enqueue(PendingChange(encode_end(session), CallbackAnswer(tell)))

    def submit(self, message: Submit) -> Later[tuple[bytes, ...]]:
        """Answer a `Submit`: at once if it was made before, else when it is made. Raises the errors of the message."""
        session = message.session
        if session not in self._heard:
            raise SessionExpired(f"session {session} is not known, or over")
        self._heard[session] = self._actor.now_ns()
        key = (session, message.sequence)
        standing = self.sessions.check(message)
        later: Later[tuple[bytes, ...]] = self._actor.later()
        if standing is Standing.NEW and self._waiting_size > WAITING_SIZE_MAX:
            self.sessions.withdraw(*key)
            later.fail(Overloaded(f"{self._waiting_size} bytes of changes wait for the log"))
        elif standing is Standing.NEW:
            change = self._under_way[key] = PendingChange(encode_change(message), later, key, len(message.bodies))
            self._enqueue(change)
        elif standing is Standing.UNDER_WAY:
            self._under_way[key].again += (later,)
        else:
            later.reply(standing)
        return later

    def propose(self, body: bytes, tell: Callable[[bytes | Failure], None]) -> None:
        """Propose a change of the actor itself. `tell` gets its answer, or the reason why there is none."""
        self._enqueue(PendingChange(encode_own(body), CallbackAnswer(tell)))

    def _enqueue(self, change: PendingChange) -> None:
        self._waiting.append(change)
        self._waiting_size += len(change.record)

    # --- for who orders the log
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
        size = count = 0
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
        """Put changes back that could not be proposed. They are the first to be taken again."""
        self._waiting = changes + self._waiting
        self._waiting_size += sum(len(change.record) for change in changes)

    def settle(self, changes: Sequence[PendingChange], answers: Sequence[Any]) -> None:
        """Answer changes that were made."""
        for change, answer in zip(changes, answers, strict=True):
            if answer.__class__ is int:  # a session has begun
                self._heard[answer] = self._actor.now_ns()
            self._answer(change, answer)

    def refuse(self, changes: Sequence[PendingChange], error: Failure) -> None:
        """Answer changes that were not made, as far as is known here, with an error."""
        for change in changes:
            if change.key is not None:
                self.sessions.withdraw(*change.key)
            self._answer(change, error)

    def _answer(self, change: PendingChange, answer: Any) -> None:
        if change.key is not None:
            del self._under_way[change.key]
        for each in (change.answer, *change.again):
            if isinstance(answer, Failure):
                each.fail(answer)
            else:
                each.reply(answer)

    # --- leases
    @property
    def _beat_every_ns(self) -> int:
        return max(self._lease_ns // 8, 1)

    def start_beating(self) -> None:
        """Tell the actor to `beat` from now on."""
        self._beat_ns = self._actor.now_ns()
        self._actor.after(self._beat_every_ns / 1e9, Beat())

    def beat(self, *, ends: bool = True) -> None:
        """End the sessions that were silent for a lease, if `ends`: if it is this replica that answers.

        What this actor slept through is nobody's silence.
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
