"""The HTTP server of gateways: uvicorn, with the limits that it leaves to a proxy. It needs `zactor[s3]`.

It limits the size of a head, silence, and the number of connections. It speaks HTTP/1.1 alone: an offer to change the
protocol (`Upgrade`) is passed over, as RFC 9110 7.8 allows, and the request is served with its body.

A gateway gives `HttpServer` an ASGI application, and a function that words a `HttpFault` in its own protocol. The
application reads and answers each request through an `HttpExchange`.
"""

from __future__ import annotations

import asyncio
import contextlib
import resource
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Literal

import httptools
import uvicorn
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from zactor.live.listeners import BACKLOG

HEAD_BYTES_MAX = 32 << 10
PIPELINE_MAX = 16

SILENT_S = 60.0
"""Seconds for a client to send or to take the next piece."""

DRAIN_S = 2.0
"""Seconds in which the rest of a refused body is discarded. Many clients read no answer before they have sent all."""

SMALL_READS, LARGE_READS = 16 << 10, 1 << 20

ACCEPTS_AT_ONCE = 64
FILES_SPARE = 512
"""Open files that connections leave to the rest of the process. ZeroMQ ends a process that has none."""

FaultKind = Literal["not_http", "head_too_large", "incomplete_body", "timeout"]


class HttpFault(Exception):
    """A request that breaks the rules of HTTP or a limit of the server, or a client that has gone."""

    def __init__(self, kind: FaultKind, text: str) -> None:
        super().__init__(text)
        self.kind = kind


Wording = Callable[[HttpFault], tuple[str, bytes]]
"""A function that returns the content type and the body of the answer 400 to a fault."""


def in_plain_text(fault: HttpFault) -> tuple[str, bytes]:
    """Word a fault as a line of text."""
    return "text/plain; charset=utf-8", f"{fault}\n".encode()


