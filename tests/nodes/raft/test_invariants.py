"""The checks of Figure 3 find each wrong state that is put into real peers, and accept the right ones beside it."""

from __future__ import annotations

import pytest

from nodes.kv.invariants import leases_end
from nodes.raft.core import HardState
from nodes.raft.invariants import RaftIsSafe, agree
from nodes.raft.members import Members
from nodes.raft.messages import LogEntry, RemovePeer
from tests.nodes.raft.group import entry
from tests.nodes.raft.scripted import MACHINE, NODES, THREE, TOKEN, PreparedPeer, folder, submit
from zactor.replication.members.identity import PeerMemory
from zactor.replication.messages import OpenSession, Submit
from zactor.testing.stage import Stage

A, B, C = NAMES = NODES[:3]


class Checked:
    """Three real peers with empty logs, and their check. No time passes unless a test lets it."""

    def __init__(self, stage: Stage, members: Members = THREE) -> None:
        self._stage = stage
        for name in NAMES:
            files = folder(PeerMemory(TOKEN, name, dict.fromkeys(NAMES, TOKEN)), members, (), HardState())
            stage.add(name, PreparedPeer, machine=MACHINE, files=files, peers=sorted(set(NAMES) - {name}))
        stage.run(0.01)
        self.actors = {name: stage.actor(name) for name in NAMES}
        self._is_safe = RaftIsSafe()

    def shows(
        self, name: str, *entries: LogEntry, term: int = 1, after: int = 0, committed: int = 0, leads: bool = False
    ) -> str | None:
        """Put entries behind the index `after` of a peer's log, and return the verdict."""
        core = self.actors[name].core
        core.term = term
        core.log.cut(after + 1)
        core.log.append(entries)
        core.commit(committed)
        if leads:
            core.lead()
        return self.verdict()

    def verdict(self) -> str | None:
        return self._is_safe(self.actors)

    def leader(self) -> str:
        self._stage.until(lambda: any(peer.is_serving for peer in self.actors.values()))
        return next(name for name, peer in self.actors.items() if peer.is_serving)


@pytest.mark.parametrize(
    ("term", "verdict"), [(1, f"election safety (5.2): {A} and {B} both lead in term 1"), (2, None)]
)
def test_a_term_has_one_leader_even_after_that_leader_has_stepped_down(virtual, term, verdict):
    group = Checked(virtual)
    assert group.shows(A, leads=True) is None
    group.actors[A].core.follow("", because="", rule="")

    assert group.shows(B, term=term, leads=True) == verdict


@pytest.mark.parametrize(
    ("term", "terms", "compacted", "missing"),
    [
        (5, (1, 3), 0, None),
        (5, (1, 3, 3), 3, None),
        (5, (1,), 0, "entry 2 of term 3, which kv/0 called committed in term 4"),
        (5, (1, 2), 0, "entry 2 of term 3, which kv/0 called committed in term 4"),
        (5, (1, 4), 0, "entry 2 of term 3, which kv/0 called committed in term 4"),
        (5, (1,), 1, "entry 2 of term 3, which kv/0 called committed in term 4"),
        (4, (1,), 0, None),  # a leader that wins late need not have what was committed in its term, or later
        (4, (), 0, "entry 1 of term 1, which kv/0 called committed in term 2"),
        (2, (), 0, None),
    ],
)
def test_a_leader_has_all_entries_that_were_committed_in_earlier_terms(virtual, term, terms, compacted, missing):
    group = Checked(virtual)
    assert group.shows(A, entry(1), term=2, committed=1) is None
    assert group.shows(A, entry(3), term=4, after=1, committed=2) is None
    assert group.shows(C, entry(1), committed=1) is None
    log = group.actors[B].core.log
    log.append(map(entry, terms))
    log.compact(compacted)

    verdict = group.shows(B, term=term, after=len(terms), leads=True)

    assert verdict == (missing and f"leader completeness (5.4): {B} leads in term {term} without {missing}")


