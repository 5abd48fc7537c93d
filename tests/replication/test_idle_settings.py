"""`zactor check` names the settings and links of Raft and Paxos that are senseless or have no effect."""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor.topology.costs import without_effect
from zactor.topology.diagnostics import TopologyError
from zactor.topology.read import load, read

pytestmark = pytest.mark.costly

CONFIGS = Path(__file__).parents[2] / "configs"

TWO_NODES = """name: two
nodes:
  a: {kind: KIND.peer, links: {peers: b}, settings: {machine: kv.store}}
  b: {kind: KIND.peer, replicas: 2, links: {peers: [a, b]}, settings: {machine: kv.store, lease: 30s}}
"""


def said(text: str, before: str, after: str) -> str:
    assert not list(without_effect(read(text, CONFIGS / "t.yaml")))
    assert before in text
    return "\n".join(without_effect(read(after.join(text.rsplit(before, 1)), CONFIGS / "t.yaml")))


@pytest.mark.parametrize("kind", ["raft", "paxos"])
@pytest.mark.parametrize(
    ("before", "after", "says"),
    [
        ("lease: 30s", "lease: 5ms", "b: its lease of 5ms is shorter than its election_timeout"),
        ("lease: 30s", "snapshot_bytes: 64", "b: its snapshot_bytes of 64"),
        ("lease: 30s", "election_timeout: 200s", "clients give up before another peer leads"),
        ("lease: 30s", "heartbeat: 1s, election_timeout: 3s", "a: its election_timeout of 200ms is below 3 times"),
        ("kv.store, lease", "files.namespace, lease", "must run the same state machine"),
        ("[a, b]", "[]", "b: its replicas have no peers, so each is a group of its own"),
        ("[a, b]", "b", "a: it links to b, which does not link back"),
    ],
)
def test_a_senseless_setting_of_a_peer_is_named(kind: str, before: str, after: str, says: str) -> None:
    assert says in said(TWO_NODES.replace("KIND", kind), before, after)


@pytest.mark.parametrize("kind", ["raft", "paxos"])
@pytest.mark.parametrize(
    ("before", "after", "lacks"), [("peers: [a, b]", "peers: a", "b/1"), ("peers: b}", "peers: b/0}", "b/1")]
)
def test_peers_that_know_only_a_part_of_their_group_are_refused(kind: str, before: str, after: str, lacks: str) -> None:
    with pytest.raises(TopologyError, match=f"it lacks {lacks}, so the peers could form separate groups"):
        read(TWO_NODES.replace("KIND", kind).replace(before, after), CONFIGS / "t.yaml")


@pytest.mark.parametrize(
    ("file", "before", "after", "says"),
    [
        ("roles", "kv.store}", "kv.store, lease: 5s}", "reader: its lease has no effect"),
        ("roles", "kv.store}", "kv.store, phase1: 3, phase2: 1}", "so they have no effect"),
        ("roles", "paxos.proposer", "paxos.learner", "acceptor: none of its peers is a proposer"),
        ("lesson", "[alice, bob]", "alice", "bob: no learner links to bob"),
        ("lesson", "patience: 1500ms", "patience: 15ms", "bob: its patience is too short for the pace"),
    ],
)
def test_a_senseless_setting_of_a_role_is_named(file: str, before: str, after: str, says: str) -> None:
    assert says in said((CONFIGS / f"paxos-{file}.yaml").read_text(), before, after)


def test_proposers_with_different_quorums_are_named() -> None:
    text = TWO_NODES.replace("KIND", "paxos")

    assert "the quorums depend on who leads" in said(text, "lease: 30s", "phase1: 3, phase2: 3")


@pytest.mark.parametrize("phases", ["phase1: 1, phase2: 3", "phase1: 3, phase2: 1"])
def test_proposers_whose_quorums_need_not_intersect_are_refused(phases: str) -> None:
    with pytest.raises(TopologyError, match="two values could be chosen"):
        said(TWO_NODES.replace("KIND", "paxos"), "lease: 30s", phases)


def test_a_proposer_of_the_lesson_needs_patience() -> None:
    with pytest.raises(TopologyError, match="patience: expected at least 1ms"):
        said((CONFIGS / "paxos-lesson.yaml").read_text(), "patience: 1500ms", "patience: 0s")


@pytest.mark.parametrize("kind", ["raft", "paxos"])
def test_nothing_is_said_of_the_shipped_topologies(kind: str) -> None:
    assert [line for file in CONFIGS.rglob(f"{kind}-*.yaml") for line in without_effect(load(file))] == []
