"""Runs in an operated topology: with balancers, changes by `up`, rights, saves, tools, and `chaos`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import served
from tests.stateful.workflows.trips import Go, Plan
from zactor import Client, Forbidden
from zactor.stateful.workflows.messages import EraseRun

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = Path(__file__).with_name("trips.py")
TRIPS = {"kind": "./trips.py:Trip", "shards": 3, "links": {"trips": "trips"}}
NODES = {
    "trips": TRIPS,
    "guided": {"kind": "./trips.py:Trip", "shards": 1, "links": {"guide": "pool"}},
    "pool": {"kind": "balancer.broker", "links": {"workers": "guides"}},
    "guides": {"kind": "./trips.py:Guide", "replicas": 2},
    "agency": {"kind": "./trips.py:Agency"},
}
MORE = {
    "hosts": {"a": {"address": "127.0.0.1"}},
    "processes": {"rest": {"nodes": ["guided", "pool", "guides/0", "guides/1", "agency"]}},
}


@pytest.fixture(scope="module")
def shop():
    with served(NODES, FILE, **MORE) as running:
        yield running


def start(shop, address):
    shop.zactor(f"workflow start {address} Plan city=rome")
    eventually(lambda: "receive Go" in shop.zactor(f"workflow status {address}"))


def result(shop, address):
    shop.zactor(f"send {address} Go --timeout 60s")
    return shop.zactor(f"workflow result {address} --timeout 60s")


@pytest.mark.extra
def test_a_run_asks_a_balancer_and_no_balancer_stands_before_runs(shop):
    start(shop, "guided:1")
    assert result(shop, "guided:1") == "rome with a guide"

    pool = {"kind": "balancer.broker", "links": {"workers": "trips"}}
    wrong = {"name": "wrong", "nodes": {"trips": TRIPS, "pool": pool}}
    (shop.place.folder / "wrong.yaml").write_text(json.dumps(wrong))
    assert "cannot pass messages on to it" in shop.place.run("zactor check wrong.yaml").err


@pytest.mark.extra
def test_logs_trace_and_view_have_a_run_with_its_step(shop):
    start(shop, "trips:seen")

    events = [json.loads(line) for line in shop.zactor("logs --where key=seen --json").splitlines()]
    assert [each["event"] for each in events] == ["booking"]
    rows = shop.zactor(f"trace {events[0]['root_id']} --all").splitlines()
    assert [row.split()[0] for row in rows if "  |" in row] == ['Plan(city="rome",', 'StepEnded(step="book",']
    assert "trips:seen" in shop.zactor(f"diagram {events[0]['root_id']}")
    shop.zactor("view --html page.html")
    assert (shop.place.folder / "page.html").stat().st_size


def test_a_key_has_only_the_runs_of_its_nodes_and_erases_none(shop):
    shop.zactor("key new app --node trips --may ask")
    with Client(shop.place.folder / "app.key") as program:
        program.start("trips:keyed", Plan(city="rome"), PATIENCE_S)
        for address, message in (("guided:2", Plan(city="rome")), ("guided:1", Go()), ("trips:keyed", EraseRun())):
            with pytest.raises(Forbidden):
                program.ask(address, message, PATIENCE_S)
        assert program.cancel("trips:keyed").status == "cancelled"
        for _ in range(2):
            assert program.start("trips:keyed", Plan(city="rome"), again=True, idempotency_key="once").is_new
        assert program.retry("trips:keyed").status == "running"
        program.cancel("trips:keyed")


@pytest.mark.extra
def test_runs_go_on_through_other_settings_replicas_and_copies(shop):
    keys = [f"trips:moved-{number}" for number in range(4)]
    for address in keys:
        start(shop, address)
    changes = [{"settings": {"tip": "!"}}, {"replicas": 2}, {"replicas": 3, "copies": 3}, {"replicas": 1}]

    for address, change in zip(keys, changes, strict=True):
        shop.up(NODES | {"trips": TRIPS | {"settings": {"tip": "!"}} | change}, **MORE)
        assert result(shop, address) == "rome!"


@pytest.mark.extra
def test_a_save_has_the_steps_and_runs_that_have_not_ended(shop):
    shop.zactor("ask agency Plan city=paris")
    start(shop, "trips:saved")
    shop.zactor("save saved")
    shop.zactor("down")
    shop.zactor("restore saved -t served.yaml --yes")
    source = shop.place.folder / FILE.name
    source.write_text(FILE.read_text().replace("self.step(book,", "self.step(str,"))
    assert "did `book` here" in shop.place.run("zactor up -d served.yaml").err
    source.write_text(FILE.read_text().replace("if not os.path.exists(city)", "if False"))
    shop.zactor("up -d served.yaml --timeout 60s")

    eventually(lambda: shop.zactor("ask agency Count") == "1")
    assert result(shop, "trips:saved").startswith("rome")


@pytest.mark.extra
def test_an_inline_topology_has_runs():
    with served(None, FILE) as shop:
        (shop.place.folder / "served.yaml").write_text(json.dumps({"name": "served", "nodes": {"trips": TRIPS}}))
        shop.zactor("up -d --inline served.yaml --timeout 60s")
        start(shop, "trips:1")
        assert shop.zactor("workflow check served.yaml") == "trips: ok, 1 waiting run replays"
        assert result(shop, "trips:1") == "rome"


CHAOS = """\
name: register
nodes:
  writes: {kind: ./register.py:Writing, copies: 3, shards: 1, links: {register: register}}
  register: {kind: ./register.py:Register}
sim: {workload: ./register.py:User, clients: 3, judges: [linearizable], for: 8s, heal: 40s}
nemesis:
  - {at: 1s, do: kill, node: writes/0}
  - {at: 3s, do: kill, node: register}
  - {at: 4s, do: pause, node: writes/1, for: 1500ms}
  - {at: 6s, do: kill, node: writes/2}
"""


@pytest.mark.extra
def test_chaos_judges_runs_with_copies():
    with served(None, FILE.with_name("register.py")) as shop:
        (shop.place.folder / "chaos.yaml").write_text(CHAOS)
        found = json.loads(shop.zactor("chaos chaos.yaml --json"))

    assert (found["verdict"], found["faults"]) == ("ok", {"kill": 3, "pause": 1})
