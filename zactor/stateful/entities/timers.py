"""Fires the timers of a shard's entities, from rows that are sorted by the wall clock.

A timer must fire also while the entity is on disk. A kernel timer for each would fill the memory, and a new leader
would have to read all entities first. So each timer has a second row, sorted by time, and only the earliest rows are in
memory: all rows below `_cursor`, committed or not. A row only wakes the entity, whose own entry decides. So a row may
be later than the timer, or be left over from a timer that has ended.

After a jump of the wall clock, the steady clock corrects the timers of this boot. A timer that has become due too early
is set again. For a timer that may be stored as too late, see `_correct_late`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
from sortedcontainers import SortedDict

from zactor.clocks.hlc import WALL_MASK
from zactor.cron import LOOK_NS, STAMP_NS, corrected_ns
from zactor.errors import Corrupt, Failure
from zactor.kernel.cell import Mail
from zactor.kernel.interface import RuntimeKernel
from zactor.message import encode
from zactor.stateful.durable.context import NoRoom
from zactor.stateful.durable.entries import TIMER
from zactor.stateful.durable.timers import BY_PERMIT_NS, FULL_NS, ONCE, SKEW_NS, Timer, must_park, sort_of
from zactor.stateful.entities import rows
from zactor.stateful.entities.store import NotCached
from zactor.stateful.limits.messages import StepDueByPermit
from zactor.stateful.limits.process import linked_limits, permits_of
from zactor.values.wire.codec import decode_any

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity
    from zactor.stateful.entities.shard import Shard

PAGE = 256
"""Rows that are read at once, and timers that fire in one turn."""

FAILED_NS = 10_000_000_000
"""The time after which a timer comes again whose entity cannot be read or started."""

JITTER_NS = 100_000

_LAST = rows.DUE + rows.END

PERMITTED_NS = BY_PERMIT_NS + 1
"""The time in the row of a queued step that has got its permit."""

FIRST_TIMED_ROW = rows.DUE + PERMITTED_NS.to_bytes(8)

PAGE_ROWS = 256
"""The number of rows that a shard reads in one turn, in about 3 ms."""


class TimerClock:
    """The offsets of the wall clock from the steady clock that one process has seen. `offset_ns` is the last one.

    The timers of a shard are ordered by the wall clock, since the shard may go on on any computer. A jump of that clock
    must still neither fire a timer early nor delay a timer. So each timer also has a time by the steady clock, from
    which `ShardTimers` corrects the timer after a jump.
    """

    def __init__(self, offset_ns: int) -> None:
        self.offset_ns = offset_ns
        self.highest_ns = offset_ns
        self._lowest_ns = offset_ns
        self.setbacks = 0  # counts the jumps back
        self._peak_ns = offset_ns  # the highest offset since the last jump back

    def observe(self, offset_ns: int) -> None:
        """Take a new reading."""
        self.offset_ns = offset_ns
        if offset_ns > self._peak_ns:
            self._peak_ns = offset_ns
            self.highest_ns = max(self.highest_ns, offset_ns)
        elif offset_ns < self._peak_ns - SKEW_NS:
            self._peak_ns = offset_ns
            self.setbacks += 1
        if offset_ns < self._lowest_ns:
            self._lowest_ns = offset_ns

    def recall(self, offset_ns: int) -> None:
        """Take an offset that an earlier process has seen during this boot."""
        if offset_ns > self.highest_ns + SKEW_NS:
            self.highest_ns = offset_ns
            self.setbacks += 1

    @property
    def has_jumped(self) -> bool:
        """Whether the two clocks have ever disagreed about the time that has passed."""
        return self.highest_ns - self._lowest_ns > SKEW_NS

    @property
    def lead_ns(self) -> int:
        """How far the wall clock was ahead at most, so by how much a timer may be stored as too late; or 0."""
        lead_ns = self.highest_ns - self.offset_ns
        return lead_ns if lead_ns > SKEW_NS else 0


class ShardTimers:
    """The timers of one shard."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._kernel: RuntimeKernel = shard.cell.kernel
        self._next: SortedDict[bytes, bytes] = SortedDict()
        self._cursor = FIRST_TIMED_ROW
        self.queued = ShardQueuedSteps(shard, self._add)
        self._alarms: list[int] = []  # the times of the kernel's timers by the steady clock, the earliest last
        self._is_reading = False
        self.is_due = True  # `fire` has something to do
        world = self._kernel.world
        self._clock = TimerClock(world.wall_ns() - world.now_ns())
        self._now_ns = 0  # by the wall clock, at the last `_read_clock`
        self._setbacks = 0  # of the clock, when the search for late timers last began
        self._maybe_late: deque[tuple[bytes, bytes]] = deque()
        self._late_cursor = _LAST
        self._stored_offset_ns: int | None = None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self._alarms == sorted(set(self._alarms), reverse=True), "a new alarm is earlier than all others"
        assert all(FIRST_TIMED_ROW <= row < self._cursor for row in self._next), "only the earliest rows are in memory"
        shard = self._shard
        may_have_rows = bool(self._next) or self._cursor != _LAST
        if may_have_rows and shard.is_running and shard.runtime.is_serving and not self._kernel.is_on_hold:
            assert self.is_due or self._alarms or self._is_reading, "something wakes the shard for its next timer"

    def load(self) -> None:
        """Recall how far the clock was ahead when an earlier term set timers."""
        boot, offset_ns = self._shard.entries.values.get(rows.CLOCK, (None, 0))
        if boot == self._kernel.world.boot:
            self._stored_offset_ns = offset_ns
            self._clock.recall(offset_ns)
        self.queued.resume()

    def _read_clock(self) -> None:
        world = self._kernel.world
        self._now_ns = world.wall_ns()
        self._clock.observe(self._now_ns - world.now_ns())

    def move(self, key: str, number: int, before: Any, entry: Any) -> None:
        """Note that a timer was set, has another time, or has ended. Each time of `every` begins a trace."""
        # `before` and `entry` are the stored fields of a `Timer`, or None where the entity has no such timer.
        before_ns = rows.due_of(before)
        due_ns = rows.due_of(entry)
        if before_ns == BY_PERMIT_NS:
            self.queued.remove(key, number, Timer(*before))
        elif before_ns is not None and before_ns != due_ns:
            self._remove(rows.due_row(before_ns, key, number))
        if due_ns == BY_PERMIT_NS:
            self.queued.add(key, number, Timer(*entry))
        elif due_ns is not None and before_ns != due_ns:
            is_once = sort_of(entry) == ONCE
            self._read_clock()
            self._add(rows.due_row(due_ns, key, number), encode(self._kernel.current.root if is_once else 0))

    def _add(self, row: bytes, value: bytes) -> None:
        self._shard.put(row, value)
        clock = self._clock
        if self._stored_offset_ns is None or clock.offset_ns > self._stored_offset_ns + SKEW_NS:
            self._stored_offset_ns = clock.offset_ns
            self._shard.entries.put(rows.CLOCK, (self._kernel.world.boot, clock.offset_ns))
        if clock.lead_ns and clock.setbacks != self._setbacks:
            self.is_due = True
        if row < self._cursor:
            self._next[row] = value
            if self._alarms:
                due_ns, _, _ = rows.parse_due(row)
                if due_ns - clock.offset_ns < self._alarms[-1]:
                    self.is_due = True
            else:
                self.is_due = True
            if len(self._next) > 2 * PAGE:
                self._cursor, _ = self._next.popitem()  # the last row stays in the shard, and a scan finds it

    def _remove(self, row: bytes) -> None:
        self._shard.put(row, None)
        self._next.pop(row, None)

    def fire(self) -> None:
        """Handle the timers that are due, for one turn, and set the alarm for the next one."""
        if self._is_reading or self._shard.is_busy:
            return
        self.is_due = False
        if self._kernel.is_on_hold:
            return
        self._read_clock()
        try:
            if self._clock.lead_ns and not self._correct_late():
                self.is_due = True
                self._shard.wake()
            for _ in range(PAGE):
                if not self._next and self._cursor != _LAST:
                    found, self._cursor = self._shard.scan(self._cursor, _LAST, PAGE)
                    self._next.update(found)
                    continue
                if not self._next:
                    return
                earliest_row, value = self._next.peekitem(0)
                if not self._fire(earliest_row, value):
                    return
        except NotCached as miss:
            self._is_reading = True
            self._shard.fetch(miss, self._on_read)
            self._shard.prefetch(key for due_ns, key, _ in map(rows.parse_due, self._next) if due_ns <= self._now_ns)
            return
        self.is_due = True
        self._shard.wake()

    def _on_read(self) -> None:
        self._is_reading = False
        self.is_due = True

    def _fire(self, row: bytes, value: bytes) -> bool:
        """Handle the earliest timer. Return False if that timer has to wait. Raises `NotCached`."""
        shard = self._shard
        due_ns, key, number = rows.parse_due(row)
        if due_ns > self._now_ns:
            self._set_alarm(due_ns)
            return False
        if shard.runtime.strikes.hold_if_in_doubt(f"{key} {number}", due_ns):
            self.is_due = True  # the shard gets a turn when that has ended
            return False
        try:
            pause_ns = self._handle(shard.entity(key), number, due_ns, decode_any(value))
        except Corrupt as error:
            shard.runtime.note("timer_postponed", key=key, because=str(error))
            pause_ns = FAILED_NS
        finally:
            shard.leave()
        self._remove(row)
        if pause_ns:
            self._add(rows.due_row(self._now_ns + pause_ns, key, number), value)
        shard.shell.must_write = True
        return True

    def _handle(self, entity: Entity, number: int, due_ns: int, root: int) -> int:
        """Give an entity the message of a timer. Return the pause before another attempt, or 0 if none is needed."""
        shard = self._shard
        name = f"{TIMER}{number}"
        if _own_due_ns(entity, number, due_ns) is None:
            return 0
        timer = Timer(*entity.entries.values[name])
        if self._clock.has_jumped and (self._steady_left_ns(timer) or 0) > SKEW_NS:
            self._correct(entity, number, root)
            return 0
        if timer.line and self._kernel.hlc & WALL_MASK < timer.due_ns:
            return STAMP_NS
        mail = shard.runtime.feed(entity, entity.entries.opaque(timer.kept), root)
        if timer.zone:
            mail.trace = timer.trace
        return self._kernel.run_for(mail, self._handle_timer, entity, timer, number, due_ns)

    def _handle_timer(self, entity: Entity, timer: Timer, number: int, due_ns: int) -> int:
        shard = self._shard
        name = f"{TIMER}{number}"
        # The crash marker blames this timer if the process dies. A transaction clears the marker at its end.
        is_tried = shard.runtime.strikes.mark_unless_killer(f"{entity.key} {number}", due_ns)
        if is_tried and entity.open() is not None:
            return FAILED_NS
        if not is_tried:
            entity.close()
            entity.entries.drop(name)
            return self._park(entity, timer, None)
        if rows.due_of(entity.entries.values.get(name)) != timer.due_ns:
            shard.runtime.strikes.crash_marker[-1] = 0  # no handler runs that would clear the marker
            return 0  # its new code has changed the timer
        timer = entity.timers.take(number)
        entity.may_refuse = True  # a full outbox may raise `NoRoom`: the timer then comes again
        try:
            entity.handle_kept(timer.kept, entity.name)
        except Failure as failure:
            shard.runtime.strikes.crash_marker[-1] = 0  # `handle_kept` may fail before its transaction
            entity.close()  # rolls back all unsaved entries, also the `take` above
            shard.start_keyless()  # `close` has dropped the object
            if isinstance(failure, NoRoom):
                return FULL_NS
            entity.timers.take(number)  # again after the rollback; `save` stores this
            if must_park(timer, failure):
                if name in entity.entries.values:  # a periodic timer, which `take` has set again
                    entity.entries.drop(name)
                return self._park(entity, timer, failure)
            entity.save()
        return 0

    def _park(self, entity: Entity, timer: Timer, error: Failure | None) -> int:
        kept = self._shard.shared.adopt(timer.kept, entity.entries)
        if isinstance(self._shard.shell.park(entity.key, kept, entity.name, error), NoRoom):
            entity.close()
            return FAILED_NS
        entity.save()
        return 0

    # --- after a jump of the wall clock
    def _steady_left_ns(self, timer: Timer) -> int | None:
        """Return the time until a timer is due by the steady clock; None for a timer of another boot."""
        if not timer.steady_due_ns or timer.boot != self._kernel.world.boot:
            return None
        return max(0, timer.steady_due_ns - (self._now_ns - self._clock.offset_ns))

    def _correct(self, entity: Entity, number: int, root: int) -> None:
        """Move a timer to the time that the steady clock gives, or a `Cron` to the time that the line gives."""
        timer = Timer(*entity.entries.values[f"{TIMER}{number}"])
        left_ns = self._steady_left_ns(timer)
        if timer.line:
            left_ns = corrected_ns(timer.cron, timer.due_ns, self._now_ns) - self._now_ns
        if left_ns is not None and abs(timer.due_ns - self._now_ns - left_ns) > SKEW_NS:
            entity.entries.put(f"{TIMER}{number}", timer._replace(due_ns=self._now_ns + left_ns).entry())
            self._kernel.run_for(Mail(None, 0, 0, root, 0, None), entity.save)

    def _correct_late(self) -> bool:
        """Correct the timers that would be due if the clock were still ahead. Return False if more such timers wait.

        To correct all timers at the jump would read all entities at once. This way each timer is still corrected in
        time, and no more rows are read than without the jump. Raises `NotCached`.
        """
        shard = self._shard
        clock = self._clock
        if clock.setbacks != self._setbacks:
            self._setbacks = clock.setbacks
            self._maybe_late.clear()
            self._late_cursor = rows.due_row(self._now_ns, "", 0)
        for _ in range(PAGE):
            if not self._maybe_late:
                if self._late_cursor == _LAST:
                    return True
                found, self._late_cursor = shard.scan(self._late_cursor, _LAST, PAGE)
                self._maybe_late += found
                continue
            row, value = self._maybe_late[0]
            due_ns, _, _ = rows.parse_due(row)
            if due_ns > self._now_ns + clock.lead_ns:
                self._set_alarm(due_ns - clock.lead_ns)
                return True
            self._correct_row(row, value)
            self._maybe_late.popleft()
        return False

    def _correct_row(self, row: bytes, value: bytes) -> None:
        shard = self._shard
        due_ns, key, number = rows.parse_due(row)
        try:
            entity = shard.entity(key)
            own_ns = _own_due_ns(entity, number, due_ns)
            if own_ns is None:
                return
            if own_ns < due_ns:  # the row is that of another attempt
                self._remove(row)
                self._add(rows.due_row(own_ns, key, number), value)
            self._correct(entity, number, decode_any(value))
        except Corrupt:
            return  # the row reports that when it is due
        finally:
            shard.leave()

    # --- alarms
    def _set_alarm(self, due_ns: int) -> None:
        due_ns = min(due_ns, self._now_ns + LOOK_NS)  # a `Cron` follows the wall clock, which may be set meanwhile
        steady_ns = due_ns - self._clock.offset_ns
        # Two readings of the offset differ a little, and that is no reason for another alarm.
        if not self._alarms or steady_ns < self._alarms[-1] - JITTER_NS:
            self._alarms.append(steady_ns)
            self._shard.later(due_ns - self._now_ns, partial(self._ring, steady_ns))

    def _ring(self, steady_ns: int) -> None:
        self._alarms.remove(steady_ns)
        self.is_due = True
        self._shard.wake()


