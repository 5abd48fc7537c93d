"""The guard around a user's state machine: it calls each method, checks the result, and names a bug. Pure.

A method that changes the state (`apply`, `end_session`, `rewound`, `restore`) may fail halfway. The machine then
*halts*: the guard calls none of its methods again. To skip the entry would make the replicas differ, and a restart
would only meet the same entry. A bug in any other method has changed nothing, and fails only the caller.

`bug_log.py` tells operators about both.
"""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol, TypeAlias, cast

import msgspec

from zactor.errors import Corrupt, Refused, UserError, is_own_file
from zactor.replication.messages import MachineFailed, Unavailable
from zactor.replication.statemachine import (
    Adapter,
    Entry,
    Numbering,
    Rewindable,
    StateMachine,
    Timed,
    WatchAnswer,
    Watched,
)
from zactor.storage.journal import RECORD_SIZE_MAX
from zactor.values.secrets.secret import Secret

METHODS = ("apply", "end_session", "query", "events", "snapshot", "restore", "digest", "watch", "unwatch", "rewound")

RENUMBER = "_renumber_after_recovery"
"""The method of a machine that can replace the indices that it has given to clients. Only `kv.store` has it."""

SCREEN = "_screen_for_log"
"""The method of a machine that can replace a change before it enters the log: `kv.store` and an `Adapter`."""

BUGS = (Exception, SystemExit)
"""The exceptions that are bugs of a machine. Libraries such as argparse raise `SystemExit`."""

PART_SIZE_MAX = RECORD_SIZE_MAX - 1
"""The largest part of a snapshot. Its record has one more byte."""

ERROR_LENGTH_MAX = 300
"""Characters of an exception's text in a status."""

_BYTES = (bytes, bytearray, memoryview)
_ONLY_BYTES = {bytes}
_DIGESTS = 1 << 64
_LARGEST_PRIME = _DIGESTS - 59


class MachineBug(Exception):
    """A `method` of a state machine has raised, or has returned the wrong thing. `trace` has the traceback, if any."""

    way_on = ""
    """The way back to the former code, if this code must not take the log over."""

    def __init__(self, machine: object, method: str, finding: str, trace: str = "") -> None:
        super().__init__(f"{class_of_machine(machine).__name__}.{method} {finding}")
        self.method = method
        self.trace = trace


class UnfitCode(UserError):
    """The code of a typed machine cannot act as the version that its group runs. The text has the fix."""


class Seal(msgspec.Struct, frozen=True, array_like=True):
    """The digest and the fingerprint of a state in a snapshot, with the mark of the `code` that computed them."""

    code: int
    digest: int
    fingerprint: int | None = None

    def is_of_same_state(self, other: Seal) -> bool:
        """Return whether the digests or the attributes are equal. A digest may be unstable, or of other code."""
        return self.digest == other.digest or (self.fingerprint is not None and self.fingerprint == other.fingerprint)


BugListener: TypeAlias = Callable[[MachineBug, bool], None]
"""Gets each bug of a machine, and whether that bug has halted the machine."""


class _FullMachine(StateMachine, Timed, Watched, Numbering, Rewindable, Protocol):
    """A machine with all optional methods. The caller of the guard checks that the machine has the one it needs."""


class _WrongResult(Exception):
    """A method has returned the wrong thing. The text follows the name of the method."""


def class_of_machine(machine: object) -> type:
    """Return the class that a user has written: that of a state machine, or the one that an adapter runs."""
    return machine.kind if isinstance(machine, Adapter) else type(machine)


def async_methods(kind: object) -> str:
    """Return the refusal of a machine's class that has an `async` method, or ""."""
    for name in METHODS:
        method = getattr(kind, name, None)
        if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
            title = getattr(kind, "__name__", kind)
            return f"{title}.{name} is async, and a state machine must not wait for anything; write it with plain `def`"
    return ""


