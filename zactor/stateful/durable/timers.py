"""The timers of a durable actor. Each timer is an entry of the state; the kernel's timers only wake the actor.

`on_start` runs at each start. If its calls of `every` made new timers, each restart would add one more, and a daily
timer of an actor that restarts each hour would never fire. So these calls are *declarations*, which `declare` compares
with the stored timers. A timer that stays keeps its number and its next time, and an undeclared timer ends.

A time by the wall clock alone would be late after that clock is set back. A time by the steady clock alone means
nothing after a reboot. So a timer has both. The timer of a `Cron` has only the wall clock, which the calendar follows.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.clocks.hlc import WALL_MASK
from zactor.cron import Cron, corrected_ns, last_time_ns, next_time_ns, with_due
from zactor.errors import Failure, Unhandled
from zactor.kernel.cell import NOTHING, Cell
from zactor.kernel.tap import as_recorded
from zactor.kernel.versions import read_message
from zactor.message import BUILT_IN, Message, Opaque, no_handler
from zactor.stateful.durable.entries import NUMBER, TIMER, Entries, Kept, entries_of_kind, name_of
from zactor.stateful.durable.messages import Due
from zactor.stateful.limits.messages import StepDueByPermit, read_queued
from zactor.telemetry.current import outgoing

if TYPE_CHECKING:
    from zactor.stateful.limits.gate import StepGate

SPAN_NS_MAX = 1 << 62
"""The longest timer, of 146 years: a time has to fit into 64 bits."""

HELD_NS = 50 * 365 * 86_400_000_000_000
"""The time after which the kernel would wake an actor of a held topology."""

SKEW_NS = 50_000_000
"""The difference between the wall clock and the steady clock from which on the wall clock counts as set back."""

FULL_NS = 200_000_000
"""The time after which a timer comes again whose handler found an outbox full."""

BY_PERMIT_NS = 1
"""The `due_ns` of the timer of a queued step. Not a time but a permit fires that timer: see `limits/gate.py`."""

CRON_SPAN_NS = 86_400_000_000_000
"""The `span_ns` of each timer of a `Cron`. A replay compares spans, so the span must not depend on the time."""

ONCE, PERIODIC, DECLARED, CANCELLED = range(4)
"""Sorts of timers: of `after`, of `every` in a handler, of `every` in `on_start`, and the latter after `cancel`."""

_NO_TOKEN = 0  # the token of a queued step, which has no timer of the kernel


class Timer(NamedTuple):
    """The entry of a timer. `due_ns` is by the wall clock, `steady_due_ns` by the steady clock of the boot `boot`.

    A stored entry may end after `kept`. Only the entry of a `Cron` has a `line` and a `zone`.
    """

    due_ns: int
    span_ns: int
    kept: Kept
    sort: int = ONCE
    boot: int = 0
    steady_due_ns: int = 0
    line: str = ""
    zone: str = ""

    def entry(self) -> tuple[Any, ...]:
        """Return the stored form."""
        return self[:] if self.line or self.zone else self[:_LINE_INDEX]

    @property
    def trace(self) -> bytes | None:
        """The trace context of a single timer. It is stored in `zone`, which such a timer does not need."""
        return bytes.fromhex(self.zone) if self.zone and not self.line else None

    @property
    def is_of_user(self) -> bool:
        """Whether the user's code has set the timer, and not zactor for a step."""
        kind, _ = self.kept
        return not kind.startswith(BUILT_IN)

    @property
    def cron(self) -> Cron:
        """The schedule of a timer with a `line`."""
        return Cron(self.line, self.zone)

    @property
    def queued_step(self) -> StepDueByPermit:
        """The message of a timer that is due `BY_PERMIT_NS`."""
        _, body = self.kept
        return read_queued(body)


_SORT_INDEX = Timer._fields.index("sort")
_LINE_INDEX = Timer._fields.index("line")


