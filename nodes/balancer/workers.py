"""The balancer's records of requests and workers, which policies read. Pure.

Any actor or program can be a worker, so the balancer cannot rely on reports, and measures each worker itself. A
*serial* worker does one request after the other. Its latency includes the wait behind earlier requests, so the service
time of a request counts from the previous answer. A *parallel* worker does several requests at a time, and each service
time counts from the sending.

A worker is *well* if it may get requests at all, and *available* if it is well and has a free place. The number of its
places is its *credit*.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Failure
from zactor.message import Load
from zactor.units import format_duration

if TYPE_CHECKING:
    from random import Random

SECOND_NS = 1_000_000_000

LINKED = ""
"""The name of the service of linked workers, which gets each message that has no service of its own."""

MEASURED = 10
"""The number of answers after which the estimate of a worker's service time is reliable."""

SLOWEST = 5
"""The most that a sample counts for, as a multiple of the estimate: a single long request makes no worker slow."""

LAST_SHARE = 0.02
"""The weight of the newest sample in the moving average of the service time."""

DEVIATION_SHARE = 1 / 8
"""The weight of the newest sample in the mean deviation. Only `least_ns` reads it, for users' policies."""

WARINESS_STEP = 1 / 8
WARINESS_MAX = 7 / 8
WARINESS_FALL = WARINESS_STEP / 16
"""A request that is late after it has waited raises a worker's wariness by a step, and a timely answer lowers it."""

FAST_NS = 500_000
"""A serial worker with a shorter service time is *fast*. A pick and a measurement for each of its requests would be
most of the balancer's work."""

RESTS_AFTER = 2
"""The number of failures in a row from which a worker rests. A single refusal is ordinary."""

FRESH_SHARE = 1 / 5
"""A request is *fresh* until it has waited for this share of its timeout."""

SCANNED_MAX = 32
"""The most workers that are compared for a request. In a larger pool, the best of a random sample is about as good."""

NAMED_MAX = 5
"""The most workers that an error names."""

BUCKETS = 32
"""The length of a histogram of latencies. Each bucket covers twice the time of the previous bucket."""


class Request(msgspec.Struct, eq=False):
    """The balancer's record of a client's request, from its arrival to its end.

    `Policy.pick` gets this object, which has these attributes:

    - `deadline_ns` is the time at which the client gives up, or 0 for never.
    - `key` is a 64-bit hash of the message's first field. To get it, set `has_keys = True` in your policy class.
    - `is_patient` is true if the request may stay in the queue even when the balancer is overloaded.
    - `is_task` is true if the request comes from `client.map`. Such a request waits behind all others, and is not
      dropped under overload. If it fails, the client retries it, and the balancer does not.
    - `is_job` is true if the request is a background job, whose sender does not wait for the result.
    - `is_declined` is true if your method `pick` has chosen no worker for the request, although all workers were idle.
    - `is_late` is true if the workers keep missing deadlines, and this request would probably miss its own on every
      available worker. The request has then waited until a worker was idle.
    - `tried` names the workers that have failed to handle the request, and `error` is the error to report.
    - `holders` is the number of workers that have the request now. `worker` is the last worker that it was sent to.
    - `deaths` is the number of workers that have died while they had this idempotent request.
    - `asker`, `message`, `service`, `picked`, `is_demoted`, `lost_at` and `unpaid_death` are internal.
    """

    number: int
    arrived_ns: int
    deadline_ns: int = 0
    size: int = 0
    priority: int = 0
    key: int = 0
    is_idempotent: bool = False
    is_patient: bool = False
    tried: tuple[str, ...] = ()
    worker: PoolWorker | None = None
    holders: int = 0
    has_ended: bool = False
    asker: Any = None
    message: Any = None
    is_task: bool = False
    is_stream: bool = False
    error: Failure | None = None
    service: Any = None
    is_job: bool = False
    is_declined: bool = False
    is_late: bool = False
    picked: PoolWorker | None = None
    is_demoted: bool = False
    deaths: int = 0
    lost_at: tuple[str, ...] = ()  # the names in `tried` that may get the request again, since they were only lost
    unpaid_death: WorkerDeath | None = None  # the death after which the budget has not paid for a retry yet


class WorkerDeath:
    """The idempotent requests that were lost together with a worker. See `budget.py`."""

    def __init__(self, lost: list[Request]) -> None:
        self.lost = lost  # those of all queues that have this worker
        self.paid: list[Request] = []  # those whose retries the budget has paid, and has not refunded


