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

TURNS_MAX = 1_000
"""The turns that are lost one by one. A heavy worker that may not be picked can have any number before a light one."""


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
        for _ in range(TURNS_MAX):
            due, _, worker = heappop(self._due)
            if worker.cost is not self:
                continue  # removed
            self._now = due
            self._wait(worker, due)
            if worker.place >= 0:
                return worker
        return self._skip_turns()

    def _skip_turns(self) -> PoolWorker:
        """Go on to the first turn of a worker that may be picked. All earlier turns are lost at once."""
        turns = [each for each in sorted(self._due) if each[2].cost is self]
        now, _, picked = next(each for each in turns if each[2].place >= 0)
        self._due = [(due - now, turn, worker) for due, turn, worker in turns if due > now]
        self._now = 0.0  # after such a leap, the steps of a heavy worker would be lost in rounding
        for due, _, worker in turns:
            if due <= now:
                self._wait(worker, self._now)
        return picked


class RoundRobin(WeightedRoundRobin):
    """Gives all workers the same weight."""

    def weight(self, worker: PoolWorker) -> float:
        """Return the same weight for each worker."""
        return 1.0
