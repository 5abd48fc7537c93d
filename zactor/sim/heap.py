"""A heap of events in virtual time, and repeatable randomness: the base of every world without a real clock.

Time is integer nanoseconds and moves only from one event to the next. Events of the same time happen in the order in
which they were pushed. Each purpose has a random stream of its own, so that one draw more in one of them does not
change the others.
"""

from __future__ import annotations

import hashlib
import itertools
import random
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any, TypeVar

T = TypeVar("T")

START_NS = 1_000_000_000
WALL_NS = 1_700_000_000_000_000_000
SECOND_NS = 1_000_000_000
MILLISECOND_NS = 1_000_000

Event = tuple[int, int, Callable[..., object], tuple[Any, ...]]
"""Time, order among events of that time, function, and its arguments."""


class Heap:
    """A queue of future events in virtual time, with the seed's random streams. `events` counts the past events."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.now_ns = START_NS
        self.events = 0
        self.order = itertools.count().__next__  # among events of the same time
        self.heap: list[Event] = []
        self.closers: list[Callable[[], object]] = []
        """The functions that free something when the run is over."""
        self.networks: dict[tuple[str, int], Any] = {}
        """Those of asyncio programs by actor and life. A system outlives its process, and still sends its bytes."""

    def run_closers(self) -> None:
        """Call each of the `closers` once."""
        while self.closers:
            self.closers.pop()()
        self.networks.clear()

    def push(self, at_ns: int, event: Callable[..., object], *values: Any) -> None:
        """Plan the call `event(*values)` for the virtual time `at_ns`."""
        heappush(self.heap, (at_ns, self.order(), event, values))

    def step(self) -> None:
        """Advance the time to the next event, and run that event."""
        at_ns, _, event, values = heappop(self.heap)
        if at_ns > self.now_ns:
            self.now_ns = at_ns
        event(*values)
        self.events += 1

    def next_ns(self) -> int | None:
        """Return the time of the next event, or None if no event is planned."""
        if not self.heap:
            return None
        at_ns, _, _, _ = self.heap[0]
        return at_ns

    def every(self, is_meant: Callable[[Callable[..., object], tuple[Any, ...]], bool]) -> bool:
        """Return whether `is_meant(function, arguments)` is true for all planned events."""
        return all(is_meant(event, values) for _, _, event, values in self.heap)

    def stream(self, purpose: str) -> random.Random:
        """Return a new random generator for a purpose. The same seed and purpose give the same numbers."""
        digest = hashlib.blake2b(f"{self.seed}/{purpose}".encode(), digest_size=8).digest()
        return random.Random(int.from_bytes(digest, "big"))  # noqa: S311 - it must repeat, not be secret


class IntegerRng:
    """Draws random values from a stream with integers only: machines may round floats differently."""

    def __init__(self, stream: random.Random) -> None:
        self.bits = stream.getrandbits

    def below(self, end: int) -> int:
        """Draw a number from 0 to `end` - 1."""
        return self.bits(64) * end >> 64

    def between(self, first: int, last: int) -> int:
        """Draw a number from `first` to `last`, both included."""
        return first + self.below(last - first + 1)

    def percent(self, rate: int) -> bool:
        """Return True with a probability of `rate` percent."""
        return self.below(100) < rate

    def pick(self, choices: list[T] | tuple[T, ...]) -> T:
        """Draw one of the choices."""
        return choices[self.below(len(choices))]

    def some(self, choices: list[T] | tuple[T, ...], count: int) -> list[T]:
        """Draw `count` different choices, or all if there are fewer. They keep the order of `choices`."""
        left = list(range(len(choices)))
        taken = sorted(left.pop(self.below(len(left))) for _ in range(min(count, len(choices))))
        return [choices[index] for index in taken]

    def waiting(self, mean_ns: int) -> int:
        """Draw a waiting time in the order of `mean_ns`: mostly shorter, and at most four times as long.

        The upper bound begins at half of `mean_ns`, and doubles for as long as a coin shows heads.
        """
        span_ns = mean_ns >> 1
        while span_ns < mean_ns << 2 and self.bits(1):
            span_ns <<= 1
        return 1 + self.below(span_ns + 1)
