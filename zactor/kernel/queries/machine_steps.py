"""Makes each call of a user's state machine, so that the tools can tell its work from that of its peer."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from zactor.kernel.formats.timeline import LAP_NS
from zactor.kernel.queries.inspection import SLOW_EVERY_NS, SLOW_NS

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell
    from zactor.kernel.formats.machine_calls import MachineStep

R = TypeVar("R")


class MachineSteps:
    """The calls of the machine in `cell`. `step_of` makes a call's step, and `described` its text and place."""

    def __init__(
        self,
        cell: Cell,
        step_of: Callable[[Any, Iterable[int]], MachineStep],
        described: Callable[[MachineStep], tuple[str, str]],
    ) -> None:
        self._cell = cell
        self._step_of = step_of
        self._described = described
        self._singly_until_ns = 0

    def wants_single_commands(self) -> bool:
        """Return whether to pass each command alone, because the owner watches or a recent batch was slow."""
        kernel = self._cell.kernel
        return kernel.hooks.around_machine is not None or kernel.now_ns < self._singly_until_ns

    def call(self, method: Callable[[Any], R], given: object, sequences: Iterable[int]) -> R:
        """Return `method(given)`. The owner's hook makes the call if there is one, and otherwise it is timed."""
        kernel = self._cell.kernel
        if kernel.hooks.around_machine is not None:
            result: R = kernel.hooks.around_machine(self._step_of(given, sequences), partial(method, given))
            return result
        began_ns = kernel.world.now_ns()
        try:
            return method(given)
        finally:
            busy_ns = kernel.world.now_ns() - began_ns
            if busy_ns > LAP_NS:
                kernel.slow.add_part(began_ns, busy_ns, partial(self._described, self._step_of(given, sequences)))
            if busy_ns > SLOW_NS:
                self._singly_until_ns = began_ns + 2 * SLOW_EVERY_NS
