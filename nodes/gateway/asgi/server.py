"""Runs a user's ASGI application on the HTTP server of gateways, with its lifespan and with a client.

The app gets the scope and events that uvicorn would give. `tests/nodes/gateway/test_as_uvicorn.py` compares the two.
"""

from __future__ import annotations

import asyncio
import contextlib
import traceback
from typing import Any

import msgspec
from uvicorn.middleware.proxy_headers import ProxyHeadersMiddleware

from zactor.servers import sidecar
from zactor.servers.http.access import AllowedOrigins
from zactor.servers.http.connection import HttpConnection, Send
from zactor.servers.http.exchange import HttpExchange
from zactor.servers.http.readers import Fullness
from zactor.servers.http.rules import HeaderPairs, HttpFault
from zactor.servers.http.server import ServerOptions
from zactor.servers.http.websocket import (
    INTERNAL_ERROR,
    NORMAL_CLOSURE,
    POLICY_VIOLATION,
    TRY_AGAIN_LATER,
    WebSocketConnection,
    open_websocket,
)
from zactor.servers.request_spans import beginning_for, end_http
from zactor.servers.running import Ready, ServerReport
from zactor.servers.sidecar import GatewayClient

from ..errors import GatewayError, RefusalLog, stopped
from ..http.admission import KEEP_S, Headers, WebAdmission, is_preflight, query_of, token_in
from ..http.listener import serve_at
from ..http.problems import PROBLEM_JSON, problem_json, problem_lines
from ..http.settings import WebSettings
from .failures import HeldFailure, error_for, log_failure, problem_headers, send_error
from .lifespan import equipped_lifespan, failed_start
from .settings import ProxySettings, interface_of

BLOCKED_S = 2.0
"""An event loop that was blocked for so many seconds gives the warning `app_blocked`."""

LOOK_S = 0.5

_FORWARDED = frozenset((b"x-forwarded-for", b"x-forwarded-proto"))

_WEBSOCKET_STATUS = {"websocket.accept": 101, "websocket.close": 403}
"""The HTTP status of a handshake, by the first event that the app sends."""

VARY_ORIGIN = (b"vary", b"Origin")
"""A cache must not give one page the answer to another."""


async def serve_application(
    named: Any, settings: WebSettings, proxy: ProxySettings, report: ServerReport, ready: Ready
) -> None:
    """Start a user's ASGI app, and serve it by HTTP at the gateway's address until cancelled.

    Raises `UserError`, also if the start of the application fails.
    """
    application = as_asgi3(named)
    async with sidecar.gateway_client() as client:
        server = AppServer(application, settings, client, report)
        options = ServerOptions(
            has_many_clients=True,
            runs_own_app=True,
            open_websocket=open_websocket,
            root_path=proxy.root_path,
            on_full=server.on_full,
            gate=server.admission.gate(),
        )
        async with equipped_lifespan(application, server.state, client):
            watching = asyncio.create_task(_watch_loop())
            try:
                await serve_at(
                    settings, behind_proxies(server.answer, proxy.trusted), ready, server.end_requests, options
                )
            finally:
                watching.cancel()


def behind_proxies(application: Any, trusted: list[str]) -> Any:
    """Wrap an app in uvicorn's middleware for proxies. A request without forwarded headers skips the middleware."""
    middleware = ProxyHeadersMiddleware(application, trusted)

    def choose(scope: Any, receive: Any, send: Any) -> Any:
        is_direct = _FORWARDED.isdisjoint(dict(scope["headers"]))
        return (application if is_direct else middleware)(scope, receive, send)

    return choose


class _Call(msgspec.Struct):
    """A request or a WebSocket that the app is serving. `key` is the hash of its token, or ""."""

    connection: HttpConnection | WebSocketConnection
    key: str
    cycle: Any = None  # uvicorn's state of a request


