"""Which nodes of the topology a group has followed, as one member knows it, and how two members reconcile that.

A node that is in the topology and not in the group is either waiting to be added, or was removed by an operator. The
log does not say which. Each member knows it from what it has seen, but a member that was down has not seen everything:
a node may have left the topology and returned meanwhile, or it may have been added and then removed.

So each change carries the log index at which the member saw it, and for each node the later change wins. A node enters
the set under a configuration that has the node, and leaves the set under one that lacks it. Therefore the log puts the
changes of one node in order, whichever members have seen them.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple


class Followed(NamedTuple):
    """The followed `nodes`. `since` has the log index at which each node last entered or left them, if it ever did."""

    nodes: frozenset[str]
    since: Mapping[str, int]

    def changed_to(self, nodes: Iterable[str], index: int) -> Followed:
        """Return the state after this member has seen `nodes` at a log index. Later changes of a node stay."""
        changed = {node for node in self.nodes.symmetric_difference(nodes) if index >= self.since.get(node, 0)}
        return Followed(self.nodes ^ changed, {**self.since, **dict.fromkeys(sorted(changed), index)})

    def updated_by(self, other: Followed, among: Container[str]) -> Followed:
        """Return the state with the later changes that another member has seen, but only of the nodes in `among`."""
        later = {
            node: index for node, index in other.since.items() if node in among and index > self.since.get(node, -1)
        }
        return Followed(self.nodes.difference(later) | other.nodes.intersection(later), {**self.since, **later})
