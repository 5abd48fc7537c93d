"""The stored form of a run: a header, and a history with one row for each turn. Pure.

A *turn* gives the coroutine one event, and lasts until the code waits again. The row has that event, and the
*commands* that the code gave meanwhile. Commands are numbered from 0 on; marks of `patched` do not count.
New fields go at the end of the structs, with a default. A process of the version before skips new fields,
and drops the new fields of a header on writing.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from typing import TYPE_CHECKING, Final, TypedDict

import msgspec

if TYPE_CHECKING:
    from zactor.table import Table

ENTRIES_MAX = 10_000
"""Commands and repeated attempts of one run. A replay goes through every entry."""

SIZE_MAX = 12 << 20
"""Bytes of a history beyond which the run gives no more commands. `capacity.py` has the other limits."""

# The names of the entity's attributes. `RunAttributes` describes them.
HEADER: Final = "_run"
HISTORY: Final = "_history"
SIGNALS: Final = "_signals"
ARRIVALS: Final = "_arrivals"
ASKERS: Final = "_askers"
QUEUED: Final = "_queued"
LOSSES: Final = "_losses"
FAILING: Final = "_failing"
FORCED: Final = "_forced"
CAUSE: Final = "_cause"
FIRST: Final = "_first"
REPEATED: Final = "_repeated"

STEP, ASK, SLEEP, RECEIVE, TELL, PUBLISH, PATCH = range(7)
"""Sorts of commands. The numbers are stored. Up to `ASK` a command has a key, and up to `RECEIVE` a result."""

VERBS = ("step", "ask", "sleep", "receive", "tell", "publish", "patched")

TIMEOUT = "timeout"
"""The name of a `sleep` command for any other timer of asyncio than `asyncio.sleep`."""

PYTHON_MARK = "$python "
"""The beginning of the mark that names the Python whose asyncio has ordered this turn and later turns."""

WRITER_MARK = "$written by "
"""The beginning of the mark that names the Python which has written this row and later rows: see `python_marks.py`."""

MARKS_OF_PYTHON = (PYTHON_MARK, WRITER_MARK)

STARTED, RETURNED, RAISED, RETRYING, CANCELLED = range(5)
"""Sorts of events: the first message; the result or the exception of a command; a failed attempt; a cancellation."""

# The statuses of a run. One that is not started only has signals that came early.
UNSTARTED = ""
RUNNING = "running"
PARKED = "parked"
DONE = "done"
REFUSED = "refused"
WITHDRAWN = "cancelled"

ENDED = (DONE, REFUSED, WITHDRAWN)

NO_TIME = -1

ALL_STEPS = 1
"""The `number` of a cancellation that also reaches the steps which nobody awaits. One with 0 does not."""

SAME_FUNCTION = "="
"""Stands for the `function` of the step before in the same row, so that a row has room for thousands of steps."""

# Formats of the keys of steps. Their mark is a checksum of the function's name, or of the whole call.
KEYS_BY_NAME = 1
KEYS_BY_CALL = 2
KEYS_OF_MAIN = -KEYS_BY_CALL
"""`KEYS_BY_CALL` for a run that began in a script: its marks go on naming the module of the workflow `__main__`."""


class RunAttributes(TypedDict, total=False):
    """The stored attributes of a run's entity. Each exists only once it is needed. README.md says who writes which."""

    _run: bytes
    """The encoded `RunHeader`."""
    _history: Table[int, bytes]
    """Each encoded `RunTurn`, by its index. A run that has begun has this table."""
    _signals: Table[tuple[int, str], bytes]
    """The signals that wait for a `receive`, by their number and wire name."""
    _arrivals: Table[int, bytes]
    """The arrivals that wait for a turn, by their time: see `arrivals.py`."""
    _askers: Table[tuple[str, str], str]
    """The wire name of each waiting workflow's ask, by that workflow's address and the ask's idempotency key."""
    _queued: Table[str, str]
    """The steps that are queued at a limit, by idempotency key: see `queued_steps.py`."""
    _losses: dict[str, int]
    """The losses of the attempts that were lost or repeated since the last turn, by idempotency key."""
    _failing: bytes
    """The encoded `FailingStep`, while a step is tried again after a failure."""
    _forced: dict[str, bytes]
    """The encoded `ForcedAttempts` of the steps whose pauses a retry has ended, by idempotency key."""
    _cause: str
    """The idempotency key of the step or the ask that has parked the run, if a retry repeats that call."""
    _first: str
    """The `message_hash` of the first message, unless the history begins with that message at the run's start."""
    _repeated: int
    """When an operator has last allowed the steps to repeat asks whose idempotency keys have expired."""