class MachineGuard:
    """Calls the methods of one machine.

    `halt` is the bug after which the state may be half changed. `bugs` has, by method, the bugs that no caller is told
    of, each until that method succeeds again. Only the guard writes both. `distrust` says why a whole state
    may be wrong: the machine still applies entries, but answers nobody.

    The machine is a user's code, so its annotations prove nothing: the guard checks each result.
    """

    def __init__(self, machine: StateMachine, on_bug: BugListener | None = None) -> None:
        self.machine = cast("_FullMachine", machine)
        self.halt: MachineBug | None = None
        self.distrust = ""
        self.unproven = ""
        """Why new code may have made a wrong state, which no snapshot may then keep (`witness.py`)."""
        self.is_outvoted = False
        """A majority has another state. Like a halt, that keeps the member from leading."""
        self.bugs: dict[str, MachineBug] = {}
        self._on_bug = on_bug
        self._check_restored: Callable[[Seal | None], None] | None = None

    def check_restores_by(self, check: Callable[[Seal | None], None]) -> None:
        """Call `check` after each later `restore`, with the snapshot's seal."""
        self._check_restored = check

    # --- methods that change the state
    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        """Return an answer for each entry. Raises `MachineBug`, and halts."""
        count = len(entries)
        try:
            answers = self.machine.apply(entries)
            if answers.__class__ is list and len(answers) == count and {*map(type, answers)} == _ONLY_BYTES:
                return answers
            return _answers_to(entries, answers)
        except BUGS as error:
            raise self.halt_for(self._bug("apply", error)) from error

    def end_session(self, session: int) -> None:
        """Tell the machine that a session has ended. Raises `MachineBug`, and halts."""
        self._change("end_session", lambda: self.machine.end_session(session))

    def take_origin(self, origin: int) -> None:
        """Tell a machine that is `Numbering` the origin of its group. Raises `MachineBug`, and halts."""
        self._change("take_origin", lambda: self.machine.take_origin(origin))

    def rewound(self, index: int) -> None:
        """Tell a machine that is `Rewindable` of a rollback. Raises `MachineBug`, and halts."""
        self._change("rewound", lambda: self.machine.rewound(index))

    def _change(self, method: str, call: Callable[[], object]) -> None:
        try:
            _finish(call())
        except BUGS as error:
            raise self.halt_for(self._bug(method, error)) from error

    def renumber(self, sure: int, first: int, answers: list[bytes]) -> tuple[int, list[bytes]]:
        """Call the machine for a record `Recovered`. Raises `MachineBug`, and halts."""
        try:
            renumbered: tuple[int, list[bytes]] = getattr(self.machine, RENUMBER)(sure, first, answers)
        except BUGS as error:
            raise self.halt_for(self._bug("rewound", error)) from error
        return renumbered

    def restore(self, parts: Iterable[bytes], seal: Seal | None, origin: int = 0) -> None:
        """Replace the state. Raises `Corrupt`. A bug halts the machine, and is raised only without an `on_bug`."""
        try:
            _finish(self.machine.restore(iter(parts)))  # type: ignore[func-returns-value]
            if origin and isinstance(self.machine, Numbering):
                self.machine.take_origin(origin)
        except Corrupt:
            raise
        except BUGS as error:
            bug = self.halt_for(self._bug("restore", error))
            if self._on_bug is None:
                raise bug from error
            return
        if self._check_restored is not None:
            self._check_restored(seal)

    def halt_in_restore(self, error: Exception) -> None:
        """Halt, since a snapshot has replaced the log, and `error` has kept it from replacing the state."""
        self.halt_for(self._bug("restore", error))

    def halt_for(self, bug: MachineBug) -> MachineBug:
        """Call no method of the machine any more. Return `bug`."""
        self.halt = bug
        self._report(bug)
        return bug

    # --- methods that have a caller
    def query(self, body: bytes) -> bytes:
        """Answer a query. Raises the machine's refusals, `MachineFailed`, and `Unavailable`."""
        if self.halt is not None or self.distrust:
            raise self.unavailable()
        try:
            answer = self.machine.query(body)
            return answer if answer.__class__ is bytes else _bytes_of(answer, "returned")
        except Refused:
            raise
        except BUGS as error:
            raise self._failure("query", error) from error

    def watch(self, token: int, body: bytes) -> bytes | None:
        """Answer a watch now, or return None. Raises as `query` does."""
        if self.halt is not None or self.distrust:
            raise self.unavailable()
        try:
            answer = self.machine.watch(token, body)
            return None if answer is None else _bytes_of(answer, "returned")
        except Refused:
            raise
        except BUGS as error:
            raise self._failure("watch", error) from error

    def unavailable(self) -> Unavailable:
        """Return the error that sends a reader on to another peer, after a halt or during a `distrust`."""
        if self.halt is None:
            return Unavailable(f"this peer answers no clients: {self.distrust}")
        return Unavailable(f"the state machine has halted here: {self.halt}")

    def _failure(self, method: str, error: BaseException) -> MachineFailed:
        bug = self._bug(method, error)
        self._report(bug)
        return MachineFailed(str(bug), bug.trace)

    # --- methods that only the member calls
    def events(self) -> list[object]:
        """Return the machine's events; none after a bug."""
        if self.halt is not None:
            return []
        try:
            events = self.machine.events()
            if events.__class__ is not list or events:
                events = [_checked_event(event) for event in _items_of(events, "a list of events")]
        except BUGS as error:
            self._note(self._bug("events", error))
            return []
        if self.bugs:
            self.bugs.pop("events", None)
        return events

    def note_stray_answer(self) -> None:
        """Report that `events` has answered a watch for which nobody waits."""
        finding = "answered a watch that has ended; forget a watch when it is answered, in unwatch and in restore"
        self._report(MachineBug(self.machine, "events", finding))

    def unwatch(self, token: int) -> None:
        """Let the machine forget a watch."""
        if self.halt is not None:
            return
        try:
            _finish(self.machine.unwatch(token))  # type: ignore[func-returns-value]
        except BUGS as error:
            self._note(self._bug("unwatch", error))
        else:
            self.bugs.pop("unwatch", None)

    @property
    def due_ns(self) -> int:
        """The time of the machine's next expiry; 0 if there is none, or after a bug."""
        if self.halt is not None:
            return 0
        try:
            due_ns = self.machine.due_ns
            if due_ns.__class__ is not int:
                due_ns = _time_of(due_ns)
        except BUGS as error:
            self._note(self._bug("due_ns", error))
            return 0
        if self.bugs:
            self.bugs.pop("due_ns", None)
        return due_ns

    def digest(self, part: int | None = None) -> int:
        """Return the digest of the machine, or of a `part` of an `Adapter`, in 64 bits. Raises `MachineBug`."""
        with self._noting("digest"):
            digest: object = self.machine.digest() if part is None else cast("Adapter", self.machine).digest_of(part)
            if not isinstance(digest, int):
                raise _wrong("returned", digest, "an int")
        self.bugs.pop("digest", None)
        return digest if 0 <= digest < _DIGESTS else digest % _LARGEST_PRIME

    @property
    def freezes(self) -> bool:
        """Whether `snapshot` is marked by `frozen_snapshot`. A generator cannot freeze anything at its call."""
        method = self.machine.snapshot
        return getattr(method, "is_frozen_snapshot", False) and not inspect.isgeneratorfunction(method)

    def snapshot(self) -> Generator[bytes]:
        """Call `snapshot`, and return its parts. Unless the machine `freezes`, read all before the next change.

        The call and the iterator raise `MachineBug`. Close the iterator to give the snapshot up.
        """
        with self._noting("snapshot"):
            result: object = self.machine.snapshot()
            source = iter([result] if isinstance(result, _BYTES) else _items_of(result, "parts that are bytes"))
        parts = self._checked_parts(source)
        next(parts)  # a generator that has not begun would not run its `finally` when it is closed
        return parts

    def _checked_parts(self, source: Iterator[object]) -> Generator[bytes]:
        with self._noting("snapshot"):
            try:
                yield b""
                for each in source:
                    part = _bytes_of(each, "gave the part")
                    if len(part) > PART_SIZE_MAX:
                        raise _WrongResult(f"gave a part of {len(part)} bytes; cut it into parts below 16 MiB")
                    yield part
            finally:
                close = getattr(source, "close", None)
                if close is not None:
                    close()
        self.bugs.pop("snapshot", None)

    # --- naming a bug
    @contextmanager
    def _noting(self, method: str) -> Iterator[None]:
        try:
            yield
        except BUGS as error:
            raise self._note(self._bug(method, error)) from error

    def _note(self, bug: MachineBug) -> MachineBug:
        self.bugs[bug.method] = bug
        self._report(bug)
        return bug

    def _report(self, bug: MachineBug) -> None:
        if self._on_bug is not None:
            self._on_bug(bug, bug is self.halt)

    def _bug(self, method: str, error: BaseException) -> MachineBug:
        if isinstance(error, _WrongResult):
            return MachineBug(self.machine, method, str(error))
        if isinstance(error, UnfitCode):
            return MachineBug(self.machine, method, f"is refused: {error}")
        text = Secret.masked(traceback.format_exception_only(error)[-1].strip())[:ERROR_LENGTH_MAX]
        trace = Secret.masked("".join(traceback.format_exception(error)))
        frames = [each for each in traceback.extract_tb(error.__traceback__) if not is_own_file(each.filename)]
        if frames and method == "apply":  # the outermost is the user's, also if a library has raised
            own = [each for each in frames if each.filename == frames[0].filename][-1]
            text += f" (in {own.name} at {own.filename.rpartition('/')[2]}:{own.lineno})"
        bug = MachineBug(self.machine, method, f"raised {_sendable(text)}", _sendable(trace))
        bug.__cause__ = error
        return bug


