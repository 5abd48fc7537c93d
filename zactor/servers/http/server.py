"""The HTTP server of gateways: uvicorn, with the limits that it leaves to a proxy. It needs `zactor[http]`.

The server limits size and time of a head, silence, the number of connections, and the memory of unread answers.
It speaks HTTP/1.1, and WebSockets if its gateway wants them. Any other offer to change the protocol is ignored.

A gateway gives `HttpServer` an ASGI application, and a function that words a `HttpFault` in its own protocol. The
application reads and answers each request through an `HttpExchange`. A small POST may take a `Shortcut` instead.

The parts: `rules.py` (what is refused), `connection.py`, `exchange.py`, `readers.py` (slow readers) and
`websocket.py`. They override methods that uvicorn does not promise, so `pyproject.toml` bounds its version.
"""

from __future__ import annotations

import asyncio
import contextlib
import resource
import signal
import socket
import ssl
import sys
from asyncio.sslproto import SSLProtocol
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import msgspec
import uvicorn

from zactor.live.net.acceptor import Acceptor
from zactor.message import MESSAGE_SIZE_MAX
from zactor.servers.http.connection import SMALL_READS, ConnectionTables, HttpConnection, Shortcut, WebSocketOpener
from zactor.servers.http.readers import Fullness, HttpReaders, Log, TcpWire, first_segment
from zactor.servers.http.rules import DRAIN_S, HEAD_S, SILENT_S, HttpFault, Wording, busy, in_plain_text
from zactor.system.own_users import Gate, no_gate

CONNECTIONS_MAX = 16_384
FILES_SPARE = 512
"""Open files that connections leave to the rest of the process. ZeroMQ ends a process that has none."""

TICKS_PER_S = 10
"""How often in a second uvicorn calls `on_tick`."""

TICK_S_MAX = 1.0
"""A longer time between two ticks means that the loop was blocked. That time does not count against clients."""

CANCELLED_S = 0.5
"""Seconds in which the requests that a stop has cancelled run their `finally`."""

TLS_CLOSE_S = 365 * 24 * 3600.0
"""The time for a TLS close: a year. asyncio's default would cut off a steady reader, and our own limits apply."""


class ServerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options in which the HTTP servers of different gateways differ."""

    has_many_clients: bool = False
    """Give each TLS connection a small buffer. That saves memory, and slows large bodies."""
    runs_own_app: bool = False
    """The application is a user's. Its libraries are told of a stop in the way that uvicorn tells them."""
    shortcut: Shortcut | None = None
    open_websocket: WebSocketOpener | None = None
    root_path: str = ""
    gate: Gate = no_gate
    group_of: Callable[[bytes], bytes] = first_segment
    on_full: Callable[[Fullness], None] = lambda _fullness: None
    """`HttpReaders` describes this function and `group_of`."""


def no_log(_level: str, _event: str, _fields: dict[str, Any]) -> None:
    """Discard an event."""


