"""The load balancer as a pure state machine, without clock, socket or randomness: it is told events, and returns
decisions.

`admit`, `answered`, `failed`, `given_back`, `withdraw`, `join` and `gone` are the events. Then `ready` returns the
requests to send, those that end without an answer, and those that workers should give back. **A request that was
admitted ends exactly once**: by an answer, by one error, or because its client withdraws it.

A request is sent again when no worker can have begun it, and otherwise only if it is idempotent; never to a worker that
has failed at it. An idempotent request is also given to a second worker when the first one hangs: then the first answer
counts. Begin with `Balancer.ready`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from zactor.backoff import Backoff
from zactor.errors import ActorFailed, ActorStopped, Failure, Overloaded
from zactor.message import Load

from .messages import DeadlineExceeded, NoService
from .policies.policy import PUSHED, Policy
from .queue import RequestQueue
from .workers import FAST_NS, LAST_SHARE, PoolWorker, Request, Workers, bucket

if TYPE_CHECKING:
    from random import Random

SECOND_NS = 1_000_000_000

ERRORS_MAX = 5
"""The number of errors in a row after which a worker is ejected: it gets no requests for a while. One that fails fast
would else attract all of them."""

EJECTED_NS, EJECTED_NS_MAX = SECOND_NS, 30 * SECOND_NS
"""How long an ejected worker gets no requests: at first, and at most. The time doubles with each ejection, and halves
with each second in which the worker answers."""

RETRY_SHARE, RETRIES_MAX = 0.2, 100.0
"""Share of all requests that may be retried after errors, and how many retries can be saved up for bad times.

So retries do not make an overload worse (Finagle)."""

STALLED, STALLED_NS = 10, 100_000_000
"""A worker counts as hanging when a request takes so many times as long as usual, and at least this long."""

SPARE_SHARE, SPARE_NS_MAX = 0.02, SECOND_NS
"""Share of their idle time that workers may spend on requests at which others hang, and how much can be saved up.

