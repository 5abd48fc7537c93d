"""Requests of an operator that Raft and Paxos have in common. The same code runs in simulations and in commands."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Generic, Protocol, TypeVar

from zactor.errors import AskTimeout, ConnectionLost, Failure, Refused, UserError
from zactor.message import Message, Ref
from zactor.replication.clients.client import Caller, RetryBudget, SessionClient
from zactor.replication.members.resizing import Welcome
from zactor.replication.messages import (
    RECOVER_S,
    GiveUpState,
    PrepareRepair,
    Recover,
    RepairPrepared,
    Survived,
    Unavailable,
)
from zactor.values.texts.text import did_you_mean

STATUS_S = 1.0
CHANGE_S = 5.0
SNAPSHOT_S = 600.0
AWAY_S = 3.0
"""Seconds after which a command gives up a peer that does not answer."""

JOIN_S = 15.0
"""Seconds in which a peer that has given its log up must be in the group again. To catch up may take much longer."""

NOT_JOINED = "has not joined again; it will do so by itself once its disk has free space and the group has a leader"


class MemberStatus(Protocol):
    """The fields that the status of a Raft peer and of a Paxos member have in common."""

    @property
    def role(self) -> str: ...
    @property
    def applied(self) -> int: ...
    @property
    def machine_state(self) -> str: ...
    @property
    def trouble(self) -> str: ...


A = TypeVar("A")
S = TypeVar("S", bound=MemberStatus)


def is_silence(answer: object) -> bool:
    """Return whether an ask has failed without telling anything about its target, which may run and even lead."""
    return isinstance(answer, AskTimeout) or (isinstance(answer, ConnectionLost) and answer.sent)


class GroupAdmin(Generic[S]):
    """An operator of one group, whose peers report an `S`. A request fails after `give_up_s`, with the last error.

    A subclass sets `status_query`, `snapshot_request`, and `recovery` if its algorithm has its own message for that.

    A peer has `status_s` to report. That time does not suffice to connect from far away, so connect first.
    """

    status_query: Message[S]
    snapshot_request: Message[int]
    recovery: Message[Survived] = Recover()

    def __init__(
        self, door: Caller, peers: Sequence[Ref[Any]], give_up_s: float = 10.0, status_s: float = STATUS_S
    ) -> None:
        self._status_s = status_s
        self._caller = door
        self._peers = tuple(peers)
        self._give_up_s = give_up_s
        self._client = SessionClient(door, self._peers, give_up_s)  # no session is opened
        self._first: Ref[Any] | None = None  # the peer that a change asks first

    async def status(self) -> list[tuple[str, S | Failure]]:
        """Return for each peer the node's name, and the status or the failure of the ask."""
        asked = [(peer.name, self._caller.ask(peer, self.status_query, self._status_s)) for peer in self._peers]
        found: list[tuple[str, S | Failure]] = []
        for name, answer in asked:
            try:
                found.append((name, await answer))
            except Failure as error:
                found.append((name, error))
        return found

    async def find_leader(self) -> None:
        """Let the next changes ask the leader first, so that they do not wait `CHANGE_S` for a peer that hangs."""
        leaders = [
            name for name, peer in await self.status() if not isinstance(peer, Failure) and peer.role == "leader"
        ]
        self._first = self.member(leaders[0]) if leaders else None

    async def _change(self, request: Message[A]) -> A:
        """Ask the leader for a change of the members. Raises `Refused`, `OutcomeUnknown`."""
        return await self._client.ask(request, self._first, CHANGE_S, is_change=True)

    async def check_answers(self, peer: Ref[Any]) -> None:
        """Raise `Unavailable` if a peer is stopped, hangs or is cut off. Call this before a request that takes long."""
        try:
            await self._caller.ask(peer, self.status_query, AWAY_S)
        except Refused:
            return  # the peer runs, and has no group yet
        except Failure as error:
            raise Unavailable(
                f"{peer.name} does not answer, so nothing was done. Start that peer and try again. Cause: {error}"
            ) from error

    async def snapshot(self, peer: Ref[Any]) -> int:
        """Make a peer write a snapshot. Return the last index that the snapshot replaces."""
        return await self._caller.ask(peer, self.snapshot_request, SNAPSHOT_S)

    async def stand_alone(self, survivor: Ref[Any]) -> Survived:
        """Let a peer go on without the others, which are gone for good. Raises `Refused`."""
        return await self._caller.ask(survivor, self.recovery, RECOVER_S)

    async def repair(self, node: str) -> str:
        """Replace the state of `node` by the leader's, and wait until `node` takes part again. Return the leader.

        Raises `Refused` if the peer needs no repair, or if the group cannot do without it for a while.
        """
        peer = self.member(node)
        await self.check_answers(peer)
        status = await self._caller.ask(peer, self.status_query)
        if not status.machine_state:
            raise Refused(f"{node} needs no repair: no difference from the state of its peers was detected")
        await self.find_leader()
        prepared = await self._client.ask(PrepareRepair(node=node), self._first, attempt_s=RECOVER_S)
        await SessionClient(self._caller, peer, self._give_up_s).ask(GiveUpState(), attempt_s=CHANGE_S)
        budget = RetryBudget(self._caller, RECOVER_S)
        joining = RetryBudget(self._caller, JOIN_S)
        while lack := await self._lack_of_repaired(peer, prepared):
            error = Unavailable(f"the repair is not finished: {node} has discarded its log, and {lack}")
            await (joining if lack == NOT_JOINED else budget).pause(error)
            if lack != NOT_JOINED:
                joining.progress()
        return prepared.leader

    async def _lack_of_repaired(self, peer: Ref[Any], prepared: RepairPrepared) -> str:
        """Return what a repaired peer still lacks, or "". Raises `Refused` if its machine has halted again."""
        status = dict(await self.status())[peer.name]
        if isinstance(status, Refused):
            return NOT_JOINED
        if isinstance(status, Failure):
            return f"is not back: {status}"
        if status.machine_state == "halted":
            raise Refused(f"{peer.name}: {status.trouble}")
        if status.applied < prepared.applied:
            return "has not caught up"
        if not prepared.is_voter:
            return ""
        words = set()
        for each in self._peers:
            with suppress(Failure):  # only the leader decides
                words.add((await self._caller.ask(each, Welcome(coming=(peer.name,)), self._status_s)).word)
        return "" if words - {"pass"} == {"yes"} else "does not count in quorums yet"

    def member(self, name: str) -> Ref[Any]:
        """Return the member of that name. Raises `UserError`."""
        names = [peer.name for peer in self._peers]
        if name not in names:
            raise UserError(
                f"there is no member {name!r}.{did_you_mean(name, names)} The members are {', '.join(names)}"
            )
        return self._peers[names.index(name)]
