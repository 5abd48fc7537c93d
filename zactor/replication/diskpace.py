"""The pace of one member's disk: whether its saves are slow, and whether the other members are much faster. Pure.

A leader sends its entries before they are durable here. So a quorum without it can commit an entry that its own disk is
still writing: the leader is *outrun*. That proves that other disks are faster, and needs no message. A slow disk under
all members outruns nobody, and so causes no handover.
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
"""How many times longer than the quorum's a save must take. With equal disks it is at most two: its own sync, and one
that was in progress."""

PATIENCE_NS_MAX = 5 * 10**9
"""The longest time that an election is given for the disks of its voters."""


class DiskPace:
    """The times of one member's saves. `is_behind`: it has been outrun for so long that another member should lead."""

    def __init__(self) -> None:
        self._began_ns: int | None = None  # of the oldest save in progress
        self._quorum_ns: int | None = None  # how long the quorum took for that save
        self._outrun_ns = 0  # since the last save that was in time
        self._ended_ns = self._took_ns = self._patient_ns = 0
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
        """Note that votes were asked for or given. The disks of the voters may be as slow as this one was last."""
        if self._took_ns >= SLOW_NS // 2 and now_ns - self._ended_ns < REMEMBERED_NS:
            self._patient_ns = now_ns + min(2 * self._took_ns, PATIENCE_NS_MAX)

    def is_usual(self, now_ns: int) -> bool:
        """Return whether a wait for this disk is no reason for another leader: others are not known to be faster."""
        is_in_time = self._began_ns is not None or now_ns < self._ended_ns + OUTRUN_FACTOR * self._took_ns
        return is_in_time and not self.is_behind

    def forget(self) -> None:
        """Note that the saves in progress were refused."""
        self._began_ns = self._quorum_ns = None

    def on_quorum(self, now_ns: int) -> None:
        """Note that other members have committed what is still being saved here."""
        if self._quorum_ns is None and self._began_ns is not None:
            self._quorum_ns = now_ns - self._began_ns

    def _is_outrun(self, age_ns: int) -> bool:
        return self._quorum_ns is not None and age_ns >= max(SLOW_NS, OUTRUN_FACTOR * self._quorum_ns)

    def should_hand_over(self, now_ns: int, step_ns: int) -> bool:
        """Look at the save in progress, `step_ns` after the last look. Return True after each `STALLED_NS` outrun.

        Only the looks are counted, and not the time between them: a long turn of this process is no slow disk.
        """
        if self._began_ns is None or not self._is_outrun(now_ns - self._began_ns):
            return False
        before_ns = self._outrun_ns
        self._outrun_ns = self._outrun_ns + step_ns
        self.is_behind = self._outrun_ns >= STALLED_NS
        return self._outrun_ns // STALLED_NS > before_ns // STALLED_NS

    def delays_election(self, now_ns: int) -> bool:
        """Return whether to begin no election now: a vote is on its way to this disk, or to others that are as slow."""
        is_saving = self._began_ns is not None and now_ns - self._began_ns >= SLOW_NS // 2
        return is_saving or now_ns < self._patient_ns

    def trouble(self, now_ns: int) -> DiskTrouble:
        """Return whether the disk is slow, or has stalled."""
        if self._began_ns is not None and now_ns - self._began_ns >= STALLED_NS:
            return "stalled"
        return "slow" if self._slow_count >= SLOW_COUNT and now_ns - self._ended_ns < REMEMBERED_NS else ""
