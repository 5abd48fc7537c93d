"""The clock filter (RFC 5905, 10): of the last eight exchanges with a server, the shortest is the truest.

It tells how much they differ (jitter) and how old and coarse they are (dispersion), by which servers are compared. The
offset itself comes from `zactor.clocks.estimator`, which holds what all of them say together.
"""

from __future__ import annotations

import math
from collections import deque
from typing import NamedTuple

from zactor.clocks.estimator import Exchange

STAGES = 8

PHI_PPM = 15
"""The dispersion of an exchange grows by so many millionths of its age (RFC 5905, 7.2)."""


class _Stage(NamedTuple):
    delay_ns: int
    offset_ns: int
    at_ns: int
    dispersion_ns: int


class ClockFilter:
    """The last exchanges with one server."""

    def __init__(self) -> None:
        self._stages: deque[_Stage] = deque(maxlen=STAGES)
        self.delay_ns = self.jitter_ns = 0

    def add(self, exchange: Exchange, precision_ns: int) -> None:
        """Take in an exchange."""
        self._stages.append(_Stage(exchange.delay_ns, exchange.offset_ns, exchange.t4, precision_ns))
        best = min(self._stages)
        self.delay_ns = max(0, best.delay_ns)
        squares = sum((each.offset_ns - best.offset_ns) ** 2 for each in self._stages)
        self.jitter_ns = max(precision_ns, round(math.sqrt(squares / max(1, len(self._stages) - 1))))

    def dispersion_ns(self, now_ns: int) -> int:
        """Each stage counts half of the one before, from the shortest to the longest; one that is missing is bad."""
        total = 0
        for place, stage in enumerate(sorted(self._stages), 1):
            total += stage.dispersion_ns + (now_ns - stage.at_ns) * PHI_PPM // 1_000_000 >> place
        return total

    def clear(self) -> None:
        """Forget all exchanges: the clock has jumped."""
        self._stages.clear()
