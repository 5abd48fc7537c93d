"""The history of a run: the operations of all clients and their answers, recorded as JSON lines for the judges.

An operation is recorded *before* it is sent. An operation that is in progress when the run ends may have taken effect,
and without its record a correct system would look wrong. An operation has one of four outcomes:

- `ok`: the operation was answered.
- `failed`: the operation certainly did not happen, and the judges ignore it.
- `unknown`: the operation may have happened, or may happen at any later time. A deadline passed, or a connection was
  lost.
- `pending`: the operation was in progress when the history ended, and is judged as `unknown`.

The order of the lines is the order of the events. Times are for people, and for bounds on staleness. The lines before a
damaged line are the history of a run that ended there, so a violation in those lines is real.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Literal

import msgspec

from zactor.errors import UserError
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import lines_of

FORMAT = 1
"""The version of the file format. A reader refuses a file with a higher version."""

Outcome = Literal["ok", "failed", "unknown", "pending"]

SHOWN_LENGTH_MAX = 60
"""The most characters of a value that are printed."""

_INTEGER_MAX = 2**63 - 1


class Call(msgspec.Struct, frozen=True):
    """One call to the system under test, with its answer. A `Model` decides whether that answer is possible.

    If the call got no answer, `known` is False and `result` has no meaning.

    A `Call` does not record which client made it, or when. A model therefore cannot tell who made a call. If a model
    needs to know the client, for example as the owner of a lock, pass the client as an argument.
    """

    function: str
    key: str = ""
    arguments: tuple[Any, ...] = ()
    result: Any = None
    known: bool = True

    def answered(self, value: object) -> bool:
        """Return True if the call's result equals `value`, or if the result is unknown and so could be any value."""
        return not self.known or (self.result == value and _equal_in_json(self.result, value))

    def __str__(self) -> str:
        words = " ".join(part for part in (self.function, self.key, *map(_shown, self.arguments)) if part)
        if not self.known:
            return f"{words} -> ?"
        return words if self.result is None and self.arguments else f"{words} -> {_shown(self.result)}"


class Operation(msgspec.Struct, frozen=True):
    """One call by one client in a test, with its start, its end and its outcome.

    Each time a call starts or is answered, the test's `History` gives that event the next sequence number. Compare
    these numbers to see whether one operation ended before another began:

    - `invoked` is the number of this operation's start.
    - `completed` is the number of its answer, or None if there was no answer.

    `ended_ns` is the time, in nanoseconds, at which the outcome was recorded. It is None while the outcome is
    `"pending"`.
    """

    id: int
    client: str
    call: Call
    invoked: int
    invoked_ns: int
    completed: int | None = None
    ended_ns: int | None = None
    outcome: Outcome = "pending"


class WrongOperation(UserError):
    """An operation of a history does not have the form that a judge needs.

    `event` is the position of the event that is wrong: the operation's result, or else its invocation.
    """

    def __init__(self, operation: Operation, problem: str, *, is_of_result: bool = False) -> None:
        client = f" of client {operation.client}" if operation.client else ""
        super().__init__(f"operation {operation.id}{client} {problem}")
        self.event = operation.completed if is_of_result and operation.completed is not None else operation.invoked


