"""Requests of an operator to a group: the status of its peers, another leader, other acceptors."""

from __future__ import annotations

from collections.abc import Sequence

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
