"""The better one of two random workers gets the request (Mitzenmacher, "The Power of Two Choices in Randomized Load
Balancing", 2001).

Not all workers are compared, and many balancers that know nothing of each other do not all pick the same one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random


def two_of(workers: Workers, rng: Random) -> tuple[PoolWorker, PoolWorker]:
    """Draw two different workers, if there are two."""
    count = len(workers)
    first = rng.randrange(count)
    second = (first + 1 + rng.randrange(count - 1)) % count if count > 1 else first
    return workers[first], workers[second]


class PowerOfTwo(Policy):
    """Compares requests held."""

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the one of two random workers that holds fewer requests."""
        first, second = two_of(workers, rng)
        return first if len(first.held) <= len(second.held) else second
