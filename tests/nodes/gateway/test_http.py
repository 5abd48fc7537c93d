"""`gateway.http` with httpx and raw sockets, in one topology."""

from __future__ import annotations

import base64
import itertools
import json
import random
import re
import socket
import time

import pytest

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import HERE, events_of, gateway, post, raw, served, until_stats
from zactor import Client

pytestmark = pytest.mark.live

NODES = {
    "shop": {"kind": "./shop.py:Shop"},
    "till": {"kind": "./shop.py:Till"},
    "desk": {"kind": "./traced.py:Desk"},
    "safe": {"kind": "./traced.py:DurableDesk"},
    "api": gateway("shop.*", "till.Add", "desk.*", "safe.Which", origins="https://app.example"),
}


@pytest.fixture(scope="module")
def topology():
    with served(NODES, HERE / "traced.py", processes={"both": {"nodes": ["shop", "till", "desk", "safe"]}}) as running:
        yield running


@pytest.fixture(scope="module")
def http(topology):
    with topology.connect() as client:
        yield client


@pytest.mark.parametrize(
    ("message", "body", "answer"),
    [
        ("Greet", '{"name": "né ☂"}', "Hello, né ☂!"),
        ("Greet", "", "Hello, world!"),
        ("Greet", '\ufeff{"name": "Windows"}\r\n', "Hello, Windows!"),
        (
            "Order",
            '{"items": [{"name": "a"}, {"name": "b", "count": 2.0, "size": "large"}]}',
            {"itemCount": 3, "day": "2026-03-02", "note": None},
        ),
        ("Ship", '{"to": {"zipCode": "10115"}}', {"zipCode": "<10115"}),  # its validator has run once
        ("Price", '{"amount": 12.10, "at": "2026-03-02T10:00:00+01:00"}', "12.10"),
        (
            "Echo",
            '{"value": {"a": [1, null, 2.5, 7615917337495251231123]}}',
            {"a": [1, None, 2.5, 7615917337495251231123]},
        ),
        ("Echo", '{"value": "nan"}', "NaN"),
        ("Store", '{"content": "/wA="}', "/wA="),
        ("Login", '{"password": "hunter2"}', [7, "***"]),
    ],
)
def test_fields_by_their_names_give_the_answer_as_json(http, message, body, answer):
    response = http.post(
        f"/v1/shop/{message}", content=body, headers={"content-type": "application/json; charset=UTF-8"}
    )

    assert (response.status_code, response.json()) == (200, answer)


def test_no_answer_is_204_and_a_tell_202(http):
    before = http.post("/v1/shop/Stats").json()["nothing"]

    assert http.post("/v1/shop/Nothing").status_code == 204
    told = http.post("/v1/shop/Nothing", headers={"prefer": "wait=1, respond-async"})

    assert (told.status_code, told.content, told.headers["preference-applied"]) == (202, b"", "respond-async")
    until_stats(http, nothing=before + 2)


@pytest.mark.parametrize(
    ("message", "fields", "path", "said"),
    [
        ("Greet", {"name": 5}, "name", "expected str, got int"),
        ("Greet", {"nmae": "x"}, "nmae", "Did you mean 'name'?"),
        ("Greet", ["x"], "", "expected object, got array"),
        ("Order", {"items": [{"name": "a", "count": 1.5}]}, "items[0].count", "expected int, got float"),
        ("Order", {}, "items", "missing field"),
        ("Order", {"items": [{"name": "a"}, {"name": "b", "count": 0}]}, "items[1].count", ">= 1"),
        ("Order", {"items": [{"name": "a", "colour": 1}]}, "items[0].colour", "unknown field"),
        ("Order", {"items": [], "labels": {"a": 1, "b": "2"}}, "labels.b", "expected int"),
        ("Order", {"items": [{"name": "a"}] * 9000 + [{}]}, "items[9000].name", "missing field"),
        ("Ship", {"to": {"zipCode": "1" * 10}}, "to.zipCode", "at most 9"),
        ("Ship", {"to": {"zipCode": "1"}, "from": 1}, "from", "unknown field"),
        ("Price", {"amount": {"zactor.value": "00"}}, "amount", "got object"),
        ("Login", {"password": 12345678}, "password", "a Secret is a text"),
    ],
)
def test_a_wrong_field_is_422_with_its_path(http, message, fields, path, said):
    response = http.post(f"/v1/shop/{message}", json=fields)

    assert response.headers["content-type"] == "application/problem+json"
    problem = response.json()
    assert (response.status_code, problem["status"], problem["error"], problem["path"]) == (422, 422, "Invalid", path)
    assert said.lower() in problem["detail"].lower()


