"""The check of a file system, `zactor fs fsck`: it compares the copies on the file servers with the namespace.

The namespace has the checksum and the servers of each chunk. Normally each server reports the block checksums that it
stored with its copy. With `verify` the client reads every block of every copy, and computes the checksums itself.
A chunk that several files share is counted once, and so is a file with several names. A chunk is read again only if it
has a problem, so that each name is listed.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator

import msgspec

from zactor.errors import Failure

from ..messages import IsAFolder, NotAFolder, NotFound
from ..operations import Chunk, Content, Space, Stat
from .batches import BATCH_COUNT, BatchReader, by_server
from .client import FilesClient, IdClient
from .trees import walk

AT_ONCE = 16
"""The number of files that are checked at once, and the number of chunks at once within each file."""

GONE = (NotFound, NotAFolder, IsAFolder)
"""The refusals which mean that a file was removed during the check. Any other failure ends the check."""


class ChunkCopies(msgspec.Struct, frozen=True):
    """A chunk, and the state of its copies: `held` has the checksum or the failure that each server has reported."""

    chunk: Chunk
    held: dict[str, int | Failure]

    def problems(self, copies: int) -> Iterator[str]:
        """Yield a line if fewer than `copies` copies are right, and a line for each wrong or unreadable copy."""
        right = [server for server, crc in self.held.items() if crc == self.chunk.crc]
        if len(right) < copies:
            yield f"{len(right)} of {copies} copies are right"
        for server, crc in self.held.items():
            if isinstance(crc, Failure):
                yield f"{server}: {type(crc).__name__}: {crc}"
            elif crc != self.chunk.crc:
                yield f"{server} has {crc:08x}, and should have {self.chunk.crc:08x}"


class CheckReport(msgspec.Struct):
    """The result of a check: the numbers of checked files, chunks and copies, and the problems found."""

    files: int = 0
    chunks: int = 0
    copies: int = 0
    problems: list[tuple[str, int, str]] = msgspec.field(default_factory=list)  # path, id of the chunk, text

    def add(self, other: CheckReport) -> None:
        """Add the counts and the problems of another report to this report."""
        self.files += other.files
        self.chunks += other.chunks
        self.copies += other.copies
        self.problems += other.problems


async def examine(files: FilesClient, content: Content, *, verify: bool = False) -> list[ChunkCopies]:
    """Get the checksum of each copy of each chunk of a file. With `verify`, compute it by reading the whole copy."""
    checksums_of = files.read_copies if verify else files.held
    at_once = 1 if verify else AT_ONCE
    found: list[ChunkCopies] = []
    for start in range(0, len(content.chunks), at_once):
        chunks = content.chunks[start : start + at_once]
        held = await asyncio.gather(*map(checksums_of, chunks))
        found += map(ChunkCopies, chunks, held)
    return found


async def check(files: FilesClient, path: str, *, verify: bool = False) -> AsyncIterator[CheckReport]:
    """Check all files below a path, and yield a report now and then. `verify` reads every copy.

    A check of the root includes the snapshots.
    """
    space = await files.space()
    metadata = IdClient(files).metadata
    reader = BatchReader(metadata.transfers)
    seen: dict[int, bool] = {}
    linked: set[int] = set()  # the ids of the files with several names that were found so far
    async for batch in _files_below(files, path):
        chunks = await metadata.small_chunks(stat for _, stat in batch)
        report = await _check_small(reader, chunks.values(), space, verify, seen)
        unproven = []
        for where, stat in batch:
            count = 0 if stat.id in linked else 1
            if stat.links > 1:
                linked.add(stat.id)
            if not stat.size or (stat.inode in chunks and seen.get(chunks[stat.inode].chunk)):
                report.files += count
            else:
                unproven.append((where, count))
        yield report
        for start in range(0, len(unproven), AT_ONCE):
            checks = [_check_file(files, *each, space, verify, seen) for each in unproven[start : start + AT_ONCE]]
            for report in await asyncio.gather(*checks):
                yield report


async def _files_below(files: FilesClient, path: str) -> AsyncIterator[list[tuple[str, Stat]]]:
    """Yield the path and the `Stat` of each file that a check of `path` covers, in batches."""
    batch = []
    tops = [path, *(each.path for each in await files.snapshots() if each.is_complete)] if path == "/" else [path]
    for top in tops:
        try:
            async for where, stat in walk(files, top):
                if stat.kind == "file":
                    batch.append((where, stat))
                if len(batch) == BATCH_COUNT:
                    yield batch
                    batch = []
        except NotFound:
            if top == path:  # any other is a snapshot that was removed meanwhile
                raise
    yield batch


async def _check_small(
    reader: BatchReader, chunks: Iterable[Chunk], space: Space, verify: bool, seen: dict[int, bool]
) -> CheckReport:
    """Check new small chunks in batches. Count those without a problem, and enter only those into `seen`."""
    up = {server.server for server in space.servers if server.is_up}
    new = {chunk.chunk: chunk for chunk in chunks if chunk.chunk not in seen and up.issuperset(chunk.servers)}
    right: Counter[int] = Counter()
    for server, batch in by_server(new.values()):
        right.update((await reader.read_from(server, batch, only_checksums=not verify)).keys())
    sound = [number for number, count in right.items() if count == len(new[number].servers) >= space.copies]
    seen.update(dict.fromkeys(sound, True))
    return CheckReport(chunks=len(sound), copies=sum(right[number] for number in sound))


async def _check_file(
    files: FilesClient, path: str, count: int, space: Space, verify: bool, seen: dict[int, bool]
) -> CheckReport:
    """Check one file, which counts `count` times. `seen` has each checked chunk, and whether it had no problem."""
    report = CheckReport(files=count)
    try:
        content = await files.content(path)
    except GONE:
        return CheckReport()  # the file was removed meanwhile
    lost = {server.server for server in space.servers if not server.is_up}
    unproven = Content(content.stat, tuple([chunk for chunk in content.chunks if not seen.get(chunk.chunk)]))
    for copies in await examine(files, unproven, verify=verify):
        chunk = copies.chunk
        if chunk.chunk not in seen:
            report.chunks += 1
            report.copies += len(copies.held)
        texts = list(copies.problems(space.copies))
        texts += [f"{server} is lost" for server in chunk.servers if server in lost]
        seen[chunk.chunk] = not texts
        if texts and await _is_unchanged(files, path, content):
            report.problems += [(path, chunk.chunk, each) for each in texts]
    return report


async def _is_unchanged(files: FilesClient, path: str, content: Content) -> bool:
    """Return whether a file still has the same chunks on the same servers. If not, its old copies may be gone."""
    try:
        return await files.content(path) == content
    except GONE:
        return False
