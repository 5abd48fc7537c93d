"""Collects the items that the steps of a process emit, and delivers them on the loop in batches.

To wake the loop for each item would cost a system call, a record and a sync each. A fixed delay would slow down a step
that is alone. So the first item after a rest is delivered at once. Then a pause follows, which grows with the number of
steps that emit.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from contextvars import Context
from typing import TypeAlias

Deliver: TypeAlias = Callable[[list[bytes]], None]

PAUSE_S_EACH = 0.001
PAUSE_S_MAX = 0.025
"""The pause after a delivery: for each step that had items, and at most."""


class ItemBatches:
    """The items of one process. `waiting` has those that are not delivered."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._context = Context()  # that of a step would mark the kernel's log events as the step's
        self._is_planned = False
        self.waiting: deque[tuple[Deliver, bytes]] = deque()

    def report(self, deliver: Deliver, item: bytes) -> None:
        """Take an item, in any thread."""
        self.waiting.append((deliver, item))
        if not self._is_planned:
            self._is_planned = True
            with contextlib.suppress(RuntimeError):  # the loop is closed, so the attempt gives no result either
                self._loop.call_soon_threadsafe(self._go_on, context=self._context)

    def _go_on(self) -> None:
        if not self.waiting:
            self._is_planned = False
        if self.waiting:  # no `else`: a thread may have added an item, and have seen the old flag
            self._is_planned = True
            self._loop.call_later(min(self.deliver() * PAUSE_S_EACH, PAUSE_S_MAX), self._go_on)

    def deliver(self) -> int:
        """Deliver the items that wait. Return the count of batches."""
        batches: dict[Deliver, list[bytes]] = {}
        for _ in range(len(self.waiting)):
            deliver, item = self.waiting.popleft()
            batches.setdefault(deliver, []).append(item)
        for deliver, items in batches.items():
            deliver(items)
        return len(batches)
