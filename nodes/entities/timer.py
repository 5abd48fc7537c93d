"""The timer of a copy's Raft core.

A process has a copy of each of many shards. With a timer of its own for each, an idle process would wake hundreds of
times a second. So all leaders of a process tick on one grid, and their heartbeats share frames. A group of one has
nobody to send heartbeats to, and ticks only to notice a disk that stalls. A copy that sleeps has no timer.
"""

from __future__ import annotations

from collections.abc import Callable

from nodes.raft.core import Raft
from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.log.diskpace import STALLED_NS
from zactor.replication.member import Member
from zactor.replication.protocols import Core

from .candidacy import Candidacy
from .condition import CopyCondition
from .delays import LeaderDelays
from .sleeping import GroupSleep


class CopyTimer(CoreTimer):
    """Sets the timer as the role of one copy demands.

    The base owns the one timer: `_timer` is 0 unless a `Tick` is set, and `_due_ns` is its time.
    """

    allows_rest = False  # a copy has no leases or watches, and `arm` has its own rule for a group of one

    def connect(
        self,
        copy: Member[Raft],
        sleep: GroupSleep,
        candidacy: Candidacy,
        delays: LeaderDelays,
        condition: CopyCondition,
        give_up: Callable[[str], None],
    ) -> None:
        """Take the collaborators, before any other call: `MemberParts` creates this object without them."""
        self._copy = copy
        self._sleep = sleep
        self._candidacy = candidacy
        self._delays = delays
        self._condition = condition
        self._give_up = give_up  # lets another copy lead, for this reason
        self._watches_disk = False  # the timer that is set is that of a group of one

    def arm(self, core: Raft) -> None:  # type: ignore[override]
        """Set the timer at the end of a turn, as the copy's role demands."""
        copy = self._copy
        if self._sleep.is_asleep:
            self._sleep.check(core)
            if self._sleep.is_asleep:
                return
        if core.leadership is None:
            if not self._candidacy.is_superseded:
                super().arm(core)
        elif not core.leadership.progress:
            self._arm_for_disk()
        elif not self._timer or self._due_ns > core.now_ns + copy.heartbeat:
            self._set((copy.now_ns() // copy.heartbeat + 1) * copy.heartbeat)

    def on_tick(self, core: Core | None) -> None:
        """Tell the core the time, unless the copy has fallen asleep since the timer was set."""
        copy = self._copy
        if self._sleep.is_asleep:
            self._skip_tick()
            self._delays.on_sleep()
            return
        super().on_tick(core)
        if core is not None and core.leadership is not None:
            self._sleep.look(copy.core, copy.now_ns())

    def _arm_for_disk(self) -> None:
        copy = self._copy
        if self._timer and not self._watches_disk:
            self._set(None)
        if not self._timer and (copy.saving.is_writing or self._condition.disk_trouble):
            self._watches_disk = True
            self._set(copy.now_ns() + STALLED_NS)

    def _may_tick(self, core: Core) -> bool:
        return core.leadership is not None or (not self._is_patient and self._candidacy.may_stand)

    def _delays_election(self, now_ns: int, *, was_late: bool) -> bool:
        """Wait for a leader whose process is busy, as well as for a slow disk."""
        self._watches_disk = False
        is_busy = self._delays.allow_for(now_ns, was_late=was_late)
        return is_busy or self._copy.saving.pace.delays_election(now_ns)

    def _leave_to_faster_disks(self, because: str) -> None:
        self._give_up(because)
