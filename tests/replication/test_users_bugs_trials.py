"""Seeds of the trials of users' bugs: harmless slips pass, and a bug that halts or splits the peers is named."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from nodes.kv.store import Store
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

pytestmark = pytest.mark.costly

both = pytest.mark.parametrize("system", ["raft", "paxos"])


def result_of(system: str, *allowed: str):
    topology = load(Path(__file__).with_name("users_bugs") / f"{system}-users-bugs-trial.yaml")
    topology = replace(topology, sim=replace(topology.sim, allow=(*topology.sim.allow, *allowed)))
    return run(topology, plan_of(topology, 1))


@both
@pytest.mark.extra
def test_the_slips_of_users_lose_nothing_under_faults(system):
    result = result_of(system)

    assert (result.verdict, result.because) == ("ok", "")


@both
def test_a_command_that_raises_is_a_violation_that_names_its_line(system, monkeypatch):
    monkeypatch.setattr(Store, "_check_put", lambda *_: 1 / 0)

    result = result_of(system)

    assert result.verdict == "violation"
    assert "raised ZeroDivisionError" in result.because
    assert "(test_users_bugs_trials.py:" in result.because


@both
def test_a_halt_is_a_violation_that_names_its_entry_also_if_the_exception_is_allowed(system, monkeypatch):
    monkeypatch.setattr(Store, "_check_put", lambda *_: 1 / 0)

    result = result_of(system, "ZeroDivisionError")

    assert result.verdict == "violation"
    assert "has halted at entry" in result.because
    assert "CarelessStore.apply raised ZeroDivisionError" in result.because
