"""Shows the tools each call of a user's state machine, which they would otherwise take for work of its peer.

A peer's cell has its `MachineWatch` as `machine`. Through it, a replay, an invariant and `slow_handler` reach the
user's object and its methods. The machines that zactor ships have none, and cost nothing more.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from zactor.kernel.formats.machine_calls import MachineStep
from zactor.kernel.queries.machine_steps import MachineSteps
from zactor.replication.guards.machine_guard import MachineGuard, class_of_machine
from zactor.replication.statemachine import Adapter, Entry

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell


class MachineWatch:
    """Passes commands and queries to the `guard` of the machine in `cell`. `kind` and `own` are the user's."""

    def __init__(self, cell: Cell, guard: MachineGuard) -> None:
        self._guard = guard
        self.kind = class_of_machine(guard.machine)
        self._adapter = guard.machine if isinstance(guard.machine, Adapter) else None
        self.own: Any = guard.machine if self._adapter is None else self._adapter.machine
        self._steps = MachineSteps(cell, self._step, self._described)

    @property
    def has_state(self) -> bool:
        """Whether `own` has a whole state. A halt may leave half of one, and a typed machine begins without any."""
        return self._guard.halt is None and (self._adapter is None or self._adapter.definition_marks()[0] != 0)

    def apply(self, entries: Sequence[Entry], sequences: Iterable[int]) -> list[bytes]:
        """Do `MachineGuard.apply`. `sequences` has the number of each entry's submit.

        A machine of bytes always gets the whole batch, since its result may depend on the bounds of batches.
        """
        if self._adapter is None or not self._steps.wants_single_commands():
            return self._steps.call(self._guard.apply, entries, sequences)
        pairs = zip(entries, sequences, strict=True)
        return [self._steps.call(self._guard.apply, [entry], [sequence])[0] for entry, sequence in pairs]

    def query(self, body: bytes) -> bytes:
        """Do `MachineGuard.query`."""
        return self._steps.call(self._guard.query, body, ())

    def _step(self, given: Sequence[Entry] | bytes, sequences: Iterable[int]) -> MachineStep:
        if isinstance(given, bytes):
            return MachineStep(self.own, [given], [], is_query=True)
        submits = [(entry.session, sequence) for entry, sequence in zip(given, sequences, strict=True)]
        return MachineStep(self.own, [entry.body for entry in given], submits, is_query=False)

    def _described(self, step: MachineStep) -> tuple[str, str]:
        from zactor.debug.replays.machine_steps import ShownStep  # slow to import, and rarely needed

        shown = ShownStep(step)
        return repr(shown), shown.place
