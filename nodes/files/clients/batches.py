"""Small chunks in batches: one request, one disk operation and one sync serve many chunks.

A batch is only the quick way. It leaves out each chunk or file with which anything goes wrong, and the caller then
handles those one by one. So retries, the quarantine of damaged copies and the errors that name a file exist only once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeVar

from zactor.errors import Failure, Refused
from zactor.message import Ref

from ..chunks import content_crc
from ..messages import READ_SIZE, SMALL_SIZE_MAX, ReadSmall, SourceChunk
from ..operations import Chunk
from .download import READ_TIMEOUT_S
from .transfers import Transfer, TransferWatch

T = TypeVar("T")
ChunkT = TypeVar("ChunkT", Chunk, SourceChunk)

BATCH_COUNT = 256
"""The most items of a batch. The commits of so many files keep the metadata server busy for about 10 ms."""


def in_batches(items: Iterable[T], size_of: Callable[[T], int], size_max: int) -> Iterator[list[T]]:
    """Yield the items in order, in lists of at most `BATCH_COUNT` items and `size_max` bytes."""
    batch: list[T] = []
    size = 0
    for item in items:
        item_size = size_of(item)
        if batch and (len(batch) == BATCH_COUNT or size + item_size > size_max):
            yield batch
            batch = []
            size = 0
        batch.append(item)
        size += item_size
    if batch:
        yield batch


def by_server(chunks: Iterable[ChunkT]) -> Iterator[tuple[str, list[ChunkT]]]:
    """Yield each server of these chunks, with each batch of the chunks that name the server."""
    held: dict[str, list[ChunkT]] = {}
    for chunk in chunks:
        for server in chunk.servers:
            held.setdefault(server, []).append(chunk)
    for server, own in held.items():
        for batch in in_batches(own, lambda chunk: chunk.size, READ_SIZE):
            yield server, batch


def verified(chunks: Iterable[ChunkT], joined: bytes) -> dict[int, bytes]:
    """Cut the joined contents of chunks apart. Return those with the right checksums, by the ids of the chunks."""
    contents = {}
    start = 0
    for chunk in chunks:
        content = joined[start : start + chunk.size]
        start += chunk.size
        if len(content) == chunk.size and content_crc(content) == chunk.crc:
            contents[chunk.chunk] = content
    return contents


class BatchReader:
    """Reads small chunks in batches. A server that has not answered is not asked again."""

    def __init__(self, watch: TransferWatch) -> None:
        self._watch = watch
        self._silent: set[str] = set()

    async def read(self, chunks: Iterable[ChunkT], preferred: str = "") -> dict[int, bytes]:
        """Read one copy of each small chunk, if possible that on `preferred`. Return the right contents by id."""
        chosen = []
        for chunk in chunks:
            if chunk.size <= SMALL_SIZE_MAX and chunk.servers:
                server = preferred if preferred in chunk.servers else min(chunk.servers, key=self._silent.__contains__)
                chosen.append(Chunk(chunk.chunk, chunk.size, chunk.crc, (server,)))
        contents: dict[int, bytes] = {}
        for server, batch in by_server(chosen):
            contents |= await self.read_from(server, batch)
        return contents

    async def read_from(
        self, server: str, batch: Sequence[ChunkT], *, only_checksums: bool = False
    ) -> dict[int, bytes]:
        """Read a batch from one server, and return the right contents by id. With `only_checksums` they are empty."""
        if server in self._silent:
            return {}
        message = ReadSmall(chunks=tuple([chunk.chunk for chunk in batch]), only_checksums=only_checksums)
        transfer = Transfer((Ref(server),), batch[0].chunk, sum(chunk.size for chunk in batch))
        try:
            piece = await self._watch.ask(message, transfer, READ_TIMEOUT_S)
        except Failure as error:
            if not isinstance(error, Refused):
                self._silent.add(server)
            return {}
        if piece.checksums:
            return {chunk.chunk: b"" for chunk, crc in zip(batch, piece.checksums, strict=False) if crc == chunk.crc}
        return verified(batch, piece.content)
