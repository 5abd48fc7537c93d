"""Trials of the balancer: workers that die, hang and fail, and a file system that is asked through it."""

from __future__ import annotations

from pathlib import Path

import pytest

from nodes.balancer.drains import Drains
from tests.nodes.balancer.mutants import CALM, MUTANTS, TRIAL
from tests.nodes.files.mutants import Mutant
from tests.support.mutation import checkout, hunt_in
from zactor.sim.runner import plan_of, run
from zactor.topology.model import Topology
from zactor.topology.read import load, read

TRIALS = Path(__file__).parents[3] / "configs" / "trials"
SLIPS_SEED = 4
"""A seed of `balancer-slips-trial.yaml` that kills the balancer during a drain."""

FOUND = [mutant for mutant in MUTANTS if mutant.seed]

USUAL = frozenset(["pool: a failed batch is sent again"])
"""The mistakes that each run has to find; the others are looked for with `--all`."""

CASES = [pytest.param(mutant, marks=[] if mutant.name in USUAL else pytest.mark.extra) for mutant in FOUND]

FILES = """\
include: files-trial.yaml
name: files-by-balancer
nodes:
  metadata: {replicas: 1}
  work: {kind: balancer.broker, links: {workers: metadata}}
sim:
  links: {metadata: work}
"""


def verdict(topology: Topology, seed: int) -> tuple[str, str]:
    result = run(topology, plan_of(topology, seed))
    return result.verdict, result.because


@pytest.mark.parametrize("seed", [1, 2, 5])
@pytest.mark.share(3)
def test_a_seed_finds_nothing_wrong(seed: int) -> None:
    """1: who was back was taken for who was gone. 5: who hung at what was given up hung for ever."""
    assert verdict(load(TRIAL), seed) == ("ok", "")


def test_bugs_of_a_policy_and_slips_of_an_operator_do_no_harm() -> None:
    assert verdict(load(TRIALS / "balancer-slips-trial.yaml"), SLIPS_SEED) == ("ok", "")


def test_the_trial_finds_a_drain_that_a_restart_forgets(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Drains, "_save", lambda _self: None)

    assert "its drain has not ended" in verdict(load(TRIALS / "balancer-slips-trial.yaml"), SLIPS_SEED)[1]


@pytest.mark.parametrize("seed", [3, 7])
@pytest.mark.extra
def test_clients_of_a_file_system_read_and_write_through_it(seed: int) -> None:
    """The history of their reads and writes is linearizable under all faults, also of the balancer.

    7: a change that a worker may have begun was taken for one that it had refused.
    """
    assert verdict(read(FILES, TRIALS / "files-by-balancer.yaml"), seed) == ("ok", "")


@pytest.mark.parametrize("mutant", CASES, ids=lambda mutant: mutant.name)
def test_a_mistake_is_found_under_faults_and_not_without_them(mutant: Mutant, thorough: bool) -> None:
    with checkout(mutant) as copy:
        found = hunt_in(copy, mutant.seed, mutant.seed, TRIAL, CALM if thorough else None)

    assert (found.seed, found.calm) == (mutant.seed, 0)
