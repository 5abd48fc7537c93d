"""Policies of the balancer compared where everything is known: workers, requests and ways in virtual time.

    python -m tests.bench.balancer.queueing                        # all cells, which takes minutes
    python -m tests.bench.balancer.queueing mixed heavy 0.85       # those with these words
    python -m tests.bench.balancer.queueing blind                  # nobody tells policies how fast workers are

It runs the balancer that ships. A worker does one request after the other, which takes 10 ms on average on a fast one.
Requests come at random; `load` is their share of what all workers can do. All policies are given the same requests.
"""

from __future__ import annotations

import math
import random
import sys
from collections import deque
from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from itertools import product
from typing import Any, NamedTuple

from nodes.balancer.core import Balancer, BalancerSettings
from nodes.balancer.policies import BY_NAME
from nodes.balancer.workers import PoolWorker, Request
from zactor.errors import ActorFailed
from zactor.message import Load

MS_NS = 1_000_000
MEAN_NS = 10 * MS_NS
FOREVER_NS = 1 << 62


class Cell(NamedTuple):
    """What is tried. `workers`: `alike`, `slow` (two take five times as long), `mixed` (one of the others stops for a
    second now and then, and one fails at once for a third of the time). `takes`: how the times of requests spread."""

    workers: str
    takes: str
    load: float
    servers: int = 10
    slow: float = 5.0
    hop_ns: int = 100_000

    def __str__(self) -> str:
        more = f" {self.servers} workers, {self.slow:g} times" if (self.servers, self.slow) != (10, 5.0) else ""
        return f"{self.workers} {self.takes} {self.load:g}{more} hop {self.hop_ns / MS_NS:g} ms"


class Found(NamedTuple):
    """Milliseconds from request to answer, and which part ended without one."""

    p50: float
    p99: float
    p999: float
    lost: float


def _draw(takes: str, rng: random.Random) -> Callable[[], float]:
    """Nanoseconds that a request takes."""
    if takes == "constant":
        return lambda: MEAN_NS
    if takes == "exponential":
        return lambda: rng.expovariate(1 / MEAN_NS)
    if takes == "lognormal":
        return lambda: rng.lognormvariate(math.log(MEAN_NS) - 0.5, 1.0)
    assert takes == "heavy", takes
    # A Pareto distribution with exponent 1.5, up to 300 times the mean.
    low, high = 0.347 * MEAN_NS, 300 * MEAN_NS
    share = 1 - (low / high) ** 1.5
    return lambda: float(low / (1 - rng.random() * share) ** (1 / 1.5))


class _Server:
    """A worker as it is, whatever the balancer thinks."""

    def __init__(self, name: str, factor: float) -> None:
        self.name = name
        self.factor = factor  # how much longer it takes
        self.worker = PoolWorker(name, 1.0, 1)
        self.queue: deque[Request] = deque()
        self.is_busy = False
        self.stops: Iterator[int] = iter(())
        self.next_stop_ns = FOREVER_NS
        self.fails = (FOREVER_NS, FOREVER_NS)


