"""The links of a topology that follow the replicas of their targets, as a book has them."""

from __future__ import annotations

from zactor.topology.links import expand
from zactor.topology.model import Topology


def followed_links(topology: Topology) -> dict[str, dict[str, tuple[str, ...]]]:
    """Return the targets of these links, by node and role. A link to the node itself names all its replicas."""
    nodes = topology.nodes
    return {
        name: {role: expand(node.links.get(role, ()), node, "", nodes) for role in follows}
        for name, node in nodes.items()
        if (follows := getattr(node, "follows", None))
    }
