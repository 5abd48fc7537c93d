"""A request in flight, and the budget of memory that all requests of a gateway share."""

from __future__ import annotations

import asyncio
import re
from typing import Any

from zactor.message import MESSAGE_SIZE_MAX, format_id
from zactor.servers import sidecar
from zactor.servers.http.exchange import DirectExchange
from zactor.servers.sidecar import RATE_MIN

from ..bodies import too_large
from ..errors import GatewayError, unavailable
from .problems import on_one_line, problem_json, problem_lines

BODY_S = 60.0
"""Seconds by which a body may fall behind the lowest rate of readers."""

FIRST_ITEM_S = 3.0
"""Seconds for which the head of a stream waits for the first item, so that an early failure gets its status.

A full pool refuses sooner than this, and httpx gives up after 5 s.
"""

SMALL_BYTES = 16 << 10
HELD_BYTES_MAX = 64 << 20
"""The most bytes of bodies whose answers have not come. Beyond it, only bodies up to `SMALL_BYTES` are taken."""

SLOW_BYTES_MAX = 64 << 20
SLOW_MAX = 2048
"""The most bytes, and the largest number, of the bodies that their callers are still sending."""

EVENTS = (
    b"content-type: text/event-stream; charset=utf-8\r\n"  # without the charset, `requests` reads Latin-1
    b"cache-control: no-store, no-transform\r\nx-accel-buffering: no\r\n"
)

JSON = b"content-type: application/json\r\n"

_JSON_TYPE = re.compile(rb"application/([a-z0-9.+-]+\+)?json[ \t]*(;.*)?", re.IGNORECASE)
_TRACEPARENT = re.compile(rb"(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f][13579bdf]")
"""The header of W3C Trace Context, if it has the flag `sampled`."""


class MemoryBudget:
    """Counts the bytes of request bodies. When unfinished bodies hold too many, the oldest request gets 503.

    The server counts the answers that wait for their readers (`zactor.servers.http.readers`).
    """

    def __init__(self) -> None:
        self.held_bytes = 0
        self._slow: dict[WebRequest, int] = {}
        self._slow_bytes = 0

    def add_slow(self, request: WebRequest, size: int) -> None:
        """Count bytes of a body that is still arriving. Beyond the limits, end the oldest such requests with 503."""
        self._slow[request] = self._slow.get(request, 0) + size
        self._slow_bytes += size
        while len(self._slow) > 1 and (self._slow_bytes > SLOW_BYTES_MAX or len(self._slow) > SLOW_MAX):
            oldest = next(iter(self._slow))
            self.remove_slow(oldest)
            oldest.end(unavailable("slow requests have used up the memory of this gateway"))

    def remove_slow(self, request: WebRequest) -> None:
        """Stop counting a body that is whole, or was refused."""
        self._slow_bytes -= self._slow.pop(request, 0)


