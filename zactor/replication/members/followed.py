"""Membership in a group whose configuration does not say who is kept out. Pure.

Each peer remembers the nodes that its group has *followed*: the members, and the nodes that are kept out. It dates
each change of a node by a log index, tells both in its answer to `Hello`, and takes over later changes from its peers.

A leader reads the lists only if the log says nothing, and puts the result there. From then on, each member's list is a
copy of what the log says.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from zactor.replication.members.identity import PeerIdentity, PeerMemory

UNDATED = -1
"""Stands for the index of a change that a member knows only from its own links, which may lag. Any index wins."""


class Followed(NamedTuple):
    """The followed `nodes`. `since` has the log index at which each node last entered or left them, if it ever did."""

    nodes: frozenset[str]
    since: Mapping[str, int]

    def changed_to(self, nodes: Iterable[str], index: int, *, is_sure: bool) -> Followed:
        """Return the list with the `nodes` of the configuration at `index`. Later changes of a node stay.

        `is_sure`: the configuration itself says that all other nodes have left.
        """
        changed = {node for node in self.nodes.symmetric_difference(nodes) if index >= self.since.get(node, 0)}
        since = {node: index if is_sure or node not in self.nodes else UNDATED for node in sorted(changed)}
        return Followed(self.nodes ^ changed, {**self.since, **since})


def followed_by(member: PeerMemory | PeerIdentity, node_of: Callable[[str], str]) -> Followed:
    """Return what a member remembers. `node_of` gives today's names of the nodes."""
    since = {node_of(node): index for node, index in member.followed_since.items()}
    return Followed(frozenset(map(node_of, member.followed or member.genesis)), since)


def kept_out_by(lists: Collection[Followed], outside: AbstractSet[str]) -> set[str]:
    """Return which of the nodes `outside` the group are kept out. The latest change counts; in a tie a node is out."""
    latest = {node: max((each.since.get(node, 0), node in each.nodes) for each in lists) for node in outside}
    return {node for node, (_, is_followed) in latest.items() if is_followed}
