"""Callers live on while the state of the platform is discarded: none gets an answer of the former state."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.live.conftest import runtime
from tests.live.running import tried, zactor
from zactor import Client, WrongOffset
from zactor.topology.plugins import registry

__all__ = ["runtime"]

pytestmark = [pytest.mark.live, pytest.mark.costly, pytest.mark.extra]

CODE = Path(__file__).with_name("anew.py")
TOPOLOGY = f"""name: anew
nodes:
  counter: {{kind: "{CODE}:Counter"}}
  counters: {{kind: "{CODE}:Counters", shards: 1}}
  crm: {{kind: entities.limit, settings: {{at_once: 1}}}}
  caller: {{kind: "{CODE}:Caller", links: {{counter: counter}}}}
  front: {{kind: balancer.broker, links: {{workers: caller}}}}
  jobs: {{kind: "{CODE}:Job", shards: 1, links: {{crm: crm}}}}
processes:
  state: {{nodes: [counter, counters, crm]}}
  callers: {{nodes: [caller, front, jobs]}}
"""
ADDRESSES = ["counter", "caller", "front", "counters:ada", "counters:ada"]


@pytest.mark.parametrize("how", ["--discard-state", "--delete-state"])
def test_callers_that_live_on_work_with_the_new_state(tmp_path: Path, how: str) -> None:
    add = registry.load(f"{CODE}:Add", Path("/"))
    (tmp_path / "topology.yaml").write_text(TOPOLOGY)
    up = ("up", "-d", "topology.yaml", "--timeout", "60s")
    zactor(*up, folder=tmp_path)
    try:
        with Client("anew") as client:
            assert [client.ask(each, add(), 30) for each in ADDRESSES] == [1, 2, 3, 1, 2]
            assert client.ask("jobs:1", add(), 30) == 1
            offsets = {feed: next(client.follow(feed))[0] for feed in ("counter", "counters:ada")}

            if how == "--delete-state":
                zactor("down", how, "--yes", folder=tmp_path)
                zactor(*up, folder=tmp_path)
            else:
                zactor(*up, how, "counter", how, "counters", how, "crm", folder=tmp_path)

            assert [client.ask(each, add(), 30) for each in ADDRESSES] == [1, 2, 3, 1, 2]
            assert client.ask("jobs:2", add(), 30) == 1
            for feed, offset in offsets.items():
                with pytest.raises(WrongOffset):
                    next(client.follow(feed, after=offset))
    finally:
        tried("down", "-t", "topology.yaml", folder=tmp_path)
