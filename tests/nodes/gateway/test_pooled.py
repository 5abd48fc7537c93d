"""A pool with streams behind gateways, crossed with the rest: keys, saves, new code, stops, tools, and other worlds."""

from __future__ import annotations

import gzip
import json
import textwrap

import pytest

from tests.docs.pages import ROOT
from tests.live.running import eventually
from tests.nodes.gateway.serving import HERE, events_of, gateway, post, raw, served

pytestmark = [pytest.mark.live, pytest.mark.costly]

POOL = {
    "shop": {"kind": "./shop.py:Shop", "replicas": 2},
    "pool": {"kind": "balancer.broker", "links": {"workers": "shop"}},
    "till": {"kind": "./shop.py:Till"},
    "api": gateway("pool.*", "till.Add"),
}


def asgi(app):
    return {"kind": "gateway.asgi", "links": {"nodes": "pool"}, "settings": {"app": app, "listen": "127.0.0.1:0"}}


def apart(topology, line):
    """Run a command that imports `shop.py` in a process of its own."""
    done = topology.place.shell(line)
    assert done.code == 0, done.out + done.err
    return done.out.strip()


def script(topology, text):
    (topology.place.folder / "script.py").write_text(textwrap.dedent(text))
    return apart(topology, "python script.py")


@pytest.fixture(scope="module")
def topology():
    nodes = POOL | {"web": asgi("./pooled.py:app"), "bare": asgi("./pooled.py:bare")}
    with served(nodes, HERE / "pooled.py") as running:
        yield running


@pytest.fixture(scope="module")
def http(topology):
    with topology.connect() as client:
        yield client


@pytest.fixture(scope="module")
def web(topology):
    with topology.connect("web") as client:
        yield client


def test_no_character_of_an_item_ends_a_line_for_httpx(http):
    text = "a\u2028b\u2029c\x85d\x0b\x1e✅"

    with http.stream("POST", "/v1/pool/Count", json={"count": 1, "text": text}) as response:
        assert list(events_of(response.iter_lines())) == [("message", text), ("end", {"items": 1})]


def test_a_compressed_body_is_415_and_preferences_may_stand_in_several_lines(http):
    headers = {"content-type": "application/json", "content-encoding": "gzip"}
    refused = http.post("/v1/pool/Greet", content=gzip.compress(b"{}"), headers=headers)
    told = http.post("/v1/till/Add", json={"amount": 0}, headers=[("prefer", "respond-async"), ("prefer", "wait=1")])

    assert (refused.status_code, refused.headers["accept-encoding"], told.status_code) == (415, "identity", 202)


def test_an_app_gives_a_status_for_a_stream_that_fails_before_its_first_item(web):
    assert (web.get("/count?count=2").text, web.get("/count?count=0").status_code) == ("xx", 409)


def test_an_app_catches_a_refusal_of_a_worker_by_its_class(web):
    assert web.get("/caught").json() == "come back tomorrow"


def test_a_bug_after_an_answer_is_logged_and_keeps_the_connection(topology, web):
    streams = [web.get(f"/bug?later={later}").extensions["network_stream"] for later in ("true", "false", "true")]

    assert streams[0] is streams[1] is streams[2]
    eventually(lambda: sum("ZeroDivisionError" in each["traceback"] for each in topology.events("app_failed")) == 3)


def test_a_request_does_not_get_the_context_variables_of_the_one_before_it(web):
    assert [web.post("/user", content=bytes(1 << 20)).json() for _ in range(3)] == ["nobody"] * 3


def test_an_app_that_does_not_know_the_lifespan_is_served(topology):
    with topology.connect("bare") as bare:
        assert bare.post("/", content=b"echo").text == "echo"
    assert "KeyError" in topology.events("app_without_lifespan")[0]["because"]


@pytest.mark.extra
def test_trace_replay_and_view_show_a_stream_through_gateway_and_pool(topology, http):
    response = http.post("/v1/pool/Count", json={"count": 3, "text": "traced"})

    eventually(lambda: "shop/" in topology.place.run(f"zactor trace {response.headers['zactor-message-id']}").out)
    assert all(
        "as recorded" in apart(topology, f"zactor replay {node}") for node in ("pool", "shop/0", "shop/1", "api")
    )
    apart(topology, "python -m zactor view --html run.html")
    assert (topology.place.folder / "run.html").stat().st_size > 10_000


@pytest.mark.extra
def test_a_pool_is_ready_while_it_has_a_worker(topology, http):
    topology.zactor("stop shop/0")
    assert http.get("/ready").status_code == 200
    topology.zactor("stop shop/1")
    eventually(lambda: http.get("/ready").json().get("detail") == "not ready: pool")
    topology.zactor("start shop")
    eventually(lambda: http.get("/ready").status_code == 200)


@pytest.mark.extra
def test_ten_times_the_usual_tasks_and_items_arrive_whole(topology, http):
    said = script(
        topology,
        """
        from shop import Greet
        from zactor import Client
        with Client("served") as client:
            answers = client.map("pool", (Greet(name=str(n)) for n in range(20_000)), window=2560)
            print(sum(answer == f"Hello, {n}!" for n, answer in enumerate(answers)))
        """,
    )
    response = http.post("/v1/pool/Count", json={"count": 100_000})

    assert (said, response.text.count('data: "x"\n\n')) == ("20000", 100_000)


