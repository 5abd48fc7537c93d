"""Workflows in running processes: clients, commands, gateways, and steps in real threads. All share one topology."""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path

import msgpack
import pytest
import zmq

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import gateway, served
from tests.stateful.workflows.jobs import Job, Proceed, Receipt, Rejected
from zactor import AskTimeout, AsyncClient, Client, NoSuchEntity, RunCancelled, RunParked, Unhandled

pytestmark = pytest.mark.extra

FILE = Path(__file__).with_name("jobs.py")
NODES = {
    "jobs": {"kind": "./jobs.py:Jobs", "shards": 2, "settings": {"retention": "1h"}},
    "api": gateway("jobs.*", tokens=False),
    "plain": gateway("jobs.*", listen="tcp://127.0.0.1:*", keys=False) | {"kind": "gateway.zeromq"},
}


@pytest.fixture(scope="module")
def shop():
    with served(NODES, FILE) as running, pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_RUNTIME_DIR", running.place.environment["XDG_RUNTIME_DIR"])
        patch.setitem(sys.modules, "jobs", sys.modules[Job.__module__])  # the name of the copy in that folder
        yield running


@pytest.fixture(scope="module")
def client(shop):
    with Client("served") as joined:
        yield joined


def test_a_client_starts_finds_signals_and_cancels_runs_across_a_kill(shop, client):
    for key in "abc":
        assert client.start(f"jobs:{key}", Job(), PATIENCE_S).status == "running"
    with pytest.raises(AskTimeout, match="keeps running"):
        client.result("jobs:a", 0.3)
    shop.zactor("kill jobs")
    client.ask("jobs:a", Proceed(), PATIENCE_S)
    client.ask("jobs:b", Proceed(is_rejected=True))
    client.cancel("jobs:c")

    assert client.result("jobs:a") == Receipt("a", ("thread", "loop"))
    for key, error in (("b", Rejected), ("c", RunCancelled), ("d", NoSuchEntity)):
        with pytest.raises(error):
            client.result(f"jobs:{key}")
    with pytest.raises(Unhandled):
        client.status("api")


def test_an_async_client_that_cancels_its_wait_leaves_the_run(shop):
    async def work():
        async with AsyncClient("served") as client:
            await client.start("jobs:async", Job(), PATIENCE_S)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(client.result("jobs:async"), 0.2)
            assert (await client.status("jobs:async")).status == "running"
            await client.send("jobs:async", Proceed())
            return await client.result("jobs:async")

    assert asyncio.run(work()).key == "async"


def test_steps_that_hang_time_out_and_many_run_at_once(client):
    assert client.ask("jobs:hang", Job(how="hang"), PATIENCE_S).places == ("TimeoutError", "TimeoutError")
    assert client.ask("jobs:many", Job(how="many"), PATIENCE_S).places == ("600",)


def test_http_starts_without_waiting_and_has_the_other_calls(shop):
    with shop.connect() as http:
        assert http.post("/v1/jobs:web/Job", headers={"Prefer": "respond-async"}).status_code == 202
        assert http.post("/v1/jobs:web/GetStatus").json()["status"] == "running"
        assert http.post("/v1/jobs:web/Proceed").status_code in (200, 204)
        for name in ("GetResult", "Job"):
            assert http.post(f"/v1/jobs:web/{name}").json() == {"key": "web", "places": ["thread", "loop"]}
        assert http.post("/v1/jobs:web/CancelRun").json()["status"] == "done"
        assert "there is no run jobs:none" in http.post("/v1/jobs:none/GetResult").text
        assert "/v1/jobs:{key}/GetResult" in http.get("/openapi.json").json()["paths"]


def test_zeromq_has_the_same(shop):
    with zmq.Context() as context, context.socket(zmq.REQ) as socket:
        socket.rcvtimeo, socket.linger = int(PATIENCE_S * 1000), 0
        socket.connect(shop.url("plain"))

        def ask(*request):
            socket.send(msgpack.packb(request))
            return msgpack.unpackb(socket.recv())

        assert "error" not in ask("jobs:zmq", "Job", {}, {"wait": False})
        assert ask("jobs:zmq", "GetStatus")["answer"]["status"] == "running"
        ask("jobs:zmq", "CancelRun")
        assert "RunCancelled" in str(ask("jobs:zmq", "GetResult"))


