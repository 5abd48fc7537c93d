"""The clock of a replicated log, by which the leases of a state machine end.

If each leader stamped entries with its time of day, a new leader whose clock is an hour ahead would end all leases at
once, while their holders still rely on them. So a leader goes on from the time of the last entry, at the pace of its
monotonic clock. The time without a leader is lost, which only makes leases longer.

To stay near the real time, the log's time is drawn slowly towards the leader's time of day. Only a new log begins at
the time of day.

A peer that restarts knows only the time of the last entry. So while a lease exists, the leader of a quiet log commits
the time every `STAMP_NS`, and a restart gives the lease at most that much time again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, runtime_checkable

STAMP_NS = 10**9
"""The longest time without an entry while something is going to expire. Each entry costs each peer a sync."""

DRAWN = 16
"""The log's time runs at most one sixteenth faster or slower than the leader's monotonic clock."""


@runtime_checkable
class ShowsLogTime(Protocol):
    """A state machine whose queries show times, such as the rest of a lease."""

    def show_log_time_by(self, read_ns: Callable[[], int]) -> None:
        """Take a function that returns the log's time now. Only queries may call it: peers get different answers."""
        ...


class LogClock:
    """The clock of the log. It begins at the time of the last entry on the disk, in nanoseconds since 1970."""

    def __init__(self, time_ns: int) -> None:
        self._time_ns = time_ns
        self._at_ns: int | None = None  # the monotonic clock at `_time_ns`; None until that is known

    def heard(self, time_ns: int, now_ns: int) -> None:
        """Go on from the time of an entry that an earlier leadership or another leader has stamped.

        This may set the clock back. A follower that kept a later time would end leases early when it comes to lead.
        """
        self._time_ns = time_ns
        self._at_ns = now_ns

    def read(self, now_ns: int, wall_ns: int) -> int:
        """Return the time for a new entry."""
        passed_ns = 0 if self._at_ns is None else now_ns - self._at_ns
        self._at_ns = now_ns
        self._time_ns += passed_ns
        if not self._time_ns:
            self._time_ns = wall_ns
        drawn_ns_max = passed_ns // DRAWN
        self._time_ns += max(-drawn_ns_max, min(drawn_ns_max, wall_ns - self._time_ns))
        return self._time_ns

    def peek(self, now_ns: int) -> int:
        """Return the time now, to be shown. The clock does not change."""
        return self._time_ns if self._at_ns is None else self._time_ns + now_ns - self._at_ns

    def reaches_at(self, time_ns: int) -> int:
        """Return the earliest time of the monotonic clock at which `read` can return `time_ns`."""
        if self._at_ns is None:
            return 0
        return self._at_ns + (time_ns - self._time_ns) * DRAWN // (DRAWN + 1)
