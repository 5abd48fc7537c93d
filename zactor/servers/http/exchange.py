"""One request and its answer, as a gateway reads and writes them. `server.py` has the server."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from zactor.servers.http.connection import HttpConnection
from zactor.servers.http.rules import DRAIN_S, SILENT_S, STATUS_LINE, HttpFault
from zactor.system.sockets import cork


class HttpExchange:
    """Reads one request and writes its answer, on top of ASGI. An incomplete answer never looks complete."""

    def __init__(
        self, scope: Any, receive: Callable[[], Awaitable[Any]], send: Callable[[Any], Awaitable[None]]
    ) -> None:
        self.transport: asyncio.Transport = scope["state"]["transport"]
        self.has_body = False
        """Whether some of the body is still to be read."""
        self.has_begun = False
        """Whether the head of the answer was sent."""
        self.status = 0
        """The status in that head."""
        self._receive = receive
        self._send = send
        self._connection: HttpConnection = scope["state"]["connection"]
        self._cycle = self._connection.running
        self._is_held_back: bool = self._cycle.waiting_for_100_continue  # the client has not sent its body yet
        for name, value in scope["headers"]:
            if name == b"transfer-encoding" or (name == b"content-length" and value != b"0"):
                self.has_body = True

    @property
    def is_connected(self) -> bool:
        """Whether the client is still there."""
        return not (self._cycle.disconnected or self.transport.is_closing())

    async def piece(self) -> bytes:
        """Return the next bytes of the body. Raises `HttpFault`."""
        self._is_held_back = False
        try:
            async with asyncio.timeout(SILENT_S):
                message = await self._receive()
        except TimeoutError:
            raise HttpFault("timeout", f"no byte of the body came for {SILENT_S:g} s") from None
        self.has_body = message.get("more_body", False)
        if message["type"] != "http.request":
            raise HttpFault("incomplete_body", "the connection was closed before the whole body had arrived")
        return bytes(message["body"])

    async def skip_body(self) -> None:
        """Discard the rest of the body for up to `DRAIN_S`. If some is left, the connection closes after the answer."""
        if self.has_body and not self._is_held_back:
            with contextlib.suppress(TimeoutError, HttpFault):
                async with asyncio.timeout(DRAIN_S):
                    while self.has_body:
                        await self.piece()

    async def begin(self, status: int, lines: list[tuple[bytes, bytes]], size: int | None) -> None:
        """Discard the unread rest of the request's body, and send the head of the answer.

        `size` is the length of the answer's body in bytes, or None for a chunked body.
        """
        if self._is_held_back and not self.has_body:
            # Reading sends `100 Continue`. Without it, botocore 1.43 keeps the status of this answer for its next put
            # on the connection, and then finds no headers in the answer to that put.
            with contextlib.suppress(HttpFault):
                await self.piece()
        await self.skip_body()
        if size is not None and status not in (204, 304):
            lines.append((b"content-length", b"%d" % size))
        if self.has_body:  # the next request would be read as the rest of the body
            lines.append((b"connection", b"close"))
        self.has_begun = True
        self.status = status
        await self._send({"type": "http.response.start", "status": status, "headers": lines})

    async def write(self, piece: bytes, *, is_last: bool = False) -> None:
        """Send a piece of the answer. Raises `HttpFault` when the client has gone."""
        if not self.is_connected:
            raise HttpFault("timeout", "the connection was closed before the response was sent")
        await self._send({"type": "http.response.body", "body": piece, "more_body": not is_last})

    async def answer(self, status: int, lines: list[tuple[bytes, bytes]], body: bytes) -> None:
        """Send a whole answer. Head and body leave together, so the client wakes up once. Raises `HttpFault`."""
        if body:
            self._cork(True)
        await self.begin(status, lines, len(body))
        await self.write(body, is_last=True)
        if body:
            self._cork(False)

    async def refuse(self, status: int, lines: list[tuple[bytes, bytes]], body: bytes) -> None:
        """Answer with an error. If another answer has begun, abort the connection instead."""
        if not self.has_begun:
            with contextlib.suppress(HttpFault):
                await self.answer(status, lines, body)
                return
        self.break_off()
        await asyncio.sleep(0)  # the server notices the end, and expects no more

    def break_off(self) -> None:
        """Abort the connection, unless the server has refused the request and the client is reading that refusal."""
        if not self._cycle.disconnected:
            self._cycle.disconnected = True
            self._connection.drop()

    def _cork(self, is_on: bool) -> None:
        if self.is_connected and (raw := self.transport.get_extra_info("socket")) is not None:
            cork(raw, is_on)


class DirectExchange(HttpExchange):
    """An exchange that writes to the connection itself: an answer costs one system call, and no write has to wait.

    Header lines are bytes that end with CR LF. Nothing checks the lines, so never put a user's text into them.
    """

    def __init__(
        self, scope: Any, receive: Callable[[], Awaitable[Any]], send: Callable[[Any], Awaitable[None]]
    ) -> None:
        super().__init__(scope, receive, send)
        self.is_streaming = False
        """Whether the head of an answer without a size was sent, and not yet its end."""
        self._is_chunked = scope["http_version"] != "1.0"
        self._is_head = scope["method"] == "HEAD"

    @classmethod
    def of_shortcut(cls, connection: HttpConnection) -> DirectExchange:
        """Return the exchange for a request that `take_request` has kept from ASGI. It cannot read or `write`."""
        self = cls.__new__(cls)  # `__init__` needs an ASGI scope; keep the attributes below in step with it
        self.transport = connection.transport
        self._connection = connection
        self._cycle = connection.running
        self.has_body = False
        self.has_begun = False
        self.status = 0
        self.is_streaming = False
        self._is_head = False
        self._is_chunked = True
        return self

    def go_on_in_task(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run the rest of a request that bypasses ASGI as a task of the server."""
        task = self._connection.loop.create_task(coroutine, context=self._connection.tables.context.copy())
        self._connection.tasks.add(task)
        task.add_done_callback(self._connection.tasks.discard)

    @property
    def is_full(self) -> bool:
        """Whether the client has much to read, so that `drained` should be awaited."""
        return self._connection.flow.write_paused

    async def drained(self) -> None:
        """Wait until the client has read most of the written bytes, or has gone."""
        await self._connection.flow.drain()

    def on_lost(self, callback: Callable[[], object] | None) -> None:
        """Have a function called if the connection ends before `release`."""
        self._connection.on_lost = callback
        if callback is not None and not self.is_connected:
            callback()

    def whole_body(self) -> bytes | None:
        """Take and return the body if all of it has come; else return None. Call this once, and before any `piece`."""
        if self._cycle.more_body:
            return None
        body = bytes(self._cycle.body)
        self.has_body = False
        self._cycle.body.clear()
        self._connection.flow.resume_reading()  # else the end of the connection would not be noticed
        return body

    def send_head(self, status: int, lines: bytes, body: bytes | None, first: bytes = b"") -> None:
        """Send the head and the whole `body`. With `body` None, send the `first` piece; `push` sends the others."""
        cycle = self._cycle
        if body is None:
            self.is_streaming = True
            lines += b"transfer-encoding: chunked\r\n" if self._is_chunked else b""
            body = self._chunk(first)
        elif status != 204:
            lines += b"content-length: %d\r\n" % len(body)
        if self.has_body:  # the next request would be read as the rest of the body
            cycle.keep_alive = False
        if not cycle.keep_alive:
            lines += b"connection: close\r\n"
        self.has_begun = cycle.response_started = True
        self.status = status
        date = cycle.default_headers[0][1] if cycle.default_headers else b""
        self._write(b"%bdate: %b\r\n%b\r\n%b" % (STATUS_LINE[status], date, lines, b"" if self._is_head else body))

    def push(self, piece: bytes) -> None:
        """Send a piece of an answer without a size."""
        self._write(self._chunk(piece))

    def finish(self, last: bytes = b"") -> None:
        """End the answer. An answer without a size gets `last` as its last piece."""
        cycle = self._cycle
        if self.is_streaming:
            self.is_streaming = False
            if not self._is_head:
                self._write(self._chunk(last) + b"0\r\n\r\n" if self._is_chunked else last)
        cycle.response_complete = True
        self._connection.on_lost = None
        if not (cycle.keep_alive or cycle.disconnected):
            self._connection.close_soon()
        self._connection.on_response_complete()

    def release(self) -> None:
        """End the request. If the answer is not finished, abort the connection."""
        if not self._cycle.response_complete:
            self._connection.on_lost = None
            self.break_off()

    def _chunk(self, piece: bytes) -> bytes:
        return b"%x\r\n%b\r\n" % (len(piece), piece) if piece and self._is_chunked else piece

    def _write(self, content: bytes) -> None:
        if content and not (self._cycle.disconnected or self.transport.is_closing()):
            self.transport.write(content)
