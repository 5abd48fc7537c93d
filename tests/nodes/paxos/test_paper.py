"""Single-decree Paxos by the sections of "Paxos Made Simple" (Lamport 2001)."""

from __future__ import annotations

from random import Random

import pytest

from nodes.paxos.acceptor import Acceptor, AcceptorState
from nodes.paxos.ballots import ZERO, Ballot
from nodes.paxos.decree import Accept, Accepted, Chosen, Preempted, Prepare, Promise, Proposal, WhatAccepted
from nodes.paxos.learner import Learner
from nodes.paxos.proposer import AGAIN, DOUBLINGS_MAX, Proposer
from nodes.paxos.quorums import flexible
from tests.nodes.paxos.cluster import ACCEPTORS, LEARNER, PATIENCE_NS, PROPOSERS, Council
from zactor.message import Message
from zactor.sansio.effects import CancelTimer, Effect, Note, Save, Send, SetTimer

LOW, MIDDLE, HIGH = Ballot(1, "p0"), Ballot(1, "p1"), Ballot(2, "p0")
TEA, COFFEE = Proposal(LOW, "tea"), Proposal(MIDDLE, "coffee")


def acceptor(promised: Ballot = ZERO, accepted: Proposal | None = None) -> Acceptor:
    return Acceptor([LEARNER], AcceptorState(promised, accepted))


def proposer(ballot: Ballot = ZERO) -> Proposer:
    return Proposer("p0", flexible(ACCEPTORS), PATIENCE_NS, Random(0), ballot)


def sent(effects: list[Effect]) -> list[Message[None]]:
    return [effect.message for effect in effects if isinstance(effect, Send)]


# --- 2.1 The problem
def test_section_2_1_only_a_value_that_was_proposed_is_chosen() -> None:
    council = Council()
    council.propose("p0")
    council.settle()

    assert council.chosen == {"tea"}


def test_section_2_1_two_proposers_get_one_value_chosen_and_both_hear_of_it() -> None:
    council = Council()
    for name in PROPOSERS:
        council.propose(name)
    council.settle()

    assert len(council.chosen) == 1
    assert [council.cores[name].value for name in PROPOSERS] == [None, None]
    assert {council.cores[LEARNER].chosen.value} == council.chosen


def test_section_2_1_nobody_learns_a_value_that_is_not_chosen() -> None:
    council = Council()
    council.propose("p0")
    council.take(Prepare)
    council.take(Promise)
    council.take(Accept, by="a0")
    council.take(Accepted)

    assert not council.chosen
    assert council.cores[LEARNER].chosen is None


# --- 2.2 Choosing a value
def test_section_2_2_p1_an_acceptor_accepts_the_first_proposal_that_it_receives() -> None:
    assert acceptor().on_accept("p0", Accept(proposal=TEA)) == [
        Save(AcceptorState(LOW, TEA)),
        Send(LEARNER, Accepted(proposal=TEA)),
    ]


def test_section_2_2_p1a_a_promise_to_a_higher_ballot_shuts_out_lower_ones() -> None:
    careful = acceptor(promised=MIDDLE)

    assert careful.on_accept("p0", Accept(proposal=TEA)) == [Send("p0", Preempted(promised=MIDDLE))]
    assert careful.accepted is None


def test_section_2_2_p1a_the_ballot_that_was_promised_itself_is_accepted() -> None:
    assert Accepted(proposal=COFFEE) in sent(acceptor(promised=MIDDLE).on_accept("p1", Accept(proposal=COFFEE)))


def test_section_2_2_p2_when_a_value_is_chosen_all_that_are_chosen_later_have_it() -> None:
    council = Council()
    council.propose("p0")
    council.settle()
    for _ in range(3):
        council.propose("p1")
        council.settle()

    chosen = [proposal for proposal, names in council.accepted.items() if council.quorums.has_phase2(names)]
    assert len(chosen) == 4
    assert council.chosen == {"tea"}


def test_section_2_2_p2a_whoever_accepts_after_a_choice_accepts_what_is_chosen() -> None:
    """The third acceptor slept, and hears first of a proposer who wanted something else."""
    council = Council()
    council.propose("p0")
    for kind in (Prepare, Promise, Accept):
        council.take(kind, by="a0")
        council.take(kind, by="a1")
        council.take(kind, by="p0")
    assert council.chosen == {"tea"}
    council.mail.clear()

    council.propose("p1")
    council.settle()

    assert council.cores["a2"].accepted.value == "tea"


