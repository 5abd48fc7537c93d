"""Reads of a stored version through a mount: only the blocks that are asked for, and more for a sequential reader."""

from __future__ import annotations

import asyncio
import errno
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from ..chunks import block_count
from ..clients.client import Reader
from ..clients.layout import FileLayout
from ..messages import BLOCK_SIZE, HOLE, READ_SIZE, NotFound, Replaced
from ..operations import Found
from .nodes import Node
from .remote import Remote

AHEAD_SIZE_MAX = 4 << 20
"""The most bytes that are fetched ahead for one descriptor."""


class StoredVersion:
    """One version of a file, which stays readable until `close`, also if the file is replaced or removed."""

    def __init__(self, remote: Remote, node: Node, found: Found, reader: Reader, content: bytes | None) -> None:
        self.found = found
        self.stat = reader.stat
        self._remote = remote
        self._node = node
        self._reader = reader
        self._content = content

    @classmethod
    async def open(cls, remote: Remote, node: Node, lasting_id: int, version: int | None = None) -> StoredVersion:
        """Open a version of a file, or with None the present one. Raises `FileNotFoundError` if that is gone.

        A file of one block is read at once, since a pin costs two changes of the log.
        """
        async with remote.calling(node):
            if node.size <= BLOCK_SIZE:
                found, reader = await remote.by_id.open(node.era, lasting_id, version, pin=False)
                if reader.stat.size <= BLOCK_SIZE:
                    with suppress(Replaced):
                        return cls(remote, node, found, reader, await reader.read(0, BLOCK_SIZE))
            return cls(remote, node, *await remote.by_id.open(node.era, lasting_id, version, pin=True), None)

    async def read(self, start: int, end: int) -> bytes:
        """Return the bytes from `start` to `end`."""
        if self._content is not None:
            return self._content[start:end]
        async with self._remote.calling(self._node):
            try:
                return await self._reader.read(start, end - start)
            except NotFound as error:  # the pin was lost with the session, and the name is gone
                raise OSError(errno.ESTALE, str(error), str(self._node)) from error

    @property
    def layout(self) -> FileLayout:
        """The chunks and ranges of the version."""
        return self._reader.layout

    def without_holes(self, start: int, end: int) -> Iterator[tuple[int, int]]:
        """Yield the start and the end of each range between two positions that is no hole."""
        return ((each.start, each.end) for each in self.layout.between(start, end) if each.chunk != HOLE)

    async def close(self) -> None:
        """Release the version. If the servers are away, the end of the session does that."""
        if self._content is None:
            with suppress(OSError):
                async with self._remote.calling(self._node):
                    await self._reader.close()


class _Piece(NamedTuple):
    start: int
    end: int
    content: asyncio.Task[bytes]


class ReadAhead:
    """Reads a version for one descriptor. It fetches about as far ahead as the descriptor has read in sequence."""

    def __init__(self, version: StoredVersion) -> None:
        self.version = version
        self._pieces: deque[_Piece] = deque()  # without a gap, up to `_fetched_end`
        self._fetched_end = 0
        self._sequence_size = 0

    async def read(self, start: int, end: int) -> bytes:
        """Return the bytes from `start` to `end`, which must be within the version."""
        if not self._continues_at(start):
            self._pieces.clear()
            self._fetched_end = start // BLOCK_SIZE * BLOCK_SIZE
            self._sequence_size = 0
        while self._pieces and self._pieces[0].end <= start:
            self._pieces.popleft()
        self._fetch(end, min(self._sequence_size, AHEAD_SIZE_MAX))
        self._sequence_size += end - start
        needed = [piece for piece in self._pieces if piece.start < end]
        return b"".join([(await piece.content)[max(0, start - piece.start) : end - piece.start] for piece in needed])

    def cancel(self) -> None:
        """Stop fetching. No read may be in progress."""
        for piece in self._pieces:
            piece.content.cancel()

    def _continues_at(self, start: int) -> bool:
        """Return whether the pieces serve a read from `start`. A failed piece does not: it is fetched again."""
        if not self._pieces or not self._pieces[0].start <= start <= self._fetched_end:
            return False
        return not any(piece.content.done() and piece.content.exception() for piece in self._pieces)

    def _fetch(self, end: int, ahead_size: int) -> None:
        size = self.version.stat.size
        while self._fetched_end < min(end + ahead_size, size):
            start = self._fetched_end
            piece_size = min(READ_SIZE, block_count(max(end - start, ahead_size)) * BLOCK_SIZE)
            self._fetched_end = min(start + piece_size, size)
            content = asyncio.create_task(self.version.read(start, self._fetched_end))
            content.add_done_callback(_mark_as_seen)
            self._pieces.append(_Piece(start, self._fetched_end, content))


def _mark_as_seen(task: asyncio.Task[bytes]) -> None:
    """Keep asyncio from printing the failure of a piece that nobody has read."""
    if not task.cancelled():
        task.exception()
