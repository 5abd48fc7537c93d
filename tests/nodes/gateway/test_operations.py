"""Gateways while operators and faults act on them: tokens, TLS, kills, new code, floods, and an app of one's own."""

from __future__ import annotations

import contextlib
import json
import os
import re
import resource
import signal
import ssl
from pathlib import Path

import httpx
import pytest

from tests.docs.pages import ROOT
from tests.live.running import eventually
from tests.nodes.gateway.serving import HERE, events_of, gateway, make_certificate, post, raw, served, until_stats
from tests.support.ports import free_port

pytestmark = [pytest.mark.live, pytest.mark.costly]

SHOP, TILL = {"kind": "./shop.py:Shop"}, {"kind": "./shop.py:Till"}


def bearer(token):
    return {"authorization": f"Bearer {token}"}


def test_tokens_have_rights_over_tls_and_revoking_ends_streams():
    with served(None) as topology:
        trust = ssl.create_default_context(cafile=make_certificate(topology.place.folder))
        api = gateway("shop.*", "till.Add", certificate="tls.pem", private_key="tls.key")
        topology.up({"shop": SHOP, "till": TILL, "api": api})
        everything = topology.zactor("key new all --token")
        narrow = topology.zactor("key new narrow --token --may ask --node shop")
        with topology.connect(verify=trust, headers=bearer(everything)) as http:
            eventually(lambda: http.post("/v1/shop/Greet", headers=bearer(narrow)).status_code == 200)
            for wrong in ("", "Basic abc", "Bearer nonsense"):
                refused = http.post("/v1/shop/Greet", headers={"authorization": wrong})
                assert (refused.status_code, refused.headers["www-authenticate"][:6]) == (401, "Bearer")
            assert http.get("/ready", headers={"authorization": ""}).status_code == 200
            assert http.post("/v1/shop/Greet", headers={"host": "api.example"}).status_code == 200
            assert http.post("/v1/till/Add", json={"amount": 1}, headers=bearer(narrow)).status_code == 403
            assert (
                http.post("/v1/shop/Nothing", headers=bearer(narrow) | {"prefer": "respond-async"}).status_code == 403
            )
            assert http.get("/v1/shop/Reading", headers=bearer(narrow)).status_code == 403
            assert "till" not in http.get("/openapi.json", headers=bearer(narrow)).text

            with http.stream("POST", "/v1/shop/Count", json={"pause": 50}, headers=bearer(narrow)) as response:
                events = events_of(response.iter_lines())
                assert next(events) == ("message", "x")
                topology.zactor("key revoke narrow")
                assert [(name, data["status"]) for name, data in events] == [("error", 401)]
            until_stats(http, open=0)

        topology.zactor("down")
        topology.zactor("up -d served.yaml --timeout 60s")
        with topology.connect(verify=trust) as http:
            with http.stream("GET", "/v1/shop/Reading", params={"access_token": everything}) as response:
                assert response.status_code == 200
            topology.zactor("key revoke all")
            eventually(lambda: http.post("/v1/shop/Greet", headers=bearer(everything)).status_code == 401)
            assert http.post("/v1/shop/Greet").status_code == 401  # the last token's end opens nothing
        files = [each for each in (topology.place.folder / ".zactor").rglob("*") if each.is_file()]
        assert not [each for each in files if everything.encode() in each.read_bytes()]


@pytest.mark.extra
def test_a_key_gives_one_answer_through_any_gateway_and_after_kills():
    with served({"till": TILL, "api": gateway("till.Add"), "other": gateway("till.Add")}) as topology:
        with topology.connect() as one, topology.connect("other") as other:
            order = {"json": {"amount": 5}, "headers": {"idempotency-key": "order 1"}}
            assert one.post("/v1/till/Add", **order).json() == 5
            assert one.post("/v1/till/Add", json={"amount": 2}, headers={"prefer": "respond-async"}).status_code == 202

            topology.zactor("kill till api")

            assert other.post("/v1/till/Add", **order).json() == 5
        with topology.connect() as one:
            assert one.post("/v1/till/Add", **order).json() == 5
            assert one.post("/v1/till/Add", json={"amount": 0}).json() == 7


@pytest.mark.extra
def test_statuses_follow_the_life_of_a_node_and_routes_its_code_and_replicas():
    nodes = {"shop": SHOP | {"replicas": 1}, "api": gateway("shop.*", "shop.Gret", timeout="3s")}
    with served(nodes) as topology, topology.connect() as http:
        pid = topology.pid("api")
        assert http.post("/v1/shop/0/Wait", json={"seconds": 50}).status_code == 504
        assert "shop/0" in http.post("/v1/shop/Greet").json()["detail"]
        eventually(lambda: "Did you mean 'Greet'" in topology.zactor("logs"))
        with http.stream("POST", "/v1/shop/0/Count", json={"count": 999, "pause": 0.1}) as response:
            topology.zactor("kill shop/0")
            name, problem = list(events_of(response.iter_lines()))[-1]
        assert (name, problem["status"]) == ("error", 502)

        eventually(lambda: http.post("/v1/shop/0/Greet").status_code == 200)
        topology.zactor("stop shop/0")
        eventually(lambda: http.get("/ready").status_code == 503)
        stopped = http.post("/v1/shop/0/Greet")
        assert (stopped.status_code, stopped.headers["retry-after"]) == (503, "1")
        topology.zactor("start shop/0")

        code = topology.place.folder / "shop.py"
        code.write_text(code.read_text().replace('name: str = "world"', 'name: str = "world"\n    more: int = 0'))
        topology.up(nodes | {"shop": SHOP | {"replicas": 2}})
        for number in (0, 1):
            eventually(lambda: http.post(f"/v1/shop/{number}/Greet", json={"more": 1}).status_code == 200)  # noqa: B023
        assert topology.pid("api") == pid

        with http.stream("POST", "/v1/shop/0/Count", json={"count": 999, "pause": 0.1}) as response:
            topology.zactor("restart api")
            assert list(events_of(response.iter_lines()))[-1][0] == "error"
        topology.zactor("replay api")


