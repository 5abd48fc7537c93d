"""Consistent hashing: requests with the same key go to the same worker, which may cache something for that key.

When a worker comes or goes, few keys move. No worker gets much more than its share: a request that would be too much
for its worker goes to the next one (Mirrokni, Thorup and Zadimoghaddam, "Consistent Hashing with Bounded Loads", 2018).
"""

from __future__ import annotations

from bisect import bisect, insort
from collections.abc import Iterator
from hashlib import blake2b
from typing import TYPE_CHECKING

from ..workers import PoolWorker, Request, Workers
from .policy import Policy

if TYPE_CHECKING:
    from random import Random

BOUND = 1.25
"""The most that a worker may hold, as a multiple of the average."""

POINTS = 100
"""The number of points that each worker has on the ring."""

TABLE_SIZE = 4093
"""The length of the table: a prime, and a hundred times the number of workers, so their shares differ by 1 %."""


def hash_of(key: bytes) -> int:
    """Hash a key to 64 bits, which are the same on all machines."""
    return int.from_bytes(blake2b(key, digest_size=8).digest(), "big")


class _Bounded(Policy):
    """Searches from the place of a key onwards for a worker that has a free place."""

    has_keys = True

    def __init__(self) -> None:
        self._held = 0  # requests, by all workers

    def on_sent(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Count the request."""
        self._held += 1

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Count the request no more."""
        self._held -= 1

    def on_error(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Count the request no more."""
        self._held -= 1

    def _has_room(self, worker: PoolWorker, workers: Workers) -> bool:
        return worker.place >= 0 and len(worker.held) < BOUND * (self._held + 1) / len(workers)


class Ring(_Bounded):
    """A ring of hashes (Karger and others, 1997): a key belongs to the first worker behind it."""

    def __init__(self) -> None:
        super().__init__()
        self._points: list[tuple[int, str, PoolWorker]] = []

    def on_joined(self, worker: PoolWorker) -> None:
        """Add the worker's points. It takes over the keys before them."""
        for number in range(POINTS):
            insort(
                self._points,
                (hash_of(f"{worker.name}#{number}".encode()), worker.name, worker),
                key=lambda each: each[:2],
            )

    def on_gone(self, worker: PoolWorker) -> None:
        """Remove the worker's points. The workers of the next points take over its keys."""
        self._points = [each for each in self._points if each[2] is not worker]

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the first worker behind the key that has a free place."""
        points = self._points
        place = bisect(points, request.key, key=lambda each: each[0])
        for step in range(len(points)):
            worker = points[(place + step) % len(points)][2]
            if self._has_room(worker, workers):
                return worker
        return workers[0]


class Maglev(_Bounded):
    """A lookup table that workers fill in turn, each in its own order (Eisenbud and others, "Maglev", 2016, 3.4)."""

    def __init__(self) -> None:
        super().__init__()
        self._workers: dict[str, PoolWorker] = {}
        self._table: list[PoolWorker] = []

    def on_joined(self, worker: PoolWorker) -> None:
        """Fill the table again: every other worker gives up a little."""
        self._workers[worker.name] = worker
        self._table = []

    def on_gone(self, worker: PoolWorker) -> None:
        """Fill the table again: every other worker takes over a little."""
        del self._workers[worker.name]
        self._table = []

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Pick the worker in the key's place, or in the next places, that has a free place."""
        table = self._table = self._table or _filled([self._workers[name] for name in sorted(self._workers)])
        place = request.key % TABLE_SIZE
        for step in range(TABLE_SIZE):
            worker = table[(place + step) % TABLE_SIZE]
            if self._has_room(worker, workers):
                return worker
        return workers[0]


def _filled(workers: list[PoolWorker]) -> list[PoolWorker]:
    table: list[PoolWorker | None] = [None] * TABLE_SIZE
    orders = [_order(worker) for worker in workers]
    left = TABLE_SIZE
    while True:
        for worker, order in zip(workers, orders, strict=True):
            place = next(place for place in order if table[place] is None)
            table[place] = worker
            left -= 1
            if not left:
                return [each for each in table if each is not None]


def _order(worker: PoolWorker) -> Iterator[int]:
    offset, skip = (
        hash_of(worker.name.encode()) % TABLE_SIZE,
        hash_of(f"{worker.name}#".encode()) % (TABLE_SIZE - 1) + 1,
    )
    return ((offset + number * skip) % TABLE_SIZE for number in range(TABLE_SIZE))
