"""A snapshot leaves `keep_bytes` of the log for slow peers, and all slots that acceptors without a machine need."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from nodes.paxos.snapshots import PaxosSnapshots
from nodes.raft.snapshots import RaftSnapshots
from tests.nodes.paxos.test_acceptor import accept, beat, in_role
from tests.nodes.raft.test_follower import follower


def member(core: object, keep_bytes: int) -> Any:
    return SimpleNamespace(core=core, _member_parts=SimpleNamespace(snapshotter=SimpleNamespace(keep_bytes=keep_bytes)))


@pytest.mark.parametrize(("keep_bytes", "first_index"), [(0, 4), (2, 2), (9, 1)])
def test_the_entries_that_stay_have_just_more_than_keep_bytes(keep_bytes: int, first_index: int) -> None:
    raft = follower(1, 1, 1, 1, 1, committed=4)
    paxos = in_role()
    paxos.receive("p1", accept(1, *[b"x"] * 5, chosen=4), 0)
    paxos.ready()

    RaftSnapshots(member(raft, keep_bytes), None).compact(4)
    PaxosSnapshots(member(paxos, keep_bytes), None).compact(4)

    assert (raft.log.first_index, paxos.slots.collected + 1) == (first_index, first_index)


def test_a_snapshot_right_after_an_installed_one_finds_no_entry_to_keep() -> None:
    raft = follower()
    assert raft.install(raft.log.members, 4, 1)

    RaftSnapshots(member(raft, 0), None).compact(4)

    assert (raft.log.first_index, raft.log.last_index) == (5, 4)


def test_a_replica_beside_separate_acceptors_keeps_the_slots_that_are_not_covered() -> None:
    paxos = in_role(is_acceptor=False)
    paxos.receive("p1", accept(1, *[b"x"] * 5), 0)
    paxos.receive("p1", beat(chosen=5, covered=3), 0)
    paxos.ready()

    PaxosSnapshots(member(paxos, 0), None).compact(5)

    assert paxos.slots.collected == 2
