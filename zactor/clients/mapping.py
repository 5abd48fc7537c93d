"""`map` of the clients: its transport, and the inputs of `AsyncClient.map`. See `zactor.kernel.asking.mapping`."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Any

from zactor.clients.addresses import is_routed, without_key
from zactor.clients.blocking_map import LATE_S, ThreadedInput
from zactor.kernel.asking.mapping import Ended, PlainInput, TaskInput, TaskWindow
from zactor.kernel.cell import Wait
from zactor.message import Message
from zactor.system.introspection.waiting_inputs import waits_for_others
from zactor.telemetry.current import caller_trace

if TYPE_CHECKING:
    from zactor.clients.aio import AsyncClient

SLICE_S = 0.002
"""The longest time for which the event loop reads a plain input before it sends the tasks."""


class ClientTransport:
    """Sends the tasks of a `map` by an `AsyncClient`. A wrong node name raises as in `AsyncClient.ask`."""

    def __init__(self, client: AsyncClient, node: str) -> None:
        self._client = client
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._news: Wait | None = None
        self._variables = copy_context()  # later tasks are sent from callbacks, and belong to the caller's trace, too
        self._trace = caller_trace()
        connection = client._fresh_connection()
        self.now_ns = connection.now_ns
        connection.check("ask", node)
        if connection.book.sharded.get(node):
            raise without_key(node)
        self._is_routed = is_routed(connection.book, node)

    def ask(self, message: Message[Any], timeout_ns: int, flags: int, ended: Ended) -> Callable[[], object]:
        """Send a task, and return the function that cancels it."""
        connection = self._client._fresh_connection()
        # Such an ask needs a session, which also repeats the ask.
        if self._is_routed or self._node in connection.durable:
            future = asyncio.ensure_future(self._variables.run(self._client.ask, self._node, message, timeout_ns / 1e9))
            future.add_done_callback(partial(_session_ended, connection.cell, ended))
            return future.cancel
        values = connection.cell, connection.ref(self._node), message, timeout_ns, None, flags
        if self._trace is None:
            wait = connection.kernel.ask(*values)
        else:
            wait = connection.caller.in_trace(self._trace, connection.kernel.ask, *values)
        wait.notify = ended
        return partial(connection.caller.abandon, wait)

    def cancel(self, ask: Callable[[], object]) -> None:
        """Cancel a task. The collector may drop a map in any thread, also after its client was closed."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._cancel, ask)

    def _cancel(self, ask: Callable[[], object]) -> None:
        if not self._client._closed:
            ask()

    def after(self, pause_ns: int, function: Callable[[], None]) -> None:
        """Call a function after a pause."""
        self._loop.call_later(pause_ns / 1e9, function)

    def input_of(self, window: TaskWindow, messages: Iterable[Any] | AsyncIterable[Any]) -> TaskInput:
        """Return the reader for the input of an `async for`."""
        if isinstance(messages, AsyncIterable):
            return _AsyncInput(window, messages)
        plain = iter(messages)
        return ThreadedInput(window, plain) if waits_for_others(plain) else _SlicedInput(window, plain)

    def news(self) -> Awaitable[Any]:
        """Wait until `wake` is called. Raises `ActorStopped` when the client is closed meanwhile."""
        connection = self._client._fresh_connection()
        self._news = Wait(connection.cell, 0)
        return self._client._answer(connection, self._news)

    def wake(self) -> None:
        """Resume the `map` that waits in `news`, if it does."""
        news = self._news
        self._news = None
        if news is not None and news.notify is not None:
            news.notify(news)


def _session_ended(cell: Any, ended: Ended, future: asyncio.Future[Any]) -> None:
    if not future.cancelled():
        error = future.exception()
        ended(Wait(cell, 0, value=None if error else future.result(), error=error))


class _SlicedInput(PlainInput):
    """Reads a plain iterator in the event loop. A slow iterator is read in slices, so that tasks and answers pass."""

    _is_slow = False
    _has_warned = False

    def read(self) -> None:
        window = self._window
        if window.done and self._is_slow:
            return
        end_s = time.monotonic() + SLICE_S
        self._is_slow = False
        while window.wants_task:
            self.read_one()
            if time.monotonic() > end_s:
                self._is_slow = True
                window.transport.after(0, window.transport.wake)
                self._warn_if_late(time.monotonic() - end_s)
                return

    def _warn_if_late(self, blocked_s: float) -> None:
        if blocked_s > LATE_S and not self._has_warned:
            self._has_warned = True
            text = "the input of map has blocked the event loop for %.1f s; write it as an asynchronous iterator"
            logging.getLogger("zactor.client").warning(text, blocked_s)


class _AsyncInput:
    """Reads an asynchronous input, always in the same task: libraries tie timeouts and connections to a task."""

    def __init__(self, window: TaskWindow, messages: AsyncIterable[Any]) -> None:
        self._window = window
        self._messages = aiter(messages)
        self._loop = asyncio.get_running_loop()
        self._has_room = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def read(self) -> None:
        self._has_room.set()
        if self._task is None:
            self._task = self._loop.create_task(self._read_all())

    async def _read_all(self) -> None:
        window = self._window
        try:
            while not window.is_closed:
                if not window.wants_task:
                    self._has_room.clear()
                    await self._has_room.wait()
                    continue
                window.add(await anext(self._messages))
                if window.done:  # the task could not be sent
                    window.transport.wake()
        except StopAsyncIteration:
            window.end_input()
        except (Exception, asyncio.CancelledError) as error:
            window.end_input(error)
        window.transport.wake()

    def close(self) -> None:
        if self._task is not None and not self._task.done():
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._task.cancel)
