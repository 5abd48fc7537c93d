"""Trials of Paxos: the lesson, and a store with all roles in one place and apart. `bin/fuzz paxos` runs more."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from nodes.paxos.lesson.workload import LessonWorkload
from tests.support.trials import result_of
from zactor.sim.heap import SECOND_NS
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

LESSON = Path(__file__).parents[3] / "configs/trials/paxos-trial.yaml"


def test_a_trial_of_the_lesson_in_which_no_proposal_gets_through_is_stuck(monkeypatch: pytest.MonkeyPatch) -> None:
    do = LessonWorkload._do

    async def only_look(self, target, message, *call):
        if call[0] != "propose":
            await do(self, target, message, *call)

    monkeypatch.setattr(LessonWorkload, "_do", only_look)
    topology = load(LESSON)
    topology = replace(topology, sim=replace(topology.sim, heal_ns=2 * SECOND_NS))

    result = run(topology, replace(plan_of(topology, 1), faults=(), for_ns=SECOND_NS))

    assert (result.verdict, "any propose" in result.because) == ("stuck", True)


@pytest.mark.extra
@pytest.mark.parametrize("name", ["paxos-kv", "paxos-roles"])
def test_a_seed_finds_nothing_wrong_while_other_acceptors_take_over(name: str) -> None:
    result = result_of(f"configs/trials/{name}-trial.yaml", 5)

    assert (result.verdict, result.because) == ("ok", "")
    assert result.marks["acceptors_changed"]