class RunCommand(msgspec.Struct, array_like=True, gc=False):
    """One call of `self` that a replay has to repeat. `span_ns` is the time of a sleep or a timeout.

    `function` is the path of the function that a step really calls, and `arguments` the fingerprint of the arguments,
    or of a message. An ask whose answer may have objects has the message's class as `function`. `key_mark` is the
    middle of the key of a step or an ask, if that is not the checksum of `name`. `result_type` is the checksum of
    their declared result. Older entries have none of the four.
    """

    sort: int  # `STEP`, `ASK` and so on
    name: str  # of the function, the message, the signals or the mark
    target: str  # the address or the topic of a message
    place: str  # the user's line, such as `shop.py:41`
    span_ns: int = NO_TIME
    arguments: bytes | None = None
    function: str = ""
    key_mark: int | None = None
    result_type: int | None = None

    @property
    def path(self) -> str:
        """The path of a step's function. To save bytes, the field `function` does not repeat the `name`."""
        return self.function + self.name if self.function.endswith(".") else self.function

    def is_same_as(self, other: RunCommand) -> bool:
        """Return whether a replay may give this command's result to the other one."""
        is_same_call = self.name == other.name and self.function == other.function
        return is_same_call and self.sort == other.sort and self.target == other.target

    def __str__(self) -> str:
        is_named = self.sort == STEP or (self.sort == SLEEP and self.name)
        return self.name if is_named else f"{VERBS[self.sort]} {self.name}".rstrip()


class RunTurn(msgspec.Struct, array_like=True, gc=False):
    """A row of a history. `body` is a value or an exception for the command `number`.

    `waits_for` and `place` say where the code stands afterwards. The last turn has the `outcome` of the run instead.
    `pause_ns` is the time until the next attempt of a step, or `NO_TIME` for an attempt that `zactor lost retry` makes
    again. `drawn` marks how far `self.rng` was drawn, or is 0.
    The first turn has the `origin`, a checksum of the key under which the run began, and the `key_format` for steps.
    """

    at_ns: int
    event: int
    number: int
    body: bytes
    pause_ns: int = 0
    commands: list[RunCommand] = []
    waits_for: str = ""
    place: str = ""
    outcome: bytes = b""
    drawn: int = 0
    origin: int | None = None
    key_format: int = KEYS_BY_NAME


class RunHeader(msgspec.Struct, array_like=True, gc=False):
    """The part of a run that changes in place. `nonce` is drawn for each history, and seeds `self.rng`.

    The nonce also begins the idempotency keys. A run of a schedule has two words there: see `key_prefix`.
    Only `RunState` changes the header of a run.
    """

    status: str = UNSTARTED
    nonce: str = ""
    started_ns: int = 0
    ended_ns: int = 0
    alarm: int = 0  # the number of the run's only timer, or 0
    alarm_ns: int = 0  # when that timer is due
    signals: int = 0  # the number of the newest signal, which is also its time
    is_cancelled: bool = False  # a cancellation has come, though the code may not have got it yet
    error: str = ""  # why the run is parked
    place: str = ""  # the user's line at which it is parked


class FailingStep(msgspec.Struct, array_like=True, gc=False):
    """The step with the idempotency key `key`. Its `attempt` may begin at `next_ns`; the one before had the `error`."""

    key: str = ""
    attempt: int = 0
    error: str = ""
    next_ns: int = 0


class ForcedAttempts(msgspec.Struct, array_like=True, gc=False):
    """The `count` attempts that retries have added to a step. They use none of its `retries`.

    The last of them has the number `attempt`, and has ended a pause that was to last until `planned_ns`.
    """

    count: int = 0
    attempt: int = 0
    planned_ns: int = 0


stored = msgspec.msgpack.Encoder().encode
read_failing = msgspec.msgpack.Decoder(FailingStep).decode
read_forced = msgspec.msgpack.Decoder(ForcedAttempts).decode
read_turn = msgspec.msgpack.Decoder(RunTurn).decode
read_header = msgspec.msgpack.Decoder(RunHeader).decode


def key_prefix(nonce: str) -> str:
    """Return the beginning of a run's idempotency keys. A scheduled run has this derived word before the drawn one."""
    return nonce.partition(" ")[0]


def next_seed(nonce: str) -> str:
    """Return the seed for the idempotency keys after `continue_as_new`, or "" if the run's keys are drawn."""
    return key_prefix(nonce) if " " in nonce else ""


def spell_out_functions(commands: list[RunCommand]) -> None:
    """Replace each `SAME_FUNCTION` in the commands of a row."""
    before = ""
    for command in commands:
        if command.function == SAME_FUNCTION:
            command.function = before
        before = command.function or before


def shorten_functions(commands: list[RunCommand]) -> None:
    """Undo `spell_out_functions`."""
    before = ""
    for command in commands:
        if command.function[1:] and command.function == before:
            command.function = SAME_FUNCTION
        elif command.function:
            before = command.function


def find_command(history: Mapping[int, bytes], number: int) -> tuple[int, RunTurn, RunCommand] | None:
    """Return the command with a number, after the index and the turn of its row."""
    for index in range(len(history)):
        turn = read_turn(history[index])
        commands = [each for each in turn.commands if each.sort != PATCH]
        if number < len(commands):
            return index, turn, commands[number]
        number -= len(commands)
    return None


def set_result_type(history: MutableMapping[int, bytes], number: int, checksum: int) -> None:
    """Replace the `result_type` of a command in a history."""
    if (found := find_command(history, number)) is not None:
        index, turn, command = found
        command.result_type = checksum
        history[index] = stored(turn)


def last_turn(history: Mapping[int, bytes]) -> RunTurn | None:
    """Return the newest row of a history."""
    return read_turn(history[len(history) - 1]) if history else None