@pytest.mark.extra
@pytest.mark.parametrize("has_tls", [False, True])
def test_floods_take_little_memory_and_others_are_served(has_tls):
    usual, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with served(None) as topology, contextlib.ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (usual, most))
        trust = ssl.create_default_context(cafile=make_certificate(topology.place.folder))
        tls = {"certificate": "tls.pem", "private_key": "tls.key"} if has_tls else {}
        topology.up({"shop": SHOP, "api": gateway("shop.*", **tls)})
        url, status = topology.url(), Path(f"/proc/{topology.pid('api')}/status")
        endless = b"POST /v1/shop/Greet HTTP/1.1\r\nx: " + b"y" * 30_000
        floods = [(10_000, b""), (3000, endless), (40, post("/v1/shop/Greet", b" " * (8 << 20))[:-1])]

        for count, request in floods[: 1 if has_tls else 3]:
            for _ in range(min(count, most // 4 if most < 14_000 else count)):
                with contextlib.suppress(ConnectionError):
                    stack.enter_context(raw(url, request))
            assert httpx.post(f"{url}/v1/shop/Greet", verify=trust, trust_env=False, timeout=60).status_code == 200

        assert int(re.search(r"VmHWM:\s+(\d+)", status.read_text())[1]) < 300 << 10
        with raw(url, b"\x16" if has_tls else b"GET /rea") as slow, contextlib.suppress(ConnectionResetError):
            slow.settimeout(40)
            assert slow.recv(12) == (b"" if has_tls else b"HTTP/1.1 408")


@pytest.mark.extra
def test_a_subscriber_that_falls_behind_is_told_what_it_missed():
    with served({"shop": SHOP, "api": gateway("shop.*")}) as topology, topology.connect() as http:
        with http.stream("GET", "/v1/shop/Reading") as response:
            for _ in range(30):
                http.post("/v1/shop/Measure", json={"key": "k" * 190, "times": 3000})

            missed = next(data for name, data in events_of(response.iter_lines()) if name == "missed")

        assert missed["count"] > 0


@pytest.mark.extra
def test_an_app_has_its_lifespan_and_a_client_and_is_supervised():
    web = {
        "kind": "gateway.asgi",
        "links": {"nodes": "shop"},
        "settings": {"app": "./web.py:app", "listen": "127.0.0.1:0"},
    }
    with served({"shop": SHOP, "api": web}, HERE / "web.py") as topology:
        with topology.connect() as http:
            assert http.get("/part/hello/Ada").json() == ["Hello, start!", "Hello, Ada!"]
            assert http.get("/part/hello/Ada", headers={"host": "rebound.example"}).status_code == 403
            with http.stream("GET", "/count") as response:
                assert next(response.iter_lines()) == "x"
            eventually(lambda: json.loads(topology.zactor("ask shop Stats --json"))["open"] == 0, 40)
            assert "hunter2" not in http.get("/fail").text
            url = http.base_url
        topology.zactor("kill api")
        assert httpx.get(url.join("/part/hello/Bo"), trust_env=False, timeout=60).status_code == 200
        topology.zactor("down")
        assert (topology.place.folder / "stopped").read_text() == "Hello, end!"

        failed = topology.place.run("zactor up -d served.yaml --set api.app=./web.py:broken --timeout 60s")
        assert failed.code != 0
        assert "no database" in failed.err


@pytest.mark.extra
def test_replicas_of_a_gateway_share_its_port():
    api = gateway("shop.Greet", listen=f"127.0.0.1:{free_port()}") | {"replicas": 2}
    with served({"shop": SHOP, "api": api}) as topology:
        url = topology.url("api/0")
        for stopped in ("api/0", "api/1"):
            topology.zactor(f"stop {stopped}")
            assert httpx.post(f"{url}/v1/shop/Greet", trust_env=False, timeout=60).status_code == 200
            topology.zactor(f"start {stopped}")


@pytest.mark.extra
def test_the_example_streams_frees_places_refuses_when_full_and_grows():
    files = sorted((ROOT / "configs" / "serving").glob("*.*"))
    assert sum(len(each.read_text().splitlines()) for each in files) <= 50
    with served(None, *files) as topology, contextlib.ExitStack() as stack:
        topology.zactor("up -d serving.yaml --set port=0 --timeout 60s")
        url = topology.url()
        http = stack.enter_context(topology.connect())

        def curl(tokens):
            body = json.dumps({"prompt": "a b", "tokens": tokens})
            return topology.place.start(f"exec curl -sN --noproxy '*' {url}/v1/pool/Generate --json '{body}'")

        def started():
            process = curl(10**6)
            return process if process.stdout.readline() == b'data: "a"\n' else None

        running = [eventually(started) for _ in range(6)]
        refused = http.post("/v1/pool/Generate", json={"prompt": "a"})
        assert (refused.status_code, refused.headers["retry-after"]) == (503, "1")

        running.pop().send_signal(signal.SIGINT)
        eventually(lambda: http.post("/v1/pool/Generate", json={"prompt": "a", "tokens": 1}).status_code == 200, 30)
        running.append(eventually(started))

        topology.zactor("up -d serving.yaml --set port=0 --set more=3 --timeout 60s")
        running += [eventually(started) for _ in range(4)]
        for each in running:
            assert each.poll() is None
            assert b"event:" not in os.read(each.stdout.fileno(), 1 << 20)
