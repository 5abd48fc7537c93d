"""Collects the items that the steps of a process emit, and delivers them on the loop in batches.

Waking the loop for each item would cost a system call, a record and a sync. A fixed delay would slow down a single
step. So the first item after a rest is delivered at once, and then a pause follows.

A delivery has the items of one *store*, such as a shard, and the stores take turns. Each store has its own sync. If all
got their items together, an item would wait for the pause, and then for the syncs of the other stores.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from contextvars import Context
from typing import TypeAlias

Deliver: TypeAlias = Callable[[list[bytes]], None]

PAUSE_S = 0.0015
"""The least pause after a delivery. It bounds the syncs that the items of a process cause.

With 64 steps in 12 shards, 1 ms would cut the delay by a further third, but cost up to a sixth more CPU.
"""

ROUND_S_MAX = 0.005
"""A few stores take longer pauses: a round of them lasts `PAUSE_S` for each step that had items, up to this time."""

ROUND_DELIVERIES = 16
"""From this count of waiting stores on, several share a delivery. Else a round of 1,000 stores would last a second."""


class ItemBatches:
    """Batches the items that steps emit from any thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._context = Context()  # a step's context would mark the kernel's log events as the step's
        self._is_planned = False
        self._reported: deque[tuple[object, Deliver, bytes]] = deque()  # the only part that threads change
        self._batches: dict[object, dict[Deliver, list[bytes]]] = {}  # by store; the longest waiting one is first

    def report(self, deliver: Deliver, item: bytes, store: object = None) -> None:
        """Queue an item for its `deliver` function. Any thread may call this."""
        self._reported.append((store, deliver, item))
        if not self._is_planned:
            self._is_planned = True
            with contextlib.suppress(RuntimeError):  # the loop is closed, so the attempt gives no result either
                self._loop.call_soon_threadsafe(self._go_on, context=self._context)

    def deliver_all(self) -> None:
        """Deliver the items of all stores now."""
        self._sort()
        while self._batches:
            self._deliver_next()

    def _go_on(self) -> None:
        if not (self._reported or self._batches):
            self._is_planned = False
        self._sort()  # also after that: a thread may have added an item, and have seen the old flag
        if self._batches:
            self._is_planned = True
            stores = len(self._batches)
            steps = len(next(iter(self._batches.values())))
            self._loop.call_later(max(PAUSE_S, min(steps * PAUSE_S, ROUND_S_MAX) / stores), self._go_on)
            for _ in range(1 + stores // ROUND_DELIVERIES):
                self._deliver_next()

    def _sort(self) -> None:
        for _ in range(len(self._reported)):
            store, deliver, item = self._reported.popleft()
            self._batches.setdefault(store, {}).setdefault(deliver, []).append(item)

    def _deliver_next(self) -> None:
        for deliver, items in self._batches.pop(next(iter(self._batches))).items():
            deliver(items)
