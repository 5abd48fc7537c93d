"""The lesson in the hands of an operator: one value stays chosen, and a learner learns it whenever it starts."""

from __future__ import annotations

import pytest

from nodes.paxos.lesson.actors import LessonAcceptor, LessonLearner, LessonProposer
from nodes.paxos.lesson.messages import Propose, WhatChosen
from zactor.errors import Refused
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

THREE = ["a0", "a1", "a2"]
FIVE = [*THREE, "a3", "a4"]


def add_acceptors(stage: Simulated, names: list[str]) -> None:
    for name in names:
        stage.add(name, LessonAcceptor, learners=["learner"])


def stop(stage: Simulated, *names: str) -> None:
    for name in names:
        stage.kill(name, stay=True)


@pytest.fixture
def lesson(simulated: Simulated) -> Simulated:
    """Tea is chosen by a0 and a1, while a2 was away."""
    add_acceptors(simulated, THREE)
    simulated.add("alice", LessonProposer, acceptors=THREE)
    simulated.add("learner", LessonLearner, acceptors=THREE, proposers=["alice"])
    simulated.run(0.1)
    stop(simulated, "a2")
    assert simulated.ask("alice", Propose(value="tea")) == "tea"
    simulated.start("a2")
    simulated.run(1.0)
    return simulated


def inherit(stage: Simulated, heir: str, former: str) -> None:
    """Give a node the folder of another one, as `was:` does, and stop both."""
    stage.run(0.1)
    stop(stage, heir, former)
    files = stage.sim.machines[former].copy(former)
    stage.sim.machines[heir].put_back({(heir, file): content for (_, file), content in files.items()}, heir)


@pytest.mark.parametrize("kind", [LessonProposer, LessonLearner])
@pytest.mark.parametrize(
    "change",
    [{"acceptors": FIVE}, {"acceptors": ["a2"]}, {"acceptors": THREE, "phase1": 1, "phase2": 3}],
    ids=["more", "fewer", "other sizes"],
)
def test_a_role_does_not_start_with_other_quorums(lesson: Simulated, kind: type, change: dict) -> None:
    add_acceptors(lesson, FIVE[3:])
    lesson.add("changed", kind, **change, **({"proposers": ["alice"]} if kind is LessonLearner else {}))
    inherit(lesson, "changed", "learner" if kind is LessonLearner else "alice")

    lesson.start("changed")
    lesson.until(lambda: bool(lesson.logged("handler_failed")))

    assert "a second value could be chosen" in str(lesson.logged("handler_failed")[0])


def test_a_new_proposer_with_more_acceptors_gets_no_second_value(lesson: Simulated) -> None:
    add_acceptors(lesson, FIVE[3:])
    stop(lesson, "a0", "a1")
    lesson.add("bob", LessonProposer, acceptors=FIVE, value="coffee")

    lesson.run(5.0)

    assert [lesson.actor(name).memory.accepted for name in FIVE[2:]] == [None] * 3
    assert "a2 does not take part" in lesson.actor("bob").early_warnings(frozenset())["acceptor_refuses"]


@pytest.mark.parametrize("has_folders", [True, False], ids=["renamed", "replaced"])
def test_acceptors_under_new_names_count_only_with_their_folders(lesson: Simulated, has_folders: bool) -> None:
    names = ["b0", "b1", "b2"]
    for name in names:
        lesson.add(name, LessonAcceptor, learners=["reader"])
    lesson.add("bob", LessonProposer, acceptors=names)
    lesson.add("reader", LessonLearner, acceptors=names, proposers=["bob"])
    for heir, former in [("bob", "alice"), ("reader", "learner"), *zip(names, THREE, strict=True)]:
        inherit(lesson, heir, former)
    for name in names:
        if not has_folders:
            lesson.sim.machines[name].put_back({}, name)
    for name in (*names, "bob", "reader"):
        lesson.start(name)
    lesson.run(1.0)

    if has_folders:
        assert lesson.ask("bob", Propose(value="coffee")) == "tea"
    else:
        with pytest.raises(Refused, match="none of a0, a1, a2, with which the decree began"):
            lesson.ask("bob", Propose(value="coffee"))


@pytest.mark.parametrize("running", [THREE, ["a1", "a2"]], ids=["all", "one of the two that chose"])
def test_a_learner_learns_when_it_starts_before_the_acceptors(lesson: Simulated, running: list[str]) -> None:
    stop(lesson, "learner", *THREE)
    lesson.start("learner")
    lesson.run(30.0)
    assert lesson.ask("learner", WhatChosen()) is None

    for name in running:
        lesson.start(name)
    lesson.run(7.0)

    assert lesson.ask("learner", WhatChosen()) == "tea"
