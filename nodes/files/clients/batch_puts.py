"""The put of a tree's folders and small files in batches, by the rule of `batches.py`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from contextlib import suppress

from zactor.message import Ref

from ..chunks import content_crc, file_checksum
from ..messages import SMALL_SIZE_MAX, SourceChunk, StoreBatch, chunk_id, inode_of
from ..operations import BEGUN_MAX, Abandon, Begin, Begun, Commit, Create, Denied, MakeFolder, SealedChunk
from .asks import succeeds
from .batches import by_server
from .chunk_write import FRAME_TIMEOUT_S
from .metadata import MetadataClient
from .plans import TransferStep
from .transfers import Transfer


async def put_batch(metadata: MetadataClient, steps: Sequence[TransferStep]) -> dict[int, int]:
    """Make folders and store small files, in three round trips: all puts begin, are stored, and are committed.

    Returns the size of each step that is done, by its number.
    """
    contents: dict[int, bytes] = {}
    for step in steps:
        if step.found.kind == "file":
            with suppress(OSError), open(step.source, "rb", buffering=SMALL_SIZE_MAX) as source:
                if len(content := source.read(SMALL_SIZE_MAX + 1)) <= SMALL_SIZE_MAX:  # the file may have grown
                    contents[step.number] = content
    puts: dict[int, SourceChunk] = {}  # the open puts, by step

    def abandon(_begun: object) -> None:
        for chunk in puts.values():
            metadata.later(Abandon(inode_of(chunk.chunk)))

    # The shield lets even a cancelled batch learn its puts, which would otherwise stay open as long as the session.
    begun = asyncio.ensure_future(_begin(metadata, contents, puts))
    try:
        await asyncio.shield(begun)
        unstored = await _store(metadata, {chunk: contents[number] for number, chunk in puts.items()})
        changes: dict[int, MakeFolder | Create | Commit] = {}
        for step in steps:
            mode = None if step.replaces else step.found.mode
            if step.found.kind == "folder":
                changes[step.number] = MakeFolder(step.target, True, step.found.mode)
            elif contents.get(step.number) == b"":
                changes[step.number] = Create(step.target, True, mode)
            elif (put := puts.get(step.number)) is not None and put.chunk not in unstored:
                sealed = (SealedChunk(put.size, put.crc, version=1, servers=put.servers),)  # the first chain
                checksum = file_checksum((put.crc,))
                changes[step.number] = Commit(inode_of(put.chunk), step.target, put.size, checksum, sealed, mode)
        ends = [Abandon(inode_of(put.chunk)) for put in puts.values()]  # these do nothing after a commit
        outcomes = await metadata.change_all((*changes.values(), *ends)) if changes or ends else []
        if all(isinstance(each, Denied) for each in outcomes):  # a request with an overlong path is refused as a whole
            return {}
        puts.clear()
        made = [number for number, outcome in zip(changes, outcomes, strict=False) if not isinstance(outcome, Denied)]
        return {number: len(contents.get(number, b"")) for number in made}
    finally:
        begun.add_done_callback(abandon)


async def _begin(metadata: MetadataClient, contents: Mapping[int, bytes], puts: dict[int, SourceChunk]) -> None:
    """Begin a put for each content that is not empty, and enter its chunk into `puts` under the content's key."""
    numbers = [number for number, content in contents.items() if content]
    groups = [numbers[start : start + BEGUN_MAX] for start in range(0, len(numbers), BEGUN_MAX)]
    begins = [Begin(tuple([len(contents[number]) for number in group])) for group in groups]
    outcomes = await metadata.change_all(begins) if begins else []
    for group, begun in zip(groups, outcomes, strict=True):
        if isinstance(begun, Begun):
            for number, inode, place in zip(group, begun.inodes, begun.places, strict=True):
                content = contents[number]
                puts[number] = SourceChunk(chunk_id(inode, 0), len(content), content_crc(content), place.servers)


async def _store(metadata: MetadataClient, contents: Mapping[SourceChunk, bytes]) -> set[int]:
    """Send small chunks to all their servers at once. Return the ids of the chunks that lack a copy."""
    asked: list[tuple[list[SourceChunk], Awaitable[None]]] = []
    for server, batch in by_server(contents):
        message = StoreBatch(chunks=tuple(batch), content=b"".join([contents[chunk] for chunk in batch]))
        transfer = Transfer((Ref(server),), batch[0].chunk, len(message.content))
        asked.append((batch, metadata.transfers.ask(message, transfer, FRAME_TIMEOUT_S)))
    return {chunk.chunk for batch, answer in asked if not await succeeds(answer) for chunk in batch}
