"""The client's records of a chunk that it is writing, and of the frames that the chunk's chain has not acknowledged.

`upload` fills these records, and `chain_repair` changes them when a file server fails.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable
from typing import Any

import msgspec

from zactor.message import Ref

from ..chunks import seal_crc
from ..messages import Chain, SealChunk, WriteChunk

FRAME_TIMEOUT_S = 5.0
"""Seconds that a chain may take to acknowledge a frame, besides the time of the bytes on their way."""

SEAL_TIMEOUT_S = 5.0
"""Seconds that the client waits for the answer to one `SealChunk`."""


class ChunkWrite(msgspec.Struct, eq=False):
    """The state of a chunk that is being written: its chain, and how many of its bytes are sent and acknowledged."""

    id: int
    index: int  # among the chunks of the file
    start: int  # the offset of the chunk in the file
    version: int  # the chunk version number, which each repair of the chain raises (GFS 4.5)
    servers: tuple[str, ...]  # the chain, from head to tail
    checksums: list[int] = msgspec.field(default_factory=list)  # of the blocks so far; `fill` turns them into `crc`
    size: int = 0  # the bytes that were sent
    acknowledged: int = 0  # the bytes that every server of the chain has written
    is_full: bool = False  # the last frame was sent
    crc: int = 0  # the checksum for the seal
    avoid: tuple[str, ...] = ()  # the servers that failed in the last repair
    sealing: Awaitable[None] | None = None  # the answer to the `SealChunk` in flight
    is_sealed: bool = False  # every server in `servers` has synced the whole chunk

    def fill(self) -> None:
        """Note that the chunk gets no more bytes, and compute the checksum for its seal."""
        self.is_full = True
        self.crc = seal_crc(self.checksums)
        self.checksums.clear()

    def chain(self) -> tuple[Ref[Any], Chain]:
        """Return the head of the chain, which the client asks, and the head's successors in order."""
        head, *successors = refs(self.servers)
        return head, tuple(successors)

    def seal_message(self, successors: Chain) -> SealChunk:
        """Return the request that makes the chunk durable on one server and on its `successors`."""
        return SealChunk(chunk=self.id, version=self.version, chain=successors, size=self.size, crc=self.crc)


class PendingFrame(msgspec.Struct, eq=False):
    """A piece of a chunk that was sent and is not acknowledged yet. The client keeps the bytes to send them again."""

    chunk: ChunkWrite
    offset: int  # in the chunk
    content: bytes
    checksums: tuple[int, ...]  # one for each block of `content`
    answer: Awaitable[None] | None = None

    @property
    def end(self) -> int:
        """The offset in the chunk at which the next frame begins."""
        return self.offset + len(self.content)

    def write_message(self, successors: Chain) -> WriteChunk:
        """Return the request that writes the frame to one server and to its `successors`."""
        return WriteChunk(
            chunk=self.chunk.id,
            version=self.chunk.version,
            chain=successors,
            offset=self.offset,
            content=self.content,
            checksums=self.checksums,
        )


def refs(servers: Iterable[str]) -> tuple[Ref[Any], ...]:
    """Turn the names of file servers into references that can be asked."""
    return tuple([Ref(server) for server in servers])