class PoolWorker:
    """The balancer's record of a worker: its requests in flight, its speed and its health.

    A balancing policy may store its own data about the worker in the attribute `cost`, which is None at first. The
    policy may also read these attributes:

    - `name` is the worker's name, and `weight` is its value in the balancer's setting `weights`.
    - `held` is a dict of the unanswered requests, oldest first. It maps a request's id to `(request, sent_ns)`.
    - `credit` is the maximum number of unanswered requests that the worker may have.
    - `says_credit` tells you who has set `credit`: true means the worker or a setting, and false means the policy.
    - `execution_ns` estimates how long the worker needs for one successful request. The estimate is reliable once
      `is_measured` is true.
    - `answered` counts the worker's answers, and `refusals` counts how many of those answers were refusals.
    - `errors` counts the requests that ended with an error instead of an answer.
    - `rate` is the number of answers in the last second.
    - `latencies` is a histogram of the response times. Each bucket is twice as wide as the previous bucket.
    - `failures_in_a_row` counts the errors, refusals and timeouts since the last successful request.
    - `is_failing` is true if this worker fails far more often than the other workers.
    - `busy_ns` is the time that the worker spends on one message, as reported by the worker itself.
    - `others` is the number of messages in the worker's mailbox that did not come from this balancer.
    - `is_parallel` is true if the worker handles its requests concurrently, or in batches of `batch` requests.
    - `waits_for_batch` is true if the worker waits for more requests before it starts a batch that is not full.
    - `left` counts the worker's leftover threads, which are still running although their requests have ended. For each
      such thread, the worker gets one request fewer at a time.
    - `is_stuck` is true if there are so many leftover threads that the worker cannot get any request.
    """

    __slots__ = (
        "answered",
        "answered_ns",
        "batch",
        "busy_ns",
        "cost",
        "counted_ns",
        "credit",
        "death",
        "deviation_ns",
        "ejected_until_ns",
        "ejections",
        "errors",
        "errors_in_a_row",
        "execution_ns",
        "failed_ns",
        "failure_share",
        "failures_in_a_row",
        "freed_ns",
        "given_back_ns",
        "held",
        "host",
        "is_draining",
        "is_failing",
        "is_giving_back",
        "is_parallel",
        "is_reserved",
        "is_resting",
        "is_stalled",
        "is_stuck",
        "latencies",
        "left",
        "load",
        "name",
        "others",
        "place",
        "rate",
        "rated",
        "refusals",
        "rests_until_ns",
        "rests_until_turn",
        "sampled_ns",
        "says_credit",
        "since",
        "strikes",
        "struck_ns",
        "trip_ns",
        "waits_for_batch",
        "wariness",
        "weight",
    )

    def __init__(self, name: str, weight: float, credit: int, host: Any = None) -> None:
        self.name = name
        self.weight = weight
        self.host = host  # the actor's record: a `LinkedWorker` or an `ExternalWorker`
        self.cost: Any = None
        self.place = -1  # the index in the list of available workers; -1: the worker is not available
        # Capacity
        self.held: dict[int, tuple[Request, int]] = {}
        self.credit = credit
        self.says_credit = False
        self.since = 0  # the value of `answered` when the slow start began
        self.is_parallel = False
        self.batch = 0
        self.waits_for_batch = False
        self.left = 0
        self.is_reserved = False  # the worker is kept for a single request: see `isolation.py`
        self.is_giving_back = False  # the worker was asked for stolen requests, and has not responded
        self.given_back_ns = 0  # when the worker last returned or dropped a request
        # Speed
        self.answered = 0
        self.answered_ns = 0  # the time of the last answer
        self.sampled_ns = -1  # the same time, if most further answers at that time need no measurement
        self.execution_ns = 0.0
        self.deviation_ns = 0.0  # the mean deviation of the service time
        self.wariness = 0.0  # the safety margin as a share of a request's timeout; only users' policies need it
        self.trip_ns = 0  # the round trip of a linked worker when it joined
        self.freed_ns = 0  # when the last request that the worker had begun has left it
        self.latencies = [0] * BUCKETS
        self.rate = 0.0
        self.rated = 0  # the value of `answered` when `rate` was measured
        self.load: Load | None = None  # the last load report
        self.busy_ns = 0.0
        self.others = 0
        # Health
        self.errors = 0
        self.errors_in_a_row = 0
        self.refusals = 0
        self.death: WorkerDeath | None = None  # set if the worker was lost since it has joined or answered
        self.failed_ns = 0  # the time of the last failure
        self.failure_share = 0.0  # the moving average of the share of requests that fail
        self.failures_in_a_row = 0
        self.counted_ns = 0  # when `failures_in_a_row` last grew
        self.strikes: set[int] = set()  # the keys or numbers of those failures between which other workers answered
        self.struck_ns = 0  # the time of the last strike
        self.is_failing = False
        self.is_resting = False  # the worker is not available until the pool has sent `rests_until_turn` requests
        self.rests_until_turn = 0
        self.rests_until_ns = 0  # from this time on, the rest may end early
        self.ejections = 0  # how often the length of the next ejection is doubled
        self.ejected_until_ns = 0  # 0: the worker is not ejected
        self.is_draining = False
        self.is_stalled = False
        self.is_stuck = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert max(self.refusals, self.since, self.rated) <= self.answered, "`answered` has all answers and refusals"
        assert sum(self.latencies) == self.answered, "each answer has one latency"
        assert not self.is_failing or self.failures_in_a_row >= RESTS_AFTER, "a failing worker has failed repeatedly"
        assert not self.failures_in_a_row or self.sampled_ns < 0, "the first answer after a failure is measured"
        assert self.is_parallel or not self.batch, "only a parallel worker takes batches"
        assert all(number == request.number for number, (request, _) in self.held.items()), "`held` goes by number"

    @property
    def is_measured(self) -> bool:
        """Whether the worker has answered often enough for `execution_ns` to be reliable."""
        return self.answered - self.refusals >= MEASURED

    @property
    def is_well(self) -> bool:
        """Whether the worker is healthy enough to get requests.

        A worker that handles one request at a time also counts as unhealthy while its current request is taking far
        longer than usual.
        """
        if self.ejected_until_ns or self.is_draining or self.is_stuck or not self.weight:
            return False
        return self.is_parallel or not self.is_stalled

    @property
    def free(self) -> int:
        """How many more requests the worker may be given now.

        The result is the worker's capacity minus its unanswered requests. Normally, the capacity is the attribute
        `credit`.

        The exception is a new or just recovered worker that handles one request at a time. Its capacity begins at 1,
        and grows by 1 with each answer until it reaches `credit` (slow start).

        A worker that is kept for a request which may kill it has no capacity for other requests.
        """
        if self.is_reserved:
            return 0
        if self.is_parallel:
            return self.credit - self.left - len(self.held)
        started = 1 + self.answered - self.since
        return (self.credit if self.credit < started else started) - len(self.held)

    @property
    def has_room(self) -> bool:
        """Whether the worker has a free slot for a request."""
        return self.free > 0

    @property
    def idle_places(self) -> int:
        """How many more requests the worker could start immediately, without queueing them."""
        if self.is_parallel and not self.batch:
            return self.free
        return 0 if self.held else self.batch or 1

    def is_idle_since(self, since_ns: int) -> bool:
        """Return whether the worker has been idle the whole time since `since_ns`."""
        return not self.held and max(self.answered_ns, self.failed_ns, self.given_back_ns) < since_ns

    def begun_ns(self) -> int:
        """Estimate the time at which the worker began its oldest request. Return 0 if the worker is idle."""
        for _, sent_ns in self.held.values():
            return max(sent_ns, self.answered_ns)
        return 0

    def expected_ns(self, now_ns: int) -> float:
        """Estimate how long the worker would take to finish its unanswered requests and one new request.

        The attribute `execution_ns` is the worker's usual time for one request. The estimate is the sum of:

        - `execution_ns` for each request that has not started, including the new one.
        - For the running request, `execution_ns` or the time that it has run so far, whichever is longer.

        So the estimate for a slow worker grows even before the worker answers.
        """
        begun_ns = self.begun_ns()
        if not begun_ns:
            return self.execution_ns
        return max(self.execution_ns, now_ns - begun_ns) + self.execution_ns * len(self.held)

    def least_ns(self, request: Request, now_ns: int) -> float:
        """Estimate the shortest time in which the worker could answer `request`, including the wait in its queue.

        Normally, `request` is assumed to take as long as the worker's usual request. It is assumed to take no time if
        its timeout is shorter than that usual time, since the client then probably knows that the request is quick.
        """
        is_quick = request.deadline_ns - request.arrived_ns < self.execution_ns
        own_count = 0 if is_quick else 1
        ahead_count = 0 if self.is_parallel else len(self.held)
        spent_ns = min(self.execution_ns, now_ns - self.begun_ns()) if ahead_count else 0
        count = ahead_count + own_count
        return count * self.execution_ns - 2 * self.deviation_ns * math.sqrt(count) - spent_ns

    def time_for_ns(self, request: Request, now_ns: int) -> float:
        """Return the time that is left until a request's deadline.

        If the worker has recently missed deadlines, a safety margin is subtracted.
        """
        timeout_ns = request.deadline_ns - request.arrived_ns
        is_outdated = not self.held and now_ns - self.freed_ns > timeout_ns  # else a policy might avoid it for good
        return request.deadline_ns - now_ns - (0 if is_outdated else self.wariness * timeout_ns)

    def is_late_for(self, request: Request, now_ns: int) -> bool:
        """Return whether the worker would very probably miss the deadline of a request that is sent now."""
        # With widely spread service times `least_ns` is near 0, so the wariness also counts a share of the mean.
        ahead_ns = 0 if self.is_parallel else self.execution_ns * len(self.held)
        return max(self.least_ns(request, now_ns), self.wariness * ahead_ns) > self.time_for_ns(request, now_ns)

    def _adjust_wariness(self, request: Request, begun_ns: int, *, is_in_time: bool) -> None:
        """Count the end of a request that the worker began at `begun_ns`. Call this before `freed_ns` changes."""
        timeout_ns = request.deadline_ns - request.arrived_ns
        if is_in_time:
            was_idle = begun_ns - self.freed_ns > timeout_ns
            self.wariness = 0.0 if was_idle else max(0.0, self.wariness - WARINESS_FALL)
        elif begun_ns - request.arrived_ns > timeout_ns // 10:
            self.wariness = min(WARINESS_MAX, self.wariness + WARINESS_STEP)

    def observe(self, sent_ns: int, now_ns: int) -> None:
        """Record that the worker has answered a request that was sent at `sent_ns`.

        This updates the statistics of the worker's speed: the attributes `execution_ns` and `latencies`.
        """
        self.latencies[bucket(now_ns - sent_ns)] += 1
        begun_ns = sent_ns if self.is_parallel else max(sent_ns, self.answered_ns, self.failed_ns)
        sample: float = now_ns - begun_ns
        self.answered += 1
        self.answered_ns = now_ns
        sample_count = self.answered - self.refusals
        if sample_count > MEASURED:
            # A fast worker answers many requests at once, and the first sample has the time of all. Without the floor
            # of `FAST_NS` its estimate would fall to 0 and stay there, and no other worker would be worth a request.
            sample = min(sample, SLOWEST * max(self.execution_ns, FAST_NS))
        difference = sample - self.execution_ns
        self.deviation_ns += max(1 / sample_count, DEVIATION_SHARE) * (abs(difference) - self.deviation_ns)
        self.execution_ns += max(1 / sample_count, LAST_SHARE) * difference

    def count_refusal(self, sent_ns: int, now_ns: int) -> None:
        """Record that the worker has refused a request that was sent at `sent_ns`.

        A refusal counts as an answer, so the attributes `refusals` and `answered` both grow by 1. The worker's
        estimated time per request (`execution_ns`) does not change.
        """
        self.latencies[bucket(now_ns - sent_ns)] += 1
        self.answered += 1
        self.answered_ns = now_ns
        self.refusals += 1

    def count(self, span_ns: int) -> None:
        """Update `rate`, the worker's answers per second. `span_ns` is the time since the previous call."""
        self.rate = (self.answered - self.rated) * 1e9 / span_ns
        self.rated = self.answered

    def report(self, load: Load) -> None:
        """Read the load report that came with an answer of the worker.

        This updates `busy_ns` (the worker's time per message) and `others` (the number of messages from other senders
        that wait at the worker).
        """
        before = self.load
        self.load = load
        self.others = max(0, load.waiting - len(self.held))
        if before is not None and load.handled > before.handled:
            sample = (load.busy_ns - before.busy_ns) / (load.handled - before.handled)
            self.busy_ns += LAST_SHARE * (sample - self.busy_ns) if self.busy_ns else sample


