"""The clock of a process: the time of the whole topology, as an interval that surely contains the true time.

A single number would hide how far two machines disagree. So a reader gets an interval (Corbett et al. 2012, "Spanner",
TrueTime): if one interval ends before another begins, the order of the two events is certain, on any machines.

An NTP or PTP node gives the clock a `Steering`, which maps the machine's raw clock to the source's time. Nobody adjusts
the raw clock, and zactor never sets the machine's clock. The interval is endless without a source, and grows by the
drift of a quartz after a source is lost. Neither end goes back, except by a step, which is logged.

Each kernel has one `Clock`. Actors read it through `self.clock` (`zactor.context.ClusterClock`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal, NamedTuple

import msgspec

from zactor.clocks.bounds import DRIFT_PPM, PPM

FOREVER_NS = (1 << 63) - 1

SLEW_PPM = 500
"""`time_ns` runs at most this much faster or slower while it approaches a new estimate, as adjtime(3) does."""

STEP_NS = 128_000_000
"""A larger change of the time is a step. This is ntpd's threshold; STEPT of RFC 5905, 11.3 is 125 ms."""

SLEEP_NS = 100_000_000
"""The shortest suspend of a machine that is noticed. No daemon slews a clock so far between two passes of a kernel."""

STEADY = PPM // DRIFT_PPM
"""A quartz drifts by at most one nanosecond in this many nanoseconds."""

Status = Literal["synced", "holdover", "unsynced"]
"""The state of a clock: it follows a source, its source is lost and its interval grows, or it has no time at all."""


class _CheckedBounds(msgspec.StructMeta):
    """The metaclass of `Interval`. Its assertion holds for code that calls the class, which a decoder does not do."""

    def __call__(cls, earliest: int, latest: int, status: Status) -> Any:  # noqa: N805 - a metaclass
        assert earliest <= latest, "an interval does not end before it begins"
        return super().__call__(earliest, latest, status)


class Interval(msgspec.Struct, metaclass=_CheckedBounds, frozen=True, array_like=True, gc=False):
    """An interval that contains the true time, in nanoseconds since 1970."""

    earliest: int
    latest: int
    status: Status

    def __post_init__(self) -> None:
        if self.earliest > self.latest:  # stored data may have such an interval, which says nothing about the time
            for name, value in msgspec.structs.asdict(UNSYNCED).items():
                msgspec.structs.force_setattr(self, name, value)

    @classmethod
    def _from_stored_fields(cls, fields: dict[str, Any]) -> Interval:
        """Make an interval as a decoder does, from fields that were stored or recorded."""
        return msgspec.convert([fields[name] for name in cls.__struct_fields__], cls)

    def off_ns(self, time_ns: int) -> int:
        """Return how many nanoseconds `time_ns` lies outside the interval.

        The result is negative for a time before `earliest`, positive for a time after `latest`, and otherwise 0.
        """
        if time_ns < self.earliest:
            return time_ns - self.earliest
        return max(0, time_ns - self.latest)


UNSYNCED = Interval(-FOREVER_NS, FOREVER_NS, "unsynced")


class Steering(msgspec.Struct, frozen=True):
    """An estimate of the true time, which maps the raw clock to a best guess and to bounds.

    At the raw time `raw_ns`, the best guess is `time_ns`, and the true time is between `earliest_ns` and `latest_ns`.
    `frequency_ppb` is how much faster the true time runs than the raw clock. The estimate counts as `synced` for
    `fresh_ns`, and then as `holdover`.
    """

    raw_ns: int
    time_ns: int
    earliest_ns: int
    latest_ns: int
    frequency_ppb: int
    fresh_ns: int

    def __post_init__(self) -> None:
        assert self.earliest_ns <= self.latest_ns, "an interval does not end before it begins"

    def guess(self, raw_ns: int) -> int:
        """Return the best guess of the time at a time of the raw clock."""
        age_ns = raw_ns - self.raw_ns
        return self.time_ns + age_ns + age_ns * self.frequency_ppb // 1_000_000_000

    def interval(self, raw_ns: int) -> Interval:
        """Return the bounds of the time at a time of the raw clock, widened by the possible drift."""
        age_ns = raw_ns - self.raw_ns
        spread_ns = abs(age_ns) // STEADY + 1
        status: Status = "synced" if age_ns <= self.fresh_ns else "holdover"
        return Interval(self.earliest_ns + age_ns - spread_ns, self.latest_ns + age_ns + spread_ns, status)

    def in_holdover(self) -> Steering:
        """Return the same estimate with the status `holdover`, for a clock that no longer follows its source."""
        return self if self.fresh_ns < 0 else msgspec.structs.replace(self, fresh_ns=-1)

    def contradicts(self, older: Steering) -> bool:
        """Return whether this estimate lies wholly outside the bounds of an older estimate."""
        known = older.interval(self.raw_ns)
        return self.latest_ns < known.earliest or self.earliest_ns > known.latest


