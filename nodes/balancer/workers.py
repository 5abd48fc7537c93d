"""The balancer's record of its workers: the requests that they hold, and how long they take.

Pure. A serial worker does one request after the other. So the time between two of its answers is how long the second
request took, if the worker had it by then; the worker need not report it. A parallel worker does several at a time, and
each takes the time from its sending to its answer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Failure
from zactor.message import Load
from zactor.units import format_duration

if TYPE_CHECKING:
    from random import Random

MEASURED = 10
"""The number of answers after which the balancer relies on its estimate of how long a worker takes."""

SLOWEST = 5
"""The most that a sample counts for, as a multiple of the estimate: one long request does not make a worker slow."""

LAST_SHARE = 0.02
"""The weight of the last sample in the estimate, once there are many."""

FAST_NS = 500_000
"""A serial worker that takes less time for a request is fast: to choose it and to measure it for each request would
cost the balancer more than all the rest."""

SCANNED_MAX = 32
"""The number of workers that are compared for one request. Of more, a random sample is compared, whose best one is
about as good."""

NAMED_MAX = 5
"""The number of workers that an error names."""

BUCKETS = 32
"""The length of a histogram of latencies. Each bucket is for twice the time of the one before."""


def bucket(took_ns: int) -> int:
    """Return the bucket of a latency: bucket `n` has those under 2 ** n µs, about."""
    number = (took_ns >> 10).bit_length()
    return number if number < BUCKETS else BUCKETS - 1


def percentile(latencies: Sequence[int], share: float) -> float:
    """Return the milliseconds within which that share of the answers came, by a histogram; 0: there are none."""
    left = share * sum(latencies)
    for number, count in enumerate(latencies):
        left -= count
        if count and left <= 0:
            return float(2**number) * 1.024e-3
    return 0.0


def latency_text(latencies: Sequence[int], share: float) -> str:
    """Return a percentile for people, to three digits and with its unit; `-` when there are no answers."""
    latency_ms = float(f"{percentile(latencies, share):.3g}")
    return format_duration(round(latency_ms * 1e6)) if latency_ms else "-"


def state_text(state: str) -> str:
    """Return the state of a worker for people: `ok` where messages and JSON have `well`."""
    return "ok" if state == "well" else state


class Request(msgspec.Struct, eq=False):
    """A client's request. `deadline_ns`: when the client gives up; 0: never. `key`: 64 bits of a hash.

    `is_patient`: it is never dropped for waiting too long. `is_task`: it comes from `map`, so it is patient, goes after
    all other requests, and its client retries it. `tried`: workers that have failed at it, the last one with `error`.
    `worker`: the one that got it last; `holders`: how many workers have it now. `asker`, `message` and `service`
    belong to the actor. `is_job`: this balancer has accepted it, and its sender does not wait. `is_declined`: a
    user's policy has picked no worker for it while all were idle.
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


