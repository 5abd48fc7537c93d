"""Gives the last attempts of a request an empty worker, so that a request which kills workers fails alone. Pure.

A worker dies with all requests that it holds, and nobody knows whether one of them was the cause. Most deaths have
another cause, so the first retries are sent at once. A request that is lost a second time is a *suspect*. Its further
attempts run at a *reserved* worker, which holds nothing else. So no other request can spoil them.

A linked worker is in several queues, and any of them could send it a killer. Therefore these queues share one object.
"""

from __future__ import annotations

from typing import NamedTuple

from .pool import WorkerPool
from .workers import PoolWorker, Request, WorkerDeath

SUSPECT_DEATHS = 2
"""A request is a suspect when so many workers have died with it."""

DEATHS_MAX = 4
"""From so many deaths on, a request gets only workers that it has not tried. One death alone may be bad luck."""


DEATH_NS = 20_000_000
"""The time within which all queues learn of the requests that are lost with one worker."""


class _Reservation(NamedTuple):
    request: Request
    pool: WorkerPool
    worker: PoolWorker


class WorkerIsolation:
    """Reserves workers for suspects, in all `pools`. A worker has the same name in each."""

    def __init__(self) -> None:
        self.pools: list[WorkerPool] = []
        self.reserved: dict[str, _Reservation] = {}  # by the name of the worker
        self._lost: dict[str, tuple[int, list[Request]]] = {}  # the time and the requests of recent deaths, by name

    def new_death(self, name: str, now_ns: int) -> WorkerDeath:
        """Return one queue's record of a worker's death. The killer may be a request of another queue."""
        self._lost = {key: (at_ns, lost) for key, (at_ns, lost) in self._lost.items() if now_ns - at_ns < DEATH_NS}
        _, lost = self._lost.setdefault(name, (now_ns, []))
        return WorkerDeath(lost)

    def reserve(self, request: Request, pool: WorkerPool, candidates: list[PoolWorker]) -> PoolWorker | None:
        """Reserve the candidate that holds least. Return that worker if it is empty, so that the suspect can be sent.

        Half of the workers stay free for other requests. A reservation lasts until the next `release`.
        """
        free = [each for each in candidates if each.name not in self.reserved]
        if not free or 2 * len(self.reserved) >= pool.workers.well_count:
            return None
        worker = min(free, key=lambda each: (self._held_count(each.name), each.name in request.tried))
        self.reserved[worker.name] = _Reservation(request, pool, worker)
        self._mark(worker.name, is_reserved=True)
        return None if self._held_count(worker.name) else worker

    def release(self, pool: WorkerPool) -> None:
        """End the reservations of one pool, except those whose suspects run now."""
        for name, each in list(self.reserved.items()):
            if each.pool is pool and each.request.number not in each.worker.held:
                del self.reserved[name]
                self._mark(name, is_reserved=False)

    def _held_count(self, name: str) -> int:
        """Count the requests that a suspect has to wait for. A stream may never end, so it does not count."""
        workers = [pool.workers.all[name] for pool in self.pools if name in pool.workers.all]
        return sum([not request.is_stream for worker in workers for request, _ in worker.held.values()])

    def _mark(self, name: str, *, is_reserved: bool) -> None:
        for pool in self.pools:
            pool.reserve(name, is_reserved=is_reserved)


def can_wait(request: Request, now_ns: int) -> bool:
    """Return whether a request has half of its timeout left, and so can wait for an empty worker or a refund."""
    return not request.deadline_ns or now_ns - request.arrived_ns < request.deadline_ns - now_ns
