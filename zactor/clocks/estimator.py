"""Where another clock is, from the four times of each exchange with it: offset, frequency, and bounds that hold.

Two answers that never mix. The **bounds** believe nothing but that no message arrives before it is sent, and that this
machine's clock is off by at most `DRIFT_PPM`: each exchange confines the offset to its round trip, that interval grows
with age, and the next one is intersected with it (Marzullo 1984, over time instead of servers). The **estimate** is the
best guess within them: filters of offset and frequency, for each degree of wander that the clock may have and two
beliefs about delays, mixed by how well each has foretold what came.

An exchange is worth as much as its delay is short. What it has too much was lost on one path or the other, so the
offset is anywhere in between; where the paths differ in their jitter, it is nearer to the end that the steadier path
tells. A path that has become longer for good is told from a clock that has moved by the other path, which stayed as it
was.

All times are nanoseconds; offsets are those of the other clock ahead of ours.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple

DRIFT_PPM = 50
"""The largest frequency error of a quartz over its life and temperatures. Clocks of computers are within 10 to 30."""

PPM = 1_000_000

WANDERS = (1e-7, 1e-8, 1e-9, 1e-10)
"""How much a clock's frequency may change in a second, for each filter (in a hundred seconds, ten times as much)."""

WARM_COUNT = 4
"""Exchanges that the estimator begins with. The first ones are slow, since caches are cold."""

JUMP_COUNT = 4
"""After so many exchanges in a row that contradict all before, the ones before are forgotten."""

MEMORY = 0.99
"""The share of a filter's score that remains at the next exchange."""

LEARNING = 1 / 20
"""The weight of one exchange in the jitter of each path."""

HISTORY = 128
"""Delays from which their median is taken."""

ROUTE_COUNT, ROUTE_COUNT_FAST = 16, 3
"""The route has changed after 16 exchanges in a row far above the median, or 3 far above nearly all before."""

SURPRISE_MAX = 16.0
"""The most that a single exchange counts against a filter, however far off it is."""

HARD_TO_BELIEVE = 1e-6
"""An exchange less likely than this to a filter does not confine its offset, and counts as a plain measurement."""

ONE_SIDED = 3
"""The jitters of both paths count as different from this ratio on; below it the difference may be random."""

FAR_OUT = 100
"""An exchange that is late by more than this many times the jitter was late for another reason than jitter."""

SOFT = 0.1
"""The shortest delay seen may exceed the path's own by this share of the lesser jitter."""

SQRT_2, SQRT_2PI, LOG_2PI = math.sqrt(2), math.sqrt(2 * math.pi), math.log(2 * math.pi)

EVENTS = Literal["", "acquired", "jumped"]


class Exchange(NamedTuple):
    """Sent by our clock, received and answered by the other one, received by ours (RFC 5905, figure 2)."""

    t1: int
    t2: int
    t3: int
    t4: int

    @property
    def delay_ns(self) -> int:
        """The delay of both paths together."""
        return self.t4 - self.t1 - (self.t3 - self.t2)

    @property
    def offset_ns(self) -> int:
        """The offset of the other clock, if both paths took equally long."""
        return (self.t2 - self.t1 + self.t3 - self.t4) // 2

    @property
    def middle_ns(self) -> int:
        """The time of that offset, by our clock."""
        return (self.t1 + self.t4) // 2

    def confines(self, error_ns: int) -> tuple[int, int]:
        """The lowest and highest offset that it allows for, if the other clock may itself be wrong by `error_ns`."""
        return self.t3 - self.t4 - error_ns, self.t2 - self.t1 + error_ns


