"""The timers of a durable actor. They are entries, so they outlive the process; the kernel's timers only wake it.

`on_start` runs at each start, so its calls of `every` are declarations: `Timers.declare` compares them with the stored
ones. A timer that stays keeps its number and its next time, a new one begins, and one that is no longer declared ends.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.durability.entries import NUMBER, TIMER, Entries, Kept, name_of
from zactor.durability.messages import Due
from zactor.errors import Failure, Unhandled
from zactor.kernel.cell import NOTHING, Cell
from zactor.kernel.versions import read_message
from zactor.message import Message, Opaque

SPAN_NS_MAX = 1 << 62
"""The longest timer, of 146 years: its time has to fit into 64 bits."""

SKEW_NS = 50_000_000
"""The difference between the wall clock and the steady clock from which on the wall clock counts as set back."""

FULL_NS = 200_000_000
"""The time after which a timer comes again whose handler found an outbox full."""

ONCE, PERIODIC, DECLARED, CANCELLED = range(4)
"""Sorts of timers: of `after`, of `every` in a handler, of `every` in `on_start`, and the latter after `cancel`."""


class Timer(NamedTuple):
    """The entry of a timer. `due_ns` is by the wall clock, `steady_due_ns` by the steady clock of the boot `boot`.

    Entries of version 0.1 end after `kept`.
    """

    due_ns: int
    span_ns: int
    kept: Kept
    sort: int = ONCE
    boot: int = 0
    steady_due_ns: int = 0


def sort_of(entry: Any) -> int:
    """Return the `sort` in the entry of a timer."""
    sort: int = entry[3] if len(entry) > 3 else ONCE
    return sort


def must_park(timer: Timer, failure: Failure) -> bool:
    """Return whether the message of a timer is parked after a failure. Else its next time is the next attempt."""
    return timer.sort == ONCE or isinstance(failure, Unhandled)


class Timers:
    """The timers of one actor. `changes` are those of the running handler, and count from `commit` on."""

    def __init__(self, cell: Cell, entries: Entries) -> None:
        self._cell = cell
        self._entries = entries
        self.tokens: dict[int, int] = {}  # the kernel's, by our numbers
        self.changes: dict[int, Timer | None] = {}
        self.source = entries  # has the timers that can be cancelled; a copy does while it is upgraded
        self._stored: dict[int, tuple[Timer, Any]] = {}  # declared ones that `on_start` has not named yet
        self._declared: dict[int, tuple[Timer, Any]] | None = None  # while `on_start` runs

    # --- the context of the actor
    def after(self, span_ns: int, message: Message[Any], sort: int = ONCE) -> int:
        """Do an `Actor.after`."""
        timer = self._new(span_ns, message, sort)
        number = self._entries.next_number(TIMER)
        self.changes[number] = timer
        return number

    def every(self, span_ns: int, message: Message[Any]) -> int:
        """Do an `Actor.every`."""
        if self._declared is None:
            return self.after(span_ns, message, PERIODIC)
        timer = self._new(span_ns, message, DECLARED)
        same = (number for number, (old, its) in self._stored.items() if (old.span_ns, its) == (timer.span_ns, message))
        number = next(same, 0)
        if number:
            timer = self._stored.pop(number)[0]._replace(kept=timer.kept)
        number = number or self._entries.next_number(TIMER)
        self._declared[number] = timer, message
        return number

    def cancel(self, number: int) -> bool:
        """Do an `Actor.cancel`."""
        if self._declared is not None and number in self._declared:
            del self._declared[number]
            return True
        entry = self.changes.get(number, self.source.values.get(f"{TIMER}{number}"))
        if entry is None or sort_of(entry) == CANCELLED:
            return False
        # The entry of a declared one stays: else the next start would begin it again.
        self.changes[number] = Timer(*entry)._replace(sort=CANCELLED) if sort_of(entry) == DECLARED else None
        return True

    def _new(self, span_ns: int, message: Message[Any], sort: int) -> Timer:
        if type(message) not in self._cell.handlers:
            raise TypeError(f"{self._cell.kind.__name__} has no handler for {type(message).__name__}")
        span_ns = max(0, min(span_ns, SPAN_NS_MAX))
        # Each start declares its timers again, with the classes that it has.
        kept = self._entries.message(message) if sort == DECLARED else self._entries.timer_message(message)
        wall_ns, steady_ns = self._now()
        return Timer(wall_ns + span_ns, span_ns, kept, sort, self._cell.kernel.boot, steady_ns + span_ns)

    def _now(self) -> tuple[int, int]:
        """Return the time by the wall clock and by the steady clock. A recording has both for each turn."""
        kernel = self._cell.kernel
        return kernel.hlc & WALL_MASK, kernel.now_ns

    def due_in(self, left_ns: int, timer: Timer) -> Timer:
        """Return a timer that is due after this time."""
        wall_ns, steady_ns = self._now()
        return timer._replace(due_ns=wall_ns + left_ns, boot=self._cell.kernel.boot, steady_due_ns=steady_ns + left_ns)

    def commit(self) -> None:
        """Make the changes of a handler that has ended."""
        for number, timer in self.changes.items():
            if timer is not None and timer.sort != CANCELLED:
                self.put(number, timer, timer.span_ns)
            elif number in self.tokens:
                self.end(number)
                if timer is not None:
                    self._entries.put(f"{TIMER}{number}", tuple(timer))
        self.changes = {}

    # --- timers that are due
    def take(self, number: int) -> Timer:
        """Return a timer that is due, and remove it, or set a periodic one for its next time."""
        timer = Timer(*self._entries.values[f"{TIMER}{number}"])
        if timer.sort == ONCE:
            self._entries.drop(f"{TIMER}{number}")
            return timer
        kernel = self._cell.kernel
        late_ns = max(0, self._now()[0] - timer.due_ns)
        left_ns = timer.span_ns - late_ns % timer.span_ns  # times that were missed are left out
        kernel.run_for(NOTHING, self.put, number, self.due_in(left_ns, timer), left_ns)  # each time begins a trace
        return timer

    def put(self, number: int, timer: Timer, left_ns: int) -> None:
        """Keep a timer, and have the kernel bring `Due` after that time."""
        self._entries.put(f"{TIMER}{number}", tuple(timer))
        self._wake(number, timer, left_ns)

    def end(self, number: int) -> None:
        """Remove a timer that waits."""
        self._entries.drop(f"{TIMER}{number}")
        self._cell.kernel.waits.cancel_timer(self._cell, self.tokens.pop(number))

    def _wake(self, number: int, timer: Timer, left_ns: int) -> None:
        due = Due(message=name_of(timer.kept), timer=number)
        self.tokens[number] = self._cell.kernel.waits.after(self._cell, left_ns, due)

    def message_of(self, due: Message[Any]) -> Opaque | None:
        """Return the message of the timer for which a `Due` comes. None: it is no `Due`, or was cancelled."""
        timer = self._entries.values.get(f"{TIMER}{due.timer}") if isinstance(due, Due) else None
        return None if timer is None else self._entries.opaque(timer[2])

    def replace(self, due: Due, message: Message[Any]) -> None:
        """Give a timer another message, for a replay with other values."""
        timer = self._entries.values[f"{TIMER}{due.timer}"]
        self._entries.put(f"{TIMER}{due.timer}", (*timer[:2], self._entries.message(message), *timer[3:]))

    # --- starts
    def begin_declaring(self, source: Entries) -> None:
        """Take the next calls of `every` for declarations, to be compared with the timers of `source`."""
        self._stored = {}
        self._declared = {}
        for name, entry in source.values.items():
            if name[0] == TIMER and sort_of(entry) >= DECLARED:
                self._stored[int(name[1:])] = Timer(*entry), self._read(source, Timer(*entry))

    def declare(self, source: Entries) -> bool:
        """Make the declared timers of `source` those that `on_start` has named. Return whether that changed any."""
        stored = self._stored
        declared = self._declared or {}
        self.forget_declared()
        if not (stored or declared):
            return False
        new = {number: each for number, each in declared.items() if f"{TIMER}{number}" not in source.values}
        has_changed = bool(new or stored)
        for number, (timer, message) in new.items():
            before = _predecessor(stored, new, message)
            if before:  # it keeps the number, which an attribute may have
                del declared[number]
                declared[before] = self._changed(*stored.pop(before), timer, message), message
        for number in stored:
            source.drop(f"{TIMER}{number}")
        for number, (timer, _) in declared.items():
            source.put(f"{TIMER}{number}", tuple(timer))
        return has_changed

    def forget_declared(self) -> None:
        """End the declarations."""
        self._stored = {}
        self._declared = None

    def _changed(self, old: Timer, old_message: Any, new: Timer, message: Any) -> Timer:
        """Return a timer whose interval or message has changed. It comes no later than either would."""
        if old.sort == CANCELLED:
            return new._replace(sort=CANCELLED) if old_message == message else new
        return self.due_in(min(self._left_ns(old), new.span_ns), new)

    def _read(self, source: Entries, timer: Timer) -> Message[Any] | None:
        try:
            return read_message(self._cell, source.opaque(timer.kept))
        except Exception:  # the new code does not have this message, so it does not declare the timer
            return None

    def resume(self) -> bool:
        """Go on with the timers of the entries. Return whether the clock was set back, so that entries have changed."""
        kernel = self._cell.kernel
        entries = self._entries
        for token in self.tokens.values():
            kernel.waits.cancel_timer(self._cell, token)
        self.tokens = {}
        has_changed = False
        for _, number, entry in sorted((entry[0], int(key), entry) for key, entry in entries.of(TIMER)):
            timer = Timer(*entry)
            if timer.sort == CANCELLED:
                continue
            left_ns = self._left_ns(timer)
            if timer.due_ns - self._now()[0] > left_ns + SKEW_NS:  # else it would begin again at each start
                entries.put(f"{TIMER}{number}", tuple(self.due_in(left_ns, timer)))
                has_changed = True
            self._wake(number, timer, left_ns)
        return has_changed

    def _left_ns(self, timer: Timer) -> int:
        """Return the time until a timer is due, by the clock that has advanced more. It is never more than its span."""
        wall_ns, steady_ns = self._now()
        left_ns = max(0, min(timer.span_ns, timer.due_ns - wall_ns))
        steady_left_ns = max(0, timer.steady_due_ns - steady_ns)
        if not timer.steady_due_ns or steady_left_ns + SKEW_NS > left_ns:
            return left_ns
        return steady_left_ns if self._is_of_this_boot(timer) else left_ns

    def _is_of_this_boot(self, timer: Timer) -> bool:
        kernel = self._cell.kernel
        is_same_boot = int(timer.boot == kernel.boot)
        return bool(is_same_boot if kernel.tap is None else kernel.tap.reading(self._cell, is_same_boot))

    def count_beyond(self, source: Entries) -> None:
        """Give new timers numbers that the actor of a copy has never had."""
        last = source.values.pop(NUMBER + TIMER, 0)
        if last > self._entries.values.get(NUMBER + TIMER, 0):
            self._entries.put(NUMBER + TIMER, last)


def _predecessor(stored: dict[int, tuple[Timer, Any]], new: dict[int, tuple[Timer, Any]], message: Any) -> int:
    """Return the stored timer that a new declaration changes, or 0: one with its message, or the only of its class."""
    kin = [number for number, (_, its) in stored.items() if its.__class__ is message.__class__]
    equal = [number for number in kin if stored[number][1] == message]
    is_alone = len(kin) == sum(its.__class__ is message.__class__ for _, its in new.values()) == 1
    return equal[0] if equal else kin[0] if is_alone else 0