def sort_of(entry: Sequence[Any]) -> int:
    """Return the `sort` in the entry of a timer."""
    sort: int = entry[_SORT_INDEX] if len(entry) > _SORT_INDEX else ONCE
    return sort


def timers_in(entries: Entries) -> dict[int, Timer]:
    """Return the stored timers by their numbers."""
    return {int(number): Timer(*entry) for number, entry in entries.of(TIMER)}


def replace_message(entries: Entries, number: int, kept: Kept) -> None:
    """Give a stored timer another message. The entry keeps its length, so the version that wrote it can read it."""
    entry = entries.values[f"{TIMER}{number}"]
    timer = Timer(*entry)._replace(kept=kept)
    entries.put(f"{TIMER}{number}", timer[: len(entry)])


def removable(entries: Entries, message: str) -> list[int]:
    """Return the numbers of the timers whose message is of a user's class with this name, but not the declared ones."""
    own = {number: timer for number, timer in timers_in(entries).items() if timer.is_of_user}
    return [number for number, timer in own.items() if timer.sort < DECLARED and name_of(timer.kept) == message]


def must_park(timer: Timer, failure: Failure) -> bool:
    """Return whether the message of a timer is parked after a failure. A periodic timer tries at its next time."""
    return timer.sort == ONCE or isinstance(failure, Unhandled)


class _Declaration(NamedTuple):
    """A timer of `on_start`. `message` is None if the code no longer has the stored message."""

    timer: Timer
    message: Message[Any] | None
    is_repeated: bool = False  # `every` has found it among the stored timers

    def is_same_as(self, other: _Declaration) -> bool:
        own = self.timer
        theirs = other.timer
        is_same_schedule = (own.span_ns, own.line, own.zone) == (theirs.span_ns, theirs.line, theirs.zone)
        return is_same_schedule and self.message == other.message