class Workers:
    """The workers that serve one queue of the balancer. `Policy.pick` gets this object.

    Use it like a list of the available workers, in no particular order. A worker is available if it is healthy and has
    room for another request. Some built-in policies (those that choose by speed or load) also leave out a worker that
    has failed recently.

    The object also has these attributes:

    - `all` is a dict of all workers by name, whether they are available or not.
    - `waiting` is the number of requests in the queue, including the request that was passed to `pick`.
    - `has_parallel` says whether any healthy worker handles several requests at once.
    """

    def __init__(self) -> None:
        self.all: dict[str, PoolWorker] = {}
        self.waiting = 0
        self.has_parallel = False
        self.failing: list[PoolWorker] = []  # the well workers that are failing
        self._available: list[PoolWorker] = []
        self._well: list[PoolWorker] = []

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        well = [each for each in self.all.values() if each.is_well]
        usable = {each for each in well if not each.is_resting}
        assert self._well == well, "the list of well workers follows each change of health"
        assert self.failing == [each for each in well if each.is_failing], "`failing` lists the failing workers"
        assert usable.issuperset(self._available), "an available worker is well, and does not rest"
        assert all(each.place == index for index, each in enumerate(self._available)), "a worker knows its index"
        # A user's policy may change the credit of any worker, so the rule speaks only of fixed credits.
        fixed = [each for each in usable if each.says_credit]
        assert all(each.has_room == (each.place >= 0) for each in fixed), "a worker is available while it has a place"

    def __iter__(self) -> Iterator[PoolWorker]:
        return iter(self._available)

    def __len__(self) -> int:
        return len(self._available)

    def __getitem__(self, place: int) -> PoolWorker:
        return self._available[place]

    def some(self, rng: Random) -> Sequence[PoolWorker]:
        """Return the available workers, or a random sample if there are more than 32."""
        return self._available if len(self._available) <= SCANNED_MAX else rng.sample(self._available, SCANNED_MAX)

    def well(self, rng: Random) -> Sequence[PoolWorker]:
        """Return the healthy workers, including those without a free slot.

        If there are more than 32, return a random sample.
        """
        return self._well if len(self._well) <= SCANNED_MAX else rng.sample(self._well, SCANNED_MAX)

    @property
    def well_count(self) -> int:
        """The number of workers that are healthy enough to get requests, with or without a free slot."""
        return len(self._well)

    def first_in_time(self, request: Request, now_ns: int) -> PoolWorker | None:
        """Return an available worker that has a chance to meet the deadline of `request`, or None if there is none."""
        return next((each for each in self._available if not each.is_late_for(request, now_ns)), None)

    def weighted(self) -> list[str]:
        """Return the names of the workers whose weight is not 0."""
        return [name for name, worker in self.all.items() if worker.weight]

    def why_all_unused(self) -> str:
        """Return an error message if all workers have been taken out of service.

        A worker is out of service if an operator has drained it, or if its weight is 0. The result is "" if some worker
        is still in service, or if there are no workers.
        """
        if self._well or not all(each.is_draining or not each.weight for each in self.all.values()):
            return ""
        named = list(self.all.values())[:NAMED_MAX]
        reasons = [f"{each.name} is drained" if each.weight else f"{each.name} has the weight 0" for each in named]
        return f"no worker may get requests: {', '.join(reasons)}" if reasons else ""

    def look(self, worker: PoolWorker) -> None:
        """Add `worker` to the available workers or remove it from them, according to its current state.

        The balancer calls this method after the worker's state has changed; a policy should not. It takes constant
        time.
        """
        is_usable = worker.free > 0 and worker.is_well and not worker.is_resting
        is_available = is_usable and self.all.get(worker.name) is worker
        if is_available == (worker.place >= 0):
            return
        if is_available:
            worker.place = len(self._available)
            self._available.append(worker)
            return
        last = self._available.pop()
        if last is not worker:
            self._available[worker.place] = last
            last.place = worker.place
        worker.place = -1

    def health_changed(self) -> None:
        """Rebuild the list of healthy workers. The balancer calls this."""
        self._well = [each for each in self.all.values() if each.is_well]
        self.failing = [each for each in self._well if each.is_failing]
        self.has_parallel = any(each.is_parallel for each in self._well)


def bucket(took_ns: int) -> int:
    """Return the index of a latency in a histogram. Bucket `n` has the latencies under about 2 ** n µs."""
    number = (took_ns >> 10).bit_length()
    return number if number < BUCKETS else BUCKETS - 1


def percentile(latencies: Sequence[int], share: float) -> float:
    """Return the milliseconds within which `share` of the answers in a histogram came; 0 for an empty histogram."""
    left = share * sum(latencies)
    for number, count in enumerate(latencies):
        left -= count
        if count and left <= 0:
            return float(2**number) * 1.024e-3
    return 0.0


def latency_text(latencies: Sequence[int], share: float) -> str:
    """Format a percentile of a histogram with three digits and a unit; `-` for an empty histogram."""
    latency_ms = float(f"{percentile(latencies, share):.3g}")
    return format_duration(round(latency_ms * 1e6)) if latency_ms else "-"


def state_text(state: str) -> str:
    """Return the state of a worker as tables show it: `ok` where messages and JSON have `well`."""
    return "ok" if state == "well" else state
