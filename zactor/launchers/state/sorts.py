"""Finds the changes of keys, shards and copies that a stored state cannot follow. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from zactor.launchers.state.memory import Record
from zactor.storage.statefolder import DURABLE
from zactor.topology.model import NodeSpec, Topology, node_name
from zactor.topology.statekinds import is_import, misfit, stored_shards


def stored_kind(record: Record) -> str:
    """Return the kind that wrote a state, or `DURABLE` for the state of any durable actor."""
    return DURABLE if record.is_durable else record.kind


def misfits(records: Mapping[str, Record], wanted: Topology) -> Iterator[tuple[str, str]]:
    """Yield the name of each state that its node cannot take, with a text that has the cause and the fix."""
    heirs = {node.was: node for node in wanted.nodes.values() if node.was} | wanted.nodes
    for name, record in records.items():
        node = heirs.get(node_name(name))
        if node is not None and (because := _misfit(name, record, node, wanted)):
            yield name, because


def is_free_to_rename(record: Record, wanted: Topology) -> bool:
    """Return whether any node of the same sort could take a state by `was`, unhindered by keys or copies."""
    if not record.is_durable:
        return not stored_shards(record.kind)
    heirs = (node for node in wanted.nodes.values() if node.durable and not node.sharding)
    return not any(_sharded_partner(node, wanted) for node in heirs)


def _misfit(name: str, record: Record, node: NodeSpec, wanted: Topology) -> str:
    stem = node_name(name)
    stored = stored_kind(record)
    if record.is_released and name not in node.instances():
        return ""
    if stem != node.name and (node.sharding or stored_shards(stored)):
        return f"{stem} cannot become {node.name}: with keys or copies, stored messages have its name; keep that name"
    if stem != node.name and record.is_durable and (other := _sharded_partner(node, wanted)):
        return f"{stem} cannot become {node.name}: the shards of {other} have its name in their rows; keep that name"
    if not is_import(stored, node):
        return misfit(stem, stored, node)
    if name != stem:
        return f"{stem} has replicas, and `copies` are of one actor; first call `up` without `replicas`"
    return ""


def _sharded_partner(node: NodeSpec, wanted: Topology) -> str:
    """Return a node with keys or copies that is linked with this node in either direction, or ""."""
    for instance in wanted.instances:
        linked = set(map(node_name, instance.targets))
        if instance.sharding and node.name in linked:
            return instance.node
        for name in sorted(linked) if instance.node == node.name else ():
            if name in wanted.nodes and wanted.nodes[name].sharding:
                return name
    return ""
