"""Recordings of version 0.6.0 replay, although snapshots and messages of the shipped systems have more fields today."""

from __future__ import annotations

import subprocess

import pytest

from tests.support.older import python_with
from zactor.cli.common import OK
from zactor.cli.main import run

pytestmark = [pytest.mark.live, pytest.mark.extra]

STORE = """
  peer: {kind: %s.peer, replicas: 3, links: {peers: peer}, settings: {machine: kv.store, snapshot_bytes: 4KiB}}
  fenced: {kind: kv.fenced}
sim: {workload: kv.workload, links: {store: peer}, clients: 1, settings: {rest_ms: 20}, for: 4s}
"""
CLOCKS = """
  peer: {kind: ptp.clock, replicas: 2, links: {peers: peer}, settings: {steers: true, announce: -2, sync: -3}}
  stamper: {kind: ntp.stamper}
sim: {workload: ntp.workload, clients: 1, settings: {rest_ms: 100}, for: 4s, heal: 2s}
"""


@pytest.mark.parametrize(
    ("nodes", "event"),
    [(STORE % "raft", "snapshot_taken"), (STORE % "paxos", "snapshot_taken"), (CLOCKS, "SLAVE")],
    ids=["raft", "paxos", "ptp"],
)
def test_each_output_of_a_peer_is_as_recorded(tmp_path, tmp_path_factory, capsys, nodes, event):
    (tmp_path / "old.yaml").write_text(f"name: old\nnodes:{nodes}nemesis: [{{at: 3s, do: kill, node: peer/1}}]\n")
    older = python_with("0.6.0", tmp_path_factory)
    subprocess.run([older, "-m", "zactor", "sim", "old.yaml", "--seed", "1", "--record=full", "--dir=."], cwd=tmp_path)
    folder = str(min(tmp_path.rglob("*.rec")).parent)

    assert run(["logs", "-r", folder]) == OK
    assert event in capsys.readouterr().out
    assert [run(["replay", peer, "-r", folder]) for peer in ("peer/0", "peer/1")] == [OK, OK]


MONITOR = """
from nodes.balancer.messages import Status
from zactor import Actor, Ref, link

class Monitor(Actor):
    pool: Ref[Status] = link()

    async def on_start(self) -> None:
        await self.sleep(0.5)
        await self.ask(self.pool, Status())
        self.log.info("report_read")
"""
POOL = """
name: old
nodes:
  pool: {kind: balancer.broker, links: {workers: worker}, settings: {policy: least_request}}
  worker: {kind: balancer.worker, replicas: 2}
  monitor: {kind: ./pool_monitor.py:Monitor, links: {pool: pool}}
sim: {workload: balancer.workload, links: {target: pool}, clients: 2, for: 1s, heal: 1s}
nemesis: [{at: 900ms, do: kill, node: worker/1}]
"""


def test_a_balancer_and_an_actor_that_has_asked_for_its_status_replay(tmp_path, tmp_path_factory, capsys):
    (tmp_path / "pool_monitor.py").write_text(MONITOR)
    (tmp_path / "old.yaml").write_text(POOL)
    older = python_with("0.6.0", tmp_path_factory)
    subprocess.run([older, "-m", "zactor", "sim", "old.yaml", "--seed", "1", "--record=full", "--dir=."], cwd=tmp_path)
    folder = str(min(tmp_path.rglob("*.rec")).parent)

    assert run(["logs", "-r", folder]) == OK
    assert "report_read" in capsys.readouterr().out
    assert [run(["replay", name, "-r", folder]) for name in ("pool", "monitor")] == [OK, OK]
