"""Gives a lowered `retention` to the runs that have ended before, in the background.

A run that ends sets its timer by the retention of that day. After a raise, the timer comes early and the run sets it
again. After a cut, the timer would come late, and no message wakes an ended run. So the shard stores the longest
retention that a timer may have. If the setting is below that, the shard looks through its runs and wakes the late ones.

Invariant: the stored retention is lowered only after a whole walk, so the next term repeats a walk that was cut short.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.message import BUILT_IN
from zactor.stateful.entities import rows
from zactor.stateful.entities.head_walk import HeadWalk
from zactor.units import format_duration

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard


class LoweredRetention:
    """Compares the `retention` of a workflow with that of a shard's earlier terms."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        workflow: Any = shard.cell.actor
        self._has_late_alarm = workflow._has_late_alarm
        self._retention_ns = min(int(workflow.retention), rows.RETENTION_NS_MAX)
        self._woken_count = 0

    def begin(self) -> None:
        """Store the retention, or begin a walk. An older version stores none, and neither does a new shard."""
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
