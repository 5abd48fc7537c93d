"""Requests of an operator to a group: the status of its peers, and operations of the leader."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from zactor.errors import Failure, Refused
from zactor.replication.clients.admin import AWAY_S, GroupAdmin
from zactor.replication.clients.admin import CHANGE_S as CHANGE_S
from zactor.replication.clients.admin import STATUS_S as STATUS_S
from zactor.replication.clients.client import RetryBudget
from zactor.replication.messages import Unavailable

from .members import NOT_NOW, Members
from .messages import AddPeer, RaftStatus, RemovePeer, StandAlone, Status, TakeSnapshotNow, Transfer
from .transfers import CANNOT_LEAD


class RaftAdmin(GroupAdmin[RaftStatus]):
    """An operator's client for one Raft group. While nobody leads, changes fail as for any other client."""

    status_query = Status()
    snapshot_request = TakeSnapshotNow()
    recovery = StandAlone()

    async def transfer(self, to: str = "") -> str:
        """Begin to hand leadership over, and return the successor. Raises `Refused`."""
        return await self._client.ask(Transfer(to=to), self._first, CHANGE_S)

    async def leader(self) -> str:
        """Return the node that claims to lead in the latest term; "" if no node does."""
        found = [
            (each.term, name)
            for name, each in await self.status()
            if isinstance(each, RaftStatus) and each.role == "leader"
        ]
        _, leader = max(found, default=(0, ""))
        return leader

    async def hand_over(self, to: str = "") -> str:
        """Hand leadership over, wait until the successor leads, and return the successor.

        Raises `Refused` after `AWAY_S` if the successor is away or behind, and `Unavailable`.
        """
        backoff = RetryBudget(self._caller, self._give_up_s)
        patience = RetryBudget(self._caller, AWAY_S)
        await self.find_leader()
        while True:
            try:
                to = await self.transfer(to)
            except Refused as refusal:
                if CANNOT_LEAD not in str(refusal):
                    raise
                await patience.pause(refusal)  # the peer may have been started a moment ago
                continue
            if await self.leader() == to:
                return to
            await backoff.pause(Unavailable(f"{to} has not become the leader: it is down, or cannot catch up"))

    async def add(self, node: str) -> Members:
        """Add a node, first as a learner. Raises `Refused`, also while another change is in progress."""
        return await self._change(AddPeer(node=node))

    async def add_in_turn(self, node: str) -> Members:
        """Add a node, as soon as no other change is in progress. Raises `Refused`."""
        return await self._in_turn(lambda: self.add(node))

    async def _in_turn(self, change: Callable[[], Awaitable[Members]]) -> Members:
        backoff = RetryBudget(self._caller)
        while True:
            try:
                return await change()
            except Refused as refusal:
                if NOT_NOW not in str(refusal):
                    raise
                await backoff.pause(refusal)

    async def remove(self, node: str) -> Members:
        """Remove a node, as soon as no other change is in progress. Raises `Refused`."""
        return await self._in_turn(lambda: self._change(RemovePeer(node=node)))


def why_nobody_leads(found: Sequence[tuple[str, RaftStatus | Failure]]) -> str:
    """Return the cause of a missing leader, from the answers of the peers that were asked for their status."""
    silent = [name for name, peer in found if isinstance(peer, Failure) and not isinstance(peer, Refused)]
    if silent:
        return (
            f"either too few peers are reachable for a majority (no answer from {', '.join(silent)}), or an election "
            "is in progress"
        )
    return "all peers answer, and none has won an election yet"
