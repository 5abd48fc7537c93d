"""Workers that stream behind a balancer and a gateway with TLS and tokens, for tests on hosts and in pods."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.live.running import eventually

ITEMS, READERS = 24, 6
PATIENCE_S = 180.0

WORKER = """
from collections.abc import AsyncIterator
from zactor import Actor, on
from zactor.message import Stream

class Count(Stream[int]):
    to: int

class Worker(Actor):
    @on(concurrency=8)
    async def count_up(self, message: Count) -> AsyncIterator[int]:
        for number in range(message.to):
            yield number
            await self.sleep(0.25)
"""

TOPOLOGY = """
name: serving
vars: {n: 2}
nodes:
  api:
    kind: gateway.http
    links: {nodes: pool}
    settings: {listen: "0.0.0.0:8443", expose: "pool.*", certificate: api.crt, private_key: api.key}
  pool: {kind: balancer.broker, links: {workers: worker}}
  worker: {kind: "./worker.py:Worker", replicas: "${n}", stop_timeout: 30s}
"""


def write_project(folder: Path, name: str, topology: str = TOPOLOGY) -> None:
    """Write the topology, its worker, and a certificate for that name, such as `IP:10.0.0.1`."""
    (folder / "worker.py").write_text(WORKER)
    (folder / "serving.yaml").write_text(topology)
    made = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=t -keyout api.key -out api.crt -addext"
    subprocess.run([*made.split(), f"subjectAltName={name}"], cwd=folder, check=True, capture_output=True)


def curl(folder: Path, host: str, token: str, count: int = ITEMS) -> str:
    """Return the command that reads one stream."""
    asked = f"https://{host}:8443/v1/pool/Count --json '{{\"to\": {count}}}'"
    return f"curl -sSN --cacert {folder}/api.crt --oauth2-bearer {token} {asked}"


@contextmanager
def streams_are_whole(enter: Sequence[str], folder: Path, command: str) -> Iterator[Callable[[], None]]:
    """Read streams without a pause, and check each one. Yields a function that waits for some more of them."""
    log, enough = folder / "streams", folder / "enough"
    log.touch()
    reader = f'(until [ -e {enough} ]; do echo "$({command} 2>&1 | tr "\\n" " ")" >>{log}; done) & sleep 1; '

    def goes_on() -> None:
        before = log.read_text().count("\n")
        eventually(lambda: log.read_text().count("\n") >= before + READERS, PATIENCE_S)

    with subprocess.Popen([*enter, "sh", "-c", reader * READERS + "wait"]):
        try:
            goes_on()
            yield goes_on
        finally:
            enough.touch()
    for line in log.read_text().splitlines():
        assert re.findall(r"data: (\d+)", line) == list(map(str, range(ITEMS))), line
        assert "event: end" in line, line
