"""`zactor check` says exactly what is wrong with the quorums, links and times of each role, and nothing more."""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor.topology.costs import without_effect
from zactor.topology.diagnostics import TopologyError
from zactor.topology.read import read

ROLES = """name: t
nodes:
  a: {kind: paxos.acceptor, replicas: 3, links: {acceptors: a, peers: [p, l]}, settings: {A}}
  p: {kind: paxos.proposer, links: {acceptors: a, peers: l}, settings: {machine: kv.store, P}}
  l: {kind: paxos.learner, links: {acceptors: a, peers: p}, settings: {machine: kv.store, L}}
"""
PEERS = """name: t
nodes:
  a: {kind: paxos.peer, links: {peers: [b]}, settings: {machine: kv.store, A}}
  b: {kind: paxos.peer, replicas: 2, links: {peers: [a, b]}, settings: {machine: kv.store, B}}
"""
LESSON = """name: t
nodes:
  a: {kind: paxos.lesson.acceptor, links: {learners: l}, settings: {A}}
  p: {kind: paxos.lesson.proposer, links: {acceptors: [a]}, settings: {P}}
  l: {kind: paxos.lesson.learner, links: {acceptors: a, proposers: p}}
"""


def findings(text: str, changes: dict[str, str]) -> list[str]:
    """Return the errors, or else the warnings. Capital letters stand for further settings of a node."""
    for before, after in ({f"{letter}}}": "}" for letter in "ABLP"} | changes).items():
        text = text.replace(before, after)
    try:
        return list(without_effect(read(text, Path("t.yaml"))))
    except TopologyError as error:
        return [line for line in str(error).splitlines() if "nodes." in line]


@pytest.mark.parametrize(
    ("text", "changes", "says"),
    [
        (ROLES, {"P}": "phase1: 3, phase2: 1}"}, []),
        (ROLES, {"P}": "lease: 5s}"}, []),
        (ROLES, {"L}": "lease: 29s}"}, ["l: its lease has no effect"]),
        (ROLES, {"L}": "lease: 31s}"}, ["l: its lease has no effect"]),
        (
            ROLES,
            {"P}": "phase1: 4}"},
            ["p.settings.phase1: phase1: expected a quorum of 1 to 3 (the number of acceptors)"],
        ),
        (
            ROLES,
            {"A}": "phase1: 1}"},
            ["a.settings.phase1: the quorums are too small: among 3 acceptors, quorums of 1 and 2"],
        ),
        (ROLES, {"L}": "phase1: 1, phase2: 3}"}, ["l: its phase1 and phase2 differ from those of p, so they have no"]),
        (ROLES, {"L}": "phase1: 3, phase2: 1}"}, ["l: its phase1 and phase2 differ"]),
        (ROLES, {"L}": "phase2: 3}", "P}": "phase2: 3}"}, []),
        (
            ROLES,
            {"acceptors: a, peers: l": "acceptors: [], peers: l"},
            ["p.links.acceptors: acceptors: expected at least one name and no duplicates, found -"],
        ),
        (ROLES, {"peers: [p, l]": "peers: []"}, ["a.links.peers: expected at least one proposer"]),
        (ROLES, {"peers: l": "peers: []"}, ["p.links.peers: it lacks l, so the acceptors would discard values"]),
        (PEERS, {"A}": "phase1: 1, phase2: 3}"}, ["a.settings.phase1: it has phase1 = 1, and b has phase2 = 2."]),
        (PEERS, {"A}": "phase1: 3, phase2: 1}"}, ["b.settings.phase1: it has phase1 = 2, and a has phase2 = 1."]),
        (PEERS, {"A}": "phase1: 3, phase2: 1}", "B}": "phase1: 3, phase2: 1}"}, []),
        (PEERS, {"A}": "phase1: 3}"}, ["so the quorums depend on who leads"] * 2),
        (PEERS, {"[a, b]": "[a]"}, ["b.links.peers: it lacks b/1, so the peers could form separate groups"]),
        (LESSON, {"P}": "patience: 1ms, pace: 6ms}", "A}": "pace: 5ms}"}, []),
        (LESSON, {"P}": "patience: 1ms, pace: 8ms}", "A}": "pace: 5ms}"}, ["no ballot ends in less than 9ms"]),
        (LESSON, {"P}": "patience: 1ms, pace: 6ms}", "A}": "pace: 5000001ns}"}, ["its patience is too short"]),
        (LESSON, {"P}": "patience: 999999ns}"}, ["p.settings.patience: expected at least 1ms"]),
        (LESSON, {"P}": "phase1: 1}"}, ["l.settings.phase1: expected 1 (the same value as in 'p'), found 0"]),
        (LESSON, {"[a]": "[]"}, ["p.links.acceptors: expected at least one", "expected the same acceptors as 'p'"]),
    ],
    ids=lambda value: "" if isinstance(value, str | list) else " ".join(value.values()),
)
def test_each_mistake_is_named_once_at_its_node(text: str, changes: dict[str, str], says: list[str]) -> None:
    found = findings(text, changes)

    assert len(found) == len(says), found
    for words in says:
        assert any(words in line for line in found), found
