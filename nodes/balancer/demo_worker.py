"""A worker for demonstrations and trials. Its service time, errors and stalls are settings."""

from __future__ import annotations

from zactor.actor import Actor, on
from zactor.errors import Refused
from zactor.message import Message
from zactor.supervision import Supervision
from zactor.units import Duration

MS_NS = 1_000_000
LATELY = 1_000
"""The number of begun orders that a worker remembers, for the invariant `OrdersBeginOnce`."""

# The limits of the parallel handlers are small, so that trials reach them.
CONCURRENCY = 2  # for `Lookup` and `Hold`
BATCH = 3  # for `Score`
PICTURES = 4  # the batch for `Picture`

HOLD_STEP_S = 0.5
"""The time of one step of a `Hold`."""


class Job(Message[str], idempotent=True):
    """A request that may be done twice. The answer is the worker's name. `number` identifies the request."""

    number: int


class Order(Message[str]):
    """A request that must not be done twice."""

    number: int


class Lookup(Message[int], idempotent=True):
    """A request of which a worker does several at a time. The answer is its `number`."""

    number: int


class Hold(Message[int], idempotent=True):
    """A request that never ends by itself: its caller has to cancel it. It shares the places of `Lookup`."""

    number: int


class Score(Message[int]):
    """A request that is done in batches, and never twice. The answer is its `number`; a negative number is refused."""

    number: int


class Picture(Message[bytes], idempotent=True):
    """A request with an answer of `size_bytes`. Pictures are made in batches, and take no time."""

    size_bytes: int


class Burnt(Exception):
    """The error that a worker raises during `fails_for`. Supervision lets the worker resume."""


class Broken(Exception):
    """The error after which a worker is restarted."""


class DemoWorker(Actor):
    """A worker with faults. Each request takes a random time, `takes` on average.

    Every `stalls_every` the worker stalls for `stalls_for`. Every `fails_every` the worker fails each request at once,
    for `fails_for`. One in `breaks_one_in` jobs and orders causes a restart. A start takes up to `starts_in`. The
    value 0 switches a fault off.
    """

    supervision = Supervision(directives=((Burnt, "resume"),))

    takes: Duration = 10 * MS_NS
    stalls_every: Duration = 0
    stalls_for: Duration = 1_000 * MS_NS
    fails_every: Duration = 0
    fails_for: Duration = 1_000 * MS_NS
    breaks_one_in: int = 0
    starts_in: Duration = 0

    async def on_start(self) -> None:
        """Begin at a random point of the cycle of faults, so that workers do not fail and stall together."""
        self._begun_ns = self.now_ns() - self.rng.randrange(1 + max(self.stalls_every, self.fails_every))
        self.begun: list[int] = []  # the numbers of the last orders and scores
        self.begun_count = 0
        self.holds: dict[int, int] = {}  # the steps of each running `Hold`, by its serial number
        self._held = 0  # the last serial number
        if self.starts_in:
            await self.sleep(self.rng.randrange(self.starts_in) / 1e9)

    @on
    async def work(self, message: Job | Order) -> str:
        """Take the service time, and answer with the worker's name. Raises `Burnt` or `Broken`."""
        if isinstance(message, Order):
            self._begin(message.number)
        if self.breaks_one_in and not self.rng.randrange(self.breaks_one_in):
            raise Broken("simulated fault: this worker needs a restart")
        await self._take_time()
        return self.ref.name

    @on(concurrency=CONCURRENCY)
    async def lookup(self, message: Lookup | Hold) -> int:
        """Answer a `Lookup`, or go on with a `Hold` until it is cancelled. Raises `Burnt`."""
        await self._take_time()
        if isinstance(message, Hold):
            await self._hold()
        return message.number

    @on(batch=BATCH)
    async def score(self, messages: list[Score]) -> list[int | Refused]:
        """Do a batch in the time of one request. Raises `Burnt`."""
        for message in messages:
            self._begin(message.number)
        if len(messages) == BATCH:
            self.log.info("batch_full")
        await self._take_time()
        return [each.number if each.number >= 0 else Refused(str(each.number)) for each in messages]

    @on(batch=PICTURES)
    def picture(self, messages: list[Picture]) -> list[bytes]:
        """Answer a batch at once, so that its answers are a burst."""
        return [bytes(each.size_bytes) for each in messages]

    def _begin(self, number: int) -> None:
        self.begun_count += 1
        self.begun.append(number)
        del self.begun[:-LATELY]

    async def _take_time(self) -> None:
        since_ns = self.now_ns() - self._begun_ns
        if self.fails_every and since_ns % self.fails_every >= self.fails_every - self.fails_for:
            raise Burnt("simulated fault: this worker is temporarily failing")
        if self.stalls_every and since_ns % self.stalls_every >= self.stalls_every - self.stalls_for:
            await self.sleep((self.stalls_every - since_ns % self.stalls_every) / 1e9)
        await self.sleep(self.rng.expovariate(1e9 / self.takes))

    async def _hold(self) -> None:
        """Sleep until cancelled. Count steps and not time, since a paused process could not have ended the handler."""
        self._held += 1
        number = self._held
        self.holds[number] = 0
        try:
            while True:
                await self.sleep(HOLD_STEP_S)
                self.holds[number] += 1
        finally:
            del self.holds[number]
