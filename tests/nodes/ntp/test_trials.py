"""Trials of clocks that drift, behind ways that are slow, cut and one-sided, with servers of which some lie."""

from __future__ import annotations

import pytest

from tests.nodes.files.mutants import Mutant
from tests.nodes.ntp.mutants import CALM, MUTANTS, TRIAL
from tests.support.mutation import ROOT, checkout, hunt_in
from zactor.sim.runner import plan_of, run
from zactor.sim.world import Log
from zactor.topology.read import load

LESSON = ROOT / "configs" / "time-lesson.yaml"
USUAL = (
    "of those who answer, the most are the majority",
    "without a majority the best is believed",
)
"""The mistakes that each run has to find: nearly every seed shows them."""

FOUND = [mutant for mutant in MUTANTS if mutant.name in USUAL]


@pytest.mark.parametrize("seed", [2, 5])
@pytest.mark.share(2)
def test_a_seed_finds_nothing_wrong(seed: int) -> None:
    """5: of the first three servers to answer two lied, and the third was believed to be right with both."""
    topology = load(TRIAL)

    result = run(topology, plan_of(topology, seed))

    assert (result.verdict, result.because) == ("ok", "")


@pytest.mark.parametrize("mutant", FOUND, ids=lambda mutant: mutant.name)
@pytest.mark.extra
def test_a_mistake_is_found(mutant: Mutant, thorough: bool) -> None:
    with checkout(mutant) as copy:
        assert hunt_in(copy, mutant.seed, mutant.seed, TRIAL, CALM if thorough else None).counts()


def test_the_lesson_shows_whom_a_pupil_believes() -> None:
    topology = load(LESSON)
    seen: list[tuple[str, str]] = []

    def listen(log: Log) -> None:
        _, _, node, event, fields = log
        if node == "pupil" and event in ("falseticker", "clock_synced", "clock_holdover"):
            seen.append((event, fields["source"].partition("/")[0]))

    run(topology, plan_of(topology, 1), listen)

    assert ("falseticker", "liar") in seen
    honest = [event for event, source in seen if source == "honest"]
    assert honest == ["clock_synced", "clock_holdover", "clock_synced"]
