"""The exceptions of the gateways' admission: each lets through only the requests that it was made for.

`zactor help http` lists them. Those of S3, the viewer and probes are tested with their servers.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections import Counter

import httpx
import msgpack
import pytest
import zmq
import zmq.utils.monitor
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import HERE, gateway, raw, served
from tests.view.browser import MISSING, PROGRAM, chromium

pytestmark = [pytest.mark.live, pytest.mark.costly]

PAGE = "https://app.example"
METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE")
PREFLIGHT = {"origin": PAGE, "access-control-request-method": "PUT"}
LINK = {"sec-fetch-site": "cross-site", "sec-fetch-dest": "document"}


def app(**settings):
    return {"kind": "gateway.asgi", "settings": {"app": "./guarded.py:app", "listen": "127.0.0.1:0", **settings}}


NODES = {
    "till": {"kind": "./shop.py:Till"},
    "api": gateway("till.Add", tokens=True, origins=PAGE),
    "open_api": gateway("till.Add", tokens=False),
    "app": app(tokens=True, origins=[PAGE, "http://127.0.0.1:*"]),
    "open_app": app(origins=PAGE, domains="shop.example"),
    "zeromq": gateway("till.Add", keys=True, listen="tcp://127.0.0.1:0") | {"kind": "gateway.zeromq"},
}


class Guarded:
    """The topology, with a client for each HTTP gateway."""

    def __init__(self, topology, stack):
        self.topology = topology
        self.token = topology.zactor("key new caller --token")
        self.bearer = {"authorization": f"Bearer {self.token}"}
        self.http = {node: stack.enter_context(topology.connect(node)) for node in NODES if "ap" in node}
        for node, path in (("app", "/"), ("api", "/openapi.json")):
            eventually(lambda: self.http[node].get(path, headers=self.bearer).is_success)  # noqa: B023

    def views_run(self):
        return int(self.http["app"].get("/", headers=self.bearer).text.split()[1])

    def websocket(self, node, query="", **headers):
        url = f"ws://{self.http[node].base_url.netloc.decode()}/{query}"
        return connect(url, additional_headers=headers, proxy=None, open_timeout=PATIENCE_S)

    def handshake(self, node, query="", **headers):
        """Return the name of the token that the app sees, or the status of the refusal."""
        try:
            with self.websocket(node, query, **headers) as websocket:
                return websocket.recv().split()[0]
        except InvalidStatus as refused:
            return refused.response.status_code

    def total(self):
        return self.http["open_api"].post("/v1/till/Add", json={"amount": 0}).json()

    @contextlib.contextmanager
    def nothing_runs(self):
        views, total = self.views_run(), self.total()
        yield
        assert (self.views_run(), self.total()) == (views + 1, total)


@pytest.fixture(scope="module")
def guarded():
    with served(NODES, HERE / "guarded.py") as topology, contextlib.ExitStack() as stack:
        yield Guarded(topology, stack)


def headers_of_cors(answer: httpx.Response) -> dict[str, str]:
    names = [name for name, _ in answer.headers.multi_items() if name.startswith("access-control-") or name == "vary"]
    assert max(Counter(names).values(), default=1) == 1, answer.headers
    return {name.removeprefix("access-control-"): answer.headers[name] for name in names}


# --- gateway.asgi with tokens
@pytest.mark.extra
def test_no_request_without_a_token_runs_code_of_the_app(guarded):
    looks = [{}, PREFLIGHT, LINK, {"origin": PAGE}, {"access-control-request-method": "GET"}]
    with guarded.nothing_runs():
        for method in METHODS:
            for headers in looks:
                for path in ("/", "/ready", "/middleware", f"/?access_token={guarded.token}"):
                    status = guarded.http["app"].request(method, path, headers=headers).status_code
                    assert status == (204 if (method, headers) == ("OPTIONS", PREFLIGHT) else 401)


def test_a_token_that_only_reads_runs_no_code_of_the_app(guarded):
    reader = {"authorization": f"Bearer {guarded.topology.zactor('key new reader --token --may read')}"}
    with guarded.nothing_runs():
        eventually(lambda: guarded.http["app"].get("/", headers=reader).status_code == 403)
        assert guarded.handshake("app", **reader) == 403


def test_a_request_in_the_body_of_a_preflight_or_behind_it_needs_its_own_token(guarded):
    inner = b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
    head = b"OPTIONS / HTTP/1.1\r\nhost: a\r\norigin: %b\r\naccess-control-request-method: GET\r\n" % PAGE.encode()
    request = head + b"content-length: %d\r\n\r\n%b%b" % (len(inner), inner, inner)
    with guarded.nothing_runs(), raw(guarded.http["app"].base_url, request) as connection:
        answers = b"".join(iter(lambda: connection.recv(4096), b""))

    assert re.findall(rb"HTTP/1.1 (\d+)", answers) == [b"204", b"401"]


def test_the_gateway_allows_a_listed_page_what_it_asks_for(guarded):
    asking = PREFLIGHT | {"access-control-request-headers": "authorization,x-mine"}

    allowed = headers_of_cors(guarded.http["app"].options("/", headers=asking))

    assert allowed.items() >= {"allow-origin": PAGE, "allow-credentials": "true", "allow-methods": "PUT"}.items()
    assert allowed["allow-headers"] == "authorization,x-mine"


@pytest.mark.parametrize("origin", ["https://evil.example", "https://app.example.evil.example", "null", ""])
def test_the_preflight_of_another_page_gets_403_and_the_log_names_the_setting(guarded, origin):
    with guarded.nothing_runs():
        refused = guarded.http["app"].options("/middleware", headers=PREFLIGHT | {"origin": origin})

    assert (refused.status_code, headers_of_cors(refused)) == (403, {"vary": "Origin"})
    assert "`origins`" in refused.json()["detail"]


def test_a_refused_preflight_is_logged_with_its_fix(guarded):
    def reasons():
        guarded.http["app"].options("/", headers=PREFLIGHT | {"origin": "https://old.example"})
        return [each["because"] for each in guarded.topology.events("request_refused") if "old." in json.dumps(each)]

    assert "`origins`" in eventually(reasons)[0]


@pytest.mark.parametrize("path", ["/", "/middleware"])
def test_a_listed_page_can_read_answers_and_refusals_and_no_header_comes_twice(guarded, path):
    wanted = {"allow-origin": PAGE, "allow-credentials": "true", "vary": "Origin"}
    for headers, status in ((guarded.bearer, 200), ({}, 401)):
        answer = guarded.http["app"].put(path, headers=headers | {"origin": PAGE})
        assert (answer.status_code, headers_of_cors(answer)) == (status, wanted)


def test_options_with_a_token_that_is_no_preflight_reaches_the_app(guarded):
    assert guarded.http["app"].options("/", headers=guarded.bearer).text.startswith("OPTIONS")


def test_without_tokens_cors_is_left_to_the_app(guarded):
    answer = guarded.http["open_app"].options("/", headers=PREFLIGHT)

    assert (answer.text.split()[0], headers_of_cors(answer)) == ("OPTIONS", {})


@pytest.mark.extra
@pytest.mark.skipif(not PROGRAM, reason=MISSING)
def test_a_listed_page_in_chromium_calls_by_every_method(guarded):
    call = """async ([url, method, headers]) => {
        const answer = await fetch(url, {method, headers, credentials: "include"});
        return answer.ok ? (await answer.text()).split(" ")[0] : answer.status;
    }"""
    with chromium() as browser:
        page = browser.new_page()
        page.goto(str(guarded.http["open_app"].base_url))
        for path in ("/", "/middleware"):
            url = str(guarded.http["app"].base_url.join(path))
            for method in ("GET", "POST", "PUT", "DELETE"):
                assert page.evaluate(call, [url, method, guarded.bearer | {"x-mine": "1"}]) == method
            assert page.evaluate(call, [url, "PUT", {}]) == 401


# --- WebSockets
def test_a_websocket_needs_a_token_in_its_header_or_its_address(guarded):
    with guarded.nothing_runs():
        assert guarded.handshake("app") == guarded.handshake("app", "?access_token=wrong", origin=PAGE) == 401

    assert guarded.handshake("app", **guarded.bearer) == "caller"
    assert guarded.handshake("app", f"?access_token={guarded.token}", origin=PAGE) == "caller"


@pytest.mark.parametrize(("node", "admitted"), [("app", "caller"), ("open_app", "None")])
def test_the_websocket_of_a_foreign_page_gets_403_also_with_a_token(guarded, node, admitted):
    with guarded.nothing_runs():
        for origin in ("https://evil.example", "null", "http://localhost:1", "https://shop.example:8", ""):
            assert guarded.handshake(node, origin=origin, **guarded.bearer) == 403

    for origin in (PAGE, str(guarded.http[node].base_url).rstrip("/")):
        assert guarded.handshake(node, origin=origin, **guarded.bearer) == admitted


@pytest.mark.extra
def test_revoking_ends_the_websockets_and_requests_of_a_token_and_no_others(guarded):
    token = guarded.topology.zactor("key new brief --token")
    bearer = {"authorization": f"Bearer {token}"}
    eventually(lambda: guarded.handshake("app", **bearer) == "brief")
    request = b"GET /wait HTTP/1.1\r\nhost: a\r\nauthorization: Bearer %b\r\n\r\n" % token.encode()
    with raw(guarded.http["app"].base_url, request) as waiting, guarded.websocket("app", **bearer) as revoked:
        with guarded.websocket("app", **guarded.bearer) as other:
            revoked.recv()
            guarded.topology.zactor("key revoke brief")
            with pytest.raises(ConnectionClosed) as closed:
                revoked.recv()
            assert other.ping().wait(PATIENCE_S)
        assert (closed.value.rcvd.code, waiting.recv(12)) == (1008, b"HTTP/1.1 401")


# --- gateway.http with tokens
def test_a_preflight_of_gateway_http_asks_no_node_whatever_it_carries(guarded):
    with guarded.nothing_runs():
        for method in METHODS:
            answer = guarded.http["api"].request(method, "/v1/till/Add", json={"amount": 1}, headers=PREFLIGHT)
            assert answer.status_code == (204 if method == "OPTIONS" else 401)


def test_only_the_probe_itself_needs_no_token(guarded):
    api = guarded.http["api"]
    with guarded.nothing_runs():
        assert api.get("/ready").json() == {"ready": True}
        assert api.post("/ready", json={"amount": 1}).status_code == 405
        for path in ("/ready/", "/ready/%2E%2E/openapi.json", "/openapi.json?/ready", "/v1/till/ready"):
            assert api.get(path).status_code == 401


def test_a_token_in_the_address_counts_only_for_get(guarded):
    api, query = guarded.http["api"], {"access_token": guarded.token}
    with guarded.nothing_runs():
        assert api.get("/openapi.json", params=query).status_code == 200
        assert api.get("/openapi.json", params={"access_token": "wrong"}).status_code == 401
        assert api.get("/v1/till/Add", params=query).status_code == 405
        assert api.post("/v1/till/Add", params=query, json={"amount": 1}).status_code == 401


# --- both without tokens
@pytest.mark.parametrize(("node", "path"), [("open_api", "/openapi.json"), ("open_app", "/")])
def test_a_foreign_page_can_only_follow_a_link(guarded, node, path):
    http = guarded.http[node]
    assert http.get(path, headers=LINK).status_code == 200
    with guarded.nothing_runs():
        assert http.post("/v1/till/Add", json={"amount": 1}, headers=LINK).status_code == 403
        for other in ({"sec-fetch-dest": "script"}, {"sec-fetch-dest": "iframe"}, {"origin": "https://evil.example"}):
            assert http.get(path, headers=LINK | other).status_code == 403


@pytest.mark.parametrize(("node", "path"), [("open_api", "/ready"), ("open_app", "/")])
def test_only_names_of_loopback_and_the_own_origin_pass(guarded, node, path):
    http = guarded.http[node]
    for host in ("localhost:1", "app.localhost", "127.0.0.2", "[::1]:1"):
        assert http.get(path, headers={"host": host, "origin": f"http://{host}"}).status_code == 200
    for host in ("localhost.evil.example", "evillocalhost", "127.0.0.1.evil.example"):
        assert http.get(path, headers={"host": host, "origin": f"http://{host}"}).status_code == 403
    assert http.get(path, headers={"host": "localhost:1", "origin": "http://localhost:2"}).status_code == 403


def test_an_own_page_can_call_whatever_its_referrer_policy_and_its_proxy(guarded):
    def status(origin, site=None):
        headers = {"origin": origin} | ({"sec-fetch-site": site} if site else {})
        return guarded.http["open_app"].post("/", headers=headers).status_code

    assert status("null", "same-origin") == status("https://shop.example") == 200  # the proxy has changed Host
    assert status("null", "cross-site") == status("null", "same-site") == status("null") == 403
    assert status("http://shop.example", "cross-site") == status("https://a.shop.example") == 403


# --- gateway.zeromq
def test_zeromq_with_keys_has_no_exception_although_the_topology_has_only_a_token(guarded):
    with guarded.nothing_runs(), zmq.Context() as context, context.socket(zmq.DEALER) as plain:
        plain.linger = 0
        with plain.get_monitor_socket() as monitor:
            plain.connect(guarded.topology.url("zeromq"))
            with contextlib.suppress(zmq.Again):  # once the handshake has failed, a blocking send may never return
                plain.send(msgpack.packb(["till", "Add", {"amount": 1}]), zmq.NOBLOCK)
            while (event := zmq.utils.monitor.recv_monitor_message(monitor)["event"]) != zmq.EVENT_DISCONNECTED:
                assert event != zmq.EVENT_HANDSHAKE_SUCCEEDED
            plain.disable_monitor()
