"""The tasks, futures and callbacks of a `DrivenLoop`. Pure.

The tasks of asyncio would not do, for three reasons:

- Tasks hash by address, and asyncio keeps tasks in sets. A `TaskGroup` would cancel in another order in
  each process. So tasks and futures here hash by number.
- Tasks throw `CancelledError`, which would pass by each `except Cancelled` without a word. See `TaskCancelled`.
- Tasks wait only for futures, whose callbacks take a round of the loop. Stored histories have the order of a
  `DirectWait`, which queues the waiting task at once.

In all else `LoopTask` follows `asyncio.Task`, also in the private attributes that anyio reads. Read `LoopTask.advance`.
"""

from __future__ import annotations

import asyncio
import sys
from asyncio import CancelledError, Future
from asyncio.tasks import _enter_task, _leave_task
from collections.abc import Callable, Coroutine, Generator
from contextvars import Context, copy_context
from types import FrameType
from typing import TYPE_CHECKING, Any, Protocol

from zactor.errors import Cancelled
from zactor.system.introspection.frames import WRAPPER_NAME, waiting_frames

if TYPE_CHECKING:
    from zactor.sansio.loop.driven import DrivenLoop


class TaskCancelled(Cancelled, CancelledError):
    """The one class of all cancellations in a run, caught by `except Cancelled` and by `except CancelledError`."""


TaskCancelled.__name__ = Cancelled.__name__  # a stored run may have given this name to a step


class Waiter(Protocol):
    """A task, a timer or a `Join` that waits for a `DirectWait`."""

    def wake(self, part: Any, /) -> None:
        """Go on, since `part` has a result."""


class DirectWait:
    """An awaitable that is no future. The cancellation of a task only takes that task from the `waiters`."""

    __slots__ = ("loop", "waiters")

    loop: DrivenLoop
    waiters: list[Waiter]

    def __await__(self) -> Generator[Any, None, Any]:
        raise NotImplementedError

    def add_waiter(self, waiter: Waiter) -> None:
        """Have a waiter woken by the result."""
        self.waiters.append(waiter)

    def remove_waiter(self, waiter: Waiter) -> None:
        """Forget a waiter that has given up."""
        self.waiters.remove(waiter)


class LoopCallback:
    """A call that waits in the queue of a loop, with the methods of `asyncio.Handle`."""

    __slots__ = ("_function", "_values", "context")

    def __init__(self, function: Callable[..., object], values: tuple[object, ...], context: Context | None) -> None:
        self._function: Callable[..., object] | None = function
        self._values = values
        self.context = copy_context() if context is None else context

    def advance(self) -> None:
        """Make the call, unless `cancel` came first."""
        if self._function is not None:
            self._function(*self._values)

    def cancel(self) -> None:
        """Drop the call."""
        self._function = None
        self._values = ()

    def cancelled(self) -> bool:
        """Return whether the call was dropped."""
        return self._function is None


class LoopTimer(LoopCallback):
    """A call at the loop's time `due_s`, with the methods of `asyncio.TimerHandle`."""

    __slots__ = ("due_s",)

    due_s: float

    def when(self) -> float:
        """Return the loop's time of the call."""
        return self.due_s


class NumberedFuture:
    """A mixin for the futures of a loop, which hash by number and report errors to the loop."""

    __slots__ = ()

    number: int

    def __hash__(self) -> int:
        return self.number

    def __await__(self: Any) -> Generator[Any, None, Any]:
        if self.cancelled():
            self.result()
        return Future.__await__(self)

    def result(self: Any) -> Any:
        """Return the result. A cancellation is raised in the class that the loop's tasks get."""
        try:
            return Future.result(self)
        except CancelledError as error:
            raise self._loop.cancellation(*error.args) from None

    def set_exception(self: Any, error: type | BaseException, /) -> None:
        """End the future by an error. The garbage collector would report an unread error at no certain moment."""
        Future.set_exception(self, error)
        self._loop.note_error(self)

    @property
    def is_error_read(self: Any) -> bool:
        """Whether somebody has awaited a future that has failed, or has asked for its result or its error."""
        return not self._log_traceback

    @property
    def unread_error(self: Any) -> BaseException:
        """The error of a future that has failed. To take it here does not count as reading it."""
        error = self._exception
        assert isinstance(error, BaseException)
        return error


