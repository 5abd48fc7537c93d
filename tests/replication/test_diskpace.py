"""When a disk counts as slow, when its leader hands over, and how long an election waits for it. Pure."""

from __future__ import annotations

import pytest

from zactor.replication.log.diskpace import (
    OUTRUN_FACTOR,
    PATIENCE_NS_MAX,
    REMEMBERED_NS,
    SLOW_COUNT,
    SLOW_NS,
    STALLED_NS,
    DiskPace,
)


def saved(*times_ns: int, is_electing: bool = False) -> DiskPace:
    """Return the pace after saves that took these times, and that all ended at time 0."""
    pace = DiskPace()
    for took_ns in times_ns:
        pace.begin(-took_ns)
        pace.end(0, has_more=False, is_electing=is_electing)
    return pace


def test_a_disk_is_slow_after_slow_saves_in_a_row_and_for_a_while() -> None:
    almost = [SLOW_NS] * (SLOW_COUNT - 1)

    assert saved(*almost, SLOW_NS - 1, *almost).trouble(0) == ""
    assert saved(*almost, SLOW_NS).trouble(REMEMBERED_NS - 1) == "slow"
    assert saved(*almost, SLOW_NS).trouble(REMEMBERED_NS) == ""


def test_a_disk_stalls_by_its_oldest_save_in_progress() -> None:
    pace = DiskPace()
    pace.begin(0)
    pace.begin(5)

    assert (pace.trouble(STALLED_NS - 1), pace.trouble(STALLED_NS)) == ("", "stalled")
    pace.end(10, has_more=True, is_electing=False)
    assert (pace.trouble(STALLED_NS + 9), pace.trouble(STALLED_NS + 10)) == ("", "stalled")
    pace.forget()
    assert pace.trouble(2 * STALLED_NS) == ""


@pytest.mark.parametrize(("quorum_ns", "limit_ns"), [(1, SLOW_NS), (SLOW_NS, OUTRUN_FACTOR * SLOW_NS)])
def test_a_leader_hands_over_once_for_each_second_in_which_others_are_much_faster(
    quorum_ns: int, limit_ns: int
) -> None:
    pace = DiskPace()
    pace.begin(0)
    assert not pace.should_hand_over(10 * STALLED_NS, STALLED_NS)  # nobody is known to be faster
    pace.on_quorum(quorum_ns)
    pace.on_quorum(limit_ns)
    assert not pace.should_hand_over(limit_ns - 1, STALLED_NS)

    assert [pace.should_hand_over(limit_ns, STALLED_NS // 2) for _ in range(4)] == [False, True, False, True]

    pace.end(limit_ns, has_more=True, is_electing=False)
    assert (pace.is_behind, pace.is_usual(limit_ns)) == (True, False)
    pace.end(2 * limit_ns, has_more=True, is_electing=False)
    assert (pace.is_behind, pace.is_usual(limit_ns)) == (False, True)


@pytest.mark.parametrize(
    ("took_ns", "patience_ns"), [(SLOW_NS // 2 - 1, 0), (SLOW_NS // 2, SLOW_NS), (PATIENCE_NS_MAX, PATIENCE_NS_MAX)]
)
def test_an_election_waits_twice_as_long_as_a_slow_save_took_within_a_bound(took_ns: int, patience_ns: int) -> None:
    pace = saved(took_ns, is_electing=True)

    assert not pace.delays_election(patience_ns)
    assert pace.delays_election(max(0, patience_ns - 1)) == bool(patience_ns)
    assert not saved(took_ns).delays_election(0)


def test_a_slow_save_of_long_ago_delays_no_election_and_one_in_progress_does() -> None:
    pace = saved(SLOW_NS)
    pace.on_election(REMEMBERED_NS)
    pace.begin(REMEMBERED_NS)

    assert not pace.delays_election(REMEMBERED_NS + SLOW_NS // 2 - 1)
    assert pace.delays_election(REMEMBERED_NS + SLOW_NS // 2)
