"""Without keys, a port on loopback serves only its own user and root."""

import json
import os
import socket
import struct

import pytest
import zmq

from tests.live.running import PATIENCE_S, Launched, eventually, private_runtime, zactor
from tests.support.ports import free_port
from zactor.live.net import zmtp
from zactor.system import own_users
from zactor.system.owners import names_owners, owner_of_peer

NOBODY = 65534

pytestmark = pytest.mark.skipif(not names_owners(), reason="this system does not tell the user of a connection")
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a socket of another user")

TOPOLOGY = """\
name: own
nodes:
  greeter: {kind: hello.greeter}
  http:
    kind: gateway.http
    links: {nodes: greeter}
    settings: {listen: "127.0.0.1:%(http)d", expose: [greeter.Greet]%(tokens)s}
  asgi: {kind: gateway.asgi, settings: {listen: "127.0.0.1:%(asgi)d", app: "./web.py:app"%(tokens)s}}
  zeromq:
    kind: gateway.zeromq
    links: {nodes: greeter}
    settings: {listen: "127.0.0.1:%(zeromq)d", expose: [greeter.Greet]%(keys)s}
  pool: {kind: balancer.broker, settings: {listen: "tcp://127.0.0.1:%(pool)d"%(keys)s}}
  door: {kind: pubsub.door, settings: {sub: "tcp://127.0.0.1:%(door)d", message: "nodes.hello:Greet"%(all)s}}
  chunks: {kind: files.server, replicas: 2}
  metadata: {kind: files.metadata, links: {servers: chunks}}
  s3: {kind: files.s3, links: {files: metadata}, settings: {listen: "127.0.0.1:%(s3)d"%(all)s}}
"""

APP = """\
async def app(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body"})
"""


def connected(user: int, address, family=socket.AF_INET) -> socket.socket:
    own = os.geteuid()
    os.seteuid(user)
    try:
        made = socket.socket(family)
    finally:
        os.seteuid(own)
    made.settimeout(PATIENCE_S)
    made.connect(address)
    return made


def received(connection: socket.socket, until: bytes) -> bytes:
    content = b""
    with connection:
        try:
            while until not in content and (part := connection.recv(1 << 16)):
                content += part
        except ConnectionResetError:
            pass
    return content


def status_for(user: int, port: int, token: str = "") -> int:
    connection = connected(user, ("127.0.0.1", port))
    header = f"Authorization: Bearer {token}\r\n" if token else ""
    connection.sendall(f"GET /health HTTP/1.1\r\nHost: localhost\r\n{header}\r\n".encode())
    return int(received(connection, b"\r\n").split()[1])


def is_welcomed(user: int, port: int, socket_type: bytes) -> bool:
    connection = connected(user, ("127.0.0.1", port))
    ready = b"\x05READY\x0bSocket-Type" + struct.pack("!I", len(socket_type)) + socket_type
    connection.sendall(zmtp.opening(zmtp.ROUTER)[:64] + bytes([4, len(ready)]) + ready)
    return b"READY" in received(connection, b"READY")


@as_root
@pytest.mark.costly
@pytest.mark.live
@pytest.mark.parametrize("is_open", [False, pytest.param(True, marks=pytest.mark.extra)])
def test_another_user_gets_into_no_port_unless_a_setting_says_so(tmp_path, is_open):
    ports = {name: free_port() for name in ("http", "asgi", "s3", "metrics", "zeromq", "pool", "door")}
    settings = {"tokens": ", tokens: false", "keys": ", keys: false", "all": ", all_users: true"}
    (tmp_path / "web.py").write_text(APP)
    topology = TOPOLOGY % (ports | (settings if is_open else dict.fromkeys(settings, "")))
    flags = [f"--metrics={ports['metrics']}", *["--metrics-all-users"] * is_open]

    def served(user: int) -> set[str]:
        by_http = {name for name in ("http", "asgi", "s3", "metrics") if status_for(user, ports[name]) != 403}
        types = {"zeromq": b"DEALER", "pool": b"DEALER", "door": b"PUB"}
        return by_http | {name for name, each in types.items() if is_welcomed(user, ports[name], each)}

    def logged() -> list[str]:
        lines = zactor("logs", "--event", "caller_refused", "--json", folder=tmp_path).stdout.splitlines()
        return sorted(json.loads(line)["process"] for line in lines)

    with private_runtime(), Launched(tmp_path, topology, *flags) as launched:
        launched.ready()
        assert served(NOBODY) == served(NOBODY) == (set(ports) if is_open else set())
        assert served(0) == set(ports)
        eventually(lambda: logged() == ([] if is_open else sorted(ports.keys() - {"metrics"})))

        zactor("key", "new", "monitor", "--token", "--may", "watch", "-o", "token", folder=tmp_path)
        assert status_for(NOBODY, ports["metrics"], (tmp_path / "token").read_text().strip()) == 200
        assert status_for(NOBODY, ports["metrics"], "guessed") == (200 if is_open else 403)


@as_root
@pytest.mark.costly
@pytest.mark.live
def test_no_message_of_another_user_passes_in_a_race_with_our_own(tmp_path):
    port = free_port()
    topology = f"name: own\nnodes:\n  pool: {{kind: balancer.broker, settings: {{listen: 'tcp://127.0.0.1:{port}'}}}}\n"
    ready = b"\x05READY\x0bSocket-Type\0\0\0\x06DEALER"
    frames = [b"", b"MDPW01", b"\x01", b"stolen"]
    joining = b"".join(bytes([each is not frames[-1], len(each)]) + each for each in frames)

    with private_runtime(), Launched(tmp_path, topology) as launched, zmq.Context() as context:
        launched.ready()
        for _ in range(50):
            with connected(NOBODY, ("127.0.0.1", port)) as other, context.socket(zmq.REQ) as own:
                own.connect(f"tcp://127.0.0.1:{port}")
                other.sendall(zmtp.opening(zmtp.ROUTER)[:64] + bytes([4, len(ready)]) + ready + joining)
                own.send_multipart([b"MDPC01", b"mmi.service", b"stolen"])
                assert own.poll(PATIENCE_S * 1000)
                assert own.recv_multipart()[-1] == b"404"


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_UNIX])
def test_the_owner_of_an_open_connection_is_known(tmp_path, family):
    address = ("127.0.0.1", 0) if family == socket.AF_INET else f"\0{tmp_path}"
    with (
        socket.create_server(address, family=family) as listener,
        connected(os.geteuid(), listener.getsockname(), family),
        listener.accept()[0] as connection,
    ):
        assert owner_of_peer(connection) == os.geteuid()


@as_root
def test_a_connection_that_another_user_has_closed_is_not_taken_for_one_of_root():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        connected(NOBODY, listener.getsockname()).close()
        with listener.accept()[0] as connection:
            assert connection.recv(1) == b""
            assert own_users.OwnUsers("a key", lambda *_: None).refusal(connection)


def test_a_system_without_owners_serves_nobody_and_says_so_at_the_start(monkeypatch):
    monkeypatch.setattr(own_users, "names_owners", lambda: False)
    monkeypatch.setattr(own_users, "owner_of_peer", lambda _connection: None)
    logged = []

    users = own_users.OwnUsers("set `tokens: false`", lambda _level, _event, fields: logged.append(fields["because"]))

    assert logged == [users.refusal(None)]
    assert logged[0].endswith("this system does not tell the user of a caller; set `tokens: false`")
