"""The trial of streams finds nothing wrong in the right code, and finds its mutants only under faults."""

from __future__ import annotations

import pytest

from tests.kernel.stream_mutants import MUTANTS, TRIAL
from tests.support.mutation import Mutant, checkout, hunt_in, patched
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

SEEDS_TRIED = 20
"""A change of the code moves the seeds, so a test also tries those that follow the seed of its mutant."""


def test_a_seed_finds_nothing_wrong() -> None:
    topology = load(TRIAL)

    result = run(topology, plan_of(topology, 3))

    assert (result.verdict, result.because) == ("ok", "")


def test_each_mutant_still_fits_the_code() -> None:
    assert all(mutant.after in patched(mutant) for mutant in MUTANTS)


@pytest.mark.extra
@pytest.mark.parametrize("mutant", [each for each in MUTANTS if each.seed], ids=lambda mutant: mutant.name)
def test_a_mutant_is_found_under_faults_and_not_without_them(mutant: Mutant) -> None:
    with checkout(mutant) as copy:
        found = hunt_in(copy, mutant.seed, mutant.seed + SEEDS_TRIED - 1, TRIAL)

    assert found.counts()
