"""Requests that wait for a worker: the most urgent first, and then the oldest. Bounded in number and in bytes.

A queue that was not empty for `interval` is an overload, not a burst. Then requests that have waited for longer than
`target` are dropped, so that others can still be served in time (Nichols and Jacobson, "Controlling Queue Delay", 2012;
for requests Maurer, "Fail at Scale", 2015).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from zactor.errors import Overloaded

from .workers import Request


class RequestQueue:
    """The queue of a service. `count` and `size`: how many requests wait, and their bytes."""

    def __init__(self, count_max: int, size_max: int, target_ns: int, interval_ns: int) -> None:
        self.count = self.size = 0
        self._count_max = count_max
        self._size_max = size_max
        self._target_ns = target_ns
        self._interval_ns = interval_ns
        self._levels: dict[int, deque[Request]] = {}  # by priority, the highest first
        self._empty_ns = 0  # when the queue was last empty

    def add(self, request: Request) -> None:
        """Add a request. Raises `Overloaded` when the queue is full."""
        if self.count >= self._count_max or self.size + request.size > self._size_max:
            raise Overloaded(f"{self.count} requests of {self.size} bytes wait already")
        self._level(request).append(request)
        self._counted(request, 1)

    def put_back(self, request: Request) -> None:
        """Put back a request that was taken. It has waited longest, so it is the first, even in a full queue."""
        self._level(request).appendleft(request)
        self._counted(request, 1)

    def _level(self, request: Request) -> deque[Request]:
        level = self._levels.get(request.priority)
        if level is None:
            level = self._levels[request.priority] = deque()
            self._levels = dict(sorted(self._levels.items(), reverse=True))
        return level

    def _counted(self, request: Request, count: int) -> None:
        self.count += count
        self.size += count * request.size

    def take(self, request: Request) -> None:
        """Remove a request, which must be the first of its priority."""
        self._levels[request.priority].popleft()
        self._counted(request, -1)

    def first(self) -> Request | None:
        """Return the next request, or None if the queue is empty."""
        for level in self._levels.values():
            if level:
                return level[0]
        return None

    def has_waited_too_long(self, request: Request, now_ns: int) -> bool:
        """Return whether to drop a request instead of sending it."""
        is_old = now_ns - request.arrived_ns > self._target_ns and now_ns - self._empty_ns > self._interval_ns
        return is_old and not request.is_patient

    def look(self, now_ns: int, *, is_served: bool = True) -> None:
        """Note whether requests still wait after all that could be sent were sent.

        `is_served`: there are workers; without them a queue is no overload.
        """
        if not self.count or not is_served:
            self._empty_ns = now_ns

    def __iter__(self) -> Iterator[Request]:
        return (request for level in self._levels.values() for request in level)

    def sweep(self) -> None:
        """Remove requests that have ended."""
        for priority, level in self._levels.items():
            self._levels[priority] = deque([request for request in level if not request.has_ended])
        self.count = sum(map(len, self._levels.values()))
        self.size = sum([request.size for request in self])


# Names of 0.1.0.
Queue = RequestQueue
