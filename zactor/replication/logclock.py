"""The clock of a replicated log, which no clock of a single replica can move.

The leader goes on from the time of the last entry, at the pace of its own monotonic clock, and is drawn a little
towards its time of day. So a leader whose time of day is wrong by an hour neither ends leases early nor holds them for
ever. The time without a leader is lost: between any two entries no more time passes in the log than outside, except for
what it is drawn. Only a log in which there is no time yet begins at the time of day.
"""

from __future__ import annotations

DRAWN = 16
"""The clock's time is drawn towards the time of day by at most one part in so many of the time that has passed."""


class LogClock:
    """The clock of the log. It begins at the time of the last entry on the disk, in nanoseconds since 1970."""

    def __init__(self, time_ns: int) -> None:
        self._time_ns = time_ns
        self._at_ns: int | None = None  # of the own monotonic clock, when it was that time; None: not known yet

    def heard(self, time_ns: int, now_ns: int) -> None:
        """Go on from the time of an entry that another leader has made, or this peer before it lost the lead.

        The clock does not go further: its own entries would then end leases too early, if the other leader's clock was
        drawn back. The time that the entry was in progress is lost.
        """
        self._time_ns = time_ns
        self._at_ns = now_ns

    def read(self, now_ns: int, wall_ns: int) -> int:
        """Return the time for a new entry."""
        passed_ns = 0 if self._at_ns is None else now_ns - self._at_ns
        drawn_ns = passed_ns // DRAWN
        time_ns = self._time_ns + passed_ns
        self._time_ns = time_ns + max(-drawn_ns, min(drawn_ns, wall_ns - time_ns)) if time_ns else wall_ns
        self._at_ns = now_ns
        return self._time_ns
