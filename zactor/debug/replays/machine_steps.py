"""Describes the calls of a user's state machine where its classes are loaded: in a replay, a simulation or its peer.

`commands.py` opens the bytes, as it does for a recording. `zactor/replication/guards/machine_watch.py` reports the
calls.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from zactor.debug.display.commands import name_of, opened, opened_step, step_in
from zactor.debug.display.formatting import text_of_value
from zactor.kernel.cell import Cell, Mail
from zactor.kernel.formats.machine_calls import MachineStep
from zactor.recording.machines import function_for, place_of_method, shapes_of
from zactor.values.texts.phrases import cut_after

COMMANDS_SHOWN = 3
COMMAND_LENGTH_MAX = 200


class ShownStep:
    """A call of a machine as people see it. Its `repr` has the commands, and `function` is the method that runs."""

    def __init__(self, step: MachineStep) -> None:
        kind = step.machine.__class__
        self._shapes = shapes_of(kind)
        self._commands = opened_step(step)
        functions = {function_for(kind, name_of(each), is_query=step.is_query) for each in self._commands}
        self.function = functions.pop() if len(functions) == 1 else None
        self.place = place_of_method(self.function)

    def __repr__(self) -> str:
        more = len(self._commands) - COMMANDS_SHOWN
        return _listed(self._commands[:COMMANDS_SHOWN]) + (f" and {more} more" if more > 0 else "")

    def result_text(self, result: bytes | Sequence[bytes]) -> str:
        """Return the answers of the call for people."""
        answers = [result] if isinstance(result, bytes) else result
        return _listed(opened(each, self._shapes.answers) for each in answers)


def _listed(values: Iterable[Any]) -> str:
    return ", ".join(cut_after(text_of_value(each), COMMAND_LENGTH_MAX) for each in values)


class StepSources:
    """Joins the calls of a replayed machine to the messages that asked for them, which came in earlier turns."""

    def __init__(self) -> None:
        self._waiting: defaultdict[object, list[Mail]] = defaultdict(list)
        self._applied: set[object] = set()

    def note(self, cell: Cell, mail: Mail) -> bool:
        """Note a message, and return whether it asks for a call that is still to come."""
        step = step_in(cell, mail.message)
        keys = [] if step is None else [key for key in _keys_of(step) if key not in self._applied]
        for key in keys:
            self._waiting[key].append(mail)
        return bool(keys)

    def mails_of(self, step: MachineStep) -> list[Mail]:
        """Return the messages that have asked for a call. A follower has none, and a leader may have several."""
        self._applied.update(step.submits)
        if step.is_query:
            return self._waiting.pop(id(step.bodies[0]), [])
        return [mail for key in _keys_of(step) for mail in self._waiting.get(key, ())]


def _keys_of(step: MachineStep) -> list[object]:
    """A query keeps the very object of its message's body, and a command has the numbers of its submit."""
    return [id(step.bodies[0])] if step.is_query else list(dict.fromkeys(step.submits))
