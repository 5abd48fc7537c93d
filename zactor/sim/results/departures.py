"""Ends simulated clients after a number of operations, so that a shrunk failure has no more than it needs."""

from __future__ import annotations

from collections.abc import Mapping

from zactor.judges.workload import ANSWERED, FAILED, UNKNOWN
from zactor.sim.results.seen import ClientHistory
from zactor.sim.world import Log, ProcessWorld, Simulation
from zactor.values.texts.event_names import BY_USER


class Departures:
    """Ends the process of each client in `operations` when so many of its operations have an outcome."""

    def __init__(self, sim: Simulation, seen: ClientHistory, operations: Mapping[int, int]) -> None:
        self._sim = sim
        self._seen = seen
        self._left = {f"@client-{number}": count for number, count in operations.items()}

    def hear(self, log: Log) -> None:
        """Count the outcome of a client's operation. Ignore other log events."""
        _, _, client, event, fields = log
        if client not in self._left or event not in (ANSWERED, FAILED, UNKNOWN) or BY_USER in fields:
            return
        self._left[client] -= 1
        if not self._left[client]:  # a process ends between two events, and this is within one
            self._sim.push(self._sim.now_ns, self._end, self._sim.processes[client])

    def _end(self, world: ProcessWorld) -> None:
        self._seen.gone_clients.add(world.process)
        if world.up:
            self._sim.end(world)
