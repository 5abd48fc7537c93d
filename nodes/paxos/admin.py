"""Requests of an operator to a group: the status of its peers, another leader, other acceptors."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from zactor.errors import Failure, Refused
from zactor.replication.admin import CHANGE_S as CHANGE_S
from zactor.replication.admin import STATUS_S as STATUS_S
from zactor.replication.admin import GroupAdmin

from .messages import PaxosStatus, Reconfigure, Resign, Status


class PaxosAdmin(GroupAdmin[PaxosStatus]):
    """An operator's client for one Paxos group. While nobody leads, changes fail as for any other client."""

    status_query = Status()

    async def resign(self) -> None:
        """Make the leader hand over."""
        await self._client.ask(Resign(), attempt_s=STATUS_S)

    async def reconfigure(self, acceptors: Sequence[str]) -> tuple[str, ...]:
        """Make these nodes the acceptors. Raises `Refused`."""
        return await self._client.ask(Reconfigure(acceptors=tuple(acceptors)), attempt_s=CHANGE_S)


def why_nobody_leads(
    found: Sequence[tuple[str, PaxosStatus | Failure]], proposers: Collection[str], acceptors: Collection[str]
) -> str:
    """Return the cause of a missing leader, from the answers of the members that were asked for their status."""
    silent = [name for name, peer in found if isinstance(peer, Failure) and not isinstance(peer, Refused)]
    asked_proposers = [name for name, _ in found if name in proposers]
    silent_acceptors = [name for name in silent if name in acceptors]
    if not asked_proposers:
        return "no proposer was asked; leave out -n to see the whole group"
    if set(asked_proposers) <= set(silent):
        return f"no proposer answers; start one of {', '.join(asked_proposers)}"
    if silent_acceptors:
        away = ", ".join(silent_acceptors)
        return f"no quorum of the acceptors can be reached without {away}, or one is about to promise"
    return "no proposer has the promises of a quorum of the acceptors yet"
