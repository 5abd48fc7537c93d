"""One connection of the HTTP server: uvicorn's protocol, with limits, and with a shortcut for small requests.

A client never loses its connection without an answer. A request that breaks a rule or a limit gets a status, after the
answers to the earlier requests. Then the connection lingers for a moment (RFC 9112 9.6): a close with unread bytes
would reset the connection, and the client could lose the status.

Read `data_received` first, then the `on_...` callbacks of the parser. A request goes either to the `Shortcut`
(`take_request`) or to the ASGI application (`pass_to_application`). Each request pays for each call here, so the
callbacks stay flat.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, ClassVar, Protocol, TypeAlias

import httptools
import msgspec
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from zactor.servers.http.readers import HttpReaders, TcpWire
from zactor.servers.http.rules import (
    CR_TWICE,
    HEAD_BYTES_MAX,
    NOT_HTTP,
    PIPELINE_MAX,
    STATUS_LINE,
    HttpFault,
    Wording,
    busy,
    check_head,
    in_origin_form,
    long_head,
)
from zactor.system.own_users import Gate, no_gate

UNFINISHED_MAX = 1024
"""The most connections in the middle of a head or a handshake. Beyond it the oldest ends: 32 MiB of heads at most."""

SPARE_SHARE_MAX = 64
"""An eighth of the open files that a server leaves spare under a usual limit."""

FRESH_S = 1.0
"""Seconds for which a server that stops waits for the first request of a connection, or for the rest of a head."""

SMALL_READS = 16 << 10
LARGE_READS = 1 << 20

SHORT_BYTES = 16 << 10
"""The largest body of a request that is offered to a `Shortcut`."""

Send: TypeAlias = Callable[[Any], Awaitable[None]]

Shortcut = Callable[["HttpConnection", bytes], bool]
"""A function that is offered a small POST with its whole body, and saves the cost of ASGI and of a task.

The function reads `url` and `headers` of the connection. To answer, it calls `take_request` and returns True. If it
returns False, the application gets the request.
"""

WebSocketOpener: TypeAlias = Callable[["HttpConnection", bytes], None]
"""A function that takes over a connection which asks for a WebSocket, with the bytes of its request."""


class WaitingConnection(Protocol):
    """A connection that waits for its client. The server may end it after a timeout, or to make room."""

    wire: TcpWire

    def end_waiting(self, fault: HttpFault) -> None:
        """End the connection. A client that expects an answer gets `fault` as an HTTP error."""


class ConnectionTables:
    """The state that the connections of one server share. Each dict maps to the time of entry, oldest first."""

    def __init__(
        self,
        connections_max: int,
        readers: HttpReaders,
        wording: Wording,
        shortcut: Shortcut | None,
        open_websocket: WebSocketOpener | None,
        gate: Gate = no_gate,
    ) -> None:
        self.gate = gate
        self.connections_max = connections_max
        self.spare_share = min(SPARE_SHARE_MAX, connections_max // 8 + 1)
        """So many connections are accepted at once, and may linger. Four times as many may be in a TLS handshake."""
        self.readers = readers
        self.wording = wording
        self.shortcut = shortcut
        self.open_websocket = open_websocket
        self.context = contextvars.copy_context()
        self.idle: dict[WaitingConnection, float] = {}
        self.unfinished: dict[WaitingConnection, float] = {}
        self.lingering: dict[HttpConnection, float] = {}
        self.short: set[HttpConnection] = set()  # the connections that wait for the rest of a small body
        self.refusals: Counter[tuple[int, str]] = Counter()  # by status and reason, since they were last logged

    def note_unfinished(self, connection: WaitingConnection, now_s: float) -> None:
        """Note that a client is within a request's head or a handshake. If too many are, end the oldest connection."""
        self.unfinished.setdefault(connection, now_s)
        if len(self.unfinished) > UNFINISHED_MAX:
            next(iter(self.unfinished)).end_waiting(
                busy(f"more than {UNFINISHED_MAX} requests have not finished sending their headers")
            )

    def end_oldest_idle(self, fault: HttpFault, now_s: float) -> bool:
        """End the longest idle connection. If its client still reads an answer, renew its time and return False."""
        oldest = next(iter(self.idle))
        del self.idle[oldest]
        if oldest.wire.unsent_bytes():
            self.idle[oldest] = now_s
            self.readers.count(oldest.wire)
            return False
        oldest.end_waiting(fault)
        return True


