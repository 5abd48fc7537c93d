"""Serves the requests of ZeroMQ clients. Each request gets exactly one last reply, unless its client has gone.

A task would be most of a request's cost. So a request gets no task if the gateway can convert its fields and its answer
without asking the node. Begin with `ZeroMQServer._on_message`.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import copy_context
from functools import partial
from typing import Any

from zactor.message import Opaque
from zactor.servers import sidecar
from zactor.servers.http.access import cannot_listen
from zactor.servers.http.tokens import is_token
from zactor.servers.plain_router import PlainRouterServer
from zactor.servers.request_spans import begin_zeromq, end_zeromq
from zactor.servers.router import BACKLOG_BYTES_MAX, RouterClient, RouterServer, new_secret
from zactor.servers.running import Ready, finish_s
from zactor.servers.sidecar import Rights
from zactor.system.own_users import OwnUsers, no_gate
from zactor.telemetry.current import make_current

from ..bodies import malformed
from ..catalog import MessageRoute
from ..errors import GatewayError, forbidden, stopped, unavailable
from ..service import NEEDS_NODE, GatewayService, check_read, plain_here
from . import protocol
from .protocol import ZeroMQRequest

IN_FLIGHT_MAX = 4096
"""The most requests of one connection that have no last reply yet."""

CHECKED_BYTES_MAX = 32 << 20
"""The most bytes of requests that wait for a node to describe its messages, or to check their fields."""

EVENTS_MAX = 10
"""So many refused connections are logged one by one. After that, one is logged each time the count doubles."""

_WAYS = "give the caller a key (zactor key new NAME), or the gateway the setting `keys: false`"


class _Work:
    """A request in flight. `awaited` is its future or task, and `owner` the name of its caller's key."""

    __slots__ = ("awaited", "client", "envelope", "id", "node", "owner", "route", "span")

    def __init__(self, client: RouterClient, envelope: list[bytes]) -> None:
        self.client = client
        self.envelope = envelope
        self.awaited: Any = None
        self.id = 0
        self.node = ""
        self.owner = ""
        self.route = ""  # for the metrics
        self.span: Any = None


