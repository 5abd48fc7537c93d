"""`StageApp` runs the app of a `gateway.asgi` on a stage, and is the transport by which httpx calls that app.

httpx's own transport for ASGI would not do: it runs no lifespan, and returns only when the app has ended. Here a test
reads a stream piece by piece, and a background task goes on after its answer.
"""

from __future__ import annotations

import asyncio
import contextvars
import re
import sys
from collections.abc import Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any, TypeAlias

import httpx

from zactor.kernel.formats.wire import GATEWAY, SHIELDED
from zactor.kernel.hooks import report_raised
from zactor.servers import sidecar
from zactor.testing.loop import END_S

if TYPE_CHECKING:
    from zactor.testing.clients import StageClients
    from zactor.testing.stage import Stage

TIMEOUT_S = 120.0
"""Virtual seconds for which a request waits by default. The timeouts of the app's own asks and streams come first."""

UNREAD_BYTES_MAX = 1 << 16
"""While more bytes of an answer are unread, the app waits for the test, as it would wait for a socket."""

_HEADER_NAME = re.compile(rb"[-!#$%&'*+.^_`|~0-9a-zA-Z]+")  # RFC 9110, 5.1
_NOT_IN_VALUES = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")  # RFC 9110, 5.5

_Event: TypeAlias = dict[str, Any]


class StageApp(httpx.BaseTransport):
    """The app of one node. When the node's process ends, the app's requests break off, and its lifespan begins anew."""

    def __init__(self, stage: Stage, clients: StageClients, node: str) -> None:
        self._stage = stage
        self._clients = clients
        self._node = node
        self._process = stage._cell(node).kernel.process
        self.client_name = GATEWAY + node.replace("/", "-")
        cell = stage.client(self.client_name)._cell()
        cell.ask_flags = SHIELDED  # as live, a request that fails its handler ends no node
        self._client = clients.connect(cell)
        stage._backend.publish()
        clients.until(lambda: bool(cell.kernel.peers.nodes), TIMEOUT_S)
        self._context = contextvars.copy_context()
        self._write = cell.kernel.world.log
        self._context.run(sidecar.stage_log.set, self._log)
        self._actor: Any = None  # the incarnation of the node for which the app runs
        self._life: asyncio.Task[None] | None = None
        self._answer: Callable[..., Awaitable[None]] | None = None
        self._requests: set[asyncio.Task[None]] = set()

    def new_client(self) -> httpx.Client:
        """Start the app unless it runs, and return a client. Raises `UserError` if the start fails."""
        self._start(TIMEOUT_S)
        return httpx.Client(transport=self, base_url="http://localhost", timeout=TIMEOUT_S, trust_env=False)

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        """Give the app a request, and let time pass until the head of its answer is there."""
        __tracebackhide__ = True
        timeouts = request.extensions.get("timeout", {})
        self._stage.begin()
        self._start(timeouts.get("connect"))
        assert self._answer is not None, "the app has started"
        exchange = _Exchange(request, lambda condition: self._clients.until(condition, timeouts.get("read")))
        task = self._clients.loop.create_task(exchange.serve(self._answer), context=self._context.copy())
        self._requests.add(task)
        task.add_done_callback(self._requests.discard)
        task.add_done_callback(exchange.end)
        return exchange.response()

    def follow_node(self) -> None:
        """End the app if its process has ended."""
        if self._life is not None and self._present_actor() is not self._actor:
            self._cancel()

    def stop(self) -> None:
        """Cancel the open requests and the lifespan, and wait until the app has shut down."""
        if self._life is not None:
            self._cancel()
            self._clients.until(self._life.done, END_S)

    def _log(self, level: str, event: str, fields: dict[str, Any]) -> None:
        """Write an event of the gateway. It logs an exception of the app as an error, while it handles it."""
        self._write(level, self._node, event, fields)
        if level == "error" and (error := sys.exception()) is not None:
            report_raised(self._stage._account.witness, self._node, "app", error)

    def _cancel(self) -> None:
        for task in (*self._requests, self._life):
            if task is not None and not task.cancelling():
                task.cancel()

    def _present_actor(self) -> object:
        kernel = self._stage._backend.kernels().get(self._process)
        cell = None if kernel is None else kernel.cells.get(self._node)
        return None if cell is None else cell.actor

    def _is_awake(self) -> bool:
        return self._present_actor() is not None and not self._stage._backend.is_paused(self._process)

    def _start(self, timeout_s: float | None) -> None:
        __tracebackhide__ = True
        if not self._clients.until(self._is_awake, timeout_s):  # live, too, a caller waits for a restart
            raise httpx.ConnectTimeout(f"{self._node} is not running")
        if self._actor is self._present_actor() and self._answer is not None:
            return
        self.stop()
        self._actor = self._present_actor()
        self._answer = None
        life = self._clients.loop.create_task(self._live(), context=self._context.copy())
        self._life = life
        if not self._clients.until(lambda: self._answer is not None or life.done(), TIMEOUT_S):
            raise AssertionError(f"the lifespan startup of {self._node} did not complete within {TIMEOUT_S:g} s")
        if life.cancelled():
            raise httpx.ConnectError(f"{self._node} stopped while its app was starting")
        if life.done():
            life.result()

    async def _live(self) -> None:
        serving = self._actor._on_stage(self._client)
        await self._clients.loop.watch_anyio()
        async with serving as answer:
            self._answer = answer
            await asyncio.Future()


