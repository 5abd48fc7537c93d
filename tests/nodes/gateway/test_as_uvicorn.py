"""The same apps under uvicorn and in `gateway.asgi`. Each test looks at both, and the two must agree.

`zactor help http` has the reason for each difference that remains.
"""

from __future__ import annotations

import contextlib
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import HERE, raw, served
from tests.support.groups import installed_group
from zactor.live.ports.listeners import listen

pytestmark = [pytest.mark.live, pytest.mark.costly]

PROXIED = {"x-forwarded-proto": "https", "x-forwarded-for": "192.0.2.7, 127.0.0.1"}

# With `--fd`, uvicorn would take the socket for one of Unix.
UVICORN = """
import socket, sys, uvicorn
sys.argv[0] = "uvicorn"
config = uvicorn.Config(sys.argv[1], **__import__("json").loads(sys.argv[2]))
server = uvicorn.Server(config)
server.run([socket.socket(fileno=int(sys.argv[3]))])
"""


class Side:
    """One of the two servers."""

    def __init__(self, name, url, folder, stop):
        self.name, self.url, self.stop = name, url, stop
        self.folder = folder
        self.http = httpx.Client(base_url=url, timeout=PATIENCE_S, trust_env=False)

    def see(self, method, path, **options):
        """Return an answer without what differs between any two servers: the date, the name, the port."""
        answer = self.http.request(method, path, **options)
        headers = [(name, value) for name, value in answer.headers.multi_items() if name not in ("date", "server")]
        return answer.status_code, str(headers).replace(self.url.partition("//")[2], "HOST"), answer.text

    def socket(self, path, **options):
        return connect(f"ws{self.url[4:]}{path}", proxy=None, max_size=None, open_timeout=PATIENCE_S, **options)

    def notes(self):
        return (self.folder / f"{self.name}.notes").read_text().splitlines()


class Both:
    """An app in a topology, and the same app under uvicorn."""

    def __init__(self, topology, sides):
        self.topology, self.sides = topology, sides
        self.ours = sides[1]
        self.is_stopped = False

    def same(self, look):
        """Return what a function sees of both servers, which must be equal."""
        theirs, ours = map(look, self.sides)
        assert ours == theirs
        return ours

    def answer(self, method, path, **options):
        return self.same(lambda side: side.see(method, path, **options))


def start_uvicorn(stack, place, app, options):
    listener = stack.enter_context(listen("127.0.0.1", 0))
    words = [sys.executable, "-c", UVICORN, app, json.dumps(options), str(listener.fileno())]
    log = stack.enter_context(open(place.folder / "uvicorn.log", "w"))  # noqa: SIM115
    process = subprocess.Popen(
        words, cwd=place.folder, env=place.environment, pass_fds=[listener.fileno()], stdout=log, stderr=log
    )
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process, f"http://127.0.0.1:{listener.getsockname()[1]}"


def nodes_with(app, **settings):
    file, _, name = app.partition(":")
    settings = {"app": f"./{file}.py:{name}", "listen": "127.0.0.1:0", **settings}
    api = {"kind": "gateway.asgi", "links": {"nodes": "shop"}, "settings": settings, "restart": {"when": "never"}}
    return {"shop": {"kind": "./shop.py:Shop"}, "api": api | {"stop_timeout": "2m"}}


@contextlib.contextmanager
def under_both(app, packages=None, **settings) -> Iterator[Both]:
    """Run an app with these settings, which have the same names in both."""
    with served(None, HERE / f"{app.partition(':')[0]}.py") as topology, contextlib.ExitStack() as stack:
        place = topology.place
        if packages:
            place.environment["PYTHONPATH"] = str(packages)
        process, url = start_uvicorn(stack, place, app, settings)
        if packages:  # a forked command would not see them
            (place.folder / "served.yaml").write_text(json.dumps({"name": "served", "nodes": nodes_with(app)}))
            assert place.shell("zactor up -d served.yaml --timeout 120s").code == 0
        else:
            topology.up(nodes_with(app, **settings), peer_timeout="3s")

        def stop_uvicorn():
            process.send_signal(signal.SIGTERM)
            process.wait(PATIENCE_S)

        def stop_node():
            assert place.shell("zactor stop api --timeout 60s").code == 0

        sides = [
            Side("uvicorn", url, place.folder, stop_uvicorn),
            Side("zactor", topology.url(), place.folder, stop_node),
        ]
        for side in sides:
            stack.enter_context(side.http)
        yield Both(topology, sides)


@pytest.fixture(scope="module")
def shared():
    """Yield a function that returns the two servers of most tests. It starts new ones after a test has stopped them."""
    with contextlib.ExitStack() as stack:
        started = []

        def running():
            if not started or started[-1].is_stopped:
                started.append(stack.enter_context(under_both("compared:app")))
            return started[-1]

        yield running


@pytest.fixture
def both(shared):
    return shared()


@pytest.fixture(scope="module")
def packages():
    return installed_group("apps")


