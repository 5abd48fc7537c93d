"""The items of a stream in a client: `AsyncStream` for asyncio, and `BlockingStream` for plain code."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Generic, Self, TypeVar

from zactor.clients.awaitables import RunInLoop
from zactor.kernel.streaming.stream_reader import StreamInflow, StreamItems

A = TypeVar("A")


class _Waiters:
    """Wakes the tasks that wait for a stream. Holds no reference to the stream, so a dropped stream is freed."""

    __slots__ = ("callback", "futures")

    def __init__(self) -> None:
        self.futures: list[asyncio.Future[None]] = []
        self.callback: Callable[[], None] | None = None

    def __call__(self) -> None:
        for future in self.futures:
            if not future.done():
                future.set_result(None)
        if self.callback is not None:
            self.callback()


class AsyncStream(StreamItems[A]):
    """An async iterator over the items of `AsyncClient.stream`.

    The handler that produces the items is cancelled when you call `close`, when you leave the stream's `async with`
    block, or when the stream is garbage-collected.
    """

    def __init__(self, inflow: StreamInflow, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(inflow)
        self._loop = loop
        self._waiters = inflow.on_news = _Waiters()
        self._is_in_block = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> A:
        try:
            if not self._unread and not await self._has_items():
                raise StopAsyncIteration
        except asyncio.CancelledError:
            if not self._is_in_block:  # the traceback may keep this object for long
                self.close()
            raise
        item: A = self._unread.popleft()
        return item

    async def ready(self) -> Self:
        """Wait until the first item arrives or the stream ends, and return this stream.

        If the stream fails before its first item, this raises the failure.

        In a web app, await this before you begin the response. If the stream fails at once, for example with
        `Overloaded`, you can then still send an HTTP error status.
        """
        try:
            await self._has_items()
        except BaseException:
            self.close()
            raise
        return self

    async def several(self) -> list[A]:
        """Wait until at least one item is available, and return all items that have arrived.

        Return an empty list if the stream has ended. If the stream has failed, raise its `Failure`. Cancelling this
        call loses no items.

        The actor that produces the items slows down if you read them slowly (backpressure). For this purpose, the
        returned items count as unread until your next call of this method.
        """
        await self._has_items()
        return self.take() or []

    def take(self) -> list[A] | None:
        """Remove and return the items that have arrived, without waiting.

        The result is None if no new item has arrived, and an empty list if the stream has ended. If the stream has
        failed, this raises the failure. To be notified of new items, set `on_news`.
        """
        if self._fill() is None:
            return None
        items = list(self._unread)
        self._unread.clear()
        return items

    @property
    def on_news(self) -> Callable[[], None] | None:
        """A callback that is called when items arrive or the stream ends.

        Set this property to a function without arguments. The client calls it directly, so it must not raise.
        """
        return self._waiters.callback

    @on_news.setter
    def on_news(self, callback: Callable[[], None] | None) -> None:
        self._waiters.callback = callback

    async def _has_items(self) -> bool:
        while (has_items := self._fill()) is None:
            future = self._loop.create_future()
            self._waiters.futures.append(future)
            try:
                await future
            finally:
                self._waiters.futures.remove(future)
        return has_items

    def close(self) -> None:
        """Stop reading, and cancel the handler that produces the items.

        Reading from the closed stream raises `ActorStopped`, unless you had already read all its items.
        """
        self._waiters.callback = None
        self._inflow.close(self._closed())

    async def aclose(self) -> None:
        """Close the stream, as `close` does.

        This method exists for code that expects an async generator, such as `contextlib.aclosing`.
        """
        self.close()

    def _close_soon(self) -> None:
        """Close the stream from any thread."""
        with contextlib.suppress(RuntimeError):  # the loop is closed, and so is the client
            self._loop.call_soon_threadsafe(self._inflow.close, self._closed())

    async def __aenter__(self) -> Self:
        self._is_in_block = True
        return self

    async def __aexit__(self, *_error: object) -> None:
        self.close()

    def __del__(self) -> None:
        if not self._inflow.has_ended:
            self._close_soon()


class BlockingStream(Generic[A]):
    """An iterator over the items of `Client.stream`.

    The handler that produces the items is cancelled when you call `close`, when you leave the stream's `with` block, or
    when the stream is garbage-collected.
    """

    def __init__(self, wait: RunInLoop, inner: AsyncStream[A]) -> None:
        self._wait = wait
        self._inner = inner
        self._unread = inner._unread
        self._is_in_block = False
        self._is_closed = False

    @property
    def id(self) -> int:
        """The id of the request that started this stream. You can pass it to `zactor trace`."""
        return self._inner.id

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> A:
        while True:
            try:
                if not self._is_closed:
                    item: A = self._unread.popleft()
                    return item
            except IndexError:
                pass
            try:
                if not self._wait(self._inner._has_items):
                    raise StopIteration
            except KeyboardInterrupt:
                if not self._is_in_block:  # a prompt or a notebook keeps the traceback, and so this object
                    self.close()
                raise

    def close(self) -> None:
        """Stop reading, and cancel the handler that produces the items.

        Reading from the closed stream raises `ActorStopped`, unless you had already read all its items.
        """
        self._is_closed = True
        self._inner._close_soon()

    def __enter__(self) -> Self:
        self._is_in_block = True
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()
