"""The waiters of one holder, and the choice of the waiters that the limit hears of. Pure.

A limit that stored each of 100,000 waiters would get them all again after each restart of a worker. Counts alone would
not keep a limit key first in, first out over several workers. So the limit gets a ticket for the front of each *line*
(the waiters of one limit key and priority), and only a count of the others.
"""

from __future__ import annotations

import bisect
import heapq
from collections.abc import Callable
from typing import Literal, TypeAlias

import msgspec

from zactor.stateful.limits.link import StepLimit

PLACES_MAX = 256
"""The most permits that one holder uses at once. This is also the length of the front of a line."""

Release: TypeAlias = Callable[[], None]
"""Gives back the permit and the thread of an attempt whose function has ended."""


class PermitWaiter(msgspec.Struct, eq=False):
    """An attempt of the step `step_key` of `owner` that needs a permit.

    `start` calls the function, and is set once the attempt is committed. A queued step has `wake` instead, which makes
    the owner give the attempt again. `ticket` is 0 while the waiter is in no line and has no permit.
    """

    owner: str
    step_key: str
    limit: StepLimit
    since_ns: int
    is_async: bool
    start: Callable[[Release], None] | None = None
    wake: Callable[[], None] | None = None
    on_void: Callable[[PermitWaiter], None] | None = None
    given_ns: int | None = None  # when the runner got the attempt; None while the step is queued
    has_had_permit: bool = False
    ticket: int = 0
    stage: Literal["behind", "front", "offered", "granted", "running"] = "behind"
    was_in_time: bool = False  # permit and attempt were both there before `start_ns`
    start_ns: int = 0
    void_ns: int = 0

    @property
    def is_ready(self) -> bool:
        """Whether a permit would let the attempt begin, or wake its owner."""
        return self.start is not None or self.wake is not None


_Place: TypeAlias = tuple[int, int]
"""The `since_ns` and the ticket of a waiter. The collector need not visit a million plain tuples."""


class _Line(msgspec.Struct):
    front: list[_Place] = []  # sorted; beyond `PLACES_MAX` are waiters that were offered before older ones came
    behind: list[_Place] = []  # a heap; some of the tickets have left
    behind_count: int = 0  # without those that have left

    def belongs_in_front(self, place: _Place) -> bool:
        return len(self.front) < PLACES_MAX or place < self.front[PLACES_MAX - 1]


class WaitingLines:
    """The `waiters` without a permit, by their tickets. While the lines are held, they offer no waiter."""

    def __init__(self) -> None:
        self.waiters: dict[int, PermitWaiter] = {}
        self.is_held = False
        self.urgent_count = 0  # of the waiters with a priority above 0
        self._lines: dict[StepLimit, _Line] = {}
        self._unoffered: list[tuple[int, int, int]] = []  # a heap of the fronts, the most urgent waiter first
        self._long: dict[StepLimit, _Line] = {}  # the lines that have had waiters behind their front
        self._last_ticket = 0
        self._offered_count = 0

    def add(self, waiter: PermitWaiter) -> None:
        """Give a waiter a new ticket, and a place by its `since_ns`."""
        self._last_ticket += 1
        waiter.ticket = self._last_ticket
        self.waiters[waiter.ticket] = waiter
        if waiter.limit.priority > 0:
            self.urgent_count += 1
        line = self._lines.get(waiter.limit)
        if line is None:
            line = _Line()
            self._lines[waiter.limit] = line
        if line.belongs_in_front((waiter.since_ns, waiter.ticket)):
            self._to_front(line, waiter)
        else:
            self._to_behind(line, waiter)

    def remove(self, waiter: PermitWaiter) -> None:
        """Take a waiter out of its line, and let the next waiter move up."""
        del self.waiters[waiter.ticket]
        if waiter.limit.priority > 0:
            self.urgent_count -= 1
        line = self._lines[waiter.limit]
        if waiter.stage == "behind":
            line.behind_count -= 1
            if not line.behind_count:
                line.behind.clear()
            return
        if waiter.stage == "offered":
            self._offered_count -= 1
        del line.front[bisect.bisect_left(line.front, (waiter.since_ns, waiter.ticket))]
        while line.behind and line.belongs_in_front(line.behind[0]):
            _, ticket = heapq.heappop(line.behind)
            if ticket in self.waiters:
                line.behind_count -= 1
                self._to_front(line, self.waiters[ticket])
        if not line.front:
            del self._lines[waiter.limit]
            self._long.pop(waiter.limit, None)

    def first_of(self, limit: StepLimit) -> PermitWaiter | None:
        """Return the oldest waiter of a line."""
        if limit not in self._lines:
            return None
        _, ticket = self._lines[limit].front[0]
        return self.waiters[ticket]

    def behind_counts(self) -> tuple[tuple[str, int], ...]:
        """Return the number of waiters behind the front of a line, by limit key."""
        counts: dict[str, int] = {}
        for limit, line in self._long.items():
            counts[limit.key] = counts.get(limit.key, 0) + line.behind_count
        return tuple(counts.items())

    def _to_front(self, line: _Line, waiter: PermitWaiter) -> None:
        bisect.insort(line.front, (waiter.since_ns, waiter.ticket))
        self._offer_later(waiter)
        if len(line.front) > PLACES_MAX:
            _, ticket = line.front[PLACES_MAX]
            displaced = self.waiters[ticket]
            if displaced.stage == "front":
                del line.front[PLACES_MAX]
                self._to_behind(line, displaced)

    def _to_behind(self, line: _Line, waiter: PermitWaiter) -> None:
        waiter.stage = "behind"
        self._long[waiter.limit] = line
        line.behind_count += 1
        heapq.heappush(line.behind, (waiter.since_ns, waiter.ticket))

    def _offer_later(self, waiter: PermitWaiter) -> None:
        waiter.stage = "front"
        heapq.heappush(self._unoffered, (-waiter.limit.priority, waiter.since_ns, waiter.ticket))

    @property
    def has_unoffered(self) -> bool:
        """Whether `offer` may return a waiter."""
        return bool(self._unoffered) and not self.is_held

    @property
    def unoffered_count(self) -> int:
        """The number of waiters for which the limit has no ticket."""
        return len(self.waiters) - self._offered_count

    def offer(self, count: int) -> list[PermitWaiter]:
        """Return up to `count` of the most urgent waiters that are at the front of a line, and were not offered yet."""
        offered: list[PermitWaiter] = []
        while self.has_unoffered and len(offered) < count:
            _, _, ticket = heapq.heappop(self._unoffered)
            if (waiter := self.waiters.get(ticket)) is not None and waiter.stage == "front":
                waiter.stage = "offered"
                offered.append(waiter)
        self._offered_count += len(offered)
        return offered

    def offer_again(self) -> None:
        """Note that the limit has forgotten all tickets."""
        self._offered_count = 0
        for waiter in self.waiters.values():
            if waiter.stage == "offered":
                self._offer_later(waiter)
