"""How a Paxos member with an empty folder comes into its group ("Paxos Made Live", 5.1).

The member may be an acceptor that has lost its disk. If the member took part as before, two quorums could share only
that acceptor, which remembers nothing, and two values could be chosen. So the member takes a new identity, which no
quorum names. The member only learns, until `regrouping.py` makes the new identity an acceptor.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.replication import bootstrap
from zactor.replication.identity import Heard, PeerMemory, genesis, has_formed, new_identity

from .ballots import ZERO
from .messages import Hello
from .storage import PaxosDiskState, PaxosStorage

if TYPE_CHECKING:
    from .member import PaxosMember


class PaxosFounding(bootstrap.Founding["PaxosMember", PaxosDiskState]):
    """Forms the group of one member, or joins the group that exists."""

    hello = Hello()

    def __init__(self, actor: PaxosMember, storage: PaxosStorage) -> None:
        super().__init__(actor)
        self._storage = storage

    async def meet(self, heard: Heard) -> None:
        """Form the group together with the peers that were `heard`, or join their group."""
        actor = self._actor
        first = genesis(actor.ref.name, self._known.token, heard)
        if first is not None and not has_formed(heard):
            # Later versions of the topology do not change which acceptors were the first.
            first = {name: token for name, token in first.items() if actor.may_accept(name)}
        if first is not None:
            await self.begin(self.identity, first, self._write)
        elif has_formed(heard):
            first = next(peer.genesis for peer in heard.values() if peer and peer.genesis)
            await self.begin(self.identity, first, self._write)
            if actor.is_acceptor:
                because = "it is new, or has forgotten what it promised"
                rule = "Paxos Made Live 5.1"
                actor.log.warning("learns_only", because=because, rule=rule)

    async def _write(self) -> PaxosDiskState:
        """Begin the journal."""
        await self._storage.begin()
        return PaxosDiskState(self._storage.head(), ZERO, 0, (), 0)

    def take_part(self, found: PaxosDiskState, known: PeerMemory) -> None:
        """Start the core of the actor with the state from the disk."""
        first = [new_identity(name, token) for name, token in known.genesis.items()]
        self._actor.begin(found, known.identity, first)


Founding = PaxosFounding  # the former name, which programs may import
