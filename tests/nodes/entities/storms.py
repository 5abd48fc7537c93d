"""Faults at random moments of founding and moving. `bin/fuzz entities/moves` runs many seeds."""

from __future__ import annotations

import random

from tests.nodes.entities.cluster import Cluster
from zactor.replication.members.resizing import LetGo, Welcome
from zactor.sim.world import Knobs


def storm(seed):
    rng = random.Random(seed)
    copies = rng.choice([1, 3, 3])
    knobs = Knobs(sync_ns=rng.choice([300_000, 5_000_000]), latency_ns=rng.choice([100_000, 3_000_000]))
    zones = rng.choice(["", "abcabc", "aabbcc"])
    with Cluster(3, copies, shards=3, seed=seed, zones=zones, write_s=0.15, repair_s=2, knobs=knobs) as cluster:
        cluster.run(1.3)
        for _ in range(8):
            cluster.run(rng.choice([0.003, 0.02, 0.1, 0.6]) * rng.random())
            rng.choice([_crash, _crash, _cut, _pause, _grow, _drain, _shrink, _lose])(cluster, rng)
        _heal(cluster)
        assert [len(row) for row in cluster.holders()] == [copies] * 3


def _heal(cluster):
    cluster.sim.network.heal()
    cluster.start(*cluster.members, run_s=1)
    cluster.agree(Welcome(coming=tuple(cluster.members)))
    cluster.settle()


def _crash(cluster, rng):
    for name in rng.sample(cluster.members, rng.choice([1, 1, 2, len(cluster.members)])):
        cluster.launcher.stop(name)
        if rng.random() < 0.5 and name in cluster.sim.machines:
            cluster.sim.machines[name].lose_power()
    cluster.run(rng.choice([0.01, 0.5, 2.2]))
    cluster.start(*cluster.members)
    cluster.run(rng.choice([0.2, 0.42]))


def _cut(cluster, rng):
    name, *others = rng.sample(cluster.members, rng.randint(2, len(cluster.members)))
    ways = [way for other in others for way in [(name, other), (other, name)][: rng.choice([1, 2, 2])]]
    for way in ways:
        cluster.sim.network.shut(*way)
    cluster.run(rng.choice([0.3, 1.5, 4.1]))
    cluster.sim.network.heal()


def _pause(cluster, rng):
    world = cluster.launcher.members[rng.choice(cluster.members)].world
    if world is not None:
        world.pause()
        cluster.run(rng.choice([0.3, 1.5, 4.1]))
        world.resume()


def _grow(cluster, rng):
    if len(cluster.members) < 5:
        cluster.add(f"carts/{len(cluster.members)}")
        cluster.run(0.2 + 0.25 * rng.random())


def _drain(cluster, _rng):
    """Begin to empty a process, as an `up` that is killed."""
    if len(cluster.members) > cluster.copies:
        cluster.tell(cluster.members, LetGo(going=(cluster.members[-1],)))


def _shrink(cluster, _rng):
    if len(cluster.members) > max(cluster.copies, 2):
        _heal(cluster)
        assert cluster.resize(len(cluster.members) - 1).word == "yes"


def _lose(cluster, rng):
    if cluster.copies == 1:
        return
    name = rng.choice(cluster.members)
    old = cluster.sim.machines[name].copy() if name in cluster.sim.machines and rng.random() < 0.5 else {}
    if any(cluster.counts.values()) or old or rng.random() < 0.3:
        _heal(cluster)
    cluster.kill(name)
    if name in cluster.sim.machines:
        cluster.put_back(name, old, rng.choice([None, "older" if old else "lost"]))
    cluster.start(name)
    _heal(cluster)
