"""The repair of a peer whose state differs: the peer gives its log up, and gets the leader's state as a newcomer.

To remove the peer's folder is not enough. The leader keeps old entries for slow peers, so the peer would apply again
the command that has made it differ. So the leader first writes a snapshot, and drops the entries before it.
`GroupAdmin.repair` sends `PrepareRepair` and `GiveUpState`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.errors import Refused
from zactor.kernel.asking.cancelling import finish_anyway

from .bootstrap import LOOK_S
from .messages import RepairPrepared, Unavailable

if TYPE_CHECKING:
    from .member import Member
    from .protocols import Core


async def prepare_repair(member: Member[Core], node: str) -> RepairPrepared:
    """At the leader: check that `node` can be repaired from here, and cut the log at a new snapshot."""
    parts = member._member_parts
    while parts.snapshotter.is_active:
        await member.sleep(LOOK_S)
    member.leading()
    parts.roster.ref_of(node)  # refuses a node of another group
    away = {node, *(parts.roster.nodes - member.regrouping.alive(2))}
    if not member.can_commit_without(away):
        without = ", ".join(sorted(away))
        raise Refused(f"{node} cannot be repaired now: without {without} there is no quorum; start or add peers first")
    if node == member.own_name:
        member.let_another_lead()
        raise Unavailable(f"{node} leads, and no other peer has taken over")
    difference = parts.digests.comparison.difference
    if difference is not None and not difference.is_tie:
        raise Refused(f"the leader {member.own_name} differs from most peers, too; let one of those lead first")
    prepared = RepairPrepared(member.own_name, member.applied, node in member.regrouping.voters)
    await parts.snapshotter.take_now(keeps_entries=False)
    return prepared


async def give_up_state(member: Member[Core]) -> None:
    """At the peer that is repaired: set the log aside, and look for the group."""
    if not member.has_group:  # the request is repeated, since a full or slow disk holds the first one up
        return
    if not member._member_parts.machine_health.state:
        meanwhile = "it has restarted, or was repaired meanwhile"
        raise Refused(f"{member.own_name} is no longer known to differ: {meanwhile}; look at the status again")
    finish_anyway(member._cell.kernel)  # a log must not be left half given up
    await member._member_parts.founding.start_over("an operator repairs its state")