def _own_due_ns(entity: Entity, number: int, row_ns: int) -> int | None:
    """Return the time in the entity's own entry of a timer; None if the row with the time `row_ns` is left over."""
    own_ns = rows.due_of(entity.entries.values.get(f"{TIMER}{number}"))
    return None if own_ns is None or own_ns > row_ns else own_ns


class _QueuedValue(msgspec.Struct, array_like=True, gc=False):
    root: int
    step: StepDueByPermit


_read_value = msgspec.msgpack.Decoder(_QueuedValue | int).decode


class ShardQueuedSteps:
    """Keeps the rows of a shard's queued steps in step with `limits/gate.py`. `add_timed` adds an ordinary timer row.

    A new term has to bring all queued steps back into their lines. To activate 100,000 entities for that would take a
    minute. So the timer rows of queued steps lie together, before all other timer rows, and each has the step's
    message. A permit moves its row among the due rows, and the timer then fires as any other.

    To read a million such rows in one turn would make the process count as hung. So the shard reads one page in a turn,
    and serves its entities meanwhile. The rows are sorted by key and not by urgency, so no step asks for a permit until
    then.
    """

    def __init__(self, shard: Shard, add_timed: Callable[[bytes, bytes], None]) -> None:
        self._shard = shard
        self._add_timed = add_timed
        self._cursor = rows.DUE
        self._next_cursor = rows.DUE
        self._found: list[tuple[bytes, bytes]] = []
        self.has_unread = False
        self._note_loading(is_loading=True)

    def read(self) -> None:
        """Read the next page of rows. Raises `NotCached` and `Corrupt`."""
        self._found, self._next_cursor = self._shard.scan(self._cursor, FIRST_TIMED_ROW, PAGE_ROWS)

    def resume(self) -> None:
        """Give the gate the steps that `read` has found in this turn."""
        for row, content in self._found:
            value = _read_value(content)
            if isinstance(value, int):  # the actor has just got `copies`; its handler queues the step again
                self._fire(row, value)
            else:
                self._queue(row, value)
        self._found = []
        self._cursor = self._next_cursor
        self.has_unread = self._cursor != FIRST_TIMED_ROW
        if self.has_unread:
            self._shard.wake()
        else:
            self._note_loading(is_loading=False)

    def resume_next_page(self) -> None:
        """Do `read` and `resume` in a shard that already serves."""
        try:
            self.read()
        except NotCached as miss:
            self._shard.fetch(miss, None)
        except Corrupt as error:
            self._shard.runtime.refuse(self._shard, str(error))
        else:
            self.resume()

    def close(self) -> None:
        """Let the other shards go on without the unread steps, since the term has ended."""
        self._note_loading(is_loading=False)

    def _note_loading(self, *, is_loading: bool) -> None:
        if linked_limits(self._shard.cell):
            permits_of(self._shard.cell).note_loading(self, is_loading=is_loading)

    def add(self, key: str, number: int, timer: Timer) -> None:
        """Note the new timer of a queued step."""
        row = rows.due_row(BY_PERMIT_NS, key, number)
        value = _QueuedValue(self._shard.cell.kernel.current.root, timer.queued_step)
        self._shard.put(row, encode(value))
        self._queue(row, value)

    def remove(self, key: str, number: int, timer: Timer) -> None:
        """Note that the timer of a queued step has fired, or was cancelled or erased."""
        self._shard.put(rows.due_row(BY_PERMIT_NS, key, number), None)
        self._shard.shell.step_runner().gate.unqueue(self._shard.address_of(key), timer.queued_step.key)

    def _queue(self, row: bytes, value: _QueuedValue) -> None:
        _, key, _ = rows.parse_due(row)
        gate = self._shard.shell.step_runner().gate
        gate.queue(self._shard.address_of(key), value.step, partial(self._fire, row, value.root))

    def _fire(self, row: bytes, root: int) -> None:
        if self._shard.is_running:
            _, key, number = rows.parse_due(row)
            self._shard.put(row, None)
            self._add_timed(rows.due_row(PERMITTED_NS, key, number), encode(root))
            self._shard.timers.is_due = True
            self._shard.wake()
