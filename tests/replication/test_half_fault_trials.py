"""One seed of each trial of half faults. `bin/fuzz` runs more, and hunts their mutants."""

from __future__ import annotations

import pytest

from tests.support.trials import ROOT
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

pytestmark = pytest.mark.extra

TRIALS = ROOT / "configs" / "trials"
ALL = [f"{system}half-faults-trial.yaml" for system in ("", "raft-", "paxos-", "files-")]
HALF_FAULTS = {"cut_journal", "flip_copies", "slow_disk", "stall_disk", "busy", "wrong_clock"}


@pytest.mark.parametrize("trial", ALL)
def test_a_trial_draws_all_half_faults_and_a_seed_counts(trial: str) -> None:
    topology = load(TRIALS / trial)

    result = run(topology, plan_of(topology, 4))

    assert (result.verdict, result.because) == ("ok", "")
    assert {fault.do for seed in range(1, 21) for fault in plan_of(topology, seed).faults} >= HALF_FAULTS


@pytest.mark.parametrize("system", ["raft", "paxos"])
def test_a_store_stays_linearizable_while_restores_break_off(system: str) -> None:
    topology = load(TRIALS / f"{system}-restores-trial.yaml")

    for seed in range(1, 31):
        result = run(topology, plan_of(topology, seed))
        assert (result.verdict, result.because) == ("ok", "")
        if result.acted.get("fail_restore"):
            return
    pytest.fail("no restore has broken off")
