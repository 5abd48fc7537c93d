"""The state of a Raft peer as operators see it, in `zactor status` and `zactor raft status`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .core import Raft
from .messages import Progressed, RaftStatus

if TYPE_CHECKING:
    from .actor import RaftPeer


def role_of(raft: Raft) -> str:
    """Return the peer's state in the words of Figure 4. A follower without a vote is a learner."""
    if raft.leadership is not None:
        return "leader"
    if raft.election is not None:
        return "candidate"
    return "follower" if raft.members.is_voter(raft.me) else "learner"


def status_of(peer: RaftPeer) -> RaftStatus:
    """Return the whole status of a peer that has a group."""
    raft = peer.core
    progress = raft.leadership.progress if raft.leadership is not None else {}
    followers = [
        Progressed(name, each.state.value, each.match_index, peer.now_ns() - each.heard_ns)
        for name, each in progress.items()
    ]
    return RaftStatus(
        name=raft.me,
        role=role_of(raft),
        term=raft.term,
        leader=raft.leader,
        commit_index=raft.commit_index,
        last_index=raft.log.last_index,
        first_index=raft.log.first_index,
        applied=peer.applied,
        digest=peer.sessions.digest(),
        members=raft.members,
        peers=tuple(followers),
        lineage=peer.lineage,
        trouble=peer.group_health.trouble,
        nodes={name: peer.roster.node_of(name) for name in (*raft.members.all, raft.leader) if name},
    )
