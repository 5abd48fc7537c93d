"""Leap seconds, as a PTP clock passes them (IEEE 1588-2019, 9.4). `zactor/clocks/leaps.py` has the rules. No I/O.

A master with TAI does not move its time at a leap second. It changes the UTC offset in its `Announce`, up to two
intervals before or after midnight. Within that margin, a slave cannot convert TAI to UTC, so it uses no measurement.
"""

from __future__ import annotations

from zactor.clocks.clock import Steering
from zactor.clocks.leaps import LEAPS_NS, LeapSecond, end_of_day, ends_month, passing_s
from zactor.sansio.effects import CancelTimer, Effect, SetTimer

from .messages import Announce, interval_ns

# The names of the timers.
LEAP = "leap"  # a leap second may have begun
LEAP_OVER = "leap_over"  # the master's time and UTC offset fit together again

MARGIN_INTERVALS = 2
"""A master changes its UTC offset and clears its flag within this many announce intervals of midnight (9.4)."""


class PtpLeapSeconds:
    """The leap second that one clock expects. The clock keeps the leap second if it loses its master."""

    def __init__(self) -> None:
        self.next_leap: LeapSecond | None = None
        self.is_passing = False
        self._applied_day_ns = 0  # the midnight of the last applied leap second
        self._margin_ns = 0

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
        day_ns = end_of_day(steering.time_ns - age_ns - self._margin_ns)
        if not parent.leap or day_ns <= self._applied_day_ns:
            return [CancelTimer(LEAP)]
        flag = parent.leap if parent.leap in LEAPS_NS and ends_month(day_ns) else 0
        self.next_leap = LeapSecond(day_ns, flag, parent.leap & ~flag)
        return [SetTimer(LEAP, self.next_leap.wait_ns(steering, steering.raw_ns))]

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
        self.next_leap = None
        self.is_passing = True
        return widened, [CancelTimer(LEAP), SetTimer(LEAP_OVER, int(passing_s(widened) * 1e9) + self._margin_ns)]
