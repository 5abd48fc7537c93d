"""The core of the load balancer: one queue, its workers, and the table of the requests in flight. Pure.

A plain ZeroMQ proxy forgets a request when it has sent it, so the requests of a worker that dies are lost. The broker
of the Paranoid Pirate pattern (the ZeroMQ guide, chapter 4) notices the death, but leaves the retry to the client. This
core remembers which worker holds which request, and keeps two rules:

- **An admitted request ends exactly once**: by an answer, by an error, or because its client withdraws it. Whoever sets
  `Request.has_ended` first has ended the request, and later answers are dropped.
- **A request that a worker may have begun is sent again only if it is idempotent**, and never to a worker that has
  failed at it.

The actor reports events: `admit`, `answered`, `failed`, `given_back`, `withdraw`, `join` and `gone`. Then it calls
`ready`, and carries out the decisions. Begin with `Balancer.ready`, which drives four parts:

- `backlog.py` keeps the waiting requests, and ends a request that has waited for too long.
- `dispatch.py` sends waiting requests to the workers that the policy picks.
- `health.py` takes a worker out of use while it fails or stalls.
- `stragglers.py` moves or repeats the requests that are held up at a late worker.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from zactor.errors import ActorStopped, Failure
from zactor.message import Load

from .backlog import RequestBacklog
from .dispatch import RequestDispatch
from .health import WorkerHealth
from .messages import DeadlineExceeded
from .policies.policy import PUSHED, Policy
from .stragglers import Stragglers
from .workers import FAST_NS, LAST_SHARE, SECOND_NS, PoolWorker, Request, Workers, bucket

if TYPE_CHECKING:
    from random import Random

RETRY_SHARE = 0.2
"""The retry budget: each admitted request earns this share of a retry, so retries worsen no overload (Finagle)."""

RETRIES_MAX = 100.0
"""The most retries that the budget saves up."""

TICK_NS = 20_000_000
"""The time between two checks of deadlines and of the workers' health."""

SAMPLED_EVERY = 8
"""Of the answers that a fast worker sends together, one in so many is measured and shown to the policy."""

SAMPLED_AFTER = 64
"""The number of a worker's first answers, which are all measured."""


class BalancerSettings(msgspec.Struct, frozen=True):
    """The limits of one queue. `queue.py` explains `target_ns` and `interval_ns`."""

    count_max: int = 10_000
    size_max: int = 256 << 20
    target_ns: int = SECOND_NS // 2
    interval_ns: int = SECOND_NS
    expiry_ns: int = 0  # how long a request waits while there is no worker; 0: for ever


class WorkerEvent(NamedTuple):
    """An event that the actor should log. If `worker` is "", the event concerns the queue."""

    event: str
    worker: str
    because: str


class Places(NamedTuple):
    """The capacity of a parallel worker. A *place* holds one request."""

    total: int
    batch: int = 0  # the size of a batch, or 0
    waits: bool = False  # whether the worker waits for a batch to fill


class BalancerReady(msgspec.Struct):
    """The decisions since the last `Balancer.ready`, for the actor: requests to send, fail or take back, and events."""

    sent: list[Request]  # send each request to its `worker`
    ended: list[tuple[Request, Failure]]  # answer each client with the error
    wanted_back: list[tuple[Request, PoolWorker]]  # take back if not begun; cancel if the request has ended
    noted: list[WorkerEvent]


