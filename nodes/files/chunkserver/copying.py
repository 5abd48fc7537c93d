"""Fetches a sealed chunk from other file servers, to repair or to move a copy (GFS 4.3).

Any source may have a damaged copy, and a repair must not spread the damage. The request has the chunk's checksum from
the metadata server or the client. So the server first fetches the checksums of the blocks, and verifies them against
the chunk's checksum. Then the server verifies each piece against those checksums. No source needs to be trusted, and
different pieces may come from different sources.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from zactor.actor import Actor
from zactor.errors import Corrupt, Failure
from zactor.message import Ref

from ..chunks import (
    CHECKSUM_SIZE,
    SealedName,
    bad_block,
    block_checksums,
    block_count,
    seal_crc,
    unpack_checksums,
    write_footer,
)
from ..clients.transfers import Transfer, TransferWatch
from ..messages import BLOCK_SIZE, READ_SIZE, SMALL_SIZE_MAX, CopyChunk, MissingChunk, Piece, ReadChecksums, ReadChunk
from .store import ChunkStore

WINDOW = 4
"""The most pieces in flight for a copy: enough to keep a disk and a connection busy, with 4 MiB of memory."""

ANSWER_TIMEOUT_S = 30.0


async def fetch(actor: Actor, store: ChunkStore, wanted: CopyChunk) -> None:
    """Store a verified, durable copy of a chunk. If no source has the chunk, try this server's quarantined copy.

    Raises `MissingChunk` or `Corrupt` if that fails, too; and `DiskFull`.
    """
    name = SealedName(wanted.chunk, wanted.size, wanted.crc)
    try:
        await _from_sources(actor, store, wanted, name)
    except (Corrupt, MissingChunk):
        if not await store.bring_back(name):
            raise
        actor.log.warning("chunk_whole_after_all", chunk=f"{wanted.chunk:016x}")


async def _from_sources(actor: Actor, store: ChunkStore, wanted: CopyChunk, name: SealedName) -> None:
    """Fetch a chunk from other servers, and store it durably: in the open segment if small, or else as a file."""
    if wanted.size <= SMALL_SIZE_MAX:
        piece = await _from_any(TransferWatch(actor), wanted, _Range(0, wanted.size), None)
        await store.segments.store((wanted.chunk, piece.content, wanted.crc))
        return
    checksums = await _checksums(actor, wanted)
    await store_whole(actor, store, name, checksums, lambda file: _fetch_pieces(actor, wanted, checksums, file))


async def store_whole(
    actor: Actor,
    store: ChunkStore,
    name: SealedName,
    checksums: tuple[int, ...],
    write: Callable[[str], Awaitable[None]],
) -> None:
    """Store a large chunk durably, whole or not at all. `write` gets the name of a file, and writes the content."""
    file = store.files.copy_file(name)
    try:
        await write(file)
        await actor.disk.write(file, name.size, write_footer(name.chunk, name.size, checksums))
        await actor.disk.synced()
    except BaseException:
        actor.disk.remove(file)
        raise
    await store.files.adopt(file, name)


class _Range(msgspec.Struct, frozen=True):
    """A range of a chunk's bytes."""

    offset: int
    size: int


async def _checksums(actor: Actor, wanted: CopyChunk) -> tuple[int, ...]:
    """Return the checksums of the chunk's blocks from the first source whose list matches the chunk's checksum."""
    problems: list[Failure] = []
    for source in wanted.sources:
        try:
            packed = await actor.ask(source, ReadChecksums(chunk=wanted.chunk), ANSWER_TIMEOUT_S)
            if len(packed) == CHECKSUM_SIZE * block_count(wanted.size):
                checksums = unpack_checksums(packed)
                if seal_crc(checksums) == wanted.crc:
                    return checksums
            raise Corrupt(f"{source.name} has other checksums of chunk {wanted.chunk:016x}")
        except Failure as error:
            problems.append(error)
    raise _none_has_it(wanted, problems)


async def _fetch_pieces(actor: Actor, wanted: CopyChunk, checksums: tuple[int, ...], file: str) -> None:
    """Write the chunk's content into `file`. Pieces come from the first source, or after a failure from any."""
    asked: deque[tuple[_Range, Awaitable[Piece]]] = deque()
    watch = TransferWatch(actor)
    offset = 0
    while asked or offset < wanted.size:
        while offset < wanted.size and len(asked) < WINDOW:
            part = _Range(offset, min(READ_SIZE, wanted.size - offset))
            asked.append((part, _read(watch, wanted.sources[0], wanted, part)))
            offset += part.size
        part, answer = asked.popleft()
        first = part.offset // BLOCK_SIZE
        expected = checksums[first : first + block_count(part.size)]
        try:
            piece = await answer
            _check(wanted, part, piece, expected)
        except Failure:
            piece = await _from_any(watch, wanted, part, expected)
        await actor.disk.write(file, part.offset, piece.content)


async def _from_any(watch: TransferWatch, wanted: CopyChunk, part: _Range, expected: tuple[int, ...] | None) -> Piece:
    """Read a range of a chunk from the first of the source servers that gives bytes with the right checksums."""
    problems: list[Failure] = []
    for source in wanted.sources:
        try:
            piece = await _read(watch, source, wanted, part)
            _check(wanted, part, piece, expected)
            return piece
        except Failure as error:
            problems.append(error)
    raise _none_has_it(wanted, problems)


def _read(watch: TransferWatch, source: Ref[Any], wanted: CopyChunk, part: _Range) -> Awaitable[Piece]:
    message = ReadChunk(chunk=wanted.chunk, offset=part.offset, size=max(1, part.size))
    return watch.ask(message, Transfer((source,), wanted.chunk, part.size), ANSWER_TIMEOUT_S)


def _check(wanted: CopyChunk, part: _Range, piece: Piece, expected: tuple[int, ...] | None) -> None:
    """Raise `Corrupt` unless a piece has the `expected` checksums. With None, the piece must be a whole chunk."""
    if expected is None:
        expected = block_checksums(piece.content)
        is_right = len(piece.content) == part.size and seal_crc(expected) == wanted.crc
    else:
        is_right = len(piece.content) == part.size and bad_block(piece.content, expected) is None
    if not is_right:
        raise Corrupt(f"chunk {wanted.chunk:016x}: what came for offset {part.offset} is not what was sealed")


def _none_has_it(wanted: CopyChunk, problems: list[Failure]) -> Failure:
    """Return the error after all sources have failed: `Corrupt` if any copy was damaged, else `MissingChunk`."""
    text = "; ".join(map(str, problems)) or "there is no source"
    kind = Corrupt if any(isinstance(error, Corrupt) for error in problems) else MissingChunk
    return kind(f"chunk {wanted.chunk:016x} cannot be copied: {text}")
