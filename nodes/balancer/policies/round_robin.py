"""Round robin: workers take turns. A worker with a larger weight gets more turns, which are spread evenly.

The schedule is earliest deadline first, as in Envoy. A worker's next turn is due 1/weight after its last turn, in a
virtual time, and the earliest turn is next. nginx's smooth round robin gives the same sequence, but scans all workers.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random

TURNS_MAX = 1_000
"""The most turns that `pick` skips singly. An unavailable heavy worker may have any number before a light worker."""


class WeightedRoundRobin(Policy):
    """Gives the workers turns in proportion to the setting `weights`."""

    _is_weighted = True

    def __init__(self) -> None:
        # A heap of turns: due time, serial number, worker. Plain tuples, since a named tuple costs a call each pick.
        self._due: list[tuple[float, int, PoolWorker]] = []
        self._turns = 0
        self._now = 0.0  # the virtual time: when the last turn was due

    def weight(self, worker: PoolWorker) -> float:
        """Return how often a worker comes round, relative to others."""
        return worker.weight

    def on_joined(self, worker: PoolWorker) -> None:
        """Schedule the worker's first turn, from the current virtual time."""
        self._schedule(worker, self._now)

    def on_gone(self, worker: PoolWorker) -> None:
        """Remove the worker's next turn."""
        self._due = sorted([(due, turn, each) for due, turn, each in self._due if each is not worker])

    def _schedule(self, worker: PoolWorker, since: float) -> None:
        self._turns += 1
        heappush(self._due, (since + 1 / self.weight(worker), self._turns, worker))

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker whose turn is first. An unavailable worker loses its turn."""
        for _ in range(TURNS_MAX):
            due, _, worker = heappop(self._due)
            self._now = due
            self._schedule(worker, due)
            if worker.place >= 0:
                return worker
        return self._skip_turns()

    def _skip_turns(self) -> PoolWorker:
        """Leap to the first turn of an available worker, and return the worker. All earlier turns are lost at once."""
        turns = sorted(self._due)
        now, picked = next((due, worker) for due, _, worker in turns if worker.place >= 0)
        self._due = [(due - now, turn, worker) for due, turn, worker in turns if due > now]
        self._now = 0.0  # after such a leap, the steps of a heavy worker would be lost in rounding
        for due, _, worker in turns:
            if due <= now:
                self._schedule(worker, self._now)
        return picked


class RoundRobin(WeightedRoundRobin):
    """Gives all workers equally many turns."""

    _is_weighted = False

    def weight(self, worker: PoolWorker) -> float:
        """Return the same weight for each worker."""
        return 1.0