class HttpServer(uvicorn.Server):
    """Serves an ASGI application at a listening socket, until it is cancelled."""

    def __init__(
        self,
        application: Callable[..., Any],
        tls: ssl.SSLContext | None,
        wording: Wording = in_plain_text,
        log: Log = no_log,
        options: ServerOptions | None = None,
    ) -> None:
        options = options or ServerOptions()
        config = uvicorn.Config(
            application,
            interface="asgi3",
            http=HttpConnection,
            ws="none",
            ws_max_size=MESSAGE_SIZE_MAX,
            lifespan="off",
            root_path=options.root_path,
            log_config=None,
            log_level="error",
            access_log=False,
            proxy_headers=False,
            server_header=False,
            timeout_keep_alive=int(SILENT_S),
        )
        config.load()
        if tls is not None:
            wrapper = _LeanTlsConnection if options.has_many_clients else _TlsConnection
            config.http_protocol_class = lambda **given: wrapper(HttpConnection(**given), tls)  # type: ignore[assignment]
        super().__init__(config)
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        connections_max = min(max(files // 4, files - FILES_SPARE), CONNECTIONS_MAX)
        readers = HttpReaders(SILENT_S, options.group_of, options.on_full, log)
        self._tables = ConnectionTables(
            connections_max, readers, wording, options.shortcut, options.open_websocket, options.gate
        )
        self._ticked_s = 0.0
        self._runs_own_app = options.runs_own_app
        self._log = log

    async def run_at(
        self, listener: socket.socket, finish_s: float = 0.0, ending: Callable[[bool], Awaitable[None]] | None = None
    ) -> None:
        """Serve until cancelled. Then requests in flight get `finish_s` seconds, and the rest is aborted.

        `ending(False)` is awaited before that time, and `ending(True)` after it.
        """
        acceptor = Acceptor(listener, self._new_connection, self._tables.spare_share, self._log_shortage)
        try:
            await self.serve([])
        finally:
            acceptor.close()
            try:
                if ending is not None:
                    await ending(False)
                if finish_s:
                    await self._finish(finish_s)
                if ending is not None:
                    await ending(True)
            finally:
                self._give_up()
            if finish_s and self.server_state.tasks:
                await asyncio.wait(self.server_state.tasks, timeout=CANCELLED_S)

    def _new_connection(self) -> asyncio.Protocol:
        make: Callable[..., asyncio.Protocol] = self.config.http_protocol_class
        return make(config=self.config, server_state=self.server_state, app_state=self.lifespan.state)

    def _log_shortage(self, problem: OSError) -> None:
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._log("warning", "cannot_accept", {"because": problem.strerror, "open_files_max": limit})

    async def _finish(self, finish_s: float) -> None:
        state: Any = self.server_state
        loop = asyncio.get_running_loop()
        until_s = loop.time() + finish_s
        if self._runs_own_app:  # sse-starlette, and so MCP, learn of a stop by a wrapper around this method
            self.handle_exit(signal.SIGTERM, None)
        state.lame_duck = True  # for a connection that was accepted, and is still to be made
        for connection in list(state.connections):
            connection.shutdown()
        while loop.time() < until_s:
            await asyncio.sleep(0.01)
            for waiting in list(self._tables.short):
                waiting.pass_to_application()
            if not state.tasks and not any(each.is_busy() for each in state.connections):
                break

    def _give_up(self) -> None:
        state: Any = self.server_state
        for connection in list(state.connections):
            connection.give_up()
        for handshake in list(self._tables.unfinished):
            handshake.end_waiting(busy("the server is stopping"))
        for task in state.tasks:
            task.cancel()
        self._log_refusals()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Install no signal handlers: the actor's process has its own."""
        yield

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Prepare the state that the connections share."""
        if self._runs_own_app:
            _forget_earlier_stop()
        self.lifespan.state["tables"] = self._tables
        self._ticked_s = asyncio.get_running_loop().time()
        await super().startup(sockets)

    async def on_tick(self, counter: int) -> bool:
        """End the connections that were idle for too long, take too long for a head, or read too slowly.

        Also let waiting requests begin, and log the refusals. Return whether uvicorn should exit.
        """
        tables = self._tables
        now_s = asyncio.get_running_loop().time()
        passed_s = now_s - self._ticked_s
        self._ticked_s = now_s
        if passed_s > TICK_S_MAX:
            tables.unfinished = {each: min(now_s, since_s + passed_s) for each, since_s in tables.unfinished.items()}
        for connection in list(tables.short):  # the application has the limits for a slow body
            connection.pass_to_application()
        while _is_older(tables.unfinished, now_s - HEAD_S):
            next(iter(tables.unfinished)).end_waiting(
                HttpFault("timeout", f"the request line and the headers must arrive within {HEAD_S:g} s")
            )
        while _is_older(tables.idle, now_s - SILENT_S):
            tables.end_oldest_idle(HttpFault("timeout", f"no request came for {SILENT_S:g} s"), now_s)
        while _is_older(tables.lingering, now_s - DRAIN_S):
            next(iter(tables.lingering)).end_lingering()
        is_whole_second = counter % TICKS_PER_S == 0  # to judge the readers costs a system call for each
        tables.readers.look(min(passed_s, TICK_S_MAX), judges=is_whole_second)
        if is_whole_second:
            self._log_refusals()
        return await super().on_tick(counter)

    def _log_refusals(self) -> None:
        """Log the requests that the server has refused by itself, with one event for each reason."""
        for (status, because), count in self._tables.refusals.items():
            self._log("warning", "request_refused", {"status": status, "because": because, "count": count})
        self._tables.refusals.clear()


def _is_older(table: dict[Any, float], limit_s: float) -> bool:
    """Return whether the oldest entry of a table is from before `limit_s`."""
    return bool(table) and next(iter(table.values())) < limit_s


def _forget_earlier_stop() -> None:
    """Reset the global stop flag of sse-starlette, which an earlier server of this process may have set."""
    if (module := sys.modules.get("sse_starlette.sse")) is not None:
        module.AppStatus.should_exit = False


class _TlsConnection(SSLProtocol):
    """Wraps a connection in TLS. asyncio's own wrapper would hide a client from all limits during the handshake."""

    def __init__(self, inner: HttpConnection, context: ssl.SSLContext) -> None:
        handshake = inner.loop.create_future()
        super().__init__(inner.loop, inner, context, handshake, server_side=True, ssl_shutdown_timeout=TLS_CLOSE_S)
        self._inner: HttpConnection | None = inner
        self._tables: ConnectionTables = inner.app_state["tables"]
        self._count = inner.connections.__len__
        handshake.add_done_callback(self._on_handshake)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        assert self._inner is not None, "a connection is made once"
        self.wire = self._inner.wire = TcpWire(transport, self._get_write_buffer_size)  # type: ignore[attr-defined]
        self._inner = None
        super().connection_made(transport)
        tables = self._tables
        tables.note_unfinished(self, asyncio.get_running_loop().time())
        if self._count() + len(tables.unfinished) > tables.connections_max + 4 * tables.spare_share:
            next(iter(tables.unfinished)).end_waiting(busy("this server has reached its limit of connections"))

    def connection_lost(self, exc: BaseException | None) -> None:
        self.wire.buffered_by_tls = int  # else the buffers of TLS would wait for the collector of cycles
        super().connection_lost(exc)

    def _on_handshake(self, handshake: asyncio.Future[None]) -> None:
        handshake.exception()  # a client's failure is no error of ours
        self._tables.unfinished.pop(self, None)

    def end_waiting(self, fault: HttpFault) -> None:  # noqa: ARG002
        """Abort the connection. No status can be sent before the handshake is done."""
        self._tables.unfinished.pop(self, None)
        self.wire.transport.abort()

    def pause_writing(self) -> None:
        """Count the waiting bytes. asyncio hands a first large answer to TCP whole, unseen by `HttpConnection`."""
        super().pause_writing()
        self._tables.readers.count(self.wire)

    def resume_writing(self) -> None:
        super().resume_writing()
        self._tables.readers.count(self.wire)


class _LeanTlsConnection(_TlsConnection):
    max_size = SMALL_READS  # asyncio gives each connection a buffer of 256 KiB
