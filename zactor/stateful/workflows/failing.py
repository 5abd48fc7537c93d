"""Keeps the attribute `FAILING` of a run: the step that has failed most often, and is tried again.

The status of a run is read without a replay. The history has each failed attempt, but does not say whether the code
still wants that step. So each turn that can change the answer writes it down.

Filters need the whole error, but a history has no room for 10,000 long errors. So the rows have only the beginnings,
and the attribute has the whole. Beside other steps a row has the whole, too: the attribute may come back to that step.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator

from zactor.stateful.former_rules import replays_rules_of_0_3, replays_rules_of_0_4
from zactor.stateful.workflows.arrivals import RunArrival, StepArrival
from zactor.stateful.workflows.awaiting import CommandPromise
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import (
    FAILING,
    HISTORY,
    RETRYING,
    FailingStep,
    RunTurn,
    read_failing,
    read_turn,
    stored,
)
from zactor.stateful.workflows.retrying import whole_error, without_secrets
from zactor.stateful.workflows.run_state import RunState
from zactor.storage.disk import Disk

WHOLE_ERRORS_SIZE_MAX = 1 << 20
"""Bytes of a history beyond which all further rows have only the beginning of an error."""


def keeps_whole_error(run: RunState, execution: Execution) -> bool:
    """Return whether the row of a failed attempt is to have the whole error."""
    has_room = len(execution.keyed) > 1 and execution.size < WHOLE_ERRORS_SIZE_MAX
    return has_room and not replays_rules_of_0_4(Disk(run.context.cell))


def note_failing(run: RunState, execution: Execution, turn: RunTurn, arrival: RunArrival | None) -> None:
    """Update the attribute after the stored turn of an `arrival`: a failed attempt, or a turn that follows on one."""
    if replays_rules_of_0_3(Disk(run.context.cell)):
        return
    shown = execution.keyed.get(read_failing(run.attributes[FAILING]).key) if FAILING in run.attributes else None
    if shown is not None and not _is_retried(shown):
        shown = None
    failed = execution.open[turn.number] if turn.event == RETRYING else None
    if failed is not None and _is_retried(failed) and (shown is None or failed.attempt >= shown.attempt):
        assert isinstance(arrival, StepArrival), "only the end of an attempt makes such a turn"
        _show(run, failed, turn, b"" if replays_rules_of_0_4(Disk(run.context.cell)) else arrival.message.body)
    elif shown is None:
        run.attributes.pop(FAILING, None)
        if others := list(filter(_is_retried, execution.keyed.values())):
            step = max(others, key=lambda each: (each.attempt, each.number))
            _show(run, step, next(turn for _, turn in _failed_attempts(run) if turn.number == step.number))


def shorten_pauses(run: RunState, execution: Execution) -> bool:
    """Let the pauses of all steps end now, also in their rows, and so after a crash. Return whether there was any."""
    paused = {each.number: each for each in execution.keyed.values() if _is_retried(each) and each.due_ns > run.now_ns}
    if not paused:
        return False
    for index, turn in _failed_attempts(run):
        if (step := paused.pop(turn.number, None)) is not None:
            turn.pause_ns = run.now_ns - turn.at_ns
            run.attributes[HISTORY][index] = stored(turn)
            step.due_ns = run.now_ns
            heapq.heappush(execution.times, (step.due_ns, step.number))
        if not paused:
            break
    shown = read_failing(run.attributes[FAILING])
    shown.next_ns = min(shown.next_ns, run.now_ns)
    run.attributes[FAILING] = stored(shown)
    return True


def _failed_attempts(run: RunState) -> Iterator[tuple[int, RunTurn]]:
    """Yield the turns of failed attempts with their indexes, the newest first."""
    history = run.attributes[HISTORY]
    turns = ((index, read_turn(history[index])) for index in reversed(range(len(history))))
    return ((index, turn) for index, turn in turns if turn.event == RETRYING)


def _is_retried(step: CommandPromise) -> bool:
    return step.attempt > 1 and not (step.is_abandoned or step.is_cancelled)


def _show(run: RunState, step: CommandPromise, failure: RunTurn, whole: bytes = b"") -> None:
    # An earlier version may have written the row, with secrets.
    error = whole_error(step.execution, whole) if whole else without_secrets(step.execution, failure.body.decode())
    next_ns = failure.at_ns + max(0, failure.pause_ns)
    run.attributes[FAILING] = stored(FailingStep(step.key, step.attempt, error, next_ns))
