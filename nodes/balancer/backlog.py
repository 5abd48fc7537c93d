"""The backlog of a service: all requests that no worker holds, and the ends of requests that wait for too long. Pure.

A request waits in exactly one of four collections. With a single queue, a retry would wait a second time, a large `map`
would hold up all other clients, and a client that reads no answers would block the head of the queue.

1. `retries`: a worker has failed at the request. These requests are sent first.
2. `queue`: the usual requests, which an overload sheds.
3. `tasks`: the tasks of `map`. Tasks are sent only while `queue` is empty, and are never shed.
4. `deferred`: the client has not read its earlier answers yet. These requests are not sent.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from zactor.errors import Failure, Overloaded

from .decisions import BalancerReady
from .messages import DeadlineExceeded, NoService
from .queue import RequestQueue
from .workers import SECOND_NS, Request, Workers

TASKS_MAX = 100_000
"""The number of tasks that may wait, unless `queue` may be longer: 390 loops of `map` with the usual window."""

NO_WORKER_NS = SECOND_NS
"""The time for which a request waits without any worker before the log has `no_worker`."""

NEVER_NS = 1 << 63


class BalancerSettings(msgspec.Struct, frozen=True):
    """The limits of one queue. `queue.py` explains `target_ns` and `interval_ns`."""

    count_max: int = 10_000
    size_max: int = 256 << 20
    target_ns: int = SECOND_NS // 2
    interval_ns: int = SECOND_NS
    expiry_ns: int = 0  # how long a request waits while there is no worker; 0: for ever


class RequestBacklog:
    """Keeps the waiting requests of one `Balancer`."""

    def __init__(self, workers: Workers, decisions: BalancerReady, settings: BalancerSettings, now_ns: int) -> None:
        self._workers = workers
        self._decisions = decisions
        self._settings = settings
        self.retries: dict[int, Request] = {}
        self.queue = RequestQueue(settings.count_max, settings.size_max, settings.target_ns, settings.interval_ns)
        self.queue.look(now_ns)
        self.tasks = RequestQueue(max(TASKS_MAX, settings.count_max), settings.size_max, NEVER_NS, NEVER_NS)
        self.deferred: dict[int, Request] = {}
        self._deferred_size = 0  # in bytes; a withdrawn request counts until the next `defer`
        self._must_defer: Callable[[Request], bool] | None = None
        self.due_ns = NEVER_NS  # no waiting request has an earlier deadline
        self.lost_count = 0  # the requests that were shed or have expired after a wait, since the last tick
        self.hint = ""  # for errors and the log: how a missing worker can make itself known
        self.no_worker_reason = ""  # set while requests have waited without a worker for `NO_WORKER_NS`
        self.declined_reason = ""  # for errors: why a user's policy may have kept a request from the workers
        self._had_worker_ns = now_ns

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        waiting = self.all()
        assert len(set(waiting)) == self.count, "a request waits in exactly one collection"
        assert not any(each.has_ended or each.holders for each in waiting), (
            "a waiting request is open, and at no worker"
        )
        assert all(each.is_task for each in self.tasks), "only tasks wait among the tasks"
        assert all(each.tried and each.error for each in self.retries.values()), "a worker has failed at each retry"
        assert not any(0 < each.deadline_ns < self.due_ns for each in waiting), "no deadline comes before `due_ns`"
        assert sum(each.size for each in self.deferred.values()) <= self._deferred_size, "deferred bytes are counted"

    @property
    def count(self) -> int:
        """The number of waiting requests in all four collections."""
        return self.queue.count + self.tasks.count + len(self.retries) + len(self.deferred)

    def all(self) -> list[Request]:
        """Return all waiting requests: the queue, the tasks of `map`, the retries and the deferred requests."""
        return [*self.queue, *self.tasks, *self.retries.values(), *self.deferred.values()]

    def add_retry(self, request: Request) -> None:
        """Keep a failed request until another worker has a free place."""
        self.retries[request.number] = request
        self._watch_deadline(request)

    def put_back(self, request: Request) -> None:
        """Put a request at the head of its queue, or defer it. No limit applies: the request was admitted before."""
        if self._must_defer is not None and self._must_defer(request):
            self.deferred[request.number] = request
            self._deferred_size += request.size
        elif request.tried:  # the policy might pick a worker that has failed at it
            self.retries[request.number] = request
        else:
            self._queue_of(request).put_back(request)
        self._watch_deadline(request)

    def remove(self, request: Request) -> None:
        """Remove a request from whichever collection has it."""
        if request.number in self.retries:
            del self.retries[request.number]
        elif request.number in self.deferred:
            del self.deferred[request.number]
        else:
            self._queue_of(request).take(request)

    def take_queued(self, is_meant: Callable[[Request], bool]) -> list[Request]:
        """Remove the requests of `queue` and `tasks` for which `is_meant` is true. Return them in their order."""
        taken = [request for request in (*self.queue, *self.tasks) if is_meant(request)]
        for request in taken:
            self._queue_of(request).take(request)
        return taken

    def _queue_of(self, request: Request) -> RequestQueue:
        return self.tasks if request.is_task else self.queue

    # --- clients that are behind with their answers
    def admit_deferred(self, request: Request) -> None:
        """Hold a new request back until its client has read earlier answers.

        Raises `Overloaded` if such requests would exceed the limits of the queue.
        """
        size = self._deferred_size + request.size
        if len(self.deferred) >= self.queue.count_max or size > self._settings.size_max:
            raise Overloaded(f"{len(self.deferred)} requests wait until their clients have read earlier answers")
        self.deferred[request.number] = request
        self._deferred_size = size

    def defer(self, must_defer: Callable[[Request], bool] | None) -> None:
        """Hold back the waiting requests for which `must_defer` is true, and queue all other deferred requests again.

        Workers are asked to give such requests back, too. A deferred request has waited for its client and not for a
        worker, so it is never shed for its age.
        """
        self._must_defer = must_defer
        requests = list(self.deferred.values())
        self.deferred = {}
        self._deferred_size = 0
        if must_defer is not None:
            requests += self.take_queued(must_defer)
            for worker in self._workers.all.values():
                self._decisions.want_back(worker, [each for each, _ in worker.held.values() if must_defer(each)])
        # The youngest request goes back first, so the oldest request ends at the head.
        for request in sorted(requests, key=lambda each: (each.arrived_ns, each.number), reverse=True):
            request.is_patient = True
            self.put_back(request)

    # --- requests that wait for too long
    def expire(self, now_ns: int) -> None:
        """End the requests whose deadline has passed, and the requests that have had no worker for `expiry_ns`."""
        workers = self._workers
        expiry_ns = self._settings.expiry_ns
        why_unused = workers.why_all_unused()
        has_worker = bool(workers.all) and not why_unused
        if has_worker:
            self.no_worker_reason = ""
        else:
            self._note_no_worker(why_unused, now_ns)
        if has_worker or not expiry_ns:
            self._had_worker_ns = now_ns
        if now_ns < self.due_ns and now_ns - self._had_worker_ns <= expiry_ns:
            return
        self.due_ns = NEVER_NS
        for request in self.all():
            if is_overdue(request, now_ns):
                self.end_overdue(request)
            elif now_ns - max(request.arrived_ns, self._had_worker_ns) > expiry_ns:
                waited = f"no worker has offered it for {expiry_ns / SECOND_NS:g} s"
                self._end(request, NoService(f"{waited}; {why_unused or self.hint}".removesuffix("; ")))
            else:
                self._watch_deadline(request)

    def _note_no_worker(self, why_unused: str, now_ns: int) -> None:
        first = self.queue.first() or self.tasks.first()
        if first is None:
            self.no_worker_reason = ""
        elif not self.no_worker_reason and now_ns - first.arrived_ns > NO_WORKER_NS:
            self.no_worker_reason = why_unused or self.hint or "no worker is ready"
            self._decisions.note("no_worker", "", self.no_worker_reason)

    def end_overdue(self, request: Request) -> None:
        """End a request whose deadline has passed with `DeadlineExceeded`, which says why the request has waited."""
        if request.is_declined:
            because = self.declined_reason
        else:
            because = self._workers.why_all_unused() or "no worker had time for it"
        self._end(request, DeadlineExceeded(because))

    def shed(self, request: Request) -> None:
        """End a request with `Overloaded`."""
        if request.is_declined:
            because = self.declined_reason
        else:
            because = "all workers are busy, and the request has waited for long"
        self._end(request, Overloaded(because))

    def _end(self, request: Request, error: Failure) -> None:
        """End a waiting request. If a worker has failed at it before, that error counts: the work may be done."""
        self.lost_count += 1
        request.has_ended = True
        self.remove(request)
        self._decisions.ended.append((request, request.error or error))

    def _watch_deadline(self, request: Request) -> None:
        if 0 < request.deadline_ns < self.due_ns:
            self.due_ns = request.deadline_ns


def is_overdue(request: Request, now_ns: int) -> bool:
    """Return whether a request has a deadline, and the deadline has passed."""
    return 0 < request.deadline_ns <= now_ns
