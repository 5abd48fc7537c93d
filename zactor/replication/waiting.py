"""Waits for an answer that may take long, and wakes the waiter now and then, in an actor or in an asyncio program.

A `Caller` can await an answer or a sleep, but not the first of the two. To poll would delay each quick answer, and a
timer for each answer would cost a fast transfer much. So all waiters of a client share one timer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, cast

from .client import Caller, forget, is_there

TICK_S = 0.5


class AnswerWaiter:
    """Lets the tasks of one caller wait for their answers, each until the next tick at most."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._wakers: dict[object, Callable[[], None]] = {}  # by the answer that a task waits for
        self._is_ticking = False

    def until_tick(self, answer: Awaitable[Any]) -> Awaitable[Any] | None:
        """Return what ends when `answer` has come, or after at most `TICK_S`. One task at a time waits for an answer.

        Return None if the answer has come, or if it is of a kind that can only be awaited.
        """
        if hasattr(answer, "cell"):
            return None if is_there(answer) else self._in_actor(answer)
        future: Any = answer
        if hasattr(future, "get_loop") and not future.done():
            return self._in_loop(future)
        return None

    def give_up(self, answer: Awaitable[Any]) -> None:
        """Cancel an ask whose answer nobody will await."""
        if hasattr(answer, "cell"):
            answer.cell.kernel.withdraw(answer.cell, answer)
        else:
            forget(answer)

    def _in_actor(self, answer: Any) -> Awaitable[None]:
        """Wait for a `Wait` of the kernel."""
        kernel = answer.cell.kernel
        news, announce = kernel.waits.until_announced(answer.cell)

        def wake() -> None:
            answer.notify = None
            announce()

        self._wakers[answer] = wake
        answer.notify = self._wake
        answer.mail = answer.mail or kernel.current
        if not self._is_ticking:
            self._is_ticking = True
            tick: Any = self._caller.sleep(TICK_S)
            tick.notify = self._on_tick
            tick.mail = kernel.current
        return cast("Awaitable[None]", news)

    def _in_loop(self, answer: Any) -> Awaitable[None]:
        """Wait for a future of asyncio, which this module does not import: the pure code of kinds uses it."""
        loop = answer.get_loop()
        news: Awaitable[None] = loop.create_future()
        self._wakers[answer] = partial(self._wake_in_loop, answer, news)
        answer.add_done_callback(self._wake)
        if not self._is_ticking:
            self._is_ticking = True
            loop.call_later(TICK_S, self._on_tick, None)
        return news

    def _wake_in_loop(self, answer: Any, news: Any) -> None:
        answer.remove_done_callback(self._wake)
        if not news.done():  # else its task was cancelled
            news.set_result(None)

    def _wake(self, answer: object) -> None:
        wake = self._wakers.pop(answer, None)
        if wake is not None:
            wake()

    def _on_tick(self, _tick: object) -> None:
        self._is_ticking = False
        for answer in list(self._wakers):
            self._wake(answer)
