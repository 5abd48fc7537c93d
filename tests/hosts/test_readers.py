"""A key with the right `read`, at each way into a store and a file system; and a new key for the whole topology."""

from __future__ import annotations

import base64
import json
import os
import shlex
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
import msgpack
import msgspec
import pytest
import zmq

from nodes.files import Files
from nodes.files.messages import DropChunks
from nodes.kv import operations as op
from tests.live.running import PATIENCE_S, Launched, eventually, private_runtime, processes_here, tried, zactor
from zactor import Client, Forbidden
from zactor.errors import UserError
from zactor.live.net.curve import accepts_key
from zactor.live.net.sockets import BESIDE
from zactor.message import encode
from zactor.replication.messages import EndSession, OpenSession, Rewind, Submit

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """
name: stores
hosts:
  a: {address: 127.0.0.1}
  b: {address: 127.0.0.2, folder: FOLDER/b}
nodes:
  kv: {kind: raft.peer, links: {peers: kv}, settings: {machine: kv.store}, host: b}
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 1}}
  store: {kind: files.server}
  api: {kind: gateway.http, links: {nodes: kv}, settings: {listen: "127.0.0.1:0", expose: "kv.*"}}
  plain: {kind: gateway.zeromq, links: {nodes: kv}, settings: {listen: "tcp://127.0.0.1:0", expose: "kv.*"}}
processes:
  files: {nodes: [metadata, store]}
"""

