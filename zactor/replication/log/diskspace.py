"""Full disks in a group: which members have one, and whether the rest can still commit.

A member with a full disk answers heartbeats and so looks healthy, but saves nothing. Clients would wait for their
timeouts and never learn why. So the member tells its peers. A full leader hands over, and when no quorum has free
space, changes are refused with `NoSpace`. A report expires unless repeated, so no message has to withdraw a report.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.errors import DiskFull
from zactor.replication.log.saving import FULL_NS, Full
from zactor.replication.members.roster import Roster
from zactor.replication.messages import NoSpace

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core


class DiskSpace:
    """One member's knowledge of the full disks in its group."""

    def __init__(self, member: Member[Core], roster: Roster) -> None:
        self._member = member
        self._roster = roster
        self._full_until_ns: dict[str, int] = {}  # by node

    def on_own_disk_full(self, error: DiskFull) -> None:
        """Keep the failed saves for a retry, and tell the peers."""
        member = self._member
        if not member.saving.is_writing:
            return  # an earlier save has failed, and this save was kept with it
        is_still_full = member.saving.on_full(error)
        for peer in self._roster.others:
            member.tell(peer, Full())
        # A leader waits for its second failure: by then it knows which other disks are full.
        if is_still_full and member.core.leadership is not None:
            member.let_another_lead()

    def on_peer_full(self, node: str) -> None:
        """Believe a peer's report for `FULL_NS`."""
        self._full_until_ns[node] = self._member.now_ns() + FULL_NS

    @property
    def full_nodes(self) -> list[str]:
        """The nodes whose disks are known to be full."""
        member = self._member
        nodes = [node for node, until_ns in self._full_until_ns.items() if until_ns > member.now_ns()]
        if member.saving.is_full:
            nodes.append(member.own_name)
        return nodes

    @property
    def refusal(self) -> NoSpace | None:
        """The error for each change while no quorum has free space; else None."""
        full = self.full_nodes
        if not full or self._member.can_commit_without(full):
            return None
        nodes = " and ".join(sorted(full))
        return NoSpace(f"there is no free space on the disk of {nodes}: nothing can be changed; free some")
