"""A copy of a shard behind 2 Mbit/s and a round trip of 150 ms: it catches up, or its leader says why it cannot."""

from __future__ import annotations

import pytest

from tests.nodes.entities.cluster import Cluster
from zactor.replication.consensus.laggards import OUTRUN
from zactor.sim.faults.nemesis import Nemesis
from zactor.topology.trials import Fault

pytestmark = pytest.mark.costly


def put_follower_far(cluster: Cluster) -> tuple[str, str]:
    """Put a follower of the only shard behind the link. Return the leader, and that follower."""
    cluster.settle()
    _, leader, _ = cluster.served[-1]
    far = next(name for name in cluster.members if name != leader)
    ends = {"at_ns": cluster.sim.now_ns, "nodes": (far,), "others": ("*",), "for_ns": 3600 * 10**9}
    faults = [Fault(do="narrow", bits_per_s=2_000_000, **ends), Fault(do="far", by_ns=75_000_000, **ends)]
    Nemesis(cluster.sim, cluster.launcher, 0).schedule(faults)
    return leader, far


def warning(cluster: Cluster, name: str) -> str:
    return cluster.warnings().get(name, {}).get("member_behind", "")


def test_a_link_that_is_too_slow_for_the_writes_is_named_and_holds_nobody_up() -> None:
    with Cluster(3, 3, shards=1, write_s=0.25) as cluster:
        cluster.snapshot_bytes = 64 << 20
        leader, far = put_follower_far(cluster)
        cluster.row_size = 100_000
        cluster.longest_pause_s()

        cluster.until(lambda: OUTRUN in warning(cluster, leader), 20)
        for _ in range(12):
            cluster.run(1)
            assert warning(cluster, leader).startswith(f"shard 0: {far} has the log up to entry")
            assert OUTRUN in warning(cluster, leader)

        assert cluster.longest_pause_s() < 0.3
        cluster.is_writing = False
        cluster.until(lambda: not cluster.warnings())
        assert cluster.copy(far, 0).core.log.last_index == cluster.copy(leader, 0).core.log.last_index


def test_a_copy_needs_one_snapshot_while_the_writes_are_slower_than_its_link() -> None:
    with Cluster(3, 3, shards=1, write_s=0.5) as cluster:
        cluster.snapshot_bytes = 1 << 18
        cluster.row_size = 60_000
        leader, far = put_follower_far(cluster)
        cluster.kill(far)
        cluster.run(20)
        assert not warning(cluster, leader)
        cluster.start(far)

        cluster.run(35)

        assert (len(cluster.logged("snapshot_installed")), cluster.warnings()) == (1, {})
