"""What the handlers of a Raft peer and of a Paxos member do alike: admit and send the mail of peers, answer operators.

The handlers themselves cannot be shared, since each algorithm's messages have their own wire names. So they call these
functions, and keep only the lines in which the algorithms differ.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from zactor.context import Later
from zactor.errors import Refused
from zactor.message import Message, Ref

from .election_log import VoterReason
from .lineage import Lineage

if TYPE_CHECKING:
    from .member import Member
    from .protocols import Core

C = TypeVar("C", bound="Core")

DISK_IS_FULL = VoterReason(False, "its disk is full, so it could not store the answer", "durable before sent")
IS_IN_DOUBT = VoterReason(False, "its log may be out of date, so it helps only the most advanced peer", "older folders")


def admitted_sender(member: Member[Core], lineage: Lineage, sender: Ref[Any] | None) -> str:
    """Return the sender's node if its message may reach the core, and else "".

    To ignore a message is always safe: the network may lose it, too.
    """
    parts = member._member_parts
    if lineage != parts.lineage_guard.current:
        parts.lineage_guard.meet_other(lineage, sender)
        return ""
    if member._core is None or sender is None or parts.snapshotter.is_installing:
        return ""
    return sender.name


def objection(member: Member[Core], candidate: str) -> VoterReason | None:
    """Return why the member must ignore a candidate's request for a vote or a promise, or None."""
    if member.saving.is_full:
        return DISK_IS_FULL  # the answer could not be saved, and the member would refuse the present leader meanwhile
    founding = member._member_parts.founding
    if founding.doubt and not founding.may_help(candidate):  # an overridden `may_help` is asked only in a doubt
        return IS_IN_DOUBT
    return None


def send(member: Member[Core], target: str, message: Message[None], *, is_heartbeat: bool) -> None:
    """Send a message to the peer with this node or identity. Digests travel on heartbeats."""
    parts = member._member_parts
    roster = parts.roster
    ref = roster.refs.get(target) or roster.refs.get(roster.node_of(target))
    if ref is None:
        return  # no node of this topology, which is as if it were down
    if is_heartbeat and ref.name in parts.digests.untold:
        message = parts.digests.with_reports(message, ref.name)
    member.tell(ref, roster.stamped(message) if parts.lineage_guard.floor else message)


def read_index(member: Member[Core], lineage: Lineage, sender: Ref[Any] | None) -> Later[int]:
    """Tell a follower how far the log is committed, once a quorum has confirmed this leader. Raises `NotLeader`."""
    member._member_parts.lineage_guard.check(lineage, sender)
    return member._member_parts.log_service.reads.read_index()


def sender_of_chunk(member: Member[Core], lineage: Lineage, sender: Ref[Any] | None) -> str:
    """Return the node that sends a snapshot. Raises `NotLeader` or `Refused` if the member cannot take it now."""
    assert sender is not None, "peers have names"
    member._member_parts.snapshotter.check()
    member._member_parts.lineage_guard.check(lineage, sender)
    return sender.name


def core_for_operator(member: Member[C]) -> C:
    """Return the member's core. Raises `Refused` while the member has no group."""
    if member._core is None:
        raise Refused(f"{member.ref.name} {member._member_parts.founding.lack}")
    return member._core


def status_text(member: Member[C], describe: Callable[[C], str]) -> str:
    """Return the member's line in `zactor ps`. `describe` gives the algorithm's part of that line."""
    if member._core is None:
        return f"joining: it {member._member_parts.founding.lack}"
    line = f"{describe(member._core)}, {member.applied} commands"
    trouble = member._member_parts.group_health.trouble
    return f"{line}; {trouble}" if trouble else line
