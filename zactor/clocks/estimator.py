"""The estimator: the offset and the frequency of another clock, from all exchanges with that clock.

A single exchange is wrong by the difference of its two delays, so the last exchange is a poor answer. The estimator
gives two answers:

- The **bounds** contain the offset however the messages were delayed (`bounds.py`).
- The **estimate** is the most probable offset. `paths.py` learns the delays of each path, and `kalman.py` averages the
  exchanges. The estimate is clipped to the bounds, and never narrows the bounds.

An exchange outside the bounds means that a clock has jumped, or that a timestamp is wrong. The estimator ignores such
an exchange, but starts again after `JUMP_COUNT` in a row. Meanwhile it `is_contradicted`: nobody can tell whether the
estimate or the exchange is wrong, so the estimate must not count as confirmed.

Times are nanoseconds of the local clock. An offset is positive if the other clock is ahead.
"""

from __future__ import annotations

from typing import Literal

from zactor.clocks.bounds import DRIFT_PPM, PPM, Bounds, Exchange
from zactor.clocks.kalman import FilterBank
from zactor.clocks.paths import OffsetSample, PathModel

WARM_COUNT = 4
"""The number of exchanges from which the filters start. The first exchanges are slow, since caches are cold."""

JUMP_COUNT = 4
"""After this many exchanges in a row outside the bounds, the estimator forgets all earlier exchanges."""

EVENTS = Literal["", "acquired", "jumped"]
"""The result of `Estimator.add`: nothing special, the first estimate, or a restart because a clock has jumped."""


