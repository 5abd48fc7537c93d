"""Drawn workloads in virtual time, for the balancer's core and for a plain queue with the same limits.

    python -m tests.nodes.balancer.drawn 200            # so many workloads of each kind
    python -m tests.nodes.balancer.drawn 50 slow ring   # only this kind, under this policy

Both get the same calls and the same workers. A call counts if its answer, or its correct refusal, comes in time.
"""

from __future__ import annotations

import sys
from bisect import insort
from collections import Counter
from heapq import heappop, heappush
from itertools import count
from operator import truediv
from random import Random
from statistics import fmean
from typing import NamedTuple

from nodes.balancer.core import RETRIES_MAX, RETRY_SHARE, TICK_NS, Balancer, BalancerReady, BalancerSettings, Places
from nodes.balancer.isolation import DEATHS_MAX
from nodes.balancer.policies import BY_NAME
from nodes.balancer.workers import PoolWorker, Request
from zactor.errors import ActorFailed, Overloaded, WorkerLost

MS_NS = 1_000_000
START_NS = 1_000 * MS_NS
CALLS = 600
RESTART_NS = 200 * MS_NS
PATIENCE_NS = 3_600_000 * MS_NS  # a job may wait for the end of an ejection, which is no event
TRAITS = ("steady", "bursts", "mixed", "deadlines", "priorities", "refusals", "slow", "broken", "restarting", "storm")
KINDS = (*TRAITS, "killers")
FAULTS = {"slow": ("slow",), "broken": ("error", "refusal", "silence"), "restarting": ("restart",)}


class Call(NamedTuple):
    at_ns: int
    work_ns: float
    timeout_ns: int
    priority: int = 0
    is_bad: bool = False  # each worker refuses it
    tries: int = 1
    is_killer: bool = False  # each worker dies of it


class Fault(NamedTuple):
    way: str
    from_ns: float = 0
    until_ns: float = float("inf")
    factor: float = 1.0


class Drawn(NamedTuple):
    calls: list[Call]
    workers: int
    faults: dict[str, Fault]
    places: int = 1
    settings: BalancerSettings = BalancerSettings()
    is_idempotent: bool = False
    is_blocking: bool = False  # a handler runs on after its deadline, and its worker gives nothing back meanwhile
    about: str = ""
    are_jobs: bool = False  # the calls have no deadline, and are never shed


