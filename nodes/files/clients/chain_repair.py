"""The repair of a chunk's chain when a file server fails during a put. The client does the repair itself.

After a failure the servers of a chain have different numbers of bytes, and a timeout does not tell which server has
failed. But every server has the acknowledged bytes, and the client still has all later frames. So the client goes back
to the acknowledged bytes, and tests each server alone. Take the chain A, B, C, in which B dies:

1. A cannot forward a frame to B, and answers `ChainBroken`. `Upload._recover` calls `ChainRepair.rechain`.
2. The metadata server raises the chunk's version (`Rechain`).
3. The client asks A, B and C, each directly, to cut the chunk to the acknowledged bytes and to take the new version
   (`ReopenChunk`). From then on a server refuses late frames of the old chain. B does not answer.
4. The client sends the first unacknowledged frame to A and to C, each directly. Both write it, so the chain is A, C.
5. The other frames go down that shorter chain, and A and C seal the chunk.
6. `ChainRepair.re_replicate` gets a new server D from the metadata server, and D copies the sealed chunk (`CopyChunk`).

The commit comes after step 6, so a file never appears with too few copies. The partial chunk on B becomes garbage
only when the put ends, since B may return to the chain. The steps are the same if the head or the tail fails. If no
server is left, `rechain` raises `CopiesLost`.

Sources: van Renesse and Schneider, "Chain Replication", section 3, and "The Google File System" (GFS), sections 4.3 and
4.5. In chain replication a master removes the failed server, and its predecessor sends the missing updates again. Here
the client does both, so the servers keep no list of sent updates.
"""

from __future__ import annotations

from zactor.errors import Failure, Refused
from zactor.replication.clients.client import Caller, RetryBudget

from ..messages import CopyChunk, ReopenChunk
from ..operations import Begun, Rechain
from .asks import ask_each, send_to_each
from .chunk_write import FRAME_TIMEOUT_S, SEAL_TIMEOUT_S, ChunkWrite, PendingFrame, refs
from .metadata import MetadataClient

REOPEN_TIMEOUT_S = 2.0
"""Seconds for the answer to `ReopenChunk`. A live server answers at once, and a slower server leaves the chain."""

COPY_TIMEOUT_S = 120.0
"""Seconds in which a new server must have copied a whole chunk, besides the time of the bytes on their way."""


class CopiesLost(Exception):
    """No server can continue a chunk. The put writes the chunk again if it can, and otherwise fails with `because`."""

    def __init__(self, chunk: ChunkWrite, because: Failure) -> None:
        super().__init__(str(because))
        self.chunk = chunk
        self.because = because


class ChainRepair:
    """Removes failed servers from the chains of one put, and later brings each chunk back to its number of copies."""

    def __init__(self, caller: Caller, metadata: MetadataClient, begun: Begun) -> None:
        self._caller = caller
        self._metadata = metadata
        self._session = metadata.session
        self._inode = begun.inodes[0]
        self._copies = begun.copies

    async def rechain(
        self, chunk: ChunkWrite, frame: PendingFrame | None, because: Failure, retries: RetryBudget
    ) -> None:
        """Repair a chunk's broken chain: get a new version, try each server alone, and keep the servers that succeed.

        Each server cuts the chunk to the acknowledged bytes, and writes `frame`, the first unacknowledged frame.
        Without a frame, the server seals a full chunk. `because` is the failure that broke the chain. Raises
        `CopiesLost` if all servers refuse to continue the acknowledged bytes, or if no server succeeds before `retries`
        is used up.
        """
        while True:
            await self._hold_lease()
            # GFS 4.5: the metadata server stores the new version before any file server learns of it.
            place = await self._metadata.place(self._next_chain(chunk))
            chunk.version = place.version
            failures = await self._test_each(chunk, place.servers, frame)
            chunk.avoid = tuple(failures)
            survivors = tuple(server for server in place.servers if server not in failures)
            if survivors:
                chunk.servers = survivors
                chunk.is_sealed = frame is None and chunk.is_full
                return
            error = next(iter(failures.values()))
            if chunk.acknowledged and all(isinstance(failure, Refused) for failure in failures.values()):
                # A refusal is final, unlike a timeout. A full server deletes its partial chunk, and now answers
                # `MissingChunk`. So the earlier refusal, such as `NoRoom`, is the better reason for the user.
                raise CopiesLost(chunk, because if isinstance(because, Refused) else error)
            try:
                await retries.pause(error)
            except Failure:
                raise CopiesLost(chunk, error) from None

    def _next_chain(self, chunk: ChunkWrite) -> Rechain:
        """Return the request for a chunk's next chain, with its present servers.

        After a failure before any byte was acknowledged, the request asks for a whole new chain.
        """
        if chunk.avoid and not chunk.acknowledged:
            # A repair has met failures before, and no byte ties the chunk to its servers: any chain will do.
            return Rechain(self._inode, chunk.index, chunk.version, keep=(), add=self._copies)
        return Rechain(self._inode, chunk.index, chunk.version, keep=chunk.servers)

    async def _test_each(
        self, chunk: ChunkWrite, servers: tuple[str, ...], frame: PendingFrame | None
    ) -> dict[str, Failure]:
        """Ask each server alone to reopen the chunk, and to write `frame` or seal the chunk.

        Return the failures, by server. The requests name no successors. So a failure is that of the asked server, and
        of no other.
        """
        failures: dict[str, Failure] = {}
        if chunk.acknowledged:  # otherwise the frame at offset 0 begins the chunk again
            reopen = ReopenChunk(chunk=chunk.id, version=chunk.version, size=chunk.acknowledged)
            failures = await ask_each(self._caller, servers, reopen, REOPEN_TIMEOUT_S)
            servers = tuple(server for server in servers if server not in failures)
            await self._hold_lease()
        if frame is not None:
            write = frame.write_message(successors=())
            size = len(frame.content)
            failures |= await send_to_each(self._metadata.transfers, servers, write, size, FRAME_TIMEOUT_S)
        elif chunk.is_full:
            failures |= await ask_each(self._caller, servers, chunk.seal_message(successors=()), SEAL_TIMEOUT_S)
        return failures

    async def re_replicate(self, chunk: ChunkWrite) -> None:
        """Let new servers copy a sealed chunk from its chain, until the chunk has enough copies (GFS 4.3)."""
        retries = RetryBudget(self._caller)
        while len(chunk.servers) < self._copies:
            await self._hold_lease()
            missing = self._copies - len(chunk.servers)
            rechain = Rechain(self._inode, chunk.index, chunk.version, chunk.servers, add=missing, avoid=chunk.avoid)
            place = await self._metadata.replace(rechain)
            chunk.version = place.version
            new_servers = tuple(server for server in place.servers if server not in chunk.servers)
            copy = CopyChunk(chunk=chunk.id, size=chunk.size, crc=chunk.crc, sources=refs(chunk.servers))
            failures = await send_to_each(self._metadata.transfers, new_servers, copy, chunk.size, COPY_TIMEOUT_S)
            chunk.servers += tuple(server for server in new_servers if server not in failures)
            if failures:
                chunk.avoid = tuple(failures)
                await retries.pause(next(iter(failures.values())))

    async def _hold_lease(self) -> None:
        """Renew the session of the put if that is due. Raises `LeaseExpired` if the session has ended."""
        await self._metadata.hold(self._session)