# --- requests
@pytest.mark.parametrize(
    ("method", "path", "options", "status"),
    [
        ("GET", "/plain/a%2Fb%20c?d=%26", {}, 200),
        ("HEAD", "/plain/a", {}, 200),
        ("GET", "/plain/raise", {}, 500),
        ("GET", "/plain/silent", {}, 500),
        ("GET", "/folder", {}, 307),
        ("GET", "/folder/", {}, 200),
        ("POST", "/form", {"data": {"name": "Ada"}}, 303),
        ("POST", "/form", {"files": {"name": (None, "Ada")}}, 303),
        ("POST", "/size", {"content": bytes(9 << 20)}, 200),
        ("GET", "/thread", {}, 200),
        ("GET", "/stream", {}, 200),
        ("GET", "/openapi.json", {}, 200),
        ("DELETE", "/form", {}, 405),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_request_gets_the_same_answer(both, method, path, options, status):
    assert both.answer(method, path, **options)[0] == status


def test_a_proxy_on_loopback_is_trusted(both):
    seen = json.loads(both.answer("GET", "/plain/a", headers=PROXIED)[2])

    assert (seen["scheme"], seen["client"]) == ("https", "192.0.2.7")
    assert "https://HOST/folder/" in both.answer("GET", "/folder", headers=PROXIED)[1]


def test_an_answer_that_breaks_does_not_look_whole(both):
    for side in both.sides:
        with pytest.raises(httpx.RemoteProtocolError):
            side.http.get("/plain/break")


def test_unlike_uvicorn_a_client_of_http_1_0_gets_no_chunks_and_a_reset_for_a_broken_answer(both):
    def body(side, path):
        with raw(side.url, b"GET %b HTTP/1.0\r\n\r\n" % path) as connection, connection.makefile("rb") as answer:
            return answer.read().partition(b"\r\n\r\n")[2]

    assert [body(side, b"/stream") for side in both.sides] == [b"4\r\none \r\n3\r\ntwo\r\n0\r\n\r\n", b"one two"]
    with pytest.raises(ConnectionResetError):
        body(both.ours, b"/plain/break")


@pytest.mark.extra
def test_a_route_that_blocks_for_longer_than_the_peer_timeout_loses_no_ask(both):
    with ThreadPoolExecutor() as threads:
        theirs, ours = threads.map(lambda side: side.see("GET", "/block?seconds=4"), both.sides)

    assert (ours, ours[0]) == (theirs, 200)
    assert eventually(lambda: both.topology.events("app_blocked"))


# --- WebSockets
def test_a_websocket_has_the_same_scope_messages_and_close(both):
    def talk(side):
        with side.socket("/socket/a%20b?c=d", subprotocols=["chat"], additional_headers=PROXIED) as websocket:
            seen = [websocket.subprotocol, json.loads(websocket.recv())]
            for message in ("né", b"\xff", ["in ", "pieces"], "x" * (1 << 20)):
                websocket.send(message)
                seen.append(websocket.recv())
            websocket.ping().wait(PATIENCE_S)
            websocket.send("close")
            with pytest.raises(ConnectionClosed) as closed:
                websocket.recv()
        return [*seen, str(closed.value.rcvd)]

    protocol, scope, *echoed, close = both.same(talk)

    assert (protocol, scope["scheme"], scope["client"], scope["from_lifespan"]) == ("chat", "wss", "192.0.2.7", "hello")
    assert (echoed[:3], close) == (["né", b"\xff", "in pieces"], "4000 (private use) as you wish")


@pytest.mark.parametrize(("path", "status"), [("/socket/refuse", 403), ("/socket/raise", 500), ("/unknown", 403)])
def test_a_handshake_that_the_app_does_not_accept_has_the_same_status(both, path, status):
    def refusal(side):
        with pytest.raises(InvalidStatus) as refused:
            side.socket(path)
        return refused.value.response.status_code

    assert both.same(refusal) == status


@pytest.mark.extra
@pytest.mark.parametrize("compression", [None, "deflate"])
def test_a_message_above_the_limit_is_told_1009(both, compression):
    with both.ours.socket("/socket/a", compression=compression, close_timeout=0.1) as websocket:
        websocket.recv()
        with pytest.raises(ConnectionClosed) as closed:  # noqa: PT012
            websocket.send(bytes((8 << 20) + 1))
            websocket.recv()

    assert closed.value.rcvd.code == 1009


# --- the stop
@pytest.mark.extra
def test_a_stop_ends_events_and_websockets_and_lets_requests_finish_before_the_lifespan(both):
    def stop(side):
        with ThreadPoolExecutor() as threads, side.socket("/socket/noted") as websocket:
            with side.http.stream("GET", "/events") as events:
                websocket.recv()
                slow = threads.submit(side.see, "GET", "/slow")
                eventually(lambda: "slow begun" in side.notes())
                stopping = threads.submit(side.stop)
                with pytest.raises(ConnectionClosed) as closed:
                    websocket.recv()
                with contextlib.suppress(httpx.RemoteProtocolError):
                    events.read()
            eventually(lambda: "events ended" in side.notes())
            (side.folder / f"{side.name}.go").touch()
            stopping.result()
            notes = side.notes()
            return closed.value.rcvd.code, slow.result(), sorted(notes[2:4]), notes[4:]

    both.is_stopped = True
    code, answer, at_once, at_last = both.same(stop)

    assert (code, answer[2], "'close'" in answer[1]) == (1012, '"finished"', True)
    assert (at_once, at_last) == (["events ended", "socket ended with 1012"], ["background task done", "stopped"])
    assert not both.topology.events("requests_cancelled")


# --- other settings and other apps
@pytest.mark.extra
def test_root_path_and_a_proxy_that_is_not_trusted():
    with under_both("compared:app", root_path="/shop", forwarded_allow_ips="192.0.2.0/24") as both:
        seen = json.loads(both.answer("GET", "/plain/a", headers=PROXIED)[2])
        assert (seen["root_path"], seen["path"]) == ("/shop", "/shop/plain/a")
        assert (seen["scheme"], seen["client"]) == ("http", "127.0.0.1")
        assert "http://HOST/shop/folder/" in both.answer("GET", "/folder")[1]
        assert "/shop/openapi.json" in both.answer("GET", "/docs")[2]

        def scope(side):
            with side.socket("/socket/a") as websocket:
                return json.loads(websocket.recv())

        assert both.same(scope)["path"] == "/shop/socket/a"


@pytest.mark.extra
@pytest.mark.parametrize("name", ["factory", "OlderInterface"])
def test_a_function_that_makes_the_app_and_asgi_2_are_served(name):
    """uvicorn itself needs a flag for the former, and no longer serves the latter."""
    with served(None, HERE / "compared.py") as topology:
        topology.up(nodes_with(f"compared:{name}"))

        answer = httpx.get(f"{topology.url()}/folder/", timeout=PATIENCE_S, trust_env=False)

        assert answer.json() == ["http://HOST/form", "hello"]


@pytest.mark.extra
@pytest.mark.parametrize("name", ["failing", "exiting", "failing_factory"])
def test_a_failing_start_shows_its_real_error(name):
    with served(None, HERE / "compared.py") as topology, contextlib.ExitStack() as stack:
        place = topology.place
        process, _ = start_uvicorn(stack, place, f"compared:{name}", {"factory": name == "failing_factory"})
        (place.folder / "t.yaml").write_text(json.dumps({"name": "failing", "nodes": nodes_with(f"compared:{name}")}))

        failed = place.run("zactor up -d t.yaml --timeout 60s")

        process.wait(PATIENCE_S)
        assert "the database is missing" in (place.folder / "uvicorn.log").read_text()
        assert (failed.code, "the database is missing" in failed.err, "compared.py:" in failed.err) == (1, True, True)
        assert "Traceback" not in failed.err, failed.err


@pytest.mark.extra
def test_a_request_that_outlasts_the_time_for_a_stop_gets_502_and_the_lifespan_ends():
    nodes = nodes_with("compared:app")
    nodes["api"]["stop_timeout"] = "4s"
    with served(nodes, HERE / "compared.py") as topology, ThreadPoolExecutor() as threads, topology.connect() as http:
        slow = threads.submit(http.get, "/slow")
        notes = topology.place.folder / "zactor.notes"
        eventually(lambda: "slow begun" in notes.read_text())

        topology.zactor("stop api")

        assert (slow.result().status_code, slow.result().json()["error"]) == (502, "GatewayStopped")
        assert notes.read_text().endswith("stopped\n")
        assert topology.events("requests_cancelled")[0]["count"] == 1


@pytest.mark.extra
def test_django(packages):
    def submit(side):
        token = side.http.get("/form").text
        return side.see("POST", "/form", data={"csrfmiddlewaretoken": token}, headers={"origin": side.url})[0]

    with under_both("compared_django:app", packages) as both:
        assert both.answer("GET", "/about/", headers=PROXIED)[2] == '["https", "192.0.2.7", "/about/", "GET"]'
        wanted = {"/about": 301, "/stream": 200, "/bug": 500, "/unknown": 404}
        assert {path: both.answer("GET", path)[0] for path in wanted} == wanted
        assert both.same(submit) == 302

        wanted = {"missing": 404, "refuse": 409, "raise": 500}
        assert {how: both.ours.http.get(f"/ask/{how}").status_code for how in wanted} == wanted
        assert not both.topology.events("app_without_lifespan")


@pytest.mark.extra
def test_an_mcp_server_answers_and_its_open_stream_holds_no_stop(packages):
    def talk(side):
        def post(**call):
            return side.http.post("/mcp", json={"jsonrpc": "2.0", **call})

        side.http.headers["accept"] = "application/json, text/event-stream"
        client = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
        greeting = post(id=1, method="initialize", params=client)
        side.http.headers["mcp-session-id"] = greeting.headers["mcp-session-id"]
        post(method="notifications/initialized")
        added = post(id=2, method="tools/call", params={"name": "add", "arguments": {"first": 2, "second": 3}})
        with side.http.stream("GET", "/mcp") as stream:
            side.stop()
        return greeting.text, stream.status_code, added.text

    with under_both("compared_mcp:app", packages) as both:
        _, status, added = both.same(talk)

        assert (status, '"result":5' in added) == (200, True)
        assert not both.topology.events("requests_cancelled")