class Clock:
    """The clock of one process, which follows its latest `Steering`.

    The world gives two functions: `raw_ns` reads the raw clock, and `clocks` reads the raw clock, the wall clock and a
    clock that goes on during a suspend.
    """

    __slots__ = (
        "_drift_from_ns",
        "_fresh_until_ns",
        "_highest_offset_ns",
        "_last_earliest_ns",
        "_last_latest_ns",
        "_last_raw_ns",
        "_last_time_ns",
        "_lowest_offset_ns",
        "_suspended_ns",
        "_wall_ahead_ns",
        "changes",
        "clocks",
        "raw_ns",
        "steering",
    )

    def __init__(self, raw_ns: Callable[[], int], clocks: Callable[[], tuple[int, int, int]]) -> None:
        self.raw_ns = raw_ns
        self.clocks = clocks
        self.steering: Steering | None = None
        self.changes = 0  # the calls of `steer`, for invariants, which do not see each estimate
        # Parts of `Steering.interval`, computed in advance so that `now` need not call that method.
        self._drift_from_ns = 0
        self._fresh_until_ns = 0
        self._lowest_offset_ns = 0
        self._highest_offset_ns = 0
        # The last results of `now` and of `time_ns`, behind which no later result may go.
        self._last_earliest_ns = -FOREVER_NS
        self._last_latest_ns = 0
        self._last_time_ns: int | None = None
        self._last_raw_ns = 0  # when `_last_time_ns` was read
        # The last readings of `has_slept`.
        self._wall_ahead_ns: int | None = None
        self._suspended_ns = 0  # how far the clock that counts suspends is ahead of the raw clock

    def steer(self, steering: Steering | None, *, is_step: bool = False) -> None:
        """Use a newer estimate, or None to forget the time. With `is_step`, the time may jump, also backwards.

        A step that only widens the bounds does not move `time_ns`.
        """
        old = self.steering
        self.steering = steering
        self.changes += 1
        if steering is not None:
            self._drift_from_ns = steering.raw_ns - STEADY  # one nanosecond more of drift, to round up
            self._fresh_until_ns = steering.raw_ns + steering.fresh_ns
            self._lowest_offset_ns = steering.earliest_ns - steering.raw_ns
            self._highest_offset_ns = steering.latest_ns - steering.raw_ns
        if is_step or steering is None:
            self._last_earliest_ns = -FOREVER_NS
            self._last_latest_ns = 0
            if old is None or steering is None or steering.time_ns != old.guess(steering.raw_ns):
                self._last_time_ns = None

    def first_step_ns(self, steering: Steering) -> int:
        """Return the step that `time_ns` makes from the machine's clock to a first estimate; 0 if there is none."""
        if self.steering is not None:
            return 0
        raw_ns, wall_ns, _ = self.clocks()
        by_ns = steering.guess(raw_ns) - wall_ns
        return by_ns if abs(by_ns) > STEP_NS else 0

    def has_slept(self, ahead_ns: int) -> int:
        """Return for how many nanoseconds the machine was suspended since the last call, or 0.

        After a suspend, this call discards the estimate, since the raw clock stood still. `ahead_ns` is how far the
        wall clock is ahead of the monotonic clock now. The other clocks are read only if that distance has jumped.
        """
        before_ns = self._wall_ahead_ns
        self._wall_ahead_ns = ahead_ns
        if before_ns is not None and -SLEEP_NS < ahead_ns - before_ns < SLEEP_NS:
            return 0
        raw_ns, _, boot_ns = self.clocks()
        slept_ns = boot_ns - raw_ns - self._suspended_ns
        self._suspended_ns = boot_ns - raw_ns
        if before_ns is None or slept_ns < SLEEP_NS:
            return 0
        self.steer(None)
        return slept_ns

    def now(self) -> Interval:
        """Return the interval that contains the present time; an endless interval without a source.

        Neither end is earlier than in the last call, except after a step.
        """
        if self.steering is None:
            return UNSYNCED
        raw_ns = self.raw_ns()
        spread_ns = (raw_ns - self._drift_from_ns) // STEADY
        earliest = raw_ns + self._lowest_offset_ns - spread_ns
        latest = raw_ns + self._highest_offset_ns + spread_ns
        # Neither end goes back. That is safe: an old lower bound still holds, and a later upper bound holds, too.
        if earliest < self._last_earliest_ns:
            earliest = self._last_earliest_ns
        else:
            self._last_earliest_ns = earliest
        if latest < self._last_latest_ns:
            latest = self._last_latest_ns
        else:
            self._last_latest_ns = latest
        return Interval(earliest, latest, "synced" if raw_ns <= self._fresh_until_ns else "holdover")

    def time_ns(self) -> int:
        """Return the time as one number, which goes back only by a step. Without a source, return the machine's time.

        The number approaches the best guess at `SLEW_PPM`. If the number falls behind the interval, it jumps forwards.
        If the number is ahead of the interval, it stands still until the interval has caught up.
        """
        steering = self.steering
        if steering is None:
            _, wall_ns, _ = self.clocks()
            return wall_ns
        raw_ns = self.raw_ns()
        guess_ns = steering.guess(raw_ns)
        if self._last_time_ns is None:
            time_ns = guess_ns
        else:
            elapsed_ns = raw_ns - self._last_raw_ns
            slew_ns_max = elapsed_ns * SLEW_PPM // PPM
            time_ns = self._last_time_ns + elapsed_ns
            time_ns += min(slew_ns_max, max(-slew_ns_max, guess_ns - time_ns))
            bounds = steering.interval(raw_ns)
            time_ns = min(bounds.latest, max(bounds.earliest, time_ns))
            time_ns = max(self._last_time_ns, time_ns)
        self._last_time_ns = time_ns
        self._last_raw_ns = raw_ns
        return time_ns


class Lease(NamedTuple):
    """The holder's view of a lease, which is safe without a clock in common with the grantor.

    `begun_ns` is the holder's raw time before the request, so the grantor's `ttl_ns` begins later. The holder also
    allows for a fast clock at the grantor and a slow clock here (Gray and Cheriton 1989).
    """

    begun_ns: int
    ttl_ns: int

    def left_ns(self, raw_ns: int) -> int:
        """Return for how long no other process can get the lease. At 0, another process may have the lease."""
        safe_ns = self.ttl_ns - self.ttl_ns * 2 * DRIFT_PPM // PPM - 1
        return max(0, self.begun_ns + safe_ns - raw_ns)