def test_section_2_2_p2b_whoever_proposes_after_a_choice_proposes_what_is_chosen() -> None:
    council = Council()
    council.propose("p0")
    council.settle()
    council.propose("p1")
    council.take(Prepare)
    while not any(isinstance(mail.message, Accept) for mail in council.mail):
        assert council.take(Promise, Preempted) or council.timers, "it gets there"
        if not council.mail:
            council.wait("p1")
        council.take(Prepare)

    proposals = {mail.message.proposal for mail in council.mail if isinstance(mail.message, Accept)}
    assert {(each.ballot.proposer, each.value) for each in proposals} == {("p1", "tea")}


def test_section_2_2_p2c_when_nobody_in_a_quorum_has_accepted_any_value_will_do() -> None:
    eager = proposer()
    eager.propose("milk")
    eager.on_promise("a0", Promise(ballot=LOW, accepted=None))

    assert sent(eager.on_promise("a2", Promise(ballot=LOW, accepted=None))) == [
        Accept(proposal=Proposal(LOW, "milk"))
    ] * len(ACCEPTORS)


@pytest.mark.parametrize("order", [(TEA, COFFEE), (COFFEE, TEA)])
def test_section_2_2_p2c_else_it_is_the_value_of_the_highest_ballot_in_which_they_accepted(
    order: tuple[Proposal, Proposal],
) -> None:
    eager = proposer(ballot=MIDDLE)
    eager.propose("milk")
    eager.on_promise("a0", Promise(ballot=HIGH, accepted=order[0]))

    assert Accept(proposal=Proposal(HIGH, "coffee")) in sent(
        eager.on_promise("a1", Promise(ballot=HIGH, accepted=order[1]))
    )


def test_section_2_2_phase_1a_a_proposer_asks_for_promises_in_a_ballot_that_it_never_used() -> None:
    asked = proposer(ballot=MIDDLE).propose("tea")

    assert sent(asked) == [Prepare(ballot=HIGH)] * len(ACCEPTORS)


def test_section_2_2_phase_1b_an_acceptor_promises_and_says_what_it_has_accepted() -> None:
    assert acceptor(promised=LOW, accepted=TEA).on_prepare("p1", Prepare(ballot=MIDDLE)) == [
        Save(AcceptorState(MIDDLE, TEA)),
        Send("p1", Promise(ballot=MIDDLE, accepted=TEA)),
    ]


def test_section_2_2_phase_2a_a_proposal_waits_for_a_quorum_and_is_made_once() -> None:
    eager = proposer()
    eager.propose("tea")

    assert eager.on_promise("a0", Promise(ballot=LOW, accepted=None)) == []
    assert eager.on_promise("a0", Promise(ballot=LOW, accepted=None)) == [], "the same one again"
    assert sent(eager.on_promise("a1", Promise(ballot=LOW, accepted=None)))
    assert eager.on_promise("a2", Promise(ballot=LOW, accepted=COFFEE)) == []


def test_section_2_2_a_proposer_whose_ballot_was_left_behind_gives_it_up() -> None:
    eager = proposer()
    eager.propose("tea")

    note, timer = eager.on_preempted("a0", Preempted(promised=MIDDLE))
    assert isinstance(note, Note)
    assert note.event == "ballot_given_up"
    assert isinstance(timer, SetTimer)
    assert eager.on_preempted("a1", Preempted(promised=MIDDLE)) == [], "it knows"
    assert eager.on_promise("a2", Promise(ballot=LOW, accepted=None)) == [], "too late"
    assert Prepare(ballot=HIGH) in sent(eager.on_timer())


def test_section_2_2_an_acceptor_may_ignore_any_request_and_a_proposer_tries_again() -> None:
    council = Council()
    council.propose("p0")
    council.mail.clear()
    council.settle()

    assert council.chosen == {"tea"}


# --- 2.3 Learning a chosen value
def test_section_2_3_a_learner_counts_acceptors_of_one_ballot() -> None:
    learner = Learner(flexible(ACCEPTORS), PROPOSERS)
    again = Proposal(HIGH, "tea")

    assert learner.on_accepted("a0", Accepted(proposal=TEA)) == []
    assert learner.on_accepted("a0", Accepted(proposal=TEA)) == [], "the same one again"
    assert learner.on_accepted("a1", Accepted(proposal=again)) == [], "tea in another ballot"
    assert sent(learner.on_accepted("a2", Accepted(proposal=again))) == [Chosen(value="tea")] * len(PROPOSERS)
    assert learner.chosen == again


