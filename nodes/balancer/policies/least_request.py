"""The worker with the fewest requests is picked: the queue at a worker shows how fast it is."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random


class LeastRequest(Policy):
    """Compares requests in proportion to the weights. Of equal workers a random one is picked."""

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker with the fewest requests."""
        return min(workers.some(rng), key=lambda each: ((len(each.held) + 1) / each.weight, rng.random()))
