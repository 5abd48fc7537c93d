"""Traces and failures of real processes, as the tools of others see them: OTLP, Jaeger, Sentry, the suite of W3C."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import msgpack
import pytest
import zmq
from opentelemetry.sdk.trace import TracerProvider

from tests.live.running import eventually
from tests.nodes.gateway.serving import Served, gateway, served
from tests.telemetry.receivers import OtlpSpans, http_server, jaeger
from tests.telemetry.traced import PARENT_ID, TRACE_ID
from zactor import Client
from zactor.topology.plugins import registry

pytestmark = [pytest.mark.live, pytest.mark.extra, pytest.mark.platform]

FILES = [Path(__file__).parent / "shop" / name for name in ("store.py", "telemetry.py")]

HEADERS = {"traceparent": f"00-{TRACE_ID}-{PARENT_ID}-01", "tracestate": "vendor=7"}

PASSWORD = "hunter2-of-the-desk"

DESK = {"kind": "./store.py:Desk", "settings": {"password": PASSWORD}}
APP = {
    "kind": "gateway.asgi",
    "links": {"nodes": "desk"},
    "settings": {"app": "./store.py:app", "listen": "127.0.0.1:0"},
}
SHOP = {
    "carts": {"kind": "./store.py:Cart", "shards": 1, "links": {"checkout": "checkout"}},
    "checkout": {"kind": "./store.py:Checkout", "shards": 1},
    "desk": DESK,
    "api": gateway("carts.*", "desk.*"),
}
SETUP = "./telemetry.py:setup"

REQUEST = "POST /v1/carts/Buy"
STEP = f"{REQUEST} > process carts/Buy > run Checkout > step charge"
PURCHASE = [REQUEST, f"{REQUEST} > process carts/Buy", f"{REQUEST} > process carts/Buy > run Checkout", STEP]
PURCHASE += [*[f"{STEP} > attempt charge"] * 2, *[f"{STEP} > attempt charge > POST"] * 2]


def buy_through_a_kill(topology: Served) -> list[Any]:
    """Let the bank hold the first call until its caller is killed, and fail the second. Return the calls' headers."""
    calls = []
    is_killed = threading.Event()

    def bank(headers: Any, _body: bytes) -> int:
        calls.append(headers)
        is_killed.wait(60)
        return 503 if len(calls) == 2 else 200

    with http_server(bank) as url, topology.connect() as http:
        assert http.post("/v1/carts:ada/Buy", json={"bank": url}, headers=HEADERS).json() == "ordered"
        eventually(lambda: calls)
        topology.zactor("kill checkout")
        is_killed.set()
        eventually(lambda: len(calls) == 3)
    return calls


