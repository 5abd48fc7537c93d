"""A copy that starts with a log may have an older folder. So it helps no candidate that lacks what others have."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from nodes.entities.candidacy import HURRY_NS, WARY_NS, Candidacy
from nodes.entities.census import Census
from nodes.raft.core import HardState, Raft, RaftSettings
from nodes.raft.log import RaftLog
from nodes.raft.members import Members
from nodes.raft.messages import RequestVote, Vote
from tests.nodes.entities import censuses
from tests.nodes.entities.censuses import A, B, C, census_with, leading
from tests.nodes.entities.test_recovery import VOTERS, census_of
from tests.nodes.raft.group import entry
from zactor.replication.members.doubts import TORN_PATIENCE_NS
from zactor.storage.length import EndDoubt


class StartedCopy:
    """A copy whose log ends with entry 5 of term 2. Its timers never fire."""

    lineage = ()

    def __init__(self) -> None:
        self.progress = (2, 5)
        self.time_ns = 1
        self.rng = Random(0)
        self.has_stepped_down = False
        self.core = SimpleNamespace(me=VOTERS[0], members=Members(VOTERS), leader="", term=2)
        self.storage = SimpleNamespace(doubt=EndDoubt.NONE)
        self.reviews = SimpleNamespace(is_informed=True, note_change=lambda: None)
        self.saving = SimpleNamespace(is_full=False)
        self.folder = SimpleNamespace(is_busy=False)

    def candidacy(self, census: Census) -> Candidacy:
        snapshots = SimpleNamespace(is_installing=False)
        return Candidacy(self, 0, census, self.reviews, self.folder, self.storage, snapshots, self)

    def now_ns(self) -> int:
        return self.time_ns

    def after(self, _seconds: float, _message: object) -> int:
        return 0

    def step_down(self, _because: str) -> None:
        self.has_stepped_down = True


def started(*others: tuple[tuple[int, ...], tuple[int, int]]) -> tuple[Candidacy, Any]:
    """Return the candidacy of a copy beside others with these lineages and last entries, and that copy."""
    copy: Any = StartedCopy()
    candidacy = copy.candidacy(census_of(((), copy.progress), *others))
    candidacy.begin_wary()
    return candidacy, copy


def heeds(candidacy: Candidacy, term: int, index: int) -> bool:
    return candidacy.may_heed(RequestVote(term=9, last_term=term, last_index=index))


def test_it_heeds_only_a_candidate_that_has_as_much_as_any_copy_that_it_has_heard() -> None:
    candidacy, _ = started(((), (2, 9)), ((), (1, 20)))
    assert not heeds(candidacy, 3, 30)  # it has not looked at the others yet

    candidacy.review()

    assert [heeds(candidacy, *last) for last in ((1, 20), (2, 8), (2, 9), (3, 1))] == [False, False, True, True]
    assert not candidacy.is_free
    candidacy._census.on_down(1, 0)
    assert heeds(candidacy, 2, 5)


def test_it_may_stand_when_it_has_caught_up_or_has_waited_long_enough() -> None:
    for progress, now_ns, is_free in (((2, 8), WARY_NS, False), ((2, 9), 2, True), ((2, 5), WARY_NS + 1, True)):
        candidacy, copy = started(((), (2, 9)))
        candidacy.review()
        copy.progress = progress
        copy.time_ns = now_ns

        candidacy.review()

        assert candidacy.is_free == is_free


def test_it_never_stands_when_its_group_was_replaced() -> None:
    candidacy, copy = started(((100,), (1, 1)))

    candidacy.review()

    assert (candidacy.is_free, candidacy.wants_review, copy.has_stepped_down) == (False, False, True)


# --- with a real log of five entries of term 1
def beside(census: Census, doubt: EndDoubt, voters=censuses.VOTERS, learners=()) -> tuple[Candidacy, Any]:
    copy: Any = StartedCopy()
    members = Members(voters, learners)
    copy.core = Raft(A, RaftLog(members, entries=[entry(1)] * 5), HardState(2), RaftSettings(), Random(0), 0)
    copy.progress = (1, 5)
    copy.storage.doubt = doubt
    copy.storage.end_doubt = lambda: setattr(copy.storage, "doubt", EndDoubt.NONE)
    copy.log = SimpleNamespace(warning=lambda *_event, **_fields: None)
    candidacy = copy.candidacy(census)
    candidacy.begin_wary()
    return candidacy, copy


def others(down: tuple[int, ...] = (), **fields: Any) -> Census:
    """Return a census in which B has these fields, and C is as far as this copy."""
    return census_with(censuses.copy(A), censuses.copy(B, **fields), censuses.copy(C), down=down)


WITNESSES = {
    "all answer": (others(), True),
    "behind": (others(progress=(1, 6)), False),
    "an older folder": (others(progress=(1, 6), takes_part=False), True),
    "a voter is away": (others(down=(2,)), False),
    "a leader": (others(down=(2,), leader=leading(term=2)), True),
    "a former leader": (others(down=(2,), leader=leading(term=1)), False),
    "behind a leader": (others(progress=(1, 6), leader=leading(term=2)), False),
}


@pytest.mark.parametrize(("census", "is_free"), WITNESSES.values(), ids=WITNESSES)
def test_a_lost_end_is_doubted_until_the_log_has_all_of_a_leader_or_of_each_voter(census, is_free) -> None:
    candidacy, copy = beside(census, EndDoubt.LOST)

    candidacy.review()
    copy.time_ns = 2 * TORN_PATIENCE_NS
    candidacy.review()

    assert (candidacy.is_free, copy.storage.doubt) == (is_free, EndDoubt.NONE if is_free else EndDoubt.LOST)


def test_a_doubt_ends_only_when_the_entries_are_durable_also_if_their_holder_goes_down() -> None:
    census = others(progress=(1, 6))
    candidacy, copy = beside(census, EndDoubt.LOST)
    copy.core.append(entry(1))
    save = copy.core.ready().save
    candidacy.review()
    census.on_down(1, 0)

    candidacy.review()
    assert (candidacy.is_free, heeds(candidacy, 1, 5)) == (False, False)
    copy.core.persisted(save.number)
    candidacy.review()
    assert candidacy.is_free


def test_a_torn_end_waits_for_a_silent_voter_for_a_bounded_time() -> None:
    candidacy, copy = beside(others(down=(2,)), EndDoubt.TORN)

    for now_ns, is_free in ((TORN_PATIENCE_NS, False), (TORN_PATIENCE_NS + 1, True)):
        copy.time_ns = now_ns
        candidacy.review()
        assert candidacy.is_free == is_free


@pytest.mark.parametrize(("voters", "term", "is_free"), [((A,), 2, True), ((A,), 3, False), ((A, B), 3, True)])
def test_an_only_voter_never_stands_when_another_copy_has_a_later_term(voters, term: int, is_free: bool) -> None:
    candidacy, copy = beside(others(progress=(term, 1)), EndDoubt.NONE, voters)

    candidacy.review()
    copy.time_ns = 2 * WARY_NS
    candidacy.review()

    assert candidacy.is_free == is_free


def test_it_stays_wary_until_the_others_are_heard_and_a_damaged_copy_holds_back_for_a_while() -> None:
    candidacy, copy = beside(others(), EndDoubt.NONE)
    copy.reviews.is_informed = False
    candidacy.review()
    assert not candidacy.is_free
    copy.reviews.is_informed = True
    candidacy.review()

    candidacy.hold_back()

    for now_ns, is_free in ((WARY_NS, False), (WARY_NS + 1, True)):
        copy.time_ns = now_ns
        assert candidacy.is_free == is_free


@pytest.mark.parametrize("case", ["free", "not free", "too late", "led", "a new term"])
def test_a_copy_in_a_hurry_stands_only_if_it_may_and_disturbs_no_election(case: str) -> None:
    candidacy, copy = beside(others(), EndDoubt.NONE)
    candidacy.is_wary = case == "not free"
    candidacy.hurry()
    copy.time_ns += HURRY_NS + 1 if case == "too late" else HURRY_NS
    if case == "led":
        copy.core.follow(B, because="it leads", rule="")
    elif case == "a new term":
        copy.core.advance_term(3, because="another copy stands")

    candidacy.stand()

    assert (copy.core.election is not None) == (case == "free")


@pytest.mark.parametrize("case", ["split", "second", "unanswered", "a third is up", "not free"])
def test_only_the_first_copy_stands_again_and_only_when_it_cannot_win_any_more(case: str) -> None:
    census = others(down=() if case == "a third is up" else (2,))
    census.wanted = ((1, 0, 2) if case == "second" else (0, 1, 2),)
    candidacy, copy = beside(census, EndDoubt.NONE)
    candidacy.is_wary = case == "not free"
    candidacy.hurry()
    copy.core.campaign(because="it stands", is_transfer=True)
    copy.core.election.on_persisted(copy.core.next_number)
    if case != "unanswered":
        copy.core.receive(B, Vote(term=copy.core.term, is_granted=False, is_pre=False), 1)

    candidacy.stand()

    assert copy.core.election.is_pre == (case == "split")


@pytest.mark.parametrize("learns", [False, True])
@pytest.mark.parametrize(("doubt", "voter", "lineage"), [("LOST", C, ()), ("LOST", B, (7,)), ("NONE", B, (7,))])
def test_it_does_not_wait_for_the_entries_of_a_learner_or_of_a_former_lineage(doubt, voter, lineage, learns) -> None:
    candidacy, copy = beside(others(progress=(1, 6)), EndDoubt[doubt], (A, voter), tuple({B, C} - {voter}) * learns)
    copy.lineage = lineage

    candidacy.review()

    assert candidacy.is_free
