"""Peak EWMA: of two random workers, the one with the lower cost gets the request.

The cost is a moving average of latency that rises at once with any peak, and falls slowly, within `DECAY_NS`. It is
multiplied by the requests that the worker holds (Finagle's `PeakEwma`).
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy
from .power_of_two import two_of

if TYPE_CHECKING:
    from random import Random

DECAY_NS = 1_000_000_000
"""The time without an answer after which a third of the latency is left."""

UNKNOWN = 1e18
"""The cost of a worker that holds requests and has never answered: more than any other's."""


class PeakEwma(Policy):
    """Compares latency times requests held."""

    def on_joined(self, worker: PoolWorker) -> None:
        """Begin with the pair of a latency and the time when it was noted."""
        worker.cost = (0.0, 0)

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Raise the latency at once, or lower it slowly."""
        latency, since_ns = worker.cost
        found: float = took_ns
        if found < latency:
            share = math.exp((since_ns - now_ns) / DECAY_NS)
            found = latency * share + found * (1 - share)
        worker.cost = (found, now_ns)

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the cheaper one of two random workers."""
        first, second = two_of(workers, rng)
        return first if _cost(first, now_ns) <= _cost(second, now_ns) else second


def _cost(worker: PoolWorker, now_ns: int) -> float:
    latency, since_ns = worker.cost
    if not latency:
        return UNKNOWN if worker.held else 0.0
    share = math.exp((since_ns - now_ns) / DECAY_NS)
    cost: float = latency * share * (len(worker.held) + 1)
    return cost
