"""Makes one chunk from ranges of several, for the join of a file that was spliced (`metaserver/merging.py`).

Most sources have only a few bytes, so they are read in batches. The server verifies each source against the checksum
from the metadata server. Large sources, and those of a batch that has failed, are read as a client reads them.
"""

from __future__ import annotations

from collections.abc import Sequence
from io import BytesIO

from zactor.actor import Actor

from ..chunks import SealedName, block_checksums, seal_crc
from ..clients.batches import BatchReader
from ..clients.download import Download, ReadState
from ..clients.transfers import TransferWatch
from ..messages import READ_SIZE, SMALL_SIZE_MAX, FileRange, JoinRanges, SourceChunk
from ..operations import Chunk
from .copying import store_whole
from .store import ChunkStore


async def join(actor: Actor, store: ChunkStore, wanted: JoinRanges) -> None:
    """Store the joined chunk durably. Raises `MissingChunk` or `Corrupt` if a source has no good copy; `DiskFull`."""
    small = await BatchReader(TransferWatch(actor)).read(wanted.sources, actor.ref.name)
    others = await _download(actor, wanted.sources, [each for each in wanted.ranges if each.chunk not in small])
    content = b"".join(
        [
            small[each.chunk][each.offset : each.offset + each.size] if each.chunk in small else others.read(each.size)
            for each in wanted.ranges
        ]
    )
    checksums = block_checksums(content)
    name = SealedName(wanted.chunk, len(content), seal_crc(checksums))
    if name.size <= SMALL_SIZE_MAX:
        await store.segments.store((name.chunk, content, name.crc))
        return

    async def write(file: str) -> None:
        for start in range(0, name.size, READ_SIZE):
            await actor.disk.write(file, start, content[start : start + READ_SIZE])

    await store_whole(actor, store, name, checksums, write)


async def _download(actor: Actor, sources: Sequence[SourceChunk], ranges: Sequence[FileRange]) -> BytesIO:
    """Return the verified bytes of these ranges, one after the other, from any servers of their chunks."""
    content = BytesIO()
    if not ranges:
        return content

    async def take(piece: bytes) -> None:
        content.write(piece)

    async def locate(chunk: Chunk) -> Chunk:
        return chunk

    chunks = {each.chunk: Chunk(each.chunk, each.size, each.crc, each.servers) for each in sources}
    state = ReadState()
    with state.window:
        await Download(actor, state, locate).run(chunks, ranges, take)
    content.seek(0)
    return content
