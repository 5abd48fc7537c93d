"""Runs the code that actors give to `self.call`, `self.in_thread` and `self.iterate`.

An exception of that code is a result like any other: the kernel raises it in the handler that waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from contextvars import Context, copy_context
from functools import partial
from typing import Any, TypeAlias

from zactor.kernel.formats.work import RunningCall
from zactor.live.monitoring.watchdog import calls_of_thread
from zactor.live.output.speakers import speaker
from zactor.system.stacks import suspended_calls
from zactor.system.thread_names import thread_prefix
from zactor.system.threads import thread_pool
from zactor.world import Call, CallCancelled, Given, InThread, Iterate, Threads, as_result

Outcome: TypeAlias = tuple[Any, BaseException | None]
"""A value or an error. Errors travel as values, since a future treats StopIteration and SystemExit specially."""

Complete: TypeAlias = Callable[[int, Any, BaseException | None], None]
"""A callback that gives the kernel the result of an operation: its token, then a value or an error."""

SHARED_THREADS = min(32, (os.cpu_count() or 1) + 4)
"""The number of threads that the actors of a process share. Python's own pools have the same size."""

_CLOSED = "the generator of self.iterate was closed"


class LibraryCalls:
    """Runs the coroutines and thread functions of all actors of one process, and passes each result to `complete`."""

    def __init__(self, complete: Complete) -> None:
        self._complete = complete
        self._loop = asyncio.get_running_loop()
        self._futures: dict[int, asyncio.Future[Outcome]] = {}
        self._pools: weakref.WeakKeyDictionary[Threads, Executor] = weakref.WeakKeyDictionary()
        # Not the loop's default pool: if actors filled that pool, libraries could not look up host names.
        self._shared: Executor | None = None
        self._iterations: dict[asyncio.Task[None], LiveIteration] = {}  # the generators that are still open
        self._interrupted: set[int] = set()  # tokens of interrupted calls that still run in a thread
        self._queued: dict[int, InThread] = {}  # by token; whoever pops a call first runs it, or drops it
        self._running: dict[int, Any] = {}  # the functions that shared threads run now, by token
        self._threads: dict[int, tuple[int, int, Context]] = {}  # id, start and context of each busy thread, by token
        self.on_thread_freed: Callable[[], None] = lambda: None
        """Called when a shared thread has returned from an abandoned call."""
        self._is_closed = False
        self.items = ItemBatches(self._loop)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert self._interrupted <= self._futures.keys(), "an interrupt is forgotten with its call"

    def begin(self, token: int, operation: Call | InThread, context: Context) -> None:
        """Start a coroutine, a function in a thread, or the next step of a generator."""
        future: asyncio.Future[Outcome]
        if isinstance(operation, Iterate):
            self._iterate(token, operation, context)
            return
        if isinstance(operation, Call):
            future = self._loop.create_task(_awaited(operation), context=context)
        else:
            self._queued[token] = operation
            future = self._loop.run_in_executor(self._pool(operation.threads), context.run, self._run_in_thread, token)
        self._futures[token] = future
        future.add_done_callback(partial(self._done, token, context if _shares_loop(operation) else None))

    def _run_in_thread(self, token: int) -> Outcome:
        operation = self._queued.pop(token, None)
        if operation is None:
            return None, None  # the call was cancelled, so nobody gets this
        self._threads[token] = threading.get_ident(), time.monotonic_ns(), copy_context()
        if operation.threads is None:
            self._running[token] = operation.function
        outcome = _run(operation)
        del self._threads[token]
        self._running.pop(token, None)
        if operation.threads is None and token not in self._futures:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self.on_thread_freed)
        return outcome

    def running(self) -> dict[int, RunningCall]:
        """Describe where each coroutine and each busy thread stands, by token."""
        tasks = {token: each for token, each in self._futures.items() if isinstance(each, asyncio.Task)}
        calls = {token: RunningCall(suspended_calls(task.get_coro())) for token, task in tasks.items()}
        for token, (thread, since_ns, context) in self._threads.copy().items():
            if (owner := context.run(speaker)) is not None:
                age_ns = time.monotonic_ns() - since_ns
                calls[token] = RunningCall(calls_of_thread(thread), owner.node, owner.mail.id, age_ns)
        return calls

    def drop_queued(self, token: int) -> bool:
        """Cancel a function that still waits for a free thread. Return whether it did, and so will never run."""
        if self._queued.pop(token, None) is None:
            return False
        self.cancel(token)
        return True

    def abandoned(self) -> list[Any]:
        """Return the functions that still occupy shared threads although their calls were cancelled."""
        return [function for token, function in self._running.copy().items() if token not in self._futures]

    def _iterate(self, token: int, operation: Iterate, context: Context) -> None:
        iteration = operation.iteration
        if self._is_closed or self._loop.is_closed():  # Python frees an iterator of an actor that has ended
            return
        if iteration.state is None:
            pool = None if iteration.threads is None else self._pool(iteration.threads)
            iteration.state = LiveIteration(operation, pool, self._complete, context)
            self._iterations[iteration.state.task] = iteration.state
            iteration.state.task.add_done_callback(self._iterations.pop)
        if operation.is_last:
            iteration.state.close(token)
        else:
            iteration.state.step(token)

    def cancel(self, token: int) -> None:
        """Cancel a call, which then never completes. A function that has begun in a thread runs to its end."""
        self._interrupted.discard(token)
        self._queued.pop(token, None)
        future = self._futures.pop(token, None)
        if future is not None:
            future.cancel()

    def interrupt(self, token: int) -> None:
        """Cancel the coroutine of a call, or the coroutine that its thread will return. The call still completes."""
        future = self._futures.get(token)
        if isinstance(future, asyncio.Task):
            future.cancel()
        elif future is not None:
            self._interrupted.add(token)

    def close(self) -> None:
        """Cancel all calls, and let the threads end."""
        self._is_closed = True
        for iteration in self._iterations.values():
            iteration.close(0)
        for token in list(self._futures):
            self.cancel(token)
        for pool in (*self._pools.values(), self._shared):
            if pool is not None:
                pool.shutdown(wait=False, cancel_futures=True)

    def _pool(self, threads: Threads | None) -> Executor:
        """Return an actor's own thread pool, or the shared pool for None. An actor's pool is freed with the actor."""
        if threads is None:
            self._shared = self._shared or thread_pool(SHARED_THREADS, "in_thread")
            return self._shared
        if threads not in self._pools:
            self._pools[threads] = thread_pool(threads.count, thread_prefix(threads.name))
        return self._pools[threads]

    def _done(self, token: int, context: Context | None, future: asyncio.Future[Outcome]) -> None:
        """Pass a call's result to `complete`, unless the call was cancelled.

        With a `context`, a result that is a coroutine is started instead, and the call completes with its result.
        """
        if self._futures.pop(token, None) is None:
            return
        self.items.deliver_all()
        value, error = (None, CallCancelled("the coroutine was cancelled")) if future.cancelled() else future.result()
        if context is not None and inspect.iscoroutine(value):
            self.begin(token, Call(Given(value), ()), context)
        else:
            self._complete(token, value, error)
        if token in self._interrupted:
            self._interrupted.remove(token)
            self.interrupt(token)


