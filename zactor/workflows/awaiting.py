"""The awaitables of a run, and its coroutines. Pure.

One event wakes one awaitable, and coroutines go on in the order in which they were woken. So the order of the events
decides everything, and work in parallel replays alike.
"""

from __future__ import annotations

import contextvars
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable
from typing import TYPE_CHECKING, Any

from zactor.errors import Cancelled
from zactor.kernel.events import is_muted
from zactor.workflows.history import NO_TIME, RunCommand

if TYPE_CHECKING:
    from zactor.workflows.execution import Execution

EXITS_MAX = 100
"""Awaits that raise `GeneratorExit` in a run that is being unloaded. Code that swallows so many stays suspended."""


class Promise:
    """A result that comes later. It may be awaited several times."""

    __slots__ = ("error", "execution", "is_done", "value", "waiters")

    def __init__(self, execution: Execution) -> None:
        self.execution = execution
        self.is_done = False
        self.value: Any = None
        self.error: BaseException | None = None
        self.waiters: list[Promise] = []

    def __await__(self) -> Generator[Promise, None, Any]:
        execution = self.execution
        if execution.is_closed and execution.exits < EXITS_MAX:
            execution.exits += 1
            raise GeneratorExit
        if not self.is_done or execution.is_closed:
            try:
                yield self
            except GeneratorExit:  # also when Python frees a run that nobody has closed
                execution.is_closed = True
                raise
        if self.error is not None:
            execution.sees_error(self)
            raise self.error
        return self.value

    def settle(self, value: Any, error: BaseException | None) -> None:
        """Set the result, and wake all that wait for it."""
        self.is_done = True
        self.value = value
        self.error = error
        waiters = self.waiters
        self.waiters = []
        for waiter in waiters:
            waiter.wake(self)

    def add_waiter(self, waiter: Promise) -> None:
        """Note that a coroutine or a `Join` waits for this."""
        self.waiters.append(waiter)

    def remove_waiter(self, waiter: Promise) -> None:
        """Note that a waiter has given up."""
        self.waiters.remove(waiter)

    def wake(self, part: Promise) -> None:
        """Go on, since something that this waits for is done."""
        raise NotImplementedError


class CommandPromise(Promise):
    """The result of a step, an ask, a sleep or a `receive`.

    A signal or a time comes only while somebody waits for it. A step whose waiter has given up `is_abandoned`, and so
    is each step of a cancelled run: no new attempt begins unless it is awaited again. `due_ns` is the end of a sleep,
    of a timeout, or of a step's pause.
    """

    __slots__ = ("attempt", "command", "details", "due_ns", "is_abandoned", "key", "number", "was_awaited")

    def __init__(self, execution: Execution, command: RunCommand, number: int, details: Any) -> None:
        Promise.__init__(self, execution)
        self.command = command
        self.number = number
        self.details = details
        self.key = ""
        self.attempt = 1
        self.due_ns = NO_TIME
        self.is_abandoned = self.was_awaited = False

    def add_waiter(self, waiter: Promise) -> None:
        """Note the waiter, and with the first one that this is awaited."""
        if not self.waiters:
            self.execution.awaits(self)
        self.waiters.append(waiter)

    def remove_waiter(self, waiter: Promise) -> None:
        """Remove the waiter, and note with the last one that this is not awaited any more."""
        self.waiters.remove(waiter)
        if not self.waiters:
            self.execution.gives_up(self)


class Branch(Promise):
    """A coroutine of a run: `run` itself, or one that was given to `gather` or `first`.

    It has its own context variables, as a task of asyncio has.
    """

    __slots__ = ("_context", "_coroutine", "awaited", "interruption")

    def __init__(self, execution: Execution, coroutine: Coroutine[Any, Any, Any]) -> None:
        Promise.__init__(self, execution)
        self._coroutine = coroutine
        self._context = contextvars.copy_context()
        self.awaited: Promise | None = None
        self.interruption: BaseException | None = None
        execution.branches[self] = None
        execution.ready.append(self)

    def wake(self, part: Promise) -> None:  # noqa: ARG002
        """Have the coroutine go on in this turn."""
        self.awaited = None
        self.execution.ready.append(self)

    def cancel(self) -> None:
        """Raise `Cancelled` at the await of the coroutine, in this turn."""
        self.interruption = Cancelled()
        if self.awaited is not None:
            self.awaited.remove_waiter(self)
            self.wake(self)

    def advance(self) -> None:
        """Run the coroutine until it waits or ends."""
        error = self.interruption
        self.interruption = None
        try:
            awaited = self._call(self._coroutine.send if error is None else self._coroutine.throw, error)
        except StopIteration as end:
            del self.execution.branches[self]
            self.settle(end.value, None)
        except KeyboardInterrupt:
            raise
        except BaseException as problem:
            del self.execution.branches[self]
            self.settle(None, problem)
        else:
            if isinstance(awaited, Promise) and awaited.execution is self.execution:
                self.awaited = awaited
                awaited.add_waiter(self)
            else:
                own = "self.step, ask, sleep, receive, gather and first"
                self.interruption = TypeError(f"a workflow awaits only {own}; give a coroutine of asyncio to self.step")
                self.wake(self)

    def close(self) -> None:
        """Raise `GeneratorExit` at the await of the coroutine."""
        self._call(self._coroutine.close)

    def _call(self, method: Callable[..., Any], *values: Any) -> Any:
        if self._context.get(is_muted, False) != is_muted.get():
            self._context.run(is_muted.set, is_muted.get())
        return self._context.run(method, *values)


