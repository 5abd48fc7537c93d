"""When the logs of a group prove an entry to be committed, and where they differ. Pure."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from zactor.replication.log.log_comparison import COMMITTED, IN_SNAPSHOT, MISSING, LogWindow, compared, first_difference
from zactor.replication.log.log_pages import ListedEntry, LogOutline, QuorumRule

THREE = (QuorumRule(tuple("abc"), 2),)
FIVE = (QuorumRule(tuple("abcde"), 3),)
JOINT = (*THREE, QuorumRule(tuple("cde"), 2))


def raft(name: str, terms: list[int], first: int = 1, **outline: Any) -> LogWindow:
    """Return the log of a peer of three, which is in the term of its last entry."""
    last = first + len(terms) - 1
    usual = LogOutline(name, first, last, first - 1, THREE, last, terms[-1], terms[-1])
    entries = {index: ListedEntry(index, term, b"") for index, term in enumerate(terms, first)}
    return LogWindow(replace(usual, **outline), entries)


def paxos(name: str, ballots: dict[int, int], value: bytes = b"x", **outline: Any) -> LogWindow:
    """Return the slots of an acceptor of three, each with the number of its ballot."""
    usual = LogOutline(name, 1, max(ballots, default=0), 0, THREE, 16)
    entries = {slot: ListedEntry(slot, ballot, value, 0, "a") for slot, ballot in ballots.items()}
    return LogWindow(replace(usual, **outline), entries)


def by_name(logs: list[LogWindow]) -> dict[str, LogWindow]:
    return {log.outline.identity: log for log in logs}


def committed_in(logs: list[LogWindow]) -> list[tuple[int, int]]:
    return [
        (each.entry.index, each.entry.term) for each in compared(by_name(logs)) if COMMITTED in each.states.values()
    ]


RAFT = {
    "up to the commit index": ([raft("a", [1, 1, 1], committed=2)], [(1, 1), (2, 1)]),
    "one holder knows it": ([raft("a", [1], committed=1, quorums=FIVE), raft("b", [1], quorums=FIVE)], [(1, 1)]),
    "not the rival of a committed entry": ([raft("a", [1, 3], committed=2), raft("b", [1, 2])], [(1, 1), (2, 3)]),
    "as far as a majority has it": ([raft("a", [1, 1]), raft("b", [1])], [(1, 1)]),
    "before a committed entry": ([raft("a", [1, 2]), raft("b", [1, 2])], [(1, 1), (2, 2)]),
    "a newcomer is no voter": ([raft("a", [1]), raft("b~new", [1])], []),
    "one of two joint majorities": ([raft(name, [1], quorums=JOINT) for name in "abc"], []),
    "both joint majorities": ([raft(name, [1], quorums=JOINT) for name in "bcd"], [(1, 1)]),
    "the longer log has the members": ([raft("a", [1]), raft("b", [1, 1], quorums=FIVE)], []),
    "the later term has the members": ([raft("a", [1, 1, 1]), raft("b", [1, 2], quorums=FIVE)], []),
    "an absent voter may have a rival": ([raft("a", [1], term=3), raft("b", [1])], []),
    "a shorter log is no rival": (
        [raft("a", [1, 1], term=3), raft("b", [1, 1], term=3), raft("c", [1])],
        [(1, 1), (2, 1)],
    ),
    "a holder is no rival": ([raft("a", [1, 2, 4]), raft("b", [1, 2], term=4), raft("c", [1])], [(1, 1), (2, 2)]),
    "a later term is a rival": ([raft("a", [2], term=4), raft("b", [2], term=4), raft("c", [3])], []),
}

PAXOS = {
    "a chosen slot says nothing of earlier ones": ([paxos("a", {1: 1, 2: 1}), paxos("b", {2: 1})], [(2, 1)]),
    "a chosen value in each ballot": ([paxos("a", {1: 1}), paxos("b", {1: 2}, committed=1)], [(1, 1), (1, 2)]),
    "not another value": ([paxos("a", {1: 1}, b"y"), paxos("b", {1: 2}, committed=1)], [(1, 2)]),
    "while the acceptors are known": ([paxos(name, {16: 1, 17: 1}) for name in "ab"], [(16, 1)]),
    "not by the acceptors of later slots": (
        [paxos("a", {1: 1, 2: 1}), paxos("b", {1: 1, 2: 1}), paxos("c", {}, first_index=2, committed=1)],
        [(2, 1)],
    ),
    "the best informed peer has the acceptors": (
        [paxos("a", {2: 1, 3: 1}), paxos("b", {2: 1}, first_index=2, committed=1, quorums=FIVE)],
        [],
    ),
}


@pytest.mark.parametrize("case", RAFT)
def test_an_entry_of_raft_is_committed_only_with_a_proof(case: str) -> None:
    logs, committed = RAFT[case]

    assert committed_in(logs) == committed_in(logs[::-1]) == committed


@pytest.mark.parametrize("case", PAXOS)
def test_a_value_of_paxos_is_chosen_only_with_a_proof(case: str) -> None:
    logs, chosen = PAXOS[case]

    assert committed_in(logs) == committed_in(logs[::-1]) == chosen


def test_a_peer_has_an_entry_or_its_snapshot_or_lacks_it() -> None:
    logs = [raft("a", [1, 1], committed=2), raft("b", [1], first=2), raft("c", [1])]

    assert [list(each.states.values()) for each in compared(by_name(logs))] == [
        [COMMITTED, IN_SNAPSHOT, COMMITTED],
        [COMMITTED, COMMITTED, MISSING],
    ]


@pytest.mark.parametrize(
    ("logs", "index"),
    [
        ([raft("a", [1, 1]), raft("b", [1, 1])], None),
        ([raft("a", [1, 1]), raft("b", [1, 2])], 2),
        ([raft("a", [1, 1]), raft("b", [1])], 2),
        ([raft("a", [1, 1]), raft("b", [1], first=2)], None),
        ([raft("a", [1, 1]), raft("b", [2], first=2)], 2),
        ([raft("a", [1]), raft("b", [1], first=3)], 2),
        ([paxos("a", {1: 1, 3: 1}), paxos("b", {1: 2, 3: 1})], None),
        ([paxos("a", {1: 1}), paxos("b", {1: 1}, b"y")], 1),
    ],
)
def test_logs_differ_at_another_or_a_missing_entry_and_not_at_a_snapshot(logs: list[LogWindow], index: int) -> None:
    assert first_difference(by_name(logs), range(1, 4)) == index
