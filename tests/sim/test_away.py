"""Trials in which somebody stays away while others crash and are started again."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.mutants import mistaken
from zactor.kernel.actors.life import Lifecycle
from zactor.sim.runner import plan_of, run
from zactor.topology.read import load

TRIALS = Path(__file__).parents[2] / "configs" / "trials"

LINKED_FIRST = """\
        if all(peer.ours == "open" for peer in map(peers.links.get, linked) if peer is not None):
            self._begin(cell)
        else:
            self._kernel.waits.at(self._kernel.world.now_ns() + 50_000_000, lambda: self.start_node(cell))"""
"""A node that waits until all have greeted that it links to."""


@pytest.mark.parametrize(("name", "seed"), [("files-trial", 12)])
def test_clients_get_on_without_who_is_away(name: str, seed: int, thorough: bool) -> None:
    """These seeds fail when a node starts only after all nodes that it links to."""
    topology = load(TRIALS / f"{name}.yaml")
    plan = plan_of(topology, seed)
    assert "stop" in [fault.do for fault in plan.faults]

    if thorough:
        assert run(topology, plan).verdict == "ok"
    with mistaken(Lifecycle, "start_node", "        self._begin(cell)", LINKED_FIRST):
        found = run(topology, plan)

    assert found.verdict == "stuck"
    assert "not ready: " in found.because
