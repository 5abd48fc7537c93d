"""The core of the load balancer: one queue, its workers, and the table of the requests in flight. Pure.

A plain ZeroMQ proxy forgets a request when it has sent it, so the requests of a worker that dies are lost. The broker
of the Paranoid Pirate pattern (the ZeroMQ guide, chapter 4) notices the death, but leaves the retry to the client. This
core remembers which worker holds which request, and keeps two rules:

- **An admitted request ends exactly once**: by an answer, by an error, or because its client withdraws it. Whoever sets
  `Request.has_ended` first has ended the request, and later answers are dropped.
- **A request that a worker may have begun is sent again only if it is idempotent**, and never to a worker that has
  failed at it.

The actor reports events: `admit`, `answered`, `failed`, `given_back`, `withdraw`, `join` and `gone`. Then it calls
`ready`, and carries out the decisions. Begin with `Balancer.ready`, which drives the last sections of the class: the
dispatch, the health checks, and the rescue of stragglers. `backlog.py` keeps the waiting requests, and ends a request
that has waited for too long.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from zactor.backoff import Backoff
from zactor.errors import ActorFailed, ActorStopped, Failure
from zactor.message import Load

from .backlog import RequestBacklog, is_overdue
from .messages import DeadlineExceeded
from .policies.policy import PUSHED, Policy
from .queue import RequestQueue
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

DECLINED_NS = 100_000_000
"""The time for which a user's policy may keep a request from idle workers before later requests pass."""

PASSING_MAX = 256
"""The most requests that the policy is asked for in one decision, when the head of the queue is declined."""

ERRORS_MAX = 5
"""The number of errors in a row after which a worker is ejected."""

EJECTED_NS = SECOND_NS
"""The length of a first ejection. The length doubles with each ejection, and halves with each second of answers."""

EJECTED_NS_MAX = 30 * SECOND_NS

DOUBLINGS_MAX = 5
"""The number of doublings after which an ejection has reached `EJECTED_NS_MAX`."""

STALLED = 10
"""A worker is stalled when its current request has taken so many times as long as usual, and at least `STALLED_NS`."""

STALLED_NS = 100_000_000

HEDGE_SHARE = 0.02
"""The share of their idle time that workers may spend on hedged requests."""

