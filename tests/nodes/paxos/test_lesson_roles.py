"""Each role of the lesson alone, among probes: its waits, its refusals, and what it shows."""

from __future__ import annotations

import pytest

from nodes.paxos.ballots import ZERO, Ballot
from nodes.paxos.decree import (
    Accept,
    Accepted,
    Chosen,
    FinishBallot,
    OtherQuorums,
    Preempted,
    Prepare,
    Promise,
    Proposal,
    WhatAccepted,
)
from nodes.paxos.learner import Learner
from nodes.paxos.lesson.actors import ASK_AGAIN_S, LessonAcceptor, LessonLearner, LessonProposer, explain
from nodes.paxos.lesson.judging import OneValue, judge_answers
from nodes.paxos.lesson.messages import Propose, WhatChosen
from nodes.paxos.proposer import AGAIN, Proposer
from nodes.paxos.quorums import flexible
from tests.nodes.paxos.test_elections import Unlucky
from zactor.errors import Refused
from zactor.judges.history import History
from zactor.sansio.effects import SetTimer
from zactor.sansio.shell import Due
from zactor.testing.faults import Simulated
from zactor.testing.stage import Stage

NAMES = ("a0", "a1", "a2")
THREE, OTHERS = flexible(NAMES), flexible(NAMES[:2])
TEA, COFFEE = Proposal(Ballot(1, "p"), "tea"), Proposal(Ballot(2, "q"), "coffee")


def test_the_wait_of_a_proposer_doubles_once_for_each_of_its_own_ballots_that_fails() -> None:
    proposer = Proposer("p", THREE, 100, Unlucky())

    def waits(effects: list) -> list[int]:
        return [each.delay_ns for each in effects if isinstance(each, SetTimer)]

    def preempted(number: int, name: str = "q") -> list:
        return proposer.on_preempted("a0", Preempted(promised=Ballot(number, name)))

    assert (preempted(5), proposer.ballot, waits(proposer.propose("tea"))) == ([], ZERO, [100])
    assert (preempted(1, "p"), waits(preempted(2)), preempted(3)) == ([], [99], [])
    assert [waits(proposer.on_timer()) for _ in range(4)] == [[200], [400], [800], [800]]
    assert proposer.ballot == Ballot(7, "p")
    proposer.on_chosen(Chosen(value="tea"))
    assert [proposer.on_promise(name, Promise(ballot=proposer.ballot, accepted=None)) for name in NAMES] == [[]] * 3
    assert waits(proposer.propose("tea")) == [100]


def test_a_learner_reports_each_chosen_ballot_once_and_is_undecided_only_before() -> None:
    learner = Learner(THREE, ["p"])
    again = Proposal(Ballot(3, "p"), "coffee")
    steps = [("a0", TEA), ("a1", COFFEE), ("a2", COFFEE), ("a0", COFFEE), ("a0", again), ("a1", again)]

    found = [(bool(learner.on_accepted(name, Accepted(proposal=each))), learner.undecided) for name, each in steps]

    assert found == [(False, TEA), (False, COFFEE), (True, None), (False, None), (False, None), (True, None)]


def test_an_acceptor_keeps_to_the_first_quorums_that_name_it_and_serves_requests_that_name_none(virtual: Stage) -> None:
    probe = virtual.probe()
    virtual.add("a2", LessonAcceptor, learners=[probe])
    foreign = OtherQuorums(because="its decree began with quorums of 2 and 2 of a0, a1, a2")

    for request, answer in [
        (Prepare(ballot=TEA.ballot), Promise(ballot=TEA.ballot, accepted=None)),
        (WhatAccepted(quorums=OTHERS), OtherQuorums(because="it is none of a0, a1, with which the decree began")),
        (Accept(proposal=TEA, quorums=THREE), Accepted(proposal=TEA, quorums=THREE)),
        (Accept(proposal=COFFEE, quorums=OTHERS), foreign),
        (Prepare(ballot=COFFEE.ballot, quorums=flexible(NAMES, 3)), foreign),
        (Prepare(ballot=TEA.ballot), Preempted(promised=TEA.ballot)),
        (Accept(proposal=Proposal(ZERO, "milk")), Preempted(promised=TEA.ballot)),
        (WhatAccepted(quorums=OTHERS), foreign),
        (WhatAccepted(), Accepted(proposal=TEA, quorums=THREE)),
    ]:
        probe.tell("a2", request)
        assert probe.expect(type(answer)) == answer
        probe.expect_nothing()

    assert virtual.actor("a2").status() == "promised ballot 1 of p, accepted tea in ballot 1 of p"
    assert virtual.logged("remembered") == []


