"""Everything at once, at random, over cores alone: no two values are chosen for a slot, and in the end all agree."""

from __future__ import annotations

from functools import partial
from random import Random

import pytest

from nodes.paxos.core import MultiPaxos, PaxosSettings
from nodes.paxos.quorums import flexible
from tests.nodes.paxos.group import MS, Group, Peer, all_agree, happened


def happen(group: Group, chance: Random) -> None:
    """One of the things that can happen to a group, and something to do for who leads."""
    up = [peer for peer in group.peers.values() if peer.core is not None]
    down = [peer for peer in group.peers.values() if peer.core is None]
    names = list(group.peers)
    what = chance.random()
    if what < 0.08 and len(up) > len(names) // 2:
        group.kill(chance.choice(up).name)
    elif what < 0.2 and down:
        group.start(chance.choice(down).name)
    elif what < 0.27:
        one = chance.choice(names)
        group.cuts = {(one, other) for other in names}
        if chance.random() < 0.5:
            group.cuts |= {(other, one) for other in names}
    elif what < 0.4:
        group.cuts = set()
    elif what < 0.5 and up:
        group.collect(chance.choice(up).name)
    for peer in up:
        if peer.core is not None and peer.core.leadership is not None:
            for _ in range(chance.randrange(5)):
                group.propose(peer.name, b"%d" % group.events)
            if chance.random() < 0.03:
                group.do(peer.name, partial(MultiPaxos.resign, helps=chance.random() < 0.5))
            elif chance.random() < 0.05:
                change_acceptors(group, peer, chance)


def change_acceptors(group: Group, leader: Peer, chance: Random) -> None:
    """Some of those who can be, with quorums of any size that intersect."""
    peers = [peer for peer in group.peers.values() if peer.is_acceptor]
    count = chance.randrange(1, len(peers) + 1)
    phase2 = chance.randrange(1, count + 1)
    names = [peer.identity for peer in chance.sample(peers, count)]
    group.do(leader.name, lambda core: core.reconfigure(flexible(names, count + 1 - phase2, phase2)))


def delay_ns(chance: Random, lost: float) -> int | None:
    """How long a message is on its way; a few for long, and that part for ever."""
    longest_ns = 60 * MS if chance.random() < 0.05 else 3 * MS
    return None if chance.random() < lost else chance.randrange(10_000, longest_ns)


def at_random(seed: int) -> Group:
    """A group to which everything has happened; it is checked at each step. In a quarter the roles are apart."""
    count = 3 + 2 * (seed % 3)
    names = [f"p{number}" for number in range(count)]
    phase2 = 1 + (seed // 3) % (count // 2 + 1)
    replicas = 2 + seed % 2 if seed % 4 == 1 else 0
    settings = PaxosSettings(unpaced_size_max=0) if seed % 5 < 2 else PaxosSettings()
    quorums = flexible(names, count + 1 - phase2, phase2)
    group = Group(count, seed, quorums=quorums, settings=settings, replicas=replicas)
    chance = group.rng
    group.doubling = 0.05
    lost = 0.03 * (1 + seed % 8)
    group.delay_ns = lambda _source, _target: delay_ns(chance, lost)
    group.sync_ns = lambda: chance.randrange(50_000, 5_000_000)
    for _ in range(200):
        group.run(chance.randrange(1, 60))
        happen(group, chance)
    return group


@pytest.mark.extra(but_every=5)
@pytest.mark.parametrize("seed", range(20))
def test_no_two_values_are_chosen_whatever_happens(seed: int) -> None:
    all_agree(at_random(seed))


@pytest.mark.extra
def test_what_is_rare_does_happen() -> None:
    groups = [at_random(seed) for seed in range(20)]

    for event in ("values_adopted", "gap_filled", "preempted"):
        assert [group for group in groups if happened(group, event)], event
    assert sum(group.installed for group in groups) > 5
    assert sum(len(group.chosen) for group in groups) > 1_000
