"""The usual ask of `gateway.http`, without ASGI, a task or a future. Read `AskShortcut.offer` first.

The shortcut declines a wrong or special request before anything is sent. It hands a request over to `server.py` if the
result is an error or a large answer. So `server.py` alone words errors.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from typing import Any

import msgspec

from zactor.message import KEY_SIZE_MAX, Opaque, format_id
from zactor.servers import sidecar
from zactor.servers.http.connection import HttpConnection
from zactor.servers.http.rules import HeaderPairs
from zactor.servers.sidecar import NO_ANSWER
from zactor.telemetry import w3c
from zactor.units import to_ns

from ..bodies import bounded_json
from ..catalog import MessageRoute
from ..service import NEEDS_NODE, GatewayService, plain_here
from .admission import WebAdmission
from .problems import to_json
from .requests import JSON, SMALL_BYTES, is_json, log_trace

_PLAIN = r'[!"$&-9;->@-~]'
"""A character that stands for itself in a path: printable ASCII, but for `#`, `%`, `:` and `?`."""

_PATH = re.compile(rf'/v1/(({_PLAIN}+)(:[!"$&->@-~]{{1,{KEY_SIZE_MAX}}})?)/(\w+)', re.ASCII)
"""The groups are the address, its node, its key with the colon, and the message."""

_SPECIAL_HEADERS = frozenset((b"prefer", b"idempotency-key", b"content-encoding"))


class AdmittedHead(msgspec.Struct, gc=False):
    """The cached result of checking a request's token and origin.

    The connection's next request often has the same headers. The result holds for one address book.
    """

    pairs: HeaderPairs
    book: object
    headers: dict[bytes, bytes]
    key: str  # the hash of the token, or ""
    lines: bytes  # the header lines of CORS
    is_json: bool
    trace: bytes | None


class ShortAsk(msgspec.Struct, eq=False):
    """An HTTP request in flight on the gateway's fast path, which asks a node without a task.

    It has the kernel's `wait` or, if it needs a session, a `future`.
    """

    shortcut: AskShortcut
    connection: HttpConnection
    head: AdmittedHead
    route: MessageRoute
    path: str
    id: int = 0
    wait: Any = None
    future: Any = None

    def on_result(self, wait: Any) -> None:
        """Send the node's answer to the HTTP caller. Leave an error or a large answer to the ordinary path."""
        wait.notify = None
        if wait.error is not None or not self._send(wait.value):
            self.shortcut.hand_over(self)

    def on_future(self, future: asyncio.Future[Opaque]) -> None:
        """Send the answer in `future` to the HTTP caller. Leave an error or a large answer to the ordinary path."""
        # After `release`, the future belongs to another owner, but this callback still comes.
        if self in self.shortcut.asks and (future.exception() or not self._send(future.result())):
            self.shortcut.hand_over(self)

    def cancel(self) -> None:
        """Cancel the ask, since its caller has left."""
        self.shortcut.release(self).cancel()
        self.shortcut.count_request(self.route.label, NO_ANSWER)

    def _send(self, output: Opaque) -> bool:
        """Send an answer, and return True. Return False if the answer is large, or only its node can render it."""
        if output.blobs or len(output.body) > SMALL_BYTES:
            return False
        lines = b"%bzactor-message-id: %b\r\n" % (self.head.lines, format_id(self.id).encode())
        if self.route.contract.output is None:
            self.connection.answer_shortcut(204, lines, b"")
        elif (value := plain_here(self.route, output)) is not NEEDS_NODE:
            body = to_json(value)
            self.connection.answer_shortcut(200, b"%b%bcontent-length: %d\r\n" % (lines, JSON, len(body)), body)
        else:
            return False
        self.shortcut.asks.remove(self)  # only now: after a False, `hand_over` removes the ask
        self.shortcut.count_request(self.route.label, 204 if self.route.contract.output is None else 200)
        return True


