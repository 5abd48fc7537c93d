"""Round robin with measured weights: workers that do more in the same time come round more often.

gRPC and Envoy do the same with load reports (ORCA). With each answer, a linked worker reports its own time for a
message, and the length of its mailbox. So the policy also sees the load from other senders. An unmeasured worker gets
the average weight.
"""

from __future__ import annotations

from ..workers import PoolWorker, Request
from .round_robin import WeightedRoundRobin


class Performance(WeightedRoundRobin):
    """Weighted round robin in which a worker's weight is its measured throughput."""

    _chooses_by_load = True
    _is_weighted = False

    def __init__(self) -> None:
        super().__init__()
        self._average = 0.0  # the moving average of the measured weights

    def weight(self, worker: PoolWorker) -> float:
        """Return how many requests the worker can do in a second, beside the messages of other senders."""
        takes_ns = max(worker.execution_ns, worker.busy_ns) * (1 + worker.others)
        if worker.is_measured and takes_ns:
            return 1e9 / takes_ns
        return self._average or 1.0

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Update the average weight, which unmeasured workers get."""
        if not worker.is_measured:
            return
        if self._average:
            self._average += (self.weight(worker) - self._average) / 100
        else:
            self._average = self.weight(worker)
