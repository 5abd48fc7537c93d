"""Round robin with measured weights: workers that do more in the same time come round more often.

gRPC and Envoy do so with load reports (ORCA). With each answer a worker says how much of its own time a message takes,
and how many messages wait there, which others may have sent. Until it is measured it comes round as often as others do.
"""

from __future__ import annotations

from ..workers import PoolWorker, Request
from .round_robin import WeightedRoundRobin


class Performance(WeightedRoundRobin):
    """Weighs workers by how long a request takes there."""

    def __init__(self) -> None:
        super().__init__()
        self._usual = 0.0  # requests a second, of an average worker

    def weight(self, worker: PoolWorker) -> float:
        """Return the requests that a worker does in a second beside those of other senders."""
        takes_ns = max(worker.execution_ns, worker.busy_ns) * (1 + worker.others)
        return 1e9 / takes_ns if worker.is_measured and takes_ns else self._usual or 1.0

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Update the average weight, which workers have that are not measured yet."""
        if worker.is_measured:
            self._usual += (self.weight(worker) - self._usual) / 100 if self._usual else self.weight(worker)
