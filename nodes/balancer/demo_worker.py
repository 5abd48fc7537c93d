"""A worker for trials, whose latency, errors and stalls are settings: it shows how a balancer reacts to them."""

from __future__ import annotations

from zactor.actor import Actor, on
from zactor.message import Message
from zactor.supervision import Supervision
from zactor.units import Duration

MS_NS = 1_000_000
LATELY = 1_000
"""The number of orders that a worker remembers."""


class Job(Message[str], idempotent=True):
    """A request that may be done twice. The answer is the worker's name. `number` tells it from others."""

    number: int


class Order(Message[str]):
    """A request that must not be done twice."""

    number: int


class Burnt(Exception):
    """The error of a worker that fails now and then, and goes on."""


class DemoWorker(Actor):
    """Does one message after the other. Each takes a random time, `takes` on average.

    Every `stalls_every` it stops for `stalls_for`. Every `fails_every` it fails at once at each message, for
    `fails_for`. 0: never.
    """

    supervision = Supervision(directives=((Burnt, "resume"),))

    takes: Duration = 10 * MS_NS
    stalls_every: Duration = 0
    stalls_for: Duration = 1_000 * MS_NS
    fails_every: Duration = 0
    fails_for: Duration = 1_000 * MS_NS

    def on_start(self) -> None:
        """Begin without orders, and at a random point of the cycle: so workers do not fail and stall together."""
        self._begun_ns = self.now_ns() - self.rng.randrange(1 + max(self.stalls_every, self.fails_every))
        self.begun: list[int] = []
        self.begun_count = 0

    @on
    async def work(self, message: Job | Order) -> str:
        """Do the request. Raises `Burnt`."""
        if isinstance(message, Order):
            self.begun_count += 1
            self.begun.append(message.number)
            del self.begun[:-LATELY]
        since_ns = self.now_ns() - self._begun_ns
        if self.fails_every and since_ns % self.fails_every >= self.fails_every - self.fails_for:
            raise Burnt("not now")
        if self.stalls_every and since_ns % self.stalls_every >= self.stalls_every - self.stalls_for:
            await self.sleep((self.stalls_every - since_ns % self.stalls_every) / 1e9)
        await self.sleep(self.rng.expovariate(1e9 / self.takes))
        return self.ref.name


# Names of 0.1.0.
Worker = DemoWorker
