"""The ZeroMQ gateway and a client in Node.js. Without Node.js, the bytes that it once sent are sent again.

`ZACTOR_TEST_NODE` names a folder with the npm packages `zeromq` and `@msgpack/msgpack`. The fixture has the bytes of
zeromq.js 6.8.0 (libzmq 4.3.5); `--rewrite` captures them again.
"""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgpack
import pytest

from tests.live.running import PATIENCE_S
from tests.nodes.gateway.test_zeromq import FILE, Api, running
from tests.nodes.gateway.test_zeromq import runtime as runtime

HERE = Path(__file__).parent
CAPTURE = HERE / "zeromq_client.hex"
TOPOLOGY = f"""\
name: NAME
nodes:
  greeter: {{kind: hello.greeter}}
  shop: {{kind: '{FILE}:Shop'}}
  till: {{kind: '{FILE}:Till'}}
  counter: {{kind: '{HERE}/zeromq_counter.py:Counter'}}
  api:
    kind: gateway.zeromq
    links: {{nodes: [greeter, shop, till, counter]}}
    settings: {{listen: "tcp://127.0.0.1:*", expose: [greeter.Greet, shop.Echo, till.Add, counter.Count]}}
processes:
  back: {{nodes: [greeter, shop, till, counter]}}
"""

pytestmark = [pytest.mark.live, pytest.mark.costly]
needs_node = pytest.mark.skipif(
    "ZACTOR_TEST_NODE" not in os.environ,
    reason="needs Node.js: npm install --prefix DIR zeromq @msgpack/msgpack, and set ZACTOR_TEST_NODE=DIR",
)


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with running(tmp_path_factory.mktemp("node"), TOPOLOGY.replace("NAME", "node")) as api:
        yield api


def check(replies: list[list[dict[str, Any]]], *, has_stream: bool) -> None:
    [greeting], [echo], [wrong], [first], [again], *stream = replies
    assert (greeting["answer"], list(echo["answer"])) == ("Hello, wörld!", [0, 255])
    assert (wrong["status"], first["answer"], again["answer"]) == (422, 2**40, 2**40)
    assert len(stream) == has_stream
    for *items, end in stream:
        assert ([each["item"] for each in items], end["end"]) == (list(range(600)), 600)


def node(*arguments: object) -> subprocess.Popen[bytes]:
    return subprocess.Popen(["node", HERE / "zeromq_client.mjs", *map(str, arguments)], stdout=subprocess.PIPE)


@needs_node
@pytest.mark.extra
def test_a_dealer_in_node_asks_and_reads_a_stream(api: Api, request: pytest.FixtureRequest) -> None:
    sent = b""
    with socket.create_server(("127.0.0.1", 0)) as server, api.raw() as gateway:
        server.settimeout(PATIENCE_S)
        with node(f"tcp://127.0.0.1:{server.getsockname()[1]}", "dealer") as client, server.accept()[0] as near:
            while (ready := select.select([near, gateway], [], [], PATIENCE_S)[0]) and (got := ready[0].recv(65536)):
                (gateway if ready[0] is near else near).sendall(got)
                sent += got if ready[0] is near else b""
            check(json.loads(client.communicate()[0]), has_stream=True)
    if request.config.getoption("--rewrite"):
        CAPTURE.write_text(sent.hex("\n", -48) + "\n")


@needs_node
@pytest.mark.extra
def test_a_req_socket_in_node_asks_without_a_key_and_with_curve(tmp_path: Path) -> None:
    with running(tmp_path, TOPOLOGY.replace("NAME", "curve")) as api:
        check(json.loads(node(api.address, "req").communicate()[0]), has_stream=False)
        api.command("key", "new", "app", "--may", "ask")
        replies = json.loads(node(api.address, "req", tmp_path / "app.key").communicate()[0])

    assert replies[0][0]["answer"] == "Hello, wörld!"
    assert replies[3][0]["answer"] == replies[4][0]["answer"] == 2**41  # an idempotency key belongs to its caller


@pytest.mark.platform
def test_the_captured_bytes_of_that_dealer_get_the_same_replies(api: Api) -> None:
    replies: list[list[dict[str, Any]]] = [[] for _ in range(6)]
    sent = bytes.fromhex(CAPTURE.read_text())
    with api.raw() as connection, connection.makefile("rb") as reader:

        def frame() -> bytes:
            is_long = reader.read(1)[0] & 2
            return reader.read(int.from_bytes(reader.read(8 if is_long else 1)))

        connection.sendall(sent[:64])  # a client waits for the greeting and the READY of its server
        assert (len(reader.read(64)), frame()[:6]) == (64, b"\x05READY")
        connection.sendall(sent[64:])
        while not all(each and "item" not in each[-1] for each in replies):
            replies[int(frame())].append(msgpack.unpackb(frame()))
    check(replies, has_stream=True)
