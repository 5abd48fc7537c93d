"""The ZeroMQ gateway as its clients see it: with pyzmq and msgpack alone."""

from __future__ import annotations

import contextlib
import json
import random
import re
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgpack
import pytest
import zmq

from nodes.gateway.actor import Endpoint
from nodes.gateway.errors import GatewayError
from nodes.gateway.zeromq import protocol
from tests.docs.pages import page_of
from tests.live.running import PATIENCE_S, Launched, eventually, private_runtime, resident_bytes, tried, zactor
from zactor import Client
from zactor.live.net import zmtp
from zactor.live.net.openfiles import raise_limit
from zactor.servers.router import CONNECTIONS_MAX

ROOT = Path(__file__).parents[3]
FILE = Path(__file__).with_name("zeromq_nodes.py")
TOPOLOGY = f"""\
name: zeromq
nodes:
  greeter: {{kind: hello.greeter}}
  shop: {{kind: '{FILE}:Shop'}}
  till: {{kind: '{FILE}:Till'}}
  api:
    kind: gateway.zeromq
    links: {{nodes: [greeter, shop, till]}}
    settings:
      listen: "tcp://127.0.0.1:*"
      expose: [greeter.Greet, shop.Echo, shop.Tomorrow, shop.Blob, shop.Fail, shop.Hang, shop.Hanging, "till.*",
        shop.Days, shop.Flood, shop.Flooded]
processes:
  back: {{nodes: [greeter, shop, till]}}
"""
GREET = ["greeter", "Greet", {"name": "world"}]


class Api:
    """A running gateway, and sockets to it."""

    def __init__(self, launched: Launched) -> None:
        self.launched, self.context = launched.ready(), zmq.Context()
        with Client(launched.file) as client:
            self.address = client.ask("api", Endpoint())
        self._sockets: list[Any] = []
        self.key: Path | None = None

    def connect(self, kind: int = zmq.DEALER, key: Path | None = None, **options: Any) -> Any:
        made = self.context.socket(kind)
        self._sockets.append(made)
        if (key := key or self.key) is not None:
            keys = json.loads(key.read_text())
            options |= {f"curve_{name}key": keys[name].encode() for name in ("secret", "public", "server")}
        for name, value in ({"rcvtimeo": int(PATIENCE_S * 1000), "linger": 0} | options).items():
            setattr(made, name, value)
        made.connect(self.address)
        return made

    def raw(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", int(self.address.rpartition(":")[2])), PATIENCE_S)

    def ask(self, request: Any, by: Any = None) -> Any:
        """Send a request, or bytes, and return the next reply."""
        made = by or self.connect(zmq.REQ)
        made.send(request if isinstance(request, bytes) else msgpack.packb(request))
        return msgpack.unpackb(made.recv())

    def command(self, *arguments: str) -> None:
        zactor(*arguments, "-t", str(self.launched.file), folder=self.launched.folder)


@contextlib.contextmanager
def running(folder: Path, topology: str) -> Iterator[Api]:
    with Launched(folder, topology) as launched:
        api = Api(launched)
        try:
            yield api
        finally:
            api.context.destroy(0)


@pytest.fixture(scope="module", autouse=True)
def runtime() -> Iterator[Path]:
    with private_runtime() as folder:
        yield folder


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with running(tmp_path_factory.mktemp("zeromq"), TOPOLOGY) as api:
        yield api


# --- the parser
def test_any_bytes_are_a_request_or_a_named_error() -> None:
    rng = random.Random(1)
    good = [msgpack.packb(each) for each in (GREET, [*GREET, {"idempotency_key": "k"}], "cancel", ["a", "b"])]
    outcomes = set()
    for _ in range(5000):
        body = bytearray(rng.choice(good))
        for _ in range(rng.randint(0, 3)):
            place = rng.randrange(len(body) + 1)
            body[place : place + rng.randint(0, 2)] = rng.randbytes(rng.randint(0, 3))
        try:
            request = protocol.parse(bytes(body))
        except GatewayError as error:
            outcomes.add(msgpack.unpackb(protocol.error(error, 0))["error"])
        else:
            assert request is None or tuple(map(type, request[:3])) == (str, str, dict)
            outcomes.add(type(request).__name__)
    assert outcomes == {"BadRequest", "NoneType", "ZeroMQRequest"}


@pytest.mark.live
@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ("listen: 'ipc://api'", "expected a TCP address"),
        ("listen: 'tcp://*:5555', keys: false", "so callers need keys"),
    ],
)
def test_check_refuses_an_address_that_is_wrong_or_not_safe(tmp_path: Path, settings: str, text: str) -> None:
    api = f"{{kind: gateway.zeromq, links: {{nodes: g}}, settings: {{expose: g.Greet, {settings}}}}}"
    (tmp_path / "t.yaml").write_text(f"name: t\nnodes:\n  g: {{kind: hello.greeter}}\n  api: {api}\n")

    assert text in tried("check", "t.yaml", folder=tmp_path).stderr


