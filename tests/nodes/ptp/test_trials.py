"""Trials: masters fail, links are cut, slaves drift. No clock is ever sure of what is not so, and one leads."""

from __future__ import annotations

import pytest

from tests.support.trials import ROOT, verdict_of
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

pytestmark = pytest.mark.extra

TRIAL = ROOT / "configs" / "trials" / "ptp-trial.yaml"


def test_a_seed_finds_nothing_wrong() -> None:
    assert verdict_of(TRIAL) == ("ok", "")


def test_of_several_primary_clocks_one_leads_in_the_end() -> None:
    topology = load(TRIAL, overrides=["master.clock_class=6"])

    result = run(topology, plan_of(topology, 1))

    assert (result.verdict, result.because) == ("ok", "")
