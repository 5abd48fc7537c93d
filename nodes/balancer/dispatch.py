"""The dispatch: sends waiting requests to the workers that the policy picks. Pure.

The policy sees only the *available* workers, which are well and have a free place (`Workers`). When the policy picks
no worker, the request stays at the head of the queue, and the dispatch stops until the next `Balancer.ready`.

A user's policy may also pick no worker by mistake, and would then block the queue for ever. The dispatch cannot tell
that bug from "not now". So a request that is kept from idle workers is *declined*: the request waits on, the log names
the policy, and later requests pass.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from zactor.errors import ActorFailed

from .backlog import is_overdue
from .queue import RequestQueue
from .workers import PoolWorker, Request

if TYPE_CHECKING:
    from random import Random

    from .core import Balancer

DECLINED_NS = 100_000_000
"""The time for which a user's policy may keep a request from idle workers before later requests pass."""

PASSING_MAX = 256
"""The most requests that the policy is asked for in one decision, when the head of the queue is declined."""


class RequestDispatch:
    """Assigns the requests of one `Balancer` to workers."""

    def __init__(self, balancer: Balancer, rng: Random) -> None:
        self._balancer = balancer
        self._backlog = balancer.backlog
        self._workers = balancer.workers
        self._policy = balancer.policy
        self._rng = rng

    def send_queue(self, queue: RequestQueue, now_ns: int) -> None:
        """Send the requests of a queue in their order, until no worker is available or the policy picks none.

        A request that is overdue, or has waited too long in an overload, ends with an error instead.
        """
        workers = self._workers
        policy = self._policy
        while len(workers) and (request := queue.first()) is not None:
            if is_overdue(request, now_ns):
                self._backlog.end_overdue(request)
                continue
            if queue.has_waited_too_long(request, now_ns):
                self._backlog.shed(request)
                continue
            workers.waiting = queue.count
            try:
                worker = policy.pick(workers, request, now_ns, self._rng)
            except ActorFailed as bug:  # raised by `CheckedPolicy`
                self._balancer.end(request, request.error or bug)
                continue
            if worker is None:
                if self._backlog.declined_reason:  # only a user's policy has such a reason
                    self._note_no_pick(request, now_ns)
                    if request.is_declined:
                        self._pass_declined(queue, now_ns)
                return
            run_length = policy.run_length(worker, workers) if queue.count > 1 and policy.has_runs else 1
            queue.take(request)
            self.send(request, worker, now_ns)
            if run_length > 1:
                run = queue.take_run(request.priority, min(run_length - 1, worker.free), now_ns)
                self._send_run(run, worker, now_ns)

    def send(self, request: Request, worker: PoolWorker, now_ns: int) -> None:
        """Enter a request into a worker's `held`, and decide to send the request there."""
        worker.held[request.number] = request, now_ns
        request.holders += 1
        request.worker = worker
        request.is_declined = False
        self._balancer.held_count += 1
        self._balancer.decisions.sent.append(request)
        self._policy.on_sent(worker, request, now_ns)
        self._workers.look(worker)

    def _send_run(self, run: list[Request], worker: PoolWorker, now_ns: int) -> None:
        """Send further requests to the worker that was just picked. The policy sees none of these requests."""
        held = worker.held
        for request in run:
            held[request.number] = request, now_ns
            request.holders = 1
            request.worker = worker
        self._balancer.held_count += len(run)
        self._balancer.decisions.sent += run
        self._workers.look(worker)

    # --- retries
    def send_retries(self, now_ns: int) -> None:
        """Send each retry to the available worker that would finish first and has not failed at the request.

        The policy is not asked, since it might pick the failed worker again.

        A request at which all workers have failed ends with its error.
        """
        retries = self._backlog.retries
        for request in list(retries.values()):
            untried = [worker for worker in self._workers if worker.name not in request.tried]
            if untried:
                del retries[request.number]
                self.send(request, min(untried, key=lambda each: each.expected_ns(now_ns)), now_ns)
            elif self.have_all_failed(request):
                assert request.error is not None, "a worker has failed at it"
                self._balancer.end(request, request.error)

    def have_all_failed(self, request: Request) -> bool:
        """Return whether each worker has failed at a request. False without any worker: a new worker may come."""
        names = self._workers.weighted()
        return bool(names) and all(name in request.tried for name in names)

    # --- requests that a user's policy declines
    def _note_no_pick(self, request: Request, now_ns: int) -> None:
        """Mark a request as declined, and log that, when the policy has kept it from idle workers for `DECLINED_NS`."""
        if not request.is_declined and not self._balancer.held_count and now_ns - request.arrived_ns > DECLINED_NS:
            request.is_declined = True
            self._balancer.note("request_declined", "", self._backlog.declined_reason)

    def _pass_declined(self, queue: RequestQueue, now_ns: int) -> None:
        """Send the requests that wait behind the head of the queue, for which the policy keeps picking no worker."""
        for request in list(islice(queue, 1, PASSING_MAX)):
            if not len(self._workers) or is_overdue(request, now_ns):
                return
            try:
                worker = self._policy.pick(self._workers, request, now_ns, self._rng)
            except ActorFailed as bug:
                self._balancer.end(request, request.error or bug)
                continue
            if worker is not None:
                queue.take(request)
                self.send(request, worker, now_ns)
                continue
            self._note_no_pick(request, now_ns)
            if not request.is_declined:
                return