# --- requests
@pytest.mark.live
class TestRequests:
    def test_the_five_lines_of_the_page_get_an_answer(self, api: Api, capsys: pytest.CaptureFixture[str]) -> None:
        code = re.findall(r"```py\n(.*?)```", page_of("zeromq").read_text(), re.DOTALL)[0]
        names: dict[str, Any] = {}

        exec(code.replace("tcp://127.0.0.1:5555", api.address), names)
        names["socket"].context.destroy(0)

        assert (len([*filter(None, code.splitlines())]), capsys.readouterr().out) == (5, "Hello, world!\n")

    def test_values_go_by_the_names_of_fields(self, api: Api) -> None:
        assert api.ask(["shop", "Tomorrow", {"day": "2026-01-31"}])["answer"] == {"day": "2026-02-01"}
        for content in (b"\xff\x00", b"\xff" * 3_000_000):
            assert api.ask(["shop", "Echo", {"content": content}])["answer"] == content

    def test_a_dealer_has_many_requests_in_flight(self, api: Api) -> None:
        dealer = api.connect()
        dealer.send_multipart([b"first", msgpack.packb(["shop", "Hang"])])
        for number in range(2000):
            dealer.send_multipart([b"%d" % number, b"", msgpack.packb(["greeter", "Greet", {"name": str(number)}])])

        replies = [dealer.recv_multipart() for _ in range(2000)]

        answers = {(number, empty): msgpack.unpackb(body)["answer"] for number, empty, body in replies}
        assert answers == {(b"%d" % number, b""): f"Hello, {number}!" for number in range(2000)}
        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 1)
        dealer.send_multipart([b"first", msgpack.packb("cancel")])
        envelope, body = dealer.recv_multipart()
        assert (envelope, msgpack.unpackb(body)["error"]) == (b"first", "Cancelled")
        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 0)

    @pytest.mark.parametrize("options", [{}, {"identity": b"mine"}], ids=["unnamed", "named"])
    def test_a_client_that_leaves_cancels_its_requests(self, api: Api, options: dict[str, Any]) -> None:
        dealer = api.connect(**options)
        dealer.send(msgpack.packb(["shop", "Hang"]))
        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 1)

        dealer.close()

        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 0)
        assert api.ask(GREET, api.connect(**options))["answer"] == "Hello, world!"

    @pytest.mark.parametrize(
        ("request_", "name", "path"),
        [
            (["greeter", "Greet", {"name": 5}], "Invalid", ["name"]),
            (["greeter", "Greet", {}], "Invalid", ["name"]),
            (["greeter", "Greet", {"name": "", "nmae": ""}], "Invalid", ["nmae"]),
            (["shop", "Tomorrow", {"day": "soon"}], "Invalid", ["day"]),
            (["shop", "Hidden"], "NotFound", None),
            (["api", "Endpoint"], "NotFound", None),
            (["shop", "Fail", {"refuses": True}], "SoldOut", None),
            (["shop", "Fail"], "ActorFailed", None),
            ([*GREET, {"idempotency": "k"}], "BadRequest", None),
            (["shop", "Fail", {}, {"idempotency_key": "k"}], "BadRequest", None),
            ({"node": "greeter"}, "BadRequest", None),
            (b'["greeter", "Greet"]', "BadRequest", None),
            (b"\x93\xa1a\xa1b" + b"\x91" * 100 + b"\x00", "BadRequest", None),
            (b"\xdd\xff\xff\xff\xff", "BadRequest", None),
            (bytes(9 << 20), "TooLarge", None),
        ],
        ids=lambda value: str(value)[:40],
    )
    def test_a_bad_request_gets_a_named_error(self, api: Api, request_: Any, name: str, path: Any) -> None:
        reply = api.ask(request_)

        assert (reply["error"], reply.get("path")) == (name, path)
        assert not re.search("hunter2|Traceback", reply["text"])

    def test_a_req_socket_that_sends_three_frames_is_told_the_form(self, api: Api) -> None:
        req = api.connect(zmq.REQ)
        req.send_multipart([b"greeter", b"Greet", msgpack.packb({"name": "world"})])

        assert "a request is one frame of msgpack" in msgpack.unpackb(req.recv())["text"]

    def test_a_dealer_gets_the_items_of_a_stream_and_one_end(self, api: Api) -> None:
        dealer, items = api.connect(), [{"item": {"day": "2026-01-01"}}, {"item": {"day": "2026-01-02"}}]
        for refuses, last in ((False, ("end", 2)), (True, ("error", "SoldOut"))):
            first = api.ask(["shop", "Days", {"count": 2, "refuses": refuses}], dealer)

            assert [first, msgpack.unpackb(dealer.recv())] == items
            assert last in msgpack.unpackb(dealer.recv()).items()
        assert "use a DEALER" in api.ask(["shop", "Days", {"count": 2}])["text"]

    @pytest.mark.extra
    def test_a_dealer_that_does_not_read_slows_its_stream(self, api: Api) -> None:
        dealer, counts = api.connect(rcvhwm=1), [0]
        dealer.send(msgpack.packb(["shop", "Flood"]))

        def stands() -> bool:
            counts.append(api.ask(["shop", "Flooded"])["answer"])
            return counts[-1] > 20 and counts[-10:] == counts[-1:] * 10

        eventually(stands)
        assert counts[-1] < 500  # 25 MB, of which the buffers of TCP take most
        assert all("item" in msgpack.unpackb(dealer.recv()) for _ in range(600))
        dealer.close()
        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 0)

    def test_clients_with_one_identity_are_both_served(self, api: Api) -> None:
        for client in [api.connect(routing_id=b"same") for _ in range(2)] * 2:
            assert api.ask(GREET, client)["answer"]

    def test_heartbeats_keep_a_connection_and_its_request(self, api: Api) -> None:
        client = api.connect(zmq.REQ, heartbeat_ivl=10, heartbeat_timeout=5000, req_correlate=1, req_relaxed=1)
        client.send(msgpack.packb(["shop", "Hang"]))
        assert not client.poll(100)
        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 1)

        assert api.ask(GREET, client)["answer"]
        client.close()
        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 0)

    @pytest.mark.platform
    def test_an_idempotency_key_gives_the_same_answer(self, api: Api) -> None:
        first, again, other = (api.ask(["till", "Add", {"by": by}, {"idempotency_key": "k"}]) for by in (5, 5, 6))

        assert (first["answer"], again["answer"], other["error"]) == (5, 5, "IdempotencyKeyReused")


