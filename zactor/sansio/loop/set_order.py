"""Gives a fixed order to the places where asyncio and anyio go through a set of objects that have no number. Pure.

The order of such a set follows memory addresses. A replay in another process would then begin two steps of one function
in the other order, and each would get the result of the other. Numbered tasks and futures leave four places:

| place | set of | here |
| --- | --- | --- |
| `as_completed` | bare coroutines | `GivenOrder` follows the given list. |
| `wait`, `as_completed` | the futures of `gather` | Each becomes a `NumberedGathering`. |
| `wait`, `as_completed` | `asyncio.Future()` | `has_fixed_order` lets a run refuse the `wait`. |
| a cancel scope of anyio | inner scopes | `CancelOrder` sorts the woken tasks. |
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection
from types import FrameType
from typing import Any

from zactor.sansio.loop.tasks import LoopCallback, LoopTask, NumberedFuture

AS_COMPLETED = ("as_completed", "_AsCompletedIterator.__init__")
"""The function of asyncio that makes the tasks of `as_completed`: until Python 3.12, and later."""

ANYIO_CANCELS = "CancelScope._deliver_cancellation"

REPEATS_MAX = 100
"""Rounds in which one scope of anyio cancels tasks between two events."""

Gathering: Any = vars(asyncio.tasks)["_GatheringFuture"]


class NumberedGathering(Gathering):  # type: ignore[misc]
    """The future of `asyncio.gather`, which bypasses `create_future`. A second base would change the layout."""

    __hash__ = NumberedFuture.__hash__
    set_exception = NumberedFuture.set_exception
    is_error_read = NumberedFuture.is_error_read
    unread_error = NumberedFuture.unread_error


def has_fixed_order(futures: Collection[object]) -> bool:
    """Return whether a set of futures has the same order in each process."""
    return len(futures) < 2 or all(isinstance(each, NumberedFuture | NumberedGathering) for each in futures)


class GivenOrder:
    """The bare awaitables of one call of `as_completed`, in the caller's order.

    `as_completed` asks for a task for each, and puts the tasks into a set. The set does not say which task has which
    awaitable. So the first task may get the first awaitable, whichever awaitable was passed.
    """

    def __init__(self, frame: FrameType) -> None:
        # asyncio runs `{ensure_future(f) for f in set(fs)}`. The list is `fs` until Python 3.12, and `aws` later.
        given: Any = frame.f_locals.get("fs", frame.f_locals.get("aws"))
        is_ordered = isinstance(given, Collection) and not isinstance(given, set | frozenset)  # a generator is used up
        awaitables = list(dict.fromkeys(given)) if is_ordered else []
        # asyncio asks for no task for a future, so the calls of `create_task` would not match the list.
        self.is_known = is_ordered and not any(map(asyncio.isfuture, awaitables))
        self.left: list[Any] = awaitables[::-1] if self.is_known else []  # `DrivenLoop._next_given` pops these


class CancelRepeats:
    """Lets the cancel scopes of anyio rest until the next event.

    A scope cancels again in each round, until no task is left inside. A task that first waits for a compensation
    needs an event for that, and no event comes while the loop has work.
    """

    def __init__(self) -> None:
        self._counts: Counter[object] = Counter()
        self.resting: list[LoopCallback] = []

    def lets_rest(self, scope: object, entry: LoopCallback) -> bool:
        """Count a round of a scope. Return True if the callback is kept for the next event."""
        self._counts[scope] += 1
        if self._counts[scope] <= REPEATS_MAX:
            return False
        self.resting.append(entry)
        return True


class CancelOrder:
    """The entries that one cancel scope adds to the queue of a loop, by the numbers of the cancelled tasks."""

    def __init__(self, start: int) -> None:
        self._start = start
        self.end = start
        self._entries: dict[int, list[LoopTask | LoopCallback]] = {}

    def add(self, task: LoopTask, ready: list[LoopTask | LoopCallback]) -> None:
        """Note the entries that the cancellation of a task has just added."""
        self._entries.setdefault(task.number, []).extend(ready[self.end :])
        self.end = len(ready)

    def sort(self, ready: list[LoopTask | LoopCallback]) -> None:
        """Let the oldest task go first."""
        ready[self._start : self.end] = [each for number in sorted(self._entries) for each in self._entries[number]]
