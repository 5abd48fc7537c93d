"""What the handlers of a Raft peer and of a Paxos member do alike: admit and send the mail of peers, answer operators.

The handlers themselves cannot be shared, since each algorithm's messages have their own wire names. So they call this
part, and keep only the lines in which the algorithms differ.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

from zactor.context import Later
from zactor.errors import Refused
from zactor.message import Message, Ref
from zactor.replication.consensus.election_log import VoterReason
from zactor.replication.guards.digests import Digests
from zactor.replication.members.lineage import Lineage
from zactor.replication.members.lineage_guard import LineageGuard
from zactor.replication.members.roster import Roster
from zactor.replication.protocols import Core, FoundingState, SnapshotActivity
from zactor.replication.requests.reads import Reads

if TYPE_CHECKING:
    from zactor.replication.member import Member

C = TypeVar("C", bound=Core)

DISK_IS_FULL = VoterReason(False, "its disk is full, so it could not store the answer", "durable before sent")
IS_IN_DOUBT = VoterReason(False, "its log may be out of date, so it helps only the most advanced peer", "older folders")


@dataclass(eq=False, repr=False)
class Peering:
    """Decides which mail of peers reaches one member's core, and sends the core's mail. It has no state of its own."""

    _member: Member[Core]
    _founding: FoundingState
    _roster: Roster
    _lineage_guard: LineageGuard
    _reads: Reads
    _snapshotter: SnapshotActivity
    _digests: Digests

    def admitted_sender(self, lineage: Lineage, sender: Ref[Any] | None) -> str:
        """Return the sender's node if its message may reach the core, and else "".

        To ignore a message is always safe: the network may lose it, too.
        """
        if lineage != self._lineage_guard.current:
            self._lineage_guard.meet_other(lineage, sender)
            return ""
        if sender is None or (self._founding.met is not None and sender.name in self._founding.strangers):
            return ""
        return "" if self._snapshotter.is_installing else sender.name

    def objection(self, candidate: str) -> VoterReason | None:
        """Return why the member must ignore a candidate's request for a vote or a promise, or None."""
        if self._member.saving.is_full:
            return DISK_IS_FULL  # the answer could not be saved, and the member would refuse the leader meanwhile
        founding = self._founding
        if founding.doubt and not founding.may_help(candidate):  # an overridden `may_help` is asked only in a doubt
            return IS_IN_DOUBT
        return None

    def send(self, target: str, message: Message[None], *, is_heartbeat: bool) -> None:
        """Send a message to the peer with this node or identity. Digests travel on heartbeats."""
        roster = self._roster
        ref = roster.refs.get(target) or roster.refs.get(roster.node_of(target))
        if ref is None:
            return  # no node of this topology, which is as if it were down
        if self._founding.met is not None and ref.name in self._founding.strangers:
            return
        if is_heartbeat and ref.name in self._digests.untold:
            message = self._digests.with_reports(message, ref.name)
        self._member.tell(ref, roster.stamped(message) if self._lineage_guard.floor else message)

    def read_index(self, lineage: Lineage, sender: Ref[Any] | None) -> Later[int]:
        """Tell a follower how far the log is committed, once a quorum has confirmed this leader. Raises `NotLeader`."""
        self._lineage_guard.check(lineage, sender)
        return self._reads.read_index()

    def sender_of_chunk(self, lineage: Lineage, sender: Ref[Any] | None) -> str:
        """Return the node that sends a snapshot. Raises `NotLeader` or `Refused` if the member cannot take it now."""
        assert sender is not None, "peers have names"
        self._snapshotter.check()
        self._lineage_guard.check(lineage, sender)
        return sender.name

    def core_for_operator(self, core: C | None) -> C:
        """Return the member's `core`. Raises `Refused` while the member has none."""
        if core is None:
            raise Refused(f"{self._member.ref.name} {self._founding.lack}")
        return core
