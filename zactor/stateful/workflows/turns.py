"""Makes the turn for each event of a run, and the row of a turn that is done. Pure.

The messages of a turn are checked before the turn is stored, so that sending cannot fail the transaction. The
functions from `outcome_of` on read the turn that the execution has just made, and so come before `finish_turn`. An
error of theirs drops the turn. `RunLoop.fail` then gives the parked run the line of the failed command.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from zactor.errors import AskTimeout, Cancelled, Failure, Refused, TooLarge, Unhandled
from zactor.kernel.cell import Cell
from zactor.kernel.topics.publishing import check_topic
from zactor.message import Ref
from zactor.stateful.durable.durable_asks import AskAnswered, WrappedValue, answer_of, wrapped
from zactor.stateful.durable.outcomes import stored_value
from zactor.stateful.durable.retries import pause_after
from zactor.stateful.durable.step_jobs import StepEnded
from zactor.stateful.durable.stored_errors import stored_error
from zactor.stateful.workflows.awaiting import CommandPromise
from zactor.stateful.workflows.capacity import (
    ASK_OVERHEAD,
    RESERVE_SIZE,
    RESULTS_SIZE_MAX,
    SentAmounts,
    outbox_full,
    results_full,
    row_full,
)
from zactor.stateful.workflows.ending import ContinueAsNew
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.failed_attempts import failed_attempt, has_next_attempt
from zactor.stateful.workflows.history import (
    ASK,
    PUBLISH,
    RAISED,
    RETURNED,
    SIZE_MAX,
    SLEEP,
    STEP,
    TELL,
    ForcedAttempts,
    RunTurn,
    stored,
)
from zactor.stateful.workflows.messages import RunMessages, StepCancelled
from zactor.table import NOTED_SIZE_MAX, ROW_SIZE_MAX
from zactor.values.wire.notes import own_size

_NONE = stored_value(None, "")


def step_turn(
    execution: Execution, ended: StepEnded, cell: Cell, now_ns: int, forced_of: Callable[[str], ForcedAttempts]
) -> RunTurn | None:
    """Return the turn for the end of an attempt, or None if the run has no use for that."""
    promise = execution.keyed.get(ended.key)
    if promise is None or promise.attempt != ended.attempt:
        return None
    if execution.size > SIZE_MAX and promise.is_abandoned:  # it would take the reserve; an await makes it again
        return None
    if not ended.has_failed:
        is_spared = execution.size > SIZE_MAX and execution.ending.has_ended  # no code can read it
        return RunTurn(now_ns, RETURNED, promise.number, _NONE if is_spared else ended.body)
    forced = forced_of(ended.key)
    if promise.step_call is not None and has_next_attempt(promise, ended, forced):
        counted = msgspec.structs.replace(ended, attempt=ended.attempt - forced.count)  # type: ignore[type-var]
        pause_ns = pause_after(cell, promise.step_call.options, counted)
        if forced.attempt == ended.attempt:
            # If each forced attempt began a whole pause, regular retries would keep the step from ever giving up.
            pause_ns = min(pause_ns, max(0, forced.planned_ns - now_ns))
        return failed_attempt(execution.calls.secrets, now_ns, promise.number, ended.body, pause_ns)
    return RunTurn(now_ns, RAISED, promise.number, ended.body)


def cancelled_step_turn(step: CommandPromise, now_ns: int) -> RunTurn:
    """Return the turn that ends a cancelled step, of which no attempt runs."""
    error = StepCancelled(f"the step {step.command.name} was cancelled")
    return RunTurn(now_ns, RAISED, step.number, stored_error(error))


def answer_turn(execution: Execution, promise: CommandPromise, answered: AskAnswered, now_ns: int) -> RunTurn:
    """Return the turn for the answer to an ask."""
    command = promise.command
    asked: Any = type(promise.message)
    if execution.size > SIZE_MAX and not promise.waiters and (execution.is_cancelled or execution.ending.has_ended):
        too_late = TooLarge(f"the answer of {command.target} came when the history was full")
        return RunTurn(now_ns, RAISED, promise.number, stored_error(too_late))  # the answer would take the reserve
    try:
        if answered.value is None:
            raise answered.raised()
        value = answered.value.answer(asked)
        return RunTurn(now_ns, RETURNED, promise.number, stored_value(value, f"the answer to {command.name}"))
    except Exception as problem:
        error = problem if isinstance(problem, Failure) else Unhandled(f"the answer of {command.target}: {problem}")
        return RunTurn(now_ns, RAISED, promise.number, stored_error(error))


def time_turn(promise: CommandPromise, now_ns: int) -> RunTurn:
    """Return the turn for the end of a sleep, or for the timeout of an ask or a `receive`."""
    command = promise.command
    if command.sort == SLEEP:
        return RunTurn(now_ns, RETURNED, promise.number, _NONE)
    time = f"in {command.span_ns / 1e9:g} s"
    error: Exception = TimeoutError(f"no {command.name} has come {time}")
    if command.sort == ASK:
        error = AskTimeout(f"{command.name} to {command.target}: no answer {time}; it may still take effect")
    return RunTurn(now_ns, RAISED, promise.number, stored_error(error))


def outcome_of(workflow: type, declared: RunMessages, value: object, error: BaseException | None) -> bytes:
    """Encode the end of a run. Raises an error that parks the run instead."""
    if error is None:
        for kind in declared.first:
            if kind.answer not in (None, type(None)) and len(declared.first) == 1:
                answer_of("", kind, value)  # only a check: it raises if no caller could get this answer
        return stored_value(value, f"the result of {workflow.__name__}.run")
    if isinstance(error, Refused):
        return stored_error(error)
    if isinstance(error, Cancelled | ContinueAsNew):
        return b""
    if isinstance(error, Exception | SystemExit):
        raise error
    raise RuntimeError(f"the run raised {type(error).__name__}").with_traceback(error.__traceback__) from error


def row_of(execution: Execution, turn: RunTurn) -> tuple[bytes, int]:
    """Return the row of a turn, and its size. Raises `TurnFull`, and `HistoryFull` unless the turn ends a history."""
    row = stored(turn)
    size = own_size(row) if len(row) <= NOTED_SIZE_MAX - 16 else len(row)
    if size > ROW_SIZE_MAX - 16:  # the table also counts the row's key, and the header of the bytes
        raise row_full(size)
    size_max = RESULTS_SIZE_MAX + RESERVE_SIZE if execution.is_cancelled else RESULTS_SIZE_MAX
    assert execution.main is not None
    if execution.size + size > size_max and not execution.main.is_done:
        raise results_full(execution.address)
    return row, size


class HandlerFull(Exception):
    """Earlier turns of the transaction have filled an outbox. The next transaction repeats the turn."""


def encoded_outputs(execution: Execution) -> dict[int, WrappedValue]:
    """Return the encoded messages by command number. Raises the error of a message that cannot be sent."""
    encoded = {}
    for promise in execution.outputs:
        command = promise.command
        if command.sort != STEP:
            message: Any = promise.message  # nothing has checked the argument of `publish` yet
            try:
                encoded[promise.number] = wrapped(message)
                if command.sort == PUBLISH:
                    check_topic(execution.kind, command.target, type(message))
            except (TypeError, Failure) as problem:
                error = type(problem)(f"{command.place}: {problem}")
                execution.loop.fail(error, command.place)
                raise error from None
    return encoded


def count_outputs(execution: Execution, encoded: dict[int, WrappedValue], sent: SentAmounts) -> SentAmounts:
    """Return the amounts that a transaction has sent with this turn. Raises `TurnFull` and `HandlerFull`."""
    alone = SentAmounts()
    together = sent.copy()
    has_room = True
    for promise in execution.outputs:
        command = promise.command
        is_kept = command.sort == TELL and isinstance(promise.receiver, Ref) and not promise.receiver.drop
        if command.sort == ASK or is_kept:
            value = encoded[promise.number]
            size = own_size(value.body) + (len(value.layout) + ASK_OVERHEAD if command.sort == ASK else 0)
            if not together.add(command.target, size):
                has_room = False  # not raised yet: a turn that is too large by itself must not be repeated
            if not alone.add(command.target, size):
                error = outbox_full(command.target)
                execution.loop.fail(error, command.place)
                raise error
    if not has_room:
        raise HandlerFull
    return together