class Estimator:
    """Estimates the offset and the frequency of one other clock.

    `frequency` is how many seconds per second the other clock gains; pass a saved value, or 0 if none is known. `least`
    is the number of exchanges before the first estimate. Up to `WARM_COUNT`, each exchange restarts the filters.
    """

    def __init__(self, frequency: float = 0.0, least: int = WARM_COUNT) -> None:
        self._exchanges_min = least
        self.bounds = Bounds(round(frequency * 1e9) if abs(frequency) * PPM > DRIFT_PPM else 0)
        self.frequency = frequency
        self._first_frequency_deviation = 1e-6 if frequency else 2e-4
        self._first_exchanges: list[Exchange] = []  # empty again after the warm-up
        self._contradicting: list[tuple[Exchange, int]] = []  # the last in a row outside the bounds, with errors
        self.is_ready = False
        """Whether the estimator has an estimate. `_start_filters` sets the attributes below."""
        self._filters: FilterBank
        self._paths: PathModel
        # A float cannot hold nanoseconds since 1970, so the filters count from this time and from this offset.
        self._base_time_ns: int
        self._base_offset_ns: int

    def add(self, exchange: Exchange, error_ns: int = 0) -> EVENTS:
        """Narrow the bounds and update the estimate by an exchange. The other clock may be wrong by `error_ns`.

        Return "acquired" for the first estimate, "jumped" after a restart because a clock has jumped, and else "". An
        exchange that contradicts both the bounds and the estimate is only held back.
        """
        if not self.is_ready or self._first_exchanges:
            return self._warm_up(exchange, error_ns)
        at_ns = exchange.middle_ns
        lowest_ns, highest_ns = exchange.confines(error_ns)
        if not self.bounds.add(at_ns, lowest_ns, highest_ns):
            if not lowest_ns <= self._predicted_ns(at_ns) <= highest_ns:
                return self._on_contradiction(exchange, error_ns)
            # The filters predicted this exchange, so no clock has jumped: the drift is beyond `DRIFT_PPM`.
            self.bounds.frequency_ppb = round(self.frequency * 1e9)
            self.bounds.begin(at_ns, lowest_ns, highest_ns)
        self._contradicting = []
        self._update(self._sample(exchange))
        return ""

    def offset_at(self, now_ns: int) -> int:
        """Return the most probable offset at a local time, within the bounds."""
        lowest_ns, highest_ns = self.bounds.at(now_ns)
        return min(highest_ns, max(lowest_ns, self._predicted_ns(now_ns)))

    def deviation_at(self, now_ns: int) -> int:
        """Return the standard deviation of `offset_at` according to the filters. It is no guarantee."""
        span_s = (now_ns - self._base_time_ns) / 1e9 - self._filters.at_s
        return round(self._filters.deviation_after(abs(span_s)) * 1e9)

    @property
    def is_contradicted(self) -> bool:
        """Whether the last exchange was outside the bounds, and is held back."""
        return bool(self._contradicting)

    @property
    def is_frequency_known(self) -> bool:
        """Whether the frequency is exact enough to be saved: its standard deviation is below 1 ppm."""
        return self.is_ready and self._filters.frequency_variance < 1e-12

    def anew(self) -> Estimator:
        """Return an estimator without exchanges, which keeps the frequency if `is_frequency_known`."""
        return Estimator(self.frequency if self.is_frequency_known else 0.0, self._exchanges_min)

    def _warm_up(self, exchange: Exchange, error_ns: int) -> EVENTS:
        """Collect the first exchanges with the other clock, and start the Kalman filters when there are enough."""
        self._narrow_or_replace_bounds(exchange, error_ns, is_first=not self._first_exchanges)
        self._first_exchanges.append(exchange)
        if len(self._first_exchanges) < self._exchanges_min:
            return ""
        was_ready = self.is_ready
        self._start_filters(self._first_exchanges)
        if len(self._first_exchanges) >= WARM_COUNT:
            self._first_exchanges = []
        return "" if was_ready else "acquired"

    def _on_contradiction(self, exchange: Exchange, error_ns: int) -> EVENTS:
        """Hold back an exchange that contradicts the offset's bounds.

        After `JUMP_COUNT` in a row, assume that a clock has jumped, and start again from these.
        """
        self._contradicting.append((exchange, error_ns))
        if len(self._contradicting) < JUMP_COUNT:
            return ""
        for index, (each, its_error_ns) in enumerate(self._contradicting):
            self._narrow_or_replace_bounds(each, its_error_ns, is_first=index == 0)
        self._start_filters([each for each, _ in self._contradicting])
        self._contradicting = []
        return "jumped"

    def _narrow_or_replace_bounds(self, exchange: Exchange, error_ns: int, *, is_first: bool) -> None:
        lowest_ns, highest_ns = exchange.confines(error_ns)
        if is_first or not self.bounds.add(exchange.middle_ns, lowest_ns, highest_ns):
            self.bounds.begin(exchange.middle_ns, lowest_ns, highest_ns)

    def _start_filters(self, exchanges: list[Exchange]) -> None:
        """Start new filters at the exchange with the shortest round trip, and update them by the later exchanges."""
        best = min(exchanges, key=lambda each: each.delay_ns)
        self._base_time_ns = best.middle_ns
        self._base_offset_ns = best.offset_ns
        round_trip_s = best.delay_ns / 1e9
        excess_s = sum(each.delay_ns / 1e9 - round_trip_s for each in exchanges) / len(exchanges)
        variance = max(1e-18, round_trip_s * round_trip_s / 4)
        self._filters = FilterBank(variance, self.frequency, self._first_frequency_deviation)
        self._paths = PathModel(self._filters, round_trip_s, excess_s)
        self.is_ready = True
        for each in exchanges:
            sample = self._sample(each)
            if sample.at_s > 0:
                self._update(sample)

    def _sample(self, exchange: Exchange) -> OffsetSample:
        lowest_ns, highest_ns = exchange.confines(0)
        return OffsetSample(
            at_s=(exchange.middle_ns - self._base_time_ns) / 1e9,
            lowest=(lowest_ns - self._base_offset_ns) / 1e9,
            highest=(highest_ns - self._base_offset_ns) / 1e9,
        )

    def _update(self, sample: OffsetSample) -> None:
        self._paths.add(sample)
        self.frequency = self._filters.frequency
        if self.bounds.frequency_ppb and self.is_frequency_known:
            self.bounds.frequency_ppb = round(self.frequency * 1e9)

    def _predicted_ns(self, at_ns: int) -> int:
        """Return the offset that the filters predict, which may be outside the bounds."""
        at_s = (at_ns - self._base_time_ns) / 1e9
        return self._base_offset_ns + round(self._filters.offset_at(at_s) * 1e9)