class Timers:
    """The timers of one actor. The `changes` of the running handler count from `commit` on."""

    gate: Callable[[], StepGate]
    """Returns the gate that fires the timers of queued steps. For an entity the shard talks to the gate."""

    def __init__(self, cell: Cell, entries: Entries) -> None:
        self._cell = cell
        self._entries = entries
        self.tokens: dict[int, int] = {}  # of the kernel's timers, by the numbers of ours
        self.changes: dict[int, Timer | None] = {}
        self.source = entries  # has the timers that can be cancelled; an export does while it is upgraded
        self._stored: dict[int, _Declaration] = {}  # the declarations that `on_start` has not repeated yet
        self._declared: dict[int, _Declaration] | None = None  # while `on_start` runs

    def is_queued(self, number: int) -> bool:
        """Return whether the gate fires a timer that waits, and not the kernel."""
        return self.tokens[number] == _NO_TOKEN

    # --- the context of the actor
    def after(self, span_ns: int, message: Message[object]) -> int:
        """Set a timer that fires once, and return the timer's number."""
        timer = self._new(span_ns, message, ONCE)
        number = self._entries.next_number(TIMER)
        trace = self._cell.kernel.current.trace
        self.changes[number] = timer if trace is None else timer._replace(zone=outgoing(trace).hex())
        return number

    def after_permit(self, message: StepDueByPermit) -> int:
        """Set the timer of a queued step, and return the timer's number."""
        number = self._entries.next_number(TIMER)
        trace = self._cell.kernel.current.trace or b""
        self.changes[number] = Timer(BY_PERMIT_NS, 0, self._entries.message(message), zone=trace.hex())
        return number

    def every(self, schedule: int | Cron, message: Message[object]) -> int:
        """Set or declare a timer with an interval in nanoseconds, or with a `Cron`. Return the timer's number."""
        sort = PERIODIC if self._declared is None else DECLARED
        if isinstance(schedule, Cron):
            wall_ns, _ = self._now()
            kept = self._new(0, message, sort).kept
            due_ns = next_time_ns(schedule, wall_ns)
            timer = Timer(due_ns, CRON_SPAN_NS, kept, sort, line=schedule.line, zone=schedule.zone)
        else:
            timer = self._new(schedule, message, sort)
        if self._declared is None:
            number = self._entries.next_number(TIMER)
            self.changes[number] = timer
            return number
        declaration = _Declaration(timer, message)
        number = next((number for number, old in self._stored.items() if old.is_same_as(declaration)), 0)
        if number:
            timer = self._stored.pop(number).timer._replace(kept=timer.kept)
            declaration = _Declaration(timer, message, is_repeated=True)
        else:
            number = self._entries.next_number(TIMER)
        self._declared[number] = declaration
        return number

    def cancel(self, number: int) -> bool:
        """Cancel a timer. Return False if the timer has fired, or was cancelled before."""
        if self._declared is not None and number in self._declared:
            declaration = self._declared.pop(number)
            if declaration.is_repeated:  # `declare` has to remove its entry, unless `on_start` declares it once more
                self._stored[number] = declaration
            return True
        entry = self.changes.get(number, self.source.values.get(f"{TIMER}{number}"))
        if entry is None or sort_of(entry) == CANCELLED:
            return False
        # The entry of a declared timer stays: else the next start would begin the timer again.
        self.changes[number] = Timer(*entry)._replace(sort=CANCELLED) if sort_of(entry) == DECLARED else None
        return True

    def _new(self, span_ns: int, message: Message[object], sort: int) -> Timer:
        if type(message) not in self._cell.handlers:
            raise no_handler(self._cell.kind, message)
        span_ns = max(0, min(span_ns, SPAN_NS_MAX))
        # A declared timer needs no shapes: each start declares the timer again, with the classes of that time.
        kept = self._entries.message(message) if sort == DECLARED else self._entries.timer_message(message)
        wall_ns, steady_ns = self._now()
        return Timer(wall_ns + span_ns, span_ns, kept, sort, self._cell.kernel.world.boot, steady_ns + span_ns)

    def _now(self) -> tuple[int, int]:
        """Return the time by the wall clock and by the steady clock. A recording has both for each turn."""
        kernel = self._cell.kernel
        return kernel.hlc & WALL_MASK, kernel.now_ns

    def due_in(self, left_ns: int, timer: Timer) -> Timer:
        """Return a timer that is due after this time."""
        wall_ns, steady_ns = self._now()
        return timer._replace(
            due_ns=wall_ns + left_ns, boot=self._cell.kernel.world.boot, steady_due_ns=steady_ns + left_ns
        )

    def commit(self) -> None:
        """Make the changes of a handler that has ended."""
        for number, timer in self.changes.items():
            if timer is not None and timer.sort != CANCELLED:
                self.put(number, timer, 0 if timer.line else timer.span_ns)
            elif number in self.tokens:  # else the timer does not wait: it is new, or it has fired
                self.end(number)
                if timer is not None:
                    self._entries.put(f"{TIMER}{number}", timer.entry())
        self.changes = {}

    # --- timers that are due
    def take(self, number: int) -> Timer:
        """Return a timer that is due. Remove its entry, or set a periodic timer for the next time."""
        timer = Timer(*self._entries.values[f"{TIMER}{number}"])
        if timer.sort == ONCE:
            self._entries.drop(f"{TIMER}{number}")
            return timer
        wall_ns, _ = self._now()
        if timer.line:
            left_ns = 0
            # The clock of a handler stands still during a long turn, and must not be before the time that was due.
            wall_ns = min(wall_ns, self._cell.kernel.hlc & WALL_MASK)
            next_timer = timer._replace(due_ns=next_time_ns(timer.cron, max(wall_ns, timer.due_ns)))
            timer = self._with_due(timer, last_time_ns(timer.cron, timer.due_ns, wall_ns))
        else:
            late_ns = max(0, wall_ns - timer.due_ns)
            left_ns = timer.span_ns - late_ns % timer.span_ns  # times that were missed are left out
            next_timer = self.due_in(left_ns, timer)
        self._cell.kernel.run_for(NOTHING, self.put, number, next_timer, left_ns)  # each time begins a trace
        return timer

    def _with_due(self, timer: Timer, due_ns: int) -> Timer:
        message = self._read(self._entries, timer)
        if message is None:  # the caller parks such a message
            return timer
        return timer._replace(kept=self._entries.message(with_due(message, timer.cron, due_ns)))

    def put(self, number: int, timer: Timer, left_ns: int) -> None:
        """Store a timer, and have the kernel bring `Due` after that time. A `Cron` also waits for the wall clock."""
        self._entries.put(f"{TIMER}{number}", timer.entry())
        self._wake(number, timer, left_ns)

    def end(self, number: int) -> None:
        """Remove a timer that waits."""
        name = f"{TIMER}{number}"
        token = self.tokens.pop(number)
        if token == _NO_TOKEN:
            self.gate().unqueue(self._cell.name, Timer(*self._entries.values[name]).queued_step.key)
        self._entries.drop(name)
        self._cell.kernel.waits.cancel_timer(self._cell, token)

    def _wake(self, number: int, timer: Timer, left_ns: int) -> None:
        cell = self._cell
        due = Due(message=name_of(timer.kept), timer=number)
        if cell.kernel.is_on_hold:  # the token is for `cancel`, and the release restarts the process
            self.tokens[number] = cell.kernel.waits.after(cell, HELD_NS, due)
            return
        if timer.due_ns == BY_PERMIT_NS:
            self.tokens[number] = _NO_TOKEN
            self.gate().queue(cell.name, timer.queued_step, cell.kernel.waits.on_demand(cell, due))
            return
        self.tokens[number] = cell.kernel.waits.after(cell, left_ns, due)
        if timer.line:
            cell.kernel.waits.hold_until(self.tokens[number], timer.due_ns)

    def message_of(self, due: Message[Any]) -> Opaque | None:
        """Return the message of the timer for which a `Due` comes. None: this is no `Due`, or the timer has ended."""
        entry = self._entries.values.get(f"{TIMER}{due.timer}") if isinstance(due, Due) else None
        return None if entry is None else self._entries.opaque(Timer(*entry).kept)

    def replace(self, due: Due, message: Message[Any]) -> None:
        """Give a timer another message, for a replay with other values."""
        replace_message(self._entries, due.timer, self._entries.message(message))

    # --- starts
    def begin_declaring(self, source: Entries) -> None:
        """Take the next calls of `every` for declarations, to be compared with the timers of `source`."""
        self._stored = {}
        self._declared = {}
        for name, entry in source.values.items():
            if name[0] == TIMER and sort_of(entry) >= DECLARED:
                timer = Timer(*entry)
                self._stored[int(name[1:])] = _Declaration(timer, self._read(source, timer))

    def declare(self, source: Entries) -> bool:
        """Give `source` just the declared timers that `on_start` has named. Return whether a timer has changed."""
        stored = self._stored
        declared = self._declared or {}
        self.forget_declared()
        if not (stored or declared):
            return False
        new = {number: each for number, each in declared.items() if f"{TIMER}{number}" not in source.values}
        has_changed = bool(new or stored)
        for number, declaration in new.items():
            old_number = _predecessor(stored, new, declaration.message)
            if old_number:  # the timer keeps its number, which an attribute may have
                del declared[number]
                declared[old_number] = declaration._replace(timer=self._changed(stored.pop(old_number), declaration))
        for number in stored:
            source.drop(f"{TIMER}{number}")
        for number, declaration in declared.items():
            source.put(f"{TIMER}{number}", declaration.timer.entry())
            if source is not self._entries:
                self._share_layout(declaration.timer, source)
        return has_changed

    def _share_layout(self, timer: Timer, export: Entries) -> None:
        """Give an export the layout of a declared message. An upgrade reads all timers of the export."""
        kind, _ = timer.kept
        for name in entries_of_kind(kind):
            if name in self._entries.values:
                export.put(name, self._entries.values[name])

    def forget_declared(self) -> None:
        """End the declarations."""
        self._stored = {}
        self._declared = None

    def _changed(self, old: _Declaration, new: _Declaration) -> Timer:
        """Return a timer whose schedule or message has changed. An interval ends no later than either would."""
        if old.timer.sort == CANCELLED:
            return new.timer._replace(sort=CANCELLED) if old.message == new.message else new.timer
        if not new.timer.line:
            return self.due_in(min(self._left_ns(old.timer), new.timer.span_ns), new.timer)
        # An entity may first run its new code when the old time is due. If the new line has that time, it still fires.
        wall_ns, _ = self._now()
        return new.timer._replace(due_ns=next_time_ns(new.timer.cron, min(wall_ns, old.timer.due_ns - 1)))

    def _read(self, source: Entries, timer: Timer) -> Message[object] | None:
        try:
            return read_message(self._cell, source.opaque(timer.kept))
        except Exception:  # the new code does not have this message
            return None

    def resume(self) -> bool:
        """Go on with the stored timers. Return whether the clock was set back, so that entries have changed."""
        entries = self._entries
        if _NO_TOKEN in self.tokens.values():  # `state restore` has replaced the queued steps
            self.gate().unqueue_all(self._cell.name)
        for token in self.tokens.values():
            self._cell.kernel.waits.cancel_timer(self._cell, token)
        self.tokens = {}
        has_changed = False
        timers = timers_in(entries)
        for _, number in sorted((timer.due_ns, number) for number, timer in timers.items()):
            stored = timers[number]
            timer = stored
            if timer.sort == CANCELLED:
                continue
            left_ns = 0 if timer.line else self._left_ns(timer)
            wall_ns, _ = self._now()
            if timer.line:
                timer = timer._replace(due_ns=corrected_ns(timer.cron, timer.due_ns, wall_ns))
            elif timer.due_ns - wall_ns > left_ns + SKEW_NS:  # else the span would begin again at each start
                timer = self.due_in(left_ns, timer)
            if timer != stored:
                entries.put(f"{TIMER}{number}", timer.entry())
                has_changed = True
            self._wake(number, timer, left_ns)
        return has_changed

    def _left_ns(self, timer: Timer) -> int:
        """Return the time until a timer is due, by the clock that has advanced more, and at most the timer's span."""
        wall_ns, steady_ns = self._now()
        left_ns = max(0, min(timer.span_ns, timer.due_ns - wall_ns))
        steady_left_ns = max(0, timer.steady_due_ns - steady_ns)
        if not timer.steady_due_ns or steady_left_ns + SKEW_NS > left_ns:
            return left_ns
        return steady_left_ns if self._is_of_this_boot(timer) else left_ns

    def _is_of_this_boot(self, timer: Timer) -> bool:
        return bool(as_recorded(self._cell, int(timer.boot == self._cell.kernel.world.boot)))

    def count_beyond(self, source: Entries) -> None:
        """Give new timers numbers that the actor of an export has never had."""
        last = source.values.pop(NUMBER + TIMER, 0)
        if last > self._entries.values.get(NUMBER + TIMER, 0):
            self._entries.put(NUMBER + TIMER, last)


def _predecessor(stored: dict[int, _Declaration], new: dict[int, _Declaration], message: Message[object] | None) -> int:
    """Return the number of the stored timer that a new declaration changes, or 0.

    That is a timer with an equal message, or else the only timer with a message of that class.
    """
    old_of_class = [number for number, old in stored.items() if old.message.__class__ is message.__class__]
    for number in old_of_class:
        if stored[number].message == message:
            return number
    new_of_class = [each for each in new.values() if each.message.__class__ is message.__class__]
    return old_of_class[0] if len(old_of_class) == len(new_of_class) == 1 else 0
