"""A simulated node that stands still, into which a test puts the condition that it is about."""

from __future__ import annotations

from operator import attrgetter
from types import SimpleNamespace

import pytest

from nodes.raft.messages import TakeSnapshotNow
from tests.nodes.entities.cluster import settled
from zactor.stateful.entities.store import wake


@pytest.fixture(scope="module")
def node():
    """A sleeping shard with the copies a, b and c, of which a leads. Only c has merged its journal."""
    with settled(4, 3, shards=1, write_s=0) as cluster:
        node = SimpleNamespace(placement=cluster.placement("carts/0"))
        node.idle, node.b, node.a, node.c = [cluster.copy(f"carts/{number}", 0) for number in (3, 1, 0, 2)]
        cluster.until(lambda: node.a.is_serving)
        for changes in ({b"s1": b"x", b"s2": b"y"}, {}, {b"s2": None}):
            wake(node.a.runtime, lambda changes=changes: node.a.replica.store.keep(changes, list))
            cluster.run(0.5)
        cluster.ask(["carts/2"], TakeSnapshotNow(), shard=0)
        cluster.until(lambda: node.b.group_sleep.is_asleep and node.c.group_sleep.is_asleep)
        node.file = bytes(cluster.sim.machines["carts/2"].files["carts/2/@shards/@0", node.c.table.file])
        yield node


@pytest.fixture
def put(node, monkeypatch):
    """A function that sets attributes of the node by their paths, until the end of the test."""

    def put(changes):
        for path, value in changes.items():
            owner, _, name = path.rpartition(".")
            monkeypatch.setattr(attrgetter(owner)(node) if owner else node, name, value)

    return put
