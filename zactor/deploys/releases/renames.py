"""Lets state follow a rename on the way back, and on the way forward again. Pure.

`was` in a file leads only forward, and only over one rename. But each release notes under which name a node has taken
over state. So the releases tell which name has the state of an earlier name now, and that becomes the node's `was`. The
launcher then moves the state as for any rename. The release of a return keeps this `was`, and so continues the row.

The releases may have set out to rename a state that never moved, and a restore brings back older names. So of all names
that a state has had, the last one counts that has a state now.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from msgspec.structs import replace

from zactor.deploys.releases.store import Release
from zactor.topology.model import NodeSpec, Topology


def renamed_back(topology: Topology, later: Sequence[Release], known: Collection[str]) -> Topology:
    """Return the topology of an earlier release, in which each node takes back what the `later` releases have renamed.

    `known` are the instances that run or have a state. A `was` that names another node of the topology cannot be
    followed: that node has this node's state.
    """
    nodes = {}
    for name, node in topology.nodes.items():
        holder = _holder([node.was, *_names_of(name, later)], known)
        if holder in topology.nodes and topology.nodes[holder].kind != node.kind:
            holder = ""
        is_stale = _has_state(node.was, known)
        gets_replicas = node.replicas is not None and name in known and f"{name}/0" not in known
        if holder and (holder != name or gets_replicas):
            node = replace(node, was=holder)
        elif is_stale:  # a later release has given that name to another node
            node = replace(node, was="")
        nodes[name] = node
    return replace(topology, nodes=nodes)


def renamed_again(
    topology: Topology,
    before: Topology,
    releases: Sequence[Release],
    known: Collection[str],
    warn: Callable[[str], None],
) -> Topology:
    """Return the topology of a file, in which a node that comes back takes its state from a node that goes.

    That is so after a return, and after a revert of the file. `before` is the topology that has run last. `warn` gets a
    text for a node whose state stays with another node.
    """
    nodes = dict(topology.nodes)
    free = before.nodes.keys() - nodes.keys() - {node.was for node in nodes.values()}
    for name, node in topology.nodes.items():
        if not _holder([node.was, name], known):
            holder = _holder(_names_since_last(node, releases), known)
            if holder in free and before.nodes[holder].kind == node.kind:
                free.remove(holder)
                nodes[name] = replace(node, was=holder)
            elif holder:
                warn(f"the node {name} starts empty: an earlier rename moved its state to the node {holder}")
    return replace(topology, nodes=nodes)


def _names_since_last(node: NodeSpec, releases: Sequence[Release]) -> list[str]:
    """Return the names of a node's state since the last release that had the node, or else its former name."""
    for name in (node.name, node.was):
        for index in reversed(range(len(releases))):
            if name in releases[index].topology.nodes:
                return _names_of(name, releases[index + 1 :])
    return []


def _names_of(name: str, later: Sequence[Release]) -> list[str]:
    """Return a node's name, followed by the names that the `later` releases have given to its state."""
    names = [name]
    for release in later:
        nodes = release.topology.nodes
        if names[-1] not in nodes:
            names += [node.name for node in nodes.values() if node.was == names[-1]]
    return names


def _holder(names: Sequence[str], known: Collection[str]) -> str:
    return next((name for name in reversed(names) if _has_state(name, known)), "")


def _has_state(node: str, known: Collection[str]) -> bool:
    """Return whether a node's first instance is known. Further replicas may have stayed behind in a rename."""
    return node in known or f"{node}/0" in known
