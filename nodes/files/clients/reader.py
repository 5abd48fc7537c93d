"""`Reader`, an open file of a `FilesClient`: one version, whose chunks may move or be joined while it is read."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple, Self

from zactor.errors import Refused
from zactor.replication.clients.client import Caller

from ..chunks import block_checksums, content_crc, seal_crc
from ..messages import (
    BLOCK_SIZE,
    CHUNK_SIZE_MAX,
    READ_SIZE,
    FileGone,
    FileRange,
    IsAFolder,
    NotAFolder,
    NotFound,
    Replaced,
)
from ..operations import Chunk, Content, Done, Found, GetFile, GetPinned, Pin, PinFile, Unpin
from .download import Download, ReadState, Take
from .layout import FileLayout
from .metadata import MetadataClient


class CheckedSpan(NamedTuple):
    """The next `size` bytes of a file, and the checksum that a chunk of these bytes would have."""

    size: int
    crc: int


class _Merged(Exception):
    """Ends a download whose chunks were merged. The version has the same bytes in other chunks now."""


class Reader:
    """Reads one version of a file, even if the file is replaced or removed. Call `close`, or use `async with`.

    The attribute `stat` describes the version. A *pin* at the metadata server keeps the version's chunks. A client that
    is silent for its lease loses the pin. Reading then goes on if the name still has this version, or raises
    `Replaced`.
    """

    # A mount passes `by_id`, the change that pins this very version. Then `path` is only for errors.

    def __init__(
        self,
        door: Caller,
        names: MetadataClient,
        copies: ReadState,
        path: str,
        content: Content,
        *,
        is_pinned: bool = True,
        by_id: PinFile | None = None,
    ) -> None:
        self.stat = content.stat
        self.chunks = content.chunks
        self.ranges = content.ranges
        self.layout = FileLayout(content)  # which follows joins
        self._caller = door
        self._metadata = names
        self._read_state = copies
        self._path = path
        self._is_pinned = is_pinned
        self._by_id = by_id
        self._session = names.session

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_error: object) -> None:
        if kind is None or issubclass(kind, Exception):
            await self.close()
        elif self._is_pinned:  # the block was cancelled, and cannot await anything
            self._is_pinned = False
            self._metadata.later(Unpin(self.stat.inode))

    async def read(self, offset: int, size: int) -> bytes:
        """Return up to `size` verified bytes from `offset` on; b"" behind the end."""
        parts: list[bytes] = []

        async def take(piece: bytes) -> None:
            parts.append(piece)

        await self.stream(offset, min(offset + size, self.stat.size), take)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    async def stream(self, start: int, end: int, take: Take) -> None:
        """Call `take` with the verified bytes from offset `start` to offset `end`, piece by piece and in order."""

        async def take_and_keep_pin(piece: bytes) -> None:
            nonlocal start
            await take(piece)
            start += len(piece)
            await self._keep_pin()

        await self._keep_pin()
        while start < end:
            download = Download(self._caller, self._read_state, self._locate, self._metadata.transfers)
            try:
                with self._read_state.window:
                    await download.run(self.layout.chunks, self.layout.between(start, end), take_and_keep_pin)
            except _Merged:
                continue
            return

    async def checksums(self) -> list[CheckedSpan]:
        """Return checksums of all bytes in order, by which a local file or an archive can be checked.

        Whole chunks, whole blocks and holes have known checksums. Only the other bytes are read.
        """
        if not self.ranges:
            return [CheckedSpan(chunk.size, chunk.crc) for chunk in self.chunks]
        chunks = {chunk.chunk: chunk for chunk in self.chunks}
        spans: list[CheckedSpan] = []
        done = 0
        for each in self.ranges:
            start, known = await self._known_checksums(each, chunks.get(each.chunk))
            if known:
                spans += await self._checked(done, start) + known
                done = start + sum(span.size for span in known)
        return spans + await self._checked(done, self.stat.size)

    async def _known_checksums(self, of: FileRange, chunk: Chunk | None) -> tuple[int, list[CheckedSpan]]:
        """Return a position in a range, and the checksums from there on that need no read. A small range has none."""
        skipped = -of.offset % BLOCK_SIZE
        block_count = (of.size - skipped) // BLOCK_SIZE
        if block_count < 1:
            return of.start, []
        if chunk is None:
            sizes = [min(CHUNK_SIZE_MAX, of.size - done) for done in range(0, of.size, CHUNK_SIZE_MAX)]
            return of.start, [CheckedSpan(size, _crc_of_zeros(size)) for size in sizes]
        if of.size == chunk.size:
            return of.start, [CheckedSpan(chunk.size, chunk.crc)]
        if self._read_state.checksums(of.chunk) is None:
            await self.read(of.start, 1)  # one block of a chunk brings the verified checksums of all
        first = (of.offset + skipped) // BLOCK_SIZE
        blocks = (self._read_state.checksums(of.chunk) or ())[first : first + block_count]  # none after a join
        return of.start + skipped, [CheckedSpan(block_count * BLOCK_SIZE, seal_crc(blocks))] if blocks else []

    async def _checked(self, start: int, end: int) -> list[CheckedSpan]:
        """Return the checksums of some bytes of the file, by reading them."""
        sizes = {at: min(READ_SIZE, end - at) for at in range(start, end, READ_SIZE)}
        return [CheckedSpan(size, content_crc(await self.read(at, size))) for at, size in sizes.items()]

    async def close(self) -> None:
        """Release the version, so that its chunks can be freed."""
        if self._is_pinned and self._session == self._metadata.session:
            self._is_pinned = False
            await self._metadata.change(Unpin(self.stat.inode), Done)

    async def _keep_pin(self) -> None:
        """Renew the session if that is due. If the session was lost, pin the version again, or raise `Replaced`."""
        if not self._is_pinned:
            return
        await self._metadata.keep_alive()
        if self._session != self._metadata.session and self._by_id is not None:
            await self._metadata.change(self._by_id, Found)
            self._session = self._metadata.session
        elif self._session != self._metadata.session:
            try:
                content = await self._metadata.change(Pin(self._path, reads_ranges=True), Content)
            except (NotFound, IsAFolder, NotAFolder):
                raise self._replaced() from None
            if content.stat.inode != self.stat.inode:
                await self._metadata.change(Unpin(content.stat.inode), Done)
                raise self._replaced()
            self._session = self._metadata.session

    async def _locate(self, chunk: Chunk) -> Chunk:
        """Ask the metadata server where a chunk is now, and return the chunk with those servers.

        If the version is gone, a pinned reader gets `chunk` back, and any other raises `Replaced`.
        """
        content = await (self._content_by_path() if self._by_id is None else self._content_by_id(self._by_id))
        if content is not None:
            for each in content.chunks:
                if each.chunk == chunk.chunk:
                    return each
            self.layout = FileLayout(content)
            raise _Merged
        if self._is_pinned:
            return chunk
        raise self._replaced()

    async def _content_by_path(self) -> Content | None:
        with suppress(NotFound, IsAFolder, NotAFolder):
            content = await self._metadata.content(self._path)
            if content.stat.inode == self.stat.inode:
                return content
        return await self._without_name()

    async def _content_by_id(self, pin: PinFile) -> Content:
        try:
            found = await self._metadata.query(GetFile(pin.guard.era, pin.id, pin.version, reads_ranges=True), Found)
        except FileGone:
            raise self._replaced() from None
        return Content(self.stat, found.chunks, found.ranges)

    async def _without_name(self) -> Content | None:
        """Return the chunks of the pinned version, which has lost its name. None if the metadata server cannot tell."""
        if self._is_pinned:
            with suppress(Refused):  # the pin may be lost
                return await self._metadata.query(GetPinned(self.stat.inode, reads_ranges=True), Content)
        return None

    def _replaced(self) -> Replaced:
        return Replaced(f"{self._path} was replaced or removed while it was being read; read it again")


def _crc_of_zeros(size: int) -> int:
    whole_blocks = block_checksums(bytes(BLOCK_SIZE)) * (size // BLOCK_SIZE)
    return seal_crc(whole_blocks + block_checksums(bytes(size % BLOCK_SIZE)))
