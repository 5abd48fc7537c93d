"""uvicorn with the limits that it leaves to a proxy: for the size of a head, for silence, and for connections."""

from __future__ import annotations

import asyncio
import contextlib
import resource
import socket
import ssl
from collections.abc import Callable, Iterator
from typing import Any

import uvicorn
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from zactor.beside import BACKLOG

from .documents import error_document
from .errors import S3Error
from .request import SILENT_S, SMALL_READS, read_at_most

HEAD_BYTES_MAX = 32 << 10
PIPELINE_MAX = 16

ACCEPTS_AT_ONCE = 64
FILES_SPARE = 512
"""Open files that connections leave to the rest of the process. ZeroMQ ends a process that has none."""


class Connection(HttpToolsProtocol):
    """One connection. While it waits for a request it is idle: it ends after `SILENT_S`, or to make room."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Begin to wait for a request."""
        super().connection_made(transport)
        read_at_most(transport, SMALL_READS)
        self._idle: dict[Connection, float] = self.app_state["idle"]
        self._idle[self] = self.loop.time()
        self._plain_bytes = 0  # since the last sign of progress: a head, or some of a body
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
        super().data_received(data)
        if self._plain_bytes > HEAD_BYTES_MAX:
            self._refuse(S3Error("RequestHeaderSectionTooLarge", f"a head has at most {HEAD_BYTES_MAX} bytes"))
        elif len(self.pipeline) > PIPELINE_MAX:
            self.drop()

    def eof_received(self) -> None:
        """Tell a client that has sent less than it announced."""
        if self.cycle and self.cycle.more_body and not self.cycle.response_started:
            self._refuse(S3Error("IncompleteBody", "the body is shorter than Content-Length"))

    def send_400_response(self, msg: str) -> None:  # noqa: ARG002
        """Refuse bytes that are no HTTP. The request before them is not done, if it has not been read yet."""
        self._refuse(S3Error("InvalidRequest", "this is no HTTP, or a body is longer than Content-Length"))

    def _refuse(self, error: S3Error) -> None:
        if self.cycle and not self.cycle.response_complete:
            self.cycle.disconnected = True
            if self.cycle.response_started:
                self.drop()
        if not self.transport.is_closing():
            body = error_document(error)
            self.transport.write(
                b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body)
            )
            self.transport.close()

    def on_headers_complete(self) -> None:
        """Begin a request."""
        self._plain_bytes = 0
        self._idle.pop(self, None)
        self.scope["state"]["transport"] = self.transport
        super().on_headers_complete()

    def on_body(self, body: bytes) -> None:
        """Take some of a body."""
        self._plain_bytes = 0
        super().on_body(body)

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


class HttpServer(uvicorn.Server):
    """Serves an ASGI application at a listening socket, until it is cancelled."""

    def __init__(self, application: Callable[..., Any], tls: ssl.SSLContext | None) -> None:
        config = uvicorn.Config(
            application,
            interface="asgi3",
            http=Connection,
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
        self._idle: dict[Connection, float] = {}

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signals to the process."""
        yield

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Begin to accept connections."""
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        self.lifespan.state.update(idle=self._idle, most=max(files // 4, files - FILES_SPARE))
        await super().startup(sockets)
        for each in sockets or ():  # asyncio has one number for the queue, and for what it accepts at once
            each.listen(BACKLOG)

    async def on_tick(self, counter: int) -> bool:
        """End the connections that were idle for too long."""
        before_s = asyncio.get_running_loop().time() - SILENT_S
        while self._idle and next(iter(self._idle.values())) < before_s:
            next(iter(self._idle)).drop()
        return await super().on_tick(counter)

    async def run_at(self, listener: socket.socket) -> None:
        """Serve. Requests that are under way at the end are broken off, and clients repeat them."""
        try:
            await self.serve([listener])
        finally:
            for server in getattr(self, "servers", ()):
                server.close()
            for connection in list(self.server_state.connections):
                connection.transport.abort()
            for task in self.server_state.tasks:
                task.cancel()
