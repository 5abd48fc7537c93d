"""The Raft and Paxos groups of a topology. With separate roles, one group has the instances of several nodes."""

from __future__ import annotations

from collections.abc import Collection

from zactor.replication.members.membership import GROUP_LINKS
from zactor.topology.model import Instance, Topology

ROLLING_PROCESSES_MIN = 3
"""The fewest processes of a group that has a majority while one of them restarts."""


def linked_groups(peers: Collection[Instance]) -> list[set[str]]:
    """Return the names of these peers, in a set for each group that their links form."""
    names = {peer.name for peer in peers}
    groups: list[set[str]] = []
    for peer in peers:
        linked = {peer.name, *(each for role in GROUP_LINKS for each in peer.links.get(role, ()) if each in names)}
        touching = [group for group in groups if group & linked]
        groups = [group for group in groups if not group & linked]
        groups.append(linked.union(*touching))
    return groups


def groups_of(topology: Topology) -> list[set[str]]:
    """Return the names of the members of each group."""
    nodes = {name for name, node in topology.nodes.items() if node.group_plugin and not node.sharding}
    return linked_groups([each for each in topology.instances if each.node in nodes])


def rolling_peers(topology: Topology) -> set[str]:
    """Return the members of the groups that restart one process at a time."""
    homes = topology.homes()
    spread = (group for group in groups_of(topology) if len({homes[name] for name in group}) >= ROLLING_PROCESSES_MIN)
    return {name for group in spread for name in group}
