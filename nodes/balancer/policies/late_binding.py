"""Late binding, the default policy: requests wait at the balancer, and get a worker only when a place is free.

A policy that pushes each request at once has to guess. If the chosen worker then turns out late, all requests in its
queue wait, while other workers are idle. Here a late worker attracts no requests, for three reasons:

1. **Credit.** A worker usually holds only its current request and the next. So a late worker is soon full, and the
   policy no longer sees it. The ZeroMQ guide's load balancing broker has a credit of 1, which leaves the worker idle
   during each round trip. For a long round trip or short work, `on_reply` raises the credit, up to `CREDIT_MAX`.
2. **Expected completion.** Of the available workers, `pick` takes the worker that would finish first. The estimate
   (`PoolWorker.expected_ns`) grows while a request is overdue, so a worker is avoided before its late answer comes.
3. **The threshold rule.** A slow worker gets no request, even while idle, if the request would be done sooner by
   waiting for a fast worker (Lin and Kumar, "Optimal Control of a Queueing System with Two Heterogeneous Servers",
   1984). So slow workers are used only when the queue is long, or when the core finds a request pressing.

`../pool.py` takes a very late or failing worker out of use, and `../core.py` rescues the requests that it holds.

Parallel workers are compared by the share of their places that is taken. A single pick sends a whole batch to a worker
that takes batches, and a run of requests to a fast serial worker.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ..workers import FAST_NS, MEASURED, RESTS_AFTER, PoolWorker, Request, Workers
from .policy import HOLD, Policy

if TYPE_CHECKING:
    from random import Random

CREDIT = 2
"""The first and the lowest credit: the current request, and the next request to bridge the round trip."""

CREDIT_MAX = 64
"""The highest credit that `on_reply` gives. All requests that a worker holds have to wait if the worker is late."""

PATIENCE = 2.0
"""The factor on the queue's length in the threshold rule. A higher factor uses slow workers sooner. 1 gives the best
tail latency, and 5 the best mean."""

SLOW = 2.0
"""The threshold rule applies to a worker whose service time is over this multiple of another worker's."""

SHORT_NS = 2_000_000
"""The amount of work that may always wait at a worker. So little work delays nobody, and keeps a fast worker busy."""

RUN_MAX = 32
"""The most requests that a fast worker gets for a single pick."""

WINDOW = 64
"""The number of answers between two changes of a worker's credit."""

IDLE = 0.1
"""The credit grows if the worker had no next request at more than this share of its answers."""

BUSY = 0.95
"""The credit shrinks if the worker had several next requests at more than this share of its answers."""


class _CreditWindow:
    """Counts, for a window of answers, whether a worker's credit was too low or too high."""

    __slots__ = ("backlogged", "count", "since", "starved")

    def __init__(self, since: int) -> None:
        self.since = since  # the worker's `answered` at the start of the window
        self.count = 0  # the answers that the policy has seen
        self.starved = 0  # answers at which the worker had no next request, although its whole credit was in use
        self.backlogged = 0  # answers at which several requests waited at the worker


