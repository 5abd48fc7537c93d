"""Late binding: requests wait at the balancer, and a worker is chosen only when one has a free place.

A worker holds its current request and the next one, so that it need not wait for the round trip. It holds more only if
the round trip takes longer than the work, or if all its work takes next to no time. Of the workers that have a free
place, the one that would be done first gets the request. None gets it if a faster worker that is full would be done
sooner (Lin and Kumar, "Optimal Control of a Queueing System with Two Heterogeneous Servers", 1984).

Of parallel workers, the one with the smallest share of its places taken gets the request. A worker that takes batches
gets a whole batch for one choice, and a fast serial worker gets a run of requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..workers import FAST_NS, PoolWorker, Request, Workers
from .policy import HOLD, Policy

if TYPE_CHECKING:
    from random import Random

CREDIT = 2
CREDIT_MAX = 64

PATIENCE = 2.0
"""A factor on the length of the queue, in the comparison of waiting with using a slow worker. 1 is best for the slowest
requests, 5 on average."""

SLOW = 2.0
"""A worker that takes so many times as long as others is slow."""

SHORT_NS = 2_000_000
"""The work that may always wait at a worker. It delays others little, and the worker never waits for the balancer."""

RUN_MAX = 32
"""The most requests that a fast worker gets for one choice."""

WINDOW = 64
"""The number of answers after which the credit may change."""

IDLE, BUSY = 0.1, 0.95
"""Shares of a worker's answers. Its credit grows when it had no next request more often than the first, and falls when
it had several more often than the second."""


class _Found:
    """Counts for `count` answers of a worker, from its answer `since` on, whether it had a next request.

    `nothing`: it had none, though it held all that it may; `more`: it had several.
    """

    __slots__ = ("count", "more", "nothing", "since")

    def __init__(self, since: int) -> None:
        self.since = since
        self.count = self.more = self.nothing = 0


class LateBinding(Policy):
    """Picks the worker that is expected to be done first."""

    credit = CREDIT

    def on_joined(self, worker: PoolWorker) -> None:
        """Begin without measurements."""
        self.has_runs = type(self) is LateBinding  # a subclass may count on seeing each request
        worker.cost = _Found(worker.answered)

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Adapt the worker's credit to the round trip: the next request should be there when it has done one."""
        if worker.says_credit:
            return
        found: _Found = worker.cost
        found.count += 1
        waiting = 1 if worker.load is None else worker.load.waiting
        if waiting > 1:
            found.more += 1
        elif not waiting and len(worker.held) + 1 >= worker.credit:
            found.nothing += 1
        if found.count < WINDOW and worker.answered - found.since < WINDOW:
            return
        least = min(CREDIT_MAX, max(CREDIT, SHORT_NS // int(1 + worker.execution_ns)))
        if worker.credit < least:
            worker.credit = min(least, 2 * worker.credit)
        elif found.nothing > IDLE * found.count and worker.credit < CREDIT_MAX:
            worker.credit += 1
        elif found.more > BUSY * found.count and worker.credit > least:
            worker.credit -= 1
        worker.cost = _Found(worker.answered)

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker that would be done first, or none yet."""
        some = workers.some(rng)
        if workers.has_parallel:
            return min(some, key=lambda each: _occupation(each, now_ns))
        best = some[0] if len(some) == 1 else min(some, key=lambda each: _completion(each, now_ns))
        if best.is_measured and self._is_worth_waiting(best, workers, now_ns, rng):
            return HOLD
        return best

    def run_length(self, worker: PoolWorker, workers: Workers) -> int:
        """Give a batch to a worker that takes batches, and its share of the queue to a fast one."""
        if worker.batch:
            return worker.batch - (len(worker.held) % worker.batch if worker.waits_for_batch else 0)
        if worker.is_measured and worker.execution_ns < FAST_NS:
            return min(RUN_MAX, workers.waiting // len(workers))
        return 1

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Say when the worker would be done."""
        if worker.is_parallel:
            return f"it holds {len(worker.held)} of {worker.credit}, and no other worker was less occupied"
        if not worker.is_measured:
            return "nobody knows yet how long it takes there"
        begun_ns = worker.begun_ns()
        left_ns = max(worker.execution_ns, now_ns - begun_ns) + worker.execution_ns * (len(worker.held) - 1)
        return f"it would be done there in {left_ns / 1e6:.3g} ms, and nowhere sooner"

    def _is_worth_waiting(self, best: PoolWorker, workers: Workers, now_ns: int, rng: Random) -> bool:
        known = workers.well(rng)
        faster = [
            each.execution_ns for each in known if each.is_measured and SLOW * each.execution_ns < best.execution_ns
        ]
        if not faster:
            return False
        rate = sum([1 / each for each in faster if each]) * workers.well_count / len(known)
        return PATIENCE * workers.waiting / rate + min(faster) < best.expected_ns(now_ns)


def _occupation(worker: PoolWorker, now_ns: int) -> tuple[bool, float, tuple[float, int, int]]:
    """Order workers by the share of their places that is taken. One that waits for a batch to fill is the first."""
    is_filling = worker.waits_for_batch and len(worker.held) % worker.batch > 0
    return not is_filling, len(worker.held) / worker.credit, _completion(worker, now_ns)


def _completion(worker: PoolWorker, now_ns: int) -> tuple[float, int, int]:
    """Order workers by expected completion, then by requests held, then by requests done."""
    expected_ns = worker.expected_ns(now_ns) if worker.is_measured else 0.0
    return expected_ns, len(worker.held), worker.answered
