"""The worker threads of a program, which are those of `run_in_executor` and of anyio. No real thread is started.

A function runs in one piece: at once, or as the seed draws just before its result comes. That is after a short
simulated time, so other tasks run meanwhile.
"""

from __future__ import annotations

import asyncio
import functools
import random
import threading
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import Context
from types import FunctionType
from typing import Any

from zactor.sansio.loop.tasks import LoopFuture
from zactor.sim.guards.escapes import is_users_file

THREAD_S_MIN = 0.0001
THREAD_S_MAX = 0.002
"""The time until a thread's result comes is drawn between these, so threads end in any order."""


class WorkerThreads:
    """The executors of one loop."""

    def __init__(self, loop: Any, rng: random.Random) -> None:
        self.default: Any = None
        self.is_default_shut = False
        self._loop = loop
        self._rng = rng
        _adapt_anyio()

    def submit(self, executor: Any, function: Callable[..., Any], values: tuple[Any, ...]) -> LoopFuture:
        """Return the future for a call in a thread of an executor, or of the default one."""
        if executor is None and self.is_default_shut:
            raise RuntimeError("Executor shutdown has been called")
        executor = self.default if executor is None else executor
        facts = {} if executor is None else vars(executor)
        if executor is not None and (
            type(executor).submit is not ThreadPoolExecutor.submit or facts.get("_initializer")
        ):
            raise self._loop.refusal("another executor than a plain ThreadPoolExecutor", "pass None as the executor")
        if facts.get("_shutdown"):
            raise RuntimeError("cannot schedule new futures after shutdown")
        keeps_order = facts.get("_max_workers") == 1
        span_s = THREAD_S_MAX if keeps_order else self._rng.uniform(THREAD_S_MIN, THREAD_S_MAX)
        future: LoopFuture = self._loop.create_future()
        if executor is None and self._rng.randrange(2):  # a program may wait for its own executor by `shutdown`
            late = _from_this_line(function)
            self._loop.call_later(span_s, self._work, future, 0, late, values, context=Context())
        else:
            Context().run(self._work, future, span_s, function, values)
        return future

    def _work(self, future: LoopFuture, span_s: float, function: Callable[..., Any], values: tuple[Any, ...]) -> None:
        try:
            with self._as_other_thread():
                result = function(*values)
        except (Exception, SystemExit, asyncio.CancelledError) as error:
            self._loop.call_later(span_s, self._end, future, None, error)
        else:
            self._loop.call_later(span_s, self._end, future, result, None)

    def _end(self, future: LoopFuture, result: object, error: BaseException | None) -> None:
        if future.cancelled():
            return
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)
            self._loop.expect_reading(future)

    @contextmanager
    def _as_other_thread(self) -> Iterator[None]:
        """Hide the loop, and refuse to wait for it or for another thread, since neither can run meanwhile."""
        real_wait = threading.Condition.wait
        running = asyncio._get_running_loop()  # noqa: SLF001

        def wait(condition: threading.Condition, timeout: float | None = None) -> bool:
            if threading.get_ident() != self._loop.thread or timeout == 0:
                return real_wait(condition, timeout)
            raise self._loop.refusal("a thread that waits for the loop or for a thread", "make the function async")

        setattr(threading.Condition, "wait", wait)  # noqa: B010 - of events, queues and concurrent futures, too
        asyncio._set_running_loop(None)  # noqa: SLF001
        try:
            yield
        finally:
            asyncio._set_running_loop(running)  # noqa: SLF001
            setattr(threading.Condition, "wait", real_wait)  # noqa: B010


def _from_this_line(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function whose call has a frame at the program's current line, so that an escape can name that line."""
    frames = [each for each, _ in traceback.walk_stack(None) if is_users_file(each.f_code.co_filename)]
    if not frames:
        return function
    code = (lambda call, *values: call(*values)).__code__
    place = frames[0]
    code = code.replace(co_filename=place.f_code.co_filename, co_firstlineno=place.f_lineno, co_name="<thread>")
    return functools.partial(FunctionType(code, place.f_globals), function)


@functools.cache
def _adapt_anyio() -> None:
    """Have anyio use `to_thread` within a program. Without anyio 4, its threads stay escapes."""
    with suppress(ImportError, AttributeError):
        from anyio import CancelScope
        from anyio._backends._asyncio import AsyncIOBackend
        from anyio._core._eventloop import claim_worker_thread, threadlocals

        real = AsyncIOBackend.run_sync_in_worker_thread

        def work(loop: object, scope: CancelScope, function: Callable[..., Any], values: tuple[Any, ...]) -> Any:
            with claim_worker_thread(AsyncIOBackend, loop):
                threadlocals.current_cancel_scope = scope
                try:
                    return function(*values)
                finally:
                    del threadlocals.current_cancel_scope

        async def simulated(func: Any, args: Any, abandon_on_cancel: bool = False, limiter: Any = None) -> Any:
            await AsyncIOBackend.checkpoint()
            async with limiter or AsyncIOBackend.current_default_thread_limiter():
                scope: Any = CancelScope(shield=not abandon_on_cancel)
                with scope:
                    seen = scope if abandon_on_cancel else scope._parent_scope or scope  # noqa: SLF001
                    return await asyncio.to_thread(work, asyncio.get_running_loop(), seen, func, args)

        def run_sync(*values: Any, **named: Any) -> Any:
            threads = getattr(asyncio._get_running_loop(), "threads", None)  # noqa: SLF001
            return (simulated if isinstance(threads, WorkerThreads) else real)(*values, **named)

        setattr(AsyncIOBackend, "run_sync_in_worker_thread", staticmethod(run_sync))  # noqa: B010