class Balancer:
    """Balances the requests of one service over its workers. A `Broker` has a `Balancer` for each of its queues."""

    def __init__(self, policy: Policy, settings: BalancerSettings, rng: Random, now_ns: int) -> None:
        self.policy = policy
        self.workers = Workers()
        self.backlog = RequestBacklog(self, settings, now_ns)
        self.queue = self.backlog.queue
        self.decisions = BalancerReady([], [], [], [])
        self.held_count = 0  # the requests at all workers; a hedged request counts twice
        self.hopeless = ""  # the reason why no worker can come back
        self._dispatch = RequestDispatch(self, rng)
        self._stragglers = Stragglers(self, self._dispatch, rng)
        self._health = WorkerHealth(self, self._stragglers, now_ns)
        self._leaving: list[PoolWorker] = []  # workers that are gone, while the outcome of a request there is open
        self._retry_budget = RETRIES_MAX
        self._may_hold_tasks = False  # whether workers may still hold tasks of `map`
        self._ticked_ns = now_ns

    @property
    def has_keys(self) -> bool:
        """Whether the policy reads `Request.key`, so that the actor has to compute the key."""
        return self.policy.has_keys

    @property
    def waiting(self) -> int:
        """The number of queued requests and tasks. Retries and deferred requests do not count."""
        return self.queue.count + self.backlog.tasks.count

    @property
    def is_busy(self) -> bool:
        """Whether time alone may change a decision, so that `ready` must be called every `TICK_NS`."""
        has_requests = self.held_count or self.waiting or self.backlog.retries or self.backlog.deferred
        return bool(has_requests or any(each.rate or each.ejected_until_ns for each in self.workers.all.values()))

    @property
    def is_deserted(self) -> bool:
        """Whether the service has neither workers nor requests."""
        return not (self.workers.all or self.is_busy)

    # --- decisions
    def ready(self, now_ns: int) -> BalancerReady:
        """Decide which requests to send, to end and to take back now. Return all decisions since the last call.

        Retries go first, and tasks of `map` last. Every `TICK_NS`, deadlines and the workers' health are checked, too.
        """
        backlog = self.backlog
        queue = self.queue
        if now_ns - self._ticked_ns >= TICK_NS:
            self._tick(now_ns)
        if self.hopeless:
            for request in backlog.all():
                self.end(request, request.error or ActorStopped(f"no worker can come back: {self.hopeless}"))
        if backlog.retries:
            self._dispatch.send_retries(now_ns)
        if queue.count:
            self._dispatch.send_queue(queue, now_ns)
        if backlog.tasks.count and not queue.count:
            self._may_hold_tasks = True
            self._dispatch.send_queue(backlog.tasks, now_ns)
        # While tasks take the workers' places, other requests wait without any overload.
        queue.look(now_ns, is_served=self.workers.well_count > 0 and not self._may_hold_tasks)
        if not self.waiting:
            if self._stragglers.stalled_requests:
                self._stragglers.hedge(now_ns)
            if self.held_count and self.policy.credit < PUSHED and not self.workers.has_parallel:
                self._stragglers.steal(now_ns)
        decisions = self.decisions
        self.decisions = BalancerReady([], [], [], [])
        return decisions

    def _tick(self, now_ns: int) -> None:
        """Do the work that depends only on time: check the workers' health, deadlines and overload."""
        self._health.tick(now_ns)
        self._stragglers.tick(now_ns - self._ticked_ns)
        self._ticked_ns = now_ns
        self.backlog.expire(now_ns)
        if self._may_hold_tasks:
            workers = self.workers.all.values()
            self._may_hold_tasks = any(request.is_task for worker in workers for request, _ in worker.held.values())
            self.queue.look(now_ns, is_served=False)
        elif self.workers.well_count and self.queue.is_overloaded(now_ns):
            # The dispatch sheds only while a place is free, and all places may stay taken for long.
            for request in self.queue.too_old(now_ns):
                self.backlog.shed(request)

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Return the policy's reason for the request that was just sent to `worker`."""
        return self.policy.why(worker, now_ns)

    # --- events of workers
    def join(
        self, name: str, weight: float = 1.0, wants: int = 0, host: Any = None, places: Places | None = None
    ) -> PoolWorker:
        """Add a new or returning worker, and return its record.

        `wants` is the credit that a serial worker asks for; with 0 the policy sets the credit. A parallel worker has
        `places`. A worker that returns with the same `host` still holds the requests that it has not answered.
        """
        if places is not None:
            wants = places.total
        credit = wants or self.policy.credit
        worker = next((each for each in self._leaving if host is not None and each.host is host), None)
        if worker is None:
            worker = PoolWorker(name, weight, credit, host)
        else:
            self._leaving.remove(worker)
            worker.credit = credit
            worker.left = 0
            worker.is_stalled = False
            worker.is_stuck = False
        worker.says_credit = bool(wants)
        worker.is_parallel = places is not None
        worker.batch = 0 if places is None else places.batch
        worker.waits_for_batch = places is not None and places.waits
        self.workers.all[name] = worker
        if worker.weight:
            self.policy.on_joined(worker)
        self._health.on_changed(worker)
        return worker

    def gone(self, name: str) -> list[tuple[Request, PoolWorker]]:
        """Remove a worker, and return the requests that it holds. The caller must report the outcome of each."""
        worker = self.workers.all.pop(name, None)
        if worker is None:
            return []
        if worker.weight:
            self.policy.on_gone(worker)
        self._health.on_changed(worker)
        self._leaving = [each for each in (*self._leaving, worker) if each.held]
        return [(request, worker) for request, _ in worker.held.values()]

    def wants_more(self, worker: PoolWorker) -> None:
        """Let a worker hold one more request at a time, since it has sent a further `READY`."""
        worker.credit += 1
        self.workers.look(worker)

    def drain(self, name: str, *, is_draining: bool) -> None:
        """Stop sending requests to a worker, or resume."""
        worker = self.workers.all[name]
        worker.is_draining = is_draining
        self._health.on_changed(worker)

    def set_left(self, name: str, count: int, *, is_stuck: bool) -> None:
        """Note that threads of ended requests keep `count` places of a worker.

        With `is_stuck` they keep all places: the worker gets no requests, and is asked to give back those it holds.
        """
        worker = self.workers.all[name]
        worker.left = count
        if is_stuck != worker.is_stuck:
            worker.is_stuck = is_stuck
            self._health.on_changed(worker)
            if is_stuck:  # other workers may do the requests that have not begun
                self.want_back(worker, [request for request, _ in worker.held.values()])
        self.workers.look(worker)

    def held_by(self, name: str) -> int:
        """Return how many requests a worker holds, even if the worker is gone."""
        workers = (self.workers.all.get(name), *self._leaving)
        return sum([len(each.held) for each in workers if each is not None and each.name == name])

    # --- events of requests
    def admit(self, request: Request, now_ns: int) -> None:
        """Queue a client's request. Raises `Overloaded` or `DeadlineExceeded` if the request is not admitted."""
        backlog = self.backlog
        deadline_ns = request.deadline_ns
        if 0 < deadline_ns <= now_ns:
            raise DeadlineExceeded("its time was up when it came")
        if 0 < deadline_ns < backlog.due_ns:
            backlog.due_ns = deadline_ns
        queue = backlog.tasks if request.is_task else self.queue
        if queue.count < queue.count_max:
            queue.add(request)
        else:  # a burst is no overload while parallel workers have free places
            queue.add(request, sum([worker.free for worker in self.workers if worker.is_parallel]))
        if self._retry_budget < RETRIES_MAX:
            self._retry_budget += RETRY_SHARE

    def answered(self, request: Request, worker: PoolWorker, now_ns: int, load: Load | None = None) -> bool:
        """Note a worker's answer: free the place, measure the worker, and end the request, also at other workers.

        Return whether the client should get the answer: False if the request had ended before.
        """
        if worker.sampled_ns == now_ns and worker.answered % SAMPLED_EVERY:
            # The answer came together with the previous answer, so its sample is 0. This hot path inlines `_release`
            # and `PoolWorker.observe`: it makes one Python call, where the other branch makes nine or more.
            _, sent_ns = worker.held.pop(request.number)
            request.holders -= 1
            self.held_count -= 1
            worker.latencies[bucket(now_ns - sent_ns)] += 1
            worker.answered += 1
            worker.execution_ns *= 1 - LAST_SHARE
            if worker.place < 0:
                self.workers.look(worker)
        else:
            if load is not None:
                worker.report(load)
            sent_ns = self._release(request, worker)
            self.policy.on_reply(worker, request, now_ns, now_ns - sent_ns)
            worker.observe(sent_ns, now_ns)
            worker.sampled_ns = now_ns if self._is_sampled(worker) else -1
            worker.errors_in_a_row = 0
            self._health.on_response(worker)
        if request.has_ended:
            return False
        request.has_ended = True
        if request.holders:
            self._cancel_at_holders(request)
        return True

    def _is_sampled(self, worker: PoolWorker) -> bool:
        """Return whether a worker is so fast that only one in `SAMPLED_EVERY` of its answers is measured."""
        is_fast = worker.execution_ns < FAST_NS and worker.answered > SAMPLED_AFTER
        return is_fast and not worker.is_parallel and self.policy.has_runs

    def failed(self, request: Request, worker: PoolWorker, now_ns: int, error: Failure, *, is_begun: bool) -> None:
        """Retry or end a request at which a worker has failed or died. `is_begun`: the worker may have done a part.

        A begun request is retried only if it is idempotent, is no task of `map`, and the retry budget allows it. No
        request is retried once all workers have failed at it. Without a retry, the client gets `Request.error`, which
        is `WorkerLost` after a death. A hedged request waits for its other worker instead.
        """
        self._release(request, worker)
        self.policy.on_error(worker, request, now_ns)
        self._health.on_error(worker, now_ns)
        request.tried += (worker.name,)
        if is_begun or request.error is None:  # a later error must not hide that the work may have been done
            request.error = error
        if request.has_ended or request.holders:
            return
        # The client of `map` retries its tasks itself.
        may_repeat = not is_begun or (request.is_idempotent and not request.is_task and self._retry_budget >= 1)
        if not may_repeat or self._dispatch.have_all_failed(request):
            self.end(request, request.error)
            return
        if is_begun:
            self._retry_budget -= 1
        self.backlog.add_retry(request)

    def given_back(self, request: Request, worker: PoolWorker, now_ns: int) -> None:
        """Free the place of a request that a worker has returned unbegun or has dropped, and queue the request again.

        A request that has ended, or that another worker holds, is not queued.
        """
        self._release(request, worker)
        self.policy.on_error(worker, request, now_ns)
        if worker.held:
            self.workers.look(worker)
        else:
            self._health.on_response(worker)  # a worker without requests cannot be stalled
        if not (request.has_ended or request.holders):
            self.backlog.put_back(request)

    def withdraw(self, request: Request) -> bool:
        """End a request without an answer: remove it from the backlog, or cancel it at its workers.

        Return False if the request had ended before. The cost does not depend on the number of requests.
        """
        if request.has_ended:
            return False
        request.has_ended = True
        if request.holders:
            self._cancel_at_holders(request)
        else:
            self.backlog.remove(request)
        return True

    def cancel(self, is_meant: Callable[[Request], bool]) -> int:
        """Withdraw each request for which `is_meant` is true. Return how many of the requests had not ended before."""
        count = 0
        for request in list(self.under_way()):
            if is_meant(request) and self.withdraw(request):
                count += 1
        return count

    def under_way(self) -> Iterator[Request]:
        """Yield the requests that wait or are at workers. A hedged request comes twice."""
        yield from self.backlog.all()
        for worker in (*self.workers.all.values(), *self._leaving):
            yield from [request for request, _ in worker.held.values()]

    # --- for the parts
    def end(self, request: Request, error: Failure) -> None:
        """Withdraw a request, and add it to the decisions as failed, so that the actor sends its client `error`."""
        self.withdraw(request)
        self.decisions.ended.append((request, error))

    def want_back(self, worker: PoolWorker, requests: Iterable[Request]) -> None:
        """Decide to ask a worker to give back these requests. The worker keeps a request that it has begun."""
        self.decisions.wanted_back += [(request, worker) for request in requests]

    def note(self, event: str, worker: str, because: str) -> None:
        """Add a log event about a worker, or about the queue, to the decisions that the actor carries out."""
        self.decisions.noted.append(WorkerEvent(event, worker, because))

    def _cancel_at_holders(self, request: Request) -> None:
        """Cancel an ended request at each worker that holds it."""
        last = request.worker
        assert last is not None, "a worker holds it"
        is_only = request.holders == 1 and request.number in last.held
        workers = (last,) if is_only else (*self.workers.all.values(), *self._leaving)
        self.decisions.wanted_back += [(request, worker) for worker in workers if request.number in worker.held]

    def _release(self, request: Request, worker: PoolWorker) -> int:
        """Free the place of a request at a worker. Return the time at which the request was sent there."""
        _, sent_ns = worker.held.pop(request.number)
        request.holders -= 1
        self.held_count -= 1
        worker.is_giving_back = False
        return sent_ns
