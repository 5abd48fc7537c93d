"""Brings the items of one attempt from its thread or coroutine to the loop of its process.

To wait for the commit of each item would limit a step to one item for each sync. So `emit` only hands the item to the
world, which delivers batches. The items that are not committed are bounded by a *window*. A thread blocks while the
window is full. A coroutine must not block the loop that commits, so it gets an awaitable.
"""

from __future__ import annotations

import contextlib
import functools
import threading
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Any

from zactor.errors import Cancelled, Overloaded
from zactor.world import StepItems

if TYPE_CHECKING:  # the code of a step imports this module, and needs no kernel
    from zactor.kernel.cell import Wait

ITEM_OVERHEAD = 512
WINDOW_SIZE = 1 << 20
"""The bytes that an item counts for besides its own, and those of a window. So a window has at most 2,048 items."""

UNAWAITED_SIZE_MAX = 128 << 20
"""The uncommitted bytes at which `emit` fails in a coroutine that does not await it."""


def replaced() -> Cancelled:
    """Return the error of an `emit` that comes too late."""
    return Cancelled("this attempt of the step has ended, so it can emit no more items")


class Emitter:
    """The window of one attempt. Awaiting the emitter waits for room.

    `deliver` gets each batch, on the loop. Emitters with the same `store` share their commits.
    """

    def __init__(
        self, world: StepItems, deliver: Callable[[list[bytes]], None], loop_thread: int, store: object = None
    ) -> None:
        self._world = world
        self._deliver = deliver
        self._store = store
        self._loop_thread = loop_thread
        self._lock = threading.Lock()
        self._size = 0
        self._is_closed = False
        self._waiters: list[Callable[[], object]] = []

    def emit(self, body: bytes) -> None:
        """Hand on an item, from any thread. Raises `Cancelled` and `Overloaded`."""
        if self._size >= WINDOW_SIZE and self._world.has_threads:
            self._hold_back()
        with self._lock:
            if self._is_closed:
                raise replaced()
            self._size += len(body) + ITEM_OVERHEAD
            self._world.report(self._deliver, body, self._store)

    def _hold_back(self) -> None:
        if threading.get_ident() != self._loop_thread:
            room = threading.Event()
            if self._add_waiter(room.set):
                room.wait()
        elif self._size >= UNAWAITED_SIZE_MAX:
            raise Overloaded("the step emits items faster than they can be stored: write `await attempt.emit(item)`")

    def __await__(self) -> Generator[Any, None, None]:
        if self._size >= WINDOW_SIZE:
            import asyncio  # only now: a program without a loop never loads it

            room = asyncio.Event()
            if self._add_waiter(functools.partial(asyncio.get_running_loop().call_soon_threadsafe, room.set)):
                yield from room.wait().__await__()

    def _add_waiter(self, wake: Callable[[], object]) -> bool:
        """Have a function called when the window has room. Return False instead if it has room now."""
        with self._lock:
            must_wait = self._size >= WINDOW_SIZE and not self._is_closed
            if must_wait:
                self._waiters.append(wake)
            return must_wait

    def release(self, bodies: list[bytes]) -> None:
        """Free the room of items that are committed."""
        with self._lock:
            self._size -= sum(map(len, bodies)) + len(bodies) * ITEM_OVERHEAD
            if self._waiters and self._size < WINDOW_SIZE:
                self._wake_all()

    def close(self) -> None:
        """Refuse further items, also those that wait for room."""
        with self._lock:
            self._is_closed = True
            self._wake_all()

    def _wake_all(self) -> None:
        for wake in self._waiters:
            with contextlib.suppress(RuntimeError):  # the waiter's loop has ended
                wake()
        self._waiters.clear()


class NoWait:
    """The result of an `emit` whose item goes to no feed."""

    def __await__(self) -> Generator[Any, None, None]:
        yield from ()


class RecordedBatches:
    """The batches of the attempt that has the wait `attempt`. `take` gets each batch, in a turn of the actor.

    They are inputs of an actor without `copies`, so that its replay has the same feed.
    A message would wait in the mailbox, and the end of the attempt would overtake it. So each batch is the result of a
    second wait beside that of the attempt: results are taken in order. Until the actor's turn, more items join the
    batch.
    """

    def __init__(self, attempt: Wait, take: Callable[[list[bytes]], None]) -> None:
        self._attempt = attempt
        self._kernel = attempt.cell.kernel
        self._take = take
        self._expect()

    def _expect(self) -> None:
        self._bodies: list[bytes] = []
        self._wait = self._kernel.waits.wait_beside(self._attempt)
        self._wait.notify = self._arrived

    def add(self, bodies: list[bytes]) -> None:
        """Give the actor items in its next turn."""
        self._bodies += bodies
        self._kernel.settle(self._wait, self._bodies, None)

    def _arrived(self, wait: Wait) -> None:
        self._expect()
        self._take(list(wait.value))

    def close(self) -> None:
        """Expect no further batch."""
        if self._wait.is_pending:
            self._kernel.waits.forget(self._wait)
