"""Sessions, by which a change happens exactly once, however often its client sends it (Raft thesis 6.3). Pure.

A leader may commit a change and crash before it answers. The client then sends the change to the next leader, and the
log may have the change twice. A table of answers in the leader's memory would have died with that leader. So the
answers are part of the replicated state: `Sessions` wraps the state machine, skips each repeated submit, and gives the
stored answers instead. An answer is dropped when the client has acknowledged it.

For the same reason, sessions open and end by records in the log. Only `under_way` is local to the leader: `check` uses
that set to keep most repetitions out of the log.

An *index* in this file counts commands. One entry of Raft or Paxos has many commands. `session_records.py` has the
stored forms.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from functools import partial
from hashlib import blake2b
from itertools import islice
from typing import TYPE_CHECKING, TypeAlias

import msgspec

from zactor.errors import Refused
from zactor.replication.guards.machine_guard import RENUMBER, BugListener, MachineGuard, Seal
from zactor.replication.log.parts import decoded
from zactor.replication.messages import WINDOW, OutOfWindow, SessionExpired, Submit
from zactor.replication.requests.session_records import (
    SKIPPED,
    Answers,
    Changed,
    Ended,
    Founded,
    Opened,
    Own,
    Record,
    Recovered,
    SealedRest,
    SessionPart,
    Skipped,
    decode_record,
    decode_sessions,
    encode_sessions,
)
from zactor.replication.statemachine import Entry, Numbering, Rewindable, StateMachine

if TYPE_CHECKING:
    from zactor.replication.guards.machine_watch import MachineWatch

LEADER_SESSION = 0
"""The session of the leader's own changes. It is never opened, and never ends."""

Answer: TypeAlias = Answers | bytes | int | Refused | None


class Standing(enum.Enum):
    """The state of a submit that has no answers yet."""

    NEW = "new"
    """The leader has to put the submit into the log."""
    UNDER_WAY = "in progress"
    """An earlier attempt is in the log, or about to be. Both attempts get the same answers."""


_MAKING: Answers = (b"it is being made",)
"""Stands for the answers of a submit that is gathered for the machine's next `apply`."""


class _Gathered(msgspec.Struct, frozen=True):
    """A record whose `count` changes wait for the machine's next `apply`. `place` is its position in the batch."""

    place: int
    session: _Session | None  # None for a change of the leader
    sequence: int
    count: int


class _Session:
    """The replicated side of a session: the answers that the client has not acknowledged, by sequence number."""

    __slots__ = ("acknowledged_below", "answers", "under_way")

    def __init__(self, acknowledged_below: int = 1) -> None:
        self.acknowledged_below = acknowledged_below
        self.answers: dict[int, Answers] = {}
        self.under_way: set[int] = set()

    def refuse_outside(self, sequence: int, acknowledged_below: int) -> None:
        """Raise `OutOfWindow` for a submit that was acknowledged, or is too far ahead."""
        low = max(self.acknowledged_below, acknowledged_below)
        if not low <= sequence < low + WINDOW:
            raise OutOfWindow(f"sequence number {sequence} is out of range: expected {low} to {low + WINDOW - 1}")

    def begins(self, sequence: int, acknowledged_below: int) -> bool:
        """Return whether a submit of the log is new. From now on the submit counts as made."""
        below = acknowledged_below if acknowledged_below < sequence else sequence
        if below > self.acknowledged_below:
            self.acknowledge(below)
        answers = self.answers
        if sequence in answers or not self.acknowledged_below <= sequence < self.acknowledged_below + WINDOW:
            return False
        answers[sequence] = _MAKING
        return True

    def keep(self, sequence: int, answers: Answers) -> None:
        """Keep the answers to changes. A later submit in the log may have acknowledged them already."""
        if sequence >= self.acknowledged_below:
            self.answers[sequence] = answers
        self.under_way.discard(sequence)

    def acknowledge(self, below: int) -> None:
        """Forget the answers that the client has."""
        # A faulty client may acknowledge any number, but no answer is kept beyond the window.
        for sequence in range(self.acknowledged_below, min(below, self.acknowledged_below + WINDOW)):
            self.answers.pop(sequence, None)
        self.acknowledged_below = max(self.acknowledged_below, below)