LARGE = os.urandom(3 << 20)
"""More than a client reads without a pin."""


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The folder of a running topology that has a value, a file, `reader.key` and `reader.token`."""
    folder = tmp_path_factory.mktemp("readers")
    with private_runtime(), Launched(folder, TOPOLOGY.replace("FOLDER", str(folder))) as found:
        found.ready()
        (folder / "large").write_bytes(LARGE)
        run(folder, "key new reader --may read")
        run(folder, "key new page --may read --token -o reader.token")
        run(folder, "key new asker --may ask")
        run(folder, "kv put greeting hello -t asker.key")
        run(folder, "fs put large /large -t asker.key")
        yield folder
        run(folder, "down -t stores")
        eventually(lambda: not processes_here())


def run(folder: Path, line: str) -> str:
    return zactor(*shlex.split(line), folder=folder).stdout


def content_of(folder: Path) -> str:
    return run(folder, "kv range '' --json") + run(folder, "fs ls / --json")


def test_commands_read_and_change_nothing(stores: Path) -> None:
    before = content_of(stores)

    assert run(stores, "kv get greeting -t reader.key") == "hello\n"
    for line in ("kv range ''", "kv status", "kv save kv.jsonl", "fs ls /", "fs df", "fs save fs.tar", "fs fsck"):
        run(stores, f"{line} -t reader.key")
    assert "hello" in run(stores, "kv watch greeting --start 1 --count 1 -t reader.key")
    run(stores, "fs get /large copy -t reader.key")
    assert (stores / "copy").read_bytes() == LARGE
    for line in (
        *(
            "kv put greeting bye",
            "kv delete greeting",
            "kv lock -t reader.key door -- true",
            "kv restore kv.jsonl --merge",
        ),
        *("fs put large /new", "fs rm /large", "fs mv /large /other", "fs mkdir /folder", "fs drain store"),
        *("raft snapshot kv -n kv", "ask kv OpenSession"),
    ):
        refused = tried(*shlex.split(line if " -t " in line else f"{line} -t reader.key"), folder=stores)
        assert refused.returncode == 1, (line, refused.stderr)
        assert "client key reader lets you only read" in refused.stderr, line
    assert "does not let you watch the nodes" in tried("ps", "-t", "asker.key", folder=stores).stderr
    assert content_of(stores) == before


def test_a_program_reads_a_file_without_a_pin(stores: Path) -> None:
    with Files(stores / "reader.key") as files:
        with files.open("/large") as reader:
            assert reader.read(1 << 20, 1 << 20) == LARGE[1 << 20 : 2 << 20]
        with pytest.raises(Forbidden, match="it is for: read"):
            files.put(b"x", "/large")


def test_the_processes_refuse_a_reader_that_checks_nothing_itself(stores: Path) -> None:
    with Client(stores / "asker.key") as other, Client(stores / "reader.key") as client:
        session = other.ask("kv", OpenSession())
        joined = client._client._joined
        assert joined is not None
        joined.book = msgspec.structs.replace(joined.book, rights=None)
        put = Submit(session=session, sequence=1, acknowledged_below=1, bodies=(encode(op.Put(b"greeting", b"bye")),))

        for node, message in (
            *(("kv", each) for each in (OpenSession(), put, EndSession(session=session), Rewind(given=1))),
            ("store", DropChunks(volume=1, chunks=(1,))),
        ):
            with pytest.raises(Forbidden, match="lets you only read"):
                client.ask(node, message)
    assert run(stores, "kv get greeting") == "hello\n"


GET = encode(op.Get(b"greeting"))


def test_an_http_gateway_serves_a_reader_only_reads(stores: Path) -> None:
    bearer = {"authorization": f"Bearer {(stores / 'reader.token').read_text().strip()}"}
    url = run(stores, "ask api Endpoint").strip()
    with httpx.Client(base_url=url, headers=bearer, timeout=PATIENCE_S, trust_env=False) as http:
        query = {"body": base64.b64encode(GET).decode()}
        assert b"hello" in base64.b64decode(http.post("/v1/kv/Query", json=query).json())
        assert http.post("/v1/kv/Query", json=query, headers={"prefer": "respond-async"}).status_code == 403
        assert http.post("/v1/kv/OpenSession", json={}).status_code == 403
        assert set(http.get("/openapi.json").json()["paths"]) >= {"/v1/kv/Query"}
        assert "/v1/kv/Submit" not in http.get("/openapi.json").text


@contextmanager
def plain_socket(folder: Path, key_file: str) -> Iterator[zmq.Socket[bytes]]:
    key = json.loads((folder / key_file).read_text())
    with zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        dealer.linger = 0
        dealer.rcvtimeo = int(PATIENCE_S * 1000)
        dealer.curve_secretkey = key["secret"].encode()
        dealer.curve_publickey = key["public"].encode()
        dealer.curve_serverkey = key["server"].encode()
        dealer.connect(run(folder, "ask plain Endpoint").strip())
        yield dealer


def ask(dealer: zmq.Socket[bytes], *request: object) -> Any:
    dealer.send(msgpack.packb(request))
    return msgpack.unpackb(dealer.recv())


def test_a_zeromq_gateway_serves_a_reader_only_reads(stores: Path) -> None:
    with plain_socket(stores, "reader.key") as dealer:
        assert b"hello" in ask(dealer, "kv", "Query", {"body": GET})["answer"]
        assert ask(dealer, "kv", "OpenSession", {})["error"] == "Forbidden"


def test_after_a_rotation_the_old_key_and_its_key_files_open_nothing_and_tokens_and_state_stay(stores: Path) -> None:
    with Client("stores") as client:
        leaked = client.book.curve
    assert "stores is still running; stop it" in tried("key", "rotate", "--yes", folder=stores).stderr
    shutil.copytree(
        stores / ".zactor", stores / "elsewhere", ignore=shutil.ignore_patterns("runs", "sockets", "hand", "*lock")
    )
    without_launcher = tried("key", "rotate", "--yes", "-t", "t.yaml", "--dir", "elsewhere", folder=stores)
    assert "stores is already running on b" in without_launcher.stderr
    run(stores, "down")

    assert "accept that with --yes" in tried("key", "rotate", "-t", "t.yaml", folder=stores).stderr
    _, *again = run(stores, "key rotate --yes -t t.yaml").splitlines()
    run(stores, "up -d t.yaml --timeout 60s")

    with Client("stores") as client:
        addresses = tuple(each.endpoint.partition(BESIDE)[0] for each in client.book.processes.values())
        assert all(accepts_key(address, client.book.curve, PATIENCE_S) for address in addresses)
        assert not any(accepts_key(address, leaked, 0.5) for address in addresses)
    old = json.loads((stores / "reader.key").read_text())
    for file in stores.glob("*.key"):
        file.unlink()
    for line in again:
        run(stores, line.partition("zactor ")[2])
    assert run(stores, "kv get greeting -t reader.key") == "hello\n"
    rows = map(json.loads, run(stores, "key list --json").splitlines())
    assert {row["key"]: row["may"] for row in rows} == {"reader": ["read"], "page": ["read"], "asker": ["ask"]}
    new = json.loads((stores / "reader.key").read_text())
    (stores / "old.key").write_text(json.dumps(new | {"secret": old["secret"], "public": old["public"]}))
    with pytest.raises(UserError, match="has rejected the key reader"):
        Client(stores / "old.key")
    test_an_http_gateway_serves_a_reader_only_reads(stores)
