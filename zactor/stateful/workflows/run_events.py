"""The log events of a run that cannot be written at once: they wait for the commit, or stay out of recordings."""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.kernel.cell import sender_name
from zactor.kernel.events import stamps
from zactor.message import Message
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import ENDED, RAISED, RETURNED, STEP, RunHeader, RunTurn
from zactor.stateful.workflows.run_state import ERROR_LENGTH_MAX
from zactor.values.secrets.error_texts import shown_error
from zactor.values.secrets.secret import Secret
from zactor.values.texts.text import readable

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity

TURN_COMMITTED = "run_went_on"
"""The debug event after the commit of each turn."""

IGNORED_STARTS_NS = 60_000_000_000
"""The least time between two events `start_ignored` of one node and level in a process. Webhooks repeat in bursts."""


def log_commit(context: Entity, execution: Execution, turn: RunTurn) -> None:
    """Log a turn after the commit. `crash_at_every_await` listens for this event."""
    fields = {"key": context.key, "turn": execution.turns, "waits_for": turn.waits_for, "place": turn.place}
    if turn.event in (RETURNED, RAISED):
        assert execution.woken is not None, "this turn has given a command its result"
        if execution.woken.command.sort == STEP:
            fields["idempotency_key"] = execution.woken.key
    context.effect(context.hold, context.cell.kernel.log, "debug", context.cell, TURN_COMMITTED, fields)


def log_refusal(context: Entity, error: BaseException) -> None:
    """Log why the run was refused, when that is durable: often nobody waits for the result.

    The event does not pass the tap, since it is no output of the run.
    """
    kernel = context.cell.kernel
    reason = readable(Secret.masked(f"{type(error).__name__}: {shown_error(str(error))}"))[:ERROR_LENGTH_MAX]
    fields = stamps(kernel.hlc, kernel.current) | {"key": context.key, "error": reason}
    context.effect(context.hold, kernel.world.log, "info", context.cell.name, "run_refused", fields)


def note_ignored_start(context: Entity, header: RunHeader, message: Message[object]) -> None:
    """Count and log a first message for a run that has ended or is cancelled, as by a schedule with a fixed key.

    An asker gets the old result, so only a told message is a warning. The event does not pass the tap: whether it
    is logged depends on other runs, which a replay lacks.
    """
    has_ended = header.status in ENDED
    if not (has_ended or header.is_cancelled):
        return
    cell = context.cell
    kernel = cell.kernel
    cell.measured().count("starts_ignored", 1)
    level = "info" if context.is_asked and type(message).answer not in (None, type(None)) else "warning"
    # The runs of a node share this table, and have no common object but the kernel. No other code uses the name.
    quiet_until_ns: dict[tuple[str, str], int] = vars(kernel).setdefault("ignored_starts", {})
    if kernel.now_ns < quiet_until_ns.get((cell.name, level), 0):
        return
    quiet_until_ns[cell.name, level] = kernel.now_ns + IGNORED_STARTS_NS
    fields = {
        "key": context.key,
        "message": type(message).__name__,
        "sender": sender_name(kernel.current),
        "because": "the run of this key has ended, and is kept for its retention",
        "fix": "give each run its own key, or send start_of(message, again=True)",
    }
    if not has_ended:
        fields |= {
            "because": "the run of this key is cancelled, and has not ended",
            "fix": "start again after its end",
        }
    kernel.world.log(level, cell.name, "start_ignored", stamps(kernel.hlc, kernel.current) | fields)
