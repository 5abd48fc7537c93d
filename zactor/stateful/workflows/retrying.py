"""Lets `zactor lost retry` repeat the step or the ask whose error has parked a run. Pure.

A history cannot be rewound, since the commands have had effects. So a call is made again only under one condition:
no stored turn has shown the code that error. Then the call can have another result, and nothing that the run has done
contradicts the new result. Five ways lead there:

- The error came in the turn that parks the run. That turn is not stored.
- The error came earlier, when nobody awaited the step. The row then becomes a failed attempt: see `reopen`.
- The error ended a task that the run awaits only now, and nothing has followed from that: see `take_back_error`.
- The error passes a `finally` or a `with` that awaits. `look_ahead` finds out whether the error would leave `run`
  afterwards. Then the run is parked before that block has any effect, and the block runs once, after the retry.
- The error came while the run was parked, and would end a task after further commands: see `ends_a_task`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, MutableMapping

import msgspec

from zactor.errors import ActorFailed, Refused, Unhandled
from zactor.kernel import events
from zactor.sansio.loop.tasks import error_of
from zactor.stateful.durable.stored_errors import error_from
from zactor.stateful.workflows.arrivals import AnswerArrival, AskAgainArrival, Backlog, RunArrival, StepArrival
from zactor.stateful.workflows.awaiting import CommandPromise
from zactor.stateful.workflows.differences import RunDiffers
from zactor.stateful.workflows.ending import leaves_of
from zactor.stateful.workflows.execution import CLEANUPS_MAX, Execution
from zactor.stateful.workflows.failed_attempts import failed_attempt, has_next_attempt
from zactor.stateful.workflows.history import (
    NO_TIME,
    STEP,
    TIMEOUT,
    WRITER_MARK,
    ForcedAttempts,
    RunTurn,
    read_turn,
    stored,
)

_UNDONE = (ActorFailed.wire, Unhandled.wire)
"""The failures of an ask whose handler has had no effect."""


def call_of_error(
    execution: Execution, error: BaseException | None, *, may_be_old: bool = False
) -> CommandPromise | None:
    """Return the step or the ask that has raised an error, unless an earlier turn has shown the code that error."""
    calls = {id(each.error): each for each in (execution.failed if may_be_old else execution.new_errors)}
    if id(error) in calls or not isinstance(error, BaseExceptionGroup):
        return calls.get(id(error))
    causes = (call_of_error(execution, each, may_be_old=may_be_old) for each in error.exceptions)  # of a `TaskGroup`
    return next((each for each in causes if each is not None and not isinstance(each.error, Refused)), None)


def look_ahead(execution: Execution, rows: Iterable[bytes], turn: RunTurn) -> BaseException | None:
    """Try a turn and the cleanups on a new execution. Return the error of a call, if that then leaves `run`."""
    with events.muted():
        try:
            execution.replay(rows)
            execution.turn(RunTurn(turn.at_ns, turn.event, turn.number, turn.body))
            execution.skip(execution.cleanups)
        except Exception:  # the real turn decides
            return None
    assert execution.main is not None
    error = execution.main.error
    return error if call_of_error(execution, error) is not None else None


def ends_a_task(trial: Execution, rows: Iterable[bytes], turn: RunTurn) -> bool:
    """Try the turn of an error on a new execution. Return whether the error ends a task that nobody awaits yet.

    The commands that follow from the error get the result None, as in `look_ahead`.
    """
    with events.muted():
        try:
            trial.replay(rows)
            earlier = dict(trial.open)
            trial.turn(RunTurn(turn.at_ns, turn.event, turn.number, turn.body))
            for _ in range(CLEANUPS_MAX):
                trial.skip([each for each in trial.awaited if each.number not in earlier])
        except Exception:  # the real turn decides
            return False
    return any(call_of_error(trial, error_of(task)) is earlier[turn.number] for task in trial.loop.unread_failures())


def take_back_error(execution: Execution, error: BaseException, rows: list[bytes], trial: Execution) -> None:
    """Let the old error of a step count as new, if the run would have done the same without that error.

    A check on `trial` decides that. In the trial's history the step is still to be made, with the other steps of the
    line that have ended tasks which nobody has awaited. If the trial agrees, those steps go into `new_errors` of
    `execution`, where `reopen` finds them. `rows` is a copy of the history, and is changed for the trial.
    """
    cause = call_of_error(execution, error, may_be_old=True)
    if cause is None or cause.command.sort != STEP:
        return
    unread = (call_of_error(execution, error_of(task), may_be_old=True) for task in execution.loop.unread_failures())
    steps = [each for each in (cause, *unread) if each is not None and _is_same_line(each, cause)]
    # A failed step maps to the index of the turn that brought its error, which is also the index of the row.
    indexes = {step: execution.failed[step] for step in steps if not isinstance(step.error, Refused)}
    for index in indexes.values():
        if index < len(rows):  # else the error came in the present turn, which has no row
            # The code has given a command in that turn, so something has followed from the error. A mark is no call.
            if any(not each.name.startswith(WRITER_MARK) for each in read_turn(rows[index]).commands):
                return
            rows[index] = _as_failed_attempt(execution, rows[index])
    try:
        trial.replay(rows)
    except RunDiffers:
        return
    if not trial.calls.changed_arguments:
        execution.count_as_new(indexes)


def _is_same_line(call: CommandPromise, cause: CommandPromise) -> bool:
    return (call.command.place, call.command.name) == (cause.command.place, cause.command.name)


def _as_failed_attempt(execution: Execution, row: bytes) -> bytes:
    turn = read_turn(row)
    again = failed_attempt(execution.calls.secrets, turn.at_ns, turn.number, turn.body, NO_TIME)
    return stored(msgspec.structs.replace(again, waits_for=turn.waits_for, place=turn.place))


def is_timeout(execution: Execution, error: BaseException) -> bool:
    """Return whether the error of a turn is that of the timeout which has woken the run."""
    woken = execution.woken
    if woken is None or woken.command.span_ns == NO_TIME:
        return False
    if woken.command.name == TIMEOUT:
        return any(isinstance(each, TimeoutError) for each in leaves_of(error))
    return any(each is woken.error for each in leaves_of(error))


def reopen(execution: Execution, cause: CommandPromise, history: MutableMapping[int, bytes], backlog: Backlog) -> bool:
    """Have a call made again whose error parks the run. Return False if a retry cannot do that, as for a timeout.

    The same goes for all calls of the same line that have failed meanwhile. Else a fan-out that an outage has failed
    would need one retry for each step.
    """
    failed = execution.unseen_errors | execution.new_errors
    alike = {each.key for each in (*failed, *execution.keyed.values()) if _is_same_line(each, cause)}
    reopened = set()  # the keys of the calls that are made again
    for step, index in failed.items():
        is_stored = index < execution.turns - 1  # the last turn parks the run, and has no row
        if is_stored and step.key in alike and step.command.sort == STEP and not isinstance(step.error, Refused):
            history[index] = _as_failed_attempt(execution, history[index])
            reopened.add(step.key)
    reopened |= _drop_failures(backlog, alike, cause)  # the driver has put the arrival of the failed turn back there
    return cause.key in reopened


def reopen_late(
    execution: Execution, cause: CommandPromise, backlog: Backlog, forced_of: Callable[[str], ForcedAttempts]
) -> None:
    """Do the same at the retry, for the calls of that line that have failed while the run was parked."""
    alike = {key: each for key, each in execution.keyed.items() if _is_same_line(each, cause)}
    for ended in (each.arrival.message for each in backlog if isinstance(each.arrival, StepArrival)):
        if ended.key in alike and has_next_attempt(alike[ended.key], ended, forced_of(ended.key)):
            del alike[ended.key]  # this step goes on by itself, after its pause
    _drop_failures(backlog, set(alike), cause)


def _drop_failures(backlog: Backlog, alike: set[str], cause: CommandPromise) -> set[str]:
    """Drop the waiting failures of the calls with the keys `alike`. Return the keys of the calls to be made again."""
    reopened: set[str] = set()

    def without_failure(arrival: RunArrival) -> RunArrival | None:
        """Replace a failure that still waits in the backlog. A step without an outcome is made again by itself."""
        if not isinstance(arrival, StepArrival | AnswerArrival) or arrival.message.key not in alike:
            return arrival
        if not may_repeat(arrival, cause):
            return arrival
        reopened.add(arrival.message.key)
        return AskAgainArrival(arrival.message.key) if isinstance(arrival, AnswerArrival) else None

    backlog.replace(without_failure)
    return reopened


def may_repeat(arrival: StepArrival | AnswerArrival, cause: CommandPromise) -> bool:
    """Return whether an arrival is the failure of an ask without effect, or of a step that was not refused."""
    if isinstance(arrival, AnswerArrival):
        return arrival.message.value is None and arrival.message.failure[0] in _UNDONE  # the failure's wire name
    ended = arrival.message
    return cause.command.sort == STEP and ended.has_failed and not isinstance(error_from(ended.body), Refused)
