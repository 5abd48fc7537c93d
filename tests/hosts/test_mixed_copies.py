"""Copies on three hosts: one host is gone while the state is saved."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.lab import Lab, lab, missing

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

TOPOLOGY = """\
name: mixed
hosts:
  a: {address: 10.0.0.1}
  b: {address: 10.0.0.2}
  c: {address: 10.0.0.3}
nodes:
  box: {kind: ./shop.py:Box, copies: 3, shards: 3, hosts: [a, b, c]}
  orders: {kind: ./shop.py:Order, copies: 3, shards: 3, hosts: [a, b, c], links: {box: box}}
  kv:
    kind: raft.peer
    replicas: 3
    hosts: [a, b, c]
    links: {peers: kv}
    settings: {machine: kv.store, heartbeat: 300ms, election_timeout: 1s}
processes:
  one: {nodes: [box/0, orders/0, kv/0]}
  two: {nodes: [box/1, orders/1, kv/1]}
  three: {nodes: [box/2, orders/2, kv/2]}
"""

SHOP = """\
import sys
from zactor import Actor, Client, Keyed, Message, Workflow, on
__wire__ = "shop"
class Add(Message[int]): ...
class Place(Message[int]): ...
class Approve(Message[None]): ...
class Box(Actor, durable=True, keyed=True, snapshot_bytes=1024):
    def on_start(self) -> None:
        self.number = 0
    @on
    def add(self, message: Add) -> int:
        self.number += 1
        return self.number
def double(number: int) -> int:
    if number < 0:
        raise ValueError("negative")
    return 2 * number
class Order(Workflow):
    box: Keyed[Add]
    async def run(self, order: Place) -> int:
        first = await self.step(double, await self.ask(self.box["of " + self.key], Add()))
        try:
            await self.step(double, -1, retries=0)
        except ValueError:
            first += 1
        await self.receive(Approve, timeout_s=3600)
        return await self.step(double, first)
if __name__ == "__main__":
    turn = int(sys.argv[1])
    with Client("mixed") as client:
        print(*{client.ask(f"box:{key}", Add(), 60) for key in range(12)})
        for key in range(12):
            client.start(f"orders:{turn}.{key}", Place(), timeout_s=60)
        for key in range(12 if turn > 1 else 0):
            client.ask(f"orders:{turn - 1}.{key}", Approve(), 60)
            assert client.result(f"orders:{turn - 1}.{key}", timeout_s=60) == 6
"""


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Lab]:
    with lab(tmp_path, "a", "b", "c") as found:
        (found.home("a") / "shop.py").write_text(SHOP)
        yield found


def zactor(hosts: Lab, line: str) -> str:
    done = hosts.zactor("a", *line.split())
    return done.stdout + done.stderr


def work(hosts: Lab, turn: int) -> None:
    """Count once more, start runs, and finish the runs of the turn before."""
    assert hosts.run("a", sys.executable, "shop.py", str(turn)).stdout == f"{turn}\n"
    zactor(hosts, f"kv put turn {turn} --timeout 60s")


def test_saves_do_without_a_paused_process_and_a_lost_host(hosts: Lab) -> None:
    (hosts.home("a") / "topology.yaml").write_text(TOPOLOGY)
    zactor(hosts, "up -d --timeout 90s")
    work(hosts, 1)
    zactor(hosts, "fault pause box/1")
    assert "is complete without" in zactor(hosts, "save paused")
    zactor(hosts, "fault resume box/1")
    hosts.power_off("c")
    work(hosts, 2)
    assert "three was left out" in zactor(hosts, "save lost")
    assert "Heartbeat" not in zactor(hosts, "lost")
    hosts.zactor("a", "down", check=False)
    assert "three was left out" in zactor(hosts, "save down -t topology.yaml")
    hosts.power_on("c")

    zactor(hosts, "restore lost --yes")
    zactor(hosts, "up -d --timeout 90s")

    assert zactor(hosts, "kv get turn --timeout 60s") == "2\n"
    work(hosts, 3)
