"""Feeds as server-sent events."""

from __future__ import annotations

import json
import shutil
from itertools import islice

import pytest

from tests.live.running import eventually
from tests.nodes.gateway.serving import HERE, gateway, raw, served
from tests.support.ports import free_port

pytestmark = [pytest.mark.live, pytest.mark.platform, pytest.mark.costly]

LINES = "one\n\nid: 7\r\ndata: two\u2028"

FOLLOW = """url => {
    window.seen = [];
    window.feed = new EventSource(url);
    feed.onmessage = (event) => seen.push(JSON.parse(event.data).item);
    feed.addEventListener("end", () => seen.push("end"));
}"""


@pytest.fixture(scope="module")
def topology():
    exposed = [f"{node}.{name}" for node in ("jobs", "diary", "diaries") for name in ("*", "feed")]
    nodes = {
        "jobs": {"kind": "./emitting.py:Job", "shards": 1},
        "diaries": {"kind": "./emitting.py:Diaries", "shards": 1},
        "diary": {"kind": "./emitting.py:Diary"},
        "plain": {"kind": "hello.greeter"},
        "api": gateway(*exposed, tokens=False, listen=f"127.0.0.1:{free_port()}"),
        "guarded": gateway("diaries.feed", "diary.*", "plain.feed", tokens=True),
    }
    with served(nodes, HERE / "emitting.py") as running:
        yield running


@pytest.fixture(scope="module")
def http(topology):
    with topology.connect() as client:
        yield client


def events_in(response):
    assert response.status_code == 200, response.read()
    event = {}
    for line in response.iter_lines():
        if line:
            name, _, value = line.partition(": ")
            event[name] = json.loads(value) if name == "data" else value
        elif "data" in event:
            yield event
            event = {}


def read(http, address, count=None, **options):
    with http.stream("GET", f"/v1/{address}/feed", **options) as response:
        return list(islice(events_in(response), count))


def write(http, address, *texts, times=1):
    if address.startswith("jobs"):
        http.post(f"/v1/{address}/Open").raise_for_status()
    for text in texts:
        http.post(f"/v1/{address}/Note", json={"text": text, "times": times}).raise_for_status()


@pytest.mark.parametrize("address", ["jobs:a%2Fb", "diaries:ada", "diary"])
def test_each_item_is_one_event_and_a_reader_goes_on_after_its_id(http, address):
    write(http, address, LINES)
    with http.stream("GET", f"/v1/{address}/feed") as response:
        write(http, address, "second", "third")
        first, second, third = islice(events_in(response), 3)
    after = {"after": first["id"]}

    assert first["data"] == {"type": "str", "item": LINES}
    assert read(http, address, 1, params=after)[0]["id"] == second["id"]
    assert read(http, address, 1, params=after, headers={"last-event-id": second["id"]})[0]["id"] == third["id"]


@pytest.mark.parametrize("place", ["params", "headers"])
def test_html_9_2_6_the_first_block_of_a_stream_repeats_the_last_id(http, place):
    write(http, "diaries:idle", "one")
    last_id = read(http, "diaries:idle", 1)[0]["id"]
    options = {place: {"after" if place == "params" else "last-event-id": last_id}}

    with http.stream("GET", "/v1/diaries:idle/feed", **options) as response:
        assert list(islice(response.iter_lines(), 3)) == [f"id: {last_id}", "retry: 1000", ""]


def test_an_item_has_the_same_json_as_an_answer(http):
    answer = http.post("/v1/diaries:prices/Quote").raise_for_status().json()

    assert read(http, "diaries:prices", 1)[0]["data"] == {"type": "Price", "item": answer}
    assert answer["code"] == "***"


@pytest.mark.parametrize("texts", [[], ["last"]])
@pytest.mark.parametrize(("ending", "error"), [("done", None), ("refuse", "Refused"), ("cancel", "RunCancelled")])
def test_the_last_event_says_how_the_run_has_ended_and_its_id_gets_204(http, texts, ending, error):
    address = f"jobs:{ending}{len(texts)}"
    write(http, address, *texts)
    if ending == "cancel":
        http.post(f"/v1/{address}/CancelRun")
    else:
        write(http, address, ending)
    *items, last = read(http, address)

    assert [each["data"]["item"] for each in items] == texts
    assert (last["event"], last["data"].get("error")) == ("error" if error else "end", error)
    assert http.get(f"/v1/{address}/feed", headers={"last-event-id": last["id"]}).status_code == 204
    assert http.head(f"/v1/{address}/feed").status_code == 200
    assert http.get("/ready").status_code == 200


def test_a_parked_run_is_an_error_after_which_a_browser_comes_back(http):
    write(http, "jobs:parked", "park", times=0)
    last = read(http, "jobs:parked")[-1]

    assert last["data"]["error"] == "RunParked"
    assert "stumbled" not in last["data"]["detail"]
    assert "id" not in last


@pytest.mark.parametrize(
    ("message", "said"),
    [
        ("GetResult", "`zactor lost` has the reason"),
        ("GetStatus", "`zactor lost` has the reason"),
        ("CancelRun", '"status":"cancelled"'),
    ],
)
def test_no_answer_has_the_exception_of_a_parked_run(http, message, said):
    address = f"jobs:parked{message}"
    write(http, address, "park", times=0)
    assert [each.get("event") for each in read(http, address)] == [None, "reset", "error"]

    text = http.post(f"/v1/{address}/{message}").text

    assert "stumbled" not in text
    assert said in text


