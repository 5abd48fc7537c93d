"""Checks of a file system: the copies of each chunk on its servers, compared with the namespace.

The namespace knows a size and a checksum of each chunk and on which servers it is; each server tells the checksums of
the blocks that it sealed. `verify` goes further, and has every block of every copy read and sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator

import msgspec

from zactor.errors import Failure

from ..messages import IsAFolder, NotAFolder, NotFound
from ..operations import Chunk, Content, Space
from .client import FilesClient
from .trees import walk

AT_ONCE = 16
"""Files that are checked at once, and chunks of each."""

GONE = (NotFound, NotAFolder, IsAFolder)
"""Refusals which say that a file was removed meanwhile. Any other one, such as `Unavailable`, ends the check."""


class Examined(msgspec.Struct, frozen=True):
    """A chunk, and the answer of each of its servers: a checksum, or the reason why there is none."""

    chunk: Chunk
    held: dict[str, int | Failure]

    def problems(self, copies: int) -> Iterator[str]:
        """Yield the problems of a chunk as texts; none if it is on `copies` servers as it must be."""
        right = [server for server, crc in self.held.items() if crc == self.chunk.crc]
        if len(right) < copies:
            yield f"{len(right)} of {copies} copies are right"
        for server, crc in self.held.items():
            if isinstance(crc, Failure):
                yield f"{server}: {type(crc).__name__}: {crc}"
            elif crc != self.chunk.crc:
                yield f"{server} has {crc:08x}, and should have {self.chunk.crc:08x}"


class Checked(msgspec.Struct):
    """The number of checked files, and the problems found: path, chunk and text of each."""

    files: int = 0
    chunks: int = 0
    copies: int = 0
    problems: list[tuple[str, int, str]] = msgspec.field(default_factory=list)

    def add(self, other: Checked) -> None:
        """Add the findings of another check."""
        self.files += other.files
        self.chunks += other.chunks
        self.copies += other.copies
        self.problems += other.problems


async def examine(files: FilesClient, content: Content, *, verify: bool = False) -> list[Examined]:
    """All chunks of a file. With `verify` every copy is read whole."""
    look, at_once = (files.read_copies, 1) if verify else (files.held, AT_ONCE)
    found: list[Examined] = []
    for start in range(0, len(content.chunks), at_once):
        chunks = content.chunks[start : start + at_once]
        held = await asyncio.gather(*map(look, chunks))
        found += map(Examined, chunks, held)
    return found


async def check(files: FilesClient, path: str, *, verify: bool = False) -> AsyncIterator[Checked]:
    """Check all files below a path, and yield the findings for each few of them.

    With `verify` every copy is read, and each block of it verified.
    """
    space = await files.space()
    batch: list[str] = []
    async for where, stat in walk(files, path):
        if stat.kind == "file":
            batch.append(where)
        if len(batch) == AT_ONCE:
            yield await _check_files(files, batch, space, verify)
            batch = []
    yield await _check_files(files, batch, space, verify)


async def _check_files(files: FilesClient, paths: list[str], space: Space, verify: bool) -> Checked:
    checked = Checked()
    for found in await asyncio.gather(*(_check_file(files, path, space, verify) for path in paths)):
        checked.add(found)
    return checked


async def _check_file(files: FilesClient, path: str, space: Space, verify: bool) -> Checked:
    checked = Checked(files=1)
    try:
        content = await files.content(path)
    except GONE:
        return Checked()  # it was removed meanwhile
    lost = {server.server for server in space.servers if not server.is_up}
    for examined in await examine(files, content, verify=verify):
        chunk = examined.chunk
        checked.chunks += 1
        checked.copies += len(examined.held)
        texts = [*examined.problems(space.copies), *(f"{server} is lost" for server in chunk.servers if server in lost)]
        if texts and await _is_still(files, path, content):
            checked.problems += [(path, chunk.chunk, each) for each in texts]
    return checked


async def _is_still(files: FilesClient, path: str, content: Content) -> bool:
    """Whether the file is where it was: one that was replaced, or copied elsewhere, is no problem."""
    try:
        return await files.content(path) == content
    except GONE:
        return False
