"""Makes one chunk from ranges of several, for the join of a file that was spliced (`metaserver/merging.py`).

Most sources have only a few bytes, so they are read in batches. The server verifies each source against the checksum
from the metadata server. Large sources, and those of a batch that has failed, are read as a client reads them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from io import BytesIO

from zactor.actor import Actor
from zactor.errors import Failure
from zactor.message import Ref

from ..chunks import SealedName, block_checksums, content_crc, seal_crc
from ..clients.download import READ_TIMEOUT_S, Download, ReadState
from ..clients.transfers import Transfer, TransferWatch
from ..messages import (
    READ_SIZE,
    SMALL_SIZE_MAX,
    FileRange,
    JoinRanges,
    ReadSmall,
    SourceChunk,
)
from ..operations import Chunk
from .copying import store_whole
from .store import ChunkStore


async def join(actor: Actor, store: ChunkStore, wanted: JoinRanges) -> None:
    """Store the joined chunk durably. Raises `MissingChunk` or `Corrupt` if a source has no good copy; `DiskFull`."""
    small = await _read_small(actor, wanted.sources)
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
        await store.segments.store(name.chunk, content, name.crc)
        return

    async def write(file: str) -> None:
        for start in range(0, name.size, READ_SIZE):
            await actor.disk.write(file, start, content[start : start + READ_SIZE])

    await store_whole(actor, store, name, checksums, write)


async def _read_small(actor: Actor, sources: Sequence[SourceChunk]) -> dict[int, bytes]:
    """Return the contents of the small sources that came with the right checksums, by the ids of the chunks."""
    contents = {}
    failed = set()
    for server, batch in _batches(sources, actor.ref.name):
        if server in failed:
            continue
        failed.add(server)
        with suppress(Failure):  # `_download` tries the other copies, and raises if all fail
            message = ReadSmall(chunks=tuple([source.chunk for source in batch]))
            transfer = Transfer((Ref(server),), batch[0].chunk, sum(source.size for source in batch))
            piece = await TransferWatch(actor).ask(message, transfer, READ_TIMEOUT_S)
            failed.remove(server)
            start = 0
            for source in batch:
                content = piece.content[start : start + source.size]
                start += source.size
                if len(content) == source.size and content_crc(content) == source.crc:
                    contents[source.chunk] = content
    return contents


def _batches(sources: Sequence[SourceChunk], own_name: str) -> Iterator[tuple[str, list[SourceChunk]]]:
    """Yield a server and small sources that it has, of up to `READ_SIZE` bytes. The asking server is preferred."""
    by_server: dict[str, list[SourceChunk]] = {}
    for source in sources:
        if source.size <= SMALL_SIZE_MAX:
            by_server.setdefault(own_name if own_name in source.servers else source.servers[0], []).append(source)
    for server, held in by_server.items():
        batch: list[SourceChunk] = []
        size = 0
        for source in held:
            if size + source.size > READ_SIZE:
                yield server, batch
                batch = []
                size = 0
            batch.append(source)
            size += source.size
        yield server, batch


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
