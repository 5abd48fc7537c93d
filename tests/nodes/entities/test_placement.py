"""Founding, moves, repair and recovery of the copies of a node, in simulation."""

from __future__ import annotations

import pytest

from nodes.entities.layout import layout
from tests.nodes.entities.cluster import Cluster


def places(cluster, count, zones=""):
    return [set(row) for row in layout(tuple(zones[:count]) or ("",) * count, cluster.shards, cluster.copies)]


@pytest.mark.parametrize(("count", "copies"), [(1, 1), (2, 1), (3, 3), (4, 3)])
def test_the_groups_are_founded_and_serve_in_their_places(count, copies):
    with Cluster(count, copies) as cluster:
        cluster.settle()

        assert cluster.holders() == places(cluster, count)
        assert len(cluster.served) == cluster.shards


@pytest.mark.parametrize("copies", [1, 3])
def test_from_three_processes_to_five_and_back_no_shard_pauses(copies):
    with Cluster(3, copies, shards=6) as cluster:
        cluster.settle()
        cluster.run(1)
        for count in (5, 3):
            assert cluster.resize(count).word == "yes"
            cluster.settle()

            assert cluster.holders() == places(cluster, count)
        assert cluster.longest_pause_s() < 0.25
