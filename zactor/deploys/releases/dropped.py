"""Carries the fields that a return has given up (`Instance.dropped_fields`) from one topology to the next.

An entity keeps such a field until a message opens it, which may be years later. So the consent outlives the release.
It ends when a node gets code that has the field again: else a later rename would lose the values without a word.
The consent belongs to the state. So it stays while its node is out of the topology, and a save has it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import TypeAlias

from msgspec import UNSET
from msgspec.structs import replace

from zactor.topology.model import Instance, Process, Topology
from zactor.topology.plugins.apart import apart

Consents: TypeAlias = Mapping[str, tuple[str, ...]]
"""The fields that each node may drop."""


def consents_of(topology: Topology | None, others: Consents | None = None) -> dict[str, tuple[str, ...]]:
    """Return the fields that the nodes of a topology drop, together with `others`."""
    known = dict(others or {})
    for instance in _dropping(() if topology is None else topology.processes):
        known[instance.node] = tuple(sorted({*known.get(instance.node, ()), *(instance.dropped_fields or ())}))
    return known


def consents_after(started: Topology, before: Consents) -> dict[str, tuple[str, ...]]:
    """Return the consents after a start. The topology has those of its own nodes, also of nodes that it has renamed."""
    names = {name for node in started.nodes.values() for name in (node.name, node.was)}
    return consents_of(started, {node: fields for node, fields in before.items() if node not in names})


def with_dropped_of(before: Topology | None, topology: Topology) -> Topology:
    """Return a topology whose nodes also drop the fields that they have dropped in the topology `before`."""
    return with_consents(topology, consents_of(before))


def with_consents(topology: Topology, known: Consents) -> Topology:
    """Return a topology whose nodes also drop the `known` fields of their present and their former names."""

    def carried(instance: Instance) -> set[str]:
        former = topology.nodes[instance.node].was if instance.node in topology.nodes else ""
        return {*(instance.dropped_fields or ()), *known.get(instance.node, ()), *known.get(former, ())}

    return _changed(topology, None, carried) if known else topology


def with_dropped(topology: Topology, fields: Collection[str], processes: Collection[str]) -> Topology:
    """Return a topology in which the durable nodes of these processes drop further fields."""
    return _changed(topology, processes, lambda instance: {*(instance.dropped_fields or ()), *fields})


def without_consents(topology: Topology) -> Topology:
    """Return a topology in which no node drops a field."""
    return _changed(topology, None, lambda _instance: set())


def without_revived(
    topology: Topology, processes: Collection[str] | None = None, *, is_imported: bool = False
) -> Topology:
    """Return a topology in which these processes, or all, drop no field that the code in view has again.

    `is_imported` says that this process has imported the kinds itself.
    """
    chosen = [each for each in topology.processes if processes is None or each.name in processes]
    if not _dropping(chosen):
        return topology
    revived = _revived(chosen) if is_imported else apart(_revived, chosen)
    return _changed(topology, processes, lambda instance: set(instance.dropped_fields or ()).difference(revived))


def _revived(processes: list[Process]) -> list[str]:
    from zactor.topology.instances import kinds_in
    from zactor.values.storing.droppable_fields import exists

    instances = _dropping(processes)
    kinds_in(processes, [each.name for each in instances])
    dropped = {name for each in instances for name in each.dropped_fields or ()}
    return list(filter(exists, dropped))


def _dropping(processes: Collection[Process]) -> list[Instance]:
    return [each for process in processes for each in process.instances if each.dropped_fields]


def _changed(topology: Topology, processes: Collection[str] | None, fields: Callable[[Instance], set[str]]) -> Topology:
    def changed(instance: Instance) -> Instance:
        if not instance.has_durable_state:
            return instance
        return replace(instance, dropped_fields=tuple(sorted(fields(instance))) or UNSET)

    def of_process(process: Process) -> Process:
        is_chosen = processes is None or process.name in processes
        return process.with_instances(map(changed, process.instances)) if is_chosen else process

    return topology.with_processes(map(of_process, topology.processes))