class WebRequest:
    """One HTTP request and its answer. `lines` are the header lines that any answer to this request gets."""

    __slots__ = (
        "budget",
        "ended",
        "exchange",
        "headers",
        "id",
        "key",
        "last_id",
        "lines",
        "reconnects",
        "route",
        "scope",
        "size",
        "task",
    )

    def __init__(self, exchange: DirectExchange, scope: Any, headers: dict[bytes, bytes], budget: MemoryBudget) -> None:
        self.exchange = exchange
        self.scope = scope
        self.headers = headers
        self.budget = budget
        self.task: Any = None  # the future of the answer, until the task has begun
        self.lines = b""
        self.route = ""  # for the metrics
        self.id = 0  # the id of the message
        self.size = 0  # the bytes of the body
        self.key: str | None = None  # the hash of the token, once the request was admitted
        self.ended: GatewayError | None = None
        self.reconnects = False  # the caller is an `EventSource` that follows a feed
        self.last_id = b""  # the last event id that the reader of a feed got on an earlier connection

    def end(self, error: GatewayError) -> None:
        """Cancel the request's task from outside. The task then gives the caller this error."""
        if self.ended is None:
            self.ended = error
            self.task.cancel()

    def sent_as(self, message_id: int) -> None:
        """Note the id of the message that was sent for this request, and add it to the answer's headers."""
        self.id = message_id
        self.lines += b"zactor-message-id: %b\r\n" % format_id(message_id).encode()

    async def body(self) -> bytes:
        """Read the whole body, and count it in the budget. Raises `GatewayError` and `HttpFault`."""
        body = self.exchange.whole_body()
        if body is None:
            body = await self._slow_body()
        if len(body) > SMALL_BYTES and self.budget.held_bytes + len(body) > HELD_BYTES_MAX:
            raise unavailable("the requests in progress have used up the memory of this gateway")
        self.size = len(body)
        self.budget.held_bytes += self.size
        return body

    async def _slow_body(self) -> bytes:
        if int(self.headers.get(b"content-length", 0)) > MESSAGE_SIZE_MAX:
            raise too_large()
        body = bytearray()
        try:
            async with asyncio.timeout(BODY_S) as limit:
                self.budget.add_slow(self, 0)
                while self.exchange.has_body:
                    piece = await self.exchange.piece()
                    body += piece
                    if len(body) > MESSAGE_SIZE_MAX:
                        raise too_large()
                    self.budget.add_slow(self, len(piece))
                    limit.reschedule((limit.when() or 0) + len(piece) / RATE_MIN)
        except TimeoutError:
            text = f"the body arrives too slowly: it is {BODY_S:g} s behind the minimum rate of {RATE_MIN >> 10} KiB/s"
            raise GatewayError(408, "RequestTimeout", text) from None
        finally:
            self.budget.remove_slow(self)
        return bytes(body)

    async def answer(self, status: int, lines: bytes, body: bytes = b"") -> None:
        """Send a whole answer. Bytes that the caller does not take at once wait in the connection."""
        if self.exchange.has_body and self.ended is None:
            await self.exchange.skip_body()
        self.exchange.send_head(status, self.lines + lines, body)
        self.exchange.finish()

    def send_events(self, events: bytes) -> None:
        """Send server-sent events or a comment. The first call also sends the head, with status 200."""
        if not self.exchange.has_begun:
            if self.last_id:  # HTML 9.2.6: each stream begins with an empty id, which its first block gives the reader
                events = b"id: %b\n%b" % (self.last_id, events)
            self.exchange.send_head(200, self.lines + EVENTS, None, events)
        elif self.scope["method"] != "HEAD":
            self.exchange.push(events)

    async def refuse(self, error: GatewayError, lines: bytes = b"") -> None:
        """Give the caller an error: as the answer or, if events have begun, as the last event."""
        exchange = self.exchange
        # after such a status an `EventSource` would never come back
        if self.reconnects and error.status in (502, 503, 504):
            self.send_events(b"")
        if not exchange.has_begun:
            await self.answer(error.status, problem_lines(error) + lines, problem_json(error, self.id))
        else:
            exchange.finish(b"event: error\ndata: %b\n\n" % on_one_line(problem_json(error, self.id)))


def is_json(headers: dict[bytes, bytes]) -> bool:
    """Return whether a request declares its body as JSON."""
    kind = headers.get(b"content-type", b"")
    return kind == b"application/json" or _JSON_TYPE.fullmatch(kind) is not None


def log_trace(headers: dict[bytes, bytes], path: str, message_id: int) -> None:
    """Log the `traceparent` of a request with the id of its message, if it is valid and sampled."""
    parent = headers.get(b"traceparent")
    if parent is None or not (matched := _TRACEPARENT.match(parent)):
        return
    rest = parent[matched.end() :]
    if not rest or (rest[:1] == b"-" and parent[:2] != b"00"):  # later versions may have more fields
        fields = {"traceparent": matched[0].decode(), "trace_id": matched[0][3:35].decode(), "path": path}
        sidecar.log("info", "request_traced", fields, message_id)
