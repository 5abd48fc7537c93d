"""The worker that has been idle longest gets one request, and no other until it has answered (the ZeroMQ guide, chapter
3).

Requests wait at the balancer. Where a request takes less time than the trip to the worker, most of the time is lost.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random


class LeastRecentlyUsed(Policy):
    """Sends each worker one request at a time."""

    credit = 1

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker that has waited longest."""
        return min(workers.some(rng), key=lambda each: each.answered_ns)