@pytest.mark.parametrize(
    ("address", "after", "error", "last_id"),
    [
        ("diary", 7, "WrongOffset", "7-end"),
        ("jobs:no", 7, "NoSuchEntity", "7-end"),
        ("jobs:no", 0, "NoSuchEntity", "0"),
    ],
)
def test_an_event_source_is_told_of_a_lost_offset_and_waits_for_a_run_to_start(http, address, after, error, last_id):
    (event,) = read(http, address, params={"after": after}, headers={"accept": "text/event-stream"})

    assert (event["event"], event["data"]["error"], event.get("id")) == ("error", error, last_id)


def test_a_repeated_step_is_an_event_reset(http):
    write(http, "jobs:reset", "stumble", "done")
    first, reset, second, _ = read(http, "jobs:reset")

    assert (reset["event"], reset["data"]["ranges"]) == ("reset", [[int(first["id"])] * 2])
    assert second["data"]["item"] == 2


def test_a_reader_that_stalls_holds_up_no_writer_and_is_told_what_it_has_missed(http):
    with http.stream("GET", "/v1/diaries:long/feed?after=0") as response:
        for _ in range(20):
            write(http, "diaries:long", "x" * 20_000, times=40)
        write(http, "diaries:long", "last")
        counts = {"message": 0, "missed": 0}
        for event in events_in(response):
            counts[event.get("event", "message")] += event["data"].get("count", 1)
            if event["data"].get("item") == "last":
                break

    assert counts["missed"] > 0
    assert sum(counts.values()) == 801


@pytest.mark.parametrize(
    ("path", "status", "text"),
    [
        ("diary/feed?after=soon", 422, "expected an offset"),
        ("diary/feed?after=-1", 422, "expected an offset"),
        ("diary/feed?after=1&after=2", 422, "expected an offset"),
        ("diary/feed?offset=1", 422, "only `after`"),
        (f"diary/feed?after={2**53}", 409, "WrongOffset"),
        ("jobs:nobody/feed", 404, "NoSuchEntity"),
        ("jobs/feed", 400, "needs a key"),
        ("diary:ada/feed", 400, "is not keyed"),
        ("plain/feed", 404, "NODE.feed"),
    ],
)
def test_a_wrong_request_gets_its_reason(http, path, status, text):
    response = http.get(f"/v1/{path}")

    assert (response.status_code, text in response.text) == (status, True)


def test_a_head_has_no_body(http):
    write(http, "jobs:head", "refuse")
    request = b"HEAD /v1/jobs:head/feed HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
    with raw(http.base_url, request) as connection:
        assert b"".join(iter(lambda: connection.recv(4096), b"")).partition(b"\r\n\r\n")[2] == b""


@pytest.mark.extra
def test_a_feed_needs_its_name_in_expose_and_the_right_watch(topology):
    asker = {"access_token": topology.zactor("key new asker --token --may ask")}
    watcher = {"access_token": topology.zactor("key new watcher --token --may watch")}
    with topology.connect("guarded") as http:
        eventually(lambda: http.get("/openapi.json", params=watcher).is_success)

        assert list(http.get("/openapi.json", params=watcher).json()["paths"]) == ["/v1/diaries:{key}/feed"]
        assert "/feed" not in http.get("/openapi.json", params=asker).text
        assert http.get("/v1/diaries:bo/feed").status_code == 401
        assert http.get("/v1/diaries:bo/feed", params=asker).status_code == 403
        assert http.get("/v1/diary/feed", params=watcher).status_code == 404
        with http.stream("GET", "/v1/diaries:bo/feed", params=watcher) as response:
            topology.zactor("key revoke watcher")
            assert [each["data"]["status"] for each in events_in(response)] == [401]

    def shown():
        done = topology.place.run("zactor ps")
        return done.out + done.err

    eventually(lambda: "only durable actors" in shown())  # a warning is shown when it has lasted
    assert shown().count("serves nothing") == 1


@pytest.mark.extra
def test_an_event_source_comes_back_after_the_gateway_and_the_node_and_stops_at_the_end(topology, http):
    from playwright.sync_api import sync_playwright

    outages = {"first": ["kill api"], "second": ["stop jobs", "restart api", "start jobs"], "third": ["kill jobs"]}
    write(http, "jobs:browser")
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        page.goto(str(http.base_url.join("/ready")))
        page.evaluate(FOLLOW, "/v1/jobs:browser/feed")
        for text, commands in outages.items():
            for command in commands:
                topology.zactor(f"{command} -t served.yaml", in_shell=True)
                page.wait_for_function("feed.readyState === EventSource.OPEN")
            topology.zactor(f"send jobs:browser Note text={text} --timeout 60s -t served.yaml", in_shell=True)
            page.wait_for_function(f"seen.includes('{text}')")
        write(http, "jobs:browser", "done")
        page.wait_for_function("feed.readyState === EventSource.CLOSED")

        assert page.evaluate("seen") == [*outages, "end"]
