"""A trial in which a process stays away while others crash and are started again."""

from __future__ import annotations

from itertools import count
from pathlib import Path

import pytest

from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

pytestmark = pytest.mark.extra

TRIAL = Path(__file__).parents[2] / "configs" / "trials" / "files-trial.yaml"


def test_clients_get_on_without_who_is_away() -> None:
    topology = load(TRIAL)
    plans = (plan_of(topology, seed) for seed in count(1))

    result = run(topology, next(plan for plan in plans if any(fault.do == "stop" for fault in plan.faults)))

    assert (result.verdict, result.because) == ("ok", "")