@pytest.mark.parametrize(
    ("status", "error", "request_"),
    [
        (400, "BadRequest", {"content": b'{"name": 5, '}),
        (400, "BadRequest", {"content": b'{"name": "\xff"}'}),
        (400, "BadRequest", {"url": "/v1/shop/Ship", "content": b"{"}),
        (400, "BadRequest", {"url": "/v1/shop/Echo", "content": b'{"value":' + b"[" * 64 + b"]" * 64 + b"}"}),
        (400, "BadRequest", {"url": "/v1/shop/Nothing", "headers": {"idempotency-key": "a"}}),
        (403, "Forbidden", {"headers": {"host": "rebound.example"}}),
        (403, "Forbidden", {"headers": {"origin": "https://evil.example"}}),
        (403, "Forbidden", {"headers": {"origin": "null"}}),
        (403, "Forbidden", {"method": "GET", "url": "/ready", "headers": {"sec-fetch-site": "cross-site"}}),
        (404, "NotFound", {"url": "/v1/till/Hidden"}),
        (404, "NotFound", {"url": "/v1/shop/Subscribe"}),
        (404, "NotFound", {"url": "/v1/api/Endpoint"}),
        (404, "NotFound", {"url": "/v1/shop/%0d%0ax:%20y"}),
        (404, "NotFound", {"url": "/"}),
        (404, "NoSuchItem", {"url": "/v1/shop/Fail", "content": b'{"how": "missing"}'}),
        (405, "MethodNotAllowed", {"method": "GET"}),
        (405, "MethodNotAllowed", {"url": "/v1/shop/Reading"}),
        (409, "SoldOut", {"url": "/v1/shop/Fail", "content": b'{"how": "refuse"}'}),
        (413, "TooLarge", {"content": b" " * ((8 << 20) + 1)}),
        (413, "TooLarge", {"content": b'{"name":"%b"}' % (b"x" * ((8 << 20) - 12))}),
        (413, "TooLarge", {"url": "/v1/shop/Echo", "content": b'{"value":[%b0]}' % (b"[]," * 250_000)}),
        (415, "UnsupportedMediaType", {"content": b"{}", "headers": {"content-type": "text/plain"}}),
        (422, "Invalid", {"method": "GET", "url": "/v1/shop/Reading?kye=a"}),
    ],
)
def test_an_error_has_its_status_and_its_name(http, status, error, request_):
    usual = {"method": "POST", "url": "/v1/shop/Greet", "headers": {"content-type": "application/json"}}

    response = http.request(**usual | request_)

    assert (response.status_code, response.json()["error"]) == (status, error)


def test_failing_handlers_show_no_secret_and_end_no_node(topology, http):
    pid = topology.pid("shop")

    responses = [http.post("/v1/shop/Fail", json={"how": "raise"}) for _ in range(12)]
    for _ in range(12):
        http.post("/v1/shop/Fail", json={"how": "raise"}, headers={"prefer": "respond-async"})

    assert {(each.status_code, each.json()["error"]) for each in responses} == {(500, "ActorFailed")}
    assert "hunter2" not in responses[0].text
    assert http.post("/v1/shop/Greet").status_code == 200
    assert topology.pid("shop") == pid


def test_the_id_of_an_answer_leads_to_its_trace_and_its_traceparent(topology, http):
    parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
    for other in (parent[:-1] + "0", parent + "x", "00-" + "0" * 32 + parent[35:], "nonsense"):
        assert http.post("/v1/shop/Greet", headers={"traceparent": other}).status_code == 200

    message_id = http.post("/v1/shop/Greet", headers={"traceparent": parent}).headers["zactor-message-id"]

    assert [(each["message_id"], each["traceparent"]) for each in topology.events("request_traced")] == [
        (message_id, parent)
    ]
    assert "Greet" in eventually(lambda: topology.place.run(f"zactor trace {message_id}").out)


@pytest.mark.parametrize("path", ["desk/Which", "safe/Which", "desk/Which?slow=path"])
def test_a_handler_has_the_trace_context_of_its_request_and_of_no_earlier_one(http, path):
    headers = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-00", "tracestate": "a=1"}
    context = "1" * 32 + "2" * 16 + "00" + b"a=1".hex()

    found = [http.post(f"/v1/{path}", headers=each).json() for each in (headers, {}, headers)]

    assert found == [context, "", context]


