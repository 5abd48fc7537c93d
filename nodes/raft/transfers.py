"""An operator's transfer of the leadership (thesis 3.10). `leader.py` has the algorithm.

A leader proposes nothing while it hands over, for up to an election timeout. So the leader begins only with a voter
that answers and has caught up. A repeated request does not prolong a transfer, and writes get some time after a
transfer that has failed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.errors import Refused
from zactor.replication.messages import NotLeader
from zactor.units import format_duration

from .core import Raft
from .members import identity_of

if TYPE_CHECKING:
    from .actor import RaftPeer

CANNOT_LEAD = "cannot take over now"
"""The words of a refusal that may pass."""

PAUSE_TIMEOUTS = 4
"""Election timeouts after a transfer that has failed, in which the same peer is not tried again."""


class Transfers:
    """Begins the transfers that operators ask one peer for."""

    def __init__(self, actor: RaftPeer) -> None:
        self._actor = actor
        self._parts = actor._member_parts
        self._last: tuple[int, str] | None = None  # the term and the successor of the last transfer
        self._end_ns = 0  # when the core gives that transfer up

    def begin(self, node: str) -> str:
        """Begin to hand over to a node, or to the best voter. Return the node. Raises `NotLeader`, `Refused`."""
        actor = self._actor
        raft = actor.leading()
        roster = self._parts.roster
        if node == actor.own_name:
            return node
        if node:
            to = identity_of(raft.members, node, roster.node_of)
        else:
            to = actor.best_voter(actor.regrouping.alive()) or actor.best_voter(roster.nodes)
        if self._last == (raft.term, to) and actor.now_ns() < self._end_ns:
            return roster.node_of(to)
        self._check(raft, to)
        because = raft.transfer(to)
        if because:
            raise Refused(because)
        self._last = raft.term, to
        self._end_ns = actor.now_ns() + actor.election_timeout
        actor.log.info("transfer_begun", to=to, term=raft.term, because="it was asked for", rule="Raft thesis 3.10")
        return roster.node_of(to)

    def _check(self, raft: Raft, to: str) -> None:
        """Raise `Refused` unless a voter can be expected to lead at once."""
        actor = self._actor
        assert raft.leadership is not None, "it serves"
        if not to:
            raise Refused(f"{actor.own_name} stays the leader: there is no other voter with free disk space")
        progress = raft.leadership.progress.get(to)
        if progress is None or to not in raft.members.voters:
            return  # the core refuses, and names the voters
        node = self._parts.roster.node_of(to)
        timeout_ns = actor.election_timeout
        is_alive = node in actor.regrouping.alive()
        if node in self._parts.disk_space.full_nodes:
            because = "its disk is full"
        elif not is_alive and not progress.round and actor.now_ns() - progress.heard_ns < timeout_ns:
            raise NotLeader(
                f"cannot transfer the leadership yet: {actor.own_name} was just elected, and {node} has not "
                "answered yet",
                actor.own_name,
            )
        elif not is_alive:
            because = "it does not answer the leader; start it first"
        elif lack := actor.regrouping._lack(node):
            because = f"it {lack}"
        elif self._last == (raft.term, to) and actor.now_ns() < self._end_ns + PAUSE_TIMEOUTS * timeout_ns:
            because = f"it was asked to, and has not won within {format_duration(timeout_ns)}; see its log"
        else:
            return
        raise Refused(f"{actor.own_name} remains the leader, because {node} {CANNOT_LEAD}: {because}")
