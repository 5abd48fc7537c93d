"""Requests of an operator to a group: the status of its peers, another leader, other acceptors.

They are sent through a door (`zactor.replication.client.Caller`), so the same is used in a simulation and by the
command line.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from typing import Any

from zactor.errors import Failure, UserError
from zactor.message import Ref
from zactor.replication.client import Caller, SessionClient
from zactor.replication.messages import RECOVER_S, Recover, Survived
from zactor.values.text import did_you_mean

from .messages import PaxosStatus, Reconfigure, Resign, Status

STATUS_S = 1.0
CHANGE_S = 5.0


class PaxosAdmin:
    """An operator of one group. A request fails after `give_up_s`, with the last peer's error."""

    def __init__(self, door: Caller, peers: Sequence[Ref[Any]], give_up_s: float = 10.0) -> None:
        self._door = door
        self._peers = tuple(peers)
        self._client = SessionClient(door, self._peers, give_up_s)  # no session is opened

    async def status(self) -> list[tuple[str, PaxosStatus | Failure]]:
        """Return the status of each peer by the name of its node, or the failure of asking it."""
        asked: list[tuple[str, Awaitable[PaxosStatus]]] = [
            (peer.name, self._door.ask(peer, Status(), STATUS_S)) for peer in self._peers
        ]
        found: list[tuple[str, PaxosStatus | Failure]] = []
        for name, answer in asked:
            try:
                found.append((name, await answer))
            except Failure as error:
                found.append((name, error))
        return found

    async def resign(self) -> None:
        """Make the leader hand over. Raises the errors that a client gets when nobody leads."""
        await self._client.ask(Resign(), attempt_s=STATUS_S)

    async def reconfigure(self, acceptors: Sequence[str]) -> tuple[str, ...]:
        """Make these nodes the acceptors. Raises `Refused`, and the errors that a client gets when nobody leads."""
        return await self._client.ask(Reconfigure(acceptors=tuple(acceptors)), attempt_s=CHANGE_S)

    async def stand_alone(self, survivor: Ref[Any]) -> Survived:
        """Let a replica go on without the acceptors, which are gone for good. Raises `Refused`."""
        return await self._door.ask(survivor, Recover(), RECOVER_S)

    def member(self, name: str) -> Ref[Any]:
        """Return the member of that name. Raises `UserError`."""
        names = [peer.name for peer in self._peers]
        if name not in names:
            raise UserError(f"there is no member {name!r}.{did_you_mean(name, names)} There are {', '.join(names)}")
        return self._peers[names.index(name)]


# Names of 0.1.0.
Operator = PaxosAdmin
