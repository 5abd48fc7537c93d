"""The timers of a durable actor. They are entries, so they outlive the process; the kernel's timers only wake it."""

from __future__ import annotations

from typing import Any

from zactor.durability.entries import NUMBER, TIMER, Entries, name_of
from zactor.durability.messages import Due
from zactor.hlc import WALL_MASK
from zactor.kernel.cell import Cell
from zactor.message import Message, Opaque

SPAN_NS_MAX = 1 << 62
"""The longest timer, of 146 years: its time has to fit into 64 bits."""


class Timers:
    """The timers of one actor. `changes` are those of the running handler, and count from `commit` on."""

    def __init__(self, cell: Cell, entries: Entries) -> None:
        self._cell, self._entries = cell, entries
        self.tokens: dict[int, int] = {}  # the kernel's, by our numbers
        self.changes: dict[int, Any] = {}
        self.source = entries  # has the timers that can be cancelled; a copy does while it is upgraded

    def after(self, span_ns: int, message: Message[Any]) -> int:
        """Do an `Actor.after`."""
        if type(message) not in self._cell.handlers:
            raise TypeError(f"{self._cell.kind.__name__} has no handler for {type(message).__name__}")
        number, span_ns = self._entries.next_number(TIMER), max(0, min(span_ns, SPAN_NS_MAX))
        self.changes[number] = (self._cell.kernel.hlc & WALL_MASK) + span_ns, span_ns, self._entries.message(message)
        return number

    def cancel(self, number: int) -> bool:
        """Do an `Actor.cancel`."""
        if self.changes.get(number, self.source.values.get(f"{TIMER}{number}")) is None:
            return False
        self.changes[number] = None
        return True

    def commit(self) -> None:
        """Make the changes of a handler that has ended."""
        for number, timer in self.changes.items():
            if timer is not None:
                self._entries.put(f"{TIMER}{number}", timer)
                self.wake(number, timer[1])
            elif number in self.tokens:
                self._entries.drop(f"{TIMER}{number}")
                self._cell.kernel.waits.cancel_timer(self._cell, self.tokens.pop(number))
        self.changes = {}

    def wake(self, number: int, span_ns: int) -> None:
        """Have the kernel bring `Due` after that time."""
        due = Due(message=name_of(self._entries.values[f"{TIMER}{number}"][2]), timer=number)
        self.tokens[number] = self._cell.kernel.waits.after(self._cell, span_ns, due)

    def message_of(self, due: Message[Any]) -> Opaque | None:
        """Return the message of the timer for which a `Due` comes. None: it is no `Due`, or was cancelled."""
        timer = self._entries.values.get(f"{TIMER}{due.timer}") if isinstance(due, Due) else None
        return None if timer is None else self._entries.opaque(timer[2])

    def replace(self, due: Due, message: Message[Any]) -> None:
        """Give a timer another message, for a replay with other values."""
        timer = self._entries.values[f"{TIMER}{due.timer}"]
        self._entries.put(f"{TIMER}{due.timer}", (*timer[:2], self._entries.message(message), *timer[3:]))

    def resume(self) -> None:
        """Go on with the timers of the entries. A clock that was set back makes none longer than it was."""
        kernel, entries = self._cell.kernel, self._entries
        for token in self.tokens.values():
            kernel.waits.cancel_timer(self._cell, token)
        self.tokens = {}
        for due_ns, number, span_ns in sorted((each[0], int(key), each[1]) for key, each in entries.of(TIMER)):
            self.wake(number, max(0, min(span_ns, due_ns - (kernel.hlc & WALL_MASK))))

    def count_beyond(self, source: Entries) -> None:
        """Give new timers numbers that the actor of a copy has never had."""
        last = source.values.pop(NUMBER + TIMER, 0)
        if last > self._entries.values.get(NUMBER + TIMER, 0):
            self._entries.put(NUMBER + TIMER, last)
