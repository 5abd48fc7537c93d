"""Requests of an operator to a group: the status of its peers, and operations of the leader.

They are sent through a door (`zactor.replication.client.Caller`), so the same is used in a simulation and by the
command line.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from zactor.errors import Failure, Refused
from zactor.message import Ref
from zactor.replication.client import Backoff, Caller, SessionClient
from zactor.replication.messages import RECOVER_S, Unavailable

from .members import NOT_NOW, Members
from .messages import AddPeer, RaftStatus, RemovePeer, StandAlone, Status, Survived, TakeSnapshotNow, Transfer

STATUS_S = 1.0
CHANGE_S = 5.0
SNAPSHOT_S = 600.0


class RaftAdmin:
    """An operator of one group. A request fails after `give_up_s`, with the last peer's error."""

    def __init__(self, door: Caller, peers: Sequence[Ref[Any]], give_up_s: float = 10.0) -> None:
        self._door = door
        self._peers = tuple(peers)
        self._give_up_s = give_up_s
        self._client = SessionClient(door, self._peers, give_up_s)  # no session is opened

    async def status(self) -> list[tuple[str, RaftStatus | Failure]]:
        """Return the status of each peer by the name of its node, or the failure of asking it."""
        asked: list[tuple[str, Awaitable[RaftStatus]]] = [
            (peer.name, self._door.ask(peer, Status(), STATUS_S)) for peer in self._peers
        ]
        found: list[tuple[str, RaftStatus | Failure]] = []
        for name, answer in asked:
            try:
                found.append((name, await answer))
            except Failure as error:
                found.append((name, error))
        return found

    async def transfer(self, to: str = "") -> str:
        """Hand leadership over. Return the new leader. Raises `Refused`, and the errors that a client gets when nobody
        leads.
        """
        return await self._client.ask(Transfer(to=to), attempt_s=CHANGE_S)

    async def leader(self) -> str:
        """Return the node that leads, as far as the peers say so themselves; "" if none does."""
        found = [
            (each.term, name)
            for name, each in await self.status()
            if isinstance(each, RaftStatus) and each.role == "leader"
        ]
        return max(found, default=(0, ""))[1]

    async def hand_over(self, to: str = "") -> str:
        """Hand leadership over, and wait until that peer leads. Return it. Raises as `transfer` does."""
        patience = Backoff(self._door, self._give_up_s)
        to = await self.transfer(to)
        while await self.leader() != to:
            await patience.pause(Unavailable(f"{to} was to lead, and does not: it is down, or does not catch up"))
            await self.transfer(to)
        return to

    async def add(self, node: str) -> Members:
        """Add a node, first as a learner. Raises `Refused`, and the errors that a client gets when nobody leads."""
        return await self._client.ask(AddPeer(node=node), attempt_s=CHANGE_S)

    async def add_in_turn(self, node: str) -> Members:
        """Add a node after the change that is in progress: the node before it may be joining, or becoming a voter."""
        return await self._in_turn(lambda: self.add(node))

    async def _in_turn(self, change: Callable[[], Awaitable[Members]]) -> Members:
        patience = Backoff(self._door)
        while True:
            try:
                return await change()
            except Refused as refusal:
                if NOT_NOW not in str(refusal):
                    raise
                await patience.pause(refusal)

    async def remove(self, node: str) -> Members:
        """Remove a node, in its turn. Raises `Refused`, and the errors that a client gets when nobody leads."""
        return await self._in_turn(lambda: self._client.ask(RemovePeer(node=node), attempt_s=CHANGE_S))

    async def stand_alone(self, survivor: Ref[Any]) -> Survived:
        """Let a peer go on without the others, which are gone for good. Raises `Refused`."""
        return await self._door.ask(survivor, StandAlone(), RECOVER_S)

    async def snapshot(self, peer: Ref[Any]) -> int:
        """Make a peer write a snapshot. Return the last index that it replaces."""
        return await self._door.ask(peer, TakeSnapshotNow(), SNAPSHOT_S)


# Names of 0.1.0.
Operator = RaftAdmin
