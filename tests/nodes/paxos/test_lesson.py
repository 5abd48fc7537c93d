"""The roles as actors, and the lesson as a student sees it."""

from __future__ import annotations

from pathlib import Path

import pytest

import zactor
from nodes.paxos.lesson.judging import judge_answers
from nodes.paxos.lesson.messages import Propose, WhatChosen
from tests.live.running import PATIENCE_S, private_runtime
from tests.nodes.paxos.mutants import MUTANTS
from tests.support.trials import result_of, verdict_of
from zactor.cli.output.sim_log import StoryPrinter
from zactor.judges.history import History
from zactor.sim import runner
from zactor.testing.faults import Simulated
from zactor.topology.diagnostics import TopologyError
from zactor.topology.read import load

pytestmark = pytest.mark.costly

CONFIGS = Path(__file__).parents[3] / "configs"
LESSON, TRIAL = CONFIGS / "paxos-lesson.yaml", CONFIGS / "trials" / "paxos-trial.yaml"
ACCEPTORS = ("acceptor/0", "acceptor/1", "acceptor/2")


@pytest.fixture
def lesson(simulated: Simulated) -> Simulated:
    """The lesson, when something is chosen."""
    simulated.add_topology(LESSON)
    simulated.until(lambda: bool(simulated.logged("value_chosen")))
    return simulated


def test_one_of_the_two_values_is_chosen_and_whoever_proposes_another_is_told_so(lesson: Simulated) -> None:
    chosen = lesson.ask("learner", WhatChosen())

    assert chosen in ("tea", "coffee")
    assert lesson.ask("alice", Propose(value="milk"), 20.0) == chosen
    assert lesson.ask("bob", Propose(value="juice"), 20.0) == chosen


def test_what_is_chosen_outlives_a_power_failure_of_everybody(lesson: Simulated) -> None:
    chosen = lesson.ask("learner", WhatChosen())
    lesson.do("blink", "alice", "bob", "learner", *ACCEPTORS)
    lesson.run(5.0)

    assert lesson.ask("bob", Propose(value="milk"), 20.0) == chosen
    assert lesson.ask("learner", WhatChosen()) == chosen


def test_without_a_majority_nothing_is_chosen_and_with_it_something_is(simulated: Simulated) -> None:
    simulated.add_topology(LESSON)
    for name in ACCEPTORS[:2]:
        simulated.kill(name, stay=True)
    simulated.run(30.0)
    assert simulated.ask("learner", WhatChosen()) is None

    simulated.start(ACCEPTORS[0])
    simulated.until(lambda: bool(simulated.logged("value_chosen")))


# --- what a student sees
def test_the_story_is_short_and_every_line_of_it_says_why() -> None:
    topology = load(LESSON)
    lines: list[str] = []
    story = StoryPrinter(lines.append)
    result = runner.run(topology, runner.plan_of(topology, 1), story.hear)
    story.end()

    assert result.verdict == "ok"
    assert len(lines) < 150
    told = [line for line in lines if line.split()[1].partition("/")[0] in ("alice", "bob", "acceptor", "learner")]
    assert [line for line in told if " rule=Paxos 2." not in line and " peer_lost " not in line] == []
    for event in ("value_is_free", "value_is_bound", "ballot_given_up", "refused", "remembered"):
        assert any(f" {event} " in line for line in told), event


@pytest.mark.extra
def test_a_seed_of_the_trial_finds_nothing_wrong() -> None:
    assert verdict_of(TRIAL) == ("ok", "")


@pytest.mark.live
@pytest.mark.extra
def test_real_processes_choose_a_value_that_the_next_run_finds(tmp_path: Path) -> None:
    file = tmp_path / "t.yaml"
    file.write_text(LESSON.read_text())
    told = []
    with private_runtime():
        for drink in ("milk", "juice"):
            with zactor.launch(file) as run:
                told.append(run.ask("alice", Propose(value=drink), timeout_s=PATIENCE_S))
                assert run.ask("learner", WhatChosen()) == told[0]

    assert told[0] in ("tea", "coffee")
    assert told == [told[0]] * 2


# --- judges
def test_a_mistake_in_an_acceptor_is_found_by_a_seed() -> None:
    mutant = next(mutant for mutant in MUTANTS if "(P1a)" in mutant.name)
    with mutant.applied():
        result = next(each for seed in range(1, 21) if (each := result_of(TRIAL, seed)).verdict != "ok")

    assert (result.verdict, result.rule) == ("violation", "paxos.lesson.one_value")
    assert result.because.startswith("P2: two values are chosen")


def test_users_who_are_told_of_two_values_were_deceived() -> None:
    history = History(lambda: 0, "register")
    for client, value in (("one", "tea"), ("two", None), ("three", "tea")):
        history.complete(history.invoke(client, "look"), value)
    assert judge_answers(history.operations()).word == "ok"

    history.complete(history.invoke("two", "look"), "coffee")
    assert judge_answers(history.operations()).word == "violation"


# --- mistakes in a file
@pytest.mark.parametrize(
    ("before", "after", "says"),
    [
        (
            "{value: coffee,",
            "{value: coffee, phase1: 1,",
            "16:39: nodes.bob.settings.phase1: the quorums are too small: among 3 acceptors, quorums of 1 and 2",
        ),
        (
            "[alice, bob]}",
            "[alice, bob]}\n    settings: {phase2: 3}",
            "25:24: nodes.learner.settings.phase2: expected 0 (the same value as in 'alice'), found 3",
        ),
        (
            "{acceptors: acceptor, proposers",
            "{acceptors: [acceptor/0, acceptor/1], proposers",
            (
                "24:24: nodes.learner.links.acceptors: expected the same acceptors as 'alice' has: acceptor/0, "
                "acceptor/1, acceptor/2"
            ),
        ),
        (
            "{learners: learner}",
            "{learners: []}",
            (
                "20:23: nodes.acceptor.links.learners: expected at least one: only a learner finds out which value "
                "is chosen"
            ),
        ),
        (
            "[alice, bob]}",
            "[]}",
            "24:45: nodes.learner.links.proposers: expected at least one: proposers keep proposing until",
        ),
    ],
)
def test_quorums_that_do_not_fit_and_roles_without_peers_are_shown_with_the_line(
    tmp_path: Path, before: str, after: str, says: str
) -> None:
    file = tmp_path / "t.yaml"
    text = LESSON.read_text()
    assert text.count(before) == 1
    file.write_text(text.replace(before, after))

    with pytest.raises(TopologyError) as caught:
        load(file)

    assert f"t.yaml:{says}" in str(caught.value)
