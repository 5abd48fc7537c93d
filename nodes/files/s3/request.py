"""One S3 request, as its call sees it: a body that is verified while it is read, and the methods that answer.

Many large uploads at once would fill the gateway's memory. So only `LARGE_AT_ONCE` large bodies have a *slot*, and the
others wait in their sockets. A slow client must not keep others waiting, so a body loses its slot after a pause or
after `TURN_S`, and then goes on without one.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import secrets
from collections.abc import AsyncGenerator, Mapping
from xml.etree.ElementTree import Element

from zactor.servers.http.connection import LARGE_READS, SMALL_READS, read_at_most
from zactor.servers.http.exchange import HttpExchange

from ..clients.client import FilesClient
from ..clients.plans import StoredSide
from ..messages import Loop, NotAFolder, NotFound
from .access import ANYBODY, Right
from .documents import XML, document, error_document, parsed
from .errors import S3Error
from .head import RequestHead, folder_of, is_header, path_of
from .payload import Payload
from .signature import SignatureChain

DOCUMENT_BYTES_MAX = 4 << 20
"""The most bytes of a body that is read into memory, such as an XML document."""

THREAD_BYTES = 128 << 10
"""The size from which a piece is hashed in a thread, while the event loop sends the piece to the file servers."""

LARGE_BYTES = 256 << 10
"""A body with more bytes, or of unknown size, needs a slot."""
LARGE_AT_ONCE = 8
"""The number of slots for large bodies."""

SLOW_S = 0.1
"""A body loses its slot when its client sends nothing for this many seconds."""

TURN_S = 2.0
"""A body loses its slot after this many seconds in any case."""

_request_numbers = itertools.count(secrets.randbits(63))


def new_id() -> str:
    """Return a new request id. The answer and the gateway's log both have the id, so a client can find its request."""
    return f"{next(_request_numbers):016X}"


