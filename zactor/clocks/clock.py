"""The clock of a process: the time of the whole topology, with the bounds between which it surely is.

It maps this machine's raw clock, which nobody steers, to the time that a source tells, and never touches the machine's.
A reader gets an interval (Corbett et al. 2012, "Spanner", TrueTime): what is `before` another time is so for every
process with such a clock, however far apart they are. Without a source the interval is endless; when a source is
lost, it grows by what a quartz may be off by. Neither end ever goes back, but for a step, which is logged.

`Clock` is what a kernel has; actors read it by `self.clock` (`zactor.context.ClusterClock`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal, NamedTuple

import msgspec

from zactor.clocks.estimator import DRIFT_PPM, PPM

FOREVER_NS = (1 << 63) - 1

SLEW_PPM = 500
"""By how much `time_ns` may run faster or slower than time does while it comes nearer to it (as adjtime(3) does)."""

STEP_NS = 128_000_000
"""A larger change of the time is a step. RFC 5905, 7.2: STEPT."""

SLEEP_NS = 100_000_000
"""The shortest sleep of a machine to notice. No daemon moves the clock by more between two passes of a kernel."""

STEADY = PPM // DRIFT_PPM
"""A quartz is off by at most a nanosecond in so many."""

Status = Literal["synced", "holdover", "unsynced"]
"""The state of a clock: a source answers; it did, and the estimate grows old; or nothing is known."""


class Interval(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An interval that contains the true time, in nanoseconds since 1970."""

    earliest: int
    latest: int
    status: Status

    def off_ns(self, time_ns: int) -> int:
        """Return by how much a time is outside of the interval: 0 if inside, negative if too early."""
        return min(0, time_ns - self.earliest) or max(0, time_ns - self.latest)


UNSYNCED = Interval(-FOREVER_NS, FOREVER_NS, "unsynced")


class Steering(msgspec.Struct, frozen=True):
    """The estimate of the time at `raw_ns` of the raw clock: the best guess, and the bounds between which it surely is.

    `frequency_ppb` is what time gains on the raw clock. For `fresh_ns` this is what one calls synchronized.
    """

    raw_ns: int
    time_ns: int
    earliest_ns: int
    latest_ns: int
    frequency_ppb: int
    fresh_ns: int

    def guess(self, raw_ns: int) -> int:
        """Return the best guess of the time at a time of the raw clock."""
        age_ns = raw_ns - self.raw_ns
        return self.time_ns + age_ns + age_ns * self.frequency_ppb // 1_000_000_000

    def interval(self, raw_ns: int) -> Interval:
        """Return the bounds of the time at a time of the raw clock."""
        age_ns = raw_ns - self.raw_ns
        spread_ns = abs(age_ns) // STEADY + 1
        status: Status = "synced" if age_ns <= self.fresh_ns else "holdover"
        return Interval(self.earliest_ns + age_ns - spread_ns, self.latest_ns + age_ns + spread_ns, status)

    def contradicts(self, older: Steering) -> bool:
        """Return whether two estimates cannot both be right."""
        known = older.interval(self.raw_ns)
        return self.latest_ns < known.earliest or self.earliest_ns > known.latest