class PoolWorker:
    """One worker. `held`: requests that it has not answered, the oldest first, each with the time when it was sent.

    `credit`: how many it may hold; with `says_credit` the worker chose that itself. `latencies`: a histogram of its
    answers, by `bucket`; `rate`: how many there were in the last second. Two values come from its own reports:
    `busy_ns` is the time that a message costs it, and `others` counts messages of other senders that wait there. `cost`
    belongs to the policy, `host` to the actor.

    `is_parallel`: it works on all that it holds at once, or in batches of `batch`; with `waits_for_batch` it delays a
    batch that is not full. `left`: places that threads of ended requests keep; with `is_stuck` they keep all.

    A policy may also read `name` and `weight`, the counts `answered` and `errors`, and `execution_ns`. That is the
    estimated time of one request, and is reliable if `is_measured`. `cost` is None at first.
    """

    __slots__ = (
        "answered",
        "answered_ns",
        "batch",
        "busy_ns",
        "cost",
        "credit",
        "ejected_until_ns",
        "ejections",
        "errors",
        "errors_in_a_row",
        "execution_ns",
        "failed_ns",
        "held",
        "host",
        "is_draining",
        "is_giving_back",
        "is_parallel",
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
        "sampled_ns",
        "says_credit",
        "since",
        "waits_for_batch",
        "weight",
    )

    def __init__(self, name: str, weight: float, credit: int, host: Any = None) -> None:
        self.name = name
        self.weight = weight
        self.credit = credit
        self.says_credit = self.is_parallel = self.waits_for_batch = False
        self.batch = 0
        self.left = 0
        self.is_stuck = False
        self.host = host
        self.latencies = [0] * BUCKETS
        self.load: Load | None = None
        self.busy_ns = self.rate = 0.0
        self.others = self.rated = 0
        self.held: dict[int, tuple[Request, int]] = {}
        self.execution_ns = 0.0
        self.answered = self.answered_ns = self.errors = self.failed_ns = 0
        self.sampled_ns = -1
        """The time of its last answer, if most further answers at that time need no measurement."""
        self.since = 0
        """The value of `answered` when the worker joined, last."""
        self.errors_in_a_row = self.ejections = self.ejected_until_ns = 0
        self.is_draining = self.is_giving_back = self.is_stalled = False
        self.place = -1  # in the list of those that may be picked
        self.cost: Any = None

    @property
    def is_measured(self) -> bool:
        """Whether the balancer knows how long the worker takes."""
        return self.answered >= MEASURED

    @property
    def is_well(self) -> bool:
        """Whether the worker is sent any requests at all. One long request does not hold up a parallel worker."""
        if self.ejected_until_ns or self.is_draining or self.is_stuck or not self.weight:
            return False
        return self.is_parallel or not self.is_stalled

    @property
    def free(self) -> int:
        """The number of further requests that it may hold.

        A new serial worker gets one, and one more for each answer, as in TCP's slow start.
        """
        limit = self.credit - self.left if self.is_parallel else min(self.credit, 1 + self.answered - self.since)
        return limit - len(self.held)

    @property
    def has_room(self) -> bool:
        """Whether the worker may hold one more request."""
        return self.free > 0

    def begun_ns(self) -> int:
        """Return when the worker began its current request, as far as one can tell; 0 when it has none."""
        for _, sent_ns in self.held.values():
            return max(sent_ns, self.answered_ns)
        return 0

    def expected_ns(self, now_ns: int) -> float:
        """Estimate how long the worker would take to finish one more request, after all that it holds.

        A request that takes longer than usual is expected to take as long again.
        """
        begun_ns = self.begun_ns()
        if not begun_ns:
            return self.execution_ns
        return max(self.execution_ns, now_ns - begun_ns) + self.execution_ns * len(self.held)

    def observe(self, sent_ns: int, now_ns: int) -> None:
        """Update the estimate of how long the worker takes, from an answer."""
        self.latencies[bucket(now_ns - sent_ns)] += 1
        sample: float = now_ns - (sent_ns if self.is_parallel else max(sent_ns, self.answered_ns))
        self.answered += 1
        self.answered_ns = now_ns
        if self.answered > MEASURED:
            # A fast worker answers many requests at once, and the first sample has the time of all. Without a floor
            # its estimate would fall to nothing and stay there, and no other worker would be worth a request.
            sample = min(sample, SLOWEST * max(self.execution_ns, FAST_NS))
        self.execution_ns += max(1 / self.answered, LAST_SHARE) * (sample - self.execution_ns)

    def count(self, span_ns: int) -> None:
        """Measure the rate of answers since the last call, which was `span_ns` ago."""
        self.rate = (self.answered - self.rated) * 1e9 / span_ns
        self.rated = self.answered

    def report(self, load: Load) -> None:
        """Note the worker's own report of its load."""
        before, self.load = self.load, load
        self.others = max(0, load.waiting - len(self.held))
        if before is not None and load.handled > before.handled:
            sample = (load.busy_ns - before.busy_ns) / (load.handled - before.handled)
            self.busy_ns += LAST_SHARE * (sample - self.busy_ns) if self.busy_ns else sample


class Workers:
    """All workers by name. Iterate over it for those that may be picked now: it keeps a list of them, in any order."""

    def __init__(self) -> None:
        self.all: dict[str, PoolWorker] = {}
        self.waiting = 0
        """The number of requests to be sent, the current one included."""
        self.has_parallel = False
        """Whether a worker that is well is parallel."""
        self._open: list[PoolWorker] = []
        self._well: list[PoolWorker] = []

    def __iter__(self) -> Iterator[PoolWorker]:
        return iter(self._open)

    def __len__(self) -> int:
        return len(self._open)

    def __getitem__(self, place: int) -> PoolWorker:
        return self._open[place]

    def look(self, worker: PoolWorker) -> None:
        """Update the list of workers that may be picked, after a worker has changed."""
        is_open = worker.free > 0 and worker.is_well and self.all.get(worker.name) is worker
        if is_open == (worker.place >= 0):
            return
        if is_open:
            worker.place = len(self._open)
            self._open.append(worker)
            return
        last = self._open.pop()
        if last is not worker:
            self._open[worker.place] = last
            last.place = worker.place
        worker.place = -1

    def some(self, rng: Random) -> Sequence[PoolWorker]:
        """Workers that may be picked; of many, a random sample."""
        return self._open if len(self._open) <= SCANNED_MAX else rng.sample(self._open, SCANNED_MAX)

    def health_changed(self) -> None:
        """Update the list of workers that are well."""
        self._well = [each for each in self.all.values() if each.is_well]
        self.has_parallel = any(each.is_parallel for each in self._well)

    def well(self, rng: Random) -> Sequence[PoolWorker]:
        """Workers that are well, with or without a free place; of many, a random sample."""
        return self._well if len(self._well) <= SCANNED_MAX else rng.sample(self._well, SCANNED_MAX)

    def weighted(self) -> list[str]:
        """Return the names of the workers whose weight is not 0."""
        return [name for name, worker in self.all.items() if worker.weight]

    def why_all_unused(self) -> str:
        """Name the workers if each one is drained or has the weight 0. Else, and without workers, return ""."""
        if self._well or not all(each.is_draining or not each.weight for each in self.all.values()):
            return ""
        named = list(self.all.values())[:NAMED_MAX]
        reasons = [f"{each.name} is drained" if each.weight else f"{each.name} has the weight 0" for each in named]
        return f"no worker may get requests: {', '.join(reasons)}" if reasons else ""

    @property
    def well_count(self) -> int:
        """The number of workers that are well."""
        return len(self._well)
