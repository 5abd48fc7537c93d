"""Keeps the attribute `FAILING` of a run: the step that has failed most often, and is tried again.

The status of a run is read without a replay. The history has each failed attempt, but does not say whether the code
still wants that step. So each turn that can change the answer writes it down.
"""

from __future__ import annotations

from zactor.replication.former_rules import replays_rules_of_0_3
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
from zactor.stateful.workflows.retrying import without_secrets
from zactor.stateful.workflows.run_state import RunState
from zactor.storage.disk import Disk


def note_failing(run: RunState, execution: Execution, turn: RunTurn) -> None:
    """Update the attribute after a stored turn that is a failed attempt, or that follows on one."""
    if replays_rules_of_0_3(Disk(run.context.cell)):
        return
    shown = execution.keyed.get(read_failing(run.attributes[FAILING]).key) if FAILING in run.attributes else None
    if shown is not None and not _is_retried(shown):
        shown = None
    failed = execution.open[turn.number] if turn.event == RETRYING else None
    if failed is not None and _is_retried(failed) and (shown is None or failed.attempt >= shown.attempt):
        _show(run, failed, turn)
    elif shown is None:
        run.attributes.pop(FAILING, None)
        if others := list(filter(_is_retried, execution.keyed.values())):
            step = max(others, key=lambda each: (each.attempt, each.number))
            history = run.attributes[HISTORY]
            turns = (read_turn(history[index]) for index in reversed(range(len(history))))
            _show(run, step, next(each for each in turns if each.event == RETRYING and each.number == step.number))


def _is_retried(step: CommandPromise) -> bool:
    return step.attempt > 1 and not (step.is_abandoned or step.is_cancelled)


def _show(run: RunState, step: CommandPromise, failure: RunTurn) -> None:
    error = without_secrets(step.execution, failure.body.decode())  # an earlier version may have written the row
    next_ns = failure.at_ns + max(0, failure.pause_ns)
    run.attributes[FAILING] = stored(FailingStep(step.key, step.attempt, error, next_ns))