class Clock:
    """The clock of one process. `raw_ns` and `clocks` are those of its world."""

    __slots__ = (
        "_ahead_ns",
        "_awake_ns",
        "_earliest",
        "_fresh_ns",
        "_high_ns",
        "_latest",
        "_low_ns",
        "_shown",
        "_since_ns",
        "clocks",
        "raw_ns",
        "steering",
    )

    def __init__(self, raw_ns: Callable[[], int], clocks: Callable[[], tuple[int, int, int]]) -> None:
        self.raw_ns = raw_ns
        self.clocks = clocks
        self.steering: Steering | None = None
        self._since_ns = self._fresh_ns = self._low_ns = self._high_ns = 0  # of what is known, ready to be added up
        self._earliest = -FOREVER_NS
        self._latest = 0
        self._shown: tuple[int, int] | None = None  # what `time_ns` was, and when
        self._ahead_ns: int | None = None  # of the monotonic clock, the wall clock; None before the first check
        self._awake_ns = 0  # of the raw clock, one that does not sleep

    def steer(self, steering: Steering | None, *, is_step: bool = False) -> None:
        """Use a newer estimate, or None if nothing is known any more. `is_step`: the old one was wrong."""
        self.steering = steering
        if steering is not None:
            self._since_ns, self._fresh_ns = steering.raw_ns - STEADY, steering.raw_ns + steering.fresh_ns
            self._low_ns, self._high_ns = steering.earliest_ns - steering.raw_ns, steering.latest_ns - steering.raw_ns
        if is_step or steering is None:
            self._earliest, self._latest, self._shown = -FOREVER_NS, 0, None

    def first_step_ns(self, steering: Steering) -> int:
        """Return the step that `time_ns` makes from the machine's clock to a first estimate; 0 if there is none."""
        if self.steering is not None:
            return 0
        raw_ns, wall_ns, _ = self.clocks()
        by_ns = steering.guess(raw_ns) - wall_ns
        return by_ns if abs(by_ns) > STEP_NS else 0

    def has_slept(self, ahead_ns: int) -> int:
        """Whether this machine has slept, and for how many nanoseconds: then nothing is known any more.

        `ahead_ns` is how far the wall clock is ahead of the monotonic one now. The clocks are compared only if that has
        leapt.
        """
        before_ns, self._ahead_ns = self._ahead_ns, ahead_ns
        if before_ns is not None and -SLEEP_NS < ahead_ns - before_ns < SLEEP_NS:
            return 0
        raw_ns, _, awake_ns = self.clocks()
        slept_ns, self._awake_ns = awake_ns - raw_ns - self._awake_ns, awake_ns - raw_ns
        if before_ns is None or slept_ns < SLEEP_NS:
            return 0
        self.steer(None)
        return slept_ns

    def now(self) -> Interval:
        """Return the interval that contains the present time."""
        if self.steering is None:
            return UNSYNCED
        raw_ns = self.raw_ns()
        spread_ns = (raw_ns - self._since_ns) // STEADY
        earliest = raw_ns + self._low_ns - spread_ns
        latest = raw_ns + self._high_ns + spread_ns
        # A time that was too early, or late enough, a moment ago is still so.
        if earliest < self._earliest:
            earliest = self._earliest
        else:
            self._earliest = earliest
        if latest < self._latest:
            latest = self._latest
        else:
            self._latest = latest
        return Interval(earliest, latest, "synced" if raw_ns <= self._fresh_ns else "holdover")

    def time_ns(self) -> int:
        """Return a single number for the time: within the interval, never decreasing, and without leaps.

        It comes nearer to the best guess by `SLEW_PPM`. Only what would leave the interval moves it at once: forwards,
        or not at all until time has come after it. Without a source it is this machine's clock.
        """
        steering = self.steering
        if steering is None:
            return self.clocks()[1]
        raw_ns = self.raw_ns()
        guess = steering.guess(raw_ns)
        if self._shown is None:
            shown = guess
        else:
            before, since_ns = self._shown
            elapsed_ns = raw_ns - since_ns
            most = elapsed_ns * SLEW_PPM // PPM
            shown = before + elapsed_ns
            shown += min(most, max(-most, guess - shown))
            known = steering.interval(raw_ns)
            shown = max(before, min(known.latest, max(known.earliest, shown)))
        self._shown = shown, raw_ns
        return shown


class Lease(NamedTuple):
    """A lease as its holder may count on it, without a clock in common with the one that granted it.

    `begun_ns` is the raw clock's time before it was asked for, so it is granted later than that; `ttl_ns` is measured
    there by a clock that may be fast, and here by one that may be slow (Gray and Cheriton 1989).
    """

    begun_ns: int
    ttl_ns: int

    def left_ns(self, raw_ns: int) -> int:
        """Return for how long no other process can get the lease. 0: one may have it."""
        safe_ns = self.ttl_ns - self.ttl_ns * 2 * DRIFT_PPM // PPM - 1
        return max(0, self.begun_ns + safe_ns - raw_ns)
