"""One real member, kv/0, among peers that answer as a test tells them to."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from nodes.paxos.actor import PaxosPeer
from nodes.paxos.member import Said
from nodes.paxos.messages import (
    AcceptSlots,
    BallotPreempted,
    BulkSlots,
    Heartbeat,
    HeartbeatReply,
    Hello,
    PrepareSlots,
    PromiseSlots,
    PValue,
    Resigned,
    SlotsAccepted,
    SnapshotChunk,
)
from zactor import Actor, on
from zactor.errors import Refused
from zactor.message import Message, Ref
from zactor.replication.log.saving import Full
from zactor.replication.members.identity import PeerIdentity, new_identity
from zactor.testing.stage import Stage

MEMBER = "kv/0"
BEAT_S = 0.07
"""Enough time for a heartbeat and its answers."""


class ScriptedPeer(Actor):
    """Promises and accepts everything but the messages that it `ignores`. `heard` has all messages."""

    member: Ref[Said]

    def on_start(self) -> None:
        self.known: PeerIdentity | None = PeerIdentity(7, {})  # with None it refuses each ask
        self.identity = new_identity(self.ref.name, 7)
        self.ignores: tuple[type, ...] = ()
        self.claims: dict[str, Any] = {}  # fields of its answers to heartbeats
        self.accepted: tuple[PValue, ...] = ()  # the values in its promises
        self.before_answer: list[Message[None]] = []  # what it tells the member before it answers an ask
        self.heard: list[Message[None]] = []

    @on
    async def hello(self, message: Hello) -> PeerIdentity:
        return await self._known_soon()

    @on
    async def chunk(self, message: SnapshotChunk) -> int:
        await self._known_soon()
        return message.offset + len(message.data)

    async def _known_soon(self) -> PeerIdentity:
        for each in self.before_answer:
            self.tell(self.member, each)
            await self.sleep(0.01)
        if self.known is None:
            raise Refused("it is busy")
        return self.known

    @on
    def rpc(
        self,
        message: PrepareSlots
        | PromiseSlots
        | AcceptSlots
        | BulkSlots
        | SlotsAccepted
        | BallotPreempted
        | Heartbeat
        | HeartbeatReply
        | Resigned,
    ) -> None:
        self.heard.append(message)
        if not isinstance(message, self.ignores) and (answer := self._answer(message)):
            self.tell(self.member, answer)

    @on
    def full(self, message: Full) -> None:
        """Tell the member that this peer's disk is full."""
        self.tell(self.member, message)

    def _answer(self, message: Message[None]) -> Message[None] | None:
        match message:
            case PrepareSlots(ballot=ballot, first_slot=first):
                return PromiseSlots(ballot=ballot, acceptor=self.identity, first_slot=first, accepted=self.accepted)
            case AcceptSlots(ballot=ballot, first_slot=first, values=values):
                return SlotsAccepted(ballot=ballot, acceptor=self.identity, slot=first + len(values) - 1)
            case Heartbeat(ballot=ballot, round=number, chosen=slot):
                reply = HeartbeatReply(
                    ballot=ballot, acceptor=self.identity, round=number, arrived=slot, accepted=slot, kept=slot
                )
                return replace(reply, **self.claims)
        return None


def among_scripted(stage: Stage, count: int = 3, **settings: Any) -> tuple[Any, ...]:
    """Return the member, which has just formed its group, and then its peers."""
    names = [f"kv/{number}" for number in range(1, count)]
    for name in names:
        stage.add(name, ScriptedPeer, member=MEMBER)
    stage.add(MEMBER, PaxosPeer, peers=names, machine="kv.store", **settings)
    stage.until(lambda: bool(stage.logged("log_recovered")))
    return tuple(map(stage.actor, (MEMBER, *names)))


def leading(stage: Stage, count: int = 3, **settings: Any) -> tuple[Any, ...]:
    """Return the member, which serves and has heard all its peers, and then these."""
    member, *peers = among_scripted(stage, count, **settings)
    stage.until(lambda: member.is_serving)
    stage.run(BEAT_S)
    return member, *peers
