"""The file system under operators: the trial passes, and finds a mutant for each thing that they do."""

from __future__ import annotations

import pytest

from tests.nodes.files.mutants import Mutant
from tests.nodes.files.operator_mutants import BY_FAULT, MUTANTS, OPERATORS
from tests.nodes.files.test_trials import SEEDS_TRIED
from tests.support.mutation import checkout, hunt_in, patched
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load


@pytest.mark.extra
@pytest.mark.parametrize("seed", sorted({each.seed for each in MUTANTS}))
def test_a_seed_with_operators_finds_nothing_wrong(seed: int) -> None:
    topology = load(OPERATORS)

    result = run(topology, plan_of(topology, seed))

    assert (result.verdict, result.because) == ("ok", "")


@pytest.mark.extra
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_mutant_is_found_under_operators_and_not_without_them(mutant: Mutant) -> None:
    with checkout(mutant) as copy:
        assert hunt_in(copy, mutant.seed, mutant.seed + SEEDS_TRIED, OPERATORS).counts()


def test_each_fault_of_operators_has_a_mutant_that_fits_the_code() -> None:
    assert set(BY_FAULT) == {fault for faults in load(OPERATORS).sim.operators.values() for fault in faults}
    for mutant in MUTANTS:
        compile(patched(mutant), mutant.file, "exec")
