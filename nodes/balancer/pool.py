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
from .lateness import Lateness, has_expired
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
"""Failures in a row lengthen a rest if the other workers would have so many with less than this probability."""

IMPLAUSIBLE = 1e-6
"""The same probability for the strikes that make a worker failing. That takes at least five strikes."""

STRIKES_MAX = 256
"""The most strikes that are kept. They suffice until about 95 % of all requests are bad."""

REST_NS = 20_000_000
"""The least time that each unlikely failure adds to a rest."""

PROBE_NS = 250_000_000
"""The time after a worker's last failure from which a lost request ends its rest or its ejection. With fewer than
`FAILURES_MAX` failures in a row it is shorter in proportion, so a short fault costs little more than its own time."""

FORMER_MAX = 256
"""The most workers that are remembered after they have left. The oldest is forgotten first."""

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
        self.size_max = 0  # the most workers that the pool has had at a time
        self.held_count = 0  # the requests at all workers; a hedged request counts twice
        self.leaving: list[PoolWorker] = []  # workers that are gone, while the outcome of a request there is open
        self.resting: list[PoolWorker] = []
        self.lateness = Lateness()
        self.has_weights = False  # whether the policy follows weights that differ
        self._policy = policy
        self._decisions = decisions
        self._rng = rng
        self._former: dict[str, PoolWorker] = {}  # the workers that left with a request or after a failure, by name
        self._turn = 0  # the number of requests that were sent
        self._waking_turn = NEVER  # no rest ends at an earlier turn
        self._proven_ns = 0  # when the newest request that got an answer was sent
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
            worker.is_reserved = False
            worker.death = None
        worker.says_credit = bool(wants)
        worker.is_parallel = places is not None
        worker.batch = 0 if places is None else places.batch
        worker.waits_for_batch = places is not None and places.waits
        self.workers.all[name] = worker
        self.size_max = max(self.size_max, len(self.workers.all))
        if self._policy._is_weighted:
            self.has_weights = len({each.weight for each in self.workers.all.values()} - {0}) > 1
        if worker.weight:
            self._policy.on_joined(worker)
        self._on_health_changed(worker)
        self._recall_failures(worker)
        return worker

    def _recall_failures(self, worker: PoolWorker) -> None:
        """Let a worker that has left after a failure keep its bad record. Each request may cause such a restart.

        A program without a routing id comes back under a new name. So while such a worker is missing, each new worker
        rests for a while.
        """
        former = self._former.pop(worker.name, None)
        if former is not None and former.failures_in_a_row:
            worker.errors = former.errors
            worker.failures_in_a_row = former.failures_in_a_row
            worker.errors_in_a_row = min(former.errors_in_a_row, former.failures_in_a_row)  # a death is one error
            worker.failed_ns = former.failed_ns
            worker.strikes = former.strikes
            worker.struck_ns = former.struck_ns
            worker.is_failing = former.is_failing
            if former.failures_in_a_row >= RESTS_AFTER:
                worker.ejections = former.ejections
                worker.ejected_until_ns = former.ejected_until_ns
            self._on_health_changed(worker)
            self._rest(worker, former.failed_ns)
            if worker.errors_in_a_row >= ERRORS_MAX:  # it had left before its last error was known
                self._eject(worker, former.failed_ns)
        elif former is None and any(each.failures_in_a_row for each in self._former.values()):
            self._rest(worker, 0)

    def gone(self, name: str) -> list[tuple[Request, PoolWorker]]:
        """Remove a worker, and return the requests that it holds."""
        worker = self.workers.all.pop(name, None)
        if worker is None:
            return []
        if worker.weight:
            self._policy.on_gone(worker)
        if self._rated_ns - worker.failed_ns > PROBE_NS:  # no failure has caused this restart, so it may be a repair
            worker.ejected_until_ns = 0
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

    def reserve(self, name: str, *, is_reserved: bool) -> None:
        """Hide the free places of a worker, or show them again. The worker may have left."""
        worker = self.workers.all.get(name)
        if worker is not None:
            worker.is_reserved = is_reserved
            self.workers.look(worker)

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
        if worker.rests_until_ns:  # a single request shows whether it has recovered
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
        sent_ns = self._release(request, worker, now_ns, is_answered=True)
        self._proven_ns = max(self._proven_ns, sent_ns)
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
        sent_ns = self._release(request, worker, now_ns, is_answered=True)
        self._count_failure(request, worker, sent_ns, now_ns)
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
        sent_ns = self._release(request, worker, now_ns)
        self._policy.on_error(worker, request, now_ns)
        if is_refusal:
            self._count_refusal(worker, sent_ns, now_ns)
        else:
            worker.errors += 1
            if not worker.batch or worker.failed_ns != now_ns:  # a failed batch is one error
                worker.errors_in_a_row += 1
        self._count_failure(request, worker, sent_ns, now_ns)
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
        sent_ns = self._release(request, worker, now_ns)
        worker.given_back_ns = now_ns
        self._policy.on_error(worker, request, now_ns)
        if request.has_ended and now_ns - sent_ns > worker.execution_ns:  # else its client has given up early
            self._count_failure(request, worker, sent_ns, now_ns)
        if worker.held:
            self.workers.look(worker)
        else:
            self._on_response(worker)  # a worker without requests cannot be stalled

    def _release(self, request: Request, worker: PoolWorker, now_ns: int, *, is_answered: bool = False) -> int:
        """Free the place of a request at a worker, and account for its time. Return when it was sent there."""
        is_begun = is_answered or worker.is_parallel or request.number == next(iter(worker.held))
        _, sent_ns = worker.held.pop(request.number)
        request.holders -= 1
        self.held_count -= 1
        worker.is_giving_back = False
        if is_begun:
            begun_ns = sent_ns if worker.is_parallel else max(sent_ns, worker.freed_ns)
            is_in_time = is_answered and now_ns <= request.deadline_ns
            if request.deadline_ns and (is_in_time or has_expired(request, now_ns)):
                if not (is_in_time and worker.is_failing):  # its instant refusals would pass for quick requests
                    self.lateness.count(request, begun_ns, now_ns, is_in_time=is_in_time)
                if worker.wariness or not is_in_time:
                    worker._adjust_wariness(request, begun_ns, is_in_time=is_in_time)
            worker.freed_ns = now_ns
        return sent_ns

    # --- rests
    # A worker that has failed `RESTS_AFTER` times in a row rests for two rounds of turns, so it gets less than its even
    # share. That costs nothing if the requests are bad: the rest ends as soon as all other workers are busy. Failures
    # that would be unlikely at the others make it rest for a time even then. Else it would empty the queue.
    #
    # But a burst of bad requests looks the same, so such a rest yields to a pressing request. It holds only if the
    # worker is *failing*, which takes *strikes*: failures for different keys, between which others got good requests.
    def _count_failure(self, request: Request, worker: PoolWorker, sent_ns: int, now_ns: int) -> None:
        """Count a failure, and let the worker rest. Requests that were in flight together count as one in a row."""
        worker.failure_share += FAILURE_WEIGHT * (1 - worker.failure_share)
        if sent_ns >= worker.counted_ns or not worker.failures_in_a_row:
            worker.failures_in_a_row = min(FAILURES_MAX, worker.failures_in_a_row + 1)
            worker.counted_ns = now_ns
            if self._proven_ns >= worker.struck_ns and len(worker.strikes) < STRIKES_MAX:
                worker.strikes.add(request.key if self._policy.has_keys else request.number)
                worker.struck_ns = max(now_ns, self._proven_ns + 1)
        worker.failed_ns = now_ns
        worker.sampled_ns = -1
        if worker.failures_in_a_row < RESTS_AFTER:
            return
        if not worker.is_failing and len(worker.strikes) > self._by_chance(worker, IMPLAUSIBLE):
            self._set_failing(worker, is_failing=True)
            because = f"it has answered none of its last {worker.failures_in_a_row} requests, unlike other workers"
            self._decisions.note("worker_failing", worker.name, because)
        if self.workers.all.get(worker.name) is worker:
            self._rest(worker, now_ns)

    def _set_failing(self, worker: PoolWorker, *, is_failing: bool) -> None:
        worker.is_failing = is_failing
        self.workers.health_changed()

    def _better_than(self, worker: PoolWorker) -> list[PoolWorker]:
        """Return the well workers that have far fewer failures in a row."""
        return [
            each for each in self.workers.well(self._rng) if 2 * each.failures_in_a_row + 2 < worker.failures_in_a_row
        ]

    def _by_chance(self, worker: PoolWorker, probability: float) -> int:
        """Return how many failures in a row the better workers would have with this probability."""
        better = self._better_than(worker)
        if not better:
            return NEVER
        # Each moving average has begun at 0. One more request that is half bad keeps a few answers from proving much.
        seen = FAILURE_WEIGHT + sum([1 - (1 - FAILURE_WEIGHT) ** (each.answered + each.errors) for each in better])
        share = (FAILURE_WEIGHT / 2 + sum([each.failure_share for each in better])) / seen
        return int(math.log(probability, max(share, FAILURE_WEIGHT))) if share < 1 else NEVER

    def _rest(self, worker: PoolWorker, now_ns: int) -> None:
        """Hide a worker from a policy that chooses by speed or load, until the other workers have had their turns."""
        if not self._policy._chooses_by_load:
            return
        unlikely_count = worker.failures_in_a_row - self._by_chance(worker, UNLIKELY)
        worker.rests_until_ns = 0
        rounds = worker.failures_in_a_row if worker.is_failing else RESTS_AFTER
        turns = rounds * self.workers.well_count
        if unlikely_count > 0:
            turns = max(turns, self.held_count)  # no sooner can the others answer a new request
            each_ns = max([REST_NS, *[int(each.execution_ns) for each in self._better_than(worker)]])
            worker.rests_until_ns = now_ns + min(unlikely_count * each_ns, EJECTED_NS_MAX)
        worker.rests_until_turn = self._turn + turns
        self._waking_turn = min(self._waking_turn, worker.rests_until_turn)
        if not worker.is_resting:
            worker.is_resting = True
            self.resting.append(worker)
            self.workers.look(worker)

    def _end_rests(self) -> None:
        for worker in [each for each in self.resting if each.rests_until_turn <= self._turn]:
            self._wake(worker)
        self._waking_turn = min([each.rests_until_turn for each in self.resting], default=NEVER)

    def wake_one(self, now_ns: int, *, is_pressing: bool) -> None:
        """End a rest early for a waiting request, if no available worker is idle."""
        rested = self.rested(now_ns, is_pressing=is_pressing)
        if rested and not any(each.idle_places for each in self.workers):
            self._wake(min(rested, key=lambda each: (each.is_failing, len(each.held), each.rests_until_turn)))

    def rested(self, now_ns: int, *, is_pressing: bool) -> list[PoolWorker]:
        """Return the workers with a free place whose rest may end early."""
        if is_pressing:
            over = [each for each in self.resting if each.rests_until_ns <= now_ns or not each.is_failing]
        else:  # a rest for a time goes on while another worker has a place
            over = [each for each in self.resting if each.rests_until_ns <= (0 if len(self.workers) else now_ns)]
        return [each for each in over if each.is_well and each.has_room]

    def probe(self, count: int, now_ns: int) -> None:
        """Let an idle worker that rests or is ejected try again, for each of `count` requests that were lost."""
        avoided = [each for each in self.workers.all.values() if each.is_resting or each.ejected_until_ns]
        step_ns = PROBE_NS // FAILURES_MAX
        due = [
            each for each in avoided if not each.held and now_ns - each.failed_ns >= each.failures_in_a_row * step_ns
        ]
        for worker in sorted(due, key=lambda each: each.failed_ns)[:count]:
            worker.ejected_until_ns = min(worker.ejected_until_ns, now_ns)
            self._wake(worker)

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
        worker.death = None
        worker.strikes.clear()
        worker.rests_until_ns = 0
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
            if (worker.is_failing or worker.rests_until_ns) and not self._better_than(worker):
                worker.rests_until_ns = 0
                if worker.is_failing:
                    self._set_failing(worker, is_failing=False)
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
