"""A bundle survives a write that fails, and a spared replica never stays away."""

from __future__ import annotations

import resource

import pytest

from tests.protocols.bugs import Case
from zactor.sim import runner
from zactor.sim.results.bundle import Bundle, read_bundle
from zactor.topology.read import load

pytestmark = pytest.mark.costly


def test_a_write_that_fails_leaves_the_earlier_bundle_whole(tmp_path):
    plan = runner.plan_of(load(Case("abd", "none").write(tmp_path)), 1)
    bundle = Bundle(version="", file="", text="", plan=plan, result=runner.SeedResult(seed=1, verdict="ok"), command="")
    path = tmp_path / "seed-1.json"
    bundle.write(path)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)

    resource.setrlimit(resource.RLIMIT_FSIZE, (100, before[1]))
    try:
        with pytest.raises(OSError, match="too large"):
            bundle.write(path)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)

    assert read_bundle(path) == bundle


def test_a_spared_replica_never_stays_away(tmp_path):
    file = Case("abd", "none").write(tmp_path)
    file.write_text(file.read_text() + "sim: {away: replica, spare: replica/0}\n")
    topology = load(file)

    faults = [fault for seed in range(30) for fault in runner.plan_of(topology, seed).faults]

    assert {fault.nodes for fault in faults if fault.do == "stop"} == {("replica/1",), ("replica/2",)}
