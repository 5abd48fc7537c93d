"""Holds and cuts the paths of a light run, and writes that down as ordinary faults.

Invariant: each change happens in an event of its own, a nanosecond after the event that prompted it. The nemesis causes
the written faults at the same times, so their plan gives the same run.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from zactor.sim.light.world import LightPath, LightSimulation
from zactor.topology.trials import Fault


class _Hold(msgspec.Struct):
    """The time for which a path delivers nothing. With `loses`, its connection then breaks."""

    path: LightPath
    since_ns: int
    until_ns: int
    loses: bool


class PathHolds:
    """The paths that an adversary holds. `may_cut` says whether the trial allows the loss of a connection."""

    def __init__(self, sim: LightSimulation, *, may_cut: bool) -> None:
        self._sim = sim
        self._may_cut = may_cut
        # Heartbeats would end a longer silence, at a time that a light run does not know.
        self._longest_ns = sim.peer_timeout_ns * 3 // 4
        self._holds: dict[LightPath, _Hold] = {}
        self._past: list[_Hold] = []
        self._cuts: list[tuple[int, LightPath]] = []

    def hold(self, path: LightPath, until_ns: int, *, loses: bool) -> None:
        """Let a path deliver nothing until a time, not even what is on its way. This replaces an earlier end."""
        sim = self._sim
        hold = self._holds.get(path)
        if hold is None:
            hold = self._holds[path] = _Hold(path, sim.now_ns + 1, 0, False)
            sim.push_first(hold.since_ns, self._begin, hold)
        hold.until_ns = max(until_ns, hold.since_ns + 1, sim.now_ns + 1)
        hold.loses = loses and self._may_cut
        sim.push(min(hold.until_ns, hold.since_ns + self._longest_ns), self._end, hold)

    def release(self, path: LightPath) -> None:
        """End the hold of a path now, if it has one."""
        hold = self._holds.get(path)
        if hold is not None:
            self.hold(path, 0, loses=hold.loses)

    def release_all(self) -> None:
        """End all holds now."""
        for path in self._holds:
            self.release(path)

    def cut(self, path: LightPath) -> None:
        """Break the connection of a path, and so lose what is on its way in both directions."""
        if self._may_cut:
            self._sim.push_first(self._sim.now_ns + 1, self._cut, path)

    def _begin(self, hold: _Hold) -> None:
        network = self._sim.network
        network.shut(hold.path.source, hold.path.target)
        network.recall(hold.path.source, hold.path.target)

    def _end(self, hold: _Hold) -> None:
        sim = self._sim
        path = hold.path
        is_too_long = hold.until_ns > sim.now_ns == hold.since_ns + self._longest_ns
        if self._holds.get(path) is not hold or not (is_too_long or hold.until_ns == sim.now_ns):
            return
        del self._holds[path]
        loses = hold.loses or (is_too_long and self._may_cut)
        self._past.append(_Hold(path, hold.since_ns, sim.now_ns, loses))
        if loses:
            sim.network.cut(path.source, path.target)
        sim.network.open(path.source, path.target)
        if is_too_long and loses:
            self.hold(path, hold.until_ns, loses=hold.loses)

    def _cut(self, path: LightPath) -> None:
        if self._sim.network.cut(path.source, path.target):
            self._sim.acted["cut"] += 1
            self._cuts.append((self._sim.now_ns, path))

    def stop(self) -> None:
        """Write down the holds that have not ended. The healing ends them."""
        for hold in self._holds.values():
            self._past.append(_Hold(hold.path, hold.since_ns, self._sim.now_ns + 2, False))
        self._holds = {}

    def faults(self, began_ns: int, names: Mapping[str, str]) -> list[Fault]:
        """Return all that was done until `stop`. `names` has the name of an instance for each node's process."""

        def ends_of(path: LightPath) -> tuple[str, str]:
            return names.get(path.source, path.source), names.get(path.target, path.target)

        faults = []
        for at_ns, path in self._cuts:
            source, target = ends_of(path)
            faults.append(Fault(at_ns=at_ns - began_ns, do="cut", nodes=(source,), others=(target,), one_way=True))
        together: dict[tuple[int, int, bool], list[tuple[str, str]]] = {}
        for hold in self._past:
            together.setdefault((hold.since_ns, hold.until_ns, hold.loses), []).append(ends_of(hold.path))
        for (since_ns, until_ns, loses), pairs in together.items():
            for nodes, others, one_way in _sides(pairs):
                fault = Fault(at_ns=since_ns - began_ns, do="partition", nodes=nodes, others=others, one_way=one_way)
                fields = {"for_ns": until_ns - since_ns, "in_flight": True, "then_cut": loses}
                faults.append(msgspec.structs.replace(fault, **fields))
        return faults


def _sides(pairs: list[tuple[str, str]]) -> list[tuple[tuple[str, ...], tuple[str, ...], bool]]:
    """Describe paths by few pairs of sides, each with whether only the paths from its first side are meant."""
    sources: dict[tuple[str, ...], tuple[str, ...]] = {}  # by their targets
    for source in sorted({source for source, _ in pairs}):
        targets = tuple(sorted(target for each, target in pairs if each == source))
        sources[targets] = (*sources.get(targets, ()), source)
    sides = []
    for targets, nodes in sources.items():
        is_mutual = sources.get(nodes) == targets
        if not is_mutual or (len(nodes), nodes) < (len(targets), targets):
            sides.append((nodes, targets, not is_mutual))
    return sides
