"""Requests of an operator that Raft and Paxos have in common. The same code runs in simulations and in commands."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Generic, TypeVar

from zactor.errors import Failure, Refused, UserError
from zactor.message import Message, Ref
from zactor.values.text import did_you_mean

from .client import Caller, SessionClient
from .messages import RECOVER_S, Recover, Survived, Unavailable

STATUS_S = 1.0
CHANGE_S = 5.0
AWAY_S = 3.0
"""Seconds after which a command gives up a peer that does not answer."""

S = TypeVar("S")


class GroupAdmin(Generic[S]):
    """An operator of one group, whose peers report an `S`. A request fails after `give_up_s`, with the last error."""

    status_query: Message[S]
    recovery: Message[Survived] = Recover()

    def __init__(self, door: Caller, peers: Sequence[Ref[Any]], give_up_s: float = 10.0) -> None:
        self._caller = door
        self._peers = tuple(peers)
        self._give_up_s = give_up_s
        self._client = SessionClient(door, self._peers, give_up_s)  # no session is opened
        self._first: Ref[Any] | None = None  # the peer that a change asks first

    async def status(self) -> list[tuple[str, S | Failure]]:
        """Return for each peer the node's name, and the status or the failure of the ask."""
        asked = [(peer.name, self._caller.ask(peer, self.status_query, STATUS_S)) for peer in self._peers]
        found: list[tuple[str, S | Failure]] = []
        for name, answer in asked:
            try:
                found.append((name, await answer))
            except Failure as error:
                found.append((name, error))
        return found

    async def find_leader(self) -> None:
        """Let the next changes ask the leader first, so that they do not wait `CHANGE_S` for a peer that hangs."""
        leaders = [name for name, peer in await self.status() if getattr(peer, "role", "") == "leader"]
        self._first = self.member(leaders[0]) if leaders else None

    async def check_answers(self, peer: Ref[Any]) -> None:
        """Raise `Unavailable` if a peer is stopped, hangs or is cut off. Call this before a request that takes long."""
        try:
            await self._caller.ask(peer, self.status_query, AWAY_S)
        except Refused:
            return  # the peer runs, and has no group yet
        except Failure as error:
            raise Unavailable(f"{peer.name} does not answer, so nothing was done; start it first: {error}") from error

    async def stand_alone(self, survivor: Ref[Any]) -> Survived:
        """Let a peer go on without the others, which are gone for good. Raises `Refused`."""
        return await self._caller.ask(survivor, self.recovery, RECOVER_S)

    def member(self, name: str) -> Ref[Any]:
        """Return the member of that name. Raises `UserError`."""
        names = [peer.name for peer in self._peers]
        if name not in names:
            raise UserError(f"there is no member {name!r}.{did_you_mean(name, names)} There are {', '.join(names)}")
        return self._peers[names.index(name)]
