"""The load balancer as a pure state machine, without clock, socket or randomness: it is told events, and returns
decisions.

`admit`, `answered`, `failed`, `given_back`, `join` and `gone` are the events. Then `ready` returns the requests to
send, those that end without an answer, and those that workers should give back. **A request that was admitted ends
exactly once**: by an answer, or by one error.

A request is sent again when no worker can have begun it, and otherwise only if it is idempotent; never to a worker that
has failed at it. An idempotent request is also given to a second worker when the first one hangs: then the first answer
counts. Begin with `Balancer.ready`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from zactor.errors import Failure, Overloaded

from .messages import DeadlineExceeded, NoService, WorkerLost
from .policies.policy import PUSHED, Policy
from .queue import RequestQueue
from .workers import Request, Worker, Workers

if TYPE_CHECKING:
    from random import Random

SECOND_NS = 1_000_000_000

ERRORS_MAX = 5
"""The number of errors in a row after which a worker is ejected: it gets no requests for a while. One that fails fast
would else attract all of them."""

EJECTED_NS, EJECTED_NS_MAX = SECOND_NS, 30 * SECOND_NS
"""How long an ejected worker gets no requests: at first, and at most. The time doubles with each ejection."""

RETRY_SHARE, RETRIES_MAX = 0.2, 100.0
"""Share of all requests that may be retried after errors, and how many retries can be saved up for bad times.

So retries do not make an overload worse (Finagle)."""

STALLED, STALLED_NS = 10, 100_000_000
"""A worker counts as hanging when a request takes so many times as long as usual, and at least this long."""

SPARE_SHARE, SPARE_NS_MAX = 0.02, SECOND_NS
"""Share of their idle time that workers may spend on requests at which others hang, and how much can be saved up.

