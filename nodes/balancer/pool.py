"""The workers of one queue: who is there, which requests each holds, and who may get more. Pure.

`WorkerPool` is the owner of the `PoolWorker` records. The core reports what happens to workers, and the dispatch reads
the result in `Workers`. Only a policy also writes to a record: its `cost` and its `credit`.

Heartbeats find only dead workers. A live worker can do harm in three ways, and the pool hides it from the policy:

- **The worker raises errors.** `ERRORS_MAX` errors in a row *eject* the worker for a time, under every policy (outlier
  detection, as in Envoy). At most half of the workers are ejected, and none for refusals: the requests may be bad.
- **The worker fails fast**: by errors, by refusals, or because it lacks the handler. Then it always has a free place,
  and a policy that chooses by speed or load would give it most requests. So such a worker *rests* between two requests,
  while other workers get their turns. Ejection alone cannot do this, for the two reasons above.
- **The worker stalls**: its current request takes `STALLED` times as long as usual, and at least `STALLED_NS`. A serial
  worker then gets no requests until it responds.

A *failure* is an error, a refusal, or no answer until the deadline. Its time never counts for the speed of a worker.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.backoff import Backoff
from zactor.message import Load

from .decisions import BalancerReady
from .policies.policy import Policy
from .workers import BUCKETS, FAST_NS, LAST_SHARE, RESTS_AFTER, SECOND_NS, PoolWorker, Request, Workers

if TYPE_CHECKING:
    from random import Random

SAMPLED_EVERY = 8
"""Of the answers that a fast worker sends together, one in so many is measured and shown to the policy."""

SAMPLED_AFTER = 64
"""The number of a worker's first answers, which are all measured."""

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

FAILURES_MAX = 30
"""The most failures in a row that are counted. So a failing worker keeps 1/30 of its even share, as a probe."""

FAILURE_WEIGHT = 0.05
"""The weight of the newest outcome in the moving average `PoolWorker.failure_share`."""

UNLIKELY = 0.01
"""Failures in a row count against a worker if another worker would have so many with less than this probability."""

REST_NS = 20_000_000
"""The shortest time for which a failing worker rests although requests wait."""

FORMER_MAX = 256
"""The most workers that are remembered after they have left. The oldest is forgotten first."""

WARINESS_STEP = 1 / 8
WARINESS_MAX = 7 / 8
"""A request that is late after it has waited raises `PoolWorker.wariness` by this step, up to this limit."""

WARINESS_FALL = WARINESS_STEP / 16
"""Each timely answer lowers the wariness by so much. So in a lasting overload, about one request in 17 is late."""

WASTE_SHARE = 1 / 32
"""Each timely answer lowers `WorkerPool.waste` by so much. So rare late requests never add up to `WASTE_LIMIT`."""

WASTE_LIMIT = 2
"""The number of service times that the workers may waste before requests are demoted."""

DEMOTING_TIMEOUTS = 10
"""When a late request brings the waste to its limit, requests are demoted for so many times its timeout."""

NEVER = 1 << 63


class Places(NamedTuple):
    """The capacity of a parallel worker. A *place* holds one request."""

    total: int
    batch: int = 0  # the size of a batch, or 0
    waits: bool = False  # whether the worker waits for a batch to fill


