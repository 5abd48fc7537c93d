"""The queue of waiting requests: by priority, and then by age. Bounded in number and in bytes. Pure.

A bound alone does not cure an overload: the queue stays full, and each answer comes too late for its client. So the
queue tells a burst from an overload. A burst drains, whereas an overloaded queue has not been empty for `interval_ns`.
Then the requests that have waited for longer than `target_ns` are *shed*, and the others are still served in time
(Nichols and Jacobson, "Controlling Queue Delay", 2012; for requests Maurer, "Fail at Scale", 2015).

Any request can be removed at constant cost.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from itertools import islice

from zactor.errors import Overloaded

from .workers import FRESH_SHARE, Request

LARGE_BYTES = 64 << 10
"""The size from which the transport of an answer counts (`RequestQueue.excuse`)."""

TRANSFER_NS_PER_BYTE = 100
"""The time allowed for transport: 0.1 s for each MB. A pool that answers over 10 MB a second waits for the transport,
and not for its workers. Such a queue is a burst, which ends if the callers wait."""

EXCUSED_NS_MAX = 3_000_000_000
"""The most transport time that is saved up. The answers of a batch come together, and then there is a pause."""

DEMOTION = 0.5
"""A late request loses so much priority. So it still goes before each request of a lower priority."""


class RequestQueue:
    """A priority queue of requests that detects overload. `count` requests wait, with `size` bytes in all."""

    def __init__(self, count_max: int, size_max: int, target_ns: int, interval_ns: int) -> None:
        self.count = 0
        self.size = 0
        self.count_max = count_max
        self._size_max = size_max
        self._target_ns = target_ns
        self._interval_ns = interval_ns
        self._levels: dict[float, OrderedDict[int, Request]] = {}  # by priority, the highest first
        self._empty_ns = 0  # when the queue was last empty

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self.count == sum(map(len, self._levels.values())), "`count` is the number of waiting requests"
        assert self.size == sum(each.size for each in self), "`size` is the sum of the waiting requests"
        assert list(self._levels) == sorted(self._levels, reverse=True), "the highest priority comes first"

    def add(self, request: Request, spare: int = 0) -> None:
        """Append a request. Raises `Overloaded` when the queue is full; `spare` requests may exceed `count_max`.

        An empty queue takes one request of any size.
        """
        size = self.size + request.size
        if self.count >= self.count_max + spare or (size > self._size_max and self.count):
            raise Overloaded(f"{self.count} requests of {self.size} bytes wait already")
        if not self.count:  # an idle balancer does not call `look`
            self._empty_ns = request.arrived_ns
        level = self._levels.get(request.priority) or self._level(request)
        level[request.number] = request
        self.count += 1
        self.size = size

    def add_run(self, requests: list[Request], now_ns: int, due_ns: int) -> tuple[int, int]:
        """Append the first requests of a batch, as far as they are ordinary and fit. `add` has to decide on the rest.

        Return their number, and the earliest of their deadlines and `due_ns`.
        """
        if not requests:
            return 0, due_ns
        priority = requests[0].priority
        level = self._levels.get(priority)
        if level is None:
            return 0, due_ns
        count_before = len(level)
        size = self.size
        for request in requests[: max(0, self.count_max - self.count)]:
            if request.is_task or request.priority != priority or size + request.size > self._size_max:
                break
            if request.deadline_ns:
                if request.deadline_ns <= now_ns:
                    break
                if request.deadline_ns < due_ns:
                    due_ns = request.deadline_ns
            level[request.number] = request
            size += request.size
        count = len(level) - count_before
        if not self.count:  # an idle balancer does not call `look`
            self._empty_ns = now_ns
        self.count += count
        self.size = size
        return count, due_ns

    def put_back(self, request: Request) -> None:
        """Put a request back at the head of its priority, even into a full queue: the request has waited longest."""
        request.is_demoted = False
        request.is_late = False
        level = self._level(request)
        level[request.number] = request
        level.move_to_end(request.number, last=False)
        self.count += 1
        self.size += request.size

    def _level(self, request: Request) -> OrderedDict[int, Request]:
        key = request.priority - DEMOTION if request.is_demoted else request.priority
        level = self._levels.get(key)
        if level is None:
            level = self._levels[key] = OrderedDict()
            self._levels = dict(sorted(self._levels.items(), reverse=True))
        return level

    def take(self, request: Request) -> None:
        """Remove a request, if it is in the queue."""
        if self._level(request).pop(request.number, None) is not None:
            self.count -= 1
            self.size -= request.size

    def demote(self, request: Request) -> None:
        """Move a request that would be late behind the others of its priority. It still counts for the limits."""
        del self._level(request)[request.number]
        request.is_demoted = True
        self._level(request)[request.number] = request

    def level_of(self, request: Request) -> OrderedDict[int, Request]:
        """Return the requests that have the same rank as this request, by number. Do not change them."""
        return self._level(request)

    def sweep(self) -> None:
        """Remove all requests that are marked `has_ended`."""
        for request in [each for each in self if each.has_ended]:
            self.take(request)

    def take_run(self, priority: int, count: int, now_ns: int) -> list[Request]:
        """Remove and return the first `count` requests of a priority. Stop before a request that is overdue."""
        level = self._levels[priority]
        run = list(islice(level.values(), max(0, count)))
        for index, request in enumerate(run):
            if 0 < request.deadline_ns <= now_ns:
                del run[index:]
                break
            del level[request.number]
            self.size -= request.size
        self.count -= len(run)
        return run

    def first(self) -> Request | None:
        """Return the request at the head, or None if the queue is empty."""
        for level in self._levels.values():
            for request in level.values():
                return request
        return None

    def __iter__(self) -> Iterator[Request]:
        return (request for level in self._levels.values() for request in level.values())

    # --- overload
    def is_overloaded(self, now_ns: int) -> bool:
        """Return whether the queue has not been empty for `interval_ns`."""
        return now_ns - self._empty_ns > self._interval_ns

    def has_waited_too_long(self, request: Request, now_ns: int) -> bool:
        """Return whether to shed a request instead of sending it."""
        return not request.is_patient and now_ns - request.arrived_ns > self._target_ns and self.is_overloaded(now_ns)

    def is_pressing(self, request: Request, now_ns: int) -> bool:
        """Return whether a request is no longer fresh, or it or the queue is halfway to a limit."""
        waited_ns = now_ns - request.arrived_ns
        if 2 * self.count > self.count_max or 0 < FRESH_SHARE * (request.deadline_ns - request.arrived_ns) < waited_ns:
            return True
        return not request.is_patient and 2 * waited_ns > self._target_ns

    def too_old(self, now_ns: int) -> list[Request]:
        """Return the requests that have waited for over `target_ns` and may be shed. They stay in the queue."""
        found = []
        for level in self._levels.values():
            for request in level.values():
                if now_ns - request.arrived_ns <= self._target_ns:
                    break
                if not request.is_patient:
                    found.append(request)
        return found

    def look(self, now_ns: int, *, is_served: bool = True) -> None:
        """Restart the time towards an overload if the queue is empty, or if no worker serves it (`is_served` is False).

        The queue counts as overloaded after `interval_ns` without a restart. Call this after each dispatch.
        """
        if not self.count or not is_served:
            self._empty_ns = now_ns

    def excuse(self, size: int, now_ns: int) -> None:
        """Postpone the moment at which the queue counts as overloaded, by the time to transport `size` bytes."""
        self._empty_ns = min(self._empty_ns + size * TRANSFER_NS_PER_BYTE, now_ns + EXCUSED_NS_MAX)