def draw(kind: str, seed: int, calls_count: int = CALLS) -> Drawn:
    """Draw a workload that has the trait `kind`, and each other trait now and then."""
    if kind == "killers":
        return _with_killers(draw(Random(seed).choice(TRAITS), seed, calls_count), Random(f"{kind} {seed}"))
    rng = Random(f"{kind} {seed}")
    traits = [each for each in TRAITS if each == kind or (kind != "steady" and rng.random() < 0.12)]
    workers, places = rng.choice((2, 2, 3, 4, 8)), rng.choice((1, 1, 1, 3))
    mean_ns = rng.choice((10, 30, 100, 400)) * MS_NS
    load = rng.choice((0.3, 0.6, 0.8, 0.95, 1.3, 2))
    quick = rng.choice((0.3, 0.6, 0.9))
    shapes = {
        "even": lambda: rng.uniform(0.9, 1.1),
        "wide": lambda: rng.uniform(0.2, 1.8),
        "exponential": lambda: rng.expovariate(1),
        "lognormal": lambda: rng.lognormvariate(-1, 2**0.5),
        f"{quick} quick": lambda: 0.02 if rng.random() < quick else 1 / (1 - quick),
    }
    shape = rng.choice(list(shapes)[3:] if "mixed" in traits else list(shapes)[:3])
    timeouts = rng.sample((2, 3, 5, 20), rng.randint(1, 2)) if "deadlines" in traits else [rng.choice((5, 12, 50))]
    bad_share = rng.choice((0.1, 0.4, 0.8)) if "refusals" in traits else 0
    gap_ns = mean_ns * (1 - bad_share) / (load * workers * places)
    calls, at_ns, burst = [], START_NS, 0
    for _ in range(calls_count):
        if not burst and {"bursts", "storm"} & set(traits) and rng.random() < 0.01:
            burst = rng.randint(10, 60)
        burst = max(0, burst - 1)
        at_ns += 1 + int(rng.expovariate(1) * gap_ns * (0.01 if burst else 1))
        is_bad = rng.random() < bad_share
        work_ns = mean_ns * (0.01 if is_bad else shapes[shape]())
        priority = rng.choice((0, 0, 0, 1, 2)) if "priorities" in traits else 0
        calls.append(
            Call(at_ns, work_ns, rng.choice(timeouts) * mean_ns, priority, is_bad, 3 if "storm" in traits else 1)
        )
    rng.seed(f"{kind} {seed} again")  # so a longer run has the same faults and settings
    faults = {}
    for trait in [each for each in traits if each in FAULTS]:
        for number in rng.sample(range(1, workers), rng.randint(1, workers // 2)):
            from_ns = START_NS + rng.choice((0, 0.2)) * (at_ns - START_NS)
            until_ns = from_ns + rng.choice((0.1, 0.4, 99)) * (at_ns - START_NS)
            faults[f"w{number}"] = Fault(rng.choice(FAULTS[trait]), from_ns, until_ns, rng.choice((3, 10, 40)))
    queue, target_ms = rng.choice((10, 10_000, 10_000)), rng.choice((100, 500, 500, 30_000))
    settings = BalancerSettings(queue, target_ns=target_ms * MS_NS, interval_ns=rng.choice((300, 1000)) * MS_NS)
    is_blocking = places == 1 and rng.random() < 0.3
    about = f"{traits}, {workers}x{places}, {shape} {mean_ns // MS_NS} ms, {load=}, {timeouts=}, {queue=}, {target_ms=}"
    about += f", {bad_share=}, {is_blocking=}, {[each.way for each in faults.values()]}"
    return Drawn(calls, workers, faults, places, settings, rng.random() < 0.5, is_blocking, about)


def _with_killers(drawn: Drawn, rng: Random) -> Drawn:
    """Make all calls idempotent, and a few of them kill their worker. Some workloads have jobs, which can wait."""
    share = rng.choice((0.003, 0.01, 0.03))
    are_jobs = rng.random() < 0.5 and not drawn.faults
    calls = [each._replace(is_killer=rng.random() < share) for each in drawn.calls]
    about = f"{drawn.about}, killers={share}, {are_jobs=}"
    return drawn._replace(calls=calls, is_idempotent=True, are_jobs=are_jobs, about=about)


class PlainQueue:
    """By priority and then by age, to the free worker that has waited longest. It has the interface of `Balancer`."""

    def __init__(self, settings):
        self.settings = settings
        self.waiting, self.workers, self.ended = [], {}, []
        self.budget, self.empty_ns = RETRIES_MAX, 0
        self.names = set()

    def join(self, name, host, places):
        self.workers[name] = PoolWorker(name, 1, places.total if places else 1, host)
        self.names.add(name)

    def gone(self, name):
        del self.workers[name]

    def admit(self, request, now_ns):
        if len(self.waiting) >= self.settings.count_max:
            raise Overloaded("full")
        if not self.waiting:
            self.empty_ns = now_ns
        self.budget = min(RETRIES_MAX, self.budget + RETRY_SHARE)
        self._queue(request)

    def _queue(self, request):
        insort(self.waiting, request, key=lambda each: (-each.priority, each.number))

    def ready(self, now_ns):
        if now_ns - self.empty_ns > self.settings.interval_ns:
            since_ns = now_ns - self.settings.target_ns
            for request in [each for each in self.waiting if each.arrived_ns < since_ns and not each.tried]:
                if not request.is_patient:
                    self._end(request)
        sent = []
        while self.waiting and (pair := next(self._pairs(), None)):
            request, request.worker = pair
            self.waiting.remove(request)
            request.worker.held[request.number] = request, now_ns
            sent.append(request)
        ended, self.ended = self.ended, []
        return BalancerReady(sent, ended)

    def _pairs(self):
        free = [each for each in self.workers.values() if len(each.held) < each.credit]
        free.sort(key=lambda each: (len(each.held), each.answered_ns))
        return ((request, each) for each in free for request in self.waiting if each.name not in request.tried)

    def _end(self, request):
        self.withdraw(request)
        self.ended.append((request, Overloaded("lost")))

    def withdraw(self, request):
        if request in self.waiting:
            self.waiting.remove(request)
        was_open, request.has_ended = not request.has_ended, True
        return was_open

    def given_back(self, request, worker, now_ns):
        del worker.held[request.number]
        worker.answered_ns = now_ns
        if not request.has_ended:
            self._queue(request)

    def answered(self, request, worker, now_ns):
        request.has_ended = True
        self.given_back(request, worker, now_ns)
        return True

    refused = answered

    def failed(self, request, worker, now_ns, error, is_begun):
        if isinstance(error, WorkerLost):  # as many attempts as the balancer gives, but among other requests
            request.tried += ("a dead worker",)
            request.deaths += 1
            has_attempt = request.deaths < max(DEATHS_MAX, len(self.names))
        else:
            request.tried += (worker.name,)
            has_attempt = self.workers.keys() - request.tried
        if request.is_idempotent and self.budget >= 1 and has_attempt:
            self.budget -= 1
        else:
            self._end(request)
        self.given_back(request, worker, now_ns)


class Server:
    """A worker as it is, whatever the balancer thinks."""

    def __init__(self, name):
        self.name = name
        self.asks = {}  # the balancer's record of this worker, for each request whose outcome the balancer awaits
        self.mailbox, self.running, self.wanted = [], [], []
        self.is_up = True
        self.idle_losses_ns = []  # when waiting requests were lost, since the worker last got a request


class Run:
    """One workload under a policy, or with None in the plain queue."""

    def __init__(self, drawn, policy="late_binding", weights=None):
        self.drawn = drawn
        self.now_ns = START_NS
        self.core = PlainQueue(drawn.settings)
        if policy:
            self.core = Balancer(BY_NAME[policy](), drawn.settings, Random(1), START_NS)
        self.servers = [Server(f"w{number}") for number in range(drawn.workers)]
        self.answered = []  # the calls that were answered in time
        self.got, self.noted = Counter(), Counter()
        self.deaths = 0
        self.failed = []  # the calls that ended without an answer after a worker had failed at them
        self.idle_ns = 0  # the longest time for which a worker got nothing, while requests were lost
        self._weights = weights or {}
        self._open, self._events, self._numbers = set(), [], count(1)
        for server in self.servers:
            self._join(server)
        for call in drawn.calls:
            self._at(call.at_ns, self._call, call)
        tick_ns = max(
            TICK_NS, min(5 * TICK_NS, int(fmean(each.work_ns for each in drawn.calls)))
        )  # fewer for slow calls
        while self._events:
            if self._open and self._events[0][0] > self.now_ns + tick_ns:
                self.now_ns += tick_ns
            else:
                self.now_ns, _, action, values = heappop(self._events)
                if action(*values) is False:
                    continue
            self._decide()
            if self._open and not self._events and self.now_ns < drawn.calls[-1].at_ns + PATIENCE_NS:
                self._at(self.now_ns + tick_ns, lambda: None)
        assert not self._open, "each request ends"

    def _at(self, at_ns, action, *values):
        heappush(self._events, (int(at_ns), next(self._numbers), action, values))

    def _join(self, server):
        server.is_up = True
        weight = {"weight": self._weights[server.name]} if self._weights else {}
        self.core.join(
            server.name, host=server, places=Places(self.drawn.places) if self.drawn.places > 1 else None, **weight
        )

    def _call(self, call):
        number = next(self._numbers)
        request = Request(number, self.now_ns, self.now_ns + call.timeout_ns, 1, call.priority, message=call)
        request.key = number * 0x9E3779B97F4A7C15 % 2**64
        request.is_idempotent = self.drawn.is_idempotent
        if self.drawn.are_jobs:
            request.deadline_ns = 0
            request.is_job = request.is_patient = True
        self._open.add(request)
        try:
            self.core.admit(request, self.now_ns)
        except Overloaded:
            self._end(request, is_lost=True)
            return
        if request.deadline_ns:
            self._at(request.deadline_ns, self._expire, request)

    def _end(self, request, *, is_answered=False, is_lost=False):
        self._open.remove(request)  # raises if the request ends twice
        call = request.message
        if request.tried and not is_answered:
            self.failed.append(call)
        if is_answered:
            self.answered.append(call)
        elif call.tries > 1:
            self._at(max(self.now_ns, request.deadline_ns), self._call, call._replace(tries=call.tries - 1))
        for server in self.servers if is_lost and not request.tried else ():
            if server.is_up and not server.asks:
                server.idle_losses_ns.append(self.now_ns)
                if len(server.idle_losses_ns) > len(self.servers):  # each loss pays for the probe of one worker
                    self.idle_ns = max(self.idle_ns, self.now_ns - server.idle_losses_ns[len(self.servers)])

    def _decide(self):
        ready = self.core.ready(self.now_ns)
        for request in ready.sent:
            server = request.worker.host
            server.asks[request] = request.worker
            server.mailbox.append(request)
            server.idle_losses_ns.clear()
            self.got[server.name] += 1
            self._begin(server)
        for request, _ in ready.ended:
            self._end(request, is_lost=True)
        for request, worker in ready.wanted_back:
            if self.drawn.is_blocking:
                worker.host.wanted.append(request)
            else:
                self._at(self.now_ns + 100_000, self._give_back, worker.host, request)
        for note in ready.noted:
            self.noted[note.event, note.worker] += 1

    def _expire(self, request):
        holders = [each for each in self.servers if request in each.asks]
        if request.has_ended and not holders:
            return False
        if self.core.withdraw(request):
            self._end(request, is_lost=not any(request in each.running for each in holders))
        for server in holders:
            self._give_back(server, request)
        return True

    def _give_back(self, server, request, *, goes_on=True):
        if request not in server.asks or not (request.has_ended or request in server.mailbox):
            return
        if request in server.mailbox:
            server.mailbox.remove(request)
        elif not self.drawn.is_blocking:
            server.running.remove(request)
        self.core.given_back(request, server.asks.pop(request), self.now_ns)
        if goes_on:
            self._begin(server)

    def _begin(self, server):
        while server.mailbox and len(server.running) < self.drawn.places:
            request = server.mailbox.pop(0)
            server.running.append(request)
            fault = self.drawn.faults.get(server.name)
            way = fault.way if fault and fault.from_ns <= self.now_ns < fault.until_ns else ""
            work_ns = request.message.work_ns * (fault.factor if way == "slow" else 1)
            if way not in ("", "slow"):
                work_ns = 2 * request.message.timeout_ns if way == "silence" else MS_NS / 2
            self._at(self.now_ns + work_ns, self._done, server, request, way)

    def _done(self, server, request, way):
        if request not in server.running:
            return
        if request.message.is_killer:
            self._die(server)
            return
        server.running.remove(request)
        worker = server.asks.pop(request, None)
        if worker is not None and way in ("error", "restart"):
            self.core.failed(request, worker, self.now_ns, ActorFailed("broken"), is_begun=True)
        elif worker is not None:
            report = self.core.refused if way == "refusal" or request.message.is_bad else self.core.answered
            if report(request, worker, self.now_ns):
                self._end(request, is_answered=way != "refusal")
        if way == "restart" and server.is_up:
            server.is_up = False
            server.wanted += server.mailbox
            self.core.gone(server.name)
            self._at(self.now_ns + self.drawn.faults[server.name].factor * MS_NS, self._join, server)
        while server.wanted:
            self._give_back(server, server.wanted.pop(), goes_on=False)
        self._begin(server)

    def _die(self, server):
        """End a worker's process with all that it holds. Nobody knows which of these requests it has begun."""
        asks = server.asks
        server.asks, server.mailbox, server.running, server.wanted = {}, [], [], []
        self.deaths += 1
        if server.is_up:
            server.is_up = False
            self.core.gone(server.name)
            self._at(self.now_ns + RESTART_NS, self._join, server)
        for request, worker in asks.items():
            if request.has_ended:
                self.core.given_back(request, worker, self.now_ns)
            else:
                self.core.failed(request, worker, self.now_ns, WorkerLost("killed"), is_begun=True)


def counts_of(workload, policy):
    return len(Run(workload, policy).answered), len(Run(workload, None).answered)


def compare(kind, seeds, policy="late_binding"):
    """Return the ratio of the balancer's answers to the plain queue's for all seeds together, and for each seed.

    In a short run, it matters much which worker happens to get the few longest calls. So a workload under 90 % is run
    again with eight times as many calls. The third result has the first ratios of those workloads.
    """
    counts = {seed: counts_of(draw(kind, seed), policy) for seed in seeds}
    ratios = {seed: truediv(*pair) for seed, pair in counts.items()}
    doubtful = {seed: ratio for seed, ratio in ratios.items() if ratio < 0.9}
    ratios |= {seed: truediv(*counts_of(draw(kind, seed, 8 * CALLS), policy)) for seed in doubtful}
    return truediv(*map(sum, zip(*counts.values(), strict=True))), ratios, doubtful


def main(seeds_count="200", *words):
    """Print the ratios of each kind, and each workload under 90 %. Return whether a first run has missed a bar."""
    has_missed = False
    for kind in [each for each in words if each in KINDS] or KINDS:
        total, ratios, doubtful = compare(kind, range(int(seeds_count)), *[each for each in words if each not in KINDS])
        firsts = (ratios | doubtful).values()
        sys.stdout.write(f"{kind}: {total:.3f}, from {min(firsts):.3f} to {max(firsts):.3f}\n")
        for seed, first in doubtful.items():
            sys.stdout.write(f"  seed {seed}: {first:.3f}, longer {ratios[seed]:.3f}: {draw(kind, seed).about}\n")
        has_missed = has_missed or total < 0.98 or bool(doubtful)
    return has_missed


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
