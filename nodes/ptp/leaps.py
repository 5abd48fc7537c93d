"""Leap seconds, as a PTP clock passes them (IEEE 1588-2019, 9.4). `zactor/clocks/leaps.py` has the rules. No I/O.

A master with TAI does not move its time at a leap second. It changes the UTC offset in its `Announce`, up to two
intervals before or after midnight. Within that margin, a slave cannot convert TAI to UTC, so it uses no measurement.

Some masters keep their flag long after midnight. A slave that has not seen that midnight cannot know whether the offset
is the old or the new one, or whether the flag was wrong. So its bounds hold both times, until the `Announce` changes.
"""

from __future__ import annotations

from typing import NamedTuple

from zactor.clocks.clock import Steering
from zactor.clocks.leaps import DAY_NS, LEAPS_NS, LeapSecond, end_of_day, ends_month, passing_s
from zactor.sansio.effects import CancelTimer, Effect, SetTimer

from .messages import Announce, interval_ns
from .packet import UTC_OFFSET_S

# The names of the timers.
LEAP = "leap"  # a leap second may have begun
LEAP_OVER = "leap_over"  # the master's time and UTC offset fit together again

MARGIN_INTERVALS = 2
"""A master changes its UTC offset and clears its flag within this many announce intervals of midnight (9.4)."""

STALE_NS = DAY_NS // 4
"""Until 06:00, a flag is more likely left over from the last midnight than set weeks too early."""


class _MissedLeap(NamedTuple):
    """A leap second that may be missing from the UTC offset of `announce`."""

    leap: LeapSecond
    announce: Announce


class PtpLeapSeconds:
    """The leap second that one clock expects. The clock keeps the leap second if it loses its master."""

    def __init__(self) -> None:
        self.next_leap: LeapSecond | None = None
        self.is_passing = False
        self._applied_day_ns = 0  # the midnight of the last applied leap second
        self._margin_ns = 0
        self._missed: _MissedLeap | None = None
        self._offset_s = 0  # the master's UTC offset at the last estimate
        self._known_offset = (0, 0)  # the end of a day, and a UTC offset that is right on that day

    @property
    def flags(self) -> int:
        """The flags that the clock announces if it becomes the master before the leap second."""
        return 0 if self.next_leap is None else self.next_leap.flag | self.next_leap.disputed

    def schedule(self, parent: Announce, steering: Steering, age_ns: int) -> list[Effect]:
        """Expect the leap second that the master announces, and return its timer. Call this after each estimate.

        A flag in the middle of a month is probably wrong, and so are two flags at once. These only widen the bounds.
        `age_ns` is the time since the master sent `parent`. A flag from just after midnight is that of the last day.
        """
        self.next_leap = None
        self._margin_ns = MARGIN_INTERVALS * interval_ns(parent.interval)
        self._offset_s = parent.utc_offset_s
        day_ns = _day_of(parent, steering, age_ns)
        if not parent.leap:
            self._known_offset = (day_ns, parent.utc_offset_s)
        if not parent.leap or day_ns <= self._applied_day_ns:
            return [CancelTimer(LEAP)]
        flag = parent.leap if parent.leap in LEAPS_NS and ends_month(day_ns) else 0
        self.next_leap = LeapSecond(day_ns, flag, parent.leap & ~flag)
        return [SetTimer(LEAP, self.next_leap.wait_ns(steering, steering.raw_ns))]

    def find_missed(self, parent: Announce, steering: Steering, age_ns: int, *, is_first: bool) -> bool:
        """Note a flag of a master with TAI on the first day of a month. Return whether that is news.

        The best guess moves only for a clock's first estimate, and an offset that no leap second has changed yet.
        """
        if self._missed is not None or not parent.leap or not parent.utc_offset_s:
            return False
        day_ns = _day_of(parent, steering, age_ns)
        midnight_ns = day_ns - DAY_NS
        if not ends_month(midnight_ns) or self._known_offset == (day_ns, parent.utc_offset_s):
            return False
        is_likely = is_first and parent.utc_offset_s == UTC_OFFSET_S and steering.time_ns < midnight_ns + STALE_NS
        flag = parent.leap if is_likely and parent.leap in LEAPS_NS else 0
        self._missed = _MissedLeap(LeapSecond(midnight_ns, flag, parent.leap & ~flag), parent)
        self._applied_day_ns = midnight_ns
        return True

    def with_missed(self, steering: Steering) -> Steering:
        """Return an estimate whose bounds hold with and without the leap second of `find_missed`, if there is one."""
        return steering if self._missed is None else self._missed.leap.widened(steering, steering.raw_ns)

    def forget_missed(self, parent: Announce) -> bool:
        """Forget the missed leap second, and return True, if the master has changed its flag or its offset."""
        if self._missed is None:
            return False
        before = self._missed.announce
        if (parent.leap, parent.utc_offset_s) == (before.leap, before.utc_offset_s):
            return False
        self._missed = None
        return True

    def is_due(self, steering: Steering) -> bool:
        """Return whether the leap second can have begun at the time of an estimate."""
        return self.next_leap is not None and not self.next_leap.wait_ns(steering, steering.raw_ns)

    def is_near(self, steering: Steering | None, raw_ns: int) -> bool:
        """Return whether the leap second is so near that a measurement may be wrong by a second."""
        if self.next_leap is None or steering is None:
            return self.is_passing
        return self.next_leap.wait_ns(steering, raw_ns) <= self._margin_ns

    def begin(self, steering: Steering, raw_ns: int) -> tuple[Steering, list[Effect]]:
        """Apply `next_leap` to an estimate. Return the new estimate, and the timer for the end of the margin."""
        assert self.next_leap is not None
        widened = self.next_leap.applied(steering, raw_ns)
        self._applied_day_ns = self.next_leap.day_ns
        if self.next_leap.flag:
            self._known_offset = (self._applied_day_ns + DAY_NS, self._offset_s - self.next_leap.by_ns // 1_000_000_000)
        self.next_leap = None
        self.is_passing = True
        return widened, [CancelTimer(LEAP), SetTimer(LEAP_OVER, int(passing_s(widened) * 1e9) + self._margin_ns)]


def _day_of(parent: Announce, steering: Steering, age_ns: int) -> int:
    """Return the end of the day for which a master has sent an `Announce`, `age_ns` before an estimate."""
    return end_of_day(steering.time_ns - age_ns - MARGIN_INTERVALS * interval_ns(parent.interval))
