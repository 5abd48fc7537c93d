"""The clients of a balancer in simulations: single requests, bursts for batches, and cancelled requests."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable
from typing import Any

from zactor.errors import Failure, Overloaded, Refused
from zactor.judges.workload import Workload
from zactor.message import Ref

from .demo_worker import BATCH, Hold, Job, Lookup, Order, Picture, Score
from .messages import DeadlineExceeded, Drain, NoService

CERTAIN = (Overloaded, DeadlineExceeded, NoService)
"""Failures that prove that no worker has done the request."""

HOLD_S = 3_600.0
"""The timeout of a request that is cancelled. No run is so long, so only the cancellation ends the request."""

BURST_COUNT = 45
PICTURE_BYTES = 2 << 20
"""A burst has 90 MiB, in more requests than the workers hold. So requests still wait when the reader falls behind."""

PAUSES_S = (0.0, 4.0, 8.0)
"""Times for which the reader of a burst takes no large answer. Faults then meet a reader that is behind."""


class BalancerWorkload(Workload):
    """A simulated client of a balancer. Each request begins up to `rest_ms` after the previous request has ended.

    With `parallel` the client also asks concurrent and batch handlers, and cancels some requests. With `bursts` the
    client also sends jobs, and the first client asks once for a burst of large answers. The first client is also an
    operator, who drains and undrains the workers in `drains`, even absent workers.
    """

    target: Ref[Job | Order]
    rest_ms: int = 20
    parallel: bool = False
    bursts: bool = False
    drains: tuple[str, ...] = ()

    _count = 0

    async def run(self) -> None:
        """Make one request after the other, of random classes."""
        steps = (self._job, self._order, self._lookups, self._scores, self._hold, self._tasks)
        burst_ns = self.now_ns() + self.rng.randrange(10**10) if self.bursts and not self.number else 0
        while True:
            if 0 < burst_ns <= self.now_ns():
                burst_ns = 0
                await self._pictures()
            if self.bursts and self.rng.random() < 0.1:
                await self._tell_jobs()
            if self.drains and not self.number and self.rng.random() < 0.3:
                await self._drain()
            await self.rng.choice(steps if self.parallel else steps[:2])()
            await self.sleep(self.rng.randrange(self.rest_ms) / 1000)

    def _next(self) -> int:
        """Return a request number that no other client uses."""
        self._count += 1
        return self._count << 16 | self.number

    def _begin(self, message: Job | Order | Lookup | Score) -> tuple[int, Awaitable[Any]]:
        operation = self.invoke(type(message).__name__.lower(), message.number)
        target: Ref[Any] = self.target  # only some settings send a `Lookup` or a `Score`, so the link demands neither
        return operation, self.ask(target, message, self.rng.choice((0.2, 5.0)))

    async def _end(self, operation: int, ask: Awaitable[Any], expected: int | None = None) -> None:
        """Await a request, and record its outcome. Report a bad answer unless it is the number `expected`, if given."""
        try:
            answer = await ask
        except CERTAIN as error:
            self.failed(operation, error)
            return
        except Refused as refusal:
            answer = int(str(refusal))
        except Failure as error:
            self.unknown(operation, error)
            return
        if expected is not None and answer != expected:
            self.bad_answer(f"the answer to {expected} was {answer}")
        self.answered(operation, answer)

    async def _job(self) -> None:
        await self._end(*self._begin(Job(number=self._next())))

    async def _order(self) -> None:
        await self._end(*self._begin(Order(number=self._next())))

    async def _burst(self, messages: list[Lookup] | list[Score]) -> None:
        for message, begun in [(message, self._begin(message)) for message in messages]:
            await self._end(*begun, message.number)

    async def _lookups(self) -> None:
        await self._burst([Lookup(number=self._next()) for _ in range(self.rng.randint(1, 3))])

    async def _scores(self) -> None:
        count = self.rng.randint(1, BATCH + 1)
        await self._burst([Score(number=self._next() * self.rng.choice((1, 1, -1))) for _ in range(count)])

    async def _drain(self) -> None:
        """Drain a worker, or less often undrain it. The events are for `balancer.slips_are_harmless`."""
        worker = self.rng.choice(self.drains)
        is_draining = self.rng.random() < 0.7
        drain: Any = Drain(worker=worker, is_draining=is_draining)
        self.log.info("drain_asked", worker=worker)
        try:
            await self.ask(self.target, drain, 1.0)
        except Failure as error:
            self.log.info("drain_refused", worker=worker, because=str(error))
            return
        if is_draining:
            self.log.info("drain_confirmed", worker=worker)

    async def _tell_jobs(self) -> None:
        """Send a few orders without waiting for their answers."""
        for _ in range(self.rng.randint(1, 4)):
            with contextlib.suppress(Failure):
                await self.send(self.target, Order(number=self._next()), 0.2)

    async def _pictures(self) -> None:
        """Ask for a burst of large answers, pause before reading them, and check their sizes."""
        # The burst counts as a job: a function with its own name would have to succeed again after the faults.
        operation = self.invoke("job", BURST_COUNT)
        picture: Any = Picture(size_bytes=PICTURE_BYTES)
        asks = [self.ask(self.target, picture, 12.0) for _ in range(BURST_COUNT)]
        await self._pause_reading(self.rng.choice(PAUSES_S))
        sizes = []
        while asks:
            try:
                sizes.append(len(await asks.pop(0)))
            except Failure as error:
                failure = error
        if set(sizes) - {PICTURE_BYTES}:
            self.bad_answer(f"pictures of {PICTURE_BYTES} bytes came with {sorted(set(sizes))}")
        if len(sizes) < BURST_COUNT:
            self.unknown(operation, failure)
            return
        self.log.info("burst_read")
        self.answered(operation)

    async def _pause_reading(self, seconds: float) -> None:
        """Leave large answers at their senders, as a gateway with slow callers does."""
        backlogs = self._cell.kernel.backlogs
        backlogs.pause(True)
        try:
            await self.sleep(seconds)
        finally:
            backlogs.pause(False)

    async def _hold(self) -> None:
        """Send a `Hold`, and cancel it after a random time: in flight, in a queue, or in its handler."""
        target: Ref[Any] = self.target
        ask = self.ask(target, Hold(number=self._next()), HOLD_S)
        self.then(ask, lambda _answer, _error: None)
        await self.sleep(self.rng.choice((0.0, 0.01, 0.1, 0.6)) * self.rng.random())
        self.cancel(ask)

    async def _tasks(self) -> None:
        """Run a short `map`, whose tasks wait and are never shed."""
        tasks = [Lookup(number=self._next()) for _ in range(3)]
        operation = self.invoke("map", tasks[0].number)
        try:
            answers = [answer async for answer in self.map(self.target, tasks, window=2, timeout_s=5.0)]
        except Failure as error:
            self.unknown(operation, error)
            return
        if answers != [task.number for task in tasks]:
            self.bad_answer(f"the answers to {tasks} were {answers}")
        self.answered(operation)