class Sessions:
    """A state machine whose changes happen exactly once. All calls of the `machine` pass its `guard`.

    `origin` is the origin of the group, or 0. `behind_ns` is that of the last `CommandBatch`; it is only shown.
    `jumped_for` is the last floor that the record of a jump has named (`lineage.py`). With a `watch`, commands go to
    the guard through that.
    """

    origin = 0
    behind_ns = 0
    jumped_for = 0
    watch: MachineWatch | None = None

    def __init__(self, machine: StateMachine, on_bug: BugListener | None = None) -> None:
        self.machine = machine
        self.guard = MachineGuard(machine, on_bug)
        self._sessions: dict[int, _Session] = {}

    def ids(self) -> tuple[int, ...]:
        """Return the ids of the open sessions, the oldest first."""
        return tuple(self._sessions)

    # --- before the log
    def check(self, submit: Submit) -> Answers | Standing:
        """Return the stored answers to a submit, or else its standing. A `NEW` submit is under way from now on.

        Raises `SessionExpired`, `OutOfWindow`.
        """
        session = self._session(submit.session)
        answer = session.answers.get(submit.sequence)
        if answer is not None:
            return answer
        if submit.sequence in session.under_way:
            return Standing.UNDER_WAY
        # The submit's own acknowledgement moves the window here, though answers are dropped only when it is applied.
        session.refuse_outside(submit.sequence, min(submit.acknowledged_below, submit.sequence))
        session.under_way.add(submit.sequence)
        return Standing.NEW

    def withdraw(self, session: int, sequence: int) -> None:
        """Withdraw a submit that did not get into the log, so that a repetition counts as new."""
        known = self._sessions.get(session)
        if known is not None:
            known.under_way.discard(sequence)

    def _session(self, session: int) -> _Session:
        known = self._sessions.get(session)
        if known is None:
            raise SessionExpired(f"session {session} has ended; open a new session")
        return known

    # --- from the log
    def apply(
        self, index: int, time_ns: int, records: Sequence[bytes], behind_ns: int | None = None
    ) -> tuple[list[Answer], int]:
        """Apply one batch of records. The first command gets `index`, and all commands get `time_ns`.

        Return an answer for each record, and the next free index. Consecutive changes reach the machine in one call.
        Raises `Corrupt` for a record that cannot be decoded, and `MachineBug`.
        """
        if behind_ns is not None:
            self.behind_ns = behind_ns
        answers: list[Answer] = [None] * len(records)
        gathered: list[_Gathered] = []
        entries: list[Entry] = []
        sessions = self._sessions
        for place, payload in enumerate(records):
            record: Record = decoded(decode_record, payload, "a record of the log cannot be read")
            if isinstance(record, Changed):
                number = record.session
                sequence = record.sequence
                bodies = record.bodies
                session = sessions.get(number)
                if session is not None and session.answers.get(sequence) is _MAKING:
                    self._make(gathered, entries, answers)  # a repetition within this batch needs the real answers
                if session is None or not session.begins(sequence, record.acknowledged_below):
                    answers[place] = self._known_answer(record)
                else:
                    gathered.append(_Gathered(place, session, sequence, len(bodies)))
                    entries += [Entry(at, time_ns, number, body) for at, body in enumerate(bodies, index)]
                index += len(bodies)
                continue
            if isinstance(record, Founded):
                self._take_origin(record.origin)
                continue
            if isinstance(record, Own):
                gathered.append(_Gathered(place, None, 0, 1))
                entries.append(Entry(index, time_ns, LEADER_SESSION, record.body))
            elif isinstance(record, Skipped | Recovered):
                index = self._jump(index, record, partial(self._make, gathered, entries, answers))
            else:
                self._make(gathered, entries, answers)
                answers[place] = self._open_or_end(index, record)
            index += 1
        self._make(gathered, entries, answers)
        return answers, index

    def _take_origin(self, origin: int) -> None:
        if self.origin:
            return  # several entries were in flight with this record
        self.origin = origin
        if isinstance(self.machine, Numbering):
            self.guard.take_origin(origin)

    def _known_answer(self, changed: Changed) -> Answers | Refused:
        """Return the stored answers to a repeated submit, or the refusal of a submit that is out of date."""
        try:
            session = self._session(changed.session)
            answers = session.answers.get(changed.sequence)
            if answers is None:
                session.refuse_outside(changed.sequence, session.acknowledged_below)
        except Refused as error:
            return error
        assert answers is not None, "what is in the window and has no answers is to be made"
        return answers

    def _make(self, gathered: list[_Gathered], entries: list[Entry], answers: list[Answer]) -> None:
        """Apply the gathered `entries` in one call, put the machine's answers into `answers`, and gather anew."""
        if not gathered:
            return
        if self.watch is None:
            made = self.guard.apply(entries)
        else:
            made = self.watch.apply(entries, (each.sequence for each in gathered for _ in range(each.count)))
        first = 0
        for record in gathered:
            if record.session is None:
                answers[record.place] = made[first]
            else:
                of_submit = tuple(made[first : first + record.count])
                answers[record.place] = of_submit
                record.session.keep(record.sequence, of_submit)
            first += record.count
        gathered.clear()
        entries.clear()

    def _open_or_end(self, index: int, record: Opened | Ended) -> int | None:
        if isinstance(record, Opened):
            number = self.origin + index
            self._sessions[number] = _Session()
            return number
        if self._sessions.pop(record.session, None) is not None:
            self.guard.end_session(record.session)
        return None

    # --- after a restore or a recovery
    def _jump(self, index: int, record: Skipped | Recovered, make_gathered: Callable[[], None]) -> int:
        """Let the count jump from `index`, and return the index of the record itself."""
        if isinstance(record, Skipped):
            self.jumped_for = max(self.jumped_for, record.floor)
            if record.is_rewind and isinstance(self.machine, Rewindable):
                make_gathered()
                self.guard.rewound(index + record.count)
            return index + record.count
        make_gathered()
        if record.always_jumps and index > record.floor:
            index += SKIPPED
        self.jumped_for = max(self.jumped_for, record.floor)
        index = self._renumber(record.sure, max(index, record.floor))
        self.guard.rewound(index)
        return index

    @property
    def renumbers(self) -> bool:
        """Whether the machine can replace the indices that it has given to clients, as `kv.store` can."""
        return hasattr(type(self.machine), RENUMBER)

    def _renumber(self, sure: int, first: int) -> int:
        """Let the machine replace the indices above `sure` by those from `first` on. Return the next free index."""
        answers = [
            answer for session in self._sessions.values() for some in session.answers.values() for answer in some
        ]
        following, renumbered = self.guard.renumber(sure, first, answers)
        remaining = iter(renumbered)
        for session in self._sessions.values():
            for sequence, some in session.answers.items():
                session.answers[sequence] = tuple(islice(remaining, len(some)))
        return following

    # --- snapshots
    def snapshot(self, seal: Seal | None = None, of_machine: Iterator[bytes] | None = None) -> Iterator[bytes]:
        """Return the sessions and the machine as of this call, in parts. Close the iterator to give the snapshot up.

        `of_machine` are the machine's parts, if the caller has read them since the last change. Raises `MachineBug`.
        """
        if of_machine is None:
            of_machine = self.guard.snapshot() if self.guard.freezes else iter(list(self.guard.snapshot()))
        held = [
            SessionPart(number, known.acknowledged_below, dict(known.answers))
            for number, known in self._sessions.items()
        ]
        rest = SealedRest(seal, self.behind_ns, self.jumped_for)
        parts = _joined(encode_sessions(self.origin, held, rest), of_machine)
        next(parts)  # a generator that has not begun would not run its `finally` when it is closed
        return parts

    def restore(self, parts: Iterable[bytes]) -> None:
        """Replace the state by a snapshot. Raises `Corrupt`, after which the machine must not be used."""
        sessions: dict[int, _Session] = {}
        remaining = iter(parts)
        self.origin, held, rest = decode_sessions(remaining)
        for part in held:
            session = sessions.setdefault(part.session, _Session(part.acknowledged_below))
            session.answers.update(part.answers)
        self.behind_ns = rest.behind_ns
        self.jumped_for = rest.jumped_for
        self.guard.restore(remaining, rest.seal, self.origin)
        self._sessions = sessions

    def digest(self) -> int:
        """Return 64 bits that are equal for equal states. Raises `MachineBug`."""
        held = [
            SessionPart(number, known.acknowledged_below, dict(sorted(known.answers.items())))
            for number, known in self._sessions.items()
        ]
        digest = blake2b(self.guard.digest().to_bytes(8, "big"), digest_size=8)
        for part in encode_sessions(self.origin, held, SealedRest()):
            digest.update(part)
        return int.from_bytes(digest.digest(), "big")


def _joined(own: Iterator[bytes], rest: Iterator[bytes]) -> Generator[bytes]:
    try:
        yield b""
        yield from own
        yield from rest
    finally:
        close = getattr(rest, "close", None)
        if close is not None:
            close()
