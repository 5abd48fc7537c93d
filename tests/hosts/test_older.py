"""A process of zactor 0.1.0 talks to one of this version, as a node, a client, a launcher and the agent of a host."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.lab import Lab, lab, missing
from tests.hosts.topologies import store_on
from tests.support.older import python_with
from zactor.version import VERSION

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]


@pytest.fixture(scope="module")
def older(tmp_path_factory: pytest.TempPathFactory) -> str:
    """A Python that has the older zactor, from the history of this checkout."""
    return python_with("0.1.0", tmp_path_factory)


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Lab]:
    with lab(tmp_path, "a", "b") as found:
        yield found


@pytest.mark.parametrize("launcher", ["newer", "older"])
def test_a_launcher_runs_a_store_with_an_agent_of_the_other_version(hosts: Lab, older: str, launcher: str) -> None:
    pythons = dict(zip("ab", (sys.executable, older)[:: 1 if launcher == "newer" else -1], strict=True))
    about = {"a": "address: 10.0.0.1", "b": f"address: 10.0.0.2, python: {pythons['b']}"}
    (hosts.home("a") / "two.yaml").write_text(store_on("two", about, "a, b, b"))

    def zactor(host: str, line: str) -> str:
        return hosts.run(host, pythons[host], "-P", "-m", "zactor.cli.main", *line.split()).stdout

    zactor("a", "up -d two.yaml")

    versions = {row["node"]: row["version"] for row in map(json.loads, zactor("a", "ps --json").splitlines())}
    assert [versions[node] == VERSION for node in ("kv/0", "kv/1")] == [launcher == "newer", launcher == "older"]
    for writer, reader in ("ab", "ba"):
        zactor(writer, f"kv put from {writer}")
        assert zactor(reader, "kv get from") == f"{writer}\n"
    zactor("a", "stop kv/2")  # from now on each put needs a peer of each version
    zactor("a", "kv put from both")
    zactor("a", "restart greeter")
    assert zactor("a", "ask greeter Greet name=you") == "Hello, you!\n"
    assert "kv/1" in zactor("a", "logs")
    assert "saved" in zactor("a", "save saved")
    zactor("a", "down")


POOL = """\
name: mixed
hosts:
  a: {address: 10.0.0.1}
  b: {address: 10.0.0.2, python: %s}
nodes:
  old: {kind: ./worker.py:Worker, host: b}
  new: {kind: ./worker.py:Worker, host: a}
  pool: {kind: balancer.broker, links: {workers: [old, new]}, host: a}
  only: {kind: balancer.broker, links: {workers: old}, settings: {concurrency: 8}, host: a}
  api:
    kind: gateway.http
    host: a
    links: {nodes: [old, pool]}
    settings: {listen: "127.0.0.1:8000", expose: ["old.*", "pool.*"]}
"""

WORKER = """\
from collections.abc import AsyncIterator
import zactor
from zactor import Actor, Client, Message, on
class Where(Message[str], idempotent=True, wire="w.Where"): ...
class Meet(Message[int], wire="w.Meet"): ...
class Bad(Message[int], wire="w.Bad"): ...
class Spell(getattr(zactor, "Stream", Message)[str], wire="w.Spell"): ...
class Worker(Actor):
    if hasattr(zactor, "Stream"):
        @on(interleave=True)
        async def spell(self, message: Spell) -> AsyncIterator[str]:
            yield "a"
    def on_start(self) -> None:
        self.met = 0
    @on
    def where(self, message: Where) -> str:
        return self.ref.name
    @on(interleave=True)
    async def meet(self, message: Meet) -> int:
        self.met += 1
        while self.met < 8:
            await self.sleep(0.01)
        return self.met
    @on
    def bad(self, message: Bad) -> int:
        raise ValueError
if __name__ == "__main__":
    import httpx
    with Client("mixed") as client:
        print(*sorted(set(client.map("pool", [Where()] * 500))))
        print(*client.map("only", [Meet()] * 8))
        print(*(type(each).__name__ for each in client.map("only", [Bad(), Where()], window=1, return_exceptions=True)))
        print(*client.stream("new", Spell()))
        for node in ("old", "only"):
            try:
                print(*client.stream(node, Spell()))
            except zactor.Unhandled as error:
                print(error)
    with httpx.Client(base_url="http://127.0.0.1:8000/v1/", trust_env=False, timeout=60) as http:
        print(*sorted({http.post("pool/Where").json() for _ in range(50)} - {"old", "new"}) or ["served"])
        print(http.post("old/Where").status_code, http.post("old/Where").json()["detail"])
"""


def test_an_older_worker_serves_behind_a_balancer_and_is_named_by_a_gateway(hosts: Lab, older: str) -> None:
    (hosts.home("a") / "mixed.yaml").write_text(POOL % older)
    (hosts.home("a") / "worker.py").write_text(WORKER)
    hosts.run("a", sys.executable, "-P", "-m", "zactor.cli.main", "up", "-d", "mixed.yaml", "--timeout", "60s")

    said = hosts.run("a", sys.executable, "worker.py").stdout.splitlines()

    refused = "503 old runs zactor 0.1, which does not describe its messages; the request was not handled"
    streams = ["a", *["old cannot stream: process old has an older zactor; upgrade it"] * 2]
    assert said == ["new old", "8 8 8 8 8 8 8 8", "ActorFailed str", *streams, "served", refused]