class Trial:
    """One policy in one cell. `is_blind`: the balancer is not told the weights of the workers."""

    def __init__(self, cell: Cell, policy: str, requests: int, seed: int, *, is_blind: bool = False) -> None:
        self._rng = random.Random(seed)
        self._takes = _draw(cell.takes, random.Random(seed + 1))
        self._cell = cell
        self._now_ns = 0
        self._events: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._order = 0
        self._left = self._requests = requests
        self._servers = {server.name: server for server in self._make_servers()}
        rate = cell.load * sum(1 / each.factor for each in self._servers.values()) / MEAN_NS
        self._every_ns = 1 / rate
        self._plan(requests / rate)
        settings = BalancerSettings(count_max=1 << 30, size_max=1 << 60, target_ns=FOREVER_NS)
        self._balancer = Balancer(BY_NAME[policy](), settings, random.Random(seed + 2), 0)
        for server in self._servers.values():
            server.worker = self._balancer.join(server.name, 1.0 if is_blind else 1 / server.factor, host=server)
        self._works: dict[int, float] = {}
        self._took_ns: list[int] = []
        self._lost = 0

    def _make_servers(self) -> list[_Server]:
        slow = self._cell.servers // 5 if self._cell.workers != "alike" else 0
        return [
            _Server(f"w{each}", self._cell.slow if each >= self._cell.servers - slow else 1.0)
            for each in range(self._cell.servers)
        ]

    def _plan(self, span_ns: float) -> None:
        if self._cell.workers == "mixed":
            stops, fails = self._servers["w1"], self._servers["w2"]
            stops.stops = iter(range(3000 * MS_NS, int(2 * span_ns), 10_000 * MS_NS))
            stops.next_stop_ns = next(stops.stops, FOREVER_NS)
            fails.fails = int(0.3 * span_ns), int(0.6 * span_ns)

    # --- time
    def _at(self, when_ns: float, what: Callable[..., None], *values: Any) -> None:
        self._order += 1
        heappush(self._events, (int(when_ns), self._order, what, values))

    def run(self) -> Found:
        """All requests, and what became of them."""
        self._at(0, self._arrive)
        self._at(0, self._tick)
        while self._events and len(self._took_ns) + self._lost < self._requests:
            self._now_ns, _, what, values = heappop(self._events)
            what(*values)
        took = sorted(self._took_ns[self._requests // 20 :])
        p50, p99, p999 = (took[int(len(took) * part)] / MS_NS for part in (0.5, 0.99, 0.999))
        return Found(p50, p99, p999, self._lost / self._requests)

    def _arrive(self) -> None:
        number = self._left
        self._works[number] = self._takes()
        self._balancer.admit(
            Request(number, self._now_ns, is_idempotent=True, key=self._rng.getrandbits(64)), self._now_ns
        )
        self._left -= 1
        if self._left:
            self._at(self._now_ns + self._rng.expovariate(1 / self._every_ns), self._arrive)
        self._act()

    def _tick(self) -> None:
        self._act()
        self._at(self._now_ns + 20 * MS_NS, self._tick)

    # --- the balancer
    def _act(self) -> None:
        ready = self._balancer.ready(self._now_ns)
        for request in ready.sent:
            assert request.worker is not None, "it was sent"
            self._at(self._now_ns + self._cell.hop_ns, self._take, request.worker.host, request)
        for request, worker in ready.wanted_back:
            self._at(self._now_ns + self._cell.hop_ns, self._give_back, worker.host, request)
        self._lost += len(ready.ended)

    def _answered(self, request: Request, worker: PoolWorker, waiting: int, is_right: bool) -> None:
        worker.report(Load(waiting, 0, 0))
        if not is_right:
            self._balancer.failed(request, worker, self._now_ns, ActorFailed("it fails"), is_begun=True)
        elif self._balancer.answered(request, worker, self._now_ns):
            self._took_ns.append(self._now_ns - request.arrived_ns)
        self._act()

    def _returned(self, request: Request, worker: PoolWorker) -> None:
        self._balancer.given_back(request, worker, self._now_ns)
        self._act()

    # --- workers
    def _take(self, server: _Server, request: Request) -> None:
        server.queue.append(request)
        if not server.is_busy:
            self._begin(server)

    def _begin(self, server: _Server) -> None:
        request = server.queue.popleft()
        server.is_busy = True
        begun_ns = self._now_ns
        is_right = not server.fails[0] <= begun_ns < server.fails[1]
        done_ns = begun_ns + (self._works[request.number] * server.factor if is_right else MS_NS / 2)
        while server.next_stop_ns < done_ns:
            done_ns += max(0, server.next_stop_ns + 1000 * MS_NS - max(begun_ns, server.next_stop_ns))
            server.next_stop_ns = next(server.stops, FOREVER_NS)
        self._at(done_ns, self._done, server, request, is_right)

    def _done(self, server: _Server, request: Request, is_right: bool) -> None:
        server.is_busy = False
        waiting = len(server.queue)
        self._at(self._now_ns + self._cell.hop_ns, self._answered, request, server.worker, waiting, is_right)
        if server.queue:
            self._begin(server)

    def _give_back(self, server: _Server, request: Request) -> None:
        if request in server.queue:
            server.queue.remove(request)
            self._at(self._now_ns + self._cell.hop_ns, self._returned, request, server.worker)


CELLS = tuple(
    Cell(workers, takes, load)
    for workers, takes, load in product(
        ("alike", "slow", "mixed"), ("exponential", "lognormal", "heavy"), (0.7, 0.85, 0.95)
    )
)


def main(words: list[str]) -> None:
    """Print a line for each policy in each cell."""
    policies = [word for word in words if word in BY_NAME] or list(BY_NAME)
    is_blind = "blind" in words
    words = [word for word in words if word not in BY_NAME and word != "blind"]
    for cell in CELLS:
        if all(word in str(cell).split() for word in words):
            sys.stdout.write(f"{cell}\n")
            for policy in policies:
                found = Trial(cell, policy, 40_000, 1, is_blind=is_blind).run()
                times = "  ".join(f"{each:8.1f}" for each in found[:3])
                sys.stdout.write(f"  {policy:22}{times} ms  {found.lost:.2%} lost\n")
                sys.stdout.flush()


if __name__ == "__main__":
    main(sys.argv[1:])
