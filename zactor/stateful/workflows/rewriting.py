"""Writes a run again with the names that the code has now, for `zactor state upgrade`. No step is made."""

from __future__ import annotations

from typing import Any

from zactor.actor import Actor
from zactor.errors import Refused
from zactor.kernel import events
from zactor.stateful.workflows.execution import RunDiffers
from zactor.stateful.workflows.history import HEADER, HISTORY, PARKED, RUNNING, read_header, shorten_functions, stored
from zactor.stateful.workflows.messages import RewriteRun
from zactor.stateful.workflows.run_state import new_execution
from zactor.stateful.workflows.run_values import RunValues


def rewrite_run(entity: Any, message: RewriteRun) -> bool:
    """Handle a `RewriteRun`. Return whether anything was written. Raises `Refused` if the code does not fit the run."""
    context = entity._cell.durable.transaction()
    state = vars(entity)
    if HEADER not in state:
        return False
    header = read_header(state[HEADER])
    values = RunValues(context, state, header.status)
    try:
        values.check()
        if message.only_values or header.status not in (RUNNING, PARKED):
            return values.has_changed
        return _rewrite_commands(entity, context.name, header.nonce) or values.has_changed
    except RunDiffers as differs:
        raise Refused(f"the run {context.name} {differs}") from None


def _rewrite_commands(entity: Actor, address: str, nonce: str) -> bool:
    history = vars(entity)[HISTORY]
    execution = new_execution(entity, address, nonce)
    execution.calls.purpose = "rewrite"
    try:
        with events.muted():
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
