"""Finds what the drawn faults of a trial may hit, and which kinds of faults the trial allows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from zactor.sim.faults.procedures import LEAST
from zactor.topology.hosts import at_place, zone_of
from zactor.topology.model import Process, Topology
from zactor.topology.trials import FAULTS, ON_REQUEST, Trial

OF_CLOCKS = ("step", "wrong_clock", "drift")


class FaultTargets(NamedTuple):
    """The names that a drawn `Fault` may have. A `spared` instance may only be at the far end of a path."""

    kinds: list[str]
    nodes: list[str]
    places: list[str]
    clocks: list[str]  # those of `nodes` whose clocks may be wrong
    spared: list[str]


def targets_of(topology: Topology, trial: Trial) -> FaultTargets:
    """Return the kinds and the targets of faults that remain after `without`, `damage`, `spare` and `steady`."""
    spared = _on_computers_of(topology, trial.spare)
    steady = spared | _on_computers_of(topology, trial.steady)
    names = [instance.name for instance in topology.instances]
    clocks = [each.name for process in topology.processes for each in process.instances if each.name not in steady]
    left_out = {"refuse", "stop", *trial.without, *ON_REQUEST.difference(trial.also)}
    if trial.damage == 0:
        left_out.add("rot")
    if not clocks:
        left_out.update(OF_CLOCKS)
    return FaultTargets(
        kinds=[kind for kind in FAULTS if kind not in left_out],
        nodes=[name for name in names if name not in spared],
        places=[
            name for name in places(topology) if not any(_has_any(each, spared) for each in at_place(topology, name))
        ],
        clocks=clocks,
        spared=[name for name in names if name in spared],
    )


def places(topology: Topology) -> list[str]:
    """Return the hosts with processes, and the zones with several such hosts, by their names in a `Fault`."""
    hosts = dict.fromkeys(process.host for process in topology.processes if process.host)
    zones = Counter(zone_of(name, topology.hosts[name]) for name in hosts)
    return [*(f"host:{name}" for name in hosts), *(f"zone:{name}" for name, count in zones.items() if count > 1)]


def may_stay_away(topology: Topology, names: Collection[str]) -> list[str]:
    """Return the candidates for a lasting stop: the instances of `names`, or the hosts that run only such instances.

    A node with fewer than three copies of a shard is no candidate, since the shard needs all its copies.
    """
    needed = {name for name, node in topology.nodes.items() if node.sharding and node.sharding.copies < LEAST}
    names = [name for name in names if name.partition("/")[0] not in needed]
    if not topology.hosts:
        return [each.name for each in topology.instances if each.name in names or each.node in names]
    hosts = dict.fromkeys(process.host for process in topology.processes)
    for process in topology.processes:
        if not _has_any(process, names) or _has_any(process, needed):
            hosts.pop(process.host, None)
    return [f"host:{name}" for name in hosts]


def _on_computers_of(topology: Topology, names: Collection[str]) -> set[str]:
    """Return all instances that share a computer with one of these nodes or instances."""
    computers = {_computer(process) for process in topology.processes if _has_any(process, names)}
    return {
        each.name for process in topology.processes if _computer(process) in computers for each in process.instances
    }


def _computer(process: Process) -> str:
    return process.host or process.name


def _has_any(process: Process, names: Collection[str]) -> bool:
    """Return whether any of these nodes or instances runs in a process."""
    return any(each.node in names or each.name in names for each in process.instances)