@pytest.mark.extra
def test_streams_outlast_new_code_and_a_stop_and_a_save_has_the_keys():
    def add(http):
        return http.post("/v1/till/Add", json={"amount": 5}, headers={"idempotency-key": "first"}).json()

    def across(command):
        with http.stream("POST", "/v1/pool/Count", json={"count": 7, "pause": 0.5}) as response:
            topology.zactor(command)
            return list(events_of(response.iter_lines()))[-1]

    with served({name: node | {"stop_timeout": "1m"} for name, node in POOL.items()}) as topology:
        with topology.connect() as http:
            assert add(http) == 5
            assert across("save saved") == ("end", {"items": 7})
            file = topology.place.folder / "shop.py"
            file.write_text(file.read_text().replace("Hello", "Hi"))
            assert across("restart shop") == ("end", {"items": 7})
            assert http.post("/v1/pool/Greet").json() == "Hi, world!"
            assert http.post("/v1/till/Add", json={"amount": 1}).json() == 6
            assert across("down") == ("end", {"items": 7})
        apart(topology, "zactor restore saved -t served.yaml --yes")
        topology.zactor("up -d served.yaml --timeout 60s")
        with topology.connect() as http:
            assert (add(http), http.post("/v1/till/Add", json={"amount": 2}).json()) == (5, 7)


@pytest.mark.extra
def test_a_stop_ends_subscriptions_at_once_and_other_requests_after_its_time():
    nodes = {"shop": {"kind": "./shop.py:Shop"}, "api": gateway("shop.*") | {"stop_timeout": "4s"}}
    with (
        served(nodes) as topology,
        topology.connect() as http,
        http.stream("GET", "/v1/shop/Reading") as topic,
        http.stream("POST", "/v1/shop/Count", json={"count": 9999, "pause": 0.1}) as stream,
    ):
        assert topology.zactor("stop api") == "api: stopped"
        for response in (topic, stream):
            assert list(events_of(response.iter_lines()))[-1][1]["error"] == "GatewayStopped"


@pytest.mark.extra
def test_a_token_for_the_pool_reaches_its_workers_also_with_a_byte_order_mark():
    with served(POOL | {"api": gateway("pool.*", "shop/0.*")}) as topology:
        token = topology.zactor("key new page --token --may ask --node pool").encode()
        url = topology.url()

        def status(written, node="pool"):
            with raw(url, post(f"/v1/{node}/Greet", b"{}", b"authorization: Bearer %b\r\n" % written)) as connection:
                return connection.recv(12)[9:]

        eventually(lambda: (status(token), status(b"wrong")) == (b"200", b"401"))
        assert status(token, "shop/0") == b"403"
        assert status(b"\xef\xbb\xbf" + token + b" ") == b"200"  # from a file that Notepad has saved


@pytest.mark.extra
def test_a_key_file_for_the_pool_maps_and_streams_and_reaches_no_worker():
    with served(POOL, hosts={"a": {"address": "127.0.0.1"}}) as topology:
        topology.zactor("key new report --may ask --node pool")
        said = script(
            topology,
            """
            from shop import Count, Greet
            from zactor import Client, Forbidden
            with Client("report.key") as client:
                print(*client.map("pool", [Greet(name="a")]), *client.stream("pool", Count(count=2)))
                for call, sent in ((client.map, [Greet()]), (client.stream, Count(count=2))):
                    try:
                        print(*call("shop/0", sent))
                    except Forbidden as refusal:
                        print(refusal)
            """,
        )

    assert said.splitlines() == [
        "Hello, a! x x",
        *["client key report has no access to shop/0; it is for: ask pool"] * 2,
    ]


@pytest.mark.extra
def test_one_process_has_pool_streams_and_map():
    with served(None) as topology:
        (topology.place.folder / "one.yaml").write_text(json.dumps({"name": "one", "nodes": POOL}))
        said = script(
            topology,
            """
            import httpx, zactor
            from nodes.gateway.actor import Endpoint
            from shop import Count, Greet
            with zactor.launch("one.yaml", inline=True) as client:
                print(*client.map("pool", [Greet(name="a")]), *client.stream("pool", Count(count=2)))
                print(httpx.post(client.ask("api", Endpoint()) + "/v1/pool/Greet", trust_env=False, timeout=60).text)
            """,
        )

    assert said.splitlines() == ["Hello, a! x x", '"Hello, world!"']


@pytest.mark.parametrize("command", ["sim --seed 1", "chaos"])
@pytest.mark.extra
def test_a_trial_of_streams_and_a_pool_runs_beside_a_gateway(command):
    with served(None, ROOT / "configs/trials/counting.py") as topology:
        text = (ROOT / "configs/trials/streams-trial.yaml").read_text()
        text = text.replace("include: ", f"include: {ROOT}/configs/trials/")
        (topology.place.folder / "trial.yaml").write_text(
            text.replace("processes:", f"  api: {json.dumps(gateway('pool.*'))}\nprocesses:")
        )

        assert "ok" in apart(topology, f"zactor {command} trial.yaml")


@pytest.mark.extra
def test_a_silent_replica_holds_up_neither_the_catalog_nor_the_check_of_fields():
    shop, body = {"kind": "./shop.py:Shop"}, {"to": {"zipCode": "1"}}
    nodes = {
        "shop": shop | {"replicas": 2},
        "spare": shop,
        "pool": {"kind": "balancer.broker", "links": {"workers": ["shop", "spare"]}},
        "api": gateway("shop/1.*", "pool.*", timeout="10m"),
    }
    with served(nodes, peer_timeout="2m") as topology:
        topology.zactor("fault pause shop/0")
        topology.zactor("kill api")  # the next one knows no contract yet
        with topology.connect() as http:
            assert [http.post("/v1/shop/1/Ship", json=body).status_code for _ in range(4)] == [200] * 4
            topology.zactor("fault resume shop/0")
            for node in ("shop", "spare"):  # either node of a pool checks its messages alone
                topology.zactor(f"stop {node}")
                assert http.post("/v1/pool/Ship", json=body).json() == {"zipCode": "<1"}
                topology.zactor(f"start {node}")
