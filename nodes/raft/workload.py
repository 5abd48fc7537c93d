"""An operator for simulations who changes the group all the time: other leaders, other members, many snapshots."""

from __future__ import annotations

from zactor.actor import Actor, on
from zactor.errors import Failure, Refused
from zactor.message import Message, Ref, Refs
from zactor.replication.members.identity import node_of
from zactor.units import Duration

from .admin import RaftAdmin
from .messages import AddPeer, RaftStatus, RemovePeer, Status, TakeSnapshotNow, Transfer

LEAST = 3
"""The size of the smallest group that loses a member. So a group of three changes, too, and two voters stay."""


class Change(Message[None]):
    """A timer message: change something."""


class RaftOperator(Actor):
    """An operator who changes the group of `peers` about every `pause`.

    `waits`: it hands leadership over as `zactor raft transfer` does, which repeats its request until the peer leads.
    """

    peers: Refs[Status | Transfer | AddPeer | RemovePeer | TakeSnapshotNow]
    pause: Duration = 500_000_000
    waits: bool = False

    def on_start(self) -> None:
        """Begin with the first change."""
        self.tell(self.ref, Change())

    @on(interleave=True)
    async def change(self, message: Change) -> None:  # noqa: ARG002 - it has no fields
        """Change something, again and again."""
        operator = RaftAdmin(self, self.peers)
        while True:
            await self.sleep(self.pause * (1 + self.rng.getrandbits(8)) / (128 * 1e9))
            try:
                await self._change(operator)
            except Failure as error:
                self.log.info("change_refused", because=str(error))

    async def _change(self, operator: RaftAdmin) -> None:
        peer = self._any()
        dice = self.rng.getrandbits(3)
        if dice < 2 and self.waits:
            await self._hand_over(operator, peer.name)
        elif dice < 2:
            await operator.transfer(peer.name)
        elif dice < 4:
            await operator.snapshot(peer)
        else:
            await self._change_members(operator, peer.name)

    async def _hand_over(self, operator: RaftAdmin, name: str) -> None:
        """Aim the command at any peer, also at one that is away."""
        try:
            self.log.info("handed_over", to=await operator.hand_over(name))
        except Refused as error:
            self.log.info("transfer_refused", because=str(error))

    async def _change_members(self, operator: RaftAdmin, name: str) -> None:
        """Add a node that is missing, or else remove one if enough remain."""
        found = [each for _, each in await operator.status() if isinstance(each, RaftStatus)]
        if not found:
            return
        members = max(found, key=lambda each: (each.commit_index, each.term)).members
        inside = {node_of(each) for each in members.all}
        outside = [peer.name for peer in self.peers if peer.name not in inside]
        if outside:
            await operator.add(outside[0])
        elif len(inside) >= LEAST and not members.is_joint:
            await operator.remove(name)

    def _any(self) -> Ref[Status | Transfer | AddPeer | RemovePeer | TakeSnapshotNow]:
        return self.peers[self.rng.getrandbits(16) % len(self.peers)]