class LoopFuture(NumberedFuture, Future[Any]):
    """The future of `loop.create_future()`."""

    __slots__ = ("number",)


class LoopTask(NumberedFuture, asyncio.Task[Any]):
    """A coroutine on a loop. The base `asyncio.Task` serves `isinstance`; only the part `Future` is used.

    `parent` is the number of the task's maker, at the line `place`. `on_end` hears of the end before callbacks.
    """

    __slots__ = (
        "_cancellations", "_coro", "_fut_waiter", "_must_cancel", "_name", "_thrown",
        "awaited", "context", "is_gathered", "is_shielded", "number", "on_end", "parent", "place",
    )  # fmt: skip

    _loop: DrivenLoop

    def __init__(
        self, loop: DrivenLoop, coroutine: Coroutine[object, None, object], context: Context | None = None
    ) -> None:
        Future.__init__(self, loop=loop)
        self._coro = coroutine
        self._name = ""
        self._fut_waiter: Future[Any] | None = None
        self._must_cancel = False
        self._cancellations = 0
        self._thrown: BaseException | None = None  # at its await, when the task goes on
        self.awaited: DirectWait | None = None
        self.context = copy_context() if context is None else context
        self.on_end: Callable[[Any, BaseException | None], None] | None = None
        self.is_gathered = False  # `asyncio.gather` has made the task of a coroutine
        self.is_shielded = False
        self.parent = 0 if loop.task is None else loop.task.number
        self.place: str = "" if loop.task is None else loop.task.place
        loop.last_task += 1
        self.number = loop.last_task
        loop.tasks[self.number] = self
        loop.ready.append(self)  # last: `DrivenLoop._begin_at_once` pops this entry

    # --- for the loop
    def advance(self) -> None:
        """Run the coroutine up to the next wait, or to the end."""
        loop = self._loop
        thrown = self._thrown
        self._thrown = None
        if self._must_cancel and not self._has_to_begin():
            self._must_cancel = False
            if thrown is None or isinstance(thrown, Exception):
                thrown = self._cancellation(self._cancel_message)
        loop.task = self
        _enter_task(loop, self)
        try:
            awaited = self._coro.send(None) if thrown is None else self._coro.throw(thrown)
        except StopIteration as end:
            self._end(end.value, self._cancellation(self._cancel_message) if self._must_cancel else None)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            self._end(None, error)
        else:
            if isinstance(awaited, DirectWait) and awaited.loop is loop:
                self.awaited = awaited
                awaited.add_waiter(self)
            else:
                self._wait_for(awaited)
            if self._must_cancel:
                self._must_cancel = not self._cancel_await(self._cancel_message)
        finally:
            _leave_task(loop, self)
            loop.task = None
        if thrown is not None and isinstance(thrown, CancelledError):
            loop.note_cancellation(thrown)

    def _has_to_begin(self) -> bool:
        """Return whether the task only stands for a step or the like, which only an await can cancel."""
        coroutine: Any = self._coro
        if getattr(coroutine, "__name__", "") != WRAPPER_NAME:
            return False
        return not (getattr(coroutine, "cr_suspended", False) or getattr(coroutine, "gi_suspended", False))

    def _wait_for(self, awaited: object) -> None:
        loop = self._loop
        if awaited is None:  # `asyncio.sleep(0)`
            loop.ready.append(self)
        elif awaited is self:
            self.interrupt(RuntimeError("a task cannot await itself"), is_queued=False)
        elif isinstance(awaited, Future) and awaited.get_loop() is loop:
            awaited._asyncio_future_blocking = False
            awaited.add_done_callback(self._go_on_after, context=self.context)
            self._fut_waiter = awaited
        else:
            self.interrupt(loop.refusal(f"a {type(awaited).__name__} of another event loop"), is_queued=False)

    def _go_on_after(self, future: Future[Any]) -> None:
        if future is not self._fut_waiter:  # `interrupt` came between
            return
        self._fut_waiter = None
        try:
            Future.result(future)
        except CancelledError as error:
            self._thrown = self._loop.cancellation(*error.args)
        except BaseException as error:
            self._thrown = error
        self.advance()

    def _end(self, value: object, error: BaseException | None) -> None:
        loop = self._loop
        del loop.tasks[self.number]
        self._must_cancel = False
        if error is None:
            Future.set_result(self, value)
        elif loop.note_end_by(self, error):  # it counts as cancelled
            Future.cancel(self, *error.args[:1])
        else:
            NumberedFuture.set_exception(self, error)
        if self.on_end is not None:
            self._log_traceback = False  # `on_end` takes the error, so the error counts as read
            self.on_end(value, error)
            self.on_end = None

    def wake(self, _part: DirectWait, /) -> None:
        """Queue the task, since the awaited `DirectWait` has a result."""
        self.awaited = None
        self._loop.ready.append(self)

    def interrupt(self, error: BaseException, *, is_queued: bool = True) -> None:
        """Raise an error at the await of the task. A task that awaits nothing `is_queued` already, or is running."""
        self._thrown = error
        if self.awaited is not None:
            self.awaited.remove_waiter(self)
        if self.awaited is not None or self._fut_waiter is not None or not is_queued:
            self._loop.ready.append(self)
        self.awaited = None
        self._fut_waiter = None

    def forget(self) -> None:
        """Drop all links of an unloaded task, so that no cycle keeps the run in memory."""
        self.awaited = None
        self.on_end = None
        self._fut_waiter = None
        self._thrown = None

    # --- cancellation
    def cancel(self, msg: object = None) -> bool:
        """Cancel the task, by cancelling the awaited future or command."""
        loop = self._loop
        if self.done() or loop.is_unloaded:
            return False
        loop.check_caller()
        self._cancellations += 1
        queued_before = len(loop.ready)
        if not self._cancel_await(msg):
            self._must_cancel = True
            self._cancel_message = msg
        loop.note_cancel(self, sys._getframe(1), queued_before)
        return True

    def _cancel_await(self, message: object) -> bool:
        if self.awaited is not None:
            self.interrupt(self._cancellation(message))
            return True
        return self._fut_waiter is not None and self._fut_waiter.cancel(msg=message)

    def _cancellation(self, message: object) -> CancelledError:
        return self._loop.cancellation() if message is None else self._loop.cancellation(message)

    def cancelling(self) -> int:
        """Return the calls of `cancel` that no `uncancel` has taken back."""
        return self._cancellations

    def uncancel(self) -> int:
        """Take one `cancel` back, as a `timeout` does before raising `TimeoutError` instead."""
        if self._cancellations:
            self._cancellations -= 1
            if not self._cancellations and sys.version_info >= (3, 13):
                self._must_cancel = False
        return self._cancellations

    # --- the rest of `asyncio.Task`
    def exception(self) -> BaseException | None:
        """Return the task's error. An error that asyncio only inspects or drops does not count as read."""
        if self._log_traceback:  # asyncio's flag for an error that nobody has read
            is_read = self._loop.note_reading(self, sys._getframe(1))
            if not is_read:
                return self._exception
        return Future.exception(self)

    def get_coro(self) -> Any:
        """Return the task's coroutine."""
        return self._coro

    def get_context(self) -> Context:
        """Return the task's context variables."""
        return self.context

    def get_name(self) -> str:
        """Return the task's name. The default is the same in each replay."""
        return self._name or f"Task-{self.number - self._loop.first_number}"

    def set_name(self, value: object, /) -> None:
        """Give the task a name."""
        self._name = str(value)

    def get_stack(self, *, limit: int | None = None) -> list[FrameType]:
        """Return the frames in which the task waits, the outermost first."""
        return list(waiting_frames(self._coro))[:limit]

    def __repr__(self) -> str:
        return f"<Task {self._state.lower()} name={self.get_name()!r}>"


def error_of(future: Future[Any]) -> BaseException | None:
    """Return the error of a future. Unlike after `exception`, the error still counts as unread."""
    return future._exception


def has_unread_error(future: Future[Any]) -> bool:
    """Return whether a future has failed, and nobody has read its error."""
    return future._log_traceback
