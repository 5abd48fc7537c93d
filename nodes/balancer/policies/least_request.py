"""Least request: the worker with the fewest outstanding requests is picked. A slow worker's queue grows by itself."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random


class LeastRequest(Policy):
    """Compares the workers' outstanding requests, divided by their weights."""

    _chooses_by_load = True
    _is_weighted = True

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker with the fewest requests for its weight. Break a tie at random."""
        return min(workers.some(rng), key=lambda each: ((len(each.held) + 1) / each.weight, rng.random()))
