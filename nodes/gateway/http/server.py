"""The ASGI application of `gateway.http`. Read `WebGateway._serve` first.

Each request has one task. The end of the connection cancels the task, and that cancels the node's handler. The usual
ask needs no task: see `shortcut.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Sequence
from typing import Any
from urllib.parse import unquote_to_bytes

from zactor.actor import Down
from zactor.message import Opaque
from zactor.servers import sidecar
from zactor.servers.http.exchange import DirectExchange
from zactor.servers.http.readers import Fullness
from zactor.servers.http.rules import HttpFault
from zactor.servers.http.server import ServerOptions
from zactor.servers.request_spans import begin_http, end_http
from zactor.servers.running import Ready
from zactor.servers.sidecar import NO_ANSWER, Rights, SubscriptionLosses
from zactor.topics import PATTERN_LENGTH_MAX, foreign_wildcard
from zactor.values.texts.text import did_you_mean

from ..catalog import MessageRoute
from ..errors import GatewayError, invalid, stopped, unavailable
from ..exposure import FEED
from ..service import NEEDS_NODE, GatewayService, plain_here
from .admission import Query, WebAdmission, is_preflight, query_of, token_in
from .feeds import serve_feed
from .listener import serve_at
from .openapi import document
from .problems import error_of_fault, on_one_line, to_json
from .requests import FIRST_ITEM_S, JSON, MemoryBudget, WebRequest, is_json, log_trace
from .settings import WebSettings
from .shortcut import AskShortcut, ShortAsk

COMMENT_S = 15.0
"""Seconds between two comments in each stream of events, so that proxies keep the connection."""

SUBSCRIBE_S = 1.0
"""Seconds for publishers to confirm a subscription. A publisher that is away is told when it is back."""

PUBLISHED_AT_ONCE = 64

_SINGLE_HEADERS = frozenset((b"authorization", b"content-type", b"idempotency-key", b"origin"))
"""Headers that are no lists. If such a header comes twice, a proxy and the gateway could use different values."""

_ASYNC = re.compile(rb"(^|,)[ \t]*respond-async[ \t]*(,|;|$)", re.IGNORECASE)
_QUOTED = re.compile(rb'"(?:[^"\\]|\\.)*"?')


class WebGateway:
    """Serves the messages of a `GatewayService` by HTTP."""

    def __init__(self, settings: WebSettings, service: GatewayService) -> None:
        self._settings = settings
        self._service = service
        self._admission = WebAdmission(settings, service.client, follows_topology=True)
        self._budget = MemoryBudget()
        self._spans = sidecar.span_maker()
        self._requests: set[WebRequest] = set()
        self._watches: dict[str, asyncio.Task[None]] = {}
        self._down: set[str] = set()
        self._documents: dict[tuple[Rights | None, bool], bytes] = {}  # the cached OpenAPI documents
        self._documented_routes: object = None  # the routes from which these documents were made
        self._shortcut = AskShortcut(service, self._admission, self._go_on)
        service.report.in_flight = lambda: len(self._requests) + len(self._shortcut.asks)
        service.client.on_book(self._end_revoked)

    async def run(self, ready: Ready) -> None:
        """Listen, and serve HTTP requests until cancelled. `ready` gets the URL. Raises `UserError`."""
        keeping = asyncio.create_task(self._keep_open())
        self._watch_linked()
        options = ServerOptions(
            has_many_clients=True,
            shortcut=self._shortcut.offer,
            group_of=_message_in,
            on_full=self._on_full,
            gate=self._admission.gate(),
        )
        try:
            await serve_at(self._settings, self._answer, ready, self._end_requests, options)
        finally:
            for task in (keeping, *self._watches.values()):
                task.cancel()

    def _on_full(self, fullness: Fullness) -> None:
        """Pause fetching large answers from nodes while callers have much unread. Resume at "free"."""
        self._service.client.set_answers_paused(fullness != "free")

    # --- requests
    async def _answer(self, scope: Any, receive: Any, send: Any) -> None:
        request = WebRequest(DirectExchange(scope, receive, send), scope, dict(scope["headers"]), self._budget)
        self._service.report.requests += 1
        self._requests.add(request)
        span = None if scope["path"] == "/ready" else begin_http(self._spans, scope)  # a probe is a heartbeat
        try:
            await self._in_task(request, self._serve(request))
        finally:
            if span is not None:
                # The test is also true for "", a request without a route.
                route = request.route if request.route[:1] in "/" else f"/v1/{request.route}"
                end_http(span, scope, route, request.exchange.status)

    def _go_on(self, ask: ShortAsk, answer: asyncio.Future[Opaque]) -> None:
        """Finish a request that the fast path `AskShortcut` has begun as an ordinary request, in a task of its own."""
        exchange = DirectExchange.of_shortcut(ask.connection)
        scope = {"method": "POST", "path": ask.path, "client": ask.connection.client}
        request = WebRequest(exchange, scope, ask.head.headers, self._budget)
        request.key = ask.head.key
        request.lines = ask.head.lines
        request.task = answer  # until `_in_task` runs, `request.end` cancels the ask itself
        request.route = ask.route.label
        request.sent_as(ask.id)
        self._requests.add(request)
        exchange.on_lost(answer.cancel)
        exchange.go_on_in_task(self._in_task(request, self._pass_on(request, ask.route, answer)))

    async def _in_task(self, request: WebRequest, work: Awaitable[None]) -> None:
        """Await the work for a request. Turn any error into an answer, and release the request at the end."""
        request.task = asyncio.current_task()
        scope = request.scope
        request.exchange.on_lost(request.task.cancel)
        try:
            try:
                await work
                return
            except asyncio.CancelledError:
                if request.ended is None:  # else `request.end` has cancelled the task, and the caller gets that error
                    raise
                request.task.uncancel()
                problem: Exception = request.ended
            except HttpFault as fault:
                problem = error_of_fault(fault)
            except Exception as other:  # a bug of ours ends one request, and not those of all callers
                problem = other
            about = {"method": scope["method"], "path": scope["path"][:200], "client": (scope["client"] or ("",))[0]}
            await request.refuse(self._service.problem(problem, request.id, **about))
        except asyncio.CancelledError:  # the caller has left, or the gateway ends
            request.exchange.break_off()
        finally:
            request.exchange.release()
            self._budget.held_bytes -= request.size
            self._requests.discard(request)
            self._service.count_request(request.route, request.exchange.status or NO_ANSWER)

    async def _serve(self, request: WebRequest) -> None:
        """Admit a request, and choose by its path: probe, OpenAPI document, feed, subscription or message."""
        admission = self._admission
        headers = request.headers
        method = request.scope["method"]
        path = request.scope["path"]
        request.route = path if path in ("/ready", "/openapi.json") else ""
        if admission.origins:
            request.lines = admission.cors(headers)
        if len(headers) < len(request.scope["headers"]):
            headers = request.headers = _merged_headers(request.scope["headers"])
        if is_preflight(method, headers):
            return await request.answer(204, admission.preflight(headers))
        if path == "/ready":
            return await self._ready(request)
        query = query_of(request.scope)
        # An `EventSource` cannot send headers, so its token is in the address (RFC 6750 2.3).
        request.key = admission.admit(method, headers, token_in(query) if method == "GET" else b"")
        rights = admission.rights_of(request.key)
        if path == "/openapi.json":
            _check_method(request, ("GET", "HEAD"))
            return await request.answer(200, JSON, await self._document(rights))
        address, name = _address_and_name(request.scope)
        node = address.partition(":")[0]
        if not path.startswith("/v1/") or not node:
            raise GatewayError(
                404, "NotFound", "unknown path; this gateway serves /v1/NODE/Message, /openapi.json and /ready"
            )
        catalog = self._service.catalog
        if name == FEED and (node, name) not in catalog.routes and (node, name) not in catalog.topics:
            self._service.check_feed(address, rights)
            request.route = f"{node}/{FEED}"
            _check_method(request, ("GET", "HEAD"))
            return await serve_feed(self._service, request, address, query)
        if (node, name) in catalog.routes:  # also if the request is refused later
            request.route = f"{node}/{name}"
        if method != "POST" or (node, name) not in catalog.routes:
            if catalog.exposure.covers(node, name) and (node, name) not in catalog.topics:
                await catalog.settled()
            allowed = ["POST"] if (node, name) in catalog.routes else []
            if (node, name) in catalog.topics:
                allowed += ["GET", "HEAD"]
            if allowed and (rights is None or rights.concern(node)):
                _check_method(request, allowed)
        if method in ("GET", "HEAD"):
            return await self._subscribe(request, await self._service.route(address, name, "watch", rights), query)
        return await self._post(request, address, name, rights, query)

    async def _post(self, request: WebRequest, address: str, name: str, rights: Rights | None, query: Query) -> None:
        service = self._service
        headers = request.headers
        is_tell = b"prefer" in headers and _ASYNC.search(_QUOTED.sub(b"", headers[b"prefer"])) is not None
        if is_tell and (known := service.catalog.routes.get((address, name))) is not None:
            is_tell = not known.is_stream  # a server may ignore a preference (RFC 7240)
        route = await service.route(address, name, "tell" if is_tell else "ask", rights)
        request.route = route.label
        for parameter in query:  # only names like a field are refused: callers add others against caches
            if did_you_mean(parameter.lower(), map(str.lower, route.contract.definition["properties"])):
                hint = "a POST takes no query parameters: write the fields into its body, as JSON"
                raise invalid(route.name, (parameter[:100],), hint)
        body = await request.body()
        if body and headers.get(b"content-encoding", b"").lower() not in (b"", b"identity"):
            request.lines += b"accept-encoding: identity\r\n"  # RFC 9110 12.5.3
            raise GatewayError(415, "UnsupportedMediaType", "this gateway does not accept compressed bodies")
        if body and not is_json(headers):
            hint = "send the header Content-Type: application/json, as `curl --json` does"
            raise GatewayError(415, "UnsupportedMediaType", f"the body of a request must be JSON: {hint}")
        key = _idempotency_key(headers[b"idempotency-key"], route, service) if b"idempotency-key" in headers else None
        message = await service.message(route, body, "json")
        if route.is_stream:
            return await self._stream(request, route, message)
        owner = "" if rights is None else rights.name
        if is_tell:
            message_id, arrival = service.tell(route, message, key, owner, body)
            self._note_sent(request, message_id)
            request.exchange.on_lost(None)  # a caller that does not wait for the result cannot cancel it
            await arrival
            return await request.answer(202, b"preference-applied: respond-async\r\n")
        message_id, answer = service.ask(route, message, key, owner, body)
        self._note_sent(request, message_id)
        return await self._pass_on(request, route, answer)

    async def _pass_on(self, request: WebRequest, route: MessageRoute, answer: Awaitable[Opaque]) -> None:
        if request.ended is not None:  # `request.end` came before the task of `_go_on` began
            raise request.ended
        output = await answer
        if route.contract.output is None:
            return await request.answer(204, b"")
        return await request.answer(200, JSON, to_json(await self._service.plain(route, output)))

    def _note_sent(self, request: WebRequest, message_id: int) -> None:
        request.sent_as(message_id)
        log_trace(request.headers, request.scope["path"], message_id)

    # --- events
    async def _stream(self, request: WebRequest, route: MessageRoute, message: Opaque) -> None:
        message_id, reader = self._service.stream(route, message)
        self._note_sent(request, message_id)
        exchange = request.exchange
        count = 0
        # The result: None if the connection is full, [] at the end, or items that a node must convert.
        handover: asyncio.Future[list[Opaque] | None] = asyncio.Future()

        def pass_on() -> None:
            """Send the stream's items as they come, without waking the request's task.

            The task gets the end, and items that must wait.
            """
            nonlocal count
            try:
                while not handover.done():
                    if exchange.is_full:
                        handover.set_result(None)
                        return
                    items = reader.take()
                    if items is None:
                        return
                    values = [plain_here(route, each) for each in items]
                    if not items or NEEDS_NODE in values:
                        handover.set_result(items)
                        return
                    exchange.push(_as_events(values))
                    count += len(items)
            except Exception as problem:
                handover.set_exception(problem)

        with contextlib.closing(reader):
            late = asyncio.get_running_loop().call_later(FIRST_ITEM_S, request.send_events, b":\n\n")
            try:
                items = await reader.several()
                request.send_events(await self._events(route, items))
            finally:
                late.cancel()
            while items != []:
                count += len(items or ())
                items = None  # a thousand streams that wait must not each keep their last items
                if exchange.is_full:  # the next read returns credit, so a slow caller slows the handler
                    await exchange.drained()
                handover = asyncio.Future()
                reader.on_news = pass_on
                pass_on()
                if items := await handover:
                    exchange.push(await self._events(route, items))
        exchange.finish(b'event: end\ndata: {"items":%d}\n\n' % count)

    async def _subscribe(self, request: WebRequest, route: MessageRoute, query: Query) -> None:
        request.route = route.label
        key, *further = query.get("key", ["*"])
        if further:
            raise invalid(
                route.name,
                ("key",),
                "a subscription takes only one `key` pattern; open a subscription for each pattern",
            )
        for name in query.keys() - {"key", "access_token"}:
            raise invalid(route.name, (name[:100],), "unknown parameter; a subscription accepts only `key`")
        if len(key) > PATTERN_LENGTH_MAX:
            raise invalid(route.name, ("key",), f"a pattern of keys may have at most {PATTERN_LENGTH_MAX} characters")
        if problem := foreign_wildcard(key):
            raise invalid(route.name, ("key",), problem)
        if key != "*" and not route.contract.has_key:
            raise invalid(
                route.name,
                ("key",),
                "cannot filter the subscription by key: this message has no key, so leave out the parameter `key`",
            )
        exchange = request.exchange
        told = SubscriptionLosses()
        if request.scope["method"] == "HEAD":
            request.send_events(b"")
            exchange.finish()
            return
        with contextlib.closing(self._service.client.subscribe_undecoded(route.node, route.name, key)) as subscription:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SUBSCRIBE_S):
                    await subscription.ready()
            request.send_events(b": subscribed\n\n")
            while (messages := await subscription._messages_or_losses(PUBLISHED_AT_ONCE, told)) is not None:
                exchange.push(await self._events(route, messages))
                if (losses := subscription._losses()) != told:
                    exchange.push(_missed_event(told, losses))
                    told = losses
                await (exchange.drained() if exchange.is_full else asyncio.sleep(0))
        raise unavailable("the gateway is stopping")

    async def _events(self, route: MessageRoute, outputs: Sequence[Opaque]) -> bytes:
        values = [plain_here(route, each) for each in outputs]
        if NEEDS_NODE in values:
            values = await asyncio.gather(*(self._service.plain(route, each) for each in outputs))
        return _as_events(values)

    async def _keep_open(self) -> None:
        while True:
            await asyncio.sleep(COMMENT_S)
            for request in self._requests:
                if request.exchange.is_streaming and not request.exchange.is_full:
                    request.send_events(b":\n\n")

    def _end_revoked(self) -> None:
        self._shortcut.hand_over_all()  # puts its asks into `_requests`, by `_go_on`
        for request in self._requests:
            try:
                if request.key is not None:
                    self._admission.rights_of(request.key)
            except GatewayError as error:
                request.end(error)

    async def _end_requests(self, is_time_over: bool) -> None:
        """End subscriptions and feeds when the gateway begins to stop, and all other requests when its time is over."""
        self._shortcut.hand_over_all()
        for request in self._requests:
            if is_time_over or request.scope["method"] == "GET":
                request.end(stopped())
        await asyncio.sleep(0.01)  # a few passes of the loop, in which the callers are told

    # --- about the gateway
    async def _document(self, rights: Rights | None) -> bytes:
        catalog = self._service.catalog
        await catalog.settled()
        if self._documented_routes is not catalog.routes:  # `Catalog._build` makes a new dict each time
            self._documented_routes = catalog.routes
            self._documents = {}
        key = (rights, self._admission.needs_token)
        if key not in self._documents:
            self._documents[key] = to_json(document(self._service, rights))
        return self._documents[key]

    async def _ready(self, request: WebRequest) -> None:
        """Answer the readiness probe `/ready`, which needs no token: 503 while a linked node cannot serve."""
        if not self._admission.needs_token:
            self._admission.check_local(request.scope["method"], request.headers)
        _check_method(request, ("GET", "HEAD"))
        catalog = self._service.catalog
        book = self._service.client.book
        self._watch_linked()
        if not all(map(catalog.is_described, catalog.linked)):
            await catalog.settled()
        up = {name for name in catalog.instances() if name not in self._down and name not in book.stopped}
        if away := catalog.not_ready(up - await self._service.stuck(up)):
            names = "a linked node" if self._admission.needs_token else ", ".join(away)
            raise GatewayError(503, "Unavailable", f"not ready: {names}")
        await request.answer(200, JSON, b'{"ready":true}')

    def _watch_linked(self) -> None:
        linked = set(self._service.catalog.instances()) & self._service.client.book.nodes.keys()
        for name in self._watches.keys() - linked:
            self._watches.pop(name).cancel()
            self._down.discard(name)
        for name in linked - self._watches.keys():
            self._watches[name] = asyncio.create_task(self._watch(name))

    async def _watch(self, name: str) -> None:
        async for notice in self._service.client.watch(name):
            if isinstance(notice, Down):
                self._down.add(name)
            else:
                self._down.discard(name)


def _address_and_name(scope: Any) -> tuple[str, str]:
    """Return the address and the message name in a request's path. An entity's path is split before it is decoded."""
    if ":" not in scope["path"]:
        address, _, name = scope["path"].removesuffix("/")[4:].rpartition("/")
        return address, name
    written, _, last = scope["raw_path"].removesuffix(b"/")[4:].rpartition(b"/")
    try:
        return unquote_to_bytes(written).decode(), unquote_to_bytes(last).decode()
    except UnicodeDecodeError:  # with a replacement character, different keys would be one entity
        raise GatewayError(
            400,
            "BadRequest",
            "invalid key in the URL: a key must be UTF-8 and percent-encoded; in JavaScript, use encodeURIComponent",
        ) from None


def _message_in(path: bytes) -> bytes:
    """Return the message name in a path. Answers to one message tend to have the same size, for any entity."""
    return path.removesuffix(b"/").rpartition(b"/")[2]


def _merged_headers(lines: list[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Return the headers of a request that repeats some. Repeated lines form one list (RFC 9110 5.3)."""
    headers: dict[bytes, bytes] = {}
    for name, value in lines:
        if name not in headers:
            headers[name] = value
        elif name not in _SINGLE_HEADERS:
            headers[name] += b"," + value
        elif value != headers[name]:
            raise GatewayError(
                400, "BadRequest", f"the header {name.decode().title()} was sent twice with different values"
            )
    return headers


