"""`DrivenLoop` is an event loop that never waits: the owner wakes something, and calls `run_ready`. Pure.

A loop of asyncio orders work by a clock and by sockets, so no two executions are alike. This loop has one queue,
first in and first out, and no input but the owner. A subclass supplies the timers, and handles refusals.

The loop runs inside a callback of the process's own loop. So `_enter` hides that loop from the code: else a task, or
the end of an async generator, would land there, outside of any turn. Read `run_ready`, then `unload`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sys
from _thread import get_ident
from asyncio import CancelledError, Future, _get_running_loop, _set_running_loop
from asyncio.tasks import _enter_task, _leave_task, _register_task
from collections.abc import Callable, Coroutine
from contextvars import Context
from types import AsyncGeneratorType, CoroutineType, FrameType
from typing import TYPE_CHECKING, Any, ClassVar

import msgspec

from zactor.kernel.events import is_muted
from zactor.sansio.loop.set_order import (
    ANYIO_CANCELS,
    AS_COMPLETED,
    CancelOrder,
    CancelRepeats,
    Gathering,
    GivenOrder,
    NumberedGathering,
)
from zactor.sansio.loop.tasks import DirectWait, LoopCallback, LoopFuture, LoopTask
from zactor.system.introspection.frames import (
    WRAPPER_NAME,
    as_coroutine,
    asyncio_function,
    maker_of_task,
    unstarted_coroutines,
)

CALLBACKS_MAX = 250_000
"""Callbacks of one `run_ready`, beyond which the tasks spin. A full history of tasks needs a fifth as many."""

EXITS_MAX = 100
"""Exceptions that are to end a task. A task that swallows so many stays suspended."""

_TASK_IS_OF_THREAD = sys.version_info >= (3, 14)
"""Whether a thread has one current task. Before, each loop had a current task."""

_SHIELD = asyncio.shield.__code__

_GATHERING_INIT = Gathering.__init__.__code__

_WAITS_FOR_THREAD = (
    "wrap_future",
    "run_sync_in_worker_thread",  # anyio 3
    "AsyncIOBackend.run_sync_in_worker_thread",  # anyio 4.0 to 4.16
    "WorkerThreadPool.submit",  # anyio 4.17
)
"""The functions of anyio and asyncio that make a future for a thread, without `run_in_executor`."""

_OUTSIDE = {
    "a thread": "run_in_executor set_default_executor",
    "a subprocess": "subprocess_exec subprocess_shell connect_read_pipe connect_write_pipe",
    "a signal of the process": "add_signal_handler remove_signal_handler",
    "an event loop of its own": "run_forever run_until_complete stop close set_task_factory set_exception_handler",
    "a socket": (
        "getaddrinfo getnameinfo create_connection create_server connect_accepted_socket create_datagram_endpoint"
        " add_reader add_writer remove_reader remove_writer sock_recv sock_recv_into sock_recvfrom sock_recvfrom_into"
        " sock_sendall sock_sendto sock_connect sock_accept"
    ),
    "a socket of Unix": "create_unix_connection create_unix_server",
    "TLS": "start_tls",
    "sendfile": "sendfile sock_sendfile",
}
"""The methods of a loop that are refused, by the resource to name in the error."""

if TYPE_CHECKING:
    _AbstractLoop: Any = object  # its stubs demand each method of `_OUTSIDE`
else:
    _AbstractLoop = asyncio.AbstractEventLoop


class Unloaded(BaseException):
    """Ends the tasks of a loop that is dropped. After a `GeneratorExit` no `TaskGroup` could await any more."""


class _Outer(msgspec.Struct, gc=False):
    """The loop of the thread before `_enter`, with the current task and the hooks for async generators."""

    loop: Any
    task: Any
    hooks: Any


class DrivenLoop(_AbstractLoop):  # type: ignore[misc]
    """The queue and the tasks of a loop. After a `failure` no more code runs."""

    cancellation: ClassVar[type[CancelledError]] = CancelledError
    make_callback: Any = LoopCallback
    callbacks_factor = 1
    is_eager_in_any_context = False  # a given context may be entered already, and then asyncio raises
    end_generator: Any = None  # a subclass that holds no generators closes the dropped ones in this method

    # Most runs never set these, and so pay no memory for them.
    is_cancelled = False
    uses_asyncio = False
    generators: tuple[()] | list[AsyncGeneratorType[Any, Any]] = ()
    _generators_max = 64
    _futures = 0
    _given_order: GivenOrder | None = None
    _cancel_repeats: CancelRepeats | None = None
    _cancel_order: CancelOrder | None = None

    def __init__(self) -> None:
        self.ready: list[LoopTask | LoopCallback] = []
        self.tasks: dict[int, LoopTask] = {}  # by their numbers, until they end
        self.task: LoopTask | None = None  # while its code runs
        self.first_number = 0
        self.last_task = 0
        self.failure: Exception | None = None
        self.is_unloaded = False
        self.thread = 0  # while `run_ready` runs; asking asyncio for the running loop is a system call in Python 3.11

    # --- for the owner
    def run_ready(self) -> None:
        """Run tasks and callbacks first in, first out, until the queue is empty."""
        ready = self.ready
        if self._cancel_repeats is not None:
            ready += self._cancel_repeats.resting
            self._cancel_repeats = None
        is_silent = is_muted.get()
        self.thread = get_ident()
        outer = self._enter()
        try:
            # Stored histories rely on this order: another order would give a replay's commands other numbers.
            for entry in ready:  # the list grows meanwhile
                if self.failure is not None:
                    break
                context = entry.context
                if context.get(is_muted, False) != is_silent:  # a task outlives the replay that has made it
                    context.run(is_muted.set, is_silent)
                try:
                    context.run(entry.advance)
                except KeyboardInterrupt:
                    raise
                except BaseException as error:
                    self.callback_failed(error)
                if self._cancel_order is not None:
                    self._cancel_order.sort(ready)
                    self._cancel_order = None
                if len(ready) > CALLBACKS_MAX * self.callbacks_factor:
                    self.stop_spinning()
        finally:
            self.thread = 0
            entry = None  # type: ignore[assignment]  # a traceback may hold this frame, which must not hold a task
            ready.clear()  # not earlier: `CancelOrder` keeps indexes, and `ending.py` reads `ready[-1]`
            self._leave(outer)

    def _enter(self) -> _Outer:
        outer = _Outer(_get_running_loop(), None, sys.get_asyncgen_hooks())
        if _TASK_IS_OF_THREAD and outer.loop is not None:
            outer.task = asyncio.current_task(outer.loop)
            if outer.task is not None:
                _leave_task(outer.loop, outer.task)
        _set_running_loop(self)
        sys.set_asyncgen_hooks(self.note_generator, self.end_generator)
        return outer

    def _leave(self, outer: _Outer) -> None:
        sys.set_asyncgen_hooks(*outer.hooks)
        _set_running_loop(outer.loop)
        if outer.task is not None:
            _enter_task(outer.loop, outer.task)

    def note_generator(self, generator: Any, /) -> None:
        """Hold an async generator. The garbage collector would run a `finally` at another moment in each replay."""
        if not isinstance(self.generators, list) or len(self.generators) >= self._generators_max:
            self.generators = [each for each in self.generators if each.ag_frame is not None]
            self._generators_max = 2 * len(self.generators) + DrivenLoop._generators_max
        self.generators.append(generator)

    def unload(self, attributes: dict[str, object] | None = None) -> None:
        """End all tasks at once. `finally` blocks run, but each await raises, and no callback is called."""
        self.is_unloaded = True
        if not (self.tasks or self.generators):
            return
        tasks = list(self.tasks.values())
        has_several = self.uses_asyncio or len(tasks) > 1
        unstarted = unstarted_coroutines([attributes, *(task.get_coro() for task in tasks)]) if has_several else ()
        outer = self._enter()
        try:
            # A semaphore finds its oldest waiter at once, and its newest one only after all others.
            for task in tasks if self.uses_asyncio else reversed(tasks):
                self._unload_task(task)
            for generator in list(self.generators):
                if generator.ag_frame is not None:
                    Context().run(_throw_until_end, as_coroutine(generator.aclose()), has_to_begin=True)
        finally:
            self._leave(outer)
        for coroutine in (*unstarted, *(task.get_coro() for task in self.tasks.values())):
            with contextlib.suppress(RuntimeError):  # it swallows all exceptions
                coroutine.close()
        self.tasks.clear()
        self.ready.clear()
        self.generators = ()

    def _unload_task(self, task: LoopTask) -> None:
        _enter_task(self, task)
        try:
            task.context.run(_throw_until_end, task.get_coro())
        finally:
            _leave_task(self, task)
        task.forget()

    # --- for subclasses
    def refusal(self, what: str) -> BaseException:
        """Return the exception for code that uses `what`, such as "a socket"."""
        raise NotImplementedError

    def callback_failed(self, error: BaseException) -> None:
        """Take an error that no task can get."""
        raise NotImplementedError

    def stop_spinning(self) -> None:
        """Set the `failure` of tasks that never wait."""
        raise NotImplementedError

    def check_caller(self) -> None:
        """Raise if the caller must not wake a task."""

    def check_new_future(self, caller: FrameType) -> None:
        """Raise if the caller must not wait."""

    def check_unknown_order(self) -> None:
        """Raise if `as_completed` must not begin coroutines in an arbitrary order."""

    def note_task(self, task: LoopTask, maker: FrameType) -> None:
        """Hear of a task of `create_task`."""

    def note_error(self, future: Future[Any]) -> None:
        """Hear of a task or a future that has failed."""

    def note_cancellation(self, thrown: CancelledError) -> None:
        """Hear of a cancellation that a task has got."""

    def note_end_by(self, _task: LoopTask, error: BaseException, /) -> bool:
        """Hear that an error ends a task. Return whether the task counts as cancelled."""
        return isinstance(error, CancelledError)

    def note_reading(self, _task: LoopTask, _caller: FrameType, /) -> bool:
        """Hear of a call of `task.exception()`. Return whether its caller takes care of the error."""
        return True

    def note_cancel(self, task: LoopTask, caller: FrameType, queued_before: int) -> None:
        """Have the tasks that anyio cancels together woken in a fixed order."""
        if caller.f_code.co_qualname != ANYIO_CANCELS:
            return
        if self._cancel_order is not None and self._cancel_order.end != queued_before:
            self._cancel_order.sort(self.ready)
            self._cancel_order = None
        if self._cancel_order is None:
            self._cancel_order = CancelOrder(queued_before)
        self._cancel_order.add(task, self.ready)

    # --- for asyncio
    def begin_asyncio(self) -> None:
        """Note the first use of asyncio, and show `all_tasks` the tasks so far."""
        self.uses_asyncio = True
        for task in self.tasks.values():
            _register_task(task)

    def create_task(
        self, coro: object, *, name: object = None, context: Context | None = None, eager_start: bool | None = None
    ) -> LoopTask:
        """Make a task for a coroutine, or for a step or the like."""
        self.check_caller()
        if not self.uses_asyncio:
            self.begin_asyncio()
        maker = maker_of_task(sys._getframe(1))
        function = asyncio_function(maker)
        if function in AS_COMPLETED:
            coro = self._next_given(maker, coro)
        if coro.__class__ is not CoroutineType:
            if isinstance(coro, DirectWait):
                coro = as_coroutine(coro)
            elif not asyncio.iscoroutine(coro):
                raise TypeError(f"a coroutine was expected, got {coro!r}")
        task = LoopTask(self, coro, context)
        task.is_gathered = function == "gather"
        task.is_shielded = function == "shield"
        if name is not None:
            task.set_name(name)
        _register_task(task)
        self.note_task(task, maker)
        if eager_start and (context is None or self.is_eager_in_any_context) and not self.is_unloaded:
            self._begin_at_once(task)
        return task

    def _begin_at_once(self, task: LoopTask) -> None:
        self.ready.pop()  # `LoopTask.__init__` has queued the task last, so `note_task` must queue nothing
        parent = self.task
        outer = self._enter()
        try:
            task.context.run(task.advance)
        finally:
            self._leave(outer)
            self.task = parent  # `advance` has left None

    def _next_given(self, maker: FrameType, asked: Any) -> object:
        """Return the coroutine for the next task of an `as_completed`."""
        if self._given_order is None or not self._given_order.left:  # the last call has used up its list
            self._given_order = GivenOrder(maker)
        if not self._given_order.is_known:
            self.check_unknown_order()
            return asked
        if asked.__name__ == WRAPPER_NAME:
            asked.close()  # `given` gets a new wrapper, and nobody awaits this one
        given = self._given_order.left.pop()
        return given if asyncio.iscoroutine(given) else as_coroutine(given)

    def create_future(self) -> LoopFuture:
        """Make a future that hashes by number."""
        caller = sys._getframe(1)
        if caller.f_code.co_qualname in _WAITS_FOR_THREAD:
            raise self.refusal("a thread")
        self.check_new_future(caller)
        if caller.f_code is _SHIELD:
            _shield_gathered(caller.f_locals["inner"])
        future = LoopFuture(loop=self)
        future.number = self._next_future()
        return future

    def _next_future(self) -> int:
        if not self.uses_asyncio:
            self.begin_asyncio()
        self._futures += 1
        return self.first_number + self._futures

    def get_debug(self) -> bool:
        """Return False. Each new future asks this, so the loop sees the futures that pass by `create_future`."""
        caller = sys._getframe(1)
        if caller.f_code is _GATHERING_INIT:
            gathering = caller.f_locals["self"]
            gathering.__class__ = NumberedGathering  # `gather` has no hook for the class of its future
            gathering.number = self._next_future()
        elif caller.f_code.co_qualname in _WAITS_FOR_THREAD:
            raise self.refusal("a thread")
        return False

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Context | None = None) -> LoopCallback:
        """Queue a call."""
        self.check_caller()
        if not self.uses_asyncio:
            self.begin_asyncio()
        entry: LoopCallback = self.make_callback(callback, args, context)
        if args and getattr(callback, "__qualname__", "") == ANYIO_CANCELS:
            self._cancel_repeats = self._cancel_repeats or CancelRepeats()
            if self._cancel_repeats.lets_rest(args[0], entry):
                return entry
        self.ready.append(entry)
        return entry

    call_soon_threadsafe = call_soon

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Take an error that asyncio cannot raise. An unread error has come by `note_error` before."""
        if "exception" in context and "future" not in context:
            self.callback_failed(context["exception"])

    def get_task_factory(self) -> None:
        """Return None: all tasks are of the class `LoopTask`."""

    def get_exception_handler(self) -> None:
        """Return None: the owner gets all errors."""

    def is_running(self) -> bool:
        """Return True until the loop is unloaded."""
        return not self.is_unloaded

    def is_closed(self) -> bool:
        """Return whether the loop is unloaded."""
        return self.is_unloaded


def _shield_gathered(future: object) -> None:
    """Let the coroutines in `shield(gather(...))` count as given to `shield`."""
    if isinstance(future, Gathering):
        for child in future._children:
            _shield_gathered(child)
    elif isinstance(future, LoopTask) and future.is_gathered:
        future.is_shielded = True


def _throw_until_end(coroutine: Coroutine[object, None, object], *, has_to_begin: bool = False) -> None:
    is_muted.set(True)
    try:
        if has_to_begin:
            coroutine.send(None)
        for _ in range(EXITS_MAX):
            coroutine.throw(Unloaded())
    except KeyboardInterrupt:
        raise
    except BaseException:  # this end is no part of the history, so its outcome means nothing
        return


def _refuse(loop: DrivenLoop, what: str, /, *_values: object, **_named: object) -> Future[Any]:
    if loop.failure is not None or loop.is_unloaded:  # code that swallows all exceptions in a loop stays at this await
        return loop.create_future()
    raise loop.refusal(what)


for _what, _names in _OUTSIDE.items():
    for _name in _names.split():
        setattr(DrivenLoop, _name, functools.partialmethod(_refuse, _what))