class WorkerPool:
    """Keeps the records of one queue's workers, and calls the policy's `on_` methods."""

    def __init__(self, policy: Policy, decisions: BalancerReady, rng: Random, now_ns: int) -> None:
        self.workers = Workers()
        self.held_count = 0  # the requests at all workers; a hedged request counts twice
        self.leaving: list[PoolWorker] = []  # workers that are gone, while the outcome of a request there is open
        self.resting: list[PoolWorker] = []
        self.demotes_until_ns = 0  # while little time is wasted, each request keeps its turn
        self.waste = 0.0  # the service times that were recently spent on late requests
        self._policy = policy
        self._decisions = decisions
        self._rng = rng
        self._former: dict[str, PoolWorker] = {}  # the workers that left with a request or after a failure, by name
        self._turn = 0  # the number of requests that were sent
        self._waking_turn = NEVER  # no rest ends at an earlier turn
        self._rated_ns = now_ns  # when the workers' rates were last measured

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        present = set(self.workers.all.values())
        holders = Counter(request for worker in self.holders() for request, _ in worker.held.values())
        assert self.held_count == holders.total(), "`held_count` is the number of requests at all workers"
        assert all(request.holders == count for request, count in holders.items()), "a request counts its holders"
        assert present.isdisjoint(self.leaving), "a worker is in the pool or has left it"
        assert set(self.resting) == {each for each in present if each.is_resting}, "`resting` lists the resting workers"
        assert all(self._waking_turn <= each.rests_until_turn for each in self.resting), "no rest ends unnoticed"

    # --- workers come and go
    def join(self, name: str, weight: float, wants: int, host: Any, places: Places | None) -> PoolWorker:
        """Add a new or returning worker, and return its record. `Balancer.join` explains the arguments."""
        if places is not None:
            wants = places.total
        credit = wants or self._policy.credit
        worker = next((each for each in self.leaving if host is not None and each.host is host), None)
        if worker is None:
            worker = PoolWorker(name, weight, credit, host)
        else:
            # The same record is used again, since the open asks in `linked.py` refer to it.
            self.leaving.remove(worker)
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
            self._policy.on_joined(worker)
        self._on_health_changed(worker)
        self._recall_failures(worker)
        return worker

    def _recall_failures(self, worker: PoolWorker) -> None:
        """Let a worker that has left after a failure rest when it is back. Each request may cause such a restart.

        A program without a routing id comes back under a new name. So while such a worker is missing, each new worker
        rests for a while.
        """
        former = self._former.pop(worker.name, None)
        if former is not None and former.failures_in_a_row:
            worker.errors = former.errors
            worker.failures_in_a_row = former.failures_in_a_row
            self._set_failing(worker, is_failing=former.is_failing)
            self._rest(worker, former.failed_ns)
        elif former is None and any(each.failures_in_a_row for each in self._former.values()):
            self._rest(worker, 0)

    def gone(self, name: str) -> list[tuple[Request, PoolWorker]]:
        """Remove a worker, and return the requests that it holds."""
        worker = self.workers.all.pop(name, None)
        if worker is None:
            return []
        if worker.weight:
            self._policy.on_gone(worker)
        self._wake(worker)
        self._on_health_changed(worker)
        self.leaving = [each for each in (*self.leaving, worker) if each.held]
        if worker.held or worker.failures_in_a_row:
            self._former[name] = worker
            if len(self._former) > FORMER_MAX:
                del self._former[next(iter(self._former))]
        return [(request, worker) for request, _ in worker.held.values()]

    def set_credit(self, worker: PoolWorker, credit: int) -> None:
        """Let a worker hold `credit` requests at a time."""
        worker.credit = credit
        self.workers.look(worker)

    def drain(self, name: str, *, is_draining: bool) -> None:
        """Stop sending requests to a worker, or resume."""
        worker = self.workers.all[name]
        worker.is_draining = is_draining
        self._on_health_changed(worker)

    def set_left(self, name: str, count: int, *, is_stuck: bool) -> None:
        """Note that threads of ended requests keep `count` places of a worker, or with `is_stuck` all places."""
        worker = self.workers.all[name]
        worker.left = count
        if is_stuck != worker.is_stuck:
            worker.is_stuck = is_stuck
            self._on_health_changed(worker)
            if is_stuck:  # other workers may do the requests that have not begun
                self._decisions.want_back(worker, [request for request, _ in worker.held.values()])
        self.workers.look(worker)

    def holders(self) -> tuple[PoolWorker, ...]:
        """Return all workers that may hold a request, also those that are gone."""
        return (*self.workers.all.values(), *self.leaving)

    # --- requests go to workers
    def send(self, request: Request, worker: PoolWorker, now_ns: int) -> None:
        """Enter a request into a worker's `held`, and decide to send the request there."""
        worker.held[request.number] = request, now_ns
        request.holders += 1
        request.worker = worker
        request.is_declined = False
        self.held_count += 1
        self._decisions.sent.append(request)
        self._policy.on_sent(worker, request, now_ns)
        self.workers.look(worker)
        self._turn += 1
        if worker.is_failing:  # a single request shows whether it has recovered
            self._rest(worker, now_ns)
        if self._turn >= self._waking_turn:
            self._end_rests()

    def send_run(self, run: list[Request], worker: PoolWorker, now_ns: int) -> None:
        """Send further requests to the worker that was just picked. The policy sees none of these requests."""
        held = worker.held
        for request in run:
            held[request.number] = request, now_ns
            request.holders = 1
            request.worker = worker
        self.held_count += len(run)
        self._turn += len(run)
        self._decisions.sent += run
        self.workers.look(worker)

    def steal(self, worker: PoolWorker, requests: list[Request]) -> None:
        """Ask a worker to give back requests for an idle worker. It is not asked again before it has responded."""
        worker.is_giving_back = True
        self._decisions.want_back(worker, requests)

    def cancel_at_holders(self, request: Request) -> None:
        """Cancel an ended request at each worker that holds it."""
        last = request.worker
        assert last is not None, "a worker holds it"
        is_only = request.holders == 1 and request.number in last.held
        workers = (last,) if is_only else self.holders()
        self._decisions.wanted_back += [(request, worker) for worker in workers if request.number in worker.held]

    # --- requests leave workers
    def answered(self, request: Request, worker: PoolWorker, now_ns: int, load: Load | None) -> bool:
        """Free the place of an answered request, measure the worker, and end the request, also at other workers.

        Return False if the request had ended before.
        """
        worker.failure_share *= 1 - FAILURE_WEIGHT
        if worker.sampled_ns == now_ns and worker.answered % SAMPLED_EVERY:
            # The answer came together with the previous answer, so its sample is 0. This hot path inlines `_release`
            # and `PoolWorker.observe`: it makes no Python call, where the other branch makes seven or more.
            _, sent_ns = worker.held.pop(request.number)
            request.holders -= 1
            self.held_count -= 1
            bucket = ((now_ns - sent_ns) >> 10).bit_length()
            worker.latencies[bucket if bucket < BUCKETS else -1] += 1
            worker.answered += 1
            worker.execution_ns *= 1 - LAST_SHARE
            if worker.place < 0:  # the worker was not available, and has a free place now
                self.workers.look(worker)
        else:
            self._measure(request, worker, now_ns, load)
        if request.has_ended:
            return False
        request.has_ended = True
        if request.holders:
            self.cancel_at_holders(request)
        return True

    def _measure(self, request: Request, worker: PoolWorker, now_ns: int, load: Load | None) -> None:
        if load is not None:
            worker.report(load)
        sent_ns = self._release(request, worker)
        if request.has_ended or 0 < request.deadline_ns < now_ns:
            self._note_if_late(request, worker, sent_ns, now_ns)
        elif worker.wariness or self.waste:
            self.waste = max(0.0, self.waste - WASTE_SHARE)
            worker.wariness = max(0.0, worker.wariness - WARINESS_FALL)
        if worker.failures_in_a_row or worker.is_resting:
            self._on_recovered(worker)
        self._policy.on_reply(worker, request, now_ns, now_ns - sent_ns)
        worker.observe(sent_ns, now_ns)
        is_fast = worker.execution_ns < FAST_NS and worker.answered - worker.refusals > SAMPLED_AFTER
        worker.sampled_ns = now_ns if is_fast and not worker.is_parallel and self._policy.has_runs else -1
        worker.errors_in_a_row = 0
        self._on_response(worker)

    def refused(self, request: Request, worker: PoolWorker, now_ns: int) -> bool:
        """Do as `answered` for a refusal, which says nothing of the worker's speed."""
        sent_ns = self._release(request, worker)
        self._count_failure(worker, sent_ns, now_ns)
        self._policy.on_reply(worker, request, now_ns, now_ns - sent_ns)
        self._count_refusal(worker, sent_ns, now_ns)
        self._on_response(worker)
        is_first = not request.has_ended
        request.has_ended = True
        if is_first and request.holders:
            self.cancel_at_holders(request)
        return is_first

    def failed(self, request: Request, worker: PoolWorker, now_ns: int, *, is_refusal: bool) -> None:
        """Free the place of a request at which a worker has failed or died. Eject the worker after too many errors."""
        sent_ns = self._release(request, worker)
        self._policy.on_error(worker, request, now_ns)
        if is_refusal:
            self._count_refusal(worker, sent_ns, now_ns)
        else:
            worker.errors += 1
            if not worker.batch or worker.failed_ns != now_ns:  # a failed batch is one error
                worker.errors_in_a_row += 1
        self._count_failure(worker, sent_ns, now_ns)
        if worker.errors_in_a_row >= ERRORS_MAX and self.workers.all.get(worker.name) is worker:
            self._eject(worker, now_ns)
        self._on_response(worker)

    def _count_refusal(self, worker: PoolWorker, sent_ns: int, now_ns: int) -> None:
        worker.count_refusal(sent_ns, now_ns)
        worker.errors_in_a_row = 0
        if self._policy._is_custom and worker.answered == worker.refusals:
            # The policy may divide by the estimate of each worker that has answered. A real answer replaces this value.
            worker.execution_ns = float(now_ns - sent_ns)

    def given_back(self, request: Request, worker: PoolWorker, now_ns: int) -> None:
        """Free the place of a request that a worker has returned unbegun, or has dropped after its end."""
        is_begun = worker.is_parallel or request.number == next(iter(worker.held))
        sent_ns = self._release(request, worker)
        worker.given_back_ns = now_ns
        self._policy.on_error(worker, request, now_ns)
        if request.has_ended:
            if is_begun:
                self._note_if_late(request, worker, sent_ns, now_ns)
            if now_ns - sent_ns > worker.execution_ns:  # else its client has given up early
                self._count_failure(worker, sent_ns, now_ns)
        if worker.held:
            self.workers.look(worker)
        else:
            self._on_response(worker)  # a worker without requests cannot be stalled

    def _release(self, request: Request, worker: PoolWorker) -> int:
        """Free the place of a request at a worker. Return the time at which the request was sent there."""
        _, sent_ns = worker.held.pop(request.number)
        request.holders -= 1
        self.held_count -= 1
        worker.is_giving_back = False
        return sent_ns

    def _note_if_late(self, request: Request, worker: PoolWorker, sent_ns: int, now_ns: int) -> None:
        """Count the time that a worker has wasted on a request that had waited, and then reached its deadline.

        Such a request gives no sample of the service time, so the estimate alone would never learn from it. Other late
        requests do not count, since no other order of the queue would have saved the worker any time.
        """
        timeout_ns = request.deadline_ns - request.arrived_ns
        tenth_ns = timeout_ns // 10
        if not 0 < request.deadline_ns <= now_ns + tenth_ns:
            return
        begun_ns = sent_ns if worker.is_parallel else max(sent_ns, worker.answered_ns, worker.late_ns)
        worker.late_ns = now_ns
        if begun_ns - request.arrived_ns <= tenth_ns:
            return
        worker.wariness = min(WARINESS_MAX, worker.wariness + WARINESS_STEP)
        usual_ns = min(worker.execution_ns, timeout_ns)
        # A demoted request counts in full: it has confirmed the estimate, and its handler may run on.
        wasted = 1.0 if request.is_late else min(1.0, (now_ns - begun_ns) / (1 + usual_ns))
        self.waste = min(WASTE_LIMIT + 1, self.waste + wasted)
        if self.waste >= WASTE_LIMIT:
            self.demotes_until_ns = max(self.demotes_until_ns, now_ns + DEMOTING_TIMEOUTS * timeout_ns)

    def doubt_idle_workers(self, since_ns: int) -> bool:
        """Stop expecting late answers of the available workers that are idle since `since_ns`. Return whether any is.

        Only answers correct the estimates of a worker. So a worker that seems too slow for all requests would never get
        another request, even after it has recovered. Afterwards, `is_late_for` is false at these workers.
        """
        idle = [each for each in self.workers if each.is_idle_since(since_ns)]
        for worker in idle:
            worker.wariness = 0.0
            worker.deviation_ns = max(worker.deviation_ns, worker.execution_ns / 2)
        return bool(idle)

    # --- rests
    # A worker that has failed `RESTS_AFTER` times in a row rests for two rounds of turns, so it gets less than its even
    # share. That costs nothing if the requests are bad: the rest ends as soon as all other workers are busy.
    #
    # If another worker shows that the requests are good, the worker is *failing*. It then rests for a round for each
    # failure in a row, and for a time even while requests wait. Else it would empty the queue of the busy workers.
    def _count_failure(self, worker: PoolWorker, sent_ns: int, now_ns: int) -> None:
        """Count a failure, and let the worker rest. Requests that were in flight together count as one in a row."""
        worker.failure_share += FAILURE_WEIGHT * (1 - worker.failure_share)
        if sent_ns >= worker.counted_ns or not worker.failures_in_a_row:
            worker.failures_in_a_row = min(FAILURES_MAX, worker.failures_in_a_row + 1)
            worker.counted_ns = now_ns
        worker.failed_ns = now_ns
        worker.sampled_ns = -1
        if worker.failures_in_a_row < RESTS_AFTER:
            return
        if not worker.is_failing and self._better_than(worker) is not None:
            self._set_failing(worker, is_failing=True)
            because = f"it has answered none of its last {worker.failures_in_a_row} requests, unlike other workers"
            self._decisions.note("worker_failing", worker.name, because)
        if self.workers.all.get(worker.name) is worker:
            self._rest(worker, now_ns)

    def _set_failing(self, worker: PoolWorker, *, is_failing: bool) -> None:
        worker.is_failing = is_failing
        self.workers.health_changed()

    def _better_than(self, worker: PoolWorker) -> PoolWorker | None:
        """Return a well worker at which so many failures in a row would be very unlikely, or None."""
        count = worker.failures_in_a_row
        for other in self.workers.well(self._rng):
            if 3 * (other.failures_in_a_row + 1) <= count and other.failure_share**count < UNLIKELY:
                return other
        return None

    def _rest(self, worker: PoolWorker, now_ns: int) -> None:
        """Hide a worker from a policy that chooses by speed or load, until the other workers have had their turns."""
        if not self._policy._chooses_by_load:
            return
        better = self._better_than(worker) if worker.is_failing else None
        rounds = RESTS_AFTER  # so each other worker can fail as often, and bad requests make no worker look failing
        worker.rests_until_ns = 0
        if better is not None:
            rounds = worker.failures_in_a_row
            # Where many requests are bad, any worker has some failures in a row. Only the further failures count.
            by_chance = int(math.log(UNLIKELY, max(better.failure_share, UNLIKELY)))
            for_ns = (rounds - max(RESTS_AFTER, by_chance)) * max(REST_NS, int(better.execution_ns))
            worker.rests_until_ns = now_ns + min(for_ns, EJECTED_NS_MAX)
        worker.rests_until_turn = self._turn + rounds * self.workers.well_count
        self._waking_turn = min(self._waking_turn, worker.rests_until_turn)
        if not worker.is_resting:
            worker.is_resting = True
            self.resting.append(worker)
            self.workers.look(worker)

    def _end_rests(self) -> None:
        for worker in [each for each in self.resting if each.rests_until_turn <= self._turn]:
            self._wake(worker)
        self._waking_turn = min([each.rests_until_turn for each in self.resting], default=NEVER)

    def wake_one(self, now_ns: int) -> bool:
        """End a rest early, since a request waits and no available worker can take it. Return whether one ended."""
        rested = [each for each in self.resting if each.rests_until_ns <= now_ns and each.is_well and each.has_room]
        if rested:
            self._wake(min(rested, key=lambda each: (each.is_failing, each.rests_until_turn)))
        return bool(rested)

    def wake_unless_failing(self) -> None:
        """End the rest of an idle worker that may only have had bad requests, if all available workers are busy."""
        idle = [each for each in self.resting if not (each.is_failing or each.held) and each.is_well]
        if idle and not any(each.idle_places for each in self.workers):
            self._wake(min(idle, key=lambda each: each.rests_until_turn))

    def _wake(self, worker: PoolWorker) -> None:
        if worker.is_resting:
            worker.is_resting = False
            self.resting.remove(worker)
            self.workers.look(worker)

    def _on_recovered(self, worker: PoolWorker) -> None:
        if worker.is_failing:
            self._set_failing(worker, is_failing=False)
            self._decisions.note("worker_well", worker.name, "it has answered")
        worker.failures_in_a_row = 0
        self._wake(worker)

    # --- ejections and stalls
    def check_health(self, now_ns: int) -> list[PoolWorker]:
        """End the ejections that are over, and measure rates. Return the workers that have just stalled."""
        if now_ns - self._rated_ns >= SECOND_NS:
            self._measure_rates(now_ns)
        stalled = []
        for worker in list(self.workers.all.values()):
            # When no worker is well, an ejected worker is better than none.
            if worker.ejected_until_ns and (worker.ejected_until_ns <= now_ns or not self.workers.well_count):
                worker.ejected_until_ns = 0
                self._on_health_changed(worker)
                self._decisions.note("worker_well", worker.name, "it may try again")
            if worker.is_failing and self._better_than(worker) is None:
                self._set_failing(worker, is_failing=False)
                worker.rests_until_ns = 0
                self._decisions.note("worker_well", worker.name, "no other worker does better")
            if self._has_stalled(worker, now_ns):
                worker.is_stalled = True
                self._on_health_changed(worker)
                self._decisions.note(
                    "worker_stalled", worker.name, f"it takes {STALLED} times as long as usual, or more"
                )
                stalled.append(worker)
        return stalled

    def _has_stalled(self, worker: PoolWorker, now_ns: int) -> bool:
        if not worker.held or worker.is_stalled or not worker.is_measured:
            return False
        oldest, _ = next(iter(worker.held.values()))
        if oldest.is_stream:  # a stream lasts as long as its reader likes, and its timeout measures progress
            return False
        return now_ns - worker.begun_ns() > max(STALLED_NS, STALLED * worker.execution_ns)

    def _measure_rates(self, now_ns: int) -> None:
        for worker in self.workers.all.values():
            worker.count(now_ns - self._rated_ns)
            if worker.ejections and worker.rate and not worker.errors_in_a_row:
                worker.ejections -= 1
        self._rated_ns = now_ns

    def _eject(self, worker: PoolWorker, now_ns: int) -> None:
        """Give a failing worker no requests for a while, which doubles with each ejection.

        Do nothing if fewer than half of all workers would stay well: then the cause may be elsewhere.
        """
        if worker.ejected_until_ns or 2 * (self.workers.well_count - 1) < len(self.workers.weighted()):
            return
        for_ns = Backoff(EJECTED_NS, EJECTED_NS_MAX).at(worker.ejections)
        worker.ejected_until_ns = now_ns + for_ns
        because = f"{worker.errors_in_a_row} errors in a row; for {for_ns / SECOND_NS:g} s it gets nothing"
        self._decisions.note("worker_ejected", worker.name, because)
        worker.ejections = min(worker.ejections + 1, DOUBLINGS_MAX)
        worker.errors_in_a_row = ERRORS_MAX - 1  # after its return, a single error ejects the worker again
        self._on_health_changed(worker)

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
            self._decisions.note("worker_well", worker.name, "it has answered")
        self.workers.look(worker)
