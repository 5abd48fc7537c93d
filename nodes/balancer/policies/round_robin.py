"""Round robin: workers take turns. Those with a larger weight come round more often, and in a row only if they must.

Weighted, it is earliest deadline first, as in Envoy: each worker's next turn is 1/weight after its last one, and the
earliest turn is next. nginx's "smooth" round robin gives the same sequence by looking at all workers each time.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random


class WeightedRoundRobin(Policy):
    """Uses the weights of the topology."""

    def __init__(self) -> None:
        self._due: list[tuple[float, int, PoolWorker]] = []
        self._turns = 0
        self._now = 0.0

    def weight(self, worker: PoolWorker) -> float:
        """Return how often a worker comes round, relative to others."""
        return worker.weight

    def on_joined(self, worker: PoolWorker) -> None:
        """Give the worker its first turn, from the current time of the others."""
        worker.cost = self
        self._wait(worker, self._now)

    def on_gone(self, worker: PoolWorker) -> None:
        """Mark the worker, so that its next turn is skipped."""
        worker.cost = None

    def _wait(self, worker: PoolWorker, since: float) -> None:
        self._turns += 1
        heappush(self._due, (since + 1 / self.weight(worker), self._turns, worker))

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker whose turn is first. Those that may not be picked now lose their turn."""
        while True:
            due, _, worker = heappop(self._due)
            if worker.cost is not self:
                continue  # removed
            self._now = due
            self._wait(worker, due)
            if worker.place >= 0:
                return worker


class RoundRobin(WeightedRoundRobin):
    """Gives all workers the same weight."""

    def weight(self, worker: PoolWorker) -> float:
        """Return the same weight for each worker."""
        return 1.0
