"""Seeds of the trials of half faults: they find nothing, and they find mutants."""

from __future__ import annotations

import pytest

from tests.replication.half_fault_mutants import MUTANTS, TRIALS
from tests.support.mutation import SEEDS, checkout, hunt_in, patched
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

ALL = [*MUTANTS, "files-half-faults-trial.yaml"]
HALF_FAULTS = {"cut_journal", "flip_copies", "slow_disk", "stall_disk", "busy", "wrong_clock"}


@pytest.mark.parametrize("trial", ALL)
@pytest.mark.share(4)
def test_a_trial_draws_all_half_faults_and_a_seed_counts(trial: str) -> None:
    topology = load(TRIALS / trial)

    result = run(topology, plan_of(topology, 4))

    assert (result.verdict, result.because) == ("ok", "")
    assert {fault.do for seed in range(1, 21) for fault in plan_of(topology, seed).faults} >= HALF_FAULTS


def test_seed_620_the_lead_returns_to_a_copy_whose_disk_was_full_for_a_moment() -> None:
    topology = load(TRIALS / "half-faults-trial.yaml")

    result = run(topology, plan_of(topology, 620))

    assert (result.verdict, result.because) == ("ok", "")


def test_all_mutants_fit_the_code() -> None:
    for mutant in MUTANTS.values():
        compile(patched(mutant), mutant.file, "exec")


@pytest.mark.extra
@pytest.mark.parametrize("trial", MUTANTS)
def test_a_mistake_is_found_under_faults_and_not_without_them(trial: str) -> None:
    mutant = MUTANTS[trial]
    with checkout(mutant) as copy:
        assert hunt_in(copy, mutant.seed, SEEDS, TRIALS / trial).counts()
