"""How a group begins, and begins again: the first time with all its peers, later with a majority of them."""

from __future__ import annotations

import pytest

from nodes.paxos.actor import PaxosPeer
from nodes.raft.actor import RaftPeer
from tests.nodes.raft.ledger import Ledger
from zactor.actor import Actor
from zactor.replication.messages import NotLeader, OpenSession
from zactor.testing.faults import Simulated

NAMES = ("kv/0", "kv/1", "kv/2")


@pytest.fixture(autouse=True)
def _ledger(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("raft", "paxos"):
        monkeypatch.setattr(f"nodes.{module}.actor.machine", lambda name: Ledger)


both = pytest.mark.parametrize("kind", [RaftPeer, PaxosPeer])


def add(stage: Simulated, kind: type[Actor], *names: str) -> None:
    for name in names:
        stage.add(name, kind, peers=[other for other in NAMES if other != name], machine="ledger")


def serving(stage: Simulated, *names: str) -> list[str]:
    return [name for name in names if stage.actor(name).is_serving]


@both
def test_a_group_that_begins_says_for_whom_it_waits(kind: type[Actor]) -> None:
    with Simulated(1) as stage:
        add(stage, kind, "kv/0", "kv/1")
        stage.run(2.0)

        why = "has no group yet, and waits for kv/2: a group begins with all its peers"
        assert [stage.actor(name).status() for name in NAMES[:2]] == [f"joining: it {why}"] * 2
        assert [fields["peers"] for fields in stage.logged("waits_for_peers", "kv/0")] == [("kv/2",)]
        with pytest.raises(NotLeader, match=f"kv/1 {why}"):
            stage.ask("kv/1", OpenSession())

        add(stage, kind, "kv/2")
        stage.until(lambda: bool(serving(stage, *NAMES)), within=5.0)


@both
def test_two_of_three_that_all_crashed_go_on(kind: type[Actor]) -> None:
    with Simulated(1) as stage:
        add(stage, kind, *NAMES)
        stage.until(lambda: bool(serving(stage, *NAMES)))

        stage.do("stop", "kv/2")
        stage.kill("kv/0")
        stage.kill("kv/1")
        stage.run(2.0)

        stage.until(lambda: bool(serving(stage, "kv/0", "kv/1")), within=5.0)
