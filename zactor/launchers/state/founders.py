"""Lets a group of Raft or Paxos begin while some of its hosts are away, if no peer has ever had state. Pure.

Peers cannot know that their group is new, since an empty folder looks the same after a loss. So peers wait for all
other peers, unless the launcher names the *founders*: the peers that it can reach (`zactor.replication.identity`).

Invariant: the memory has a record of each founder before any founder starts, and a group with a record gets no
founders. So the launcher vouches for a group at most once.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from zactor.launchers.state.memory import Record, place_of
from zactor.topology.model import Topology, node_name
from zactor.topology.resizes import placed


def founders_of(topology: Topology, remembered: Collection[str], away: Collection[str]) -> Iterator[dict[str, Record]]:
    """For each new group with a peer on a host that is away, yield the other peers, which may begin the group.

    `remembered` are the actors that ever had a state, and `away` the keys of the places that do not answer.
    """
    stems = set(map(node_name, remembered))
    there = placed(topology)
    for nodes in _groups(topology):
        if any(not stems.isdisjoint((name, topology.nodes[name].was)) for name in nodes):
            continue
        peers = {
            name: Record(place_of(process, topology), name, instance.kind)
            for name, (process, instance) in there.items()
            if instance.node in nodes
        }
        founders = {name: record for name, record in peers.items() if record.place.key not in away}
        if 0 < len(founders) < len(peers):
            yield founders


def _groups(topology: Topology) -> list[set[str]]:
    """Return the nodes of each group: linked nodes that are asked about their peers, and repair each other.

    A node with keys or copies is no such group, since its shards begin with all its processes.
    """
    repairing = (node for node in topology.nodes.values() if node.asked and node.repairs)
    groups = {node.name: {node.name} for node in repairing if not node.sharding}
    for instance in topology.instances:
        if instance.node in groups:
            linked = map(node_name, instance.targets)
            joined = groups[instance.node].union(*(groups[name] for name in linked if name in groups))
            groups |= dict.fromkeys(joined, joined)
    return [nodes for name, nodes in groups.items() if name == min(nodes)]
