"""Which digests of peers are compared, and when a difference begins and ends."""

from __future__ import annotations

import pytest

from zactor.replication.guards.comparing import TIE_NS, Comparison, Difference, DigestReport, StateDigest


def verdict(comparison: Comparison, applied: int, index: int, own: str, *others: str) -> Difference | None:
    """Give each peer one more digest, of which the others report only this one."""
    comparison.add(StateDigest(applied, index, ord(own)))
    digests = {f"p{number}": StateDigest(applied, index, ord(each)) for number, each in enumerate(others)}
    comparison.hear([DigestReport(node, 1, (digest,)) for node, digest in digests.items()])
    comparison.judge(digests.keys(), 0)
    return comparison.difference


@pytest.mark.parametrize(
    ("code", "reported", "finding"),
    [
        (5, StateDigest(5, 10, 5, 5), ""),
        (5, StateDigest(5, 10, 4, 4), "differs"),
        (5, StateDigest(5, 10, 6, 6), "differs"),
        (5, StateDigest(5, 10, 4, 5), "unstable"),
        (5, StateDigest(5, 10, 6, 5), "unstable"),
        (5, StateDigest(4, 10, 6, 6), ""),
        (5, StateDigest(6, 10, 6, 6), ""),
        (4, StateDigest(5, 10, 6, 6), ""),
        (6, StateDigest(5, 10, 6, 6), ""),
    ],
)
def test_only_digests_of_the_same_code_and_count_of_commands_are_compared(code, reported, finding):
    comparison = Comparison("me", 5)
    comparison.add(StateDigest(5, 10, 5, 5))
    comparison.hear([DigestReport(node, code, (reported,)) for node in "pq"])

    comparison.judge(["p", "q"], 0)

    assert (comparison.difference is not None, comparison.is_unstable) == (finding == "differs", finding == "unstable")


def test_an_agreement_on_the_entry_before_a_difference_does_not_end_it():
    comparison = Comparison("me", 1)
    verdict(comparison, 1, 10, "a", "a", "a")

    assert verdict(comparison, 2, 11, "a", "b", "b") == Difference(11, 11, ("p0", "p1"), False)
    assert verdict(comparison, 1, 10, "a", "a", "a") == Difference(11, 11, ("p0", "p1"), False)


def test_a_peer_agrees_only_with_reports_and_an_agreement_outdates_earlier_differences():
    comparison = Comparison("me", 1)
    verdict(comparison, 1, 10, "X")
    verdict(comparison, 2, 11, "b")

    for digest, difference in (((1, 10, 0), Difference(1, 10, ("p", "q"), False)), ((2, 11, ord("b")), None)):
        comparison.hear([DigestReport(node, 1, (StateDigest(*digest),)) for node in "pq"])
        comparison.judge(["p", "q"], 0)
        assert comparison.difference == difference
    comparison.hear([DigestReport(node, 1, (StateDigest(1, 10, 0),)) for node in "pq"])
    comparison.judge(["p", "q"], 0)
    assert comparison.difference is None


def test_peers_that_correct_their_digest_of_the_same_entry_change_the_verdict():
    comparison = Comparison("me", 1)

    assert verdict(comparison, 1, 10, "a", "a", "a") is None
    assert verdict(comparison, 1, 10, "a", "b", "b") == Difference(1, 10, ("p0", "p1"), False)
    assert verdict(comparison, 1, 10, "a", "a", "a") is None


def test_a_minority_that_agrees_ends_no_difference_however_long_the_others_are_silent():
    comparison = Comparison("me", 1)
    verdict(comparison, 1, 10, "a", *"bbbb")
    comparison.add(StateDigest(2, 20, 0))

    for nodes, differs in ((["p0"], True), (["p0", "p1"], False)):
        comparison.hear([DigestReport(node, 1, (StateDigest(2, 20, 0),)) for node in nodes])
        for now_ns in (0, TIE_NS):
            comparison.judge(["p0", "p1", "p2", "p3"], now_ns)
        assert (comparison.difference is not None) == differs