class HttpServer(uvicorn.Server):
    """Serves an ASGI application at a listening socket, until it is cancelled."""

    def __init__(
        self, application: Callable[..., Any], tls: ssl.SSLContext | None, wording: Wording = in_plain_text
    ) -> None:
        config = uvicorn.Config(
            application,
            interface="asgi3",
            http=HttpConnection,
            ws="none",
            lifespan="off",
            log_config=None,
            log_level="error",
            access_log=False,
            proxy_headers=False,
            server_header=False,
            timeout_keep_alive=int(SILENT_S),
            backlog=ACCEPTS_AT_ONCE,
        )
        config.load()
        config.ssl = tls
        super().__init__(config)
        self._wording = wording
        self._idle: dict[HttpConnection, float] = {}

    async def run_at(self, listener: socket.socket) -> None:
        """Serve. Requests that are in flight at the end are broken off, and clients repeat them."""
        try:
            await self.serve([listener])
        finally:
            for server in getattr(self, "servers", ()):
                server.close()
            for connection in list(self.server_state.connections):
                connection.transport.abort()
            for task in self.server_state.tasks:
                task.cancel()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signals to the process."""
        yield

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Begin to accept connections."""
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        self.lifespan.state.update(idle=self._idle, most=max(files // 4, files - FILES_SPARE), wording=self._wording)
        await super().startup(sockets)
        for each in sockets or ():  # asyncio has one number for the queue, and for what it accepts at once
            each.listen(BACKLOG)

    async def on_tick(self, counter: int) -> bool:
        """End the connections that were idle for too long."""
        before_s = asyncio.get_running_loop().time() - SILENT_S
        while self._idle and next(iter(self._idle.values())) < before_s:
            next(iter(self._idle)).drop()
        return await super().on_tick(counter)


class HttpExchange:
    """One request and its answer, on top of ASGI. An answer that is not whole never looks whole."""

    def __init__(
        self, scope: Any, receive: Callable[[], Awaitable[Any]], send: Callable[[Any], Awaitable[None]]
    ) -> None:
        self.transport: asyncio.Transport = scope["state"]["transport"]
        self.has_body = False
        """Whether some of the body is still to be read."""
        self.has_begun = False
        """Whether the head of the answer was sent."""
        self._receive, self._send = receive, send
        self._is_held_back = False  # the client waits for `100 Continue`
        for name, value in scope["headers"]:
            if name == b"expect":
                self.has_body = self._is_held_back = True
            elif name == b"transfer-encoding" or (name == b"content-length" and value != b"0"):
                self.has_body = True

    @property
    def is_connected(self) -> bool:
        """Whether the client is still there."""
        return not self.transport.is_closing()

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
            raise HttpFault("incomplete_body", "the connection has ended before the body")
        return bytes(message["body"])

    async def begin(self, status: int, lines: list[tuple[bytes, bytes]], size: int | None) -> None:
        """Send the head of the answer, whose body has `size` bytes; None: it is chunked."""
        if self.has_body and not self._is_held_back:
            with contextlib.suppress(TimeoutError, HttpFault):  # then the connection is closed
                async with asyncio.timeout(DRAIN_S):
                    while self.has_body:
                        await self.piece()
        if size is not None and status not in (204, 304):
            lines.append((b"content-length", b"%d" % size))
        if self.has_body:  # else the next request would be taken for it
            lines.append((b"connection", b"close"))
        self.has_begun = True
        await self._send({"type": "http.response.start", "status": status, "headers": lines})

    async def write(self, piece: bytes, *, is_last: bool = False) -> None:
        """Send a piece of the answer. Raises `HttpFault` when the client has gone."""
        if not self.is_connected:
            raise HttpFault("timeout", "the connection has ended before the answer")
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
        """Answer with an error. An answer that has begun is broken off."""
        if not self.has_begun:
            with contextlib.suppress(HttpFault):
                await self.answer(status, lines, body)
                return
        self.transport.abort()
        await asyncio.sleep(0)  # the server notices the end, and expects no more

    def _cork(self, is_on: bool) -> None:
        if self.is_connected and (raw := self.transport.get_extra_info("socket")) is not None:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, is_on)


class HttpConnection(HttpToolsProtocol):
    """One connection. While it waits for a request it is idle: it ends after `SILENT_S`, or to make room."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Begin to wait for a request."""
        super().connection_made(transport)
        read_at_most(transport, SMALL_READS)
        self._idle: dict[HttpConnection, float] = self.app_state["idle"]
        self._idle[self] = self.loop.time()
        self._plain_bytes = 0  # since the last sign of progress: a head, or some of a body
        self._is_offer = False  # the head that was just read offers another protocol
        if len(self.connections) > self.app_state["most"]:
            next(iter(self._idle)).drop()

    def drop(self) -> None:
        """End at once."""
        self._idle.pop(self, None)
        self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget the connection."""
        self._idle.pop(self, None)
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Read on, unless a head has no end."""
        self._plain_bytes += len(data)
        self._unset_keepalive_if_required()
        while data:
            try:
                self.parser.feed_data(data)
                break
            except httptools.HttpParserError:
                # The request before these bytes is not done, if it has not been read yet.
                self._refuse(HttpFault("not_http", "this is no HTTP, or a body is longer than Content-Length"))
                return
            except httptools.HttpParserUpgrade as offer:
                if all(name != b"upgrade" for name, _ in self.headers):
                    self._refuse(HttpFault("not_http", "this server speaks HTTP/1.1, and opens no tunnels"))
                    return
                data = self._without_offer() + data[offer.args[0] :]
        if self._plain_bytes > HEAD_BYTES_MAX:
            self._refuse(HttpFault("head_too_large", f"a head has at most {HEAD_BYTES_MAX} bytes"))
        elif len(self.pipeline) > PIPELINE_MAX:
            self.drop()

    def _without_offer(self) -> bytes:
        """Return the last head without `Upgrade`, for a new parser. The old one takes the body for another protocol."""
        first = b"%b %b HTTP/%b" % (self.parser.get_method(), self.url, self.parser.get_http_version().encode())
        self.parser, self._is_offer = httptools.HttpRequestParser(self), False
        return b"\r\n".join([first, *(b"%b: %b" % line for line in self.headers if line[0] != b"upgrade"), b"", b""])

    def eof_received(self) -> None:
        """Tell a client that has sent less than it announced."""
        if self.cycle and self.cycle.more_body and not self.cycle.response_started:
            self._refuse(HttpFault("incomplete_body", "the body is shorter than Content-Length"))

    def _refuse(self, fault: HttpFault) -> None:
        if self.cycle and not self.cycle.response_complete:
            self.cycle.disconnected = True
            if self.cycle.response_started:
                self.drop()
        if not self.transport.is_closing():
            kind, body = self.app_state["wording"](fault)
            head = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: %b\r\ncontent-length: %d\r\n\r\n"
            self.transport.write(head % (kind.encode(), len(body)) + body)
            self.transport.close()

    def on_headers_complete(self) -> None:
        """Begin a request. One with an offer begins when it is read again."""
        self._is_offer = self.parser.should_upgrade()
        if self._is_offer:
            return
        self._plain_bytes = 0
        self._idle.pop(self, None)
        self.scope["state"]["transport"] = self.transport
        super().on_headers_complete()

    def on_body(self, body: bytes) -> None:
        """Take some of a body."""
        self._plain_bytes = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        """Note the end of a body."""
        if not self._is_offer:
            super().on_message_complete()

    def on_response_complete(self) -> None:
        """Wait for the next request."""
        if not self.pipeline:
            self._idle.setdefault(self, self.loop.time())
        super().on_response_complete()

    def pause_writing(self) -> None:
        """Count a client that does not read as idle."""
        self._idle.setdefault(self, self.loop.time())
        super().pause_writing()

    def resume_writing(self) -> None:
        """Note that the client reads."""
        if self.cycle and not self.cycle.response_complete:
            self._idle.pop(self, None)
        super().resume_writing()


def read_at_most(transport: asyncio.BaseTransport, size: int) -> None:
    """Set the bytes that asyncio reads from a connection at a time. One with TLS keeps its own number."""
    if hasattr(transport, "max_size"):
        transport.max_size = size
