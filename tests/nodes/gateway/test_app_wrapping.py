"""An app gets its client and the statuses of failures however it is put together. The server runs in this process."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import traceback
from types import ModuleType, SimpleNamespace

import httpx
import pytest
from fastapi import APIRouter, FastAPI, Request, WebSocket
from starlette.middleware.cors import CORSMiddleware
from starlette.responses import PlainTextResponse
from starlette.routing import Host, Mount, Router
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from nodes.gateway.asgi.lifespan import errors_in
from nodes.gateway.asgi.server import serve_application
from nodes.gateway.asgi.settings import ProxySettings, interface_of, proxy_errors
from nodes.gateway.http.settings import WebSettings
from tests.live.running import PATIENCE_S
from zactor import ActorFailed, Overloaded, Refused
from zactor.errors import UserError
from zactor.live.ports.listeners import borrowed
from zactor.servers import sidecar
from zactor.servers.running import RunningServer

pytestmark = [pytest.mark.live, pytest.mark.costly]

CLIENT = SimpleNamespace(on_book=lambda _callback: None)


@pytest.fixture
def events(monkeypatch):
    """Stand in for the node around the server. Return the events of its log."""
    logged = []
    monkeypatch.setattr(sidecar, "gateway_client", lambda: contextlib.nullcontext(CLIENT))
    monkeypatch.setattr(sidecar, "listening", lambda host, port: borrowed("", host, port, ""))
    monkeypatch.setattr(sidecar, "stop_timeout_s", lambda: PATIENCE_S)
    monkeypatch.setattr(sidecar, "log", lambda _level, event, fields, *_id: logged.append((event, fields)))
    return logged


def calling(app, calls):
    async def main():
        settings = WebSettings.among({"listen": "127.0.0.1:0"})
        server = RunningServer(functools.partial(serve_application, app, settings, ProxySettings("", [])))
        url = await server.listen()
        try:
            async with httpx.AsyncClient(base_url=url, timeout=PATIENCE_S, trust_env=False, verify=False) as http:
                return await calls(http)
        finally:
            await server.stop()

    return asyncio.run(main())


def shop(**options):
    app = FastAPI(openapi_url=None, **options)

    @app.get("/client")
    async def client(request: Request):
        return [request.state.zactor is CLIENT, getattr(request.app.state, "zactor", None) is CLIENT]

    @app.get("/refused")
    async def refused():
        raise Refused("sold out")

    @app.get("/in_a_group")
    async def in_a_group():
        raise ExceptionGroup("asks", [Overloaded("full")])

    @app.get("/bug")
    async def bug():
        raise ExceptionGroup("asks", [Overloaded("full"), OSError("a bug")])

    @app.websocket("/socket")
    async def socket(websocket: WebSocket, accepts: bool):
        if accepts:
            await websocket.accept()
        raise Refused("sold out " + "é" * 100)

    return app


def in_a_closure(inner):
    async def app(scope, receive, send):
        await inner(dict(scope), receive, send)

    return app


def in_a_table(inner):
    class Dispatcher:
        def __init__(self):
            self._by_type = {"http": [inner], "lifespan": [inner]}

        async def __call__(self, scope, receive, send):
            await self._by_type[scope["type"]][0](dict(scope), receive, send)

    return Dispatcher()


def in_a_method(inner):
    class Site:
        def __init__(self):
            self.inner = inner

        async def serve(self, scope, receive, send):
            await self.inner(dict(scope), receive, send)

    return Site().serve


def in_another_module(inner):
    other = ModuleType("other")
    other.inner = inner
    names = {"other": other}
    exec("async def app(scope, receive, send): await other.inner(dict(scope), receive, send)", names)
    return names["app"]


def mounted_by_a_router(inner):
    outer, router = FastAPI(openapi_url=None), APIRouter()
    router.mount("", inner)
    outer.mount("", router)
    return outer


def mounted_at_the_start(inner):
    @contextlib.asynccontextmanager
    async def lifespan(app):
        app.mount("", inner)
        yield

    return FastAPI(lifespan=lifespan, openapi_url=None)


def made_at_the_first_call(_inner):
    made = functools.cache(shop)

    async def app(scope, receive, send):
        await made()(scope, receive, send)

    return app


WAYS = {
    "alone": lambda inner: inner,
    "middleware": lambda inner: CORSMiddleware(CORSMiddleware(inner)),
    "mount with middleware": lambda inner: Router([Mount("", CORSMiddleware(inner))]),
    "host": lambda inner: Router([Host("127.0.0.1", inner)]),
    "partial": functools.partial,
    "factory": lambda inner: lambda: inner,
    "closure": in_a_closure,
    "table": in_a_table,
    "method": in_a_method,
    "module": in_another_module,
    "router": mounted_by_a_router,
    "start": mounted_at_the_start,
    "lazy": made_at_the_first_call,
}


@pytest.mark.parametrize("way", WAYS)
def test_the_client_and_the_statuses_reach_an_app(events, way):
    async def calls(http):
        assert (await http.get("/client")).json() == [True, True]
        return [await http.get(path) for path in ("/refused", "/in_a_group", "/bug")]

    refused, overloaded, bug = calling(WAYS[way](shop()), calls)

    assert (refused.status_code, refused.json()["detail"]) == (409, "sold out")
    assert (overloaded.status_code, overloaded.headers["retry-after"]) == (503, "1")
    assert (bug.status_code, bug.text) == (500, "Internal Server Error")


@pytest.mark.parametrize("way", ["middleware", "closure", "table", "lazy"])
def test_the_lifespan_of_a_wrapped_app_has_the_client(events, way, monkeypatch):
    seen = []

    @contextlib.asynccontextmanager
    async def lifespan(app):
        seen.append(app.state.zactor)
        yield

    monkeypatch.setitem(globals(), "shop", functools.partial(shop, lifespan=lifespan))
    calling(WAYS[way](shop()), lambda _http: asyncio.sleep(0))

    assert seen == [CLIENT]


def test_a_failure_in_middleware_or_in_an_app_without_a_framework_gets_its_status(events):
    async def refusing(*_arguments):
        raise Refused("no entry")

    app = shop()
    app.middleware("http")(refusing)

    for each in (app, refusing):
        assert calling(each, lambda http: http.get("/client")).json()["detail"] == "no entry"


def test_a_500_that_a_handler_of_the_app_gives_for_a_failure_stays(events):
    async def own(_request, _error):
        return PlainTextResponse("mine", 500)

    assert calling(shop(exception_handlers={Refused: own}), lambda http: http.get("/refused")).text == "mine"


def test_a_failure_in_a_websocket_is_its_status_or_its_close_code(events):
    async def calls(http):
        url = f"ws://{http.base_url.netloc.decode()}/socket?accepts="
        with pytest.raises(InvalidStatus) as refused:
            await connect(url + "no", proxy=None)
        with pytest.raises(ConnectionClosed) as closed:
            await (await connect(url + "yes", proxy=None)).recv()
        return refused.value.response, closed.value.rcvd

    response, close = calling(shop(), calls)

    assert (response.status_code, b"sold out" in response.body) == (409, True)
    assert (close.code, close.reason[:19]) == (1008, "Refused: sold out é")


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (ActorFailed("KeyError: private"), 1011),
        (OSError("private"), 1011),
        (asyncio.CancelledError(), 1011),
        (Overloaded("full"), 1013),
        (None, 1000),
    ],
)
def test_each_end_of_a_route_has_a_close_code(events, error, code):
    app = FastAPI()

    @app.websocket("/")
    async def socket(websocket: WebSocket):
        await websocket.accept()
        await websocket.send_text("last words")
        if error is not None:
            raise error

    async def calls(http):
        websocket = await connect(f"ws://{http.base_url.netloc.decode()}/", proxy=None)
        assert await websocket.recv() == "last words"
        with pytest.raises(ConnectionClosed) as closed:
            await websocket.recv()
        return closed.value.rcvd

    close = calling(app, calls)

    assert close.code == code
    assert "private" not in close.reason


# --- the start and the stop
def test_a_failed_start_names_its_errors_and_their_place_and_the_log_has_the_traceback(events):
    @contextlib.asynccontextmanager
    async def lifespan(_app):
        try:
            {}["DATABASE_URL"]
        except KeyError:
            raise OSError("no database\nat all")  # noqa: B904
        yield

    with pytest.raises(
        UserError, match=r"start: OSError: no database at all\. The error before that was KeyError: 'DATABASE_URL'"
    ):
        calling(shop(lifespan=lifespan), None)

    assert [(event, fields["traceback"][:9]) for event, fields in events] == [("app_start_failed", "Traceback")]


def test_the_errors_of_a_group_are_named_and_a_text_stays_a_text():
    def fail(depth):
        if depth:
            fail(depth - 1)
        raise OSError("no database")

    def caught(function):
        try:
            function()
        except Exception as error:
            return error

    def fail_together():
        raise ExceptionGroup("tasks", [caught(lambda: fail(30)), ValueError("no cache")])

    said = errors_in("".join(traceback.format_exception(caught(fail_together))))

    assert said.startswith("ExceptionGroup: tasks (2 sub-exceptions) OSError: no database ValueError: no cache")
    assert (errors_in("no database"), errors_in("")) == ("no database", "it gave no reason")


def test_a_lifespan_that_fails_long_before_the_stop_is_logged(events):
    @contextlib.asynccontextmanager
    async def lifespan(_app):
        async def fail():
            raise OSError("the consumer has died")

        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
            yield

    calling(shop(lifespan=lifespan), lambda http: http.get("/client"))

    assert [(event, "the consumer has died" in fields["because"]) for event, fields in events] == [
        ("app_shutdown_failed", True)
    ]


# --- settings
def test_a_wsgi_app_and_wrong_settings_for_a_proxy_are_refused_with_their_fix():
    with pytest.raises(UserError, match="WsgiToAsgi"):
        interface_of(lambda environ, start_response: None)
    assert not list(proxy_errors("/a/b/", "10.0.0.0/8, ::1")) + list(proxy_errors("", "*"))
    for root_path, allowed in (("shop", "localhost"), ("/a b", ("*", "::1")), ("/é", "10.0.0.1/8")):
        assert [name for name, _ in proxy_errors(root_path, allowed)] == ["root_path", "forwarded_allow_ips"]


def test_each_request_is_counted_by_the_pattern_of_its_route_and_its_first_status(events, monkeypatch):
    counted = []
    monkeypatch.setattr(sidecar, "request_counter", lambda: lambda *request: counted.append(request))
    app = shop()

    @app.get("/items/{key}", status_code=201)
    async def item(key: str):
        return key

    async def fails_at_once(scope, receive, send):
        if scope.get("path") == "/early":
            raise OSError("a bug")
        await app(scope, receive, send)

    async def calls(http):
        for path in ("/items/ada", "/refused", "/none", "/early"):
            await http.get(path)
        with pytest.raises(ConnectionClosed):
            await (await connect(f"ws://{http.base_url.netloc.decode()}/socket?accepts=yes", proxy=None)).recv()

    calling(fails_at_once, calls)

    assert sorted(counted) == [("", 404), ("", 500), ("/items/{key}", 201), ("/refused", 409), ("/socket", 101)]
