"""Finds out whether workers waste their time on requests that have waited for too long. Pure.

In a long queue, each request reaches a worker just before its deadline. The workers are busy, no answer is in time, and
the clients' retries keep the queue long: a metastable failure (Bronson and others, 2021). Then younger requests must
pass. But missed deadlines alone do not show this. Where many requests are quick, the order of arrival answers more than
any other, since the slow requests expire early. So the time spent on old requests is set against their answers.
"""

from __future__ import annotations

from collections.abc import Iterable

from .workers import FRESH_SHARE, LAST_SHARE, PoolWorker, Request

WASTE_LIMIT = 6
"""The number of service times that the workers may waste before requests are demoted. Quick answers to old requests
can save up as many again."""

QUICK_WORTH = 1.5
"""An instant answer to an old request lowers the waste by so much, and one in half the usual time by nothing. With 1,
both orders would be equal at the point of change; the rest keeps chance from changing the order."""

FORGIVEN = 1 / 16
"""Each timely answer lowers the waste by so much. So rare late requests never add up to the limit."""

DEMOTING_TIMEOUTS = 10
"""When a late request brings the waste to its limit, requests are demoted for so many times its timeout."""


class Lateness:
    """The account of one queue's wasted time."""

    def __init__(self) -> None:
        self.demotes_until_ns = 0
        self._usual_ns = 0.0  # the mean time of fresh requests, which the order of the queue does not distort
        self._fresh_count = 0
        self._waste = 0.0  # the service times spent in vain on old requests

    def count(self, request: Request, begun_ns: int, now_ns: int, *, is_in_time: bool) -> None:
        """Note that a worker has answered a request in time, or has worked on it until its deadline."""
        timeout_ns = request.deadline_ns - request.arrived_ns
        spent_ns = now_ns - begun_ns
        if begun_ns - request.arrived_ns <= FRESH_SHARE * timeout_ns:
            self._fresh_count += 1
            self._usual_ns += max(1 / self._fresh_count, LAST_SHARE) * (spent_ns - self._usual_ns)
        elif is_in_time:
            self._waste -= QUICK_WORTH * max(0.0, 1 - 2 * spent_ns / (1 + self._usual_ns))
        else:
            self._waste += min(1.0, spent_ns / (1 + self._usual_ns))
        if is_in_time:
            self._waste = self._waste - FORGIVEN if self._waste > 0 else max(self._waste, -WASTE_LIMIT)
        elif self._waste > WASTE_LIMIT:
            self._waste = WASTE_LIMIT
            self.demotes_until_ns = now_ns + DEMOTING_TIMEOUTS * timeout_ns


def has_expired(request: Request, now_ns: int) -> bool:
    """Return whether a request that ends now has used up its time. Its client gives up a little before the deadline."""
    return 0 < request.deadline_ns <= now_ns + (request.deadline_ns - request.arrived_ns) // 10


def may_be_demoted(request: Request) -> bool:
    """Return whether a request can lose its position. Jobs, tasks and streams cannot."""
    return bool(request.deadline_ns) and not (request.is_patient or request.is_stream)


def first_fresh(request: Request, workers: Iterable[PoolWorker], now_ns: int) -> PoolWorker | None:
    """Return the first of some workers that would probably begin a request while it is fresh, or None."""
    left_ns = FRESH_SHARE * (request.deadline_ns - request.arrived_ns) - (now_ns - request.arrived_ns)
    for worker in workers:
        # The estimate includes a round trip, and a request that is sent in advance saves another.
        ahead_ns = len(worker.held) * worker.execution_ns - min(2 * worker.trip_ns, worker.execution_ns)
        if left_ns >= (0 if worker.is_parallel else max(0, ahead_ns)):
            return worker
    return None
