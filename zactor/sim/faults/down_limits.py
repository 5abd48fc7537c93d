"""The key `down` of a trial: how many replicas of a node the faults may have down or recovering at once."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from zactor.errors import UserError
from zactor.judges import roles
from zactor.sim.disk import UNBOUNDED
from zactor.sim.launcher import SimLauncher, SimulatedProcess
from zactor.sim.world import Simulation
from zactor.topology.trials import DownLimit


class DownLimits:
    """Decides by the present state of a simulation whether further processes may go down."""

    def __init__(self, sim: Simulation, launcher: SimLauncher) -> None:
        self._sim = sim
        self._launcher = launcher
        trial = launcher.topology.sim if launcher.topology else None
        self._limits: Mapping[str, DownLimit] = trial.down if trial else {}

    def allow(self, processes: Collection[str]) -> bool:
        """Return whether these processes may go down together. Raises `UserError` for a wrong `recovering`."""
        for node, limit in self._limits.items():
            down: set[str] = set()
            hit: set[str] = set()
            for process, member in self._launcher.members.items():
                names = [each.name for each in member.process.instances if each.node == node]
                down.update([name for name in names if self._is_down(member, name, limit)])
                hit.update(names if process in processes else ())
            if hit and len(hit | down) > limit.at_most:
                return False
        return True

    def _is_down(self, member: SimulatedProcess, name: str, limit: DownLimit) -> bool:
        world = member.world
        cell = world.kernel.cells.get(name) if world is not None and world.up else None
        if cell is None or cell.state != "ready":
            return True
        machine = self._sim.machines[member.process.name]
        if machine.failing_syncs or machine.capacity_bytes != UNBOUNDED:  # its next write may end it
            return True
        if not limit.recovering:
            return False
        try:
            value = getattr(cell.actor, limit.recovering)
            return bool(value() if callable(value) else value)
        except roles.BUGS as error:
            raise UserError(
                f"sim.down: cannot read {limit.recovering!r} of {name}: {roles.described(error)}; `recovering` must "
                "name an attribute or a property that the actor has after `on_start`"
            ) from None  # an error of the topology's file, and no trouble of the run
