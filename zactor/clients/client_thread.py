"""The thread in which a `Client` runs its `AsyncClient`, and the calls from other threads into that loop.

Under gevent, a `threading.Thread` is only a greenlet. An asyncio loop in there would count as running for all requests
of the process, and Django would refuse their queries. So the loop always gets a real thread. A caller must not wait
for that thread by a real lock, which would stop all greenlets: a caller waits in gevent's hub instead.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import importlib
import logging
import os
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from zactor.clients.aio import AsyncClient, check_usable
from zactor.clients.connection import CLOSE_S
from zactor.errors import ActorFailed, OutcomeUnknown
from zactor.system.threads import is_under_gevent, unpatched

A = TypeVar("A")


def _real_lock() -> Any:
    """Return a lock of the operating system, also under gevent."""
    return unpatched("_thread", "allocate_lock")()


class ClientThread:
    """Runs an `AsyncClient` in a thread of its own. Only the process that has made the thread may use it."""

    loop: asyncio.AbstractEventLoop
    _entering: asyncio.Task[AsyncClient]

    def __init__(self, client: AsyncClient, *, may_block: bool) -> None:
        self.client = client
        self.is_connected = False
        self.has_sent = False  # a message for whose arrival nobody waits
        self._may_block = may_block
        self._pid = os.getpid()
        self._is_closed = False
        self._undelivered: OutcomeUnknown | None = None
        self._lock = _real_lock()  # between callers, the closer, and the start of the loop
        self._early: list[Callable[[], None]] | None = []  # the calls that have come before the loop runs
        self._closing = asyncio.Event()
        self._thread: threading.Thread | None = None  # None under gevent, where `start` begins a raw thread
        if not is_under_gevent():
            self._thread = threading.Thread(target=self._serve, name="zactor.Client", daemon=True)
        self._is_serving = False

    def start(self) -> None:
        """Start the thread, which connects at once."""
        if self._thread is None:
            # The first hub imports gevent's loop. Two threads in that import would deadlock on gevent's import locks.
            sys.modules["gevent"].get_hub()
            importlib.import_module("gevent.event")
            self._is_serving = True
            unpatched("_thread", "start_new_thread")(self._serve, ())
        else:
            self._thread.start()

    def wait_for_connection(self) -> None:
        """Wait until the client has connected. Raises as entering an `AsyncClient` does."""

        async def entered() -> None:
            await asyncio.shield(self._entering)

        self.wait(entered)
        self.is_connected = True

    @property
    def failure(self) -> BaseException | None:
        """The error with which the connection has failed for good."""
        if self._early is not None or not self._entering.done() or self._entering.cancelled():
            return None
        return self._entering.exception()

    def wait(self, begin: Callable[[], Coroutine[Any, Any, A]]) -> A:
        """Run a coroutine on the loop, and wait for its result."""
        check_may_wait(self._may_block, self.loop if self._early is None else None)
        check_usable(self._pid, self._is_closed)  # before the lock: at a fork another thread may have held the lock
        call = _GreenCall(begin) if self._thread is None else _Call(begin)
        try:
            with self._lock:
                check_usable(self._pid, self._is_closed)
                self._soon(call.start)
            return call.result()
        except ActorFailed as failure:
            failure.__traceback__ = None  # the frames of the loop say nothing, and a bare `raise` adds none
            raise
        finally:
            if not call.is_done:  # a Ctrl-C or a timeout of gevent came, so nobody waits for the result
                with self._lock, contextlib.suppress(RuntimeError):  # the loop is closed
                    self._soon(call.cancel)

    def close(self) -> None:
        """Disconnect, and wait for the end of the thread. Raises `OutcomeUnknown` as `AsyncClient.close` does."""
        with self._lock:
            if not self._is_closed:
                self._is_closed = True
                self._soon(self._closing.set)
        if self._thread is not None and self._thread.ident is not None:  # else a Ctrl-C came during the start
            self._thread.join()
        while self._is_serving:
            sys.modules["gevent"].sleep(0.005)
        problem = self._undelivered
        self._undelivered = None
        if problem is not None:
            raise problem

    def note_first_send(self) -> None:
        """Have `close_if_sending` called when the program ends."""
        self.has_sent = True
        _SENDERS.add(self)

    def close_if_sending(self) -> None:
        """Close the client if the end of the program would lose messages, for which `close` waits."""

        async def count_on_the_way() -> int:
            connection = self.client._joined
            return 0 if connection is None else connection.count_on_the_way()

        if self._pid == os.getpid() and not self._is_closed and self.wait(count_on_the_way):
            self.close()

    def _soon(self, function: Callable[[], None]) -> None:
        if self._early is None:
            self.loop.call_soon_threadsafe(function)
        else:
            self._early.append(function)

    def _serve(self) -> None:
        """Make and run the loop. The thread frees everything by itself, so a Ctrl-C in `close` leaves nothing."""
        try:
            with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
                runner.run(self._until_closed())
        finally:
            if self._thread is None:  # gevent's selector has given this thread a hub, with files of its own
                sys.modules["gevent"].get_hub().destroy(destroy_loop=True)
            self._is_serving = False

    async def _until_closed(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._entering = asyncio.create_task(self.client.__aenter__())
        with self._lock:
            for function in self._early or ():
                self.loop.call_soon(function)
            self._early = None
        await self._closing.wait()
        self._entering.cancel()
        try:
            await self.client.close()
        except OutcomeUnknown as problem:
            self._undelivered = problem
        waiting = asyncio.all_tasks() - {asyncio.current_task()}
        if waiting:  # these tasks hear of the end in their next step
            await asyncio.wait(waiting, timeout=CLOSE_S)


_SENDERS: weakref.WeakSet[ClientThread] = weakref.WeakSet()


@atexit.register  # at the import, so that it runs after a program's own `atexit.register(client.close)`
def _close_open_senders() -> None:
    for thread in list(_SENDERS):
        try:
            thread.close_if_sending()
        except OutcomeUnknown as problem:
            logging.getLogger("zactor.client").warning("%s", problem)


class _Call(Generic[A]):
    """A coroutine that runs on a loop while another thread waits for the result.

    The caller waits by a bare lock: a Ctrl-C at a bad moment may break the condition of `concurrent.futures`.
    """

    def __init__(self, begin: Callable[[], Coroutine[Any, Any, A]]) -> None:
        self._begin = begin
        self._task: asyncio.Task[A] | None = None
        self._pending = _real_lock()
        self._pending.acquire()

    @property
    def is_done(self) -> bool:
        """Whether the result is there."""
        return not self._pending.locked()

    def start(self) -> None:
        """Start the coroutine as a task. Runs in the loop's thread."""
        self._task = asyncio.create_task(self._begin())
        self._task.add_done_callback(self._ended)

    def _ended(self, _task: object) -> None:
        self._pending.release()

    def cancel(self) -> None:
        """Cancel the task. Runs in the loop's thread."""
        if self._task is not None:
            self._task.cancel()

    def result(self) -> A:
        """Wait for the task, and return its result. Runs in the caller's thread."""
        with self._pending:
            assert self._task is not None, "the call is done, so it was begun"
            return self._task.result()