class _Exchange(httpx.SyncByteStream):
    """One request: `receive` and `send` for the app, and the body of the answer for httpx."""

    def __init__(self, request: httpx.Request, until: Callable[[Callable[[], bool]], bool]) -> None:
        self._request = request
        self._until = until
        self._body: bytes | None = request.read()
        self._head: _Event = {}
        self._announced_bytes: int | None = None
        self._sent_bytes = 0
        self._unread = bytearray()
        self._was_read = asyncio.Event()
        self._has_left = asyncio.Event()
        self._is_complete = False
        self._has_ended = False

    # --- for the app
    async def serve(self, answer: Callable[..., Awaitable[None]]) -> None:
        url = self._request.url
        scope = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.3"},
            "http_version": "1.1",
            "method": self._request.method,
            "scheme": url.scheme,
            "path": url.path,
            "raw_path": url.raw_path.partition(b"?")[0],
            "query_string": url.query,
            "headers": [(name.lower(), value) for name, value in self._request.headers.raw],
            "server": (url.host, url.port or 80),
            "client": ("127.0.0.1", 50_000),
        }
        await answer(scope, self._receive, self._send)

    def end(self, _task: object) -> None:
        self._has_ended = True

    async def _receive(self) -> _Event:
        body = self._body
        if body is None:
            await self._has_left.wait()
            return {"type": "http.disconnect"}
        self._body = None
        return {"type": "http.request", "body": body, "more_body": False}

    async def _send(self, event: _Event) -> None:
        while len(self._unread) > UNREAD_BYTES_MAX and not self._has_left.is_set():
            self._was_read.clear()
            await self._was_read.wait()
        if self._has_left.is_set():
            await asyncio.sleep(0)  # an endless stream must be able to hear that its reader has left
        elif event["type"] == "http.response.start":
            self._take_head(event)
        else:
            self._take_body(event.get("body", b""), is_last=not event.get("more_body", False))

    def _take_head(self, event: _Event) -> None:
        headers = list(event.get("headers", ()))
        for name, value in headers:
            if not _HEADER_NAME.fullmatch(name) or _NOT_IN_VALUES.search(value):
                raise RuntimeError(f"the header {name!r} has a character that HTTP does not allow")
            if name.lower() == b"content-length":
                self._announced_bytes = int(value)
        self._head = event | {"headers": headers}

    def _take_body(self, piece: bytes, *, is_last: bool) -> None:
        if self._request.method != "HEAD" and self._head["status"] not in (204, 304):
            self._sent_bytes += len(piece)
            announced = self._announced_bytes
            if announced is not None and (self._sent_bytes > announced or (is_last and self._sent_bytes < announced)):
                raise RuntimeError(f"the response has {self._sent_bytes} bytes, but its content-length is {announced}")
            self._unread += piece
        self._is_complete = is_last

    # --- for httpx
    def response(self) -> httpx.Response:
        __tracebackhide__ = True
        self._wait(lambda: bool(self._head))
        return httpx.Response(self._head["status"], headers=self._head["headers"], stream=self)

    def __iter__(self) -> Iterator[bytes]:
        while self._unread or not self._is_complete:
            self._wait(lambda: bool(self._unread) or self._is_complete)
            piece = bytes(self._unread)
            self._unread.clear()
            self._was_read.set()
            yield piece

    def close(self) -> None:
        self._has_left.set()
        self._was_read.set()

    def _wait(self, condition: Callable[[], bool]) -> None:
        __tracebackhide__ = True
        if not self._until(lambda: condition() or self._has_ended):
            self.close()
            raise httpx.ReadTimeout(
                "the request timed out while waiting for data from the app (the timeout is measured in virtual time)"
            )
        if not condition():
            raise httpx.RemoteProtocolError(
                "the HTTP response is incomplete: the web app or its process ended too early"
            )