def test_section_2_3_news_that_were_overtaken_take_nothing_back() -> None:
    learner = Learner(flexible(ACCEPTORS), PROPOSERS)
    learner.on_accepted("a0", Accepted(proposal=COFFEE))
    learner.on_accepted("a0", Accepted(proposal=TEA))

    assert sent(learner.on_accepted("a1", Accepted(proposal=COFFEE)))


def test_section_2_3_a_learner_that_was_down_asks_the_acceptors() -> None:
    council = Council()
    council.propose("p0")
    council.settle()
    council.start(LEARNER)
    assert council.cores[LEARNER].chosen is None
    council.settle()

    assert council.cores[LEARNER].chosen.value == "tea"


def test_section_2_3_an_acceptor_that_has_accepted_nothing_has_nothing_to_tell() -> None:
    assert acceptor(promised=HIGH).on_what_accepted(LEARNER, WhatAccepted()) == []


# --- 2.4 Progress
def test_section_2_4_two_proposers_can_preempt_each_other_for_ever() -> None:
    council = Council()
    council.propose("p0")
    council.take(Prepare)
    council.take(Promise)
    for turn in range(20):
        late, council.mail = council.mail, []
        assert {type(mail.message) for mail in late} == {Accept}, "one of them is about to succeed"
        other = PROPOSERS[(turn + 1) % 2]
        if turn:
            council.wait(other)
        else:
            council.propose(other)
        council.take(Prepare)
        for mail in late:
            council.give(mail)
        council.take(Promise, Preempted)

    assert not council.accepted


def test_section_2_4_whoever_is_preempted_waits_for_a_time_that_is_drawn_and_longer_each_time() -> None:
    spans = []
    for seed in range(200):
        eager = Proposer("p0", flexible(ACCEPTORS), PATIENCE_NS, Random(seed))
        eager.propose("tea")
        drawn = []
        for _ in range(DOUBLINGS_MAX + 2):
            _, timer = eager.on_preempted("a0", Preempted(promised=eager.ballot.next_for("p1")))
            assert isinstance(timer, SetTimer)
            drawn.append(timer.delay_ns)
            eager.on_timer()
        spans.append(drawn)

    longest = [max(each) for each in zip(*spans, strict=True)]
    assert longest == sorted(longest[:-1]) + longest[-1:]
    assert longest[0] <= 2 * PATIENCE_NS
    assert max(longest) <= PATIENCE_NS << DOUBLINGS_MAX
    assert len({each[0] for each in spans}) > 150, "no two alike"


# --- 2.5 The implementation
def test_section_2_5_whatever_an_acceptor_promises_or_accepts_is_saved_before_anybody_hears_of_it() -> None:
    careful = acceptor()
    for first, *rest in (
        careful.on_prepare("p0", Prepare(ballot=LOW)),
        careful.on_accept("p0", Accept(proposal=TEA)),
        careful.on_prepare("p1", Prepare(ballot=MIDDLE)),
    ):
        assert isinstance(first, Save)
        assert sent(rest)
    assert first == Save(AcceptorState(MIDDLE, TEA))


def test_section_2_5_a_proposer_saves_its_ballot_before_it_uses_it() -> None:
    note, save, *rest = proposer().propose("tea")

    assert isinstance(note, Note)
    assert save == Save(LOW)
    assert sent(rest)
    assert sent(proposer(ballot=LOW).propose("coffee")) == [Prepare(ballot=HIGH)] * len(ACCEPTORS), "after a crash"


def test_a_proposer_that_is_asked_again_goes_on_with_what_it_has_begun() -> None:
    eager = proposer()
    eager.propose("tea")

    assert eager.propose("milk") == []
    assert eager.value == "tea"


def test_a_proposer_that_hears_what_is_chosen_rests_until_it_is_asked_again() -> None:
    eager = proposer()
    eager.propose("tea")

    assert eager.on_chosen(Chosen(value="coffee")) == [CancelTimer(AGAIN)]
    assert eager.on_preempted("a0", Preempted(promised=HIGH)) == []
    assert eager.on_promise("a0", Promise(ballot=LOW, accepted=None)) == []
    assert sent(eager.propose("milk"))
