"""Runs what actors give to `self.call` and `self.in_thread`. Whatever that code raises is a result for its actor."""

from __future__ import annotations

import asyncio
import inspect
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from functools import partial
from typing import Any, TypeAlias

from zactor.errors import ZactorError
from zactor.world import Call, InThread, Threads, as_result

Outcome: TypeAlias = tuple[Any, BaseException | None]
"""A value, or an error. No error passes through a future, which has its own ways with StopIteration and SystemExit."""


class CallCancelled(ZactorError):
    """A coroutine of `self.call` was cancelled by its library."""


class LibraryCalls:
    """The coroutines and threads of one world. `complete(token, value, error)` gets their results."""

    def __init__(self, complete: Callable[[int, Any, BaseException | None], None]) -> None:
        self._complete = complete
        self._loop = asyncio.get_running_loop()
        self._futures: dict[int, asyncio.Future[Outcome]] = {}
        self._pools: weakref.WeakKeyDictionary[Threads, ThreadPoolExecutor] = weakref.WeakKeyDictionary()
        # Not the loop's own pool: actors that fill it would keep libraries from looking up the names of hosts.
        self._shared: ThreadPoolExecutor | None = None

    def begin(self, token: int, operation: Call | InThread, context: Context) -> None:
        """Start a call in a context."""
        future: asyncio.Future[Outcome]
        if isinstance(operation, Call):
            future = self._loop.create_task(_awaited(operation), context=context)
        else:
            future = self._loop.run_in_executor(self._pool(operation.threads), context.run, _run, operation)
        self._futures[token] = future
        future.add_done_callback(partial(self._done, token))

    def cancel(self, token: int) -> None:
        """Give up a call. A function that a thread has begun runs on."""
        future = self._futures.pop(token, None)
        if future is not None:
            future.cancel()

    def close(self) -> None:
        """Give up all calls, and let the threads end."""
        for token in list(self._futures):
            self.cancel(token)
        for pool in (*self._pools.values(), self._shared):
            if pool is not None:
                pool.shutdown(wait=False, cancel_futures=True)

    def _pool(self, threads: Threads | None) -> ThreadPoolExecutor:
        """Return a pool. That of an actor ends with it: its threads end when nobody refers to the pool."""
        if threads is None:
            self._shared = self._shared or ThreadPoolExecutor(thread_name_prefix="in_thread")
            return self._shared
        if threads not in self._pools:
            self._pools[threads] = ThreadPoolExecutor(threads.count, thread_name_prefix=f"in_thread of {threads.name}")
        return self._pools[threads]

    def _done(self, token: int, future: asyncio.Future[Outcome]) -> None:
        if self._futures.pop(token, None) is None:
            return
        value, error = (None, CallCancelled("the coroutine was cancelled")) if future.cancelled() else future.result()
        self._complete(token, value, error)


async def _awaited(call: Call) -> Outcome:
    try:
        value = call.function(*call.values, **call.keywords)
        return await value if inspect.isawaitable(value) else value, None
    except (asyncio.CancelledError, GeneratorExit):
        raise
    except BaseException as error:
        if isinstance(error, RuntimeError) and str(error).startswith("Task got bad yield: Wait("):
            own = "self.ask, self.sleep or another call of self"
            return None, TypeError(f"a coroutine of self.call cannot await {own}: await that in the handler")
        return None, as_result(error)


def _run(call: InThread) -> Outcome:
    try:
        value = call.function(*call.values, **call.keywords)
        return asyncio.run(value) if inspect.iscoroutine(value) else value, None
    except BaseException as error:
        return None, as_result(error)
