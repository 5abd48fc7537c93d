"""Holds the timers of a stage's actors back, so that a script chooses whose timer fires next.

A timer is held at the moment when it is due, and stays a timer of its kernel. So no timer fires early, the actor can
still cancel a held timer, and the timer ends with its actor. To the actor it looks as if its clock were slow.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from zactor.debug.display.shown import own_message
from zactor.kernel.actors.timing import keeps_shards
from zactor.kernel.cell import Cell
from zactor.sim.holding import means


class TimerSelection(NamedTuple):
    """The timers of some actors or nodes, whose messages have one of the classes `kinds`; without any, all timers."""

    nodes: tuple[str, ...]
    kinds: tuple[type, ...]

    def has(self, actor: str, message: Any) -> bool:
        """Return whether a timer of an actor is among these."""
        return any(means(node, actor) for node in self.nodes) and isinstance(message, self.kinds or object)

    def __str__(self) -> str:
        kinds = " or ".join(kind.__name__ for kind in self.kinds)
        return f"timer {kinds}".strip() + f" of {', '.join(self.nodes)}"


class _HeldTimer(NamedTuple):
    cell: Cell
    message: Any
    fire: Callable[[], bool]  # makes the timer due again; False if it was cancelled, or has ended with its actor


class TimerHolding:
    """The holds on timers, and the timers that wait. `is_up` says whether the process of an actor still runs."""

    def __init__(self, is_up: Callable[[Cell], bool]) -> None:
        self._is_up = is_up
        self._rules: list[tuple[TimerSelection, bool]] = []  # with True for a hold; the last rule that fits decides
        self._held: list[_HeldTimer] = []  # in the order in which they became due
        self._next: TimerSelection | None = None  # one of these may pass

    def hold(self, selection: TimerSelection) -> None:
        """Hold these timers when they are due."""
        self._rules.append((selection, True))

    def release(self, selection: TimerSelection) -> None:
        """Stop holding these timers. Those that wait fire when time passes."""
        self._rules.append((selection, False))
        while self._fire_oldest(selection):
            pass

    def let_one_pass(self, selection: TimerSelection | None) -> None:
        """Let the oldest of these timers fire, or else the next that is due. None takes that permission back."""
        self._next = selection
        if selection is not None:
            self._fire_oldest(selection)

    def holds(self, cell: Cell, message: Any, fire: Callable[[], bool]) -> bool:
        """Return whether a timer that is due has to wait, and keep it if so. This is the kernel's `holds_timer`."""
        if cell.sharding is not None or keeps_shards(cell):  # these are the heartbeats and elections of shards
            return False
        message = own_message(cell, message)
        if cell.durable is not None and message.wire.startswith("zactor."):  # such as the retry of a delivery
            return False
        if self._next is not None and self._next.has(cell.name, message):
            self._next = None
            return False
        is_held = next((is_hold for each, is_hold in reversed(self._rules) if each.has(cell.name, message)), False)
        if is_held:
            self._held.append(_HeldTimer(cell, message, fire))
        return is_held

    def _fire_oldest(self, selection: TimerSelection) -> bool:
        """Make the oldest of these held timers due again. Return whether there was one."""
        for timer in [each for each in self._held if selection.has(each.cell.name, each.message)]:
            self._held = [each for each in self._held if each is not timer]
            if self._is_up(timer.cell) and timer.fire():
                return True
        return False