class AppCors:
    """The headers with which the pages of `origins` call an app that needs tokens (Fetch, "CORS protocol").

    They may use any method, and credentials.

    A browser sends its preflight without a token, and any program can send a request that looks the same. A view of
    Django runs for every method, so a preflight must never reach the app. The gateway answers it from the setting
    `origins`, and gives the app's answers to those pages the headers that the app has not set itself.
    """

    def __init__(self, origins: AllowedOrigins) -> None:
        self._origins = origins

    def preflight(self, headers: Headers) -> HeaderPairs:
        """Return the headers that allow the request of a preflight. Raises `GatewayError` for a foreign page."""
        allowing = self._allowing(headers)
        if not allowing:
            origin = headers[b"origin"].decode("latin-1")[:100]
            text = (
                f"CORS is not enabled for {origin}: add it to the setting `origins` of the gateway. With tokens the "
                "gateway answers preflights itself, so the app's own middleware does not see them"
            )
            raise GatewayError(403, "Forbidden", text)
        pairs = [
            *allowing,
            (b"access-control-allow-methods", headers[b"access-control-request-method"]),
            (b"access-control-max-age", b"%d" % KEEP_S),
            (b"vary", b"Origin, Access-Control-Request-Method, Access-Control-Request-Headers"),
        ]
        if b"access-control-request-headers" in headers:
            pairs.append((b"access-control-allow-headers", headers[b"access-control-request-headers"]))
        if b"access-control-request-private-network" in headers:
            pairs.append((b"access-control-allow-private-network", b"true"))
        return pairs

    def completed(self, answer: HeaderPairs, request: Headers) -> HeaderPairs:
        """Return an answer's headers with the CORS headers that are missing. A browser refuses a repeated one."""
        if not self._origins:
            return answer
        names = {name.lower() for name, _ in answer}
        missing = [(name, value) for name, value in self._allowing(request) if name not in names]
        if not _varies_by_origin(answer):
            missing.append(VARY_ORIGIN)
        return [*answer, *missing]

    def completing(self, send: Send, request: Headers) -> Send:
        """Return an ASGI `send` that adds the missing CORS headers to the app's answer."""
        if not self._origins:
            return send

        async def send_completed(event: Any) -> None:
            if event["type"] == "http.response.start":
                event = {**event, "headers": self.completed(list(event.get("headers", ())), request)}
            await send(event)

        return send_completed

    def _allowing(self, request: Headers) -> HeaderPairs:
        origin = request.get(b"origin", b"")
        if not self._origins.allows(origin.decode("latin-1")):
            return []
        return [(b"access-control-allow-origin", origin), (b"access-control-allow-credentials", b"true")]


def _varies_by_origin(answer: HeaderPairs) -> bool:
    varying = b",".join(value for name, value in answer if name.lower() == b"vary")
    return any(each.strip().lower() in (b"origin", b"*") for each in varying.split(b","))


class AppServer:
    """Admits requests and WebSockets, passes them to an app, and turns the errors of its asks into answers."""

    def __init__(self, application: Any, settings: WebSettings, client: GatewayClient, report: ServerReport) -> None:
        self.state: dict[str, Any] = {"zactor": client}
        self._application = application
        self._client = client
        self._report = report
        self.admission = admission = WebAdmission(settings, client, follows_topology=False)
        # without tokens, CORS is the app's job
        self._cors = AppCors(admission.origins if admission.needs_token else AllowedOrigins(()))
        self._refusals = RefusalLog()
        self._begin_span = beginning_for(application, sidecar.span_maker())
        self._count_request = sidecar.request_counter()
        self._calls: dict[object, _Call] = {}  # by task
        self._is_time_over = False
        client.on_book(self._end_revoked)
        report.in_flight = self._calls.__len__

    async def answer(self, scope: Any, receive: Any, send: Any) -> None:
        """Serve a request or a WebSocket."""
        self._report.requests += 1
        status = 0
        span = self._begin_span(scope)

        def send_noting_status(event: Any) -> Any:
            nonlocal status
            status = status or event.get("status") or _WEBSOCKET_STATUS.get(event["type"], 0)
            return send(event)

        try:
            if scope["type"] == "http":
                await self._serve_request(scope, receive, send_noting_status)
            else:
                await self._serve_websocket(scope, receive, send_noting_status)
        except Exception:
            status = status or 500  # uvicorn sends it
            raise
        except asyncio.CancelledError:
            if not self._is_time_over:  # else the caller has been told, and the log has `requests_cancelled`
                raise
        finally:
            self._calls.pop(asyncio.current_task(), None)
            self._count_request(route_of(scope), int(status) or sidecar.NO_ANSWER)
            if span is not None:
                end_http(span, scope, route_of(scope), int(status))

    async def _serve_request(self, scope: Any, receive: Any, send: Any) -> None:
        headers = dict(scope["headers"])
        connection: HttpConnection = scope["state"]["connection"]
        cycle = connection.running
        try:
            if self.admission.needs_token and is_preflight(scope["method"], headers):
                with contextlib.suppress(HttpFault):  # the caller has left
                    await HttpExchange(scope, receive, send).answer(204, self._cors.preflight(headers), b"")
                return
            key = self.admission.admit(scope["method"], headers)
            self._refuse_reader(key)
        except GatewayError as error:
            self._note_refusal(error, scope)
            lines = self._cors.completed(problem_headers(error), headers)
            await HttpExchange(scope, receive, send).refuse(error.status, lines, problem_json(error))
            return
        self._begin(scope, _Call(connection, key, cycle))
        if scope["http_version"] == "1.0":
            send = connection.without_chunks(send)
        send = self._cors.completing(send, headers)
        held = HeldFailure(send)
        try:
            await self._application(scope, receive, held.send)
            failure = held.swallowed if held.events else None
        except Exception as problem:
            failure = None if cycle.response_started else error_for(problem)
            if failure is None:
                await held.release()
                if not cycle.response_complete:
                    raise
                # uvicorn would close the connection, on which the caller may have sent its next request already.
                sidecar.log("error", "app_failed", _about(scope) | {"traceback": traceback.format_exc()})
        if failure is not None:
            log_failure(failure)
            await send_error(failure, send)
        elif held.events:
            await held.release()

    async def _serve_websocket(self, scope: Any, receive: Any, send: Any) -> None:
        connection: WebSocketConnection = scope["state"]["connection"]
        try:
            key = self.admission.admit_websocket(dict(scope["headers"]), token_in(query_of(scope)))
            self._refuse_reader(key)
        except GatewayError as error:
            self._note_refusal(error, scope)
            _end_websocket(connection, error)
            return
        self._begin(scope, _Call(connection, key))
        try:
            await self._application(scope, receive, send)
        except BaseException as problem:  # also the `CancelledError` of a task that the route has awaited
            failure = error_for(problem)
            if failure is None:  # uvicorn logs it
                connection.end(INTERNAL_ERROR, "the route has failed; the log of the topology has the reason")
                raise
            log_failure(failure)
            _end_websocket(connection, failure)
        else:  # without a close frame, a page would take this end for a lost network
            connection.end(NORMAL_CLOSURE, "")

    def _refuse_reader(self, key: str) -> None:
        """Raise `GatewayError` for a token with the right `read`: an app may ask any node, and so change anything."""
        rights = self.admission.rights_of(key)
        if rights is not None and rights.may_read:
            because = (
                f"the token {rights.name} is read-only, and read-only tokens cannot call an ASGI app, since the app "
                "could change data"
            )
            raise GatewayError(403, "Forbidden", f"{because}; use a token that is not read-only")

    def _begin(self, scope: Any, call: _Call) -> None:
        scope["state"] = self.state | {"zactor_rights": self.admission.rights_of(call.key) if call.key else None}
        self._calls[asyncio.current_task()] = call

    def _note_refusal(self, error: GatewayError, scope: Any) -> None:
        self._report.refused += 1
        if self._refusals.count_refusal():
            self._refusals.write(error, _about(scope) | {"client": (scope["client"] or ("",))[0]})

    def on_full(self, fullness: Fullness) -> None:
        """Pause fetching large answers from nodes while `fullness` is "overfull", and else resume.

        Callers then have so much unread that all new requests wait. Before that, other routes need answers.
        """
        self._client.set_answers_paused(fullness == "overfull")

    def _end_revoked(self) -> None:
        for call in self._calls.values():
            try:
                self.admission.rights_of(call.key)
            except GatewayError as error:
                _end(call, error)

    async def end_requests(self, is_time_over: bool) -> None:
        """When the time for a stop is over, give the remaining callers an error, before their tasks are cancelled."""
        self._is_time_over = is_time_over
        if is_time_over and self._calls:
            because = "the requests have not finished in three quarters of the node's stop_timeout"
            sidecar.log("warning", "requests_cancelled", {"count": len(self._calls), "because": because})
            for call in self._calls.values():
                _end(call, stopped())


