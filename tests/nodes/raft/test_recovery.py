"""Which entries a peer keeps and which it owes, after each kind of loss in its journal. Pure."""

from __future__ import annotations

import pytest

from nodes.raft.core import HardState
from nodes.raft.recovery import UNKNOWN_VOTE, LogRecovery, RaftRecord, facts_of
from tests.nodes.raft.group import entry

STATE = HardState(5, "p1")


def record(previous: tuple[int, int], *terms: int, state: HardState = STATE, **marks: bool) -> RaftRecord:
    """Return entries of these terms, which follow the entry with the term and index `previous`."""
    return RaftRecord(state, previous[1], previous[0], tuple(map(entry, terms)), **marks)


def recovered(*records: RaftRecord | None, snapshot: tuple[int, int] = (0, 0)) -> LogRecovery:
    """Return the recovery after these records. None is a hole."""
    recovery = LogRecovery(snapshot[1], snapshot[0])
    for each in records:
        if each is None:
            recovery.lose()
        else:
            recovery.take(each)
    return recovery


@pytest.mark.parametrize(
    ("records", "snapshot", "terms", "owed"),
    [
        ([record((0, 0), 1, 1, 1), record((1, 1), 2)], (0, 0), [1, 2], (0, 0)),
        ([record((0, 0), 1, 1), None, record((1, 2), 2)], (0, 0), [1, 1, 2], (0, 0)),
        ([record((0, 0), 1, 1), None, record((1, 3), 2)], (0, 0), [1, 1], (2, 4)),
        ([record((0, 0), 1, 1), None, record((2, 2), 2)], (0, 0), [1, 1], (2, 3)),
        ([record((0, 0), 1, 3), None, record((2, 2), 2)], (0, 0), [1, 3], (2, 3)),
        ([record((0, 0), 1), None, record((1, 3), state=HardState(5, "p1", 4, 1))], (0, 0), [1], (4, 1)),
        ([record((0, 0), 1), None, record((2, 3), state=HardState(5, "p1", 1, 9))], (0, 0), [1], (2, 3)),
        ([record((0, 0), 1, 1, 2)], (1, 2), [2], (0, 0)),
        ([record((0, 0), 1), record((1, 1), 2, 3)], (2, 2), [3], (0, 0)),
        ([record((0, 0), 1, 1, 1)], (2, 2), [], (0, 0)),
        ([record((0, 0), 1, 1, 1), record((2, 2), 3, is_carried=True)], (2, 2), [3], (0, 0)),
        ([record((0, 0), 1, 1, 1), record((1, 1), 1, is_carried=True, has_more=True)], (1, 1), [1, 1], (0, 0)),
        ([record((0, 0), 1, 1, 1), None, record((1, 1), 2, is_carried=True)], (1, 1), [2], (0, 0)),
        ([record((0, 0), 1, 3, 3), None, record((1, 1), 2, is_carried=True)], (1, 1), [2], (0, 0)),
        ([record((1, 3), 1)], (1, 2), [], (1, 4)),
        ([record((2, 3), state=HardState(5, "p1", 2, 3))], (2, 3), [], (0, 0)),
        ([record((2, 3), state=HardState(5, "p1", 2, 4))], (2, 3), [], (2, 4)),
    ],
    ids=[
        "overwritten",
        "a hole without entries",
        "a hole with an entry",
        "a hole that overwrote an entry",
        "a hole that overwrote an entry of a later term",
        "a greater debt from before",
        "a lesser debt from before",
        "the own snapshot",
        "records from before the own snapshot",
        "a snapshot of another log",
        "the journal after a snapshot of another log",
        "torn carried records",
        "a carried conflict",
        "a carried conflict with a later term",
        "an older snapshot",
        "a debt that the snapshot pays",
        "a debt beyond the snapshot",
    ],
)
def test_a_peer_keeps_the_entries_that_fit_together_and_owes_the_rest(
    records: list[RaftRecord | None], snapshot: tuple[int, int], terms: list[int], owed: tuple[int, int]
) -> None:
    recovery = recovered(*records, snapshot=snapshot)

    assert [each.term for each in recovery.entries] == terms
    assert recovery.hard_state == HardState(5, "p1", *owed)


@pytest.mark.parametrize(("is_carried", "has_more"), [(False, False), (False, True), (True, False), (True, True)])
def test_after_a_hole_each_record_shows_the_end_but_an_unfinished_carry(is_carried: bool, has_more: bool) -> None:
    assert not recovered(record((0, 0), 1), None).is_known

    recovery = recovered(None, record((0, 0), 1, is_carried=is_carried, has_more=has_more))

    assert recovery.is_known == (not (is_carried and has_more))


@pytest.mark.parametrize(
    ("kept", "lost", "lost_end", "expected"),
    [
        (HardState(5, "p1"), HardState(5, "p1"), (1, 2), HardState(5, "p1")),
        (HardState(5, "p1"), HardState(5, "p1"), (1, 3), HardState(5, "p1", 1, 3)),
        (HardState(5, "p1"), HardState(6), (2, 1), HardState(6, "", 2, 1)),
        (HardState(5, "p1"), HardState(6, "p2"), (1, 2), HardState(6, UNKNOWN_VOTE)),
        (HardState(5), HardState(5, "p2"), (1, 2), HardState(5, UNKNOWN_VOTE)),
        (HardState(5), HardState(5), (1, 2), HardState(5)),
        (HardState(5), HardState(4, "p2"), (1, 1), HardState(5)),
        (HardState(5), HardState(5, "", 3, 7), (1, 3), HardState(5, "", 3, 7)),
        (HardState(5, "", 3, 7), HardState(5), (1, 3), HardState(5, "", 3, 7)),
    ],
)
def test_a_lost_end_takes_back_no_term_no_vote_and_no_debt(
    kept: HardState, lost: HardState, lost_end: tuple[int, int], expected: HardState
) -> None:
    recovery = recovered(record((0, 0), 1, 1, state=kept))

    recovery.lose_end(facts_of(lost, lost_end))

    assert recovery.hard_state == expected
