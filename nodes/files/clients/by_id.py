"""The requests of a mount, which name files by their ids. They use the session, puts and reads of a client."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from ..operations import Content, Found, GetFile, Guard, PinFile, SealedChunk, Stat, StoreFile, Written
from .client import FilesClient
from .reader import Reader
from .source import Source
from .upload import Progress


class _Target(msgspec.Struct, frozen=True):
    """The `PutTarget` of a `StoreFile`. Its guard is made at the commit, since locks may be lost during the upload."""

    change: StoreFile
    guard: Callable[[], Guard]

    def create(self) -> StoreFile:
        return msgspec.structs.replace(self.change, guard=self.guard())

    def commit(self, inode: int, checksum: int, chunks: tuple[SealedChunk, ...]) -> StoreFile:
        written = Written(inode, sum(chunk.size for chunk in chunks), checksum, chunks)
        return msgspec.structs.replace(self.change, guard=self.guard(), written=written)


class IdClient:
    """Stores and reads content by id. `metadata` takes all other requests by id."""

    def __init__(self, files: FilesClient) -> None:
        self.metadata = files._metadata
        self._files = files

    async def store(
        self, source: Source, size: int, change: StoreFile, guard: Callable[[], Guard], progress: Progress
    ) -> Stat:
        """Put `source`, and make `change` with that content."""
        return await self._files._store(source, _Target(change, guard), size, progress)

    async def open(self, era: int, lasting_id: int, version: int | None, *, pin: bool) -> tuple[Found, Reader]:
        """Open a version of a file, or with None the present one. Raises `FileGone`."""
        if pin:
            found = await self.metadata.change(PinFile(Guard(era), lasting_id, version), Found)
        else:
            found = await self.metadata.query(GetFile(era, lasting_id, version), Found)
        stat = found.stat
        assert stat is not None, "a missing file is refused"
        files = self._files
        again = PinFile(Guard(found.era), lasting_id, stat.inode)
        content = Content(stat, found.chunks)
        reader = Reader(files._caller, self.metadata, files._read_state, stat.name, content, is_pinned=pin, by_id=again)
        return found, reader
