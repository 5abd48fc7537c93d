"""A `Caller` in virtual time, whose asks the test answers by hand or by a rule."""

from __future__ import annotations

import heapq
from collections.abc import Awaitable, Callable, Generator
from itertools import count
from typing import Any

from tests.replication.callers import Make
from zactor.errors import AskTimeout, Failure
from zactor.message import Message, Ref

HELD = object()
"""The answer of a rule that leaves an ask open, for the test or for its timeout."""


class Pending:
    """A result that comes later. That of an ask also has the `target`, the `message` and the `timeout_s`."""

    def __init__(self) -> None:
        self.target = ""
        self.message: Any = None
        self.timeout_s = 0.0
        self.value: Any = HELD
        self.is_cancelled = False
        self._callbacks: list[Callable[[Pending], None]] = []

    def end(self, value: object) -> None:
        """Give the result, or a `Failure` to raise. Those who wait go on at once."""
        if not self.done():
            self.value = value
            for callback in self._callbacks:
                callback(self)

    def done(self) -> bool:
        return self.value is not HELD

    def result(self) -> Any:
        assert self.done(), "it still waits"
        if isinstance(self.value, Failure):
            raise self.value
        return self.value

    def cancel(self) -> None:
        self.is_cancelled = True

    def add_done_callback(self, callback: Callable[[Pending], None]) -> None:
        self._callbacks.append(callback)

    def __await__(self) -> Generator[Pending, None, Any]:
        if not self.done():
            yield self
        return self.result()


class ScriptedCaller:
    """`asked` has all asks that have left. `rule` gives the answer to each, or `HELD`."""

    def __init__(self) -> None:
        self.asked: list[Pending] = []
        self.rule: Callable[[Pending], object] = lambda _ask: HELD
        self._time_ns = 0
        self._queue: list[tuple[int, int, Callable[[], None]]] = []
        self._numbers = count()

    def ask(self, target: Ref[Any], message: Message[Any], timeout_s: float = 5.0) -> Pending:
        return self._send(Pending(), target, message, timeout_s)

    def ask_soon(self, make: Make, timeout_s: float = 5.0) -> Pending:
        answer = Pending()
        self._after(0.0, lambda: (made := make()) and self._send(answer, *made, timeout_s))
        return answer

    def sleep(self, seconds: float) -> Pending:
        over = Pending()
        self._after(seconds, lambda: over.end(None))
        return over

    def now_ns(self) -> int:
        return self._time_ns

    def start(self, work: Awaitable[Any]) -> Pending:
        """Await `work` in a task, and let all happen that takes no time."""
        task = Pending()
        steps = work.__await__()

        def step(_waited: object = None) -> None:
            try:
                next(steps).add_done_callback(step)
            except StopIteration as stop:
                task.end(_returned(stop.value))
            except Failure as error:
                task.end(error)

        step()
        self.run()
        return task

    def finish(self, work: Awaitable[Any]) -> Any:
        """Let time pass until `work` is done, and return its result."""
        task = self.start(work)
        while not task.done():
            self._next()
        return task.result()

    def run(self, seconds: float = 0.0) -> None:
        end_ns = self._time_ns + round(seconds * 1e9)
        while self._queue and self._queue[0][0] <= end_ns:
            self._next()
        self._time_ns = end_ns

    def answer(self, *values: object) -> None:
        """Answer the next asks with these values, and hold the later asks."""
        left = iter(values)
        self.rule = lambda _ask: next(left, HELD)

    def sent(self, kind: type[Message[Any]]) -> list[Pending]:
        return [each for each in self.asked if isinstance(each.message, kind)]

    def _send(self, answer: Pending, target: Ref[Any], message: Message[Any], timeout_s: float) -> Pending:
        assert len(self.asked) < 2_000, "it asks without end"
        answer.target = target.name
        answer.message = message
        answer.timeout_s = timeout_s
        self.asked.append(answer)
        if (value := self.rule(answer)) is HELD:
            self._after(timeout_s, lambda: answer.end(AskTimeout("no answer")))
        else:
            self._after(0.0, lambda: answer.end(value))
        return answer

    def _after(self, seconds: float, work: Callable[[], Any]) -> None:
        heapq.heappush(self._queue, (self._time_ns + round(seconds * 1e9), next(self._numbers), work))

    def _next(self) -> None:
        self._time_ns, _, work = heapq.heappop(self._queue)
        work()


def _returned(value: object) -> object:
    assert not isinstance(value, Failure), "a failure is raised, and not returned"
    return value