class _Header(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    zactor_history: int
    model: str = ""


class _Invoke(msgspec.Struct, tag="invoke", tag_field="event", forbid_unknown_fields=True, omit_defaults=True):
    at: int
    id: int
    client: str
    function: str
    key: str = ""
    arguments: tuple[Any, ...] = ()


class _Complete(msgspec.Struct, tag="ok", tag_field="event", forbid_unknown_fields=True, omit_defaults=True):
    at: int
    id: int
    result: Any = None


class _Fail(msgspec.Struct, tag="failed", tag_field="event", forbid_unknown_fields=True):
    at: int
    id: int


class _Unknown(msgspec.Struct, tag="unknown", tag_field="event", forbid_unknown_fields=True):
    at: int
    id: int


_Event = _Invoke | _Complete | _Fail | _Unknown
_OUTCOMES: dict[type, Outcome] = {_Complete: "ok", _Fail: "failed", _Unknown: "unknown"}

_encode = msgspec.json.Encoder().encode
_decode_event = msgspec.json.Decoder(_Event).decode
_decode_header = msgspec.json.Decoder(_Header).decode


class _OperationLog:
    """The operations of a history, built up from one event after another."""

    def __init__(self) -> None:
        self.events = 0
        self.operations: dict[int, Operation] = {}
        self._at_ns: int | None = None

    def problem(self, event: _Event) -> str | None:
        """Return why `event` cannot be the next event of the history, or None if it can."""
        if self._at_ns is not None and event.at < self._at_ns:
            return f"the time of this event ({event.at}) is earlier than the time of the previous event"
        known = self.operations.get(event.id)
        if isinstance(event, _Invoke):
            return None if known is None else f"operation {event.id} is invoked twice"
        if known is None:
            return f"operation {event.id} ends, but no earlier line invokes it"
        return None if known.outcome == "pending" else f"operation {event.id} ends twice"

    def add(self, event: _Event) -> None:
        """Begin or end an operation. The caller has checked the event with `problem`."""
        self.operations[event.id] = self._begun(event) if isinstance(event, _Invoke) else self._ended(event)
        self._at_ns = event.at
        self.events += 1

    def _begun(self, event: _Invoke) -> Operation:
        call = Call(event.function, event.key, frozen(event.arguments), known=False)
        return Operation(event.id, event.client, call, self.events, event.at)

    def _ended(self, event: _Complete | _Fail | _Unknown) -> Operation:
        begun = self.operations[event.id]
        completed = None
        call = begun.call
        if isinstance(event, _Complete):
            call = Call(call.function, call.key, call.arguments, frozen(event.result))
            completed = self.events
        outcome = _OUTCOMES[type(event)]
        return Operation(event.id, begun.client, call, begun.invoked, begun.invoked_ns, completed, event.at, outcome)


class History:
    """Records the operations of all clients of one run, for the checkers (judges).

    The arguments and results of operations must be JSON values. The history makes them immutable: each list becomes a
    tuple, and each dict becomes a sorted tuple of `(key, value)` pairs. `operations()` returns them in that form.

    Args:
        now_ns: A clock that is the same for all clients, and never goes back.
        model: The name of the model that describes the correct behavior, such as `register` or `kv`.
        write: A function that saves the history, such as a file's `write` method. It is called with each line,
            including the line break. If it is None, the history is kept only in memory.
    """

    def __init__(self, now_ns: Callable[[], int], model: str = "", write: Callable[[str], object] | None = None):
        self.model = model
        self._now_ns = now_ns
        self._write = write
        self._log = _OperationLog()
        self._last_id = -1
        self._write_line(_Header(FORMAT, model))

    def invoke(self, client: str, function: str, *arguments: Any, key: str = "") -> int:
        """Record a client's call before the call is sent, and return the id of the new operation.

        Raises `UserError` for an argument that is not a JSON value.
        """
        self._last_id += 1
        self._add(_Invoke(self._now_ns(), self._last_id, client, function, key, frozen(arguments)))
        return self._last_id

    def complete(self, operation: int, result: Any = None) -> None:
        """Record the answer of an operation."""
        self._add(_Complete(self._now_ns(), operation, frozen(result)))

    def fail(self, operation: int) -> None:
        """Record that an operation certainly did not happen, and never will."""
        self._add(_Fail(self._now_ns(), operation))

    def unknown(self, operation: int) -> None:
        """Record that an operation's outcome is unknown, for example after a timeout.

        The operation may have taken effect already, may take effect later, or may never take effect.
        """
        self._add(_Unknown(self._now_ns(), operation))

    def operations(self) -> list[Operation]:
        """Return all operations in the order in which they were invoked."""
        return list(self._log.operations.values())

    def _add(self, event: _Event) -> None:
        problem = self._log.problem(event)
        assert problem is None, problem
        self._log.add(event)
        self._write_line(event)

    def _write_line(self, line: _Header | _Event) -> None:
        if self._write is not None:
            self._write(_encode(line).decode() + "\n")


class HistoryFile(msgspec.Struct, frozen=True):
    """The content of a history's file. If reading stopped early, `damage` names the line and its problem."""

    model: str
    operations: list[Operation]
    events: int
    damage: str | None = None
    lines: list[int] | None = None  # of the events, unless each has a line of its own after the header

    def line_of(self, event: int) -> int:
        """Return the number of the line that has the event with this position. See `jepsen.py` for one below 0."""
        return event + 2 if self.lines is None else self.lines[max(event, -1 - event)]


def read(lines: Iterable[bytes], name: str) -> HistoryFile:
    """Read the lines of a history, up to the end or the first damaged line. `name` is the file's name, for errors.

    Raises `UserError` if the first line is not the header of a history.
    """
    rest = lines_of(lines, name)
    header = _header(next(rest, b""), name)
    log = _OperationLog()
    damage = None
    blank = 0  # the number of the first blank line; blank lines are allowed only at the end
    for number, line in enumerate(rest, start=2):
        if not line.strip():
            blank = blank or number
            continue
        problem = (
            f"line {blank} is blank, but blank lines are allowed only at the end of the file"
            if blank
            else _add_line(log, line)
        )
        if problem is not None:
            damage = f"{name}:{number}: {problem}"
            break
    return HistoryFile(header.model, list(log.operations.values()), log.events, damage)


def _header(line: bytes, name: str) -> _Header:
    try:
        header = _decode_header(line)
    except (msgspec.DecodeError, UnicodeDecodeError):
        expected = _encode(_Header(FORMAT, "register")).decode()
        raise UserError(f"{name}:1: this is not a history; expected a first line such as {expected}") from None
    if header.zactor_history > FORMAT:
        raise UserError(
            f"{name}:1: this history has format {header.zactor_history}, but this zactor reads only formats up to "
            f"{FORMAT}; use a newer zactor"
        )
    return header


def _add_line(log: _OperationLog, line: bytes) -> str | None:
    """Decode a line, and add its event to `log`. Return the problem of a damaged line, and else None."""
    try:
        event = _decode_event(line)
        problem = log.problem(event)
        if problem is None:
            log.add(event)
        return problem
    except (msgspec.DecodeError, UnicodeDecodeError, UserError) as error:
        return f"this line is not a valid event ({error})" if line.endswith(b"\n") else "the line is cut off"


def frozen(value: Any) -> Any:
    """Return an immutable form of a JSON value, which a model's state can hold. Raises `UserError` for other values."""
    if value is None or isinstance(value, str | bool):
        return value
    if isinstance(value, int) and -_INTEGER_MAX <= value <= _INTEGER_MAX:
        return value
    if isinstance(value, float) and math.isfinite(value):
        return value
    if isinstance(value, list | tuple):
        return tuple(map(frozen, value))
    if isinstance(value, dict):
        return tuple(sorted((str(key), frozen(each)) for key, each in value.items()))
    raise UserError(
        f"a history cannot hold {_shown(value)}, a {type(value).__name__}, because it stores the operations of a test "
        "as JSON: convert the value to a string, or record its hash"
    )


def _equal_in_json(one: object, other: object) -> bool:
    """Return whether two values that are equal in Python are also equal in JSON, where `true` is not 1."""
    if isinstance(one, tuple) and isinstance(other, tuple):
        return all(map(_equal_in_json, one, other))
    return one.__class__ is other.__class__ or isinstance(one, _TRUTHS) is isinstance(other, _TRUTHS)


class Truth:
    """A boolean that does not equal 1 or 0. With `True` in a state, the search would confuse that state with 1."""

    __slots__ = ("_value",)

    def __init__(self, value: bool) -> None:
        self._value = value

    def __eq__(self, other: object) -> bool:
        return (other._value if isinstance(other, Truth) else other) is self._value

    def __hash__(self) -> int:
        return hash(self._value)

    def __bool__(self) -> bool:
        return self._value

    def __repr__(self) -> str:
        return repr(self._value)


_TRUTHS = (bool, Truth)


def told_apart(value: Any) -> Any:
    """Return the value with a `Truth` in place of each boolean, so that `==` tells booleans from 1 and 0."""
    if isinstance(value, tuple):
        return tuple(map(told_apart, value))
    return Truth(value) if isinstance(value, bool) else value


def are_mixed(calls: Iterable[Call]) -> bool:
    """Return whether the calls have a boolean as an argument, and 1 or 0 anywhere. Such calls need `told_apart`."""
    calls = list(calls)
    if not any(isinstance(leaf, bool) for call in calls for leaf in _leaves(call.arguments)):
        return False
    leaves = (leaf for call in calls for leaf in _leaves((call.arguments, call.result)))
    return any(not isinstance(leaf, bool) and leaf in (0, 1) for leaf in leaves)


def _leaves(value: Any) -> Iterator[Any]:
    if isinstance(value, tuple):
        for each in value:
            yield from _leaves(each)
    else:
        yield value


def _shown(value: object) -> str:
    text = repr(list(value)) if isinstance(value, tuple) else repr(value)
    return shortened(text, SHOWN_LENGTH_MAX)
