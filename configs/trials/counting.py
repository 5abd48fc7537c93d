"""Actors that stream numbers, and readers that check them, for `streams-trial.yaml`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Literal

from zactor import Actor, Failure, Message, Ref, Refused, Stream, Workload, on

LARGE = bytes(70_000)
"""An item with this is too large for the lane of answers, so later items can overtake it."""

READ_NS = 1_500_000_000
"""The time after which each reader leaves."""

FLOODS, FLOOD_BYTES = 26, 3 << 20
"""A burst: so many streams at once, each with an item of this size. Their reader falls behind at 16 MiB."""

PAUSES_S = (0.0, 2.0, 2.5)
"""Times for which the reader of a burst takes no item."""

AGE_MAX = 8
"""Seconds after which a handler has surely outlived its reader: that has left, or was found silent, long before."""


class Number(Message[None]):
    """An item. `run` is another one for each handler that has begun."""

    index: int
    run: int
    filler: bytes = b""


class Count(Stream[Number]):
    """Count from 0, and then end in the given way. The items at `large` have a filler."""

    count: int
    pause_ms: int = 0
    large: tuple[int, ...] = ()
    end: Literal["return", "refuse", "hang"] = "return"


class CountAgain(Count, idempotent=True):
    """The same, which a balancer may give to another worker."""


class Flood(Stream[Number]):
    """Yield a large item at once, and then a small one."""


class Second(Message[None]):
    """A second has passed for an actor."""


class Counted(Refused):
    """The failure that a reader has ordered."""


class Aging(Actor):
    """Knows for how many seconds each of its handlers has run. Seconds in which its process stood do not count."""

    def on_start(self) -> None:
        self.ages: dict[int, int] = {}
        self.every(1, Second())

    @on
    def second(self, message: Second) -> None:  # noqa: ARG002 - it has no fields
        self.ages = {run: age + 1 for run, age in self.ages.items()}

    def begin(self) -> int:
        run = self.rng.getrandbits(48)
        self.ages[run] = 0
        return run


def indices(count: int) -> Iterator[int]:
    """Stands for the generator of a library."""
    yield from range(count)


class Counter(Aging):
    @on(concurrency=2)
    async def count(self, message: Count | CountAgain) -> AsyncIterator[Number]:
        run = self.begin()
        try:
            if message.pause_ms:
                async for index in self.iterate(indices, message.count):
                    await self.sleep(message.pause_ms / 1000)
                    yield Number(index=index, run=run, filler=LARGE * (index in message.large))
            else:
                for index in range(message.count):
                    yield Number(index=index, run=run, filler=LARGE * (index in message.large))
            if message.end == "refuse":
                raise Counted("as ordered")
            if message.end == "hang":
                await self.sleep(3600)
        finally:
            del self.ages[run]

    @on(interleave=True)
    async def flood(self, message: Flood) -> AsyncIterator[Number]:  # noqa: ARG002 - it has no fields
        run = self.begin()
        try:
            yield Number(index=0, run=run, filler=bytes(FLOOD_BYTES))
            yield Number(index=1, run=run)
        finally:
            del self.ages[run]


class Repeater(Aging):
    """Reads a stream, and yields its items."""

    source: Ref[Count]

    @on(interleave=True)
    async def count(self, message: Count | CountAgain) -> AsyncIterator[Number]:
        run = self.begin()
        try:
            async for number in self.stream(self.source, message, timeout_s=2):
                yield number
        except Counted:
            raise
        except Failure as failure:
            raise Refused(str(failure)) from None
        finally:
            del self.ages[run]


def no_handler_outlives_its_reader(actors: Mapping[str, Actor]) -> str | None:
    for name, actor in actors.items():
        if isinstance(actor, Aging) and max(actor.ages.values(), default=0) > AGE_MAX:
            return f"a handler of {name} has run for more than {AGE_MAX} s, and its reader has left"
    return None


no_handler_outlives_its_reader.is_local = True  # type: ignore[attr-defined]


def no_handler_is_left(actors: Mapping[str, Actor]) -> str | None:
    busy = [name for name, actor in actors.items() if isinstance(actor, Aging) and actor.ages]
    return f"handlers of {', '.join(busy)} still run" if busy else None


class Reader(Workload):
    """Reads one stream after the other: from a worker, through the balancer, or through both and a repeater."""

    worker: Ref[Count | Flood]
    pool: Ref[Count | Flood]
    repeater: Ref[Count]

    async def run(self) -> None:
        burst_ns = 0 if self.number else self.now_ns() + self.rng.randrange(15 * 10**9)
        while True:
            if 0 < burst_ns <= self.now_ns():
                burst_ns = 0
                await self._read_burst(self.rng.choice(("worker", "pool")))
            function = self.rng.choice(("worker", "pool", "pool", "repeater"))
            message, wanted = self._order()
            operation = self.invoke(function, message.count)
            try:
                self.answered(operation, await self._read(getattr(self, function), message, wanted))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(self.rng.randrange(200) / 1000)

    async def _read_burst(self, function: str) -> None:
        """Open many streams with large items at once, and read them slowly, one after the other."""
        operation = self.invoke(function, FLOODS)
        streams = [self.stream(getattr(self, function), Flood(), timeout_s=3) for _ in range(FLOODS)]
        until_ns = self.now_ns() + 2 * READ_NS
        await self.pause_reading(self.rng.choice(PAUSES_S))
        try:
            while streams and self.now_ns() < until_ns:
                got = [(number.index, len(number.filler)) async for number in streams[0]]
                if got != [(0, FLOOD_BYTES), (1, 0)]:
                    self.bad_answer(f"a flood ended well after {got}")
                del streams[0]
                await self.sleep(0.02)
        except Failure as failure:
            self.unknown(operation, failure)
        else:
            self.log.info("reader_left" if streams else "burst_read")
            self.answered(operation)
        finally:
            for stream in streams:
                stream.close()

    async def pause_reading(self, seconds: float) -> None:
        """Take no item for a while."""
        await self.sleep(seconds)

    def _order(self) -> tuple[Count, int | None]:
        """Draw a message, and the number of items after which the reader leaves."""
        rng = self.rng
        kind = rng.choice((Count, CountAgain))
        if rng.random() < 0.02:  # more than a window
            return kind(count=400), rng.choice((None, 10))
        count = rng.randrange(5)
        large = (rng.randrange(count),) if count and rng.random() < 0.15 else ()
        end = rng.choice(("return", "return", "refuse", "hang"))
        message = kind(count=count, pause_ms=rng.choice((0, 0, 40)), large=large, end=end)  # type: ignore[arg-type]
        return message, rng.randint(0, count) if end == "hang" else None

    async def _read(self, target: Ref[Count], message: Count, wanted: int | None) -> int:
        """Check that the items are a prefix of those of one handler, and all of them if the stream says so."""
        got: list[Number] = []
        is_slow = self.rng.random() < 0.05
        until_ns = self.now_ns() + READ_NS
        async with self.stream(target, message, timeout_s=0.8) as numbers:
            try:
                while len(got) != wanted and self.now_ns() < until_ns:
                    number = await anext(numbers)
                    if number.index != len(got) or (got and number.run != got[0].run):
                        self.bad_answer(f"item {number.index} of run {number.run} came after {_shown(got)}")
                    got.append(number)
                    if is_slow:
                        await self.sleep(0.1)
            except (StopAsyncIteration, Counted) as end:
                how = "refuse" if isinstance(end, Counted) else "return"
                if (len(got), how) != (message.count, message.end):
                    self.bad_answer(f"{message} ended with {how} after {_shown(got)}")
            except Failure as failure:
                if type(failure).__name__ == "Unhandled":
                    self.bad_answer(f"{message} after {_shown(got)}: {failure}")
                self.log.info("stream_broken" if got else "stream_not_begun")
                raise
            else:
                self.log.info("reader_left")
        return len(got)


def _shown(got: list[Number]) -> str:
    return f"{len(got)} items of run {got[0].run}" if got else "no item"
