"""Chain replication of a chunk: each file server forwards a write to its successor, and reports a broken chain.

Sources: van Renesse and Schneider, "Chain Replication" (OSDI 2004), section 3; and GFS 3.2.

A client that sent every byte to each server would divide its bandwidth by the number of copies. So the servers of a
chunk form a *chain*, and the client sends each frame only to the *head*. Each server forwards the frame to its
*successor*, and writes the frame meanwhile. The *tail* has no successor. Acknowledgements travel back the same way:

    client --WriteChunk--> head --> second server --> tail
    client <-----ack------ head <-- second server <-- tail

A server acknowledges only after its own write and its successor's acknowledgement. So every server of the chain has
each frame that the client sees acknowledged. `SealChunk` takes the same way, and is acknowledged after all syncs.

When a server dies, its predecessor raises `ChainBroken`, which travels back to the client. If the head dies, the
client's own ask fails. In the paper a master then repairs the chain, and the predecessor resends the unacknowledged
updates from its list *Sent*. Here servers keep no such list: the client has those frames, and repairs the chain itself
(`clients/chain_repair.py` has the steps). The client gets a higher version for the chunk, cuts the chunk on each live
server to the acknowledged bytes, and goes on with that shorter chain. Those servers refuse the old version from then on
(GFS 4.5). After the seal, a new server fetches a copy ("Extending a Chain" in the paper). So the put succeeds, with all
copies. Without a spare server, the client waits a while for the failed server, which may take the copy itself
(`MetadataClient.replace`). If that server stays away, the put fails, and no file appears.

Two limits protect a chain. Each server gives its successor less time than it has itself, so the predecessor of a silent
server times out first, and names the right server. And the bytes in flight to a successor are bounded, since a full
outbox would break a chain in which no server has failed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable
from typing import Any

import msgspec

from zactor.actor import Actor, Down, Up
from zactor.errors import Failure
from zactor.message import Envelope, Ref
from zactor.replication.consensus.inflight import slowest_ns

from ..messages import Chain, ChainBroken, SealChunk, WriteChunk

STEP_TIMEOUT_S = 20.0
"""The time that a forwarded request may take for each remaining server of the chain, besides that of its bytes.

A crash is noticed sooner, and so is a silent server, by the client (`clients/transfers.py`).
"""

FIRST_TIMEOUT_S = 5.0
"""The time for each remaining server if the successor has never answered.

Such a successor may never have started. Messages then wait for the start, and only this timeout reports a failure here.
"""

SHARE = 0.8
"""The fraction of a request's remaining time that the successor gets."""

IN_FLIGHT_MAX = 8 << 20
"""The most unacknowledged bytes to a successor: as many as a client has in flight, and half of an outbox."""

RETRY_S = 0.005
"""The pause between two checks by a frame that waits. At 1 GB/s only 5 MB of `IN_FLIGHT_MAX` leave in that time."""


class Successor(msgspec.Struct, eq=False):
    """A file server's record of a server to which it forwards writes: whether it is down, and bytes in flight."""

    ref: Ref[Any]
    down: str = ""  # why the successor cannot be asked; "" while it is not known to be down
    has_answered: bool = False
    in_flight: int = 0  # the bytes of the unacknowledged frames, of all chunks
    waiting: deque[object] = msgspec.field(default_factory=deque)  # a ticket for each frame that waits, in order

    def has_capacity(self, size: int) -> bool:
        """Return whether a frame of `size` bytes may be sent now. With nothing in flight, any frame may."""
        return not self.in_flight or self.in_flight + size <= IN_FLIGHT_MAX


class ChainForwarder:
    """Forwards a file server's writes and seals to the next server of a chain, with timeouts and flow control."""

    def __init__(self, actor: Actor) -> None:
        self._actor = actor
        self._successors: dict[str, Successor] = {}

    def on_down(self, notice: Down) -> None:
        """Note that a successor is down, so that requests for it fail at once."""
        self._successors[notice.ref.name].down = notice.reason

    def on_up(self, notice: Up) -> None:
        """Note that a successor is up again."""
        self._successors[notice.ref.name].down = ""

    def can_forward(self, chain: Chain, size: int) -> bool:
        """Return whether a frame of `size` bytes may be sent now. If not, call `wait_for_capacity` first."""
        if not chain:
            return True
        successor = self._successor(chain[0])
        return not successor.waiting and successor.has_capacity(size)

    async def wait_for_capacity(self, chain: Chain, size: int) -> None:
        """Wait until the successor can take a frame of `size` bytes, or is down. Frames keep their order."""
        successor = self._successor(chain[0])
        ticket = object()
        successor.waiting.append(ticket)
        try:
            while not successor.down and (successor.waiting[0] is not ticket or not successor.has_capacity(size)):
                await self._actor.sleep(RETRY_S)
        finally:
            successor.waiting.remove(ticket)

    def forward(self, message: WriteChunk | SealChunk, envelope: Envelope, size: int = 0) -> ForwardedRequest:
        """Send a request to the successor, with the rest of the chain (Chain Replication 3, "Update Processing").

        The tail sends nothing. `size` is the bytes of a frame, which count as in flight until `release`.
        """
        chain = message.chain
        if not chain:
            return ForwardedRequest(None, None, 0)
        successor = self._successor(chain[0])
        if successor.down:
            return ForwardedRequest(successor, None, 0)
        step_s = STEP_TIMEOUT_S if successor.has_answered else FIRST_TIMEOUT_S
        left_s = STEP_TIMEOUT_S * len(chain) if envelope.left_ns is None else envelope.left_ns / 1e9
        successor.in_flight += size
        on_the_way_s = slowest_ns(successor.in_flight) / 1e9 if size else 0.0
        timeout_s = min((step_s + on_the_way_s) * len(chain), SHARE * left_s)
        shortened = msgspec.structs.replace(message, chain=chain[1:])  # type: ignore[type-var]
        answer = self._actor.ask(chain[0], shortened, timeout_s)
        return ForwardedRequest(successor, answer, size)

    def _successor(self, ref: Ref[Any]) -> Successor:
        """Return the record of a successor. A new successor is watched from now on."""
        successor = self._successors.get(ref.name)
        if successor is None:
            successor = Successor(ref)
            self._successors[ref.name] = successor
            self._actor.watch(ref)
        return successor


class ForwardedRequest:
    """A write or a seal that was forwarded along a chain, and whose acknowledgement can be awaited."""

    __slots__ = ("_answer", "_size", "_successor")

    def __init__(self, successor: Successor | None, answer: Awaitable[None] | None, size: int) -> None:
        self._successor = successor  # None at the tail
        self._answer = answer  # None if nothing was sent: at the tail, or to a successor that is down
        self._size = size

    async def acknowledged(self) -> None:
        """Wait until all later servers of the chain are done. Raises `ChainBroken`, which names the failed server."""
        successor = self._successor
        if successor is None:
            return
        if self._answer is None:
            raise ChainBroken(f"{successor.ref.name}: this server is down: {successor.down}")
        try:
            await self._answer
            successor.has_answered = True
        except ChainBroken:
            raise  # a server further on has failed, and the error names that server already
        except Failure as error:
            raise ChainBroken(f"{successor.ref.name}: {type(error).__name__}: {error}") from error

    def release(self) -> None:
        """Stop counting the frame's bytes as in flight to the successor."""
        if self._successor is not None:
            self._successor.in_flight -= self._size
            self._size = 0
