"""Finds out whether the clients of a trial set something up: whether one sends a message before its first operation.

No judge knows of such a message. It may clear a store, which is harmless only while all clients begin together.
"""

from __future__ import annotations

import sys

from msgspec.structs import replace

from zactor.judges.workload import INVOKED
from zactor.kernel.formats.wire import decode_frame, unbundled
from zactor.sim import runner, swarm
from zactor.sim.nemesis import Nemesis
from zactor.sim.runner import SeedPlan
from zactor.sim.world import Log, Simulation
from zactor.topology.model import Topology


def has_set_up(topology: Topology, plan: SeedPlan) -> bool:
    """Run the first moments of a plan without faults, and return whether a client has set something up."""
    watcher = _SetUpWatcher({f"@client-{number}" for number in plan.clients})
    runner.run(topology, replace(plan, faults=()), adversary=watcher)
    return watcher.has_seen_set_up


class _SetUpWatcher:
    """An adversary without faults. It gives the run up when all clients have begun, or a long run may have faults."""

    def __init__(self, clients: set[str]) -> None:
        self._not_begun = clients
        self.events_max = sys.maxsize
        self.has_seen_set_up = False

    def begin(self, sim: Simulation, nemesis: Nemesis) -> None:  # noqa: ARG002 - as in `Adversary`
        sim.network.on_sent = self._on_sent
        sim.listen.append(self._on_log)
        sim.push(sim.now_ns + swarm.FIRST_NS, self._give_up)

    def _on_sent(self, source: str, _target: str, encoded: bytes, _arrival_ns: int) -> None:
        if source in self._not_begun:
            frame = decode_frame(encoded)
            names = (frame.names[letter.kind] for letter in unbundled(frame.letters))
            self.has_seen_set_up |= any(name[:1] != "$" for name in names)  # the others are the kernel's own

    def _on_log(self, log: Log) -> None:
        _, _, node, event, _ = log
        if event == INVOKED:
            self._not_begun.discard(node)
            if not self._not_begun:
                self._give_up()

    def _give_up(self) -> None:
        self.events_max = 0
