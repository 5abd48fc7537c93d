"""Hard bounds of the offset of another clock, from the four timestamps of each exchange with that clock.

The usual formula for the offset assumes that the request and the response take equally long. Timestamps cannot check
that assumption, so the formula may be wrong by up to half of the round trip. The bounds need only two safe assumptions:

1. No message arrives before it is sent. So each exchange limits the offset to an interval as wide as its round trip.
2. The local clock drifts by at most `DRIFT_PPM`. So an interval stays true later, if it is widened with its age.

The offset lies in all those intervals, so `Bounds` keeps their intersection (Marzullo 1984, over time instead of over
servers). `estimator.py` finds the most probable offset within the bounds.

Times are nanoseconds. An offset is positive if the other clock is ahead of the local clock, as in NTP.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

DRIFT_PPM = 50
"""The largest frequency error of a quartz over its life and temperatures. Clocks of computers are within 10 to 30."""

PPM = 1_000_000

_OPENS = 0  # sorts before `_CLOSES`, so two intervals that only touch still overlap
_CLOSES = 1


class Exchange(NamedTuple):
    """The four timestamps of a request and its response, numbered as in NTP (RFC 5905, 8). PTP's numbers differ."""

    t1: int  # the request leaves, by the local clock
    t2: int  # the request arrives, by the other clock
    t3: int  # the response leaves, by the other clock
    t4: int  # the response arrives, by the local clock

    @property
    def delay_ns(self) -> int:
        """The round-trip delay: the time on both paths, without the time between request and response."""
        return self.t4 - self.t1 - (self.t3 - self.t2)

    @property
    def offset_ns(self) -> int:
        """How far the other clock is ahead, if both paths took equally long."""
        return (self.t2 - self.t1 + self.t3 - self.t4) // 2

    @property
    def middle_ns(self) -> int:
        """The local time in the middle of the exchange, at which `offset_ns` holds."""
        return (self.t1 + self.t4) // 2

    def is_possible(self, error_ns: int) -> bool:
        """Return whether any paths can give this exchange, if each timestamp of the other clock is so wrong at most."""
        return self.delay_ns >= -2 * error_ns

    def confines(self, error_ns: int) -> tuple[int, int]:
        """Return the lowest and the highest possible offset, if the other clock may itself be wrong by `error_ns`."""
        lowest_ns = self.t3 - self.t4 - error_ns  # if the response took no time
        highest_ns = self.t2 - self.t1 + error_ns  # if the request took no time
        return lowest_ns, highest_ns


def shortest(exchanges: Sequence[Exchange]) -> Exchange:
    """Combine several exchanges with another clock into one, of their fastest request and their fastest response.

    The result has the local times of the last exchange. An earlier path counts as longer by the possible drift since.
    """
    t1 = exchanges[-1].t1
    t4 = exchanges[-1].t4
    outbound_ns = min(each.t2 - each.t1 - (each.t1 - t1) * DRIFT_PPM // PPM for each in exchanges)
    inbound_ns = min(each.t4 - each.t3 - (each.t4 - t4) * DRIFT_PPM // PPM for each in exchanges)
    return Exchange(t1, t1 + outbound_ns, t4 - inbound_ns, t4)


class Bounds:
    """The interval that contains the offset of another clock: `lowest_ns` to `highest_ns`, at the local time `at_ns`.

    `frequency_ppb` is 0 for a healthy quartz. For a clock that drifts by more than `DRIFT_PPM`, `frequency_ppb` is the
    measured drift, and the interval moves at that rate.
    """

    def __init__(self, frequency_ppb: int = 0) -> None:
        self.at_ns = 0
        self.lowest_ns = 0
        self.highest_ns = 0
        self.frequency_ppb = frequency_ppb

    def begin(self, at_ns: int, lowest_ns: int, highest_ns: int) -> None:
        """Set the bounds of the other clock's offset anew, and forget all earlier exchanges."""
        self.at_ns = at_ns
        self.lowest_ns = lowest_ns
        self.highest_ns = highest_ns

    def at(self, now_ns: int) -> tuple[int, int]:
        """Return the lowest and the highest offset at a local time, widened by the possible drift since `at_ns`."""
        age_ns = now_ns - self.at_ns
        drift_ns = age_ns * self.frequency_ppb // 1_000_000_000
        spread_ns = abs(age_ns) * DRIFT_PPM // PPM + 1
        return self.lowest_ns + drift_ns - spread_ns, self.highest_ns + drift_ns + spread_ns

    def add(self, at_ns: int, lowest_ns: int, highest_ns: int) -> bool:
        """Intersect the bounds with the interval of an exchange. Without an overlap, change nothing: return False."""
        known_lowest_ns, known_highest_ns = self.at(at_ns)
        if lowest_ns > known_highest_ns or highest_ns < known_lowest_ns:
            return False
        self.begin(at_ns, max(known_lowest_ns, lowest_ns), min(known_highest_ns, highest_ns))
        return True


def intersection(intervals: Iterable[tuple[int, int]], least: int) -> tuple[int, int] | None:
    """Return the span from the first to the last point that lies in `least` intervals or more, or None.

    The span contains the true time if at least `least` intervals do. This is the scan of RFC 5905, 11.2.1.
    """
    edges = []
    for lowest, highest in intervals:
        edges += [(lowest, _OPENS), (highest, _CLOSES)]
    open_count = 0
    first: int | None = None
    last: int | None = None
    for point, edge in sorted(edges):
        if edge == _OPENS:
            open_count += 1
            if open_count == least and first is None:
                first = point
        else:
            if open_count == least:
                last = point
            open_count -= 1
    return None if first is None or last is None else (first, last)
