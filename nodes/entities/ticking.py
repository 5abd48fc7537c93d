"""The timer of a copy's Raft core.

A process has a copy of each of many shards. With a timer of its own for each, an idle process would wake hundreds of
times a second. So all leaders of a process tick on one grid, and their heartbeats share frames. A group of one has
nobody to send heartbeats to, and ticks only to notice a disk that stalls. A copy that sleeps has no timer.
"""

from __future__ import annotations

from nodes.raft.core import Raft
from zactor.replication.coretimer import CoreTimer, Tick
from zactor.replication.diskpace import STALLED_NS
from zactor.replication.protocols import Core

from .interfaces import CopyHost


class CopyTimer(CoreTimer):
    """The timer of one copy."""

    _member: CopyHost

    def __init__(self, copy: CopyHost) -> None:
        super().__init__(copy)
        self._may_rest = False  # a copy has no leases or watches, and `arm` has its own rule for a group of one
        self._watches_disk = False  # the timer that is set is that of a group of one

    def arm(self, core: Raft) -> None:  # type: ignore[override]
        """Set the timer at the end of a turn, as the copy's role demands."""
        copy = self._member
        group_sleep = copy.group_sleep
        if group_sleep.is_asleep:
            group_sleep.check(core)
            if group_sleep.is_asleep:
                return
        if core.leadership is None:
            if not copy.candidacy.is_superseded:
                super().arm(core)
        elif not core.leadership.progress:
            self._arm_for_disk()
        elif not self._timer or self._due_ns > core.now_ns + copy.heartbeat:
            self._arm_on_grid()

    def on_tick(self, core: Core | None) -> None:
        """Tell the core the time, unless the copy has fallen asleep since the timer was set."""
        copy = self._member
        if copy.group_sleep.is_asleep:
            self._timer = 0
            self._is_late = False
            self._is_patient = False
            copy.placement.troubles.note_delay(copy.shard, "")
            return
        super().on_tick(core)
        if (raft := copy.raft) is not None and raft.leadership is not None:
            copy.group_sleep.look(raft, copy.now_ns())

    def _arm_for_disk(self) -> None:
        copy = self._member
        if self._timer and not self._watches_disk:
            copy.cancel(self._timer)
            self._timer = 0
        if not self._timer and (copy.saving.is_writing or copy.condition.disk_trouble):
            self._watches_disk = True
            self._due_ns = copy.now_ns() + STALLED_NS
            self._timer = copy.after(STALLED_NS / 1e9, Tick())

    def _arm_on_grid(self) -> None:
        copy = self._member
        now_ns = copy.now_ns()
        if self._timer:
            copy.cancel(self._timer)
        self._due_ns = now_ns - now_ns % copy.heartbeat + copy.heartbeat
        self._timer = copy.after((self._due_ns - now_ns) / 1e9, Tick())

    def _may_tick(self, core: Core) -> bool:
        return core.leadership is not None or (not self._is_patient and self._member.may_stand)

    def _delays_election(self, now_ns: int, *, was_late: bool) -> bool:
        """Wait for a leader whose process is busy, as well as for a slow disk."""
        self._watches_disk = False
        is_busy = self._member.delays.allow_for(now_ns, was_late=was_late)
        return is_busy or super()._delays_election(now_ns, was_late=was_late)

    def _leave_to_faster_disks(self, because: str) -> None:
        self._member.wants_other_leader(because)