@pytest.mark.parametrize(
    ("after", "entries", "where"),
    [
        (1, [entry(2), entry(2)], None),
        (1, [entry(3, b"other")], None),
        (2, [entry(2, b"other")], "entry 3 of term 2"),
        (1, [entry(2, b"other")], "entry 2 of term 2"),
        (1, [entry(2, b"other"), entry(2)], "entry 2 of term 2"),
        (1, [entry(1), entry(2)], "entry 3 of term 2"),
        (0, [entry(2), entry(2)], "entry 2 of term 2"),
        (0, [entry(1, b"other")], "entry 1 of term 1"),
    ],
)
def test_entries_with_one_index_and_term_are_equal_and_follow_equal_entries(virtual, after, entries, where):
    group = Checked(virtual)
    assert group.shows(A, entry(1), entry(2), entry(2)) is None
    assert group.shows(B, entry(1), entry(2)) is None

    verdict = group.shows(B, *entries, after=after)

    assert verdict == (where and f"log matching (5.3): {A} and {B} have different logs up to {where}")


@pytest.mark.parametrize(
    ("terms", "committed", "verdict"),
    [
        ((1, 2), 1, None),
        ((1, 1, 2), 3, None),
        (
            (1, 2),
            2,
            f"state-machine safety (5.4.3): two entries are committed at 2, of term 1 at {A}, of term 2 at {B}",
        ),
        ((1,), 2, f"{B} calls entry 2 committed, and does not have it"),
    ],
)
def test_one_entry_is_committed_at_an_index(virtual, terms, committed, verdict):
    group = Checked(virtual)
    assert group.shows(A, entry(1), entry(1), committed=2) is None
    assert group.shows(B, entry(1), committed=1) is None

    assert group.shows(B, *map(entry, terms), committed=committed) == verdict


def test_an_entry_of_an_earlier_term_is_not_committed_in_the_place_of_another(virtual):
    group = Checked(virtual)
    assert group.shows(A, entry(2), term=2, committed=1) is None

    assert "two entries are committed at 1" in group.shows(B, entry(1), committed=1)


def test_a_new_core_under_a_known_name_is_checked_from_its_first_entry(virtual):
    group = Checked(virtual)
    assert (group.shows(A, entry(1)), group.shows(B, entry(1))) == (None, None)

    group.actors[B] = group.actors.pop(C)

    assert group.shows(B, entry(1, b"other")).startswith("log matching")


def test_entries_that_were_compacted_before_any_check_hide_no_earlier_commit(virtual):
    group = Checked(virtual)
    assert group.shows(A, entry(1), committed=1) is None
    log = group.actors[A].core.log
    log.append([entry(1)])
    log.compact(2)
    assert group.shows(A, after=2, committed=2) is None

    assert "without entry 1 of term 1" in group.shows(B, term=2, leads=True)


def test_peers_agree_when_one_leads_and_each_member_is_there_with_the_same_state(virtual):
    group = Checked(virtual)
    assert (agree({}), agree(group.actors)) == (
        "0 peers lead, of 0 that are running",
        "0 peers lead, of 3 that are running",
    )
    leader = group.leader()
    other, last = sorted(set(NAMES) - {leader})
    without_last = {name: group.actors[name] for name in (leader, other)}
    assert agree(without_last) == f"{last} is a member, but is not running"
    virtual.ask(leader, RemovePeer(node=last))

    submit(virtual, leader, b"x")
    assert (agree(group.actors), group.verdict()) == (
        f"{other} has applied 1 commands, but the leader {leader} has 2",
        None,
    )
    virtual.run(0.05)
    assert (agree(group.actors), agree(without_last)) == (None, None)
    assert leases_end(group.actors) is None  # a ledger is no store

    group.actors[other].hosted.items.append(b"astray")
    assert agree(group.actors) == f"{other} has applied 2 commands, but the leader {leader} has 2"
    assert group.verdict() == f"state-machine safety: {leader} and {other} differ after 2 commands"
    for names in ((leader, other), (other, leader)):
        assert "differ after" in RaftIsSafe()({name: group.actors[name] for name in names})

    group.actors[other].core.lead()
    group.actors[other].serve()
    assert agree(group.actors) == "2 peers lead, of 3 that are running"


def test_a_machine_that_has_halted_is_a_violation(virtual):
    group = Checked(virtual)
    leader = group.leader()
    virtual.allow_failures(ValueError, leader)
    session = virtual.ask(leader, OpenSession())

    virtual.start_ask(leader, Submit(session=session, sequence=1, acknowledged_below=1, bodies=(b"due:never",)))
    virtual.run(0.01)

    assert group.verdict().startswith(f"{leader}: it has halted")
