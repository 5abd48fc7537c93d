"""The work and the memory of a simulation grow with the number of processes, and not with its square."""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor.kernel.delivery.peers import Peers
from zactor.sim.faults import swarm
from zactor.sim.heap import SECOND_NS, Heap
from zactor.sim.launcher import SimLauncher
from zactor.sim.world import MANY_PROCESSES, Knobs, Simulation
from zactor.topology.read import read

pytestmark = pytest.mark.costly

COUNT = MANY_PROCESSES + 1


def test_processes_that_never_talk_have_no_links_and_end_together_in_a_few_books(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    books = []
    on_book = Peers.on_book
    monkeypatch.setattr(Peers, "on_book", lambda *values: books.append(on_book(*values)))
    topology = read(f"name: t\nnodes: {{a: {{kind: hello.greeter, replicas: {COUNT}}}}}", Path("t.yaml"))
    sim = Simulation(1, Knobs(), 5 * SECOND_NS)
    launcher = SimLauncher(sim, topology)
    launcher.start()
    sim.run_until(sim.now_ns + SECOND_NS)

    for world in list(sim.processes.values())[::2]:
        launcher.kill(world, "a power failure")
    sim.run_until(sim.now_ns + 3 * SECOND_NS)

    assert launcher.all_ready()
    assert len(books) < 10 * COUNT
    assert not any(world.kernel.peers.links for world in sim.worlds)
    peers = sim.processes["a/1"].kernel.peers
    assert (peers.link_to("a/0").incarnation, len(sim.processes["a/1"].kernel.inspect()["peers"])) == (2, COUNT - 1)


def test_a_drawn_fault_of_the_network_has_a_small_side() -> None:
    nodes = [f"a/{number}" for number in range(COUNT)]

    faults = swarm.draw_faults(Heap(1).stream("faults"), nodes, [], 60 * SECOND_NS, ["partition"])

    assert max(len(fault.nodes) for fault in faults) <= swarm.SIDE_MAX
