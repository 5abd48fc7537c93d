"""Goes through the stored entities of a shard in the background, for a lowered retention and for old runs.

Calls wait while the messages of a page are handled. If each shard went at its own pace, a turn would have a page of
every shard. So all walks of a process together read one page in a turn, and then rest for as long as that page takes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.errors import Corrupt
from zactor.message import BUILT_IN
from zactor.stateful.durable.entries import RUN_SHAPES
from zactor.stateful.entities import rows
from zactor.stateful.entities.store import ENTITY, DamagedRows, NotCached
from zactor.units import format_duration

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard

PAGE_ROWS = 48
"""Rows that are looked through in one turn. Those are at most 16 runs that have ended."""

WAITING_MAX = 64
"""The backlog of the shard above which a walk pauses, so that calls go on."""

PAUSE_NS = 1_000_000
"""The rest after a page, and again for each message that it has posted: about twice the time of such a message."""


class HeadWalk:
    """One pass through a shard. `take` gets the row key and the value of each head, and may post messages.

    `then` is called when these messages have been handled. `is_whole` is False if damaged rows were left out.
    """

    def __init__(self, shard: Shard, take: Callable[[bytes, bytes], None], then: Callable[[HeadWalk], None]) -> None:
        self._shard = shard
        self._take = take
        self._then = then
        self._cursor = ENTITY
        self.is_whole = True

    def go_on_soon(self) -> None:
        """Begin the walk, or go on with the next page."""
        self._shard.later(PAUSE_NS, self._go_on)

    def _go_on(self) -> None:
        shard = self._shard
        if not shard.is_running:
            return
        is_over = self._cursor >= rows.ENTITIES_END
        if shard.backlog > (0 if is_over else WAITING_MAX) or shard.is_busy:
            self.go_on_soon()
        elif is_over:
            self._then(self)
        elif (rest_ns := shard.runtime.next_walk_ns - shard.cell.kernel.now_ns) > 0:
            shard.later(rest_ns, self._go_on)
        else:
            self._read_page()

    def _read_page(self) -> None:
        shard = self._shard
        try:
            found, self._cursor = self._scan()
        except NotCached as miss:
            shard.fetch(miss, self._go_on)
            return
        except Corrupt:
            self.is_whole = False
            found = []
            self._cursor = rows.ENTITIES_END
        backlog = shard.backlog
        for row, value in found:
            if rows.is_head(row):
                self._take(row, value)
        shard.runtime.next_walk_ns = shard.cell.kernel.now_ns + (1 + shard.backlog - backlog) * PAUSE_NS
        self.go_on_soon()

    def _scan(self) -> tuple[list[tuple[bytes, bytes]], bytes]:
        """Return the next page, which ends before a damaged block, and the next cursor. Raises as a scan does."""
        try:
            return self._shard.scan(self._cursor, rows.ENTITIES_END, PAGE_ROWS)
        except DamagedRows as block:
            self.is_whole = False
            if self._cursor < block.first:
                return self._shard.scan(self._cursor, block.first, PAGE_ROWS)
            return [], block.last + b"\0"


class LoweredRetention:
    """Gives a lowered `retention` to the runs that have ended before, by a walk.

    A run that ends sets its timer by the retention of that day. After a raise, the timer comes early and the run sets
    it again. After a cut, the timer would come late, and no message wakes an ended run. So the shard stores the longest
    retention that a timer may have. If the setting is below that, the shard looks through its runs and wakes the late
    ones.

    Invariant: the stored retention is lowered only after a whole walk, so the next term repeats a walk that was cut
    short.
    """

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        workflow: Any = shard.cell.actor
        self._has_late_alarm = workflow._has_late_alarm
        self._retention_ns = min(int(workflow.retention), rows.RETENTION_NS_MAX)
        self._woken_count = 0

    def begin(self) -> None:
        """Store the retention, or begin a walk. A shard may have none stored, as a new one."""
        shard = self._shard
        stored_ns = shard.entries.values.get(rows.RETENTION)
        if stored_ns == self._retention_ns:
            return
        if shard.stored.total and (stored_ns is None or stored_ns > self._retention_ns):
            HeadWalk(shard, self._take_head, self._end).go_on_soon()
        else:
            shard.entries.put(rows.RETENTION, self._retention_ns)
            shard.shell.must_write |= bool(shard.stored.total)

    def _take_head(self, row: bytes, head: bytes) -> None:
        self.wake_if_late(rows.key_in(row), rows.read_head(head).attributes)

    def wake_if_late(self, key: str, attributes: bytes) -> None:
        """Wake a run whose timer is beyond the retention. A restored run needs that without a walk."""
        if self._has_late_alarm(attributes, self._retention_ns):
            alarm: Any = self._shard.cell.wires[f"{BUILT_IN}RunAlarm"].message
            self._shard.post(key, alarm())
            self._woken_count += 1

    def _end(self, walk: HeadWalk) -> None:
        shard = self._shard
        if self._woken_count:
            fields = {"shard": shard.store.shard, "count": self._woken_count}
            text = format_duration(self._retention_ns)
            shard.cell.kernel.log("info", shard.cell, "retention_lowered", fields | {"retention": text})
        if walk.is_whole:
            shard.entries.put(rows.RETENTION, self._retention_ns)
            shard.shell.must_write = True
            shard.wake()


class OldRuns:
    """Adds shapes to the runs that were stored without them: one walk opens them, and a second sees none left.

    The shapes come from the code that first opens a run. To wait for the run's next message could take months, and the
    classes may have changed by then. So the shard opens each such run soon after a term has begun.

    Such a run has shared entries without shapes. When no run uses these entries any more, the shard drops the entries,
    and later terms have nothing to do.
    """

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._handler = shard.cell.wires.get(f"{BUILT_IN}RewriteRun")
        self._unused: set[str] = set()  # shared entries without shapes, which the second pass has not met

    def begin(self) -> None:
        """Begin, if the shard has runs without shapes."""
        if self._handler is not None:
            names = (rows.SHARED + name for name, _ in self._shard.entries.of(rows.SHARED))
            self._unused = {name for name in names if RUN_SHAPES not in self._shard.shared.named(name)}
        if self._unused:
            HeadWalk(self._shard, self._open_run, self._look_again).go_on_soon()

    def _open_run(self, row: bytes, head: bytes) -> None:
        assert self._handler is not None, "the node is a workflow"
        if rows.shared_name_in(head) in self._unused:
            self._shard.post(rows.key_in(row), self._handler.message(only_values=True))  # type: ignore[call-arg]

    def _look_again(self, _walk: HeadWalk) -> None:
        HeadWalk(self._shard, self._note_used, self._end).go_on_soon()

    def _note_used(self, _row: bytes, head: bytes) -> None:
        self._unused.discard(rows.shared_name_in(head))

    def _end(self, walk: HeadWalk) -> None:
        shard = self._shard
        if not walk.is_whole:  # the next term tries again
            return
        for name in sorted(self._unused):
            shard.entries.drop(name)
        if self._unused:
            shard.shell.must_write = True
            shard.wake()
            shard.runtime.note("old_runs_shaped", shard=shard.store.shard)
