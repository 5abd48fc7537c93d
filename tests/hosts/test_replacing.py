"""The ways of the page on security to replace a token, a certificate and an S3 key: on one computer, and on a host."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from urllib.parse import urlsplit

import boto3
import httpx
import pytest

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import Served, gateway, make_certificate, served

pytestmark = [pytest.mark.live, pytest.mark.extra]


def s3_gateway(**settings: object) -> dict[str, object]:
    return {"kind": "files.s3", "links": {"files": "metadata"}, "settings": {"listen": "127.0.0.1:0", **settings}}


NODES = {
    "greeter": {"kind": "hello.greeter"},
    "api": gateway("greeter.Greet", certificate="tls.pem", private_key="tls.key"),
    "metadata": {"kind": "files.metadata", "links": {"servers": "store"}, "settings": {"copies": 1}},
    "store": {"kind": "files.server"},
    "by_file": s3_gateway(keys="by_file.keys"),
    "by_table": s3_gateway(key_table={"file": "by_table.keys"}),
}


def write_keys(topology: Served, node: str, secret: str) -> None:
    file = topology.place.folder / f"{node}.keys"
    file.touch(0o600)
    file.write_text(f"app: {{secret: {secret}}}\n")


@pytest.fixture(scope="module", params=["here", "on a host"])
def topology(request: pytest.FixtureRequest) -> Iterator[tuple[Served, bool]]:
    """The running topology, and whether it has a host."""
    has_host = request.param != "here"
    with served(None) as running:
        make_certificate(running.place.folder)
        for node in ("by_file", "by_table"):
            write_keys(running, node, "the-old-secret")
        hosts = {"hosts": {"a": {"address": "127.0.0.1", "folder": f"{running.place.folder}/a"}}} if has_host else {}
        running.up(NODES, processes={"all": {"nodes": ["greeter", "metadata", "store"]}}, **hosts)
        yield running, has_host


def test_a_certificate_and_a_token(topology: tuple[Served, bool]) -> None:
    running, has_host = topology
    old, new = (running.zactor(f"key new {name} --token") for name in ("old", "new"))

    certificate = make_certificate(running.place.folder)
    if has_host:
        running.zactor("restart api")
    running.zactor("key revoke old")

    address = urlsplit(running.url())
    eventually(lambda: ssl.get_server_certificate((address.hostname, address.port)) == certificate.read_text())
    with running.connect(verify=ssl.create_default_context(cafile=certificate)) as http:

        def status(token: str) -> int:
            bearer = {"authorization": f"Bearer {token}"}
            return http.post("/v1/greeter/Greet", json={"name": "you"}, headers=bearer).status_code

        eventually(lambda: (status(old), status(new)) == (401, 200))


@pytest.mark.parametrize("node", ["by_file", "by_table"])
def test_an_s3_key(topology: tuple[Served, bool], node: str) -> None:
    running, has_host = topology

    def statuses() -> list[int]:
        url = running.url(node)
        signers = [
            boto3.client("s3", "us-east-1", endpoint_url=url, aws_access_key_id="app", aws_secret_access_key=secret)
            for secret in ("the-old-secret", "the-new-secret")
        ]
        signed = [each.generate_presigned_url("list_buckets") for each in signers]
        return [httpx.get(each, timeout=PATIENCE_S, trust_env=False).status_code for each in signed]

    assert statuses() == [200, 403]

    write_keys(running, node, "the-new-secret")
    if has_host or node == "by_table":
        running.zactor(f"restart {node}")

    eventually(lambda: statuses() == [403, 200])
