"""Routes of an app on a stage, and the calls that a stage has from the clients."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
from pathlib import Path
from typing import Any

import httpx
import pytest

import zactor
from nodes.gateway.actor import Endpoint
from nodes.gateway.asgi.actor import AsgiGateway
from tests.testing.routes_app import Add, Tally, events
from zactor import Actor, AsyncClient, Down, Topic, Up, on
from zactor.errors import UserError
from zactor.testing import Simulated, Stage
from zactor.testing.stage import in_virtual_time

pytestmark = [pytest.mark.platform, pytest.mark.costly]

TOPOLOGY = Path(__file__).with_name("routes.yaml")

STATUSES = {
    "/add/tally": 200,
    "/add/tally?amount=x": 422,
    "/add/carts:": 400,
    "/add/nobody": 500,
    "/status/slow:none": 404,
    "/misbehave/refuse": 409,
    "/misbehave/gone": 410,
    "/misbehave/fail": 500,
    "/misbehave/late": 504,
    "/bug": 500,
}


@pytest.fixture(params=["virtual", "simulated"])
def stage(request: pytest.FixtureRequest) -> Stage:
    events.clear()
    made: Stage = request.getfixturevalue(request.param)
    made.add_topology(TOPOLOGY)
    return made


def test_errors_have_their_statuses(stage: Stage) -> None:
    web = stage.asgi("web")

    assert {path: web.post(path).status_code for path in STATUSES} == STATUSES
    assert "KeyError: 'the bug'" in stage.logged("app_failed", "web")[-1]["traceback"]


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/bug", "web raised KeyError"),
        ("/task?is_awaited=false", "web raised LookupError"),
        ("/task?is_awaited=true", ""),
        ("/callback", "web raised ZeroDivisionError"),
        ("/misbehave/refuse", ""),
        ("/misbehave/late", ""),
    ],
)
def test_an_exception_of_the_app_is_in_the_account(path: str, expected: str, monkeypatch: pytest.MonkeyPatch) -> None:

    with pytest.raises(AssertionError, match=expected) if expected else contextlib.nullcontext(), Simulated(1) as stage:
        stage.add_topology(TOPOLOGY)
        assert stage.asgi("web").post(path).status_code not in (404, 422)


@pytest.mark.live
@pytest.mark.extra
def test_live_they_have_the_same(virtual: Stage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def answers(web: httpx.Client) -> dict[str, tuple[int, str]]:
        found = {path: web.post(path) for path in STATUSES}
        return {path: (each.status_code, each.headers["content-type"]) for path, each in found.items()}

    monkeypatch.setenv("ZACTOR_DIR", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
    with zactor.launch(TOPOLOGY) as client:
        address = client.ask("web", Endpoint(), 60)
        with httpx.Client(base_url=address, timeout=60, trust_env=False) as web:
            live = answers(web)
    virtual.add_topology(TOPOLOGY)
    virtual.allow_failures((KeyError, zactor.UserError), "web")

    assert answers(virtual.asgi("web")) == live


@pytest.mark.parametrize("node", ["tally", "carts:ada"])
def test_an_idempotency_key_acts_once(stage: Stage, node: str) -> None:
    web = stage.asgi("web")

    assert [web.post(f"/add/{node}", headers={"Idempotency-Key": key}).json() for key in "aab"] == [1, 1, 2]
    assert [stage.start_ask(node=node, message=Add(), idempotency_key="c").result() for _ in "12"] == [3, 3]


def test_a_route_waits_in_virtual_time_and_so_does_the_timeout_of_httpx(stage: Stage) -> None:
    web = stage.asgi("web")
    began_ns = stage.now_ns

    with pytest.raises(httpx.ReadTimeout):
        web.post("/run", timeout=10)

    assert web.post("/run").json() == 7
    assert 59 < (stage.now_ns - began_ns) / 1e9 < 62


def test_a_forgotten_task_is_logged_by_asyncio_and_is_in_the_account(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:

    with pytest.raises(AssertionError, match="web raised LookupError"), Simulated(1) as stage:  # noqa: PT012
        stage.add_topology(TOPOLOGY)
        stage.asgi("web").post("/forgotten")
        gc.collect()
        logged = caplog.text

    assert "Task exception was never retrieved" in logged


def test_a_background_task_goes_on_while_the_test_lets_time_pass(stage: Stage) -> None:
    stage.asgi("web").post("/later")
    stage.settle()
    assert stage.actor("tally").total == 0

    stage.run(21)

    assert stage.actor("tally").total == 1


def test_an_endless_answer_is_read_piece_by_piece_and_ends_with_its_reader(stage: Stage) -> None:
    with stage.asgi("web").stream("GET", "/numbers") as answer:
        assert list(itertools.islice(answer.iter_lines(), 3)) == ["0", "1", "2"]
    stage.settle()

    assert events == ["start", "left"]


def test_no_timeout_fires_while_a_thread_or_a_socket_works(stage: Stage) -> None:
    web = stage.asgi("web")

    assert web.post("/plain-def").json() == 1
    assert [web.post(f"/real/{what}").status_code for what in ("pool", "thread", "socket")] == [200] * 3


def test_the_lifespan_runs_once_also_in_an_async_test() -> None:
    async def test() -> None:
        with in_virtual_time() as stage:
            stage.add_topology(TOPOLOGY)
            for total in (1, 2):
                with stage.asgi("web") as web:
                    assert web.post("/add/tally").json() == total

    events.clear()
    asyncio.run(test())

    assert events == ["start", "stop"]


def test_a_route_in_a_thread_works_in_a_test_that_trio_runs(virtual: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    sniffio = pytest.importorskip("sniffio")
    monkeypatch.setattr(sniffio.thread_local, "name", "trio")  # as trio does while one of its tasks runs
    virtual.add_topology(TOPOLOGY)

    assert virtual.asgi("web").post("/plain-def").status_code == 200
    assert sniffio.current_async_library() == "trio"


def test_a_wrong_node_and_a_failed_start_say_why(virtual: Stage) -> None:
    tally = virtual.add("tally", Tally)
    virtual.add("web", AsgiGateway, app="tests.testing.routes_app:broken", nodes=[tally])

    with pytest.raises(ValueError, match=r"'tally' is not a web app .*; the web apps in this test are: web"):
        virtual.asgi(tally)
    with pytest.raises(UserError, match="the app has failed at its start: ValueError: no database"):
        virtual.asgi("web")


def test_faults_of_the_gateway_reach_its_app(simulated: Simulated) -> None:
    events.clear()
    simulated.add_topology(TOPOLOGY)
    web = simulated.asgi("web")

    simulated.partition("web", "tally")
    assert web.post("/add/tally").status_code in (503, 504)
    simulated.heal()
    simulated.pause("web", for_s=2)
    with pytest.raises(httpx.TimeoutException):
        web.post("/bug", timeout=1)
    with web.stream("GET", "/numbers") as answer:
        simulated.kill("web")
        with pytest.raises(httpx.RemoteProtocolError):
            answer.read()

    assert web.post("/add/carts:ada").json() == 1
    assert events.count("start") == 2


@pytest.mark.extra
def test_under_faults_each_request_acts_once_and_a_seed_repeats(zactor_seed: int) -> None:
    def trial() -> str:
        with Simulated(zactor_seed) as stage:
            stage.add_topology(TOPOLOGY)
            web = stage.asgi("web")
            stage.trouble(10, "kill", "partition")
            for key in "abcdefghij":
                for _ in range(20):
                    with contextlib.suppress(httpx.TransportError):
                        if web.post("/plain-def", headers={"Idempotency-Key": key}).is_success:
                            break
                stage.run(1)
            stage.heal()
            assert stage.ask("tally", Add(amount=0), 30) == 10
            return stage.trace

    assert trial() == trial()


class Crier(Actor):
    cries: Topic[Add]

    @on
    def cry(self, message: Add) -> int:
        self.publish(self.cries, message)
        return 0


def test_a_stage_does_what_a_client_does(stage: Stage) -> None:
    async def add(client: AsyncClient) -> Any:
        return await client.ask("tally", Add())

    for key in "abc":
        stage.send(f"carts:{key}", Add())
    stage.flush()
    assert stage.erase("carts:c", purge=True).erased == ("carts:c",)
    assert stage.keys("carts", after="a") == ["b"]
    assert list(stage.map("tally", (Add() for _ in range(3)), window=2)) == [1, 2, 3]
    assert list(stage.map("tally", iter([Add()]), input_in_thread=True)) == [4]
    assert len(list(stage.query("select key from carts"))) == 2
    assert stage.run(add) == 5
    assert stage.inspect("tally")["process"] == "tally"
    stage.add("crier", Crier)
    cries = stage.subscribe("crier", Add, timeout_s=1)
    stage.tell(stage.ref("crier"), Add(amount=4))
    assert list(cries) == [Add(amount=4)]
    assert stage.names("c*") == ["carts", "crier"]


def test_a_stage_watches(simulated: Simulated) -> None:
    notices = simulated.watch(simulated.add("tally", Tally), timeout_s=5)
    simulated.settle()
    simulated.kill("tally")

    assert [type(each) for each in notices] == [Down, Up]
