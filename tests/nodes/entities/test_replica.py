"""A copy of a shard in the simulator: what it commits stays, through merges, crashes and changes of the leader."""

from __future__ import annotations

from random import Random

import pytest

from tests.nodes.entities.replicas import Replicas
from zactor.testing.stage import Simulated


def draw_changes(rng: Random) -> dict[bytes, bytes | None]:
    keys = [b"%c%02d" % (rng.choice(b"aeeet"), rng.randrange(40)) for _ in range(rng.randint(1, 5))]
    return {key: None if rng.random() < 0.3 else rng.randbytes(rng.randrange(60)) for key in keys}


def changed(rows, changes):
    return {key: value for key, value in (rows | changes).items() if value is not None}


@pytest.mark.parametrize(("count", "seed"), [(1, 1), (1, 2), (3, 3)])
def test_committed_rows_outlive_power_failures_and_full_disks(count, seed):
    with Simulated(seed) as stage:
        group, rng, rows = Replicas(stage, count), Random(seed), {}
        group.leader()
        stage.trouble(12.0, "power", "kill", "full_disk", "partition")
        for step in range(120):
            changes = draw_changes(rng)
            group.keep(changes)
            rows = changed(rows, changes)
            stage.run(0.1)
            if step % 10 == 0:
                assert group.rows() == rows
        stage.heal()
        assert group.rows() == rows
        stage.run(10.0)
        assert [group.rows_at(name) for name in group.names] == [rows] * count
        assert stage.logged("snapshot_taken")
        assert not stage.logged("handler_failed")