def shortest(exchanges: Sequence[Exchange]) -> Exchange:
    """One exchange of the shortest path there and the shortest path back of some that followed each other at once.

    What was measured earlier is worth less by what a quartz has drifted since.
    """
    t1, t4 = exchanges[-1].t1, exchanges[-1].t4
    there_ns = min(each.t2 - each.t1 - (each.t1 - t1) * DRIFT_PPM // PPM for each in exchanges)
    back_ns = min(each.t4 - each.t3 - (each.t4 - t4) * DRIFT_PPM // PPM for each in exchanges)
    return Exchange(t1, t1 + there_ns, t4 - back_ns, t4)


class Bounds:
    """The lowest and highest offset that the other clock can have: `lowest_ns` and `highest_ns`, at `at_ns`.

    `frequency_ppb` is the frequency error of our clock if it was found to be worse than a quartz, else 0.
    """

    def __init__(self, frequency_ppb: int = 0) -> None:
        self.at_ns = self.lowest_ns = self.highest_ns = 0
        self.frequency_ppb = frequency_ppb

    def begin(self, at_ns: int, lowest_ns: int, highest_ns: int) -> None:
        """Replace the bounds by new ones."""
        self.at_ns, self.lowest_ns, self.highest_ns = at_ns, lowest_ns, highest_ns

    def at(self, now_ns: int) -> tuple[int, int]:
        """Lowest and highest offset at a time: wider, the longer ago the last exchange was."""
        age_ns = now_ns - self.at_ns
        drift_ns = age_ns * self.frequency_ppb // 1_000_000_000
        spread_ns = abs(age_ns) * DRIFT_PPM // PPM + 1
        return self.lowest_ns + drift_ns - spread_ns, self.highest_ns + drift_ns + spread_ns

    def add(self, at_ns: int, lowest_ns: int, highest_ns: int) -> bool:
        """Intersect the bounds with those of an exchange. False: they do not meet, and nothing is changed."""
        lowest, highest = self.at(at_ns)
        if lowest_ns > highest or highest_ns < lowest:
            return False
        self.at_ns, self.lowest_ns, self.highest_ns = at_ns, max(lowest, lowest_ns), min(highest, highest_ns)
        return True


class _Filter:
    """A filter of offset and frequency, in seconds and seconds a second, for one degree of wander.

    Between exchanges it is a Kalman filter. An `is_even` filter measures: it takes the middle of the offsets that an
    exchange allows, which is right where each path has the jitter of many causes. The others only know that the offset
    is somewhere among them, and cut off the rest of their distribution.
    """

    __slots__ = ("both", "frequency", "frequency_variance", "is_even", "offset", "score", "variance", "wander")

    def __init__(self, wander: float, is_even: bool, variance: float, frequency: float, deviation: float) -> None:
        self.wander = wander * wander
        self.is_even = is_even
        self.offset = 0.0
        self.frequency = frequency
        self.variance = variance
        self.both = 0.0
        self.frequency_variance = deviation * deviation
        self.score = 0.0

    def pass_by(self, span: float) -> None:
        """Predict the state after so many seconds."""
        both, frequency_variance, wander = self.both, self.frequency_variance, self.wander
        self.offset += self.frequency * span
        self.variance += span * (2 * both + span * (frequency_variance + wander * span / 3))
        self.both += span * (frequency_variance + wander * span / 2)
        self.frequency_variance += wander * span

    def measure(self, measured: float, noise: float) -> None:
        """Correct the state by a measured offset, whose variance is `noise`."""
        expected = self.variance + noise
        surprise = measured - self.offset
        self._learn(expected, surprise, 1.0)
        unlikely = LOG_2PI + math.log(expected) + min(surprise * surprise / expected, SURPRISE_MAX)
        self.score = MEMORY * self.score - unlikely / 2

    def confine(self, lowest: float, highest: float, blur: float, rate: float) -> bool:
        """Cut the distribution off outside `lowest` and `highest`, whose own variance is `blur`.

        Between them a higher offset is less likely, by the exponential `rate`. The rest has a mean and a variance, with
        which the filter goes on. False: hardly anything is left, and nothing is changed.
        """
        offset, expected = self.offset, self.variance + blur
        deviation = math.sqrt(expected)
        tilted = offset - rate * expected
        low, high = (lowest - tilted) / deviation, (highest - tilted) / deviation
        inside = (math.erfc(-high / SQRT_2) - math.erfc(-low / SQRT_2)) / 2
        if inside < HARD_TO_BELIEVE:
            return False
        at_low, at_high = math.exp(-low * low / 2) / SQRT_2PI, math.exp(-high * high / 2) / SQRT_2PI
        mean = (at_low - at_high) / inside
        gone = (high * at_high - low * at_low) / inside + mean * mean
        self._learn(expected, tilted + deviation * mean - offset, min(1.0, gone))
        size = highest - lowest
        spread = -math.expm1(-abs(rate) * size) / abs(rate) if abs(rate) * size > 1e-3 else size
        most_likely = lowest if rate > 0 else highest
        likely = rate * (most_likely - offset) + rate * rate * expected / 2 + math.log(inside / spread)
        self.score = MEMORY * self.score + likely
        return True

    def _learn(self, expected: float, surprise: float, gone: float) -> None:
        """Correct the state by a surprise. `expected`: its variance; `gone`: the share of that which is removed."""
        gain, frequency_gain = self.variance / expected, self.both / expected
        self.offset += gain * surprise
        self.frequency += frequency_gain * surprise
        self.frequency_variance -= frequency_gain * self.both * gone
        self.both -= gain * self.both * gone
        self.variance -= gain * self.variance * gone


class _Path:
    """One of the two paths: its least delay, and the excess and jitter beyond that, in seconds."""

    __slots__ = ("excess", "jitter", "least")

    def __init__(self, least: float, jitter: float) -> None:
        self.least = least
        self.excess = self.jitter = jitter

    def learn(self, excess: float, rate: float, most: float) -> None:
        """Learn from one excess. The jitter is how much the excess varies, since its average cannot be known."""
        excess = min(most, max(0.0, excess))
        self.excess += rate * (excess - self.excess)
        # 1.36 is what an exponential distribution has as deviation for each unit of mean absolute deviation.
        self.jitter += rate * (1.36 * abs(excess - self.excess) - self.jitter)


class _Seen(NamedTuple):
    """An exchange in seconds: when, and the most and the least that the offset can be."""

    at: float
    highest: float
    lowest: float


class Estimator:
    """Estimates the offset and frequency of one other clock.

    `frequency`: seconds that the other clock gains in one, if known from before. `least`: exchanges until the first
    estimate. Until there are `WARM_COUNT`, each further one starts the filters again with all of them.
    """

    def __init__(self, frequency: float = 0.0, least: int = WARM_COUNT) -> None:
        self._begins_after = least
        self.bounds = Bounds(round(frequency * 1e9) if abs(frequency) * PPM > DRIFT_PPM else 0)
        self.frequency = frequency
        self._deviation = 2e-4 if not frequency else 1e-6
        self._filters: list[_Filter] = []
        self._warm: list[Exchange] = []
        self._against: list[Exchange] = []

    @property
    def is_ready(self) -> bool:
        """Whether there is an estimate."""
        return bool(self._filters)

    def add(self, exchange: Exchange, error_ns: int = 0) -> EVENTS:
        """Take in an exchange with a clock that may itself be wrong by `error_ns`.

        `acquired`: there is an estimate now. `jumped`: one of the clocks has, and what was known before is forgotten.
        """
        at_ns = exchange.middle_ns
        interval = exchange.confines(error_ns)
        if not self._filters or self._warm:
            return self._warm_up(exchange, at_ns, interval)
        if not self.bounds.add(at_ns, *interval):
            if not interval[0] <= self._foretold_ns(at_ns) <= interval[1]:
                self._against.append(exchange)
                if len(self._against) < JUMP_COUNT:
                    return ""
                self._restart(error_ns)
                return "jumped"
            # No quartz does this, and yet it was foretold: our clock is worse than one.
            self.bounds.frequency_ppb = round(self.frequency * 1e9)
            self.bounds.begin(at_ns, *interval)
        self._against = []
        self._update(self._seen(exchange))
        return ""

    def _warm_up(self, exchange: Exchange, at_ns: int, interval: tuple[int, int]) -> EVENTS:
        """Take in one of the first exchanges."""
        if not self._warm or not self.bounds.add(at_ns, *interval):
            self.bounds.begin(at_ns, *interval)
        self._warm.append(exchange)
        if len(self._warm) < self._begins_after:
            return ""
        is_first = not self._filters
        self._begin(self._warm)
        if len(self._warm) >= WARM_COUNT:
            self._warm = []
        return "acquired" if is_first else ""

    def _restart(self, error_ns: int) -> None:
        exchanges, self._against = self._against, []
        for index, each in enumerate(exchanges):
            interval = each.confines(error_ns)
            if index == 0 or not self.bounds.add(each.middle_ns, *interval):
                self.bounds.begin(each.middle_ns, *interval)
        self._begin(exchanges)

    # --- what is known
    def offset_at(self, now_ns: int) -> int:
        """The best guess of the offset at a time of our clock."""
        lowest, highest = self.bounds.at(now_ns)
        return min(highest, max(lowest, self._foretold_ns(now_ns)))

    def _foretold_ns(self, at_ns: int) -> int:
        return self._zero_ns + round(self._guess((at_ns - self._since_ns) / 1e9) * 1e9)

    def deviation_at(self, now_ns: int) -> int:
        """The standard deviation of that guess, as the filters believe."""
        seconds = (now_ns - self._since_ns) / 1e9 - self._at
        return round((math.sqrt(self._variance) + math.sqrt(self._frequency_variance) * abs(seconds)) * 1e9)

    def anew(self) -> Estimator:
        """A new estimator that has only the frequency of this one, if it is certain."""
        return Estimator(self.frequency if self.is_frequency_known else 0.0, self._begins_after)

    @property
    def is_frequency_known(self) -> bool:
        """Whether the frequency is exact enough to be saved: to a fiftieth of `DRIFT_PPM`."""
        return bool(self._filters) and self._frequency_variance < 1e-12

    # --- the filters
    def _seen(self, exchange: Exchange) -> _Seen:
        at = (exchange.middle_ns - self._since_ns) / 1e9
        lowest, highest = exchange.confines(0)
        return _Seen(at, (highest - self._zero_ns) / 1e9, (lowest - self._zero_ns) / 1e9)

    def _begin(self, exchanges: list[Exchange]) -> None:
        """Start with the shortest of some exchanges, and take in those after it."""
        best = min(exchanges, key=lambda each: each.delay_ns)
        self._since_ns, self._zero_ns = best.middle_ns, best.offset_ns
        delay = best.delay_ns / 1e9
        excess = sum(each.delay_ns / 1e9 - delay for each in exchanges) / len(exchanges)
        self._forth, self._back = (_Path(delay / 2, max(1e-9, excess / 2)) for _ in range(2))
        self._least = delay
        self._count, self._route_count = 0, 1
        self._delays: deque[float] = deque(maxlen=HISTORY)
        self._median, self._high = excess, 4 * excess
        self._recent: deque[tuple[float, float]] = deque(maxlen=ROUTE_COUNT)  # what each path took, as far as is known
        variance = max(1e-18, delay * delay / 4)
        self._filters = [
            _Filter(wander, is_even, variance, self.frequency, self._deviation)
            for wander in WANDERS
            for is_even in (False, True)
        ]
        self._at = self._offset = 0.0
        self._variance, self._frequency_variance = variance, self._deviation**2
        for each in exchanges:
            seen = self._seen(each)
            if seen.at > 0:
                self._update(seen)

    def _update(self, seen: _Seen) -> None:
        self._follow_route(seen)
        self._count += 1
        self._route_count += 1
        forth, back = self._forth, self._back
        # The shortest of many still took a little longer than the path itself, and the less so, the more there were.
        margin = (forth.jitter + back.jitter) / self._route_count / 2
        highest, lowest = seen.highest - forth.least + margin, seen.lowest + back.least - margin
        excess = max(0.0, highest - lowest)
        self._delays.append(excess)
        if self._count < HISTORY or not self._count % 16:
            delays = sorted(self._delays)
            self._median, self._high = delays[len(delays) // 2], delays[len(delays) * 19 // 20]
        rate, measured, noise = self._believed(lowest, excess)
        soft = SOFT * min(forth.jitter, back.jitter) + 1e-10
        span, self._at = max(1e-6, seen.at - self._at), seen.at
        for each in self._filters:
            each.pass_by(span)
            if each.is_even or not each.confine(lowest - soft, lowest + excess + soft, soft * soft, rate):
                each.measure(measured, noise)
        self._mix()
        rate, most = max(LEARNING, 1 / (self._count + 4)), 8 * (forth.jitter + back.jitter) + 1e-9
        forth.learn(highest - self._offset, rate, most)
        back.learn(self._offset - lowest, rate, most)

    def _believed(self, lowest: float, excess: float) -> tuple[float, float, float]:
        """The offset by one exchange: the rate by which higher ones are less likely, the mean, and the variance."""
        forth, back = self._forth.jitter, self._back.jitter
        floor = (forth + back) / 300 + 1e-10
        jitter = max(forth, back)
        if jitter < ONE_SIDED * min(forth, back) or excess > FAR_OUT * jitter:  # no end is more likely
            even = excess + self._median / 2
            return 0.0, lowest + excess / 2, even * even / 24 + floor * floor
        rate = 1 / max(back, floor) - 1 / max(forth, floor)
        mean, variance = _confined(excess, rate)
        return rate, lowest + mean, variance + floor * floor

    def _mix(self) -> None:
        """Combine all filters, each weighted by how well it foretold the exchanges."""
        filters = self._filters
        best = max(each.score for each in filters)
        weights = [math.exp(each.score - best) for each in filters]
        total = sum(weights)
        mixed = [(weight / total, each) for weight, each in zip(weights, filters, strict=True)]
        offset = self._offset = sum(weight * each.offset for weight, each in mixed)
        frequency = self.frequency = sum(weight * each.frequency for weight, each in mixed)
        self._variance = sum(weight * (each.variance + (each.offset - offset) ** 2) for weight, each in mixed)
        self._frequency_variance = sum(
            weight * (each.frequency_variance + (each.frequency - frequency) ** 2) for weight, each in mixed
        )
        if self.bounds.frequency_ppb and self.is_frequency_known:
            self.bounds.frequency_ppb = round(frequency * 1e9)

    # --- routes
    def _follow_route(self, seen: _Seen) -> None:
        """Notice a path that has become shorter or longer for good: that is no change of the clock."""
        forth, back = self._forth, self._back
        delay = seen.highest - seen.lowest
        offset, base = self._guess(seen.at), forth.least + back.least
        unlike = abs(forth.least - back.least)
        # No clock leaps by just as much as its paths differ: they have changed places.
        if abs(seen.highest - offset - back.least) + abs(delay - base) < unlike / 2 > self._median:
            forth.least, back.least = back.least, forth.least
            self._recent.clear()
        self._recent.append((seen.highest - offset, offset - seen.lowest))
        if delay < self._least:
            self._shorten(seen, delay, base - delay)
        elif delay < base:
            shorter = base - delay
            share = min(1.0, max(0.0, (offset + forth.least - seen.highest) / shorter))
            if shorter > self._median:
                share = self._settle(share, shorter, seen.at)
                self._route_count = 1
            # When all was shortest, both paths were alike: neither gets shorter than that.
            half = self._least / 2
            forth.least = min(delay - half, max(half, forth.least - shorter * share))
            back.least = delay - forth.least
        elif len(self._delays) >= 2 * ROUTE_COUNT:
            self._lengthen(seen.at)

    def _shorten(self, seen: _Seen, delay: float, shorter: float) -> None:
        """The delay was never that short: both paths now count as equally long."""
        self._least = delay
        self._forth.least = self._back.least = delay / 2
        if shorter > 3 * self._median + 1e-9 and self._count > 8:
            moved = (seen.highest + seen.lowest) / 2 - self._guess(seen.at)
            for each in self._filters:
                each.offset += moved
            self._offset += moved
            self._route_count = 1

    def _lengthen(self, at: float) -> None:
        """Notice longer paths by the shortest recent delay of each path: both are rarely short in the same exchange."""
        forth, back = self._forth, self._back
        for count, least in ((ROUTE_COUNT_FAST, 6 * self._high), (ROUTE_COUNT, 2 * self._median)):
            recent = list(self._recent)[-count:]
            there = min(took for took, _ in recent) - forth.least
            here = min(took for _, took in recent) - back.least
            longer = there + here
            if len(recent) == count and longer > least + 1e-9:
                share = self._settle(min(1.0, max(0.0, there / longer)), longer, at)
                forth.least += longer * share
                back.least += longer * (1 - share)
                self._route_count = count
                self._recent.clear()
                return

    def _settle(self, share: float, change: float, at: float) -> float:
        """The share of a change that one path has: half, all or nothing if that fits, since most changes are so."""
        deviation = math.sqrt(self._variance) + math.sqrt(self._frequency_variance) * (at - self._at)
        for likely in (0.5, float(round(share))):
            if abs(likely - share) < 0.1 + 2.5 * deviation / change:
                return likely
        return share

    def _guess(self, at: float) -> float:
        return self._offset + self.frequency * (at - self._at)


def _confined(size: float, rate: float) -> tuple[float, float]:
    """Mean and variance of an exponential distribution of that rate, cut off outside 0 and `size`."""
    power = rate * size
    if power > 40:
        return 1 / rate, 1 / rate**2
    if power < -40:
        return size + 1 / rate, 1 / rate**2
    if abs(power) < 0.01:
        return size * (0.5 - power / 12), size * size / 12
    grown = math.expm1(power)
    return 1 / rate - size / grown, max(0.0, 1 / rate**2 - size * size * (grown + 1) / grown**2)


def intersection(intervals: Iterable[tuple[int, int]], least: int) -> tuple[int, int] | None:
    """The span from the first to the last point that lies in at least so many intervals; None if there is none.

    The true time is in it if at least so many of them are right.
    """
    edges = sorted((end, kind) for lowest, highest in intervals for end, kind in ((lowest, 0), (highest, 1)))
    count = 0
    lowest: int | None = None
    highest: int | None = None
    for end, kind in edges:
        if kind == 0:
            count += 1
            if count == least and lowest is None:
                lowest = end
        else:
            if count == least:
                highest = end
            count -= 1
    return None if lowest is None or highest is None else (lowest, highest)
