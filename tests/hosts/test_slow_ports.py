"""The ports of gateways and balancers take and give messages that need over a minute on the wire."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.live.running import private_runtime
from tests.nodes.gateway.serving import make_certificate
from tests.support.rights import IS_NETWORK_ADMIN

pytestmark = [
    pytest.mark.live,
    pytest.mark.extra,
    pytest.mark.skipif(
        not IS_NETWORK_ADMIN or not (shutil.which("tc") and shutil.which("openssl")),
        reason="needs root with CAP_NET_ADMIN, and: apt-get install iproute2 openssl",
    ),
]

RENDERER = """\
from collections.abc import AsyncIterator
from zactor import Actor, Message, Stream, on

class Render(Message[str]):
    source: str
    size: int

class RenderParts(Stream[str]):
    source: str
    size: int

class Renderer(Actor):
    @on
    def render(self, message: Render) -> str:
        return "#" * (message.size + bool(message.source))

    @on(interleave=True)
    async def render_parts(self, message: RenderParts) -> AsyncIterator[str]:
        yield "#" * message.size
        yield "#" * bool(message.source)
"""

TOPOLOGY = """\
name: slow
peer_timeout: 30s
nodes:
  renderer: {kind: ./renderer.py:Renderer}
  web:
    kind: gateway.http
    links: {nodes: renderer}
    settings: {listen: "127.0.0.1:7000", expose: "renderer.*", tokens: false}
  safe-web:
    kind: gateway.http
    links: {nodes: renderer}
    settings: {listen: "127.0.0.1:7001", expose: "renderer.*", tokens: true, certificate: tls.pem, private_key: tls.key}
  api:
    kind: gateway.zeromq
    links: {nodes: renderer}
    settings: {listen: "tcp://127.0.0.1:7002", expose: "renderer.*", keys: false}
  safe-api:
    kind: gateway.zeromq
    links: {nodes: renderer}
    settings: {listen: "tcp://127.0.0.1:7003", expose: "renderer.*", keys: true}
  work: {kind: balancer.broker, settings: {listen: "tcp://127.0.0.1:7004"}}
  safe-work: {kind: balancer.broker, settings: {listen: "tcp://127.0.0.1:7005", keys: true}}
"""

STORY = """
ip link set lo up mtu 1500
zactor() { "$PYTHON" -P -m zactor.cli.main "$@" >&2; }
zactor up -d slow.yaml --timeout 120s
zactor key new app --may ask,work
zactor key new browser --token --may ask -o app.token
zactor ps
"$PYTHON" -P "$PROGRAMS"
zactor logs --level warning
zactor down
"""


def test_each_port_moves_a_large_request_and_a_large_answer_with_keys_and_without(tmp_path: Path) -> None:
    (tmp_path / "slow.yaml").write_text(TOPOLOGY)
    (tmp_path / "renderer.py").write_text(RENDERER)
    make_certificate(tmp_path)
    apart = ["unshare", "-npf", "--kill-child", "--mount-proc", "timeout", "480", "sh", "-ec", STORY]
    with private_runtime():
        given = {"PYTHON": sys.executable, "PROGRAMS": str(Path(__file__).with_name("slow_programs.py"))}
        done = subprocess.run(apart, cwd=tmp_path, env=os.environ | given, text=True, capture_output=True)
    print(done.stdout, done.stderr)

    assert (done.stdout.count(": ok\n"), done.returncode) == (20, 0)