HEDGE_BUDGET_NS_MAX = SECOND_NS
"""The most time that is saved up for hedged requests."""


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
        self._rng = rng
        self._stalled_requests: deque[Request] = deque()  # the candidates for hedging
        self._hedge_budget_ns = HEDGE_BUDGET_NS_MAX
        self._leaving: list[PoolWorker] = []  # workers that are gone, while the outcome of a request there is open
        self._retry_budget = RETRIES_MAX
        self._may_hold_tasks = False  # whether workers may still hold tasks of `map`
        self._ticked_ns = now_ns
        self._rated_ns = now_ns  # when the workers' rates were last measured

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
            self._send_retries(now_ns)
        if queue.count:
            self._send_queue(queue, now_ns)
        if backlog.tasks.count and not queue.count:
            self._may_hold_tasks = True
            self._send_queue(backlog.tasks, now_ns)
        # While tasks take the workers' places, other requests wait without any overload.
        queue.look(now_ns, is_served=self.workers.well_count > 0 and not self._may_hold_tasks)
        if not self.waiting:
            if self._stalled_requests:
                self._hedge(now_ns)
            if self.held_count and self.policy.credit < PUSHED and not self.workers.has_parallel:
                self._steal(now_ns)
        decisions = self.decisions
        self.decisions = BalancerReady([], [], [], [])
        return decisions

    def _tick(self, now_ns: int) -> None:
        """Do the work that depends only on time: check the workers' health, deadlines and overload."""
        self._check_health(now_ns)
        self._earn_hedges(now_ns - self._ticked_ns)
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
            # The same record is used again, since the open asks in `linked.py` refer to it.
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
        self._on_health_changed(worker)
        return worker

    def gone(self, name: str) -> list[tuple[Request, PoolWorker]]:
        """Remove a worker, and return the requests that it holds. The caller must report the outcome of each."""
        worker = self.workers.all.pop(name, None)
        if worker is None:
            return []
        if worker.weight:
            self.policy.on_gone(worker)
        self._on_health_changed(worker)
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
        self._on_health_changed(worker)

    def set_left(self, name: str, count: int, *, is_stuck: bool) -> None:
        """Note that threads of ended requests keep `count` places of a worker.

        With `is_stuck` they keep all places: the worker gets no requests, and is asked to give back those it holds.
        """
        worker = self.workers.all[name]
        worker.left = count
        if is_stuck != worker.is_stuck:
            worker.is_stuck = is_stuck
            self._on_health_changed(worker)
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
            if worker.place < 0:  # the worker was not available, and has a free place now
                self.workers.look(worker)
        else:
            if load is not None:
                worker.report(load)
            sent_ns = self._release(request, worker)
            self.policy.on_reply(worker, request, now_ns, now_ns - sent_ns)
            worker.observe(sent_ns, now_ns)
            worker.sampled_ns = now_ns if self._is_sampled(worker) else -1
            worker.errors_in_a_row = 0
            self._on_response(worker)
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
        self._count_error(worker, now_ns)
        request.tried += (worker.name,)
        if is_begun or request.error is None:  # a later error must not hide that the work may have been done
            request.error = error
        if request.has_ended or request.holders:
            return
        # The client of `map` retries its tasks itself.
        may_repeat = not is_begun or (request.is_idempotent and not request.is_task and self._retry_budget >= 1)
        if not may_repeat or self._have_all_failed(request):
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
            self._on_response(worker)  # a worker without requests cannot be stalled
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

    # --- decisions, also for the backlog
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

    # --- dispatch
    # The policy sees only the *available* workers, which are well and have a free place (`Workers`). When the policy
    # picks no worker, the request stays at the head of the queue, and the dispatch stops until the next `ready`.
    def _send_queue(self, queue: RequestQueue, now_ns: int) -> None:
        """Send the requests of a queue in their order, until no worker is available or the policy picks none.

        A request that is overdue, or has waited too long in an overload, ends with an error instead.
        """
        workers = self.workers
        policy = self.policy
        while len(workers) and (request := queue.first()) is not None:
            if is_overdue(request, now_ns):
                self.backlog.end_overdue(request)
                continue
            if queue.has_waited_too_long(request, now_ns):
                self.backlog.shed(request)
                continue
            workers.waiting = queue.count
            try:
                worker = policy.pick(workers, request, now_ns, self._rng)
            except ActorFailed as bug:  # raised by `CheckedPolicy`
                self.end(request, request.error or bug)
                continue
            if worker is None:
                if self.backlog.declined_reason:  # only a user's policy has such a reason
                    self._note_no_pick(request, now_ns)
                    if request.is_declined:
                        self._pass_declined(queue, now_ns)
                return
            run_length = policy.run_length(worker, workers) if queue.count > 1 and policy.has_runs else 1
            queue.take(request)
            self._send(request, worker, now_ns)
            if run_length > 1:
                run = queue.take_run(request.priority, min(run_length - 1, worker.free), now_ns)
                self._send_run(run, worker, now_ns)

    def _send(self, request: Request, worker: PoolWorker, now_ns: int) -> None:
        """Enter a request into a worker's `held`, and decide to send the request there."""
        worker.held[request.number] = request, now_ns
        request.holders += 1
        request.worker = worker
        request.is_declined = False
        self.held_count += 1
        self.decisions.sent.append(request)
        self.policy.on_sent(worker, request, now_ns)
        self.workers.look(worker)

    def _send_run(self, run: list[Request], worker: PoolWorker, now_ns: int) -> None:
        """Send further requests to the worker that was just picked. The policy sees none of these requests."""
        held = worker.held
        for request in run:
            held[request.number] = request, now_ns
            request.holders = 1
            request.worker = worker
        self.held_count += len(run)
        self.decisions.sent += run
        self.workers.look(worker)

    # --- dispatch: retries
    def _send_retries(self, now_ns: int) -> None:
        """Send each retry to the available worker that would finish first and has not failed at the request.

        The policy is not asked, since it might pick the failed worker again.

        A request at which all workers have failed ends with its error.
        """
        retries = self.backlog.retries
        for request in list(retries.values()):
            untried = [worker for worker in self.workers if worker.name not in request.tried]
            if untried:
                del retries[request.number]
                self._send(request, min(untried, key=lambda each: each.expected_ns(now_ns)), now_ns)
            elif self._have_all_failed(request):
                assert request.error is not None, "a worker has failed at it"
                self.end(request, request.error)

    def _have_all_failed(self, request: Request) -> bool:
        """Return whether each worker has failed at a request. False without any worker: a new worker may come."""
        names = self.workers.weighted()
        return bool(names) and all(name in request.tried for name in names)

    # --- dispatch: requests that a user's policy declines
    # A user's policy may also pick no worker by mistake, and would then block the queue for ever. The dispatch cannot
    # tell that bug from "not now". So a request that is kept from idle workers is *declined*: the request waits on, the
    # log names the policy, and later requests pass.
    def _note_no_pick(self, request: Request, now_ns: int) -> None:
        """Mark a request as declined, and log that, when the policy has kept it from idle workers for `DECLINED_NS`."""
        if not request.is_declined and not self.held_count and now_ns - request.arrived_ns > DECLINED_NS:
            request.is_declined = True
            self.note("request_declined", "", self.backlog.declined_reason)

    def _pass_declined(self, queue: RequestQueue, now_ns: int) -> None:
        """Send the requests that wait behind the head of the queue, for which the policy keeps picking no worker."""
        for request in list(islice(queue, 1, PASSING_MAX)):
            if not len(self.workers) or is_overdue(request, now_ns):
                return
            try:
                worker = self.policy.pick(self.workers, request, now_ns, self._rng)
            except ActorFailed as bug:
                self.end(request, request.error or bug)
                continue
            if worker is not None:
                queue.take(request)
                self._send(request, worker, now_ns)
                continue
            self._note_no_pick(request, now_ns)
            if not request.is_declined:
                return

    # --- passive health checks
    # A worker that fails or stalls gets no requests for a while, under every policy. Heartbeats find only dead workers.
    # A live worker can do harm in two ways:
    #
    # - **The worker fails fast.** Then it always has a free place, and would attract most requests. So the time of an
    #   error never counts as a latency, and `ERRORS_MAX` errors in a row *eject* the worker (outlier detection, as in
    #   Envoy).
    # - **The worker stalls**: its current request takes `STALLED` times as long as usual, and at least `STALLED_NS`. A
    #   serial worker then gets no requests until it responds. `_on_stalled` rescues the requests that the worker holds.
    #   A worker counts as stalled only if its usual time is known (`PoolWorker.is_measured`).
    #
    # These methods only set flags. `PoolWorker.is_well` reads the flags, and `Workers.look` hides the worker from the
    # policy.
    def _on_health_changed(self, worker: PoolWorker) -> None:
        """Note a change of a worker's health: update the lists of usable workers, and begin its slow start again."""
        worker.since = worker.answered
        self.workers.health_changed()
        self.workers.look(worker)

    def _on_response(self, worker: PoolWorker) -> None:
        """Note that a worker has freed a place, by an answer or an error. A stalled worker gets requests again."""
        if worker.is_stalled:
            worker.is_stalled = False
            self._on_health_changed(worker)
            self.note("worker_well", worker.name, "it has answered")
        self.workers.look(worker)

    def _count_error(self, worker: PoolWorker, now_ns: int) -> None:
        """Count an error of a worker, and eject the worker after too many errors in a row."""
        worker.errors += 1
        if not worker.batch or worker.failed_ns != now_ns:  # a failed batch is one failure
            worker.errors_in_a_row += 1
        worker.failed_ns = now_ns
        if worker.errors_in_a_row >= ERRORS_MAX and self.workers.all.get(worker.name) is worker:
            self._eject(worker, now_ns)
        self._on_response(worker)

    def _check_health(self, now_ns: int) -> None:
        """End the ejections that are over, and find stalled workers. Each second, also measure the workers' rates."""
        if now_ns - self._rated_ns >= SECOND_NS:
            self._measure_rates(now_ns)
        for worker in list(self.workers.all.values()):
            # When no worker is well, an ejected worker is better than none.
            if worker.ejected_until_ns and (worker.ejected_until_ns <= now_ns or not self.workers.well_count):
                worker.ejected_until_ns = 0
                self._on_health_changed(worker)
                self.note("worker_well", worker.name, "it may try again")
            begun_ns = worker.begun_ns()
            limit_ns = max(STALLED_NS, STALLED * worker.execution_ns)
            if begun_ns and not worker.is_stalled and worker.is_measured and now_ns - begun_ns > limit_ns:
                self._stall(worker)

    def _measure_rates(self, now_ns: int) -> None:
        for worker in self.workers.all.values():
            worker.count(now_ns - self._rated_ns)
            if worker.ejections and worker.rate and not worker.errors_in_a_row:
                worker.ejections -= 1
        self._rated_ns = now_ns

    def _eject(self, worker: PoolWorker, now_ns: int) -> None:
        """Give a failing worker no requests for a while, which doubles with each ejection.

        Do nothing if fewer than half of all workers would stay well: then the cause is elsewhere.
        """
        if worker.ejected_until_ns or 2 * (self.workers.well_count - 1) < len(self.workers.weighted()):
            return
        for_ns = Backoff(EJECTED_NS, EJECTED_NS_MAX).at(worker.ejections)
        worker.ejected_until_ns = now_ns + for_ns
        because = f"{worker.errors_in_a_row} errors in a row; for {for_ns / SECOND_NS:g} s it gets nothing"
        self.note("worker_ejected", worker.name, because)
        worker.ejections = min(worker.ejections + 1, DOUBLINGS_MAX)
        worker.errors_in_a_row = ERRORS_MAX - 1  # after its return, a single error ejects the worker again
        self._on_health_changed(worker)

    def _stall(self, worker: PoolWorker) -> None:
        requests = [request for request, _ in worker.held.values()]
        if requests[0].is_stream:  # a stream lasts as long as its reader likes, and its timeout measures progress
            return
        worker.is_stalled = True
        self._on_health_changed(worker)
        self.note("worker_stalled", worker.name, f"it takes {STALLED} times as long as usual, or more")
        self._on_stalled(worker, requests)

    # --- stragglers: requests that are held up at a late worker, while other workers are idle
    # A worker holds its current request and a few more, so that it never waits for the network. If the current request
    # is long, the others wait in vain. Two cures apply, both only while no request waits at the balancer:
    #
    # - **Work stealing.** A worker gives back requests that it has not begun, for an idle worker. No work is done
    #   twice.
    # - **Hedging** (Dean and Barroso, "The Tail at Scale", 2013). An idempotent request at a stalled worker is also
    #   sent to an idle worker. The first answer counts, and `answered` cancels the other attempt.
    #
    # `_steal` runs only under a policy with a limited credit, and only if all well workers are serial. But
    # `_on_stalled` asks a stalled worker for its waiting requests at once, under every policy and however long the
    # queue is.
    #
    # A stalled worker may just have a long request. Where latencies vary widely, a few long requests are most of the
    # work, and doing all of them twice would overload the pool. So hedging has a budget.
    def _on_stalled(self, worker: PoolWorker, requests: list[Request]) -> None:
        """Ask a stalled worker to give back all of its `requests` but the first. Note which requests may be hedged."""
        self.want_back(worker, requests[1:])
        for request in requests:
            if request.is_idempotent and request.holders == 1 and not (request.has_ended or request.is_stream):
                self._stalled_requests.append(request)

    def _earn_hedges(self, passed_ns: int) -> None:
        """Add a share of the workers' idle time to the budget for sending stalled requests to a second worker.

        Forget the stalled requests that have ended.
        """
        idle_count = len([worker for worker in self.workers.all.values() if not worker.held])
        earned_ns = int(HEDGE_SHARE * passed_ns * idle_count)
        self._hedge_budget_ns = min(HEDGE_BUDGET_NS_MAX, self._hedge_budget_ns + earned_ns)
        self._stalled_requests = deque([request for request in self._stalled_requests if not request.has_ended])

    def _hedge(self, now_ns: int) -> None:
        """Send the requests of stalled workers to idle workers as well, while the budget lasts."""
        if self._hedge_budget_ns <= 0:  # the last hedge may have overdrawn the budget
            return
        for _ in range(len(self._stalled_requests)):
            request = self._stalled_requests.popleft()
            holder = request.worker
            if request.has_ended or request.holders != 1 or holder is None or not holder.is_stalled:
                continue
            if not request.is_idempotent:  # the client has got a part of the answer meanwhile
                continue
            idle = [worker for worker in self.workers if not worker.held and worker.name not in request.tried]
            if idle and self._hedge_budget_ns > 0:
                self._hedge_budget_ns -= now_ns - holder.begun_ns()  # the second attempt may take as long as the first
                self._send(request, min(idle, key=lambda each: each.execution_ns), now_ns)
            else:
                self._stalled_requests.append(request)

    def _steal(self, now_ns: int) -> None:
        """Take back the last requests of the worker with the oldest current request, if an idle worker is sooner done.

        The worker gives back up to half of its requests at once, since it reads the demand only between two requests.
        """
        if all(worker.held for worker in self.workers):
            return
        victims = [each for each in self.workers.well(self._rng) if len(each.held) > 1 and not each.is_giving_back]
        if not victims:
            return
        victim = min(victims, key=PoolWorker.begun_ns)
        at_idle_ns = min([idle.execution_ns for idle in self.workers if not idle.held])
        at_victim_ns = victim.expected_ns(now_ns) - victim.execution_ns  # until its last request is done
        if at_idle_ns >= at_victim_ns:
            return
        victim.is_giving_back = True
        # The idle worker gets a share by its speed. The added 1 and 2 keep the divisor above 0.
        share = min(0.5, (1 + victim.execution_ns) / (2 + victim.execution_ns + at_idle_ns))
        count = max(1, int(share * (len(victim.held) - 1)))
        self.want_back(victim, [request for request, _ in islice(reversed(victim.held.values()), count)])