class S3Request:
    """One S3 request: its head, its body, the client of the file system, and the methods that send the answer.

    The gateway sets `head`, `access` and `chain` before the call begins. Reading and writing may raise `HttpFault`.
    """

    head: RequestHead

    def __init__(self, files: FilesClient, turns: asyncio.Semaphore, exchange: HttpExchange, gateway_url: str) -> None:
        self.files = files
        self.id = new_id()
        self.gateway_url = gateway_url
        self.access = ANYBODY
        self.call_name = ""  # such as "PutObject", once it is known
        self.chain: SignatureChain | None = None  # verifies the chunks of a signed body
        self.cors: Mapping[str, str] = {}  # the headers that let a web page read the answer
        self.write = exchange.write
        self._large_body_slots = turns
        self._exchange = exchange
        self._side = StoredSide(files)

    @property
    def is_connected(self) -> bool:
        """Whether the client's connection is still open."""
        return self._exchange.is_connected

    @property
    def url(self) -> str:
        """The URL that the client has requested, without its parameters."""
        scheme, _, own = self.gateway_url.partition("://")
        return f"{scheme}://{self.head.headers.get('host', own)}{self.head.path}"

    async def check_links(self, right: Right, bucket: str, key: str, *, follow: bool = True) -> None:
        """Raise `AccessDenied` if a symbolic link leads a key out of the access key's `below`, or leads nowhere.

        Without `follow`, a link at the end of the key stands for itself.
        """
        below = self.access.below.strip("/")
        if not below:
            return
        folder = below.partition("/")[2]
        try:
            top = await self._side.place(path_of(bucket, folder) if folder else folder_of(bucket), True)
            place = await self._side.place(path_of(bucket, key), follow) if key else top
            is_within = f"{place}/".startswith(f"{top.rstrip('/')}/")
        except NotAFolder:
            return  # such a key names no file, and its call says so
        except (NotFound, Loop):
            is_within = False
        if not is_within:
            raise S3Error("AccessDenied", f"this access key may not {right} {bucket}/{key}, which is behind a link")

    # --- the body
    async def content(self, payload: Payload) -> AsyncGenerator[bytes, None]:
        """Yield the decoded content of the body, and add it to the checksums of `payload`.

        A large body first waits for one of `LARGE_AT_ONCE` slots. The caller must close the generator.
        """
        exchange = self._exchange
        is_small = not exchange.has_body or (payload.size is not None and payload.size <= LARGE_BYTES)
        if is_small:
            while exchange.has_body:
                content = payload.content(await exchange.piece())
                payload.add(content)
                yield content
            return
        loop = asyncio.get_running_loop()
        hashing: asyncio.Future[None] | None = None
        with contextlib.ExitStack() as slot:
            await self._large_body_slots.acquire()
            slot.callback(self._large_body_slots.release)
            slot.callback(loop.call_later(TURN_S, slot.close).cancel)
            read_at_most(exchange.transport, LARGE_READS)
            while exchange.has_body:
                slow = loop.call_later(SLOW_S, slot.close)
                content = payload.content(await exchange.piece())
                slow.cancel()
                if hashing is not None:
                    await hashing
                if len(content) >= THREAD_BYTES:
                    hashing = loop.run_in_executor(None, payload.add, content)
                else:
                    payload.add(content)
                yield content
        read_at_most(exchange.transport, SMALL_READS)
        if hashing is not None:
            await hashing

    async def whole(self) -> bytes:
        """Read a short body into memory, verify its size and checksums, and return it. Raises `S3Error`."""
        payload = Payload(self.head.headers, self.chain)
        found = bytearray()
        async with contextlib.aclosing(self.content(payload)) as pieces:
            async for piece in pieces:
                found += piece
                if len(found) > DOCUMENT_BYTES_MAX:
                    raise S3Error(
                        "MaxMessageLengthExceeded",
                        f"the body of this request may have at most {DOCUMENT_BYTES_MAX} bytes",
                    )
        payload.end()
        return bytes(found)

    async def document(self, name: str) -> Element:
        """Read the body as an XML document whose root element is `name`. Raises `S3Error`."""
        return parsed(await self.whole(), name)

    async def refuse_body(self) -> None:
        """Raise `S3Error` if the request has a body. Calls that would ignore a body use this, so no data is lost."""
        if self._exchange.has_body and await self.whole():
            raise S3Error("InvalidRequest", "this request must not have a body")

    # --- the answer
    def _header_lines(self, headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
        if self.cors:
            exposed = ", ".join([*(name for name in headers if is_header(name, "")), "date", "x-amz-request-id"])
            headers = {**self.cors, "access-control-expose-headers": exposed, **headers}
        lines = [(name.encode(), value.encode("latin-1")) for name, value in headers.items() if is_header(name, value)]
        lines.append((b"x-amz-request-id", self.id.encode()))
        return lines

    async def begin(self, status: int, headers: Mapping[str, str], size: int) -> None:
        """Send the status and headers of an answer with `size` bytes. Send the bytes by `write` afterwards."""
        await self._exchange.begin(status, self._header_lines(headers), size)

    async def answer(self, status: int = 200, headers: Mapping[str, str] | None = None, body: bytes = b"") -> None:
        """Send a complete answer: status, headers and body."""
        await self._exchange.answer(status, self._header_lines(headers or {}), body)

    async def report(self, name: str, *inner: str, headers: Mapping[str, str] | None = None) -> None:
        """Answer with status 200 and an XML document, whose root `name` contains the elements `inner`."""
        await self.answer(200, {"content-type": XML, **(headers or {})}, document(name, *inner))

    async def refuse(self, error: S3Error, resource: str = "") -> None:
        """Answer with an error document. If an answer has begun, break it off, so that it cannot look complete."""
        lines = self._header_lines({"content-type": XML, **error.headers})
        await self._exchange.refuse(error.status, lines, error_document(error, resource, self.id))
