"""Waits for an answer that may take long, and wakes the waiter now and then, in an actor or in an asyncio program.

A `Caller` can await an answer or a sleep, but not the first of the two. To poll would delay each quick answer, and a
timer for each answer would cost a fast transfer much. So all waiters of a client share one timer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, TypeGuard, cast

from zactor.replication.clients.client import Caller, forget, is_there

if TYPE_CHECKING:  # the pure code of kinds uses this module, and must load neither asyncio nor the kernel
    from asyncio import Future

    from zactor.kernel.cell import Wait

TICK_S = 0.5


class AnswerWaiter:
    """Lets the tasks of one caller wait for their answers, each until the next tick at most."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._wakers: dict[object, Callable[[], None]] = {}  # by the answer that a task waits for
        self._is_ticking = False

    def until_tick(self, answer: Awaitable[object]) -> Awaitable[object] | None:
        """Return what ends when `answer` has come, or after at most `TICK_S`. One task at a time waits for an answer.

        Return None if the answer has come, or if it is of a kind that can only be awaited.
        """
        if _is_wait(answer):
            return None if is_there(answer) else self._in_actor(answer)
        if _is_future(answer) and not answer.done():
            return self._in_loop(answer)
        return None

    def give_up(self, answer: Awaitable[object]) -> None:
        """Cancel an ask whose answer nobody will await."""
        if _is_wait(answer):
            answer.cell.kernel.withdraw(answer.cell, answer)
        else:
            forget(answer)

    def _in_actor(self, answer: Wait) -> Awaitable[None]:
        """Wait for a `Wait` of the kernel. A `Wait` has one callback, so `Actor.then` must not be used for `answer`."""
        news, announce = answer.cell.kernel.waits.until_announced(answer.cell)

        def wake() -> None:
            answer.call_when_done(None)
            announce()

        self._wakers[answer] = wake
        answer.call_when_done(self._wake)
        if not self._is_ticking:
            self._is_ticking = True
            cast("Wait", self._caller.sleep(TICK_S)).call_when_done(self._on_tick)
        return news

    def _in_loop(self, answer: Future[object]) -> Awaitable[None]:
        loop = answer.get_loop()
        news: Future[None] = loop.create_future()
        self._wakers[answer] = partial(self._wake_in_loop, answer, news)
        answer.add_done_callback(self._wake)
        if not self._is_ticking:
            self._is_ticking = True
            loop.call_later(TICK_S, self._on_tick, None)
        return news

    def _wake_in_loop(self, answer: Future[object], news: Future[None]) -> None:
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


def _is_wait(answer: object) -> TypeGuard[Wait]:
    return hasattr(answer, "call_when_done")


def _is_future(answer: object) -> TypeGuard[Future[object]]:
    return hasattr(answer, "get_loop")