def test_a_history_that_is_larger_than_a_page_is_listed_shown_and_checked(shop, client):
    client.start("jobs:long", Job(how="long"), PATIENCE_S)
    eventually(lambda: client.status("jobs:long").waits_for == "receive Proceed")

    (counts,) = map(json.loads, shop.zactor("state list jobs --prefix long --json").splitlines())
    assert (counts["runs"], counts["waits_for"]) == (1, "receive Proceed")
    assert len(json.loads(shop.zactor("state get jobs:long --all"))["history"]) == 1504
    source = shop.place.folder / "jobs.py"
    source.write_text((before := source.read_text()).replace("1500", "1501"))
    other = json.loads((shop.place.folder / "served.yaml").read_text())
    other["nodes"]["jobs"]["settings"]["retention"] = "2h"
    (shop.place.folder / "other.yaml").write_text(json.dumps(other))
    for command in ("restart jobs", "up -d other.yaml"):
        assert (
            "1 run of jobs did `in_a_thread` here; the new code does `sleep`" in shop.place.run(f"zactor {command}").err
        )
    source.write_text(before)


def test_lost_retry_goes_on_with_all_parked_runs(shop, client):
    for key in "xyz":
        with pytest.raises(RunParked, match="ZeroDivisionError"):
            client.ask(f"jobs:{key}", Job(how="bug"), PATIENCE_S)
    assert shop.zactor("lost").count("ZeroDivisionError") == 3
    assert shop.zactor("state list jobs --status parked").split() == ["x", "y", "z"]
    assert "x is parked at jobs.py:" in shop.zactor("state list jobs")
    assert "3 stay parked" in shop.place.run("zactor lost retry jobs --all").err
    source = shop.place.folder / "jobs.py"
    source.write_text(source.read_text().replace("1 / 0", "1 / 1"))
    shop.zactor("restart jobs --timeout 60s")

    assert shop.zactor("lost retry jobs --all").count("given back") == 3
    assert client.result("jobs:y").places == ("1.0",)


def test_the_steps_of_a_durable_actor_outlive_a_kill_and_its_recording_replays():
    with served({"caller": {"kind": "./jobs.py:Caller"}}, FILE) as running:
        running.zactor("ask caller Call seconds=2")
        running.zactor("kill caller")
        running.zactor("ask caller Call seconds=0 --timeout 60s")

        def seen():
            return sorted(json.loads(running.zactor("ask caller Seen --json")))

        eventually(lambda: len(seen()) == 4)
        assert seen() == ["TimeoutError", "TimeoutError", "loop", "thread"]
        running.zactor("down")
        done = running.place.run("zactor replay caller -t served.yaml")
        assert done.code == 0, done.out


def test_a_key_file_has_the_same_calls():
    with served({"jobs": NODES["jobs"]}, FILE, hosts={"a": {"address": "127.0.0.1"}}) as running:
        running.zactor("key new app --node jobs --may ask")
        with Client(running.place.folder / "app.key") as program:
            program.start("jobs:keyed", Job(), PATIENCE_S)
            with pytest.raises(AskTimeout, match="keeps running"):
                program.result("jobs:keyed", 0.5)
            program.ask("jobs:keyed", Proceed())
            assert program.status("jobs:keyed").status in ("running", "done")
            assert program.result("jobs:keyed")  # a dict, unless this process has imported the workflow's module


def test_a_run_that_waits_goes_on_after_a_restore_with_other_shards(shop, client):
    client.start("jobs:saved", Job(), PATIENCE_S)
    eventually(lambda: client.status("jobs:saved").waits_for == "receive Proceed")
    shop.zactor("save saved")
    client.cancel("jobs:saved")
    shop.zactor("down")
    file = shop.place.folder / "served.yaml"
    file.write_text(file.read_text().replace('"shards": 2', '"shards": 3'))
    shop.zactor("restore saved -t served.yaml --yes")
    shop.zactor("up -d served.yaml --timeout 60s")

    shop.zactor("ask jobs:saved Proceed --timeout 60s")
    assert client.result("jobs:saved", PATIENCE_S).key == "saved"


def test_up_after_down_checks_the_runs_in_the_folders(shop, client):
    client.start("jobs:cold", Job(), PATIENCE_S)
    eventually(lambda: client.status("jobs:cold").waits_for == "receive Proceed")
    shop.zactor("down")
    source = shop.place.folder / "jobs.py"
    source.write_text(source.read_text().replace("self.step(on_the_loop))", "self.step(str))"))

    done = shop.place.run("zactor up -d served.yaml")
    assert (done.code, "nothing was started" in done.err, "the new code does `str` (jobs.py:" in done.err) == (
        1,
        True,
        True,
    )
    shop.zactor("up -d served.yaml --adopt-state jobs --timeout 60s")
    shop.zactor("ask jobs:cold Proceed --timeout 60s")
    assert "did `on_the_loop` here" in json.loads(shop.zactor("state get jobs:cold"))["error"]