def test_each_request_is_counted_once_by_its_route_and_its_status(topology, http):
    for path in ("Accept", "Accept?slow=path"):
        for refuses in (False, False, True, "wrong"):
            http.post(f"/v1/desk/{path}", json={"refuses": refuses})
    http.get("/v1/desk/Accept")
    http.post("/v1/desk/Nonsense")

    with Client(topology.place.folder / "served.yaml") as client:
        counted = client.inspect("api", PATIENCE_S)["actors"][0]["measures"]["requests"]

    assert counted["desk/Accept"] == {"204": 4, "409": 2, "422": 2, "405": 1}
    assert "desk/Nonsense" not in counted


def test_a_stream_is_events_in_which_text_stays_text(http):
    text = 'a\n\nevent: end\r\ndata: "\u2028'

    response = http.post("/v1/shop/Count", json={"count": 2, "text": text})

    assert list(events_of(response.text.split("\n"))) == [("message", text)] * 2 + [("end", {"items": 2})]
    assert response.headers["content-type"] == "text/event-stream; charset=utf-8"
    assert response.headers["x-accel-buffering"] == "no"
    assert list(events_of(http.post("/v1/shop/Count", json={"count": 0}).iter_lines())) == [("end", {"items": 0})]
    assert [data for _, data in events_of(http.post("/v1/shop/Addresses").iter_lines())][:2] == [
        {"zipCode": "<1"},
        {"zipCode": "<2"},
    ]


def test_a_stream_that_fails_has_a_status_before_its_first_item_and_an_event_after_it(http):
    assert http.post("/v1/shop/Count", json={"count": 0, "fails": True}).status_code == 409

    events = list(events_of(http.post("/v1/shop/Count", json={"count": 2, "fails": True}).iter_lines()))

    assert [name for name, _ in events] == ["message", "message", "error"]
    assert (events[-1][1]["error"], events[-1][1]["detail"]) == ("SoldOut", "no more")


@pytest.mark.extra
def test_a_stream_sends_its_head_and_a_comment_before_a_late_first_item(http):
    with http.stream("POST", "/v1/shop/Count", json={"delay": 600}) as response:
        assert (response.status_code, next(response.iter_lines())) == (200, ":")
    until_stats(http, open=0)


@pytest.mark.parametrize(("message", "body"), [("Wait", b'{"seconds": 50}'), ("Count", b'{"count": 9, "pause": 50}')])
def test_a_caller_that_leaves_cancels_the_handler(http, message, body):
    with raw(http.base_url, post(f"/v1/shop/{message}", body)):
        until_stats(http, open=1)

    eventually(lambda: http.post("/v1/shop/Stats").json()["open"] == 0, 40)


@pytest.mark.extra
def test_a_caller_that_does_not_read_slows_its_stream_and_nobody_else(http):
    before = http.post("/v1/shop/Stats").json()["yielded"]
    with raw(http.base_url, post("/v1/shop/Count", b'{"count": 100000, "text": "%b"}' % (b"x" * 50_000))):
        until_stats(http, open=1)
        counts = [http.post("/v1/shop/Stats").json()["yielded"] - before for _ in range(100)]

    assert counts[-1] < 600  # 30 MB: the window, and the buffers of two sockets
    until_stats(http, open=0)


def test_a_subscriber_gets_the_published_messages_of_its_keys(http):
    with http.stream("GET", "/v1/shop/Reading", params={"key": "room.*"}) as response:
        for key in ("garden", "room.hall"):
            http.post("/v1/shop/Measure", json={"key": key, "times": 2})

        events = list(itertools.islice(events_of(response.iter_lines()), 2))

    assert events == [("message", {"key": "room.hall", "celsius": each}) for each in (0, 1)]


@pytest.mark.platform
def test_a_durable_node_answers_a_repeated_key_as_the_first_time(http):
    def add(amount, **headers):
        return http.post("/v1/till/Add", json={"amount": amount}, headers=headers)

    first = add(5, **{"idempotency-key": "one"}).json()

    assert add(5, **{"idempotency-key": '"one"'}).json() == first
    assert add(6, **{"idempotency-key": "one"}).status_code == 422
    assert add(5, **{"idempotency-key": "k" * 256}).status_code == 400
    assert add(1, prefer="respond-async").status_code == 202
    assert add(0).json() == first + 1
    assert http.post("/v1/shop/Greet", headers={"idempotency-key": "harmless"}).status_code == 200