class LateBinding(Policy):
    """Picks the worker that is expected to finish first, and adapts each worker's credit."""

    credit = CREDIT
    _chooses_by_load = True
    _share = 1  # the length of each run while one batch of requests is shared out
    _left = 0  # the requests of that batch that still wait

    def on_joined(self, worker: PoolWorker) -> None:
        """Begin to count a new worker's answers, by which the number of requests that it may hold is adapted."""
        self.has_runs = type(self) is LateBinding  # a subclass may rely on seeing each request
        worker.cost = _CreditWindow(worker.answered)

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Adapt the worker's credit to the round trip, so that the next request arrives before the worker is idle."""
        if worker.says_credit or worker.failures_in_a_row:  # a refusal says nothing of the round trip
            return
        window: _CreditWindow = worker.cost
        window.count += 1
        waiting = 1 if worker.load is None else worker.load.waiting
        if waiting > 1:
            window.backlogged += 1
        elif not waiting and len(worker.held) + 1 >= worker.credit:
            window.starved += 1
        if window.count < WINDOW and worker.answered - window.since < WINDOW:
            return
        least = min(CREDIT_MAX, max(CREDIT, SHORT_NS // int(1 + worker.execution_ns)))
        if worker.credit < least:
            worker.credit = min(least, 2 * worker.credit)
        elif window.starved > IDLE * window.count and worker.credit < CREDIT_MAX:
            worker.credit += 1
        elif window.backlogged > BUSY * window.count and worker.credit > least:
            worker.credit -= 1
        worker.cost = _CreditWindow(worker.answered)

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker that would finish first. Return `HOLD` if waiting for a faster worker is better."""
        some = workers.some(rng)
        if workers.has_parallel:
            return min(some, key=lambda each: _occupation(each, now_ns))
        best = some[0] if len(some) == 1 else _first_done(some, now_ns)
        if best.execution_ns < FAST_NS and not best.held:  # no wait could gain more than this short time
            return best
        if (
            best.is_measured
            and best.failures_in_a_row < RESTS_AFTER
            and self._is_worth_waiting(best, workers, now_ns, rng)
        ):
            return HOLD
        return best

    def run_length(self, worker: PoolWorker, workers: Workers) -> int:
        """Return how many requests the picked worker gets at once: a batch, a share of the queue if fast, or 1."""
        if worker.batch and worker.waits_for_batch:
            return worker.batch - len(worker.held) % worker.batch  # fills the open batch
        if worker.batch:
            return worker.batch
        if worker.credit > 1 and worker.execution_ns < FAST_NS and worker.is_measured:
            if workers.waiting != self._left:  # else the runs would become ever shorter
                self._share = min(RUN_MAX, -(-workers.waiting // len(workers)))
            self._left = workers.waiting - min(self._share, worker.free)
            return self._share
        return 1

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Return the reason for a pick: the expected completion, or the occupation of a parallel worker."""
        if worker.is_parallel:
            return f"it holds {len(worker.held)} of {worker.credit}, and no other worker was less occupied"
        if not worker.is_measured:
            return "nobody knows yet how long it takes there"
        begun_ns = worker.begun_ns()
        left_ns = max(worker.execution_ns, now_ns - begun_ns) + worker.execution_ns * (len(worker.held) - 1)
        return f"it would be done there in {left_ns / 1e6:.3g} ms, and nowhere sooner"

    def _is_worth_waiting(self, best: PoolWorker, workers: Workers, now_ns: int, rng: Random) -> bool:
        """Apply the threshold rule: return whether much faster workers would clear the queue before `best` is done."""
        sample = workers.well(rng)
        faster = [each for each in sample if SLOW * each.execution_ns < best.execution_ns]
        faster_ns = [each.execution_ns for each in faster if each.is_measured and not each.is_resting]
        if not faster_ns:
            return False
        # The requests that the faster workers do in a nanosecond, scaled from the sample to the pool.
        rate = sum([1 / each for each in faster_ns if each]) * workers.well_count / len(sample)
        wait_ns = PATIENCE * workers.waiting / rate if rate else 0.0  # in virtual time, a worker may take no time
        return wait_ns + min(faster_ns) < best.expected_ns(now_ns)


def _occupation(worker: PoolWorker, now_ns: int) -> tuple[bool, float, float, int, int]:
    """Return the sort key of a parallel worker: an open batch goes first, and then the lowest share of taken places."""
    is_filling = worker.waits_for_batch and len(worker.held) % worker.batch > 0
    return not is_filling, len(worker.held) / worker.credit, _done_ns(worker, now_ns), len(worker.held), worker.answered


def _done_ns(worker: PoolWorker, now_ns: int) -> float:
    """Return the time until a worker would have done one more request.

    An unmeasured worker goes first while it is idle, since only requests can measure it. So does a worker that has
    rested after failures: only a request can show that it has recovered, and after a further failure it rests again.
    """
    if worker.held:
        return worker.expected_ns(now_ns)
    is_known = worker.answered - worker.refusals >= MEASURED and worker.failures_in_a_row < RESTS_AFTER
    return worker.execution_ns if is_known else 0.0


def _first_done(workers: Sequence[PoolWorker], now_ns: int) -> PoolWorker:
    """Return the serial worker that would finish first. Of equals, take the one that holds and has answered least."""
    # This loop stays flat: with `min` and a key, it was a third of the cost of a request for 16 workers of Majordomo.
    best = workers[0]
    best_ns = math.inf
    for worker in workers:
        done_ns = _done_ns(worker, now_ns)
        if done_ns > best_ns:
            continue
        if done_ns < best_ns or (len(worker.held), worker.answered) < (len(best.held), best.answered):
            best = worker
            best_ns = done_ns
    return best
