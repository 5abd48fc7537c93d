"""The counters and histograms of one node: those of `Actor.count` and `Actor.observe`, and those for alerts.

No actor can read the values, so a recording does not need them.
"""

from __future__ import annotations

import bisect
import itertools
import math
import re
from collections.abc import Collection, Sequence

from zactor.kernel.formats.reports import HistogramReport, MeasuresReport

NAMES_MAX = 100
"""Most counters of a node, and most histograms. Each is a series in Prometheus, and a line in `top`."""

BEYOND = "measures_beyond_limit"
"""The counter of the calls whose names were beyond `NAMES_MAX`."""

BOUNDS = (0.0, *(float(f"{digit}e{power}") for power in range(-6, 10) for digit in (1, 2, 5)), math.inf)
"""The upper bounds of a histogram's buckets. The range fits microseconds in seconds, and gigabytes in bytes."""

DURATION_BOUNDS = (0.0001, 0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 300.0, math.inf)
"""The upper bounds of the buckets for handlers, in seconds. They are few, since each message type has all."""

ROUTES_MAX = 500
"""Most routes of a gateway that are counted apart."""

OTHER = "other"
"""The label of message types and routes beyond their limit, and of requests without a route."""

_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_.]{0,63}")


class Measures:
    """Counters and histograms by their names."""

    def __init__(self) -> None:
        self._counts: dict[str, float] = {}
        self._buckets: dict[str, list[int]] = {}
        self._sums: dict[str, float] = {}
        self._failures: dict[str, int] = {}  # by message type
        self._duration_buckets: dict[str, list[int]] = {}
        self._duration_sums: dict[str, float] = {}
        self._requests: dict[str, dict[str, int]] = {}  # by route and status

    def count(self, name: str, by: float) -> None:
        """Add to a counter. Raises ValueError."""
        if not 0 <= by < math.inf:
            raise ValueError(f"the counter {name!r} cannot grow by {by}: expected 0 or more")
        if name in self._counts or self._admit(name, len(self._counts)):
            self._counts[name] = self._counts.get(name, 0.0) + float(by)

    def observe(self, name: str, value: float) -> None:
        """Add a value to a histogram. Raises ValueError."""
        if not math.isfinite(value):
            raise ValueError(f"{name!r} cannot observe {value}: expected a finite number")
        if name not in self._sums:
            if not self._admit(name, len(self._sums)):
                return
            self._buckets[name] = [0] * len(BOUNDS)
            self._sums[name] = 0.0
        self._buckets[name][bisect.bisect_left(BOUNDS, value)] += 1
        self._sums[name] += float(value)

    def count_failure(self, message: str, by: int = 1) -> None:
        """Count a failed handler of a message type, or a failed hook."""
        message = _bounded(message, self._failures, NAMES_MAX)
        self._failures[message] = self._failures.get(message, 0) + by

    def observe_duration(self, message: str, seconds: float) -> None:
        """Add the time of a handler to the histogram of its message type."""
        message = _bounded(message, self._duration_sums, NAMES_MAX)
        if message not in self._duration_sums:
            self._duration_buckets[message] = [0] * len(DURATION_BOUNDS)
            self._duration_sums[message] = 0.0
        self._duration_buckets[message][bisect.bisect_left(DURATION_BOUNDS, seconds)] += 1
        self._duration_sums[message] += seconds

    def count_request(self, route: str, status: int) -> None:
        """Count a request that a gateway has ended. `route` is a pattern of the gateway, and never a caller's text."""
        statuses = self._requests.get(route)
        if statuses is None:
            statuses = self._requests.setdefault(_bounded(route or OTHER, self._requests, ROUTES_MAX), {})
        label = str(status)
        statuses[label] = statuses.get(label, 0) + 1

    def _admit(self, name: str, count: int) -> bool:
        """Return whether a new name fits beside `count` others, or else count the call. Raises ValueError."""
        if _NAME.fullmatch(name) is None:
            raise ValueError(
                f"{name!r} is no name for a measure: use up to 64 letters, digits, _ and ., a letter first"
            )
        # No error: a replay that begins at a checkpoint has other names, and would not raise it.
        if count >= NAMES_MAX:
            self._counts[BEYOND] = self._counts.get(BEYOND, 0.0) + 1
        return count < NAMES_MAX

    def about(self) -> MeasuresReport:
        """Return all counters and histograms as plain values. Those for alerts are left out while they are empty."""
        report: MeasuresReport = {"counts": dict(self._counts), "observed": _histograms(self._sums, self._buckets)}
        if self._failures:
            report["failures"] = dict(self._failures)
        if self._duration_buckets:
            report["durations"] = _histograms(self._duration_sums, self._duration_buckets)
        if self._requests:
            report["requests"] = {route: dict(statuses) for route, statuses in self._requests.items()}
        return report


def _histograms(sums: dict[str, float], buckets: dict[str, list[int]]) -> dict[str, HistogramReport]:
    return {name: {"sum": sums[name], "buckets": list(counts)} for name, counts in buckets.items()}


def _bounded(label: str, known: Collection[str], count_max: int) -> str:
    return label if label in known or len(known) < count_max else OTHER


def quantile(buckets: Sequence[int], share: float) -> float:
    """Return the lowest bound that this share of a histogram's values does not exceed."""
    return BOUNDS[bisect.bisect_left(list(itertools.accumulate(buckets)), share * sum(buckets))]
