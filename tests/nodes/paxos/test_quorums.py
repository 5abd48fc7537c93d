"""Ballots and quorums: any two that have to meet do."""

from __future__ import annotations

from itertools import combinations

import pytest

from nodes.paxos.ballots import ZERO, Ballot
from nodes.paxos.quorums import Quorums, flexible
from zactor.errors import UserError
from zactor.message import decoder, encode


def test_section_2_5_no_two_proposers_ever_have_the_same_ballot() -> None:
    seen = {ZERO}
    highest = ZERO
    for proposer in ("p1", "p2", "p2", "p1", "p1"):
        ballot = highest.next_for(proposer)
        assert ballot > highest
        assert ballot not in seen
        seen.add(ballot)
        highest = ballot

    assert ZERO.next_for("p1") != ZERO.next_for("p2")


def test_a_ballot_is_ordered_by_number_and_then_by_name() -> None:
    assert ZERO < Ballot(1, "p1") < Ballot(1, "p2") < Ballot(2, "p1") < Ballot(10, "p1")


def test_a_ballot_and_quorums_come_back_from_the_wire() -> None:
    assert decoder(Ballot)(encode(Ballot(3, "p1"))) == Ballot(3, "p1")
    assert decoder(Quorums)(encode(flexible("abc"))) == flexible("abc")


@pytest.mark.parametrize("count", range(1, 8))
def test_every_quorum_of_phase_1_meets_every_quorum_of_phase_2(count: int) -> None:
    acceptors = [f"a{number}" for number in range(count)]
    allowed = 0
    for phase1 in range(1, count + 1):
        for phase2 in range(1, count + 1):
            meets = all(
                set(one) & set(two)
                for one in combinations(acceptors, phase1)
                for two in combinations(acceptors, phase2)
            )
            try:
                flexible(acceptors, phase1, phase2)
            except UserError:
                assert not meets, f"{phase1} and {phase2} of {count} meet"
            else:
                assert meets, f"{phase1} and {phase2} of {count} need not meet"
                allowed += 1
    assert allowed == count * (count + 1) // 2


def test_quorums_that_need_not_intersect_are_refused_with_the_mend() -> None:
    with pytest.raises(UserError, match=r"expected phase1 \+ phase2 > 5, such as phase1 = 4"):
        flexible("abcde", 3, 2)


@pytest.mark.parametrize(("phase1", "phase2"), [(-1, 3), (3, -1), (4, 1), (1, 4), (-1, 5)])
def test_a_quorum_of_nobody_or_of_more_than_all_is_refused(phase1: int, phase2: int) -> None:
    with pytest.raises(UserError, match=r"expected a quorum of 1 to 3 \(the number of acceptors\)"):
        flexible("abc", phase1, phase2)


@pytest.mark.parametrize("acceptors", ["", "aba"])
def test_there_is_an_acceptor_and_each_is_there_once(acceptors: str) -> None:
    with pytest.raises(UserError, match="expected at least one name and no duplicates"):
        flexible(acceptors)


def test_only_acceptors_count_and_each_once() -> None:
    quorums = flexible("abcd", 3, 2)

    assert not quorums.has_phase1(["a", "b", "b", "x"])
    assert quorums.has_phase1({"a": 1, "b": 2, "c": 3})
    assert not quorums.has_phase2(["a", "x", "a"])
    assert quorums.has_phase2(["a", "d"])


def test_a_size_that_is_not_said_is_a_majority() -> None:
    assert flexible("abc", 0, 0) == flexible("abc") == flexible("abc", 2, 2)
    assert flexible("abcde", 0, 4) == flexible("abcde", 3, 4)


def test_a_majority_is_more_than_half() -> None:
    sizes = [(flexible(range_).phase1, flexible(range_).phase2) for range_ in ("a", "ab", "abc", "abcd", "abcde")]

    assert sizes == [(1, 1), (2, 2), (2, 2), (3, 3), (3, 3)]