class _ShortCycle(msgspec.Struct, gc=False):
    """The state of a request that is answered without ASGI, by a `Shortcut`, as far as uvicorn's connection uses it."""

    default_headers: list[tuple[bytes, bytes]]
    keep_alive: bool
    more_body: bool = False
    response_started: bool = False
    response_complete: bool = False
    disconnected: bool = False
    waiting_for_100_continue: bool = False
    message_event: ClassVar[asyncio.Event] = asyncio.Event()  # nobody waits for it


class HttpConnection(HttpToolsProtocol):
    """One HTTP connection. Between requests it is idle, and ends after `SILENT_S` or to make room for another."""

    wire: TcpWire
    running: Any = None
    """The cycle of the request that is being answered, or was last. uvicorn's `cycle` is that of the last one read."""

    shortcut_note: Any = None
    """A value that the `Shortcut` keeps from one request to the next."""

    on_lost: Callable[[], object] | None = None
    _fault: HttpFault | None = None  # once a fault is set, nothing more is read
    _is_ending = False  # the last answer was written
    _is_held_back = False  # the running request has not reached the application yet
    _checked_host: bytes | None = None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        if not hasattr(self, "tables"):  # `connection_made` is still to come
            return
        if self in self.tables.short:
            assert self._short_body is not None, "only a connection with an unfinished body waits for the shortcut"
        if self._short_body is not None:
            assert len(self._short_body) <= SHORT_BYTES, "a large body goes to the application"
        if self in self.tables.lingering:
            assert self._is_ending, "a connection lingers only after its last answer"
            assert self._fault is not None, "a lingering connection parses nothing"
        assert len(self.pipeline) <= PIPELINE_MAX, "the number of waiting requests is bounded"
        assert self.running is not None or not self._is_held_back, "only a running request is held back"

    # --- the connection
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Begin to wait for a request. If the server has too many connections, end the longest idle one."""
        super().connection_made(transport)
        self.app = self._run_application
        read_at_most(transport, SMALL_READS)
        if not hasattr(self, "wire"):  # `_TlsConnection` has set the wire already
            self.wire = TcpWire(transport)
        self.tables: ConnectionTables = self.app_state["tables"]
        self.tables.idle[self] = self.loop.time()
        self._is_in_head = False
        self._plain_bytes = 0  # since the last sign of progress: a head, or some of a body
        self._is_offer = False  # the head that was just read offers another protocol
        self._short_body: bytes | None = None  # the body so far, while neither shortcut nor application has the request
        if because := self.tables.gate(transport.get_extra_info("socket")):
            self._refuse(HttpFault("other_user", because))
        elif len(self.connections) - len(self.tables.lingering) > self.tables.connections_max:
            fault = busy(f"this server has reached its limit of connections, {self.tables.connections_max}")
            while not self.tables.end_oldest_idle(fault, self.loop.time()):  # at the latest, this connection ends
                pass

    def connection_lost(self, exc: Exception | None) -> None:
        """Have the server forget this connection, and tell the running request that its client has gone."""
        self.leave_tables()
        self.tables.readers.forget(self.wire)
        super().connection_lost(exc)
        self.app = self.config.loaded_app  # else the connection would wait for the collector of cycles
        self._disconnect_running()

    def leave_tables(self) -> None:
        """Take the connection out of all tables of waiting connections."""
        self.tables.idle.pop(self, None)
        self.tables.unfinished.pop(self, None)
        self.tables.lingering.pop(self, None)
        self.tables.short.discard(self)

    def pause_writing(self) -> None:
        """Pause the writing of answers, and count the bytes that wait for this client towards the server's limit."""
        super().pause_writing()
        self.tables.readers.count(self.wire)

    def resume_writing(self) -> None:
        """Resume the writing of answers, since the client has read most, and count the waiting bytes again."""
        super().resume_writing()
        self.tables.readers.count(self.wire)

    # --- ending the connection
    def drop(self) -> None:
        """Abort the connection. Unsent bytes are lost."""
        self.leave_tables()
        if not self.transport.is_closing():
            self.transport.abort()
        self.wire.transport.abort()

    def close_soon(self) -> None:
        """Close the connection when the client has read all answers."""
        self.tables.idle.setdefault(self, self.loop.time())
        self.transport.close()

    def end_waiting(self, fault: HttpFault) -> None:
        """End a connection with no request in flight. Only a client that expects an answer gets `fault` as a status.

        Between requests, a status would pass for the next answer.
        """
        if self._expects_answer():
            self._refuse(fault)
        else:
            self.drop()

    def end_lingering(self) -> None:
        """End a connection whose client has had the time to read its refusal."""
        del self.tables.lingering[self]
        if self.wire.unsent_bytes():
            self.close_soon()
        else:
            self.drop()

    def shutdown(self) -> None:
        """Close the connection after the request in flight, or after the request that is about to come."""
        self.deadline = 0.0  # uvicorn and `take_request` then keep no further request alive
        if self.cycle is not None and not self.cycle.response_complete:
            self.cycle.keep_alive = False
        elif not (self._is_ending or self._expects_answer() or self.transport.is_closing()):
            self.close_soon()

    def is_busy(self) -> bool:
        """Return whether a request or unsent bytes remain, or a request is about to come. A stop then waits."""
        if self.wire.unsent_bytes() or self._short_body is not None:
            return True
        if self.cycle is not None and not (self.cycle.response_complete or self._is_ending):
            return True
        since_s = self.tables.unfinished.get(self) or self.tables.idle.get(self, -math.inf)
        return self._expects_answer() and self.loop.time() < since_s + FRESH_S

    def give_up(self) -> None:
        """Abort, since a stopping server waits no longer. A request that the application has not got is refused."""
        if self._is_held_back or self._short_body is not None or self._expects_answer():
            self._refuse(busy("the server is stopping"))
        self.drop()

    def _expects_answer(self) -> bool:
        """Return whether the client is sending a head, or has connected for a request that is still to come."""
        if self._is_ending or self.transport.is_closing():
            return False
        return self.cycle is None or (self._is_in_head and self.cycle.response_complete)

    def _refuse_in_turn(self, fault: HttpFault) -> None:
        """Refuse the request whose head is being read, after the earlier requests have their answers."""
        self._fault = fault
        if self.cycle is None or self.cycle.response_complete:
            self._refuse(fault)

    def _refuse(self, fault: HttpFault) -> None:
        status, content_type, body = self.tables.wording(fault)
        is_unused = self.running is None and not self._is_in_head and fault.kind == "timeout"  # browsers connect ahead
        if not (self._is_ending or is_unused or fault.kind == "other_user"):  # the gate logs each user once
            self.tables.refusals[status, str(fault)] += 1
        lines = b"content-type: %b\r\n" % content_type.encode()
        if status == 503:
            lines += b"retry-after: 1\r\n"
        self.interrupt(status, lines, body)

    def interrupt(self, status: int, lines: bytes, body: bytes) -> None:
        """Send a last answer in place of the application, drop the pipelined requests, and end the connection.

        If the application's answer has begun, abort the connection instead.
        """
        if self._is_ending:
            return
        running = self.running if self.running is not None and not self.running.response_complete else None
        self._is_ending = True
        self._fault = self._fault or HttpFault("not_http", NOT_HTTP)  # any fault stops `data_received`
        self._short_body = None
        self.pipeline.clear()
        self.leave_tables()
        self._disconnect_running()
        if running is not None and running.response_started:
            self.drop()
        elif self.transport.is_closing():
            self.tables.idle[self] = self.loop.time()
        else:
            self._write_last(status, lines, body)
            self._linger()

    def _write_last(self, status: int, lines: bytes, body: bytes) -> None:
        dated = b"".join(b"%b: %b\r\n" % line for line in self.server_state.default_headers)
        head = b"%b%b%bconnection: close\r\ncontent-length: %d\r\n\r\n" % (STATUS_LINE[status], dated, lines, len(body))
        is_head = bool(self.headers) and self.parser.get_method() == b"HEAD"
        self.transport.write(head if is_head else head + body)

    def _linger(self) -> None:
        self.url = b""
        self.headers = []
        self.parser = httptools.HttpRequestParser(self)  # the old parser may hold most of a head
        self.flow.resume_reading()
        if self.transport.can_write_eof():
            with contextlib.suppress(OSError):  # the client has gone
                self.transport.write_eof()
        self.tables.lingering[self] = self.loop.time()
        if len(self.tables.lingering) > self.tables.spare_share:
            next(iter(self.tables.lingering)).end_lingering()

    def _disconnect_running(self) -> None:
        """Tell the request in flight that nobody waits for its answer. uvicorn tells only the last of a pipeline."""
        running = self.running
        if running is not None and not running.response_complete:
            running.disconnected = True
            running.waiting_for_100_continue = False
            running.message_event.set()
        on_lost = self.on_lost
        self.on_lost = None
        if on_lost is not None:
            on_lost()

    # --- reading
    def data_received(self, data: Any) -> None:  # bytes; only uvicorn's own method also takes a memoryview
        """Parse the next bytes, and enforce the size limit of a head. After a refusal, discard the bytes."""
        if self._fault is not None:
            return
        self._plain_bytes += len(data)
        while data:
            try:
                self.parser.feed_data(data)
                break
            except httptools.HttpParserError:
                self._on_parser_error(data)
                return
            except httptools.HttpParserUpgrade as offer:
                data = self._after_offer(data[offer.args[0] :])
        if self._plain_bytes > HEAD_BYTES_MAX and self._is_in_head:
            self._refuse_in_turn(long_head(self.url))
        elif self._plain_bytes > HEAD_BYTES_MAX:  # trailers, or the extensions of a chunk
            self._refuse(long_head(b""))
        elif self._short_body is not None:
            self.tables.short.add(self)
        elif self._is_in_head:
            self._is_usual = False  # `_plain_bytes` misses the bytes that came with the request before
            if self._expects_answer():
                self.tables.note_unfinished(self, self.loop.time())

    def _on_parser_error(self, data: bytes) -> None:
        if self._fault is not None:  # a head was refused, which has stopped the parser
            self._refuse_in_turn(self._fault)
            return
        fault = HttpFault("not_http", CR_TWICE if b"\r\r\n" in data else NOT_HTTP)
        if self._owes_an_answer():
            self._refuse_in_turn(fault)
        else:  # these bytes may belong to the last body, so that request is refused
            self._refuse(fault)

    def _owes_an_answer(self) -> bool:
        """Return whether the request before unparsable bytes still gets its answer. A 400 would say "not handled"."""
        if self.cycle is None or self.cycle.more_body or self._short_body is not None:
            return False
        is_next_request = self._is_in_head and bool(self.url)
        is_later_read = self._plain_bytes > 0
        return is_next_request or is_later_read or bool(self.pipeline) or isinstance(self.running, _ShortCycle)

    def _after_offer(self, rest: bytes) -> bytes:
        """Open a WebSocket, or ignore the offer to upgrade (RFC 9110 7.8). Return the bytes to parse next."""
        offered = [value.lower() for name, value in self.headers if name == b"upgrade"]
        if not offered:
            self._refuse_in_turn(HttpFault("not_http", "this server speaks HTTP/1.1, and opens no tunnels"))
            return b""
        is_free = self.cycle is None or self.cycle.response_complete
        if offered == [b"websocket"] and is_free and self.tables.open_websocket is not None:
            self.leave_tables()
            self.connections.discard(self)
            self.wire.path = self.url.partition(b"?")[0]
            self._is_ending = True
            self._plain_bytes = 0
            self.tables.context.copy().run(self.tables.open_websocket, self, self._head(without=b"") + rest)
            return b""
        head = self._head(without=b"upgrade")
        self.parser = httptools.HttpRequestParser(self)  # the old parser takes the body for another protocol
        self._is_offer = False
        return head + rest

    def _head(self, *, without: bytes) -> bytes:
        first = b"%b %b HTTP/%b" % (self.parser.get_method(), self.url, self.parser.get_http_version().encode())
        return b"\r\n".join([first, *(b"%b: %b" % line for line in self.headers if line[0] != without), b"", b""])

    def eof_received(self) -> None:
        """Refuse a request whose client has stopped sending in the middle of the body."""
        self.pass_to_application()
        if self.cycle and self.cycle.more_body and not self.cycle.response_started:
            self._refuse(HttpFault("incomplete_body", "the body is shorter than Content-Length"))

    def on_message_begin(self) -> None:
        """Reset the fields of the head, for a new request."""
        self._is_in_head = True
        self.url = b""
        self.headers = []
        self.expect_100_continue = False
        self._hosts_count = 0
        self._is_usual = True  # a usual head comes in one read, with the last request's host and no transfer coding

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a line of the head. A trailer is no header, and is discarded (RFC 9110 6.5.1)."""
        if not self._is_in_head:
            return
        name = name.lower()
        value = value.rstrip(b" \t")
        if name == b"host":
            self._hosts_count += 1
            self._is_usual &= value == self._checked_host
        elif name == b"transfer-encoding":
            self._is_usual = False
        elif name == b"expect":
            self.expect_100_continue = value.lower() == b"100-continue"
        self.headers.append((name, value))

    def on_headers_complete(self) -> None:
        """Check the head, and begin the request. A request that offers an upgrade goes to `_after_offer` first."""
        if self._fault is not None:
            raise self._fault
        version = self.parser.get_http_version()
        is_usual = self._is_usual and self._hosts_count == 1 and version == "1.1" and self.url[:1] == b"/"
        if not is_usual or self.pipeline or self._plain_bytes > HEAD_BYTES_MAX:
            try:
                self._check_head(version)
            except HttpFault as fault:
                self._fault = fault
                raise  # the exception stops the parser
        self._is_offer = self.parser.should_upgrade()
        if self._is_offer:
            return
        tables = self.tables
        self._plain_bytes = 0
        self._is_in_head = False
        tables.idle.pop(self, None)
        tables.unfinished.pop(self, None)
        self._short_body = b""
        is_free = tables.shortcut is not None and (self.cycle is None or self.cycle.response_complete)
        is_post = is_free and self.parser.get_method() == b"POST" and version == "1.1"
        if not is_post or self.expect_100_continue or self.flow.write_paused or tables.readers.is_full:
            self.pass_to_application()

    def _check_head(self, version: str) -> None:
        """Raise `HttpFault` for a head that breaks a rule or a limit. Turn an absolute target into a path."""
        if self._head_bytes() > HEAD_BYTES_MAX:
            raise long_head(self.url)
        if len(self.pipeline) >= PIPELINE_MAX:
            raise busy(f"this connection has reached the limit of {PIPELINE_MAX} pipelined requests")
        check_head(version, self.headers)
        if self.url[:1] != b"/" and self.parser.get_method() != b"CONNECT":
            self.url, self.headers = in_origin_form(self.url, self.headers)
        if version == "1.0":  # RFC 9110 10.1.1: such a client would take `100 Continue` for the answer
            self.expect_100_continue = False
        self._checked_host = dict(self.headers).get(b"host")

    def _head_bytes(self) -> int:
        return len(self.url) + sum(len(name) + len(value) + len(b": \r\n") for name, value in self.headers)

    def on_body(self, body: bytes) -> None:
        """Collect a small body, which may be answered without ASGI. One above `SHORT_BYTES` goes to the application."""
        self._plain_bytes = 0
        if self._short_body is not None and len(self._short_body) + len(body) <= SHORT_BYTES:
            self._short_body += body
            return
        self.pass_to_application()
        if self._fault is None:
            super().on_body(body)

    def on_message_complete(self) -> None:
        """Offer a whole small request to the `Shortcut`, which bypasses ASGI. Else tell the app that the body ended."""
        if self._is_offer or self._fault is not None or self.transport.is_closing():
            return
        shortcut = self.tables.shortcut
        body = self._short_body
        # As in `pass_to_application`, the present context may be that of the last request.
        if body is not None and shortcut is not None and self.tables.context.copy().run(shortcut, self, body):
            return
        self.pass_to_application()
        if self._fault is None:
            super().on_message_complete()

    # --- answering
    def take_request(self, on_lost: Callable[[], object]) -> None:
        """Keep the present request from the ASGI application. The caller answers by `answer_shortcut` or directly.

        `DirectExchange` writes such an answer in pieces.
        """
        self.on_lost = on_lost
        keep_alive = self.parser.should_keep_alive() and self.deadline == math.inf
        cycle: Any = _ShortCycle(self.server_state.default_headers, keep_alive)
        self.cycle = self.running = cycle
        self.wire.path = self.url
        self._short_body = None
        self.tables.short.discard(self)

    def answer_shortcut(self, status: int, lines: bytes, body: bytes) -> None:
        """Answer a request that `take_request` has kept from ASGI. The header `lines` must include Content-Length."""
        cycle = self.running
        cycle.response_started = cycle.response_complete = True
        self.on_lost = None
        if not cycle.keep_alive:
            lines += b"connection: close\r\n"
        if not self.transport.is_closing():
            date = cycle.default_headers[0][1] if cycle.default_headers else b""
            self.transport.write(b"%bdate: %b\r\n%b\r\n%b" % (STATUS_LINE[status], date, lines, body))
            if not cycle.keep_alive:
                self.close_soon()
        self.on_response_complete()

    def pass_to_application(self) -> None:
        """Give the application the request whose head was read, unless the request was handed on already."""
        body = self._short_body
        if body is None:
            return
        self._short_body = None
        self.tables.short.discard(self)
        head = self.url, self.headers, self.expect_100_continue
        super().on_message_begin()  # uvicorn makes the ASGI scope here, and resets the head
        self.url, self.headers, self.expect_100_continue = head
        self.scope["headers"] = self.headers
        self.scope["state"] = {"transport": self.transport, "connection": self}
        try:
            # The present context may be that of the last request, if its task has resumed the reading (CPython 140947).
            self.tables.context.copy().run(super().on_headers_complete)
        except (httptools.HttpParserError, ValueError, AttributeError):  # the URL is not valid
            self._refuse_in_turn(HttpFault("not_http", NOT_HTTP))
            return
        if not self.pipeline:
            self.running = self.cycle
            self._is_held_back = True
        if body:
            super().on_body(body)

    async def _run_application(self, scope: Any, receive: Any, send: Send) -> None:
        """Call the application for the running request, as soon as there is room for an answer."""
        if self.flow.write_paused or self.tables.readers.is_full:
            try:
                await self._wait_for_room(self.running)
            except asyncio.CancelledError:  # the server has given up, and has refused the request
                return
        self._is_held_back = False
        if not self._is_ending:
            self.wire.path = scope["raw_path"].removeprefix(self.root_path.encode())
            await self.config.loaded_app(scope, receive, send)

    async def _wait_for_room(self, cycle: Any) -> None:
        """Wait until this client has read its last answer, and the answers for all clients leave room for another.

        If no room comes within `ROOM_S`, refuse the request with 503.
        """
        await self.flow.drain()
        readers = self.tables.readers
        path = cycle.scope["raw_path"].removeprefix(self.root_path.encode())
        if readers.holds_back(path) and not cycle.disconnected and not await readers.room(path):
            self._refuse(busy("this server's buffer is full, because other clients have not read their answers yet"))
        if cycle.disconnected:
            self._is_ending = True

    def without_chunks(self, send: Send) -> Send:
        """Return an ASGI `send` for a client of HTTP/1.0, which must not get uvicorn's chunks (RFC 9112 6.1).

        An answer without a size then ends with its connection. So an incomplete answer must end with a reset.
        """
        cycle = self.running
        has_size = True

        async def send_plain(event: Any) -> None:
            nonlocal has_size
            if event["type"] == "http.response.start":
                headers = [line for line in event.get("headers", ()) if line[0].lower() != b"transfer-encoding"]
                event = {**event, "headers": headers}
                has_size = any(name.lower() == b"content-length" for name, _ in headers)
                if not has_size:
                    cycle.chunked_encoding = False  # uvicorn then checks each piece against `expected_content_length`
                    self.wire.reset_at_end(True)
            elif not has_size:
                cycle.expected_content_length = len(event.get("body", b""))
                if not event.get("more_body"):
                    self.wire.reset_at_end(False)
            await send(event)

        return send_plain

    def on_response_complete(self) -> None:
        """Start the next request of the pipeline, or become idle. No timer is set: `on_tick` ends idle connections."""
        if self._is_ending or self not in self.connections:
            return
        if self.transport.is_closing():
            self.tables.idle.setdefault(self, self.loop.time())
        elif self.pipeline:
            self.running, _ = self.pipeline[-1]  # uvicorn adds at the left, and starts the request at the right
            self._is_held_back = True
            self.tables.context.copy().run(super().on_response_complete)
        elif self._fault is not None:
            self._refuse(self._fault)
        else:
            self.tables.idle.setdefault(self, self.loop.time())
            if self.flow.read_paused:
                self.flow.resume_reading()


def read_at_most(transport: asyncio.BaseTransport, size: int) -> None:
    """Set how many bytes asyncio reads from a connection at a time. This has no effect with TLS."""
    if hasattr(transport, "max_size"):
        transport.max_size = size
