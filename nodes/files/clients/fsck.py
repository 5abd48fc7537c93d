"""The check of a file system, `zactor fs fsck`: it compares the copies on the file servers with the namespace.

The namespace has the checksum and the servers of each chunk. Normally each server reports the block checksums that it
stored with its copy. With `verify` the client reads every block of every copy, and computes the checksums itself.
A chunk that several files share is counted once, and so is a file with several names. A chunk is read again only if it
has a problem, so that each name is listed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Container, Iterator

import msgspec

from zactor.errors import Failure

from ..messages import IsAFolder, NotAFolder, NotFound
from ..operations import Chunk, Content, Space
from .client import FilesClient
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
    """Check all files below a path, and yield a report for every `AT_ONCE` files. `verify` reads every copy.

    A check of the root includes the snapshots.
    """
    space = await files.space()
    seen: dict[int, bool] = {}
    linked: set[int] = set()  # the ids of the files with several names that were found so far
    further_names: set[str] = set()  # the paths in the batch that lead to one of those again
    batch: list[str] = []
    tops = [path, *(each.path for each in await files.snapshots() if each.is_complete)] if path == "/" else [path]
    for top in tops:
        try:
            async for where, stat in walk(files, top):
                if stat.kind == "file":
                    batch.append(where)
                    if stat.id in linked:
                        further_names.add(where)
                    elif stat.links > 1:
                        linked.add(stat.id)
                if len(batch) == AT_ONCE:
                    yield await _check_files(files, batch, space, verify, seen, further_names)
                    batch = []
                    further_names.clear()
        except NotFound:
            if top == path:  # any other is a snapshot that was removed meanwhile
                raise
    yield await _check_files(files, batch, space, verify, seen, further_names)


async def _check_files(
    files: FilesClient,
    paths: list[str],
    space: Space,
    verify: bool,
    seen: dict[int, bool],
    uncounted: Container[str] = (),
) -> CheckReport:
    report = CheckReport()
    reports = await asyncio.gather(*(_check_file(files, path, space, verify, seen) for path in paths))
    for path, found in zip(paths, reports, strict=True):
        if path in uncounted:
            found.files = 0
        report.add(found)
    return report


async def _check_file(files: FilesClient, path: str, space: Space, verify: bool, seen: dict[int, bool]) -> CheckReport:
    """Check one file. `seen` has each chunk that was checked so far, and whether the chunk was without a problem."""
    report = CheckReport(files=1)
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
