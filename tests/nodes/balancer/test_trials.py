"""One seed of each trial of the balancer. `bin/fuzz balancer` runs more."""

from __future__ import annotations

import pytest

from nodes.balancer.policies import BY_NAME
from tests.nodes.balancer.mutants import FAILING, STORM
from tests.support.mutants import Mutant
from tests.support.trials import ROOT, verdict_of
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

pytestmark = pytest.mark.costly


def test_workers_that_die_hang_and_fail_do_no_harm() -> None:
    assert verdict_of("configs/trials/balancer-trial.yaml") == ("ok", "")


@pytest.mark.extra
def test_bugs_of_a_policy_and_slips_of_an_operator_do_no_harm() -> None:
    assert verdict_of("configs/trials/balancer-slips-trial.yaml") == ("ok", "")


@pytest.mark.extra
def test_clients_of_a_file_system_read_and_write_through_it() -> None:
    assert verdict_of("tests/nodes/balancer/files-trial.yaml") == ("ok", "")


@pytest.mark.extra
@pytest.mark.parametrize(("name", "mutant"), [("failing", FAILING[0]), ("storm", STORM[0])])
def test_the_good_workers_are_used_and_the_judge_notices_if_not(name: str, mutant: Mutant) -> None:
    file = f"configs/trials/balancer-{name}-trial.yaml"
    assert verdict_of(file, 2) == ("ok", "")

    with mutant.applied():
        verdict, because = verdict_of(file, 2)

    assert verdict == "violation"
    assert "good workers could have done" in because


@pytest.mark.extra
def test_instant_refusals_of_failing_workers_do_not_keep_a_storm_of_retries_alive() -> None:
    assert verdict_of("configs/trials/balancer-failing-trial.yaml", 170312787) == ("ok", "")


@pytest.mark.extra
@pytest.mark.parametrize(("seed", "policy"), list(enumerate(BY_NAME, 1)))
def test_each_policy_uses_the_good_workers(seed: int, policy: str) -> None:
    topology = load(ROOT / "configs/trials/balancer-policies-trial.yaml", overrides=[f"work.policy={policy}"])

    result = run(topology, plan_of(topology, seed))

    assert (result.verdict, result.because) == ("ok", "")