Those others may not hang at all: where latencies vary widely, most of the work is in a few long requests, and it would
be too much to do all of those twice."""

TICK_NS = 20_000_000
"""Time between two checks of deadlines and of workers that may hang."""


class BalancerSettings(msgspec.Struct, frozen=True):
    """`target_ns`, `interval_ns`: see `queue`. `expiry_ns`: how long requests wait without any worker; 0: for ever."""

    count_max: int = 10_000
    size_max: int = 256 << 20
    target_ns: int = SECOND_NS // 2
    interval_ns: int = SECOND_NS
    expiry_ns: int = 0


class WorkerEvent(NamedTuple):
    """An event for the log about a worker."""

    event: str
    worker: str
    because: str


class BalancerReady(msgspec.Struct):
    """Decisions: requests to send to their `worker`, requests that end with an error, and those to ask back."""

    sent: list[Request]
    ended: list[tuple[Request, Failure]]
    wanted_back: list[tuple[Request, Worker]]
    noted: list[WorkerEvent]


class Balancer:
    """The queue of one service, and the workers that take requests from it."""

    def __init__(self, policy: Policy, settings: BalancerSettings, rng: Random, now_ns: int) -> None:
        self.workers = Workers()
        self.queue = RequestQueue(settings.count_max, settings.size_max, settings.target_ns, settings.interval_ns)
        self.queue.look(now_ns)
        self._policy = policy
        self._rng = rng
        self._retries = RETRIES_MAX
        self._again: deque[Request] = deque()  # retries: they go first, to other workers
        self._hanging: deque[Request] = deque()  # at workers that hang: idle workers may do them, too
        self._spare_ns = SPARE_NS_MAX
        self._ended: list[tuple[Request, Failure]] = []
        self._wanted_back: list[tuple[Request, Worker]] = []
        self._noted: list[WorkerEvent] = []
        self._held = 0  # requests, by all workers
        self._leaving: list[Worker] = []  # gone workers, of whose requests some are not reported as `failed` yet
        self._ticked_ns = self._counted_ns = now_ns
        self._expiry_ns = settings.expiry_ns
        self._attended_ns = now_ns  # when there was last a worker

    @property
    def has_keys(self) -> bool:
        """Whether requests need a `key`."""
        return self._policy.has_keys

    # --- workers
    def join(self, name: str, weight: float = 1.0, wants: int = 0, host: Any = None) -> Worker:
        """Add a worker, also one that is back. `wants`: how many requests it takes at a time; 0: it does not say."""
        worker = self.workers.all[name] = Worker(name, weight, wants or self._policy.credit, host)
        worker.says_credit = bool(wants)
        self._policy.on_joined(worker)
        self._health_changed(worker)
        return worker

    def gone(self, name: str) -> list[tuple[Request, Worker]]:
        """Remove a worker that has ended. Return the requests that it held: report each as `failed`."""
        worker = self.workers.all.pop(name, None)
        if worker is None:
            return []
        self._policy.on_gone(worker)
        self._health_changed(worker)
        self._leaving = [each for each in (*self._leaving, worker) if each.held]
        return [(request, worker) for request, _ in worker.held.values()]

    def wants_more(self, worker: Worker) -> None:
        """Let a worker hold one more request at a time."""
        worker.credit += 1
        self.workers.look(worker)

    def drain(self, name: str, *, is_draining: bool) -> None:
        """Stop sending requests to a worker, or resume."""
        worker = self.workers.all[name]
        worker.is_draining = is_draining
        self._health_changed(worker)

    def _health_changed(self, worker: Worker) -> None:
        worker.since = worker.answered
        self.workers.health_changed()
        self.workers.look(worker)

    # --- requests
    def admit(self, request: Request, now_ns: int) -> None:
        """Queue a client's request. Raises `Overloaded` or `DeadlineExceeded` if it was not admitted."""
        if _is_late(request, now_ns):
            raise DeadlineExceeded("its time was up when it came")
        self.queue.add(request)
        self._retries = min(RETRIES_MAX, self._retries + RETRY_SHARE)

    def answered(self, request: Request, worker: Worker, now_ns: int) -> bool:
        """Note a worker's answer. Return whether to pass it on: not if another answer came first, or nobody waits."""
        sent_ns = self._take(request, worker)
        self._policy.on_reply(worker, request, now_ns, now_ns - sent_ns)
        worker.observe(sent_ns, now_ns)
        worker.errors_in_a_row = 0
        self._has_said_something(worker)
        is_first, request.has_ended = not request.has_ended, True
        return is_first

    def failed(self, request: Request, worker: Worker, now_ns: int, error: Failure, *, is_begun: bool) -> None:
        """Note that a worker has failed at a request, or is gone. `is_begun`: it may have done a part of it."""
        self._take(request, worker)
        self._policy.on_error(worker, request, now_ns)
        worker.errors += 1
        worker.errors_in_a_row += 1
        if worker.errors_in_a_row >= ERRORS_MAX:
            self._eject(worker, now_ns)
        self._has_said_something(worker)
        request.tried += (worker.name,)
        if request.has_ended or request.holders or request in self._again:
            return
        may_repeat = not is_begun or (request.is_idempotent and self._retries >= 1)
        if not may_repeat or self._has_nobody_left(request):
            self._end(request, error)
            return
        self._retries -= is_begun
        self._again.append(request)

    def given_back(self, request: Request, worker: Worker, now_ns: int) -> None:
        """Take back a request that a worker never began, or that it dropped because nobody waits for it."""
        self._take(request, worker)
        self._policy.on_error(worker, request, now_ns)
        if worker.held:
            self.workers.look(worker)
        else:
            self._has_said_something(worker)  # no request is left at which it could hang
        if not (request.has_ended or request.holders or request in self._again):
            self.queue.put_back(request)

    def under_way(self) -> Iterator[Request]:
        """Yield requests that wait or are at workers, some perhaps twice."""
        yield from self.queue
        yield from self._again
        for worker in (*self.workers.all.values(), *self._leaving):
            yield from [request for request, _ in worker.held.values()]

    def cancel(self, is_meant: Callable[[Request], bool]) -> int:
        """End requests that no client waits for any more, and ask workers to give them back.

        Return how many had not ended.
        """
        cancelled = 0
        for request in self.under_way():
            if not request.has_ended and is_meant(request):
                request.has_ended = True
                cancelled += 1
        for worker in self.workers.all.values():
            self._wanted_back += [(request, worker) for request, _ in worker.held.values() if request.has_ended]
        return cancelled

    def _take(self, request: Request, worker: Worker) -> int:
        """Remove a request from a worker. Return when the worker got it."""
        _, sent_ns = worker.held.pop(request.number)
        request.holders -= 1
        self._held -= 1
        worker.is_giving_back = False
        return sent_ns

    def _has_said_something(self, worker: Worker) -> None:
        if worker.is_stalled:
            worker.is_stalled = False
            self._health_changed(worker)
            self._noted.append(WorkerEvent("worker_well", worker.name, "it has said something"))
        self.workers.look(worker)

    def _has_nobody_left(self, request: Request) -> bool:
        """Return whether all workers have failed at a request. Without any worker the request waits for one."""
        return bool(self.workers.all) and all(name in request.tried for name in self.workers.all)

    def _end(self, request: Request, error: Failure) -> None:
        request.has_ended = True
        self._ended.append((request, error))

    # --- health
    def _eject(self, worker: Worker, now_ns: int) -> None:
        """Eject a worker: it gets no requests for a while. Not if most were ejected then: the cause is elsewhere."""
        if worker.ejected_until_ns or 2 * (self.workers.well_count - 1) < len(self.workers.all):
            return
        for_ns = min(EJECTED_NS << worker.ejections, EJECTED_NS_MAX)
        worker.ejected_until_ns = now_ns + for_ns
        because = f"{worker.errors_in_a_row} errors in a row; for {for_ns / SECOND_NS:g} s it gets nothing"
        self._noted.append(WorkerEvent("worker_ejected", worker.name, because))
        worker.ejections = min(worker.ejections + 1, 5)
        worker.errors_in_a_row = ERRORS_MAX - 1  # the next one counts
        self._health_changed(worker)

    def _tick(self, now_ns: int) -> None:
        """Find workers whose ejection is over, workers that hang, and requests past their deadline."""
        passed_ns, self._ticked_ns = now_ns - self._ticked_ns, now_ns
        if now_ns - self._counted_ns >= SECOND_NS:
            for worker in self.workers.all.values():
                worker.count(now_ns - self._counted_ns)
            self._counted_ns = now_ns
        idle = sum(not worker.held for worker in self.workers.all.values())
        self._spare_ns = min(SPARE_NS_MAX, self._spare_ns + int(SPARE_SHARE * passed_ns * idle))
        for worker in list(self.workers.all.values()):
            if worker.ejected_until_ns and worker.ejected_until_ns <= now_ns:
                worker.ejected_until_ns = 0
                self._health_changed(worker)
                self._noted.append(WorkerEvent("worker_well", worker.name, "it may try again"))
            begun_ns = worker.begun_ns()
            usual_ns = max(STALLED_NS, STALLED * worker.execution_ns)
            if begun_ns and not worker.is_stalled and worker.is_measured and now_ns - begun_ns > usual_ns:
                self._stall(worker)
        if self.workers.all or not self._expiry_ns:
            self._attended_ns = now_ns
        for request in (*self.queue, *self._again):
            if request.has_ended:
                continue
            if _is_late(request, now_ns):
                self._end(request, DeadlineExceeded("no worker had time for it"))
            elif now_ns - max(request.arrived_ns, self._attended_ns) > self._expiry_ns:
                self._end(request, NoService(f"no worker has offered it for {self._expiry_ns / SECOND_NS:g} s"))
        self.queue.sweep()
        self._hanging = deque([request for request in self._hanging if not request.has_ended])

    def _stall(self, worker: Worker) -> None:
        """Mark a worker as hanging: it gets no requests, and others may do the idempotent ones that it holds."""
        worker.is_stalled = True
        self._health_changed(worker)
        self._noted.append(
            WorkerEvent("worker_stalled", worker.name, f"it takes {STALLED} times as long as usual, or more")
        )
        for place, (request, _) in enumerate(worker.held.values()):
            if place:
                self._wanted_back.append((request, worker))
            if request.is_idempotent and request.holders == 1 and not request.has_ended:
                self._hanging.append(request)

    @property
    def is_busy(self) -> bool:
        """Whether time alone may change something, so that `ready` must be called now and then."""
        return bool(
            self._held or self.queue.count or self._again or any(each.rate for each in self.workers.all.values())
        )

    @property
    def is_deserted(self) -> bool:
        """Whether there are neither workers nor requests."""
        return not (self.workers.all or self.is_busy)

    def why(self, worker: Worker, now_ns: int) -> str:
        """Explain why a request was just sent to that worker."""
        return self._policy.why(worker, now_ns)

    # --- what to do
    def ready(self, now_ns: int) -> BalancerReady:
        """Decide which requests to send, to end and to ask back now."""
        if now_ns - self._ticked_ns >= TICK_NS:
            self._tick(now_ns)
        sent: list[Request] = []
        if self._again:
            self._send_again(sent, now_ns)
        workers, queue = self.workers, self.queue
        while len(workers) and (request := queue.first()) is not None:
            if request.has_ended or self._is_too_late(request, now_ns):
                queue.take(request)
                continue
            workers.waiting = queue.count
            worker = self._policy.pick(workers, request, now_ns, self._rng)
            if worker is None:
                break
            queue.take(request)
            self._send(request, worker, now_ns)
            sent.append(request)
        if self._hanging and self._spare_ns > 0 and not queue.count:
            self._share(sent, now_ns)
        queue.look(now_ns, is_served=workers.well_count > 0)
        if not queue.count and self._policy.credit < PUSHED:
            self._want_back(now_ns)
        ready = BalancerReady(sent, self._ended, self._wanted_back, self._noted)
        self._ended, self._wanted_back, self._noted = [], [], []
        return ready

    def _is_too_late(self, request: Request, now_ns: int) -> bool:
        if _is_late(request, now_ns):
            self._end(request, DeadlineExceeded("no worker had time for it"))
        elif self.queue.has_waited_too_long(request, now_ns):
            self._end(request, Overloaded("there is more to do than can be done, and it has waited for long"))
        return request.has_ended

    def _send(self, request: Request, worker: Worker, now_ns: int) -> None:
        worker.held[request.number] = request, now_ns
        request.holders += 1
        self._held += 1
        request.worker = worker
        self._policy.on_sent(worker, request, now_ns)
        self.workers.look(worker)

    def _send_again(self, sent: list[Request], now_ns: int) -> None:
        """Retry requests at which a worker has failed, each at one that has room and has not failed at it."""
        for _ in range(len(self._again)):
            request = self._again.popleft()
            fresh = [worker for worker in self.workers if worker.name not in request.tried]
            if request.has_ended:
                continue
            if fresh:
                self._send(request, min(fresh, key=lambda each: each.expected_ns(now_ns)), now_ns)
                sent.append(request)
            elif not self._has_nobody_left(request):
                self._again.append(request)
            elif not request.holders:
                self._end(request, WorkerLost(f"all workers have failed at it: {', '.join(request.tried)}"))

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
        """Ask a worker to give back its last request if nothing waits here and an idle worker would do it sooner."""
        if all(worker.held for worker in self.workers):
            return
        full = [each for each in self.workers.well(self._rng) if len(each.held) > 1 and not each.is_giving_back]
        if full:
            worker = min(full, key=Worker.begun_ns)
            sooner_ns = min([idle.execution_ns for idle in self.workers if not idle.held])
            if sooner_ns >= worker.expected_ns(now_ns) - worker.execution_ns:
                return  # it is done soonest where it is
            worker.is_giving_back = True
            request, _ = next(reversed(worker.held.values()))
            self._wanted_back.append((request, worker))


def _is_late(request: Request, now_ns: int) -> bool:
    return 0 < request.deadline_ns <= now_ns


# Names of 0.1.0.
Note = WorkerEvent
Ready = BalancerReady
Settings = BalancerSettings
