"""The rules for leap seconds, which NTP and PTP share (RFC 5905, 7.3 and IEEE 1588-2019, 9.4). No I/O.

Sources announce a leap second by a flag, and flags are often wrong: a server sets its flag weeks early, or never clears
it. So a clock treats its two answers differently:

- The **best guess** moves only for a leap second that more than half of the sources in use announce.
- The **bounds** hold with and without each leap second that any of these sources announces.

No two sources apply a leap second at exactly the same moment. So a clock widens its bounds as soon as the leap second
can have begun, and uses no measurement until the leap second is over for all sources. Then it measures again.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, timedelta
from typing import Any, NamedTuple

from zactor.clocks.clock import STEADY, Steering

DAY_NS = 86_400_000_000_000

INSERT = 1
DELETE = 2
"""The flags of a leap second. They are NTP's leap indicators, and also the bits `leap61` and `leap59` of PTP."""

LEAPS_NS = {INSERT: -1_000_000_000, DELETE: 1_000_000_000}
"""The change of the time for each flag: an inserted second sets the time back."""

LEAP_S = 1.0
"""The margin after a leap second, within which all sources are expected to apply it."""


class LeapSecond(NamedTuple):
    """A leap second at the midnight `day_ns`, as one source or as all sources together announce it.

    `flag` moves the best guess, and is `INSERT`, `DELETE` or 0. `disputed` has the bits of the other flags that may be
    right, which only widen the bounds.
    """

    day_ns: int
    flag: int
    disputed: int = 0

    @property
    def by_ns(self) -> int:
        """The change of the best guess."""
        return LEAPS_NS.get(self.flag, 0)

    def _possible_ns(self, flag: int) -> int:
        """Return the change of the time by a flag, or 0 if no source has that flag."""
        return LEAPS_NS[flag] if (self.flag | self.disputed) & flag else 0

    def wait_ns(self, steering: Steering, raw_ns: int) -> int:
        """Return the time from `raw_ns` until the leap second can begin. A deleted second begins at 23:59:59."""
        left_ns = self.day_ns - self._possible_ns(DELETE) - steering.interval(raw_ns).latest
        return max(0, left_ns - left_ns // STEADY)  # the upper bound runs faster than the raw clock

    def applied(self, steering: Steering, raw_ns: int) -> Steering:
        """Return the result of `widened`, in holdover."""
        return self.widened(steering, raw_ns).in_holdover()

    def widened(self, steering: Steering, raw_ns: int) -> Steering:
        """Return an estimate with the guess moved, whose bounds hold with and without the leap second."""
        bounds = steering.interval(raw_ns)
        return Steering(
            raw_ns=raw_ns,
            time_ns=steering.guess(raw_ns) + self.by_ns,
            earliest_ns=bounds.earliest + self._possible_ns(INSERT),
            latest_ns=bounds.latest + self._possible_ns(DELETE),
            frequency_ppb=steering.frequency_ppb,
            fresh_ns=steering.fresh_ns,
        )

    def event(self, source: str, rule: str) -> tuple[str, dict[str, Any]]:
        """Return the name and the fields of the log event for the begin of the leap second."""
        if self.flag:
            because = f"{source} has announced it"
            return "leap_second", {"seconds": self.by_ns // 1_000_000_000, "because": because, "rule": rule}
        because = "a leap second was announced but not confirmed, so the interval holds with and without it"
        return "leap_disputed", {"because": because, "rule": rule}


def agreed_leap(announced: Sequence[LeapSecond], source_count: int) -> LeapSecond | None:
    """Return the next leap second, from the announcements of some of the `source_count` sources in use, or None."""
    if not announced:
        return None
    day_ns = min(each.day_ns for each in announced)
    votes = [each for each in announced if each.day_ns == day_ns]
    flag = 0
    for candidate in LEAPS_NS:
        if 2 * sum(each.flag == candidate for each in votes) > source_count:
            flag = candidate
    possible = 0
    for each in votes:
        possible |= each.flag | each.disputed
    return LeapSecond(day_ns, flag, possible & ~flag)


def passing_s(widened: Steering) -> float:
    """Return the seconds until a leap second is over for all sources, from the result of `LeapSecond.applied`."""
    return (widened.latest_ns - widened.earliest_ns) / 1e9 + LEAP_S


def end_of_day(time_ns: int) -> int:
    """Return the first midnight of UTC after a time."""
    return (time_ns // DAY_NS + 1) * DAY_NS


def ends_month(day_ns: int) -> bool:
    """Return whether a midnight ends a month. UTC has leap seconds only then (ITU-R TF.460)."""
    return (date(1970, 1, 1) + timedelta(days=day_ns // DAY_NS)).day == 1