class AskShortcut:
    """The HTTP gateway's fast path: serves small asks without ASGI or a task.

    `asks` are the asks in flight. `go_on` gets each ask that the ordinary path must finish, with its future.
    """

    def __init__(
        self,
        service: GatewayService,
        admission: WebAdmission,
        go_on: Callable[[ShortAsk, asyncio.Future[Opaque]], None],
    ) -> None:
        self.asks: set[ShortAsk] = set()
        self.count_request = service.count_request
        self._service = service
        self._admission = admission
        self._go_on = go_on
        self._timeout_ns = to_ns(service.timeout_s)
        self._spans = sidecar.span_maker()
        self._note_book()
        service.client.on_book(self._note_book)

    def _note_book(self) -> None:
        """Take over a new address book, and note the nodes that can be asked directly, without a session."""
        book = self._book = self._service.client.book
        plain = book.nodes.keys() - {*book.durable, *book.stopped}
        partly_stopped = {name.partition("/")[0] for name in book.stopped}
        self._direct = plain | (book.sharded.keys() - partly_stopped)

    def offer(self, connection: HttpConnection, body: bytes) -> bool:
        """Serve a POST on the fast path: send its ask, and return True.

        Return False to leave it to the ASGI application.
        """
        path = connection.url.decode("latin-1")
        matched = _PATH.fullmatch(path)
        if matched is None:
            return False
        address, node, key, name = matched.groups()
        service = self._service
        route = service.catalog.routes.get((node, name))
        if route is None or route.decode_json is None or route.is_stream:
            return False
        is_keyed = self._book.sharded.get(node, False)
        if is_keyed != (key is not None):  # a missing or needless key is an error
            return False
        try:
            head = connection.shortcut_note
            # A new book may have revoked the token.
            if head is None or head.pairs != connection.headers or head.book is not self._book:
                head = connection.shortcut_note = self._admit(connection.headers)
            if head is None or (body and not head.is_json):
                return False
            if head.key and not self._admission.may_ask(head.key, node):
                return False
            if self._spans is not None and not self._spans.skips(head.trace):
                return False  # its span costs far more than a task
            message = service.message_here(route, bounded_json(body), "json")
            ask = ShortAsk(self, connection, head, route, path)
            client = service.client
            if node not in self._direct:
                ask.id, ask.future = client.in_trace(head.trace, service.ask, route.to(address), message)
            elif head.trace is None:
                ask.wait = client.ask_directly(address, message, self._timeout_ns)
            else:
                ask.wait = client.in_trace(head.trace, client.ask_directly, address, message, self._timeout_ns)
            ask.id = ask.id or ask.wait.id
        except Exception:  # nothing was sent, and the application will word the error
            return False
        self._begin(ask)
        return True

    def _admit(self, pairs: HeaderPairs) -> AdmittedHead | None:
        """Admit a request by its headers. Return None if a header is special or repeated. Raises `GatewayError`."""
        headers = dict(pairs)
        if len(headers) < len(pairs) or not _SPECIAL_HEADERS.isdisjoint(headers):
            return None
        admission = self._admission
        key = admission.admit("POST", headers)
        lines = admission.cors(headers) if admission.origins else b""
        parent = headers.get(b"traceparent")
        trace = None if parent is None else w3c.parse(parent, headers.get(b"tracestate", b""))
        return AdmittedHead(pairs, self._book, headers, key, lines, is_json(headers), trace)

    def _begin(self, ask: ShortAsk) -> None:
        ask.connection.take_request(ask.cancel)
        self.asks.add(ask)
        self._service.report.requests += 1
        if ask.head.trace is not None and ask.head.trace[w3c.FLAGS_AT] & w3c.SAMPLED:
            log_trace(ask.head.headers, ask.path, ask.id)
        if ask.wait is None:
            ask.future.add_done_callback(ask.on_future)
        elif ask.wait.done:  # `ask_directly` takes no `notify` for an ask that has ended at once
            self.hand_over(ask)
        else:
            ask.wait.notify = ask.on_result

    def release(self, ask: ShortAsk) -> asyncio.Future[Opaque]:
        """Take an ask off the fast path, and return the future of its answer."""
        self.asks.remove(ask)
        future: asyncio.Future[Opaque] = ask.future or self._service.client.future_of(ask.wait)
        return future

    def hand_over(self, ask: ShortAsk) -> None:
        """Take an ask off the fast path, and let it finish as an ordinary HTTP request with a task."""
        self._go_on(ask, self.release(ask))

    def hand_over_all(self) -> None:
        """Let all asks on the fast path finish as ordinary HTTP requests: only those can be ended from outside."""
        for ask in list(self.asks):
            self.hand_over(ask)
