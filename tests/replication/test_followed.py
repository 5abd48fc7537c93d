"""Two members agree on the nodes that their group has followed, whichever changes each has missed."""

from __future__ import annotations

from random import Random

import pytest

from tests.nodes.raft.disks import StepDisk, run
from zactor.replication.followed import UNCONFIRMED, Followed
from zactor.replication.identity import IDENTITY, PeerMemory, recall, write_down
from zactor.storage.journal import record

FIRST = Followed(frozenset("abc"), {})


def test_only_the_nodes_that_enter_or_leave_get_the_index() -> None:
    assert FIRST.changed_to("abd", 7).confirmed(8).confirmed(9) == Followed(frozenset("abd"), {"c": 8, "d": 7})


def test_no_member_takes_over_that_a_follower_has_seen_a_node_leave() -> None:
    left = FIRST.changed_to("ab", 7)

    assert left == Followed(frozenset("ab"), {"c": UNCONFIRMED})
    assert FIRST.updated_by(left, "abc") == FIRST


def test_a_member_that_catches_up_does_not_undo_a_later_change() -> None:
    later = FIRST.changed_to("ab", 7).confirmed(7)

    assert later.changed_to("abc", 6) == later
    assert later.changed_to("abc", 7).nodes == FIRST.nodes


def test_a_change_is_taken_over_only_if_it_is_later_and_a_node_enters_only_if_it_is_linked() -> None:
    left = FIRST.changed_to("ab", 0).confirmed(0)
    returned = left.changed_to("abcd", 9)

    assert FIRST.updated_by(left, "ab") == left
    assert left.updated_by(returned, "abc") == Followed(frozenset("abc"), {"c": 9})
    assert returned.updated_by(left, "abcd") == returned.updated_by(FIRST, "abcd") == returned


def test_a_leader_writes_down_a_node_that_it_removes_even_if_it_never_followed_the_node() -> None:
    entered = FIRST.changed_to("abcd", 9)
    removing = FIRST.confirmed(10, removing="d")

    assert entered.updated_by(removing, "abcd") == removing.updated_by(entered, "abcd") == removing
    assert removing == entered.confirmed(10, removing="d") == Followed(FIRST.nodes, {"d": 10})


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
        witness = witness.changed_to(nodes, index).confirmed(index)
        if rng.random() < 0.3:
            absent = absent.changed_to(nodes, index)

        assert absent.updated_by(witness, "abcde").nodes == witness.nodes
        assert witness.updated_by(absent, "abcde").nodes == witness.nodes
