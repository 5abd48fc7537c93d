"""An operator for simulations who changes the group all the time: other acceptors, other leaders, many snapshots."""

from __future__ import annotations

from zactor.actor import Actor, on
from zactor.errors import Failure
from zactor.message import Message, Refs
from zactor.units import Duration

from .admin import PaxosAdmin
from .messages import Reconfigure, Resign, Status, TakeSnapshotNow

SNAPSHOT_S = 60.0
LEAST = 3
"""The least number of acceptors."""


class Change(Message[None]):
    """A timer message: change something."""


class Depose(Message[None]):
    """A message to oneself: replace the leader soon."""


class PaxosOperator(Actor):
    """An operator who changes the group of `peers` about every `pause`. `acceptors`: nodes that can be one.

    `waits`: it makes the leader resign as `zactor paxos resign` does, which waits until another of `peers` leads.
    """

    peers: Refs[TakeSnapshotNow | Reconfigure | Resign | Status]
    acceptors: Refs[Status]
    pause: Duration = 500_000_000
    waits: bool = False

    def on_start(self) -> None:
        """Begin with the first change."""
        self.tell(self.ref, Change())

    @on(interleave=True)
    async def change(self, message: Change) -> None:  # noqa: ARG002 - it has no fields
        """Change something, again and again."""
        operator = PaxosAdmin(self, self.peers)
        while True:
            await self.sleep(self.pause * (1 + self.rng.getrandbits(8)) / (128 * 1e9))
            try:
                if self.rng.getrandbits(1):
                    await self.ask(self.peers[self._below(len(self.peers))], TakeSnapshotNow(), timeout_s=SNAPSHOT_S)
                else:
                    self.tell(self.ref, Depose())
                    await operator.reconfigure(self._some())
            except Failure as error:
                self.log.info("change_refused", because=str(error))

    @on(interleave=True)
    async def depose(self, message: Depose) -> None:  # noqa: ARG002
        """Make a new leader resign. The next leader must finish the open slots, and may not know all values."""
        await self.sleep(self.rng.getrandbits(8) / 4000)
        operator = PaxosAdmin(self, self.peers)
        try:
            if self.waits:
                self.log.info("handed_over", to=await operator.hand_over([peer.name for peer in self.peers]))
            else:
                await operator.resign()
        except Failure as error:
            self.log.info("change_refused", because=str(error))

    def _some(self) -> list[str]:
        """Pick at least three nodes that can be acceptors, or all."""
        left = [ref.name for ref in self.acceptors]
        while len(left) > LEAST and self.rng.getrandbits(1):
            del left[self._below(len(left))]
        return left

    def _below(self, count: int) -> int:
        return self.rng.getrandbits(16) % count