def _as_events(values: list[Any]) -> bytes:
    """Return a server-sent event for each value. JSON has no line break, so no text of a user can begin an event."""
    return on_one_line(b"".join([b"data: %b\n\n" % to_json(each) for each in values]))


def _missed_event(told: SubscriptionLosses, losses: SubscriptionLosses) -> bytes:
    """Return the server-sent event `missed`: how many published messages the subscriber has lost since `told`."""
    fields = {"count": losses.missed - told.missed}
    if losses.uncounted_gaps > told.uncounted_gaps:
        fields["is_lower_bound"] = True
    return b"event: missed\ndata: %b\n\n" % to_json(fields)


def _check_method(request: WebRequest, allowed: Sequence[str]) -> None:
    if request.scope["method"] not in allowed:
        request.lines += b"allow: %b\r\n" % ", ".join(allowed).encode()
        raise GatewayError(405, "MethodNotAllowed", f"this path accepts only {' and '.join(allowed)}")


def _idempotency_key(header: bytes, route: MessageRoute, service: GatewayService) -> str | None:
    """Return the key in the header `Idempotency-Key`, without quotes, if the node is durable.

    Other nodes cannot keep a key: return None for an idempotent message, and else raise `GatewayError`.
    """
    if service.is_durable(route):
        is_quoted = len(header) > 2 and header[:1] == header[-1:] == b'"'
        return (header[1:-1] if is_quoted else header).decode(errors="surrogateescape")
    if route.contract.is_idempotent:
        return None
    text = (
        f"the header Idempotency-Key cannot make a retry safe here, since the node {route.node} is not durable and "
        f"the message {route.name} is not idempotent"
    )
    raise GatewayError(400, "BadRequest", f"{text}: leave out Idempotency-Key")
