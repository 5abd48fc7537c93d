"""A WebSocket of the HTTP server: uvicorn's own, within the limits that all connections of the server share.

A WebSocket counts as a connection, and its reader has the rule of progress. Each end has a close code (RFC 6455 7.4).
"""

from __future__ import annotations

import asyncio

from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol
from websockets.protocol import State

from zactor.kernel.connections.progress import SECOND_NS, ReaderProgress
from zactor.servers.http.connection import HttpConnection
from zactor.servers.http.rules import DRAIN_S, HttpFault, busy

NORMAL_CLOSURE = 1000
POLICY_VIOLATION = 1008
INTERNAL_ERROR = 1011
TRY_AGAIN_LATER = 1013

REASON_BYTES_MAX = 123
"""A control frame has 125 bytes, of which the code takes two."""


def open_websocket(http: HttpConnection, request: bytes) -> None:
    """Let a WebSocket take over a connection, as uvicorn's `handle_websocket_upgrade` does."""
    websocket = WebSocketConnection(http)
    websocket.connection_made(http.transport)
    http.transport.set_protocol(websocket)
    if http.flow.write_paused:
        websocket.pause_writing()
    websocket.data_received(request)


class WebSocketConnection(WebSocketsSansIOProtocol):
    """One WebSocket. The application finds this object in its scope, as `state["connection"]`."""

    def __init__(self, http: HttpConnection) -> None:
        super().__init__(http.config, http.server_state, {"connection": self}, http.loop)
        self.wire = http.wire
        self._tables = http.tables
        self._is_broken = False  # the client's bytes can no longer be read as frames
        self._progress = ReaderProgress(0)  # since the last ping

    @property
    def is_open(self) -> bool:
        """Whether the WebSocket was accepted, and neither side has closed it."""
        return self.conn.state is State.OPEN and not self.transport.is_closing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Have the server forget this connection, and the bytes that wait for it."""
        self._tables.idle.pop(self, None)
        self._tables.readers.forget(self.wire)
        super().connection_lost(exc)

    def pause_writing(self) -> None:
        """Pause the application's sends, and count the bytes that wait for this client towards the server's limit."""
        super().pause_writing()
        self._tables.readers.count(self.wire)

    def resume_writing(self) -> None:
        """Resume the application's sends, since the client has read most, and count the waiting bytes again."""
        super().resume_writing()
        self._tables.readers.count(self.wire)

    def data_received(self, data: bytes) -> None:
        """Parse frames. After a refused frame, discard all bytes."""
        self.wire.read_bytes += len(data)
        if not self._is_broken:
            super().data_received(data)

    # --- pings
    def send_keepalive_ping(self) -> None:
        """Send a ping, and begin to measure the bytes that pass ahead of the ping, or ahead of its answer."""
        patience_ns = int((self.ping_timeout or 0) * SECOND_NS)
        self._progress = ReaderProgress(self._now_ns(), self.wire.moved_bytes(), patience_ns)
        super().send_keepalive_ping()

    def keepalive_timeout(self) -> None:
        """End a client that has not answered the ping, unless it is still reading or sending earlier bytes."""
        is_late = self._progress.is_too_slow(self._now_ns(), self.wire.moved_bytes())
        if is_late and not self.wire.unsent_bytes():  # else the server judges this reader
            super().keepalive_timeout()
            self.wire.transport.abort()  # a close of TLS would wait for the client
        else:
            self.pong_timer = self.loop.call_later(self.ping_timeout or 0, self.keepalive_timeout)

    def _now_ns(self) -> int:
        return int(self.loop.time() * SECOND_NS)

    # --- ending the connection
    def end(self, code: int, reason: str) -> None:
        """Close an open WebSocket in the place of the application, which gets no further message."""
        if not self.is_open:
            return
        reason = reason.encode(errors="replace")[:REASON_BYTES_MAX].decode(errors="ignore")
        while not self.queue.empty():
            self.queue.get_nowait()
        self.conn.send_close(code, reason)
        self._close_with(code, reason)

    def refuse(self, status: int, content_type: str, body: bytes) -> None:
        """Refuse the handshake with an HTTP status, unless the application has answered it already."""
        if self.handshake_complete or self.transport.is_closing():
            return
        response = self.conn.reject(status, body.decode())
        del response.headers["Content-Type"]
        response.headers["Content-Type"] = content_type
        if status == 503:
            response.headers["Retry-After"] = "1"
        elif status == 401:
            response.headers["WWW-Authenticate"] = 'Bearer realm="zactor"'
        self.conn.send_response(response)
        self.transport.write(b"".join(self.conn.data_to_send()))
        self.handshake_complete = True
        self.close_sent = True
        self.disconnected = True
        self.transport.close()

    def handle_parser_exception(self) -> None:
        """Send the close code, such as 1009 for a large message. uvicorn would reset a client that is still sending."""
        close = self.conn.close_sent
        self._is_broken = True
        if close is None:  # before the handshake
            self.transport.close()
            return
        self._close_with(close.code, close.reason)

    def _close_with(self, code: int, reason: str) -> None:
        """Write the prepared close frame. Then discard incoming bytes until the client closes, or for `DRAIN_S`."""
        self.stop_keepalive()
        self.queue.put_nowait({"type": "websocket.disconnect", "code": code, "reason": reason})
        self.transport.write(b"".join(self.conn.data_to_send()))
        self.close_sent = self.disconnected = True
        if self.read_paused:
            self.read_paused = False
            self.transport.resume_reading()
        if self.close_timer is None:
            self.close_timer = self.loop.call_later(DRAIN_S, self.transport.close)

    def on_task_complete(self, task: asyncio.Task[None]) -> None:
        """Count the connection as idle once the application has returned, so that no client keeps it for ever."""
        super().on_task_complete(task)
        if self in self.connections:
            self._tables.idle[self] = self.loop.time()

    def end_waiting(self, fault: HttpFault) -> None:  # noqa: ARG002
        """Abort the connection. The client has got its close frame already."""
        self.give_up()

    def shutdown(self) -> None:
        """Close the WebSocket, or refuse its handshake as busy, since the server stops."""
        self.refuse(*self._tables.wording(busy("the server is stopping")))
        if self.is_open:
            super().shutdown()

    def is_busy(self) -> bool:
        """Return whether unsent bytes remain, for which a stopping server should wait."""
        return self.wire.unsent_bytes() > 0

    def give_up(self) -> None:
        """Abort, since a stopping server waits no longer."""
        self._tables.idle.pop(self, None)
        self.shutdown()
        self.wire.transport.abort()
