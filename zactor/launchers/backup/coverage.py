"""Says whose save this is, and of which states it has nothing. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from zactor.launchers.backup.archive import SaveHead
from zactor.launchers.state.files import StateSurvey
from zactor.topology.model import Topology


def are_unrelated(cluster: str, other: str) -> bool:
    """Return whether two ids of a topology are known, and differ. A start without any state makes a new id."""
    return bool(cluster and other) and cluster != other


def foreign_origin(head: SaveHead, name: str, cluster: str) -> str:
    """Describe the topology of a save; "" if that is the topology with this name and id."""
    if head.topology != name:
        return f"{head.topology} ({head.file}), and not of {name}"
    if are_unrelated(head.cluster, cluster):
        return f"another {name} ({head.file}), or of this one before its state was lost or replaced"
    return ""


def with_known_state(topology: Topology) -> list[str]:
    """Return the instances that surely store something. A plain actor of the user may do so, too."""
    nodes = [node for node in topology.nodes.values() if node.has_durable_state or node.repairs]
    return [name for node in nodes for name in node.instances()]


def uncovered(names: Iterable[str], saved: StateSurvey, wanted: Topology) -> list[str]:
    """Return those of some instances that get nothing from a save: neither their own state, nor that of their peers.

    A node with peers or shards is returned by its name alone. A node's present name and its `was` count as one.
    """
    renamed = {node.was: node.name for node in wanted.nodes.values() if node.was}

    def owner_of(instance: str) -> str:
        name, slash, number = instance.partition("/")
        name = renamed.get(name, name)
        node = wanted.nodes.get(name)
        is_shared = node is not None and bool(node.sharding or node.repairs or (node.inherits and number == "0"))
        return name if is_shared else name + slash + number

    return sorted({*map(owner_of, names)} - {*map(owner_of, (*saved.plain, *saved.durable))})
