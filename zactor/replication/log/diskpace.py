"""The pace of one member's disk: whether its saves are slow, and whether the other members are much faster. Pure.

A leader with a slow disk slows the whole group, and still sends its heartbeats. But a fixed limit for a sync would make
leaders hand over in circles when all disks are slow. So the leader compares disks. Entries are sent before the leader's
own sync ends, so a quorum of followers may commit an entry that the leader is still writing: the leader is *outrun*.
That proves that other disks are faster, and needs no message.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

DiskTrouble: TypeAlias = Literal["", "slow", "stalled", "full"]

SLOW_NS = 100_000_000
"""The time from which a save is slow. A spinning disk needs 10 to 30 ms."""

SLOW_COUNT = 3
"""Slow saves in a row after which the disk is slow."""

REMEMBERED_NS = 10 * 10**9
"""The time for which a disk stays slow without further saves."""

STALLED_NS = 10**9
"""The age from which a save has stalled. Also the time for which a leader is outrun before it hands over."""

OUTRUN_FACTOR = 4
"""A save is outrun if it takes this many times as long as the quorum took.

Equal disks differ by a factor of two at most: a save waits for the sync in progress, and then for its own sync.
"""

PATIENCE_NS_MAX = 5 * 10**9
"""The longest time that an election is given for the disks of its voters."""


class DiskPace:
    """The times of one member's saves. `is_behind`: the member was outrun for so long that another should lead."""

    def __init__(self) -> None:
        self._began_ns: int | None = None  # of the oldest save in progress
        self._quorum_ns: int | None = None  # how long the quorum took for that save
        self._outrun_ns = 0  # since the last save that was in time
        self._ended_ns = 0  # of the last save
        self._took_ns = 0
        self._patient_ns = 0  # no election begins before this time
        self._slow_count = 0
        self.is_behind = False

    def begin(self, now_ns: int) -> None:
        """Note that a save begins."""
        if self._began_ns is None:
            self._began_ns = now_ns

    def end(self, now_ns: int, *, has_more: bool, is_electing: bool) -> None:
        """Note that saves are durable. `has_more`: later ones are in progress. `is_electing`: no leader is known."""
        took_ns = 0 if self._began_ns is None else now_ns - self._began_ns
        if self._outrun_ns and not self._is_outrun(took_ns):
            self._outrun_ns = 0
            self.is_behind = False
        self._slow_count = self._slow_count + 1 if took_ns >= SLOW_NS else 0
        self._began_ns = now_ns if has_more else None
        self._ended_ns = now_ns
        self._took_ns = took_ns
        self._quorum_ns = None
        if is_electing:
            self.on_election(now_ns)

    def on_election(self, now_ns: int) -> None:
        """Give an election more time: the disks of the voters may be as slow as this disk was last."""
        if self._took_ns >= SLOW_NS // 2 and now_ns - self._ended_ns < REMEMBERED_NS:
            self._patient_ns = now_ns + min(2 * self._took_ns, PATIENCE_NS_MAX)

    def is_usual(self, now_ns: int) -> bool:
        """Return whether a wait for this disk is no reason for another leader: others are not known to be faster."""
        is_in_time = self._began_ns is not None or now_ns < self._ended_ns + OUTRUN_FACTOR * self._took_ns
        return is_in_time and not self.is_behind

    def forget(self) -> None:
        """Note that the saves in progress were refused."""
        self._began_ns = None
        self._quorum_ns = None

    def on_quorum(self, now_ns: int) -> None:
        """Note that other members have committed entries that this member is still saving."""
        if self._quorum_ns is None and self._began_ns is not None:
            self._quorum_ns = now_ns - self._began_ns

    def _is_outrun(self, age_ns: int) -> bool:
        return self._quorum_ns is not None and age_ns >= max(SLOW_NS, OUTRUN_FACTOR * self._quorum_ns)

    def should_hand_over(self, now_ns: int, awake_ns: int) -> bool:
        """Look at the save in progress. Return True once for each `STALLED_NS` that the member has been outrun.

        `awake_ns` is the time since the last look, minus long turns of this process, which are no fault of the disk.
        """
        if self._began_ns is None or not self._is_outrun(now_ns - self._began_ns):
            return False
        before_ns = self._outrun_ns
        self._outrun_ns += awake_ns
        self.is_behind = self._outrun_ns >= STALLED_NS
        return self._outrun_ns // STALLED_NS > before_ns // STALLED_NS

    def delays_election(self, now_ns: int) -> bool:
        """Return whether to begin no election now: a vote is on its way to this disk, or to others that are as slow."""
        is_saving = self._began_ns is not None and now_ns - self._began_ns >= SLOW_NS // 2
        return is_saving or now_ns < self._patient_ns

    def trouble(self, now_ns: int) -> DiskTrouble:
        """Return "stalled" or "slow" for a disk in trouble; else ""."""
        if self._began_ns is not None and now_ns - self._began_ns >= STALLED_NS:
            return "stalled"
        return "slow" if self._slow_count >= SLOW_COUNT and now_ns - self._ended_ns < REMEMBERED_NS else ""
