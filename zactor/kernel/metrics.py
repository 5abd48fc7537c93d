"""The counters and histograms of one node: `Actor.count` and `Actor.observe`.

No actor can read the values, so a recording does not need them.
"""

from __future__ import annotations

import bisect
import itertools
import math
import re
from collections.abc import Sequence

NAMES_MAX = 100
"""Most counters of a node, and most histograms. Each is a series in Prometheus, and a line in `top`."""

BEYOND = "measures_beyond_limit"
"""The counter of the calls whose names were beyond `NAMES_MAX`."""

BOUNDS = (0.0, *(float(f"{digit}e{power}") for power in range(-6, 10) for digit in (1, 2, 5)), math.inf)
"""The upper bounds of a histogram's buckets. The range fits microseconds in seconds, and gigabytes in bytes."""

_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_.]{0,63}")


class Measures:
    """Counters and histograms by their names."""

    def __init__(self) -> None:
        self._counts: dict[str, float] = {}
        self._buckets: dict[str, list[int]] = {}
        self._sums: dict[str, float] = {}

    def count(self, name: str, by: float) -> None:
        """Add to a counter. Raises ValueError."""
        if not 0 <= by < math.inf:
            raise ValueError(f"the counter {name!r} cannot grow by {by}: expected 0 or more")
        if name in self._counts or self._has_capacity(name, len(self._counts)):
            self._counts[name] = self._counts.get(name, 0.0) + float(by)

    def observe(self, name: str, value: float) -> None:
        """Add a value to a histogram. Raises ValueError."""
        if not math.isfinite(value):
            raise ValueError(f"{name!r} cannot observe {value}: expected a finite number")
        if name not in self._sums:
            if not self._has_capacity(name, len(self._sums)):
                return
            self._buckets[name] = [0] * len(BOUNDS)
            self._sums[name] = 0.0
        self._buckets[name][bisect.bisect_left(BOUNDS, value)] += 1
        self._sums[name] += float(value)

    def _has_capacity(self, name: str, count: int) -> bool:
        if _NAME.fullmatch(name) is None:
            raise ValueError(
                f"{name!r} is no name for a measure: use up to 64 letters, digits, _ and ., a letter first"
            )
        # No error: a replay that begins at a checkpoint has other names, and would not raise it.
        if count >= NAMES_MAX:
            self._counts[BEYOND] = self._counts.get(BEYOND, 0.0) + 1
        return count < NAMES_MAX

    def about(self) -> dict[str, object]:
        """Return all counters and histograms as plain values."""
        observed = {name: {"sum": self._sums[name], "buckets": list(each)} for name, each in self._buckets.items()}
        return {"counts": dict(self._counts), "observed": observed}


def quantile(buckets: Sequence[int], share: float) -> float:
    """Return the lowest bound that this share of a histogram's values does not exceed."""
    return BOUNDS[bisect.bisect_left(list(itertools.accumulate(buckets)), share * sum(buckets))]