class LiveIteration:
    """Drives one generator of `self.iterate`, item by item.

    The generator stays in one task. A blocking generator runs in the actor's `pool`, or else in one thread made for it.
    Libraries depend on that: a cancel scope of anyio belongs to its task, and a cursor of sqlite3 to its thread.
    """

    def __init__(self, first: Iterate, pool: Executor | None, complete: Complete, context: Context) -> None:
        self._function = first.function
        self._values = first.values
        self._keywords = first.keywords
        self._pool = pool
        self._owns_pool = pool is None
        self._complete = complete
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()  # in a pool of several threads, `close` waits for the step that runs
        self._source: Any = None  # the object that the function has returned
        self._iterator: Any = None
        self._context = Context()
        self._has_thread = False  # whether any step has run in a thread
        self._token = 0  # of the step that is wanted
        self._wanted = asyncio.Event()
        self._closers: list[int] = []  # the tokens of the operations that wait for the close
        self._is_closing = False
        self._error: BaseException | None = RuntimeError(_CLOSED)  # of the last step
        self._close_error: BaseException | None = None
        self.task = self._loop.create_task(self._run(), context=context)
        self.task.add_done_callback(self._report)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert self._is_closing or not self._closers or self.task.done(), "a wait for the close has begun the close"
        assert self._is_closing or self._close_error is None, "only a close can fail to close"
        if not self._is_closing and not self.task.done():
            assert self._token or not self._wanted.is_set(), "an item is fetched only for a handler that waits"
        if self._owns_pool:
            assert (self._pool is not None) == self._has_thread, "only a blocking generator gets a thread"

    def step(self, token: int) -> None:
        """Fetch the next item. The operation completes with `[item]`, or with `[]` at the end."""
        if self._is_closing:
            self._loop.call_soon(self._complete, token, None, RuntimeError(_CLOSED))
        else:
            self._token = token
            self._wanted.set()

    def close(self, token: int) -> None:
        """Close the generator, and complete the operation afterwards. A blocking step runs to its end first."""
        self._closers.append(token)
        if self.task.done():
            self._loop.call_soon(self._report)
        elif not self._is_closing:
            self._is_closing = True
            self.task.cancel()

    def _report(self, _task: object = None) -> None:
        token = self._token
        self._token = 0
        if token:
            self._complete(token, None if self._error else [], self._error)
        closers = self._closers
        self._closers = []
        for token in closers:
            self._complete(token, None, self._close_error)

    async def _run(self) -> None:
        error: BaseException | None = None
        try:
            await self._open()
            while True:
                await self._wanted.wait()
                self._wanted.clear()
                items = await self._next()
                if not items or self._is_closing:
                    break
                token = self._token
                self._token = 0
                self._complete(token, items, None)
        except GeneratorExit:
            raise
        except BaseException as problem:
            error = as_result(problem)
        if self._is_closing:
            self.task.uncancel()
        else:
            self._is_closing = True
            self._error = error
        try:
            await self._close()
        except (Exception, SystemExit) as problem:
            self._close_error = as_result(problem)
        finally:
            if self._owns_pool and self._pool is not None:
                self._pool.shutdown(wait=False)
        self._error = self._error or self._close_error

    async def _open(self) -> None:
        function = self._function
        if function.__class__ is Given or inspect.isasyncgenfunction(function) or inspect.iscoroutinefunction(function):
            self._call()
        else:
            await self._in_thread(self._call)
        if inspect.isawaitable(self._source) and not hasattr(self._source, "__aiter__"):
            self._source = await self._source
        if hasattr(self._source, "__aiter__"):
            self._iterator = aiter(self._source)

    def _call(self) -> None:
        self._source = self._function(*self._values, **self._keywords)

    async def _next(self) -> list[Any]:
        if not hasattr(self._iterator, "__anext__"):
            items: list[Any] = await self._in_thread(self._next_blocking)
            return items
        try:
            return [await anext(self._iterator)]
        except StopAsyncIteration:
            return []

    def _next_blocking(self) -> list[Any]:
        if self._iterator is None:
            self._iterator = iter(self._source)
        try:
            return [next(self._iterator)]
        except StopIteration:
            return []

    async def _close(self) -> None:
        if self._has_thread and not hasattr(self._iterator, "__anext__"):
            await self._in_thread(self._close_blocking)
        for each in self._take_closables():
            close = getattr(each, "aclose", None) or getattr(each, "close", None)
            if close is not None and inspect.isawaitable(closed := close()):
                await closed

    def _close_blocking(self) -> None:
        if not hasattr(self._source, "__aiter__"):
            for each in self._take_closables():
                if hasattr(each, "close"):
                    each.close()

    def _take_closables(self) -> list[Any]:
        """Forget and return the objects to close: the iterator, and its source unless the actor gave the source."""
        is_given = self._function.__class__ is Given and self._source is self._function()
        parts = [self._iterator] if is_given or self._iterator is self._source else [self._iterator, self._source]
        self._iterator = self._source = None
        return parts

    async def _in_thread(self, function: Callable[[], Any]) -> Any:
        def run() -> Outcome:
            with self._lock:
                try:
                    return self._context.run(function), None
                except BaseException as error:
                    return None, as_result(error)

        if not self._has_thread:
            self._has_thread = True
            self._context = copy_context()
            self._pool = self._pool or thread_pool(1, "iterate")
        value, error = await self._loop.run_in_executor(self._pool, run)
        if error is not None:
            raise error
        return value