class _GreenCall(_Call[A]):
    """A call whose caller is a greenlet. The loop's thread wakes gevent's hub by an `async_` watcher."""

    def __init__(self, begin: Callable[[], Coroutine[Any, Any, A]]) -> None:
        super().__init__(begin)
        self._event = sys.modules["gevent.event"].Event()
        self._watcher = sys.modules["gevent"].get_hub().loop.async_()
        self._watcher_lock = _real_lock()  # a closed watcher must not be sent

    def _ended(self, _task: object) -> None:
        self._pending.release()
        with self._watcher_lock:
            if self._watcher is not None:
                self._watcher.send()

    def result(self) -> A:
        """Wait for the task while the other greenlets go on, and return its result."""
        self._watcher.start(self._event.set)
        try:
            if not self.is_done:
                self._event.wait()
        finally:
            with self._watcher_lock:
                self._watcher.close()
                self._watcher = None
        return super().result()


def check_may_wait(may_block: bool, own: asyncio.AbstractEventLoop | None) -> None:
    """Raise RuntimeError if a wait would hold up an asyncio loop of this thread."""
    try:
        running = asyncio.get_running_loop()
    except RuntimeError:
        return
    if running is own or not may_block:
        raise RuntimeError(
            "cannot use a Client here: its calls block, and would stall the asyncio loop of this thread; use "
            "AsyncClient and await its methods"
        )
