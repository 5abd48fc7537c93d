"""Placement: zones first, then room, and the same choice wherever it is made."""

from __future__ import annotations

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from nodes.files.messages import SMALL_SIZE_MAX, chunk_id
from nodes.files.metaserver.placement import (
    NEIGHBOURS,
    Move,
    ServerCandidate,
    Site,
    Sites,
    choose,
    fits,
    footprint,
    lot_of,
)

GIB = 1 << 30

candidates = st.lists(
    st.tuples(st.sampled_from("abc"), st.integers(0, 1 << 50)), max_size=8
).map(lambda found: [ServerCandidate(number, zone, free) for number, (zone, free) in enumerate(found)])  # fmt: skip


def servers(*zones: str, free: int = GIB) -> list[ServerCandidate]:
    return [ServerCandidate(number, zone, free) for number, zone in enumerate(zones)]


@given(candidates, st.integers(0, 8), st.integers(1, 1 << 62), st.lists(st.sampled_from("abcd"), max_size=3))
def test_the_chosen_are_different_as_many_as_there_are_and_always_the_same(
    found: list[ServerCandidate], count: int, lot: int, used: list[str]
) -> None:
    chosen = choose(found, count, lot, used)

    assert len(chosen) == len(set(chosen)) == min(count, len(found))
    assert set(chosen) <= {candidate.number for candidate in found}
    assert choose(found, count, lot, used) == chosen


@given(candidates, st.integers(0, 8), st.integers(1, 1 << 62), st.lists(st.sampled_from("abcd"), max_size=3))
def test_no_zone_gets_a_second_copy_while_another_can_take_it(
    found: list[ServerCandidate], count: int, lot: int, used: list[str]
) -> None:
    zone = {candidate.number: candidate.zone for candidate in found}
    left = Counter(zone.values())
    copies = Counter(used)
    for number in choose(found, count, lot, used):
        assert copies[zone[number]] == min(copies[other] for other in left if left[other])
        copies[zone[number]] += 1
        left[zone[number]] -= 1


def test_copies_are_spread_over_zones() -> None:
    for chunk in range(1, 200):
        chosen = choose(servers("a", "a", "a", "b", "c"), 3, chunk)
        assert sorted(chosen)[1:] == [3, 4]
        assert choose(servers("a", "a", "b"), 1, chunk, ["a"]) == (2,)


def test_servers_get_chunks_in_proportion_to_their_room() -> None:
    found = [ServerCandidate(0, "", GIB), ServerCandidate(1, "", 3 * GIB), ServerCandidate(2, "", 0)]
    taken = Counter(choose(found, 1, chunk << 16)[0] for chunk in range(4_000))

    assert taken[2] == 0
    assert 900 < taken[0] < 1_100


def test_the_first_of_a_chain_is_not_always_the_same() -> None:
    firsts = Counter(choose(servers("a", "b", "c"), 2, chunk << 16)[0] for chunk in range(3_000))

    assert all(900 < count < 1_100 for count in firsts.values())


def test_small_chunks_of_inodes_in_a_row_are_one_lot() -> None:
    inodes = range(5 * NEIGHBOURS, 6 * NEIGHBOURS)
    before, after = inodes[0] - 1, inodes[-1] + 1

    (lot,) = {lot_of(chunk_id(inode, 0), footprint(SMALL_SIZE_MAX)) for inode in inodes}

    assert lot not in {lot_of(chunk_id(inode, 0), footprint(SMALL_SIZE_MAX)) for inode in (before, after)}
    assert lot_of(chunk_id(inodes[0], 3), 1) == lot


def test_each_large_chunk_is_a_lot_of_its_own() -> None:
    chunks = [chunk_id(inode, index) for inode in range(1, 2 * NEIGHBOURS) for index in range(3)]

    assert len({lot_of(chunk, footprint(SMALL_SIZE_MAX + 1)) for chunk in chunks}) == len(chunks)


def test_small_chunks_are_spread_lot_by_lot() -> None:
    found = [ServerCandidate(0, "", GIB), ServerCandidate(1, "", 3 * GIB), ServerCandidate(2, "", 0)]
    lots = (lot_of(chunk_id(inode, 0), 100) for inode in range(0, 4_000 * NEIGHBOURS, NEIGHBOURS))
    taken = Counter(choose(found, 1, lot)[0] for lot in lots)

    assert taken[2] == 0
    assert 900 < taken[0] < 1_100


