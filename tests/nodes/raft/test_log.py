"""The log in memory agrees with a plain list, through merges and compactions."""

from __future__ import annotations

from random import Random

import pytest

from nodes.raft.log import RaftLog, members_entry
from nodes.raft.members import Members
from nodes.raft.messages import LogEntry
from tests.nodes.raft.group import entry

FIRST = Members(("first",))


def assert_agrees(log: RaftLog, entries: list[LogEntry], named: dict[LogEntry, Members], compacted: int) -> None:
    terms = [0, *(each.term for each in entries)]
    members = [FIRST]
    for each in entries:
        members.append(named.get(each, members[-1]))
    kept = range(compacted, len(terms))
    assert (log.first_index, log.last_index, log.last_term) == (compacted + 1, len(entries), terms[-1])
    assert list(log.slice(log.first_index, log.last_index)) == entries[compacted:]
    assert [log.term(index) for index in range(compacted - 1, len(terms) + 1)] == [None, *terms[compacted:], None]
    assert [log.members_at(index) for index in kept] == members[compacted:]
    assert log.members == members[-1]
    assert log.members_index == max(index for index in kept if index == compacted or entries[index - 1] in named)
    for limit in (len(entries) - 1, len(entries) + 1):
        for term in (terms[-1] - 1, terms[-1]):
            found = max((index for index in kept if index <= limit and terms[index] <= term), default=compacted)
            assert log.agreement(limit, term) == (found, terms[found])


def test_the_log_is_a_list_that_is_cut_only_at_a_conflict() -> None:
    rng = Random(1)
    log = RaftLog(FIRST)
    entries: list[LogEntry] = []
    named: dict[LogEntry, Members] = {}
    compacted = 0

    for term in range(1, 100):
        members = Members((f"p{term}",))
        named[members_entry(term, members)] = members
        shared = rng.randint(compacted, len(entries))
        previous = rng.randint(compacted, shared)
        new = tuple(rng.choices([entry(term), members_entry(term, members)], k=rng.randrange(3)))
        assert log.merge(previous, (*entries[previous:shared], *new)) == (shared + 1, new)
        if new:
            entries[shared:] = new
        if rng.random() < 0.2:
            compacted = rng.randint(compacted, len(entries))
            log.compact(compacted)

        assert_agrees(log, entries, named, compacted)


@pytest.mark.parametrize(("size_max", "count"), [(0, 1), (5, 1), (6, 2), (8, 2), (9, 3)])
def test_a_slice_has_the_entries_that_fit_and_at_least_one(size_max: int, count: int) -> None:
    log = RaftLog(FIRST, entries=[entry(1, b"abc")] * 3)

    assert len(log.slice(1, 3, size_max)) == count
