"""Writes a stored run again with today's names and fingerprints, so that old names can be removed from the code."""

from __future__ import annotations

from collections.abc import MutableMapping
from typing import TYPE_CHECKING

from zactor.errors import Refused
from zactor.stateful.workflows.calls import ExecutionPlan
from zactor.stateful.workflows.differences import RunDiffers
from zactor.stateful.workflows.history import HEADER, HISTORY, PARKED, RUNNING, shorten_functions, stored
from zactor.stateful.workflows.instances import new_execution
from zactor.stateful.workflows.messages import RewriteRun
from zactor.stateful.workflows.replays import replayed
from zactor.stateful.workflows.run_state import RunState

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow


def rewrite_run(entity: Workflow, message: RewriteRun) -> bool:
    """Write a run again with the names that the code has now, for `zactor state upgrade`. No step is made.

    Return whether anything was written. Raises `Refused` if the code does not fit the run.
    """
    if HEADER not in vars(entity):
        return False
    run = RunState(entity)
    header = run.header
    values = run.values
    try:
        values.check()
        if message.only_values or header.status not in (RUNNING, PARKED):
            return values.has_changed
        return _rewrite_commands(entity, run.attributes[HISTORY], run.context.name, header.nonce) or values.has_changed
    except RunDiffers as differs:
        raise Refused(f"the run {run.context.name} {differs}") from None


def _rewrite_commands(entity: Workflow, history: MutableMapping[int, bytes], address: str, nonce: str) -> bool:
    """Replay a run, and store the rows that the replay has changed. Return whether there were any."""
    replayed(entity, address, nonce, list(history.values())).close()  # else a rewrite would hide other arguments
    execution = new_execution(entity, address, nonce, ExecutionPlan("rewrite"))
    try:
        execution.replay(history.values())
    finally:
        execution.close()
    has_changed = False
    for index, turn in enumerate(execution.calls.rewritten):
        shorten_functions(turn.commands)
        if (row := stored(turn)) != history[index]:
            history[index] = row
            has_changed = True
    return has_changed