def test_a_page_of_an_allowed_origin_may_call(http):
    page = {"origin": "https://app.example"}
    asking = {"access-control-request-method": "POST", "access-control-request-headers": "content-type"}

    assert (
        http.options("/v1/shop/Greet", headers=page | asking).headers["access-control-allow-headers"] == "content-type"
    )
    assert http.options("/v1/shop/Greet", headers=asking | {"origin": "https://evil.example"}).status_code == 403
    for path in ("/v1/shop/Greet", "/v1/shop/Order"):
        assert http.post(path, headers=page).headers["access-control-allow-origin"] == page["origin"]


def test_the_description_has_docstrings_defaults_and_constraints_of_all_that_is_served(http):
    document = http.get("/openapi.json").json()

    greet, schemas = document["paths"]["/v1/shop/Greet"]["post"], document["components"]["schemas"]
    assert (greet["summary"], greet["description"]) == ("Say hello.", "The name may be any text.")
    assert schemas["Item"]["properties"]["count"] == {"type": "integer", "minimum": 1, "maximum": 99, "default": 1}
    assert [path for path in document["paths"] if "till" in path or "Subscribe" in path] == ["/v1/till/Add"]
    assert list(document["paths"]["/v1/shop/Reading"]) == ["get"]
    assert http.get("/ready").status_code == 200


def test_large_bodies_come_in_pieces_and_after_100_continue(http):
    content = base64.b64encode(random.Random(1).randbytes(5 << 20))
    pieces = (b'{"content": "', content, b'"}')

    assert http.post("/v1/shop/Store", content=iter(pieces), headers={"content-type": "application/json"}).content == (
        b'"%b"' % content
    )
    head, _, body = post("/v1/shop/Greet", b"{}", b"expect: 100-continue\r\n").rpartition(b"\n")
    with raw(http.base_url, head + b"\n") as connection:
        assert connection.recv(100).startswith(b"HTTP/1.1 100")
        connection.sendall(body)
        assert connection.recv(1000).endswith(b'"Hello, world!"')


def test_pipelined_requests_and_http_1_0_are_answered(http):
    requests = b"".join(post("/v1/shop/Greet", b'{"name": "%d"}' % number) for number in range(3))
    with raw(http.base_url, requests + post("/v1/shop/Count", b"{}").replace(b"/1.1", b"/1.0")) as connection:
        text = connection.makefile("rb").read()

    assert [text.index(b'"Hello, %d!"' % number) for number in range(3)] == sorted(
        text.index(b'"Hello, %d!"' % number) for number in range(3)
    )
    assert text.endswith(b'\r\n\r\ndata: "x"\n\ndata: "x"\n\ndata: "x"\n\nevent: end\ndata: {"items":3}\n\n')


def test_damaged_requests_get_an_error_of_their_caller_and_the_gateway_goes_on(topology, http, thorough):
    rng = random.Random(50)
    order = json.dumps({"items": [{"name": "a", "count": 2}], "labels": {"a": 1}}).encode()
    whole = [post("/v1/shop/Order", order, b"prefer: x\r\n"), post("/v1/shop/Ship", b'{"to": {"zipCode": "1"}}')]
    for _ in range(3000 if thorough else 150):
        request = bytearray(rng.choice(whole))
        for _ in range(rng.randint(1, 3)):
            place = rng.randrange(len(request))
            request[place : place + rng.randint(0, 1)] = rng.choice([rng.randbytes(1), b"\r\n", b"%", b"9" * 30, b"["])
        with raw(
            http.base_url, bytes(request) + b"\r\nGET /ready HTTP/1.0\r\n\r\n"[: rng.choice((0, 99))]
        ) as connection:
            connection.shutdown(1)
            try:
                answer = connection.makefile("rb").read()
            except ConnectionResetError:
                continue

        assert not answer.startswith(b"HTTP/1.1 5"), (request, answer)
    assert http.post("/v1/shop/Greet").status_code == 200
    assert not [each for each in topology.events("request_refused") if "traceback" in each]


def test_a_parameter_that_would_be_ignored_is_refused(http):
    for refused in (http.post("/v1/shop/Greet?name=Ada"), http.post("/v1/shop/Greet?_=1&name")):
        assert (refused.status_code, refused.json()["path"]) == (422, "name")
        assert "its body" in refused.json()["detail"]
    assert http.get("/v1/shop/Reading?key=a&key=b").status_code == 422
    assert http.post("/v1/shop/Greet?Names=Ada").status_code == 422
    assert http.post("/v1/shop/Greet?").status_code == http.post("/v1/shop/Greet?_=17").status_code == 200