def test_a_request_is_one_trace_through_a_kill_and_a_failure_is_one_event_of_sentry(tmp_path):
    otlp = OtlpSpans()
    events = tmp_path / "sentry.jsonl"
    with http_server(otlp.on_post) as collector:
        env = {"OTEL_EXPORTER_OTLP_ENDPOINT": collector, "OTEL_BSP_SCHEDULE_DELAY": 50, "SENTRY_FILE": str(events)}
        with served(SHOP, *FILES, env=env, setup=SETUP) as topology:
            calls = buy_through_a_kill(topology)
            assert [(each["traceparent"][3:35], each["tracestate"]) for each in calls] == [(TRACE_ID, "vendor=7")] * 3
            eventually(lambda: len(otlp.tree(TRACE_ID)) >= len(PURCHASE))
            assert otlp.tree(TRACE_ID) == PURCHASE

            eventually(lambda: len(topology.events("charging")) == 3)
            logged = map(json.loads, topology.zactor(f"logs --trace {HEADERS['traceparent']} --json").splitlines())
            names = [each["event"] for each in logged]
            assert (names.count("bought"), names.count("charging"), names.count("step_failed")) == (1, 3, 1)
            assert re.search(r"Buy.*Pay", topology.zactor(f"trace {TRACE_ID}"), re.DOTALL)
            assert [each["text"] for each in topology.events("printed")] == ["set up"] * 5  # one process twice

            with topology.connect() as http:
                assert http.get("/ready").is_success
                assert http.post("/v1/desk/Break", headers={"traceparent": "00-malformed"}).status_code == 500
            eventually(lambda: topology.events("handler_failed"))  # the log is written after the answer
            [failed] = topology.events("handler_failed")
            errors = topology.zactor("logs --level error --node desk --json").splitlines()
            assert "differs" not in topology.zactor("replay carts:ada") + topology.zactor("replay checkout:ada")
            topology.zactor("down")

    [event] = map(json.loads, events.read_text().splitlines())
    [exception] = event["exception"]["values"]
    assert (exception["type"], exception["value"]) == ("ConnectionError", "the password *** is wrong")
    assert exception["stacktrace"]["frames"][-1]["function"] == "fail"
    assert [event["extra"][name] for name in ("node", "message_type")] == ["desk", "Break"]
    assert event["contexts"]["trace"]["trace_id"] == event["extra"]["trace_id"] == failed["trace_id"] != TRACE_ID
    assert len(errors) == 1
    assert otlp.tree(failed["trace_id"]) == ["POST /v1/desk/Break", "POST /v1/desk/Break > process desk/Break"]
    assert len(otlp.spans) == len(PURCHASE) + 2, "probes, heartbeats and replication make none"
    assert PASSWORD.encode() not in b"".join([events.read_bytes(), *otlp.bodies])


def test_jaeger_shows_that_request_as_one_trace():
    """`ZACTOR_TEST_PICTURE=zactor/docs/drawings/trace.png` also takes the picture for the manual."""
    pytest.importorskip("opentelemetry.exporter.zipkin.json", reason="pip install opentelemetry-exporter-zipkin-json")
    with jaeger() as receiver:  # the version of conda-forge is older than its OTLP
        env = {"OTEL_TRACES_EXPORTER": "zipkin_json", "OTEL_EXPORTER_ZIPKIN_ENDPOINT": receiver.receiver}
        env |= {"OTEL_BSP_SCHEDULE_DELAY": "50", "OTEL_SERVICE_NAME": "shop"}
        with served(SHOP, *FILES, env=env, setup=SETUP) as topology:
            buy_through_a_kill(topology)
            eventually(lambda: len(receiver.tree(TRACE_ID)) >= len(PURCHASE))
        assert receiver.tree(TRACE_ID) == PURCHASE
        if picture := os.environ.get("ZACTOR_TEST_PICTURE"):
            take_picture(f"{receiver.pages}/trace/{TRACE_ID}?uiEmbed=v0&uiTimelineHideMinimap=1", picture)


def take_picture(url: str, path: str) -> None:
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path="/usr/bin/chromium")
        page = browser.new_page(viewport={"width": 1240, "height": 352})
        page.goto(url)
        page.wait_for_selector(".span-row")
        page.screenshot(path=path)
        browser.close()


def test_the_suite_of_w3c_passes():
    """Its requests go through an app, an ask and httpx. The suite listens at 127.0.0.1:7777."""
    suite = os.environ.get("W3C_TRACE_CONTEXT")
    if not suite:
        pytest.skip("needs a checkout of github.com/w3c/trace-context in W3C_TRACE_CONTEXT, and aiohttp")
    with http_server(OtlpSpans().on_post) as collector:
        env = {"OTEL_EXPORTER_OTLP_ENDPOINT": collector}
        with served({"desk": DESK, "api": APP}, *FILES, env=env, setup=SETUP) as topology:
            variables = os.environ | {"SERVICE_ENDPOINT": topology.url(), "SPEC_LEVEL": "2"}
            words = [sys.executable, "-m", "unittest", "test"]
            done = subprocess.run(words, cwd=Path(suite, "test"), env=variables, capture_output=True, text=True)

    assert re.search(r"Ran 4\d tests.*\n\nOK\n", done.stderr), done.stderr[-6000:]


