"""An app of FastAPI before entities and a workflow, in running processes. All tests share one topology."""

from __future__ import annotations

import pytest

from tests.nodes.gateway.serving import HERE, served

pytestmark = [pytest.mark.live, pytest.mark.platform, pytest.mark.costly]

NODES = {
    "customers": {"kind": "./orders.py:Customer", "shards": 1},
    "checkouts": {"kind": "./orders.py:Checkout", "shards": 1},
    "api": {
        "kind": "gateway.asgi",
        "links": {"nodes": ["customers", "checkouts"]},
        "settings": {"app": "./orders.py:app", "listen": "127.0.0.1:0"},
    },
}


@pytest.fixture(scope="module")
def topology():
    with served(NODES, HERE / "orders.py") as running:
        yield running


@pytest.fixture(scope="module")
def http(topology):
    with topology.connect() as client:
        yield client


def test_a_refusal_and_a_wrong_key_get_their_statuses(http):
    assert http.get("/customers/a:b c/greet").json() == "a:b c"
    found = http.get("/customers/bob/find")
    assert (found.status_code, found.headers["content-type"]) == (404, "application/problem+json")
    assert (found.json()["error"], found.json()["detail"]) == ("Unknown", "no customer bob")
    assert http.get(f"/customers/{'x' * 201}/greet").status_code == 400
    assert http.get("/orders/none").status_code == 404


def test_a_handler_of_the_app_comes_first_and_a_mounted_app_gets_the_others(http):
    assert http.get("/own/customers/bob/find").status_code == 418
    assert http.get(f"/own/customers/{'x' * 201}/greet").status_code == 400


def test_a_failed_handler_stays_an_error_of_the_app(topology):
    with topology.connect() as http:  # the server closes this connection
        failed = http.get("/customers/bob/fail")
    assert (failed.status_code, failed.text) == (500, "Internal Server Error")


def test_restate_python_222_and_temporal_python_1252_steps_share_the_loop_and_may_signal_their_run(http):
    assert http.put("/orders/1").json()["status"] == "running"
    assert http.get("/orders/1").json() == [True, True]


@pytest.mark.extra
def test_a_node_that_is_stopped_gives_503(topology, http):
    topology.zactor("stop customers")
    try:
        away = http.get("/customers/bob/hurry")
        if away.status_code == 504:  # the first request may have left before the stop was known
            away = http.get("/customers/bob/hurry")
    finally:
        topology.zactor("start customers --timeout 60s")
    assert (away.status_code, away.headers["retry-after"]) == (503, "1")