class ZeroMQServer:
    """The server of one gateway. `keys` says whether callers need a key; None: once the topology has had a key."""

    def __init__(self, service: GatewayService, keys: bool | None) -> None:
        self._service = service
        self._keys = keys
        self._router: RouterServer | PlainRouterServer | None = None
        self._secret = ""  # the router's secret key for CURVE
        # set when a client's backlog has left; its streams wait for that
        self._rooms: dict[RouterClient, asyncio.Event] = {}
        self._spans = sidecar.span_maker()
        self._variables = copy_context()  # the context variables from before any request: they have no trace
        self._checked_bytes = 0
        self._in_flight = 0
        self._refused = 0
        self._is_stopping = False
        service.report.in_flight = lambda: self._in_flight

    async def run(self, host: str, port: int, ready: Ready) -> None:
        """Listen, and serve ZeroMQ clients until cancelled. `ready` gets the address. Raises `UserError`."""
        async with contextlib.AsyncExitStack() as stack:
            shown = f"tcp://[{host}]" if ":" in host else f"tcp://{host}"
            try:
                listener = await stack.enter_async_context(sidecar.listening(host, port))
            except OSError as problem:
                raise cannot_listen(f"{shown}:{port}", problem) from None
            news = asyncio.Event()
            self._service.client.on_book(news.set)
            stack.push_async_callback(self._stop)
            self._follow_keys(listener)
            ready(f"{shown}:{listener.getsockname()[1]}")
            while await news.wait():
                news.clear()
                self._follow_keys(listener)

    async def _stop(self) -> None:
        self._is_stopping = True
        until_s = asyncio.get_running_loop().time() + finish_s()
        try:
            while self._in_flight and asyncio.get_running_loop().time() < until_s:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        finally:
            self._close(stopped())

    def _close(self, error: GatewayError) -> None:
        router = self._router
        if router is not None:
            for work in [work for client in router.clients for work in client.work]:
                self._fail(work, error)
            router.close()
            self._router = None

    # --- keys
    def _follow_keys(self, listener: socket.socket) -> None:
        """Admit the client keys of the address book, and end the requests that their keys no longer allow.

        The first call creates the router. When CURVE begins or its secret changes, all connections are closed.
        """
        keys = {key: rights for key, rights in self._service.keys.items() if not is_token(key)}
        if keys and self._keys is None:
            self._keys = True  # revoking the last key opens nothing
        # Until the topology has its own key, the router has a random key that no client knows. So nobody gets in.
        secret = (sidecar.server_key() or self._secret or new_secret()) if self._keys else ""
        if self._router is None or secret != self._secret:
            self._close(
                GatewayError(
                    401,
                    "Unauthorized",
                    "this gateway now requires authentication; connect again with CURVE (ZeroMQ's encryption) and a "
                    "client key",
                )
            )
            router: RouterServer | PlainRouterServer
            if secret:
                router = RouterServer(listener, secret, self._on_refused)
            else:
                gate = no_gate if self._keys is False else OwnUsers(_WAYS, sidecar.log).refusal
                router = PlainRouterServer(listener, self._on_refused, gate)
            self._router = router
            # A router reads again after a reply, with the context variables, and so the trace, of the reply's request.
            run: Callable[..., None] = self._variables.copy().run
            router.on_message = partial(run, self._on_message)
            router.on_room = self._on_room
            router.on_end = self._on_end
            router.on_slow = self._on_slow
            router.on_full = self._service.client.set_answers_paused
            self._secret = secret
            if self._keys and not keys:
                sidecar.log("warning", "no_keys", {"because": "callers need a key: zactor key new NAME"})
        self._router.admit(keys)
        for work in [work for client in self._router.clients for work in client.work]:
            try:
                self._rights(work.client, work.node)
            except GatewayError as error:
                self._fail(work, error)

    def _rights(self, client: RouterClient, node: str) -> Rights | None:
        """Return a client's rights, or None without keys. Raises `GatewayError` unless it may ask or read the node."""
        if not client.key:
            return None
        rights = self._service.keys.get(client.key)
        if rights is None or not rights.granted:
            raise GatewayError(401, "Unauthorized", "this key was revoked")
        if not rights.allow("ask", node) and not rights.allow("read", node):
            raise forbidden(rights, "ask", node)
        return rights

    def _on_refused(self, reason: str, host: str) -> None:
        self._refused = count = self._refused + 1
        if count <= EVENTS_MAX or count & (count - 1) == 0:
            self._warn("connection_refused", {"reason": reason, "client": host, "count": count})

    def _on_slow(self, host: str, because: str) -> None:
        self._warn("reader_too_slow", {"client": host, "because": because})

    def _warn(self, event: str, fields: dict[str, object]) -> None:
        """Log an event of a connection, outside of the trace of any request."""
        self._variables.copy().run(sidecar.log, "warning", event, fields)

    # --- requests
    def _on_message(self, client: RouterClient, frames: list[bytes]) -> None:
        body = frames.pop()
        work = _Work(client, frames)
        client.work[work] = None  # a request is open while it is in this ordered set; only `_end` removes it
        self._in_flight += 1
        self._service.report.requests += 1
        try:
            request = self._parsed(work, body)
            if request is None:
                self._cancel(work)
                return
            work.node = request.node
            if self._spans is not None and not self._spans.skips(request.trace):
                work.span = begin_zeromq(self._spans, request.trace)
                request = request._replace(trace=work.span.trace)
            rights = self._rights(client, request.node)
            work.owner = "" if rights is None else rights.name
            route = self._service.known_route(request.node, request.name)
            work.route = "" if route is None else route.label
            if route is not None and route.decode_json is not None:
                if rights is not None and rights.may_read:
                    check_read(route, "ask", rights)
                self._begin(work, request, route, self._service.message_here(route, request.fields, "plain"))
                return
            if self._checked_bytes + len(body) > CHECKED_BYTES_MAX:
                raise _overloaded("the gateway's buffer for pending requests is full")
            self._checked_bytes += len(body)
            self._in_task(work, self._check(work, request, rights))
            work.awaited.add_done_callback(partial(self._checked, len(body)))  # also runs if the task never began
        except Exception as problem:  # a bug of ours ends one request, and not those of all clients
            self._fail(work, problem)

    def _parsed(self, work: _Work, body: bytes) -> ZeroMQRequest | None:
        """Return the request in a body, or None for a cancellation. Raises `GatewayError`, also under overload."""
        client = work.client
        envelope = work.envelope
        try:
            if sum(map(len, envelope)) > protocol.ENVELOPE_BYTES_MAX:
                work.envelope = []
                raise malformed(f"the frames before the body may have at most {protocol.ENVELOPE_BYTES_MAX} bytes")
            request = protocol.parse(body)
        except GatewayError:
            if client.is_req and b"" in envelope:  # a REQ socket reads only its envelope and one more frame
                work.envelope = envelope[: envelope.index(b"") + 1]
            raise
        if request is None:
            return None
        if self._is_stopping:
            raise unavailable("the gateway is stopping")
        if len(client.work) > IN_FLIGHT_MAX:  # `work` includes this request; a cancellation has passed above
            raise _overloaded(f"too many requests: a connection may have at most {IN_FLIGHT_MAX} requests in flight")
        is_behind = client.backlog_bytes > BACKLOG_BYTES_MAX
        if is_behind and self._router is not None and not self._router.pauses_clients:
            raise _overloaded(f"this connection has more than {BACKLOG_BYTES_MAX >> 20} MiB of unread replies")
        return request

    def _cancel(self, cancel: _Work) -> None:
        """Cancel the requests with the same envelope. A REQ socket needs a reply even if there is no such request."""
        error = GatewayError(409, "Cancelled", "the client has cancelled the request; it may have been handled")
        others = [work for work in cancel.client.work if work is not cancel and work.envelope == cancel.envelope]
        for work in others:
            self._end(work, protocol.error(error, work.id), error.status)
        self._end(cancel, protocol.error(error, 0) if cancel.client.is_req and not others else None)

    async def _check(self, work: _Work, request: ZeroMQRequest, rights: Rights | None) -> None:
        route = await self._service.route(request.node, request.name, "ask", rights)
        work.route = route.label
        self._begin(work, request, route, await self._service.message(route, request.fields, "plain"))

    def _checked(self, size: int, _task: object) -> None:
        self._checked_bytes -= size

    def _begin(self, work: _Work, request: ZeroMQRequest, route: MessageRoute, message: Opaque) -> None:
        if request.trace is not None:
            variables = copy_context()  # a stream is opened by a task, which inherits these
            variables.run(make_current, request.trace)
            variables.run(self._begin, work, request._replace(trace=None), route, message)
            return
        service = self._service
        key = request.idempotency_key
        service.client.set_independent(len(work.client.work) == 1)  # a client's asks in flight must keep their order
        if not request.waits and route.contract.output is not None:
            if not service.catalog.starts_run(route):
                raise malformed(f"{route.name} does not start a workflow, so the option `wait` is not allowed")
            work.id, started = service.tell(route, message)
            self._in_task(work, self._acknowledge(work, started))
        elif not message.is_stream:
            fingerprint = b"" if key is None else protocol.item(request.fields)
            work.id, work.awaited = service.ask(route, message, key, work.owner, fingerprint)
            work.awaited.add_done_callback(partial(self._on_answer, work, route))
        elif work.client.is_req:
            raise malformed(f"{route.name} is a stream, but a REQ socket can read only one reply: use a DEALER")
        elif key is not None and not message.is_idempotent:
            raise malformed(f"{route.name} is a stream, so idempotency_key is not allowed")
        else:
            self._in_task(work, self._stream(work, route, message))

    def _on_answer(self, work: _Work, route: MessageRoute, answer: asyncio.Future[Opaque]) -> None:
        if answer.cancelled() or work not in work.client.work:  # the request may have ended before this callback
            return
        try:
            value = plain_here(route, answer.result())
            if value is NEEDS_NODE:
                self._in_task(work, self._render(work, route, answer.result()))
            else:
                self._end(work, protocol.answer(value, work.id))
        except Exception as problem:
            self._fail(work, problem)

    async def _acknowledge(self, work: _Work, started: Awaitable[object]) -> None:
        await started
        self._end(work, protocol.answer(None, work.id))

    async def _render(self, work: _Work, route: MessageRoute, answer: Opaque) -> None:
        self._end(work, protocol.answer(await self._service.plain(route, answer), work.id))

    async def _stream(self, work: _Work, route: MessageRoute, message: Opaque) -> None:
        """Send the items of a stream. The next item is read only when the client's backlog is empty."""
        client = work.client
        count = 0
        work.id, reader = self._service.stream(route, message)
        async with reader:
            async for item in reader:
                value = await self._service.plain(route, item)
                self._send(work, protocol.item(value))
                count += 1
                del item, value  # a thousand streams that wait must not each keep their last item
                while client.backlog:
                    await self._rooms.setdefault(client, asyncio.Event()).wait()
        self._end(work, protocol.end(count, work.id))

    def _in_task(self, work: _Work, coroutine: Coroutine[Any, Any, None]) -> None:
        work.awaited = asyncio.get_running_loop().create_task(coroutine)
        work.awaited.add_done_callback(partial(self._on_task_done, work))

    def _on_task_done(self, work: _Work, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and isinstance(problem := task.exception(), Exception):
            self._fail(work, problem)

    # --- replies
    def _send(self, work: _Work, body: bytes) -> None:
        if self._router is not None and work in work.client.work:
            self._router.send(work.client, [*work.envelope, body])

    def _fail(self, work: _Work, problem: Exception) -> None:
        if work in work.client.work:
            error = self._service.problem(problem, work.id, target=work.node[:100], key=work.owner)
            self._end(work, protocol.error(error, work.id), error.status)

    def _end(self, work: _Work, last: bytes | None, status: int = 200) -> None:
        """End a request: send its `last` reply unless that is None, forget the request, and cancel its ask or task."""
        if last is not None:
            self._send(work, last)
        if work in work.client.work:  # else the client has gone, perhaps just now
            del work.client.work[work]
            self._in_flight -= 1
            self._service.count_request(work.route, status)
            if work.span is not None:
                end_zeromq(work.span, work.route, status)
            if work.awaited is not None:
                work.awaited.cancel()

    def _on_room(self, client: RouterClient) -> None:
        if client in self._rooms:
            self._rooms.pop(client).set()

    def _on_end(self, client: RouterClient) -> None:
        self._rooms.pop(client, None)
        for work in list(client.work):
            self._end(work, None, sidecar.NO_ANSWER)


def _overloaded(because: str) -> GatewayError:
    return GatewayError(503, "Overloaded", f"{because}; this request was not handled")