@pytest.mark.parametrize(
    ("lines", "status"),
    [
        (b"content-type: text/plain\r\n", 400),
        (b"content-type: application/json\r\n", 200),
        (b"content-encoding: gzip\r\ncontent-encoding: identity\r\n", 415),
        (b"prefer: wait=1\t,\trespond-async\t\r\n", 202),
        (b"prefer: respond-async\r\nprefer: wait=1\r\n", 202),
        (b'prefer: note="a, respond-async, b"\r\n', 200),
        (b"expect: something\r\n", 200),
    ],
)
def test_headers_are_read_as_rfc_9110_writes_them(http, lines, status):
    with raw(http.base_url, post("/v1/shop/Greet", b"{}", lines)) as connection:
        assert connection.recv(12) == b"HTTP/1.1 %d" % status


def test_a_type_may_have_a_tab_and_a_subscription_answers_head(http):
    assert http.post("/v1/shop/Greet", content="{}", headers={"content-type": "application/json\t;a=b"}).is_success
    assert http.head("/v1/shop/Reading").headers["content-type"].startswith("text/event-stream")
    assert http.get("/ready").is_success


GREETING = post("/v1/shop/Greet", b'{"name":"a"}')
CHUNKED = (
    GREETING.partition(b"content-length")[0]
    + b'transfer-encoding: chunked\r\n\r\n5\r\n{"nam\r\n7\r\ne":"a"}\r\n0\r\n\r\n'
)


def read_until(connection, text, count=1):
    received = b""
    while received.count(text) < count:
        received += (piece := connection.recv(1 << 16))
        assert piece, received
    return received


@pytest.mark.parametrize("request_", [GREETING, CHUNKED], ids=["sized", "chunked"])
def test_a_small_request_is_answered_wherever_it_is_cut(http, request_):
    with raw(http.base_url) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for cut in range(len(request_) - 30, len(request_)):
            connection.sendall(request_[:cut])
            time.sleep(0.25 if cut == len(request_) - 6 else 0.001)  # once so slowly that it takes the long way
            connection.sendall(request_[cut:])
            assert read_until(connection, b'"Hello, a!"').startswith(b"HTTP/1.1 200")


def test_pipelined_requests_are_answered_in_order_also_after_a_failure(http):
    requests = post("/v1/shop/Fail", b'{"how":"refuse"}') + GREETING + post("/v1/shop/Nothing", b"") + GREETING
    with raw(http.base_url, requests) as connection:
        assert re.findall(rb"HTTP/1.1 (\d+)", read_until(connection, b"Hello, a!", 2)) == [
            b"409",
            b"200",
            b"204",
            b"200",
        ]


@pytest.mark.parametrize(("message", "first"), [(b"Greet", b"100 Continue"), (b"Unknown", b"404 Not Found")])
def test_a_caller_that_holds_its_body_back_hears_at_once(http, message, first):
    head = post(f"/v1/shop/{message.decode()}", b"{}", b"expect: 100-continue\r\n")[:-2]
    with raw(http.base_url, head) as connection:
        assert read_until(connection, b"\r\n\r\n").startswith(b"HTTP/1.1 " + first)


@pytest.mark.parametrize(
    ("request_", "said"),
    [
        (post("/v1/shop/Greet", b"{}", b"x: %b\r\n" % (b"y" * 32_000)), b"Hello"),
        (
            post("/v1/shop/Greet", b"{}", b"x: %b\r\n" % (b"y" * 32_768)),
            b"the request line and the headers may have at most 32768 bytes",
        ),
        (post("/v1/shop/Greet", b"{}", b"authorization: Bearer zactor_x\r\r\n"), b"the Windows line ending"),
        (post("/v1/shop/Greet", b'{"name": "\\ud83d"}'), b"half a surrogate pair"),
        (post("/v1/shop/Greet", b'{"name": "\xe9"}'), b"Windows-1252"),
    ],
    ids=["long head", "longer head", "token", "half a pair", "ANSI"],
)
def test_a_request_just_past_a_limit_or_from_windows_is_told_the_cause(http, request_, said):
    with raw(http.base_url, request_) as connection:
        assert said in connection.recv(1 << 16)


@pytest.mark.parametrize("path", ["/v1/shop/Wait", "/v1/shop/Wait?x"], ids=["shortcut", "task"])
def test_a_request_keeps_its_answer_although_the_next_one_is_no_http(http, path):
    with raw(http.base_url, post(path, b'{"seconds": 0.01}') + b"GET / HTTP/1.1\r\nhost : a\r\n\r\n") as connection:
        answers = b"".join(iter(lambda: connection.recv(4096), b""))

    assert [each[:3] for each in answers.split(b"HTTP/1.1 ")[1:]] == [b"204", b"400"]