@pytest.mark.parametrize(("phase1", "phase2", "needed"), [(0, 0, 2), (3, 1, 1), (1, 3, 1)])
def test_a_proposer_refuses_users_when_too_many_wait_or_too_few_acceptors_take_part(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch, phase1: int, phase2: int, needed: int
) -> None:
    monkeypatch.setattr("nodes.paxos.lesson.actors.ASKED_MAX", 2)
    acceptors = [virtual.probe(name) for name in NAMES]
    virtual.add("p", LessonProposer, acceptors=acceptors, phase1=phase1, phase2=phase2)
    virtual.run(0.1)
    proposer = virtual.actor("p")
    assert (proposer.status(), proposer.early_warnings(frozenset())) == ("idle", {})
    answers = [virtual.start_ask("p", Propose(value=value)) for value in ("tea", "milk")]
    with pytest.raises(Refused, match="2 requests are already"):
        virtual.ask("p", Propose(value="soup"))
    assert proposer.status() == "wants tea, ballot 1 of p"

    for acceptor in acceptors[:needed]:
        assert not any(answer.done for answer in answers)
        for _ in range(2):
            acceptor.tell("p", OtherQuorums(because="no"))
        virtual.run(0.1)

    for answer in (*answers, virtual.start_ask("p", Propose(value="soup"))):
        with pytest.raises(Refused, match="a0 does not take part: no; put the acceptors"):
            answer.result()
    assert len(virtual.logged("acceptor_refuses")) == needed


def test_a_proposer_uses_no_ballot_again_after_a_crash_and_heeds_no_timer_of_before(simulated: Simulated) -> None:
    acceptor = simulated.probe()
    simulated.add("p", LessonProposer, acceptors=[acceptor], value="tea", patience="9s")
    assert acceptor.expect(Prepare).ballot == Ballot(1, "p")
    simulated.tell("p", Due(name=AGAIN, number=0))
    acceptor.expect_nothing()

    simulated.kill("p")

    assert acceptor.expect(Prepare).ballot == Ballot(2, "p")


def test_a_learner_asks_the_proposers_in_turn_while_its_answers_stay_undecided(virtual: Stage) -> None:
    a0, a1, a2, p, q = [virtual.probe(name) for name in (*NAMES, "p", "q")]
    virtual.add("learner", LessonLearner, acceptors=NAMES, proposers=[p, q])
    virtual.run(2.2 * ASK_AGAIN_S)
    a0.tell("learner", Accepted(proposal=TEA))
    a1.tell("learner", Accepted(proposal=TEA, quorums=OTHERS))
    q.expect_nothing(ASK_AGAIN_S)
    assert virtual.actor("learner").status() == "nothing is chosen that it knows of"

    assert [each.expect(FinishBallot, ASK_AGAIN_S + 0.1).value for each in (q, p)] == ["tea", "tea"]
    a1.tell("learner", Accepted(proposal=TEA, quorums=THREE))

    assert (p.expect(Chosen).value, virtual.ask("learner", WhatChosen())) == ("tea", "tea")
    assert [a2.expect(WhatAccepted).quorums for _ in range(6)] == [THREE] * 6
    a2.expect_nothing(2 * ASK_AGAIN_S)
    assert virtual.actor("learner").status() == "tea is chosen"


@pytest.mark.parametrize(
    ("message", "event", "means"),
    [
        (Prepare(ballot=ZERO), "promise_asked", "promise to accept nothing lower"),
        (Promise(ballot=ZERO, accepted=None), "promised", "and I have accepted nothing yet"),
        (Promise(ballot=ZERO, accepted=TEA), "promised", "but I have accepted tea, in ballot 1 of p"),
        (Accept(proposal=TEA), "acceptance_asked", "accept tea, unless"),
        (Accepted(proposal=TEA), "accepted", "I have accepted tea"),
        (Preempted(promised=ZERO), "refused", "I have promised ballot 0"),
        (WhatAccepted(), "acceptance_looked_up", "what have you accepted?"),
        (Chosen(value="tea"), "choice_told", "tea is chosen"),
    ],
)
def test_each_message_is_logged_with_its_meaning(message, event: str, means: str) -> None:
    found, fields = explain(message)

    assert (found, fields["means"][: len(means)]) == (event, means)


def test_two_values_are_a_violation_when_each_has_had_a_quorum(virtual: Stage) -> None:
    sink = virtual.probe()
    for name in NAMES:
        virtual.add(name, LessonAcceptor, learners=[sink])
    virtual.add("learner", LessonLearner, acceptors=NAMES, proposers=[sink])
    virtual.run(0.1)
    check = OneValue()
    assert virtual.actor("a0").status() == "promised ballot 0, accepted nothing"
    verdicts = []

    for name, proposal in (("a0", TEA), ("a1", TEA), ("a1", COFFEE), ("a2", COFFEE)):
        virtual.tell(name, Accept(proposal=proposal))
        virtual.run(0.1)
        verdicts.append(check({each: virtual.actor(each) for each in (*NAMES, "learner")}))

    assert verdicts == [None] * 3 + ["P2: two values are chosen, tea in ballot 1 of p and coffee in ballot 2 of q"]
    assert OneValue()({"a1": virtual.actor("a1")}) is None


def test_answers_without_a_value_decide_nothing() -> None:
    history = History(lambda: 0, "register")
    history.complete(history.invoke("one", "look"), None)
    history.invoke("two", "propose", "tea")

    assert judge_answers(history.operations()).word == "unknown"
