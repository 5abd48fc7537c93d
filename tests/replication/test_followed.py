"""Two members agree on the nodes that their group has followed, whichever changes each has missed."""

from __future__ import annotations

from random import Random

import pytest

from tests.nodes.raft.disks import StepDisk, run
from zactor.replication.followed import Followed
from zactor.replication.identity import IDENTITY, PeerMemory, recall, write_down
from zactor.storage.journal import record

FIRST = Followed(frozenset("abc"), {})


def test_only_the_nodes_that_enter_or_leave_get_the_index() -> None:
    assert FIRST.changed_to("abd", 7).changed_to("ab", 9) == Followed(frozenset("ab"), {"c": 7, "d": 9})


def test_a_member_that_catches_up_does_not_undo_a_later_change() -> None:
    later = FIRST.changed_to("ab", 7)

    assert later.changed_to("abc", 6) == later
    assert later.changed_to("abc", 7).nodes == FIRST.nodes


def test_a_change_is_taken_over_only_if_it_is_later_and_its_node_is_known() -> None:
    left = FIRST.changed_to("ab", 0)
    returned = left.changed_to("abcd", 9)

    assert FIRST.updated_by(left, among="abc") == left
    assert left.updated_by(returned, among="abc") == Followed(frozenset("abc"), {"c": 9})
    assert returned.updated_by(left, among="abcd") == returned.updated_by(FIRST, among="abcd") == returned
    assert left.updated_by(left.changed_to("abc", 0), among="abc") == left


def test_the_indices_are_stored_and_a_file_without_any_has_the_bytes_of_0_5_0() -> None:
    disk = StepDisk()
    known = PeerMemory(1, followed=("a",), followed_since={"b": 7})
    run(write_down(disk, known))
    assert run(recall(disk, Random(1), has_log=False)) == known

    run(write_down(disk, PeerMemory(1)))

    async def stored() -> bytes:
        return await disk.read(IDENTITY)

    assert run(stored()) == record(bytes.fromhex("9801a080900090a090"))


@pytest.mark.parametrize("seed", range(20))
def test_a_member_that_has_missed_any_changes_learns_them_from_a_witness(seed: int) -> None:
    rng = Random(seed)
    witness = absent = FIRST
    for index in range(1, 30):
        nodes = rng.sample("abcde", rng.randint(1, 5))
        witness = witness.changed_to(nodes, index)
        if rng.random() < 0.3:
            absent = absent.changed_to(nodes, index)

        assert absent.updated_by(witness, among="abcde").nodes == witness.nodes
        assert witness.updated_by(absent, among="abcde").nodes == witness.nodes