class Join(Promise):
    """Waits until `count` of its parts are done, or with `ends_at_error` one has failed. Its value is the last one."""

    __slots__ = ("_count", "_ends_at_error", "_parts")

    def __init__(self, execution: Execution, parts: Iterable[Promise], count: int, *, ends_at_error: bool) -> None:
        Promise.__init__(self, execution)
        self._count = count
        self._ends_at_error = ends_at_error
        self._parts = dict.fromkeys(parts)
        for part in self._parts:
            if not part.is_done:
                part.add_waiter(self)
        for part in [each for each in self._parts if each.is_done]:
            if part.error is not None:
                execution.sees_error(part)
            self.wake(part)

    def wake(self, part: Promise) -> None:
        """Count a part."""
        if self.is_done:
            return
        self._count -= 1
        if not self._count or (self._ends_at_error and part.error is not None):
            self.leave()
            self.settle(part, None)

    def leave(self) -> None:
        """Wait for no part any more."""
        parts = self._parts
        self._parts = {}
        for part in parts:
            if not part.is_done:
                part.remove_waiter(self)


async def gather(execution: Execution, awaitables: tuple[Awaitable[Any], ...], return_exceptions: bool) -> list[Any]:
    """Do a `Workflow.gather`."""
    parts = _promises(execution, "gather", awaitables)
    if parts:
        last = await _joined(execution, parts, len(set(parts)), ends_at_error=not return_exceptions)
        if last.error is not None and not return_exceptions:
            raise last.error
    for part in parts:
        if part.error is not None and not isinstance(part.error, Exception):
            raise part.error
    return [part.value if part.error is None else part.error for part in parts]


async def first(execution: Execution, awaitables: tuple[Awaitable[Any], ...]) -> tuple[int, Any]:
    """Do a `Workflow.first`."""
    if not awaitables:
        raise TypeError("self.first takes at least one awaitable; with none it would wait for ever")
    parts = _promises(execution, "first", awaitables)
    winner = await _joined(execution, parts, 1, ends_at_error=True)
    return parts.index(winner), await winner


async def _joined(execution: Execution, parts: list[Promise], count: int, *, ends_at_error: bool) -> Promise:
    """Wait for some parts. Then cancel the coroutines among the others, and wait until those have ended."""
    join = Join(execution, parts, count, ends_at_error=ends_at_error)
    cancelled: Cancelled | None = None
    try:
        await join
    except Cancelled as error:
        join.leave()
        cancelled = error
    others = [each for each in dict.fromkeys(parts) if isinstance(each, Branch) and not each.is_done]
    for branch in others:
        branch.cancel()
    for branch in others:
        while not branch.is_done:
            ended = Join(execution, [branch], 1, ends_at_error=False)
            try:
                await ended
            except Cancelled as error:  # its compensation goes on
                ended.leave()
                cancelled = error
    for branch in others:
        if branch.error is not None and not isinstance(branch.error, Cancelled):
            raise branch.error
    if cancelled is not None:
        raise cancelled
    last: Promise = join.value
    return last


def _promises(execution: Execution, method: str, awaitables: tuple[Awaitable[Any], ...]) -> list[Promise]:
    if execution.is_closed:
        for each in awaitables:
            getattr(each, "close", bool)()
        return [Promise(execution)]
    for each in awaitables:
        if not (isinstance(each, Promise) or inspect.iscoroutine(each)):
            hint = f"write self.{method}(*items)" if isinstance(each, Iterable) else "give it to self.step"
            raise TypeError(
                f"self.{method} takes coroutines and what self returns, not a {type(each).__name__}: {hint}"
            )
    unique = {id(each): each for each in awaitables}
    made = {name: each if isinstance(each, Promise) else Branch(execution, each) for name, each in unique.items()}  # type: ignore[arg-type]
    return [made[id(each)] for each in awaitables]
