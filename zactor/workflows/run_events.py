"""The log events about a run's turns and end."""

from __future__ import annotations

from zactor.kernel.events import stamps
from zactor.values.secret import Secret
from zactor.values.text import readable
from zactor.workflows.execution import Execution
from zactor.workflows.history import RAISED, RETURNED, SIGNALS, STEP, RunTurn
from zactor.workflows.run_state import ERROR_LENGTH_MAX, RunState

TURN_COMMITTED = "run_went_on"
"""The debug event after the commit of each turn."""


def log_commit(run: RunState, execution: Execution, turn: RunTurn) -> None:
    """Log a turn after the commit. `crash_at_every_await` listens for this event."""
    context = run.context
    has_result = turn.event in (RETURNED, RAISED)
    fields = {"key": context.key, "turn": execution.turns, "waits_for": turn.waits_for, "place": turn.place}
    if has_result and execution.woken is not None and execution.woken.command.sort == STEP:
        fields["idempotency_key"] = execution.woken.key
    context.effect(context.hold, context.cell.kernel.log, "debug", context.cell, TURN_COMMITTED, fields)


def log_warnings(run: RunState, execution: Execution) -> None:
    """Log the loop's warnings for a turn that is stored, such as a task that has failed."""
    for event, fields in execution.loop.warnings:
        run.log("warning", event, **fields)
    execution.loop.warnings = ()


def log_refusal(run: RunState, error: BaseException) -> None:
    """Log why the run was refused, when that is durable: often nobody waits for the result.

    The event does not pass the tap, since the replay of an older recording would then differ.
    """
    context = run.context
    kernel = run.context.cell.kernel
    reason = readable(Secret.masked(f"{type(error).__name__}: {error}"))[:ERROR_LENGTH_MAX]
    fields = stamps(kernel.hlc, kernel.current) | {"key": context.key, "error": reason}
    context.effect(context.hold, kernel.world.log, "info", context.cell.name, "run_refused", fields)


def warn_of_signals(run: RunState) -> None:
    """Name the signals that no `receive` will take any more."""
    if signals := run.attributes.get(SIGNALS):
        names = sorted({wire.rpartition(".")[2] for _, wire in signals})
        run.log("warning", "signals_not_received", count=len(signals), signals=names)