@given(st.integers(0, 1 << 62), st.lists(st.integers(0, 10_000), min_size=4, max_size=4))
def test_one_lot_goes_to_the_same_servers_while_their_room_changes_a_little(lot: int, used: list[int]) -> None:
    """Or the small files of a moment would not share the syncs of few servers. Few lots are so near to the edge."""
    before = servers("", "", "", "", free=GIB)
    after = [ServerCandidate(each.number, "", each.free - less) for each, less in zip(before, used, strict=True)]
    near = [lot + index for index in range(20)]

    assert sum(choose(before, 2, each) != choose(after, 2, each) for each in near) <= 1


def test_room_counts_once_on_each_server() -> None:
    assert fits([10, 10], 10, 2)
    assert not fits([100], 10, 2)
    assert not fits([100, 9], 10, 2)
    assert fits([5, 5, 10], 10, 2)
    assert fits([], 0, 0)
    assert not fits([], 0, 1)


def test_a_chunk_takes_its_bytes_and_their_checksums() -> None:
    assert footprint(0) < footprint(1) < footprint(65_536) < footprint(65_537)
    assert footprint(64 << 20) - (64 << 20) == 4 * 1_024 + footprint(0)


# --- copies that would lie better elsewhere
def better(copies: list[Site], sites: list[Site], size: int, *, is_even: bool = True) -> Move | None:
    return Sites(sites).better([copy.name for copy in copies], size, is_even=is_even)


def site(name: str, zone: str, used: int = 50, free: int = GIB, *, is_leaving: bool = False) -> Site:
    return Site(name, zone, 100, used, 0 if is_leaving else free, is_leaving)


def test_a_copy_moves_away_from_a_server_that_is_leaving_before_all_else() -> None:
    copies = [site("a1", "a", 90), site("a2", "a", 90), site("b1", "b", 10, is_leaving=True)]
    others = [site("a3", "a", 0), site("b2", "b", 50), site("c1", "c", 80)]

    assert better(copies, [*copies, *others], 1) == Move("b1", "b2", "server_is_leaving")
    assert better(copies, [*copies, others[0]], 1) is None, "all would be in one zone"
    assert better(copies[1:], [*copies, *others], 1) == Move("b1", "b2", "server_is_leaving")


def test_a_copy_that_leaves_goes_to_a_zone_that_has_none() -> None:
    copies = [site("a1", "a", is_leaving=True), site("a2", "a")]

    assert better(copies, [*copies, site("a3", "a", 0), site("b1", "b", 99)], 1) == Move(
        "a1", "b1", "server_is_leaving"
    )


def test_a_copy_moves_from_two_in_a_zone_to_one_that_has_none() -> None:
    copies = [site("a1", "a", 60), site("a2", "a", 70), site("b1", "b", 90)]
    others = [site("b2", "b", 0), site("c1", "c", 80), site("c2", "c", 75), site("c3", "c", 0, free=0)]

    assert better(copies, [*copies, *others], 1) == Move("a2", "c2", "copies_lay_together")


def test_a_copy_moves_to_a_server_that_is_clearly_emptier_if_that_is_wanted() -> None:
    copies = [site("a1", "a", 60), site("b1", "b", 50)]

    assert better(copies, [*copies, site("c1", "c", 40)], 1) is None
    assert better(copies, [*copies, site("c1", "c", 40)], 1, is_even=False) == Move("a1", "c1", "server_was_fuller")
    assert better(copies, [*copies, site("c1", "c", 56)], 1, is_even=False) is None
    assert better(copies, [*copies, site("c1", "c", 40)], 11, is_even=False) is None, "it would be the fuller one then"


sites = st.lists(
    st.tuples(st.sampled_from("abc"), st.integers(0, 100), st.sampled_from([0, GIB]), st.booleans()),
    min_size=1, max_size=8,
).map(
    lambda found: [
        site(str(number), zone, used, free, is_leaving=is_leaving)
        for number, (zone, used, free, is_leaving) in enumerate(found)
    ]
)  # fmt: skip


@given(sites, st.integers(1, 4), st.integers(0, 30), st.booleans())
def test_moves_end_and_no_zone_loses_its_only_copy(found: list[Site], count: int, size: int, is_even: bool) -> None:
    copies = found[:count]
    for _ in range(100):
        move = better(copies, found, size, is_even=is_even)
        if move is None:
            return
        target = next(each for each in found if each.name == move.target)
        moved = [target if each.name == move.source else each for each in copies]
        assert target not in copies
        assert target.free
        assert len({each.zone for each in moved}) >= len({each.zone for each in copies})
        copies = moved
    raise AssertionError("it moves in circles")