# --- clients that take too much
@pytest.mark.live
@pytest.mark.extra
class TestLimits:
    """With keys the server is another one: libzmq."""

    @pytest.fixture(scope="class", params=["plain", "keys"])
    @classmethod
    def api(cls, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
        folder = tmp_path_factory.mktemp("limits")
        with running(folder, TOPOLOGY.replace("zeromq\n", f"{request.param}\n", 1)) as api:
            if request.param == "keys":
                api.command("key", "new", "app", "-o", str(folder / "app.key"))
                api.key = folder / "app.key"
            yield api

    def grown(self, api: Api) -> Iterator[int]:
        before = resident_bytes(api.launched.pid("api"))
        while True:
            yield (resident_bytes(api.launched.pid("api")) - before) >> 20

    def test_an_endless_message_ends_its_connection(self, api: Api) -> None:
        grown, frame = self.grown(api), zmtp.header(1 << 20, zmtp.MORE) + bytes(1 << 20)
        with api.raw() as raw:
            raw.sendall(zmtp.opening(zmtp.DEALER))
            with pytest.raises(ConnectionError):  # noqa: PT012
                while next(grown) < 400:
                    raw.sendall(frame)
        assert api.ask(GREET)["answer"]

    def test_a_client_that_reads_late_gets_all_replies_and_holds_up_no_small_request(self, api: Api) -> None:
        dealer, grown = api.connect(rcvhwm=1), self.grown(api)
        next(grown)
        for _ in range(300):
            dealer.send(msgpack.packb(["shop", "Blob", {"size": 1 << 20}]))
        for _ in range(50):
            assert api.ask(GREET)["answer"]

        assert next(grown) < 200
        assert {len(msgpack.unpackb(dealer.recv())["answer"]) for _ in range(300)} == {1 << 20}

    def test_requests_behind_32_mib_of_unread_replies_wait_or_are_refused(self, api: Api) -> None:
        dealer, other = api.connect(rcvhwm=1, rcvbuf=1 << 16), api.connect()
        blob = ["shop", "Blob", {"size": 1 << 20}]

        def handled() -> int:
            return api.ask(["till", "Add", {"by": 0}], other)["answer"]

        for number in range(60):
            dealer.send(msgpack.packb(blob))
            dealer.send(msgpack.packb(["till", "Add", {"by": 1}]))
            if number < 31:
                eventually(lambda number=number: handled() > number)
            api.ask(blob, other)  # its reply comes to the gateway after those for the dealer

        taken = handled()
        errors = [reply["error"] for _ in range(120) if "error" in (reply := msgpack.unpackb(dealer.recv()))]

        assert 31 <= taken < 48  # the buffers of TCP have some replies, too
        assert set(errors) == ({"Overloaded"} if api.key else set())
        assert handled() == (taken if api.key else 60)

    def test_10_000_idle_connections_do_not_keep_others_out(self, api: Api) -> None:
        assert raise_limit() > 10_500, "this test needs more open files"
        grown, old = self.grown(api), api.connect()
        next(grown)
        assert api.ask(GREET, old)["answer"]
        with contextlib.ExitStack() as stack:
            for number in range(10_000):
                stack.enter_context(api.raw()).sendall(
                    zmtp.opening(zmtp.DEALER)[: 10 if number % 2 or api.key else None]
                )
            assert api.ask(GREET)["answer"] == api.ask(GREET, old)["answer"]
            assert next(grown) < 300
            assert len(list(Path(f"/proc/{api.launched.pid('api')}/fd").iterdir())) < 2 * CONNECTIONS_MAX


@pytest.mark.live
@pytest.mark.extra
def test_keys_admit_limit_and_revoke(tmp_path: Path) -> None:
    with running(tmp_path, TOPOLOGY.replace("zeromq\n", "keyed\n", 1)) as api:
        plain = api.connect()
        plain.send(msgpack.packb(["shop", "Hang"]))
        eventually(lambda: api.ask(["shop", "Hanging"])["answer"] == 1)

        api.command("key", "new", "app", "--may", "ask", "--node", "shop")

        assert msgpack.unpackb(plain.recv())["error"] == "Unauthorized"
        keyed = api.connect(key=tmp_path / "app.key")
        assert api.ask(GREET, keyed)["error"] == "Forbidden"
        keyed.send(msgpack.packb(["shop", "Hang"]))
        streaming = api.connect(key=tmp_path / "app.key", rcvhwm=1)
        eventually(lambda: api.ask(["shop", "Hanging"], keyed)["answer"] == 1)
        public, secret = zmq.curve_keypair()
        server = json.loads((tmp_path / "app.key").read_text())["server"].encode()
        stranger = api.connect(curve_serverkey=server, curve_publickey=public, curve_secretkey=secret)
        for refused in (stranger, api.connect()):
            with contextlib.suppress(zmq.Again):  # it has given up already
                refused.send(msgpack.packb(["shop", "Hanging"]), zmq.NOBLOCK)
            assert not refused.poll(300)

        assert "item" in api.ask(["shop", "Flood"], streaming)

        api.command("key", "revoke", "app")

        while "item" in (last := msgpack.unpackb(streaming.recv())):
            pass
        assert last["error"] == "Unauthorized"
        assert msgpack.unpackb(keyed.recv())["error"] == "Unauthorized"
        assert api.ask(["shop", "Hanging"], keyed)["error"] == "Unauthorized"