def _end(call: _Call, error: GatewayError) -> None:
    """Give the caller of a request or a WebSocket an error. To the app, the caller has left."""
    if isinstance(call.connection, WebSocketConnection):
        _end_websocket(call.connection, error)
    elif not call.cycle.response_complete:  # else a background task runs, and the connection has other requests
        call.connection.interrupt(error.status, problem_lines(error), problem_json(error))


def _end_websocket(connection: WebSocketConnection, error: GatewayError) -> None:
    """Answer the handshake with an error, or close the WebSocket with the code that is nearest to its status."""
    connection.refuse(error.status, PROBLEM_JSON, problem_json(error))
    if error.status < 500:
        code = POLICY_VIOLATION
    elif error.status == 503:
        code = TRY_AGAIN_LATER
    else:
        code = INTERNAL_ERROR
    connection.end(code, f"{error.name}: {error}")


def route_of(scope: Any) -> str:
    """Return the pattern of the route that an app has matched, such as `/orders/{id}`; "" if the app does not say."""
    pattern = scope.get("path_template") or getattr(scope.get("route"), "path", "")  # Litestar; FastAPI and Starlette
    return pattern if isinstance(pattern, str) else ""


def _about(scope: Any) -> dict[str, Any]:
    return {"method": scope.get("method", "GET"), "path": scope["path"][:200]}


def as_asgi3(named: Any) -> Any:
    """Return an ASGI 3 app for an app, an ASGI 2 app, or a factory of either. Raises `UserError`."""
    if interface_of(named) == "factory":
        try:
            named = named()
        except Exception:
            raise failed_start(traceback.format_exc()) from None
    if not callable(named) or interface_of(named) == "factory":
        raise failed_start(
            f"the function in the setting `app` must return an ASGI app, but it returned {type(named).__name__}"
        )
    if interface_of(named) == "asgi2":
        return lambda scope, receive, send: named(scope)(receive, send)
    return named


async def _watch_loop() -> None:
    """Warn when the app has blocked its loop. That explains late answers, and a `peer_lost` in other processes."""
    loop = asyncio.get_running_loop()
    while True:
        due_s = loop.time() + LOOK_S
        await asyncio.sleep(LOOK_S)
        if (late_s := loop.time() - due_s) > BLOCKED_S:
            because = (
                "the app blocked its event loop, so no request was served during that time; in `async def` "
                "functions, run blocking calls with asyncio.to_thread"
            )
            sidecar.log("warning", "app_blocked", {"seconds": round(late_s, 1), "because": because})