Those others may not hang at all: where latencies vary widely, most of the work is in a few long requests, and it would
be too much to do all of those twice."""

TASKS_MAX = 100_000
"""The number of tasks of `map` that may wait, unless the queue may be longer: 390 loops with the usual window."""

LARGE_BYTES = 64 << 10
TRANSFER_NS_PER_BYTE = 100
"""An answer from this size on excuses so much time of the queue: 0.1 s for each MB. A pool that gives more than 10 MB
a second waits for the transport, and not for its workers. That is a burst, which ends if callers wait."""

NEVER_NS = 1 << 63

TICK_NS = 20_000_000
"""Time between two checks of deadlines and of workers that may hang."""

UNATTENDED_NS = SECOND_NS
"""The time for which requests wait without a worker before the log says so."""

DECLINED_NS, PASSING_MAX = 100_000_000, 256
"""The time for which a user's policy may keep a request from idle workers before others pass it, and the number of
those that the policy is then asked for in one decision."""


class BalancerSettings(msgspec.Struct, frozen=True):
    """`target_ns`, `interval_ns`: see `queue`. `expiry_ns`: how long requests wait without any worker; 0: for ever."""

    count_max: int = 10_000
    size_max: int = 256 << 20
    target_ns: int = SECOND_NS // 2
    interval_ns: int = SECOND_NS
    expiry_ns: int = 0


class WorkerEvent(NamedTuple):
    """An event for the log about a worker, or without one about its queue."""

    event: str
    worker: str
    because: str


class Places(NamedTuple):
    """The places of a parallel worker: their `total`, its `batch` size or 0, whether it `waits` for a full batch."""

    total: int
    batch: int = 0
    waits: bool = False


class BalancerReady(msgspec.Struct):
    """Decisions: requests to send to their `worker`, requests that end with an error, and those to ask back.

    A request that is asked back and has ended is cancelled at its worker, even if that has begun it.
    """

    sent: list[Request]
    ended: list[tuple[Request, Failure]]
    wanted_back: list[tuple[Request, PoolWorker]]
    noted: list[WorkerEvent]


class Balancer:
    """The queue of one service, and the workers that take requests from it.

    `tasks` is the queue of requests from `map`. `hopeless`: the reason why no worker can come back, or "".
    `hint`: what a worker has to do to be known here. `unattended`: why requests have waited without a worker, or "".
    """

    def __init__(self, policy: Policy, settings: BalancerSettings, rng: Random, now_ns: int) -> None:
        self.workers = Workers()
        self.queue = RequestQueue(settings.count_max, settings.size_max, settings.target_ns, settings.interval_ns)
        self.queue.look(now_ns)
        self.tasks = RequestQueue(max(TASKS_MAX, settings.count_max), settings.size_max, NEVER_NS, NEVER_NS)
        self.hopeless = self.hint = self.unattended = ""
        self._policy = policy
        self._declined_text: str = getattr(policy, "_declined_text", "")  # only a `CheckedPolicy` has one
        self._rng = rng
        self._retries = RETRIES_MAX
        self._again: dict[int, Request] = {}  # retries: they go first, to other workers
        self._deferred: dict[int, Request] = {}  # requests whose callers are behind with their answers
        self._deferred_size = 0  # their bytes, with those that were withdrawn since the last `defer`
        self._size_max = settings.size_max
        self._is_deferred: Callable[[Request], bool] | None = None
        self._hanging: deque[Request] = deque()  # at workers that hang: idle workers may do them, too
        self._spare_ns = SPARE_NS_MAX
        self._ended: list[tuple[Request, Failure]] = []
        self._wanted_back: list[tuple[Request, PoolWorker]] = []
        self._noted: list[WorkerEvent] = []
        self._held = 0  # requests, by all workers
        self._had_tasks = False  # whether workers may hold tasks
        self._due_ns = NEVER_NS  # no waiting request has an earlier deadline
        self._leaving: list[PoolWorker] = []  # gone workers, of whose requests some are not reported as `failed` yet
        self._ticked_ns = self._counted_ns = now_ns
        self._expiry_ns = settings.expiry_ns
        self._attended_ns = now_ns  # when there was last a worker

    @property
    def has_keys(self) -> bool:
        """Whether requests need a `key`."""
        return self._policy.has_keys

    @property
    def waiting(self) -> int:
        """The number of requests in the queues."""
        return self.queue.count + self.tasks.count

    @property
    def deferred(self) -> int:
        """The number of requests that wait for their callers to read earlier answers."""
        return len(self._deferred)

    # --- workers
    def join(
        self, name: str, weight: float = 1.0, wants: int = 0, host: Any = None, places: Places | None = None
    ) -> PoolWorker:
        """Add a worker, also one that is back.

        `wants`: how many requests a serial worker takes at a time; 0: it does not say. `places`: the worker is
        parallel. A worker that is back with the same `host` still holds the requests that it has not answered.
        """
        wants = places.total if places else wants
        worker = next((each for each in self._leaving if host is not None and each.host is host), None)
        if worker is None:
            worker = PoolWorker(name, weight, wants or self._policy.credit, host)
        else:
            self._leaving.remove(worker)
            worker.credit, worker.is_stalled = wants or self._policy.credit, False
            worker.left = 0
            worker.is_stuck = False
        worker.says_credit, worker.is_parallel = bool(wants), places is not None
        _, worker.batch, worker.waits_for_batch = places or Places(0)
        self.workers.all[name] = worker
        if worker.weight:
            self._policy.on_joined(worker)
        self._health_changed(worker)
        return worker

    def held_by(self, name: str) -> int:
        """Return how many requests a worker holds, also one that is gone."""
        workers = (self.workers.all.get(name), *self._leaving)
        return sum([len(each.held) for each in workers if each is not None and each.name == name])

    def gone(self, name: str) -> list[tuple[Request, PoolWorker]]:
        """Remove a worker that has ended. Return the requests that it held: report each as `failed`."""
        worker = self.workers.all.pop(name, None)
        if worker is None:
            return []
        if worker.weight:
            self._policy.on_gone(worker)
        self._health_changed(worker)
        self._leaving = [each for each in (*self._leaving, worker) if each.held]
        return [(request, worker) for request, _ in worker.held.values()]

    def wants_more(self, worker: PoolWorker) -> None:
        """Let a worker hold one more request at a time."""
        worker.credit += 1
        self.workers.look(worker)

    def drain(self, name: str, *, is_draining: bool) -> None:
        """Stop sending requests to a worker, or resume."""
        worker = self.workers.all[name]
        worker.is_draining = is_draining
        self._health_changed(worker)

    def set_left(self, name: str, count: int, *, is_stuck: bool) -> None:
        """Note how many places of a worker are kept by threads of requests that have ended, and whether all are."""
        worker = self.workers.all[name]
        worker.left = count
        if is_stuck != worker.is_stuck:
            worker.is_stuck = is_stuck
            self._health_changed(worker)
            if is_stuck:  # other workers may do what it has not begun
                self._wanted_back += [(request, worker) for request, _ in worker.held.values()]
        self.workers.look(worker)

    def _health_changed(self, worker: PoolWorker) -> None:
        worker.since = worker.answered
        self.workers.health_changed()
        self.workers.look(worker)

    # --- requests
    def admit(self, request: Request, now_ns: int) -> None:
        """Queue a client's request. Raises `Overloaded` or `DeadlineExceeded` if it was not admitted."""
        deadline_ns = request.deadline_ns
        if 0 < deadline_ns <= now_ns:
            raise DeadlineExceeded("its time was up when it came")
        if 0 < deadline_ns < self._due_ns:
            self._due_ns = deadline_ns
        queue = self.tasks if request.is_task else self.queue
        if queue.count < queue.count_max:
            queue.add(request)
        else:  # a burst is no overload while parallel workers have places for it
            queue.add(request, sum([worker.free for worker in self.workers if worker.is_parallel]))
        if self._retries < RETRIES_MAX:
            self._retries += RETRY_SHARE

    def admit_deferred(self, request: Request) -> None:
        """Keep a new request until the next `defer`. Raises `Overloaded` if as many are kept as the queue holds."""
        size = self._deferred_size + request.size
        if len(self._deferred) >= self.queue.count_max or size > self._size_max:
            raise Overloaded(f"{len(self._deferred)} requests wait until their clients have read earlier answers")
        self._deferred[request.number] = request
        self._deferred_size = size

    def answered(self, request: Request, worker: PoolWorker, now_ns: int, load: Load | None = None) -> bool:
        """Note a worker's answer. Return whether to pass it on: not if another answer came first, or nobody waits."""
        if worker.sampled_ns == now_ns and worker.answered & 7:
            # The answer came together with the one before, so it took no time. This is `_take` and `observe` inlined.
            worker.latencies[bucket(now_ns - worker.held.pop(request.number)[1])] += 1
            request.holders -= 1
            self._held -= 1
            worker.answered += 1
            worker.execution_ns *= 1 - LAST_SHARE
            if worker.place < 0:
                self.workers.look(worker)
        else:
            if load is not None:
                worker.report(load)
            sent_ns = self._take(request, worker)
            self._policy.on_reply(worker, request, now_ns, now_ns - sent_ns)
            worker.observe(sent_ns, now_ns)
            worker.sampled_ns = now_ns if self._is_sampled(worker) else -1
            worker.errors_in_a_row = 0
            self._has_responded(worker)
        if request.has_ended:
            return False
        request.has_ended = True
        if request.holders:
            self._want_back_all(request)
        return True

    def _is_sampled(self, worker: PoolWorker) -> bool:
        """Return whether only each eighth of the answers that come together is measured."""
        return (
            worker.execution_ns < FAST_NS and worker.answered > 64 and not worker.is_parallel and self._policy.has_runs
        )

    def failed(self, request: Request, worker: PoolWorker, now_ns: int, error: Failure, *, is_begun: bool) -> None:
        """Note that a worker has failed at a request, or is gone. `is_begun`: it may have done a part of it."""
        self._take(request, worker)
        self._policy.on_error(worker, request, now_ns)
        worker.errors += 1
        if not worker.batch or worker.failed_ns != now_ns:  # a batch that fails is one failure
            worker.errors_in_a_row += 1
        worker.failed_ns = now_ns
        if worker.errors_in_a_row >= ERRORS_MAX and self.workers.all.get(worker.name) is worker:
            self._eject(worker, now_ns)
        self._has_responded(worker)
        request.tried += (worker.name,)
        if is_begun or request.error is None:  # a later error must not hide that it may have been done
            request.error = error
        if request.has_ended or request.holders:
            return
        may_repeat = not is_begun or (request.is_idempotent and not request.is_task and self._retries >= 1)
        if not may_repeat or self._has_nobody_left(request):
            self._end(request, request.error)
            return
        self._retries -= is_begun
        self._again[request.number] = request
        self._watch_deadline(request)

    def given_back(self, request: Request, worker: PoolWorker, now_ns: int) -> None:
        """Take back a request that a worker never began, or that it dropped because nobody waits for it."""
        self._take(request, worker)
        self._policy.on_error(worker, request, now_ns)
        if worker.held:
            self.workers.look(worker)
        else:
            self._has_responded(worker)  # no request is left at which it could hang
        if not (request.has_ended or request.holders):
            self.put_back(request)

    def put_back(self, request: Request) -> None:
        """Queue a request before all others, whatever the limits are: it was admitted before, here or elsewhere."""
        if self._is_deferred is not None and self._is_deferred(request):
            self._deferred[request.number] = request
            self._deferred_size += request.size
        else:
            self._queue_of(request).put_back(request)
        self._watch_deadline(request)

    def defer(self, is_meant: Callable[[Request], bool] | None) -> None:
        """Send none of the requests that are meant, and ask workers back for them. All others go on; with None, all.

        Such a request has waited for its caller and not for a worker, so it is never dropped for its age.
        """
        self._is_deferred = is_meant
        waiting = list(self._deferred.values())
        self._deferred = {}
        self._deferred_size = 0
        if is_meant is not None:
            waiting += self.take_waiting(is_meant)
            for worker in self.workers.all.values():
                self._wanted_back += [(request, worker) for request, _ in worker.held.values() if is_meant(request)]
        for request in sorted(waiting, key=lambda each: (each.arrived_ns, each.number), reverse=True):
            request.is_patient = True
            self.put_back(request)

    def excuse(self, size: int, now_ns: int) -> None:
        """Note a large answer: the time for its transport is no overload."""
        self.queue.excuse(size * TRANSFER_NS_PER_BYTE, now_ns)

    def take_waiting(self, is_meant: Callable[[Request], bool]) -> list[Request]:
        """Remove and return requests that wait, the oldest first, for the queue of another service."""
        taken = [request for request in (*self.queue, *self.tasks) if is_meant(request)]
        for request in taken:
            self._queue_of(request).take(request)
        return taken

    def under_way(self) -> Iterator[Request]:
        """Yield requests that wait or are at workers, some perhaps twice."""
        yield from self._all_waiting()
        for worker in (*self.workers.all.values(), *self._leaving):
            yield from [request for request, _ in worker.held.values()]

    def withdraw(self, request: Request) -> bool:
        """End a request that its client no longer waits for, and cancel it at its workers.

        Return False if it had ended. The cost does not depend on how many requests there are.
        """
        if request.has_ended:
            return False
        request.has_ended = True
        if request.holders:
            self._want_back_all(request)
        elif self._again.pop(request.number, None) is None and self._deferred.pop(request.number, None) is None:
            self._queue_of(request).take(request)
        return True

    def cancel(self, is_meant: Callable[[Request], bool]) -> int:
        """Search for requests, and withdraw them. Return how many had not ended."""
        return sum([self.withdraw(request) for request in list(self.under_way()) if is_meant(request)])

    def _queue_of(self, request: Request) -> RequestQueue:
        return self.tasks if request.is_task else self.queue

    def _all_waiting(self) -> list[Request]:
        return [*self.queue, *self.tasks, *self._again.values(), *self._deferred.values()]

    def _watch_deadline(self, request: Request) -> None:
        if 0 < request.deadline_ns < self._due_ns:
            self._due_ns = request.deadline_ns

    def _want_back_all(self, request: Request) -> None:
        """Ask each worker that holds a request to give it back."""
        last = request.worker
        assert last is not None, "a worker holds it"
        is_only = request.holders == 1 and request.number in last.held
        workers = (last,) if is_only else (*self.workers.all.values(), *self._leaving)
        self._wanted_back += [(request, worker) for worker in workers if request.number in worker.held]

    def _take(self, request: Request, worker: PoolWorker) -> int:
        """Remove a request from a worker. Return when the worker got it."""
        _, sent_ns = worker.held.pop(request.number)
        request.holders -= 1
        self._held -= 1
        worker.is_giving_back = False
        return sent_ns

    def _has_responded(self, worker: PoolWorker) -> None:
        if worker.is_stalled:
            worker.is_stalled = False
            self._health_changed(worker)
            self._noted.append(WorkerEvent("worker_well", worker.name, "it has answered"))
        self.workers.look(worker)

    def _has_nobody_left(self, request: Request) -> bool:
        """Return whether all workers have failed at a request. Without any worker the request waits for one."""
        names = self.workers.weighted()
        return bool(names) and all(name in request.tried for name in names)

    def _end(self, request: Request, error: Failure) -> None:
        self.withdraw(request)
        self._ended.append((request, error))

    # --- health
    def _eject(self, worker: PoolWorker, now_ns: int) -> None:
        """Eject a worker: it gets no requests for a while. Not if most were ejected then: the cause is elsewhere."""
        if worker.ejected_until_ns or 2 * (self.workers.well_count - 1) < len(self.workers.weighted()):
            return
        for_ns = Backoff(EJECTED_NS, EJECTED_NS_MAX).at(worker.ejections)
        worker.ejected_until_ns = now_ns + for_ns
        because = f"{worker.errors_in_a_row} errors in a row; for {for_ns / SECOND_NS:g} s it gets nothing"
        self._noted.append(WorkerEvent("worker_ejected", worker.name, because))
        worker.ejections = min(worker.ejections + 1, 5)
        worker.errors_in_a_row = ERRORS_MAX - 1  # the next one counts
        self._health_changed(worker)

    def _tick(self, now_ns: int) -> None:
        """Find workers whose ejection is over, workers that hang, and requests that have waited for too long."""
        passed_ns, self._ticked_ns = now_ns - self._ticked_ns, now_ns
        if now_ns - self._counted_ns >= SECOND_NS:
            for worker in self.workers.all.values():
                worker.count(now_ns - self._counted_ns)
                if worker.ejections and worker.rate and not worker.errors_in_a_row:
                    worker.ejections -= 1
            self._counted_ns = now_ns
        idle = sum(not worker.held for worker in self.workers.all.values())
        self._spare_ns = min(SPARE_NS_MAX, self._spare_ns + int(SPARE_SHARE * passed_ns * idle))
        for worker in list(self.workers.all.values()):
            if worker.ejected_until_ns and (worker.ejected_until_ns <= now_ns or not self.workers.well_count):
                worker.ejected_until_ns = 0
                self._health_changed(worker)
                self._noted.append(WorkerEvent("worker_well", worker.name, "it may try again"))
            begun_ns = worker.begun_ns()
            usual_ns = max(STALLED_NS, STALLED * worker.execution_ns)
            if begun_ns and not worker.is_stalled and worker.is_measured and now_ns - begun_ns > usual_ns:
                self._stall(worker)
        self._hanging = deque([request for request in self._hanging if not request.has_ended])
        self._expire(now_ns)
        if self._had_tasks:
            self._had_tasks = any(
                each.is_task for worker in self.workers.all.values() for each, _ in worker.held.values()
            )
            self.queue.look(now_ns, is_served=False)
        elif self.workers.well_count and self.queue.is_overloaded(now_ns):  # all places may be taken for long
            for request in self.queue.too_old(now_ns):
                self._shed(request)

    def _expire(self, now_ns: int) -> None:
        """End waiting requests whose deadline has passed, and those for which no worker has come in time."""
        unused = self.workers.why_all_unused()
        is_attended = self.workers.all and not unused
        first = None if is_attended else self.queue.first() or self.tasks.first()
        if first is None:
            self.unattended = ""
        elif not self.unattended and now_ns - first.arrived_ns > UNATTENDED_NS:
            self.unattended = unused or self.hint or "no worker is ready"
            self._noted.append(WorkerEvent("no_worker", "", self.unattended))
        if is_attended or not self._expiry_ns:
            self._attended_ns = now_ns
        if now_ns < self._due_ns and now_ns - self._attended_ns <= self._expiry_ns:
            return
        self._due_ns = NEVER_NS
        for request in self._all_waiting():
            if _is_late(request, now_ns):
                self._end_late(request)
            elif now_ns - max(request.arrived_ns, self._attended_ns) > self._expiry_ns:
                waited = f"no worker has offered it for {self._expiry_ns / SECOND_NS:g} s"
                self._end(request, NoService(f"{waited}; {unused or self.hint}".removesuffix("; ")))
            else:
                self._watch_deadline(request)

    def _end_late(self, request: Request) -> None:
        because = self._why_declined(request) or self.workers.why_all_unused() or "no worker had time for it"
        self._end(request, DeadlineExceeded(because))

    def _stall(self, worker: PoolWorker) -> None:
        """Mark a worker as hanging: others may do the idempotent requests that it holds, and those it has not begun."""
        requests = [request for request, _ in worker.held.values()]
        if requests[0].is_stream:  # a stream lasts as long as its reader likes, and its timeout measures progress
            return
        worker.is_stalled = True
        self._health_changed(worker)
        self._noted.append(
            WorkerEvent("worker_stalled", worker.name, f"it takes {STALLED} times as long as usual, or more")
        )
        for place, request in enumerate(requests):
            if place:
                self._wanted_back.append((request, worker))
            if request.is_idempotent and request.holders == 1 and not (request.has_ended or request.is_stream):
                self._hanging.append(request)

    @property
    def is_busy(self) -> bool:
        """Whether time alone may change something, so that `ready` must be called now and then."""
        has_requests = self._held or self.waiting or self._again or self._deferred
        return bool(has_requests or any(each.rate or each.ejected_until_ns for each in self.workers.all.values()))

    @property
    def is_deserted(self) -> bool:
        """Whether there are neither workers nor requests."""
        return not (self.workers.all or self.is_busy)

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Explain why a request was just sent to that worker."""
        return self._policy.why(worker, now_ns)

    # --- what to do
    def ready(self, now_ns: int) -> BalancerReady:
        """Decide which requests to send, to end and to ask back now."""
        if now_ns - self._ticked_ns >= TICK_NS:
            self._tick(now_ns)
        if self.hopeless:
            for request in self._all_waiting():
                self._end(request, request.error or ActorStopped(f"no worker can come back: {self.hopeless}"))
        sent: list[Request] = []
        if self._again:
            self._send_again(sent, now_ns)
        workers, queue = self.workers, self.queue
        if queue.count:
            self._send_waiting(queue, sent, now_ns)
        if self.tasks.count and not queue.count:
            self._had_tasks = True
            self._send_waiting(self.tasks, sent, now_ns)
        # While tasks take places, other requests wait without any overload.
        queue.look(now_ns, is_served=workers.well_count > 0 and not self._had_tasks)
        if not self.waiting:
            if self._hanging and self._spare_ns > 0:
                self._share(sent, now_ns)
            if self._held and self._policy.credit < PUSHED and not workers.has_parallel:
                self._want_back(now_ns)
        ready = BalancerReady(sent, self._ended, self._wanted_back, self._noted)
        self._ended, self._wanted_back, self._noted = [], [], []
        return ready

    def _send_waiting(self, queue: RequestQueue, sent: list[Request], now_ns: int) -> None:
        """Send the requests of a queue, as long as the policy picks a worker."""
        workers, policy = self.workers, self._policy
        while len(workers) and (request := queue.first()) is not None:
            if _is_late(request, now_ns):
                self._end_late(request)
                continue
            if queue.has_waited_too_long(request, now_ns):
                self._shed(request)
                continue
            workers.waiting = queue.count
            try:
                worker = policy.pick(workers, request, now_ns, self._rng)
            except ActorFailed as bug:
                self._end(request, request.error or bug)
                continue
            if worker is None:
                if self._declined_text and self._is_declined(request, now_ns):
                    self._pass_declined(queue, sent, now_ns)
                return
            more = policy.run_length(worker, workers) - 1 if queue.count > 1 and policy.has_runs else 0
            queue.take(request)
            self._send(request, worker, now_ns)
            sent.append(request)
            if more > 0:
                sent += self._send_run(queue.take_run(request.priority, min(more, worker.free), now_ns), worker, now_ns)

    def _is_declined(self, request: Request, now_ns: int) -> bool:
        """Note that the policy has picked no worker for a request. Return whether busy workers do not explain that."""
        if not request.is_declined and not self._held and now_ns - request.arrived_ns > DECLINED_NS:
            request.is_declined = True
            self._noted.append(WorkerEvent("request_declined", "", self._why_declined(request)))
        return request.is_declined

    def _why_declined(self, request: Request) -> str:
        return self._declined_text if request.is_declined else ""

    def _pass_declined(self, queue: RequestQueue, sent: list[Request], now_ns: int) -> None:
        """Send the requests behind a declined one. None may mean "not now" or be a bug, so that one waits on."""
        for request in list(islice(queue, 1, PASSING_MAX)):
            if not len(self.workers) or _is_late(request, now_ns):
                return
            try:
                worker = self._policy.pick(self.workers, request, now_ns, self._rng)
            except ActorFailed as bug:
                self._end(request, request.error or bug)
                continue
            if worker is not None:
                queue.take(request)
                self._send(request, worker, now_ns)
                sent.append(request)
            elif not self._is_declined(request, now_ns):
                return

    def _shed(self, request: Request) -> None:
        because = self._why_declined(request) or "all workers are busy, and the request has waited for long"
        self._end(request, request.error or Overloaded(because))

    def _send(self, request: Request, worker: PoolWorker, now_ns: int) -> None:
        worker.held[request.number] = request, now_ns
        request.holders += 1
        self._held += 1
        request.worker = worker
        request.is_declined = False
        self._policy.on_sent(worker, request, now_ns)
        self.workers.look(worker)

    def _send_run(self, run: list[Request], worker: PoolWorker, now_ns: int) -> list[Request]:
        """Send further requests to the worker that was just picked, without the policy."""
        held = worker.held
        for request in run:
            held[request.number] = request, now_ns
            request.holders = 1
            request.worker = worker
        self._held += len(run)
        self.workers.look(worker)
        return run

    def _send_again(self, sent: list[Request], now_ns: int) -> None:
        """Retry requests at which a worker has failed, each at one that has a free place and has not failed at it."""
        for request in list(self._again.values()):
            fresh = [worker for worker in self.workers if worker.name not in request.tried]
            if fresh:
                del self._again[request.number]
                self._send(request, min(fresh, key=lambda each: each.expected_ns(now_ns)), now_ns)
                sent.append(request)
            elif self._has_nobody_left(request):
                assert request.error is not None, "a worker has failed at it"
                self._end(request, request.error)

    def _share(self, sent: list[Request], now_ns: int) -> None:
        """Send requests at which others hang to idle workers, too, as long as there is spare time."""
        for _ in range(len(self._hanging)):
            request = self._hanging.popleft()
            hangs = request.worker
            if request.has_ended or request.holders != 1 or hangs is None or not hangs.is_stalled:
                continue
            if not request.is_idempotent:  # any more: a part of the answer has come
                continue
            idle = [worker for worker in self.workers if not worker.held and worker.name not in request.tried]
            if idle and self._spare_ns > 0:
                self._spare_ns -= now_ns - hangs.begun_ns()
                self._send(request, min(idle, key=lambda each: each.execution_ns), now_ns)
                sent.append(request)
            else:
                self._hanging.append(request)

    def _want_back(self, now_ns: int) -> None:
        """Ask a worker to give back its last requests if nothing waits here and an idle worker would do them sooner.

        It gives back up to half of them at once, as in work stealing: it reads such a wish only between two requests.
        """
        if all(worker.held for worker in self.workers):
            return
        full = [each for each in self.workers.well(self._rng) if len(each.held) > 1 and not each.is_giving_back]
        if full:
            worker = min(full, key=PoolWorker.begun_ns)
            sooner_ns = min([idle.execution_ns for idle in self.workers if not idle.held])
            if sooner_ns >= worker.expected_ns(now_ns) - worker.execution_ns:
                return  # it is done soonest where it is
            worker.is_giving_back = True
            share = min(0.5, (1 + worker.execution_ns) / (2 + worker.execution_ns + sooner_ns))
            last = islice(reversed(worker.held.values()), max(1, int(share * (len(worker.held) - 1))))
            self._wanted_back += [(request, worker) for request, _ in last]


def _is_late(request: Request, now_ns: int) -> bool:
    return 0 < request.deadline_ns <= now_ns
