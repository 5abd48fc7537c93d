"""The lists of followed nodes, by which peers of this version and older ones tell each other who is kept out."""

from __future__ import annotations

from random import Random

import pytest

from tests.nodes.raft.disks import StepDisk, run
from zactor.replication.members.followed import UNDATED, Followed, kept_out_by
from zactor.replication.members.identity import PeerMemory
from zactor.replication.members.identity_file import IDENTITY, recall, write_down
from zactor.storage.journal import record

FIRST = Followed(frozenset("abc"), {})


def test_only_the_nodes_that_enter_or_leave_get_the_index() -> None:
    assert FIRST.changed_to("abd", 7, is_sure=True) == Followed(frozenset("abd"), {"c": 7, "d": 7})


def test_a_node_that_only_the_links_of_this_member_lack_gets_no_index() -> None:
    assert FIRST.changed_to("abd", 7, is_sure=False) == Followed(frozenset("abd"), {"c": UNDATED, "d": 7})


def test_a_member_that_catches_up_does_not_undo_a_later_change() -> None:
    later = FIRST.changed_to("ab", 7, is_sure=True)

    assert later.changed_to("abc", 6, is_sure=True) == later
    assert later.changed_to("abc", 7, is_sure=True).nodes == FIRST.nodes


@pytest.mark.parametrize(
    ("other", "out"),
    [
        (FIRST, "c"),
        (Followed(frozenset("ab"), {}), "c"),
        (Followed(frozenset("ab"), {"c": UNDATED}), "c"),
        (Followed(frozenset("ab"), {"c": 7}), ""),
        (Followed(frozenset("abcd"), {"d": 7}), "cd"),
    ],
)
def test_the_latest_change_of_any_list_says_whether_a_node_is_kept_out(other: Followed, out: str) -> None:
    assert kept_out_by([FIRST, other], {*"cd"}) == kept_out_by([other, FIRST], {*"cd"}) == {*out}


def test_the_indices_are_stored_and_a_file_without_any_has_the_bytes_of_0_5_0() -> None:
    disk = StepDisk()
    known = PeerMemory(1, followed=("a",), followed_since={"b": 7})
    run(write_down(disk, known))
    assert run(recall(disk, Random(1), has_log=False)) == known

    run(write_down(disk, PeerMemory(1)))

    async def stored() -> bytes:
        return await disk.read(IDENTITY)

    assert run(stored()) == record(bytes.fromhex("9801a080900090a090"))
