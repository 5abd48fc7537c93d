"""Which nodes of the topology a group has followed, as one member knows it, and how two members reconcile that.

A node that is in the topology and not in the group is either waiting to be added, or was removed by an operator. The
log does not say which. Each member knows it from what it has seen, but a member that was down has not seen everything:
a node may have left the topology and returned meanwhile, or it may have been added and then removed.

So each change carries a log index, and for each node the later change wins. A node enters the set under a
configuration that has the node, and leaves the set under one that lacks it. Therefore the log puts the changes of one
node in order, whichever members have seen them.

That a node has entered is a fact of the log. That it has left depends on the member's links, which may lag behind the
topology. So only a leader gives such a change an index, since the group follows the leader's links in any case.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

UNCONFIRMED = -1
"""Stands for the index at which a follower has seen a node leave. No other member takes over such a change."""


class Followed(NamedTuple):
    """The followed `nodes`. `since` has the log index at which each node last entered or left them, if it ever did."""

    nodes: frozenset[str]
    since: Mapping[str, int]

    def changed_to(self, nodes: Iterable[str], index: int) -> Followed:
        """Return the state after this member has seen `nodes` at a log index. Later changes of a node stay."""
        changed = {node for node in self.nodes.symmetric_difference(nodes) if index >= self.since.get(node, 0)}
        since = {node: UNCONFIRMED if node in self.nodes else index for node in sorted(changed)}
        return Followed(self.nodes ^ changed, {**self.since, **since})

    def confirmed(self, index: int, removing: Iterable[str] = ()) -> Followed:
        """At a leader: give this index to the nodes that it has seen leave, and to those that it is `removing`."""
        gone = {*removing, *(node for node, each in self.since.items() if each == UNCONFIRMED)}
        return Followed(self.nodes - gone, {**self.since, **dict.fromkeys(sorted(gone), index)})

    def updated_by(self, other: Followed, linked: Container[str]) -> Followed:
        """Return the state with the later changes that another member has seen.

        A node enters only if it is `linked`. Otherwise this member would next conclude that the node has left.
        """
        later = {
            node: index
            for node, index in other.since.items()
            if index > self.since.get(node, UNCONFIRMED) and (node in linked or node not in other.nodes)
        }
        return Followed(self.nodes.difference(later) | other.nodes.intersection(later), {**self.since, **later})
