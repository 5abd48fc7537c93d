"""A random worker gets the request, in proportion to the weights."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random

DRAWS_MAX = 1_000
"""The most draws before `pick` scans all weights. While only light workers are available, few draws are accepted."""


class WeightedRandom(Policy):
    """Picks by rejection sampling, which needs no table: draws a worker, and accepts it in proportion to its weight."""

    _is_weighted = True

    def __init__(self) -> None:
        self._heaviest = 0.0

    def on_joined(self, worker: PoolWorker) -> None:
        """Note the largest weight, at which a draw is always accepted."""
        self._heaviest = max(self._heaviest, worker.weight)

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick a random worker, with a probability in proportion to its weight."""
        for _ in range(DRAWS_MAX):
            worker = workers[rng.randrange(len(workers))]
            if rng.random() * self._heaviest < worker.weight:
                return worker
        return rng.choices(list(workers), [each.weight for each in workers])[0]