async def _awaited(call: Call) -> Outcome:
    try:
        value = call.function(*call.values, **call.keywords)
        if inspect.isawaitable(value):
            value = await value
        return value, None
    except (asyncio.CancelledError, GeneratorExit):
        raise
    except BaseException as error:
        if isinstance(error, RuntimeError) and str(error).startswith("Task got bad yield: Wait("):
            own = "self.ask, self.sleep or another call of self"
            return None, TypeError(f"a coroutine of self.call cannot await {own}: await that in the handler")
        return None, as_result(error)


def _shares_loop(call: Call | InThread) -> bool:
    return isinstance(call, InThread) and call.threads is not None and call.threads.shares_loop


def _run(call: InThread) -> Outcome:
    try:
        value = call.function(*call.values, **call.keywords)
        if inspect.iscoroutine(value) and not _shares_loop(call):
            value = asyncio.run(value)
        return value, None
    except BaseException as error:
        if call.threads is not None and call.threads.on_error is not None:
            call.threads.on_error(error)
        return None, as_result(error)


# --- the items that steps emit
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
    """Batches the items that steps emit from any thread.

    Waking the loop for each item would cost a system call, a record and a sync. A fixed delay would slow down a single
    step. So the first item after a rest is delivered at once, and then a pause follows.

    A delivery has the items of one *store*, such as a shard, and the stores take turns. Each store has its own sync. If
    all got their items together, an item would wait for the pause, and then for the syncs of the other stores.
    """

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
