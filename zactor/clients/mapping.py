"""`map` of the clients: its transport, and the loop of the blocking `Client`. `zactor.kernel.mapping` has the rules."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from zactor.clients.entities import is_routed, without_key
from zactor.kernel.cell import Wait
from zactor.kernel.mapping import Ended, MapTask, TaskWindow
from zactor.kernel.wire import PATIENT
from zactor.message import Message

if TYPE_CHECKING:
    from zactor.clients.aio import AsyncClient

SLICE_S = 0.002
"""The longest time for which the blocking loop reads its input, or yields answers, before it sends what it has read."""


class ClientTransport:
    """Sends the tasks of a `map` by an `AsyncClient`. Raises what `AsyncClient.ask` does for a wrong name."""

    def __init__(self, client: AsyncClient, node: str) -> None:
        self._client, self._node = client, node
        self._loop = asyncio.get_running_loop()
        self._news: Wait | None = None
        self.now_ns = time.monotonic_ns
        joined = client._here_and_now()
        joined.check("ask", node)
        if joined.book.sharded.get(node):
            raise without_key(node)
        self._is_routed = is_routed(joined.book, node)

    def ask(self, message: Message[Any], timeout_ns: int, ended: Ended) -> Callable[[], object]:
        """Send a task, and return the function that cancels it."""
        joined = self._client._here_and_now()
        if self._is_routed or self._node in joined.durable:  # it needs a session, which repeats an ask by itself
            future = asyncio.ensure_future(self._client.ask(self._node, message, timeout_ns / 1e9))
            future.add_done_callback(partial(_session_ended, joined.cell, ended))
            return future.cancel
        wait = joined.kernel.ask(joined.cell, joined.ref(self._node), message, timeout_ns, None, PATIENT)
        wait.notify = ended
        return partial(joined.abandon, wait)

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

    def news(self) -> Awaitable[Any]:
        """Wait for the next `wake`. Raises `ActorStopped` when the client is closed meanwhile."""
        joined = self._client._here_and_now()
        self._news = Wait(joined.cell, 0)
        return self._client._answer(joined, self._news)

    def wake(self) -> None:
        """End the wait of `news`."""
        news, self._news = self._news, None
        if news is not None and news.notify is not None:
            news.notify(news)


def _session_ended(cell: Any, ended: Ended, future: asyncio.Future[Any]) -> None:
    if not future.cancelled():
        error = future.exception()
        ended(Wait(cell, 0, value=None if error else future.result(), error=error))


async def _exchange(window: TaskWindow, messages: list[Message[Any]], must_wait: bool) -> deque[MapTask]:
    """Send tasks, and return those that are done."""
    for message in messages:
        window.add(message)
    while must_wait and not window.done:
        await window.transport.news()
    done, window.done = window.done, deque()
    return done


async def _close(window: TaskWindow) -> None:
    window.close()


def blocking_map(
    run: Callable[[Callable[[], Coroutine[Any, Any, Any]]], Any], window: TaskWindow, messages: Iterator[Message[Any]]
) -> Iterator[Any]:
    """Yield the answers of a `map`. The input is read in the caller's thread, and `run` calls the client's."""
    options, done = window.options, deque[MapTask]()
    count, has_input = 0, True  # the tasks that were read and not yet yielded
    try:
        while has_input or count:
            read, end_s = [], time.monotonic() + SLICE_S
            while has_input and count < options.window and time.monotonic() < end_s:
                try:
                    read.append(next(messages))
                    count += 1
                except StopIteration:
                    has_input = False
            must_wait = not done and (count == options.window or (count > 0 and not has_input))
            if read or not done:
                done += run(partial(_exchange, window, read, must_wait))
            end_s = time.monotonic() + SLICE_S
            while done:
                count -= 1
                yield done.popleft().result(options)
                if time.monotonic() > end_s:
                    break
    finally:
        with contextlib.suppress(RuntimeError):  # the client is closed, and its asks have ended with it
            run(partial(_close, window))
