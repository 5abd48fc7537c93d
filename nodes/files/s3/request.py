"""One request and its answer, on top of ASGI: a body that is checked while it is read, and clients that are slow."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from typing import Any
from xml.etree.ElementTree import Element

from ..client import FilesClient
from .access import ANYBODY
from .documents import document, error_document, parsed
from .errors import S3Error
from .head import Head, is_header
from .payload import Payload
from .signature import Chain

SILENT_S = 60.0
"""Seconds for a client to send or to take the next piece."""

DRAIN_S = 2.0
"""Seconds in which the rest of a refused body is discarded. Many clients read no answer before they have sent all."""

DOCUMENT_BYTES_MAX = 4 << 20

THREAD_BYTES = 128 << 10
"""A piece of this size is hashed in a thread, while the loop sends it on."""

LARGE_BYTES = 256 << 10
LARGE_AT_ONCE = 8
"""Larger bodies that flow at a time. The others wait in their sockets, where they take none of our memory."""

SLOW_S, TURN_S = 0.1, 2.0
"""A body no longer counts among them when its client has paused for the first time, or after the second."""

SMALL_READS, LARGE_READS = 16 << 10, 1 << 20


class Request:
    """A request, and all that its call needs. `head`, `access` and `chain` are set before the call begins."""

    head: Head

    def __init__(
        self,
        files: FilesClient,
        turns: asyncio.Semaphore,
        transport: asyncio.Transport,
        receive: Callable[[], Awaitable[Any]],
        send: Callable[[Any], Awaitable[None]],
    ) -> None:
        self.files = files
        self.access = ANYBODY
        self.chain: Chain | None = None
        self.has_body = True
        """Whether some of the body is still to be read."""
        self.is_held_back = False
        """Whether the client waits for `100 Continue`."""
        self._turns, self._transport = turns, transport
        self._receive, self._send = receive, send
        self._has_begun = False

    @property
    def is_connected(self) -> bool:
        """Whether the client is still there."""
        return not self._transport.is_closing()

    # --- the body
    async def _piece(self) -> bytes:
        self.is_held_back = False
        try:
            async with asyncio.timeout(SILENT_S):
                message = await self._receive()
        except TimeoutError:
            raise S3Error("RequestTimeout", f"no byte of the body came for {SILENT_S:g} s") from None
        self.has_body = message.get("more_body", False)
        if message["type"] != "http.request":
            raise S3Error("IncompleteBody", "the connection has ended before the body")
        return bytes(message["body"])

    async def content(self, payload: Payload) -> AsyncGenerator[bytes, None]:
        """Yield the content of the body, and add it to the payload's sums. Close the generator."""
        if payload.size is not None and payload.size <= LARGE_BYTES:
            while self.has_body:
                payload.add(content := payload.content(await self._piece()))
                yield content
            return
        loop = asyncio.get_running_loop()
        adding: asyncio.Future[None] | None = None
        with contextlib.ExitStack() as turn:
            await self._turns.acquire()
            turn.callback(self._turns.release)
            turn.callback(loop.call_later(TURN_S, turn.close).cancel)
            read_at_most(self._transport, LARGE_READS)
            while self.has_body:
                slow = loop.call_later(SLOW_S, turn.close)
                content = payload.content(await self._piece())
                slow.cancel()
                if adding is not None:
                    await adding
                if len(content) >= THREAD_BYTES:
                    adding = loop.run_in_executor(None, payload.add, content)
                else:
                    payload.add(content)
                yield content
        read_at_most(self._transport, SMALL_READS)
        if adding is not None:
            await adding

    async def whole(self) -> bytes:
        """Return a short body, checked. Raises `S3Error`."""
        payload, found = Payload(self.head.headers, self.chain), bytearray()
        async with contextlib.aclosing(self.content(payload)) as pieces:
            async for piece in pieces:
                found += piece
                if len(found) > DOCUMENT_BYTES_MAX:
                    raise S3Error("MaxMessageLengthExceeded", f"this body has at most {DOCUMENT_BYTES_MAX} bytes")
        payload.end()
        return bytes(found)

    async def document(self, name: str) -> Element:
        """Return the body as a document with this root. Raises `S3Error`."""
        return parsed(await self.whole(), name)

    # --- the answer
    async def begin(self, status: int, headers: Mapping[str, str], size: int) -> None:
        """Send the head of the answer."""
        with contextlib.suppress(TimeoutError, S3Error):  # then the connection is closed
            if self.has_body and not self.is_held_back:
                async with asyncio.timeout(DRAIN_S):
                    while self.has_body:
                        await self._piece()
        lines = [(name.encode(), value.encode("latin-1")) for name, value in headers.items() if is_header(name, value)]
        if status not in (204, 304):
            lines.append((b"content-length", b"%d" % size))
        if self.has_body:  # else the next request would be taken for it
            lines.append((b"connection", b"close"))
        self._has_begun = True
        await self._send({"type": "http.response.start", "status": status, "headers": lines})

    async def write(self, piece: bytes, *, is_last: bool = False) -> None:
        """Send a piece of the answer. Raises `S3Error` when the client has gone."""
        if not self.is_connected:
            raise S3Error("RequestTimeout", "the connection has ended before the answer")
        await self._send({"type": "http.response.body", "body": piece, "more_body": not is_last})

    async def answer(self, status: int = 200, headers: Mapping[str, str] | None = None, body: bytes = b"") -> None:
        """Send a whole answer. Head and body leave together, so the client wakes up once."""
        if body:
            self._cork(True)
        await self.begin(status, headers or {}, len(body))
        await self.write(body, is_last=True)
        if body:
            self._cork(False)

    def _cork(self, is_on: bool) -> None:
        if self.is_connected and (raw := self._transport.get_extra_info("socket")) is not None:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, is_on)

    async def report(self, name: str, *inner: str) -> None:
        """Answer with a document."""
        await self.answer(200, {"content-type": "application/xml"}, document(name, *inner))

    async def refuse(self, error: S3Error) -> None:
        """Answer with an error. An answer that has begun is broken off, so that nobody takes it for whole."""
        if not self._has_begun:
            with contextlib.suppress(S3Error):
                await self.answer(error.status, {"content-type": "application/xml"}, error_document(error))
                return
        self._transport.abort()
        await asyncio.sleep(0)  # the server notices the end, and expects no more


def read_at_most(transport: asyncio.BaseTransport, size: int) -> None:
    """Set the bytes that asyncio reads from a connection at a time. One with TLS keeps its own number."""
    if hasattr(transport, "max_size"):
        transport.max_size = size
