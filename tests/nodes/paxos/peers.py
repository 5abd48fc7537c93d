"""A group of Paxos peers on a stage, as `tests.nodes.raft.peers` has those of Raft: the same users do not notice."""

from __future__ import annotations

from nodes.paxos.actor import PaxosPeer
from nodes.paxos.ballots import ZERO, Ballot
from tests.nodes.raft import peers


class Peers(peers.Peers):
    """The group, and a user."""

    kind = PaxosPeer

    def term(self, name: str) -> Ballot:
        """The ballot in which it takes part."""
        peer = self.peer(name)
        return peer.core.slots.promised if peer.has_group else ZERO