def _sendable(text: str) -> str:
    """Escape half surrogate pairs, as in a command that is no UTF-8: no status could be sent with one."""
    return text.encode(errors="backslashreplace").decode()


def _wrong(verb: str, value: object, expected: str) -> _WrongResult:
    if inspect.iscoroutine(value):
        value.close()  # else Python warns that it was never awaited
    found = "None" if value is None else f"a value of type {type(value).__name__}"
    return _WrongResult(f"{verb} {found}; expected {expected}")


def _bytes_of(value: object, verb: str) -> bytes:
    if not isinstance(value, _BYTES):
        raise _wrong(verb, value, "bytes")
    return bytes(value)


def _items_of(result: object, expected: str) -> Iterable[object]:
    if not isinstance(result, Iterable) or isinstance(result, (str, dict, *_BYTES)):
        raise _wrong("returned", result, expected)
    return result


def _answers_to(entries: Sequence[Entry], result: object) -> list[bytes]:
    answers = list(_items_of(result, "a list with an answer for each entry"))
    if len(answers) != len(entries):
        raise _WrongResult(f"gave {len(answers)} answers to {len(entries)} entries; expected one for each")
    # Nobody reads the answer to an entry that only tells the time.
    return [
        _bytes_of(answer, "answered with") if entry.session or entry.body else b""
        for entry, answer in zip(entries, answers, strict=True)
    ]


def _checked_event(event: object) -> object:
    if isinstance(event, WatchAnswer) and event.answer.__class__ is not bytes:
        return WatchAnswer(event.token, _bytes_of(event.answer, "answered a watch with"))
    return event


def _time_of(due_ns: object) -> int:
    if due_ns is not None and not isinstance(due_ns, int | float):
        raise _wrong("is", due_ns, "an int: make it a property or an attribute")
    return int(due_ns or 0)


def _finish(result: object) -> None:
    """Run the body of a method that has a `yield`: the call alone has done nothing."""
    if inspect.isawaitable(result) or inspect.isasyncgen(result):
        raise _wrong("returned", result, "a plain method that does not wait")
    if inspect.isgenerator(result):
        for _ in result:
            pass
