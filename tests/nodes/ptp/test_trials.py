"""Trials: masters fail, links are cut, slaves drift. No clock is ever sure of what is not so, and one leads."""

from __future__ import annotations

import pytest

from tests.nodes.files.mutants import Mutant
from tests.nodes.ptp.mutants import MUTANTS, TRIAL
from tests.support.mutation import checkout, hunt_in
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

USUAL = (
    "the truth is within six deviations of the guess",
    "who leads has no doubts himself",
)
"""The mistakes that each run has to find: nearly every seed shows them."""

FOUND = [mutant for mutant in MUTANTS if mutant.name in USUAL]


@pytest.mark.parametrize("seed", [9, 77, 933])
@pytest.mark.share(4)
def test_a_seed_finds_nothing_wrong(seed: int) -> None:
    """9: what a few exchanges with one master had seemed to say of our frequency was believed of the next.

    77: bounds followed a frequency that was only guessed after a way had become shorter. 933: a new grandmaster went on
    with such a guess, and was soon farther off than it had said.
    """
    topology = load(TRIAL)

    result = run(topology, plan_of(topology, seed))

    assert (result.verdict, result.because) == ("ok", "")


@pytest.mark.extra
def test_of_several_primary_clocks_one_leads_in_the_end() -> None:
    topology = load(TRIAL, overrides=["master.clock_class=6"])

    result = run(topology, plan_of(topology, 1))

    assert (result.verdict, result.because) == ("ok", "")


@pytest.mark.parametrize("mutant", FOUND, ids=lambda mutant: mutant.name)
@pytest.mark.extra
def test_a_mistake_is_found(mutant: Mutant, thorough: bool) -> None:
    with checkout(mutant) as copy:
        assert hunt_in(copy, mutant.seed, mutant.seed, TRIAL, () if thorough else None).counts()