def test_without_spans_the_context_of_a_program_and_of_each_gateway_reaches_the_handlers():
    nodes = SHOP | {"till": {"kind": "./store.py:Till"}, "api": gateway("carts.*", "desk.*", "till.*")}
    nodes["plain"] = gateway("desk.*") | {"kind": "gateway.zeromq"}
    nodes["plain"]["settings"]["listen"] = "tcp://127.0.0.1:0"
    processes = {"all": {"nodes": ["carts", "checkout", "desk", "till"]}}
    with served(nodes, *FILES, processes=processes) as topology, topology.connect() as http:
        for path in ("desk/Which", "carts:ada/Which", "till/Which", "desk/Which?slow=path"):
            for headers in (HEADERS, {}, HEADERS):
                assert http.post(f"/v1/{path}", headers=headers).json() == (TRACE_ID if headers else "0" * 32), path
        assert TRACE_ID in http.post("/v1/desk/Whiches", headers=HEADERS).text

        with zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
            dealer.rcvtimeo = 30_000
            dealer.linger = 0
            dealer.connect(topology.url("plain"))
            for name, field in (("Which", "answer"), ("Whiches", "item")):
                dealer.send(msgpack.packb(["desk", name, {}, HEADERS]))
                assert msgpack.unpackb(dealer.recv())[field] == TRACE_ID

        which, whiches = (registry.load(f"./store.py:{name}", topology.place.folder)() for name in ("Which", "Whiches"))
        with Client(topology.place.folder / "served.yaml") as client:
            with TracerProvider(shutdown_on_exit=False).get_tracer("program").start_as_current_span("own") as span:
                found = [client.ask(each, which) for each in ("desk", "carts:ada", "till")]
                found += client.stream("desk", whiches)
                found += [each for node in ("desk", "till") for each in client.map(node, [which] * 3, window=1)]
            assert found == [f"{span.get_span_context().trace_id:032x}"] * 10
            assert client.ask("desk", which) == "0" * 32


def test_a_collector_that_never_answers_delays_no_handler_and_no_stop():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        env = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{silent.getsockname()[1]}"}
        env |= {
            "OTEL_EXPORTER_OTLP_TIMEOUT": "600",
            "OTEL_BSP_MAX_QUEUE_SIZE": "16",
            "OTEL_BSP_MAX_EXPORT_BATCH_SIZE": "4",
        }
        with served({"desk": DESK, "api": gateway("desk.*")}, *FILES, env=env) as topology, topology.connect() as http:
            assert all(http.post("/v1/desk/Which").is_success for _ in range(100))
            stopped = topology.place.run("zactor down")

            lost = topology.zactor("logs -t served.yaml --event spans_lost --json")
            assert (stopped.code, "kill" in stopped.out + stopped.err) == (0, False)
            assert {each["process"] for each in map(json.loads, lost.splitlines())} == {"api", "desk"}


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        ({"setup": "./telemetry.py:broken"}, r"telemetry.py:\d+: the setup function \S+ raised KeyError: 'no DSN'"),
        ({"setup": "./telemetry.py:setpu"}, "Did you mean 'setup'"),
        ({"env": {"OTEL_TRACES_EXPORTER": "jeager"}}, "no exporter 'jeager' for spans is installed"),
    ],
)
def test_a_wrong_setup_or_exporter_is_refused_by_name(keys, said):
    with served(None, *FILES) as topology:
        (topology.place.folder / "served.yaml").write_text(
            json.dumps({"name": "served", "nodes": {"desk": DESK}, **keys})
        )
        done = topology.place.run("zactor up -d served.yaml")

    assert done.code
    assert re.search(said, done.err), done.err
