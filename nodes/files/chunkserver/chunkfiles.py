"""Large chunks, each in a file of its own: partial chunks that are being written, and sealed chunks.

After a crash the server must know which files are complete, without reading them. So the state is in the name. A chunk
grows in `ID.VERSION.tmp`. Sealing appends the footer (`chunks.py`), syncs, renames the file to `ID.SIZE.CRC.chunk`, and
syncs the folder. A file with such a name was therefore complete and durable.

When a broken chain continues under a higher version, the partial file is renamed. So the server refuses the old version
even after a restart (GFS 4.5).
"""

from __future__ import annotations

from collections.abc import Awaitable

import msgspec

from zactor.actor import Actor
from zactor.errors import Corrupt, Failure
from zactor.storage.disk import Disk

from ..chunks import (
    PartialName,
    SealedName,
    bad_block,
    block_checksums,
    block_count,
    file_size,
    footer_size,
    pack_checksums,
    read_footer,
    seal_crc,
    unpack_checksums,
    write_footer,
)
from ..messages import BLOCK_SIZE, CHUNK_SIZE_MAX, FRAME_SIZE, READ_SIZE, BadFrame, MissingChunk, Piece, StaleVersion
from .inventory import ChunkLocation, Holdings

SYNC_EVERY = 16 << 20
"""The bytes of a growing chunk after which a sync begins, so that the last sync, which a client awaits, is short."""

FOOTERS_SIZE_MAX = 4 << 20
"""The most bytes of checksums in the cache of footers: enough for 1,024 chunks of the largest size."""

READINGS = 4
"""How often a reading that fails its check is tried before the server takes the data for damaged."""

SIZES_AT_ONCE = 256
"""How many requests for the size of a file are in flight together at the server's start."""


class PartialChunk(msgspec.Struct, eq=False):
    """A chunk that is being written under a version of its chain, and is not sealed yet."""

    chunk: int
    version: int
    size: int = 0
    checksums: list[int] | None = None  # of the blocks; None after a restart, until the chunk is reopened
    unsynced: int = 0  # the bytes since the last sync began
    sealing: bool = False
    given_up: Failure | None = None  # why the chunk was deleted: the answer to its frames that were being written

    @property
    def file(self) -> str:
        """The name of the chunk's file, which includes the version."""
        return str(PartialName(self.chunk, self.version))


async def read_surely(disk: Disk, file: str, offset: int = 0, size: int = -1) -> bytes:
    """Read bytes that no checksum covers, until two readings in a row agree. Raises `Corrupt` if they never do."""
    content = await disk.read(file, offset, size)
    for _ in range(READINGS):
        again = await disk.read(file, offset, size)
        if again == content:
            return content
        content = again
    # No reading may be trusted, since the caller may write the result back over the real bytes.
    raise Corrupt(
        f"cannot read the file {file} reliably: the disk returns different bytes each time. Restart this file server"
    )


class ChunkFiles:
    """Writes, seals and reads the chunks that have files of their own. Sealed chunks are entered in `holdings`."""

    def __init__(self, actor: Actor, holdings: Holdings) -> None:
        self._actor = actor
        self._disk = actor.disk
        self._holdings = holdings
        self.partials: dict[int, PartialChunk] = {}
        self.partial_size = 0  # bytes of all partials
        self._footers: dict[int, bytes] = {}  # a cache of packed checksums by chunk, the oldest first
        self._footers_size = 0
        self._copies = 0  # numbers the temporary files of copies

    async def open(self, files: tuple[str, ...]) -> list[SealedName]:
        """Index the sealed and partial chunks among these files. Return the sealed files that must be quarantined.

        Those are files whose size does not match their name, and second files of a chunk. A second file is a damaged
        copy that was quarantined and healed, and whose move a crash has undone.
        """
        wrong: list[SealedName] = []
        for start in range(0, len(files), SIZES_AT_ONCE):
            batch = files[start : start + SIZES_AT_ONCE]
            sizes = [self._disk.size(file) for file in batch]
            for file, asked in zip(batch, sizes, strict=True):
                size = await asked or 0
                sealed = SealedName.parse(file)
                partial = PartialName.parse(file)
                is_there = sealed is not None and self._holdings.get(sealed.chunk) is not None
                if sealed is not None and size == file_size(sealed.size) and not is_there:
                    self._holdings.add(sealed.chunk, ChunkLocation(sealed.size, sealed.crc))
                elif sealed is not None:
                    wrong.append(sealed)
                elif partial is not None:
                    self._found(PartialChunk(partial.chunk, partial.version, size))
        for chunk in [chunk for chunk in self.partials if self._holdings.get(chunk) is not None]:
            self._drop_partial(self.partials[chunk])
        return wrong

    def _found(self, partial: PartialChunk) -> None:
        """Index a partly written chunk found at the start. Of two files of a chunk, delete the older version."""
        other = self.partials.get(partial.chunk)
        if other is not None and other.version > partial.version:
            # The chunk was begun again, and a crash has undone the removal of the older file.
            self._disk.remove(partial.file)
            return
        if other is not None:
            self._drop_partial(other)
        self._keep_partial(partial)

    # --- writing
    def expect(self, chunk: int, version: int, offset: int, content: bytes, checksums: tuple[int, ...]) -> PartialChunk:
        """Check that a frame is the next frame of its chunk, and return the chunk's record. Nothing is written yet.

        A frame at offset 0 under a new version creates the record, and deletes the file of an earlier attempt. A
        refused frame changes nothing. Raises `StaleVersion`, `MissingChunk`, `BadFrame`, `Corrupt`.
        """
        size = len(content)
        partial = self.partials.get(chunk)
        if partial is not None and version < partial.version:
            raise self._stale(partial, version)
        if self._holdings.get(chunk) is not None:
            raise MissingChunk(f"{self._name(chunk)} is sealed (its upload has finished), so it cannot be written")
        is_new = offset == 0 and (partial is None or version > partial.version)
        if not is_new and (partial is None or partial.version != version or partial.checksums is None):
            raise MissingChunk(
                f"cannot write data: {self._name(chunk)} is not open for writing at version {version}; reopen it"
            )
        there = 0 if is_new or partial is None else partial.size
        if offset != there or offset % BLOCK_SIZE or not 0 < size <= FRAME_SIZE or offset + size > CHUNK_SIZE_MAX:
            raise BadFrame(
                f"cannot write to {self._name(chunk)}: a write of {size} bytes at offset {offset} breaks one of these "
                f"rules. (1) The offset must equal the chunk's current size, {there} bytes. (2) The offset must be a "
                f"multiple of the block size. (3) A write must have 1 to {FRAME_SIZE} bytes. (4) The chunk must not "
                f"grow beyond {CHUNK_SIZE_MAX} bytes"
            )
        wrong = bad_block(content, checksums)
        if wrong is not None:
            raise Corrupt(f"{self._name(chunk)}: block {offset // BLOCK_SIZE + wrong} was damaged in transit")
        if partial is not None and not is_new:
            return partial
        if partial is not None:
            self._drop_partial(partial)
        return self._keep_partial(PartialChunk(chunk, version, size=0, checksums=[]))

    def append(self, partial: PartialChunk, content: bytes, checksums: tuple[int, ...]) -> Awaitable[None]:
        """Begin to write the next piece of a chunk, which `expect` has accepted.

        The piece counts at once, so the next need not wait.
        """
        assert partial.checksums is not None
        # Write at the offset, and do not append: if this frame finds the disk full, the next must not take its place.
        written = self._disk.write(partial.file, partial.size, content)
        partial.checksums += checksums
        partial.size += len(content)
        self.partial_size += len(content)
        partial.unsynced += len(content)
        if partial.unsynced >= SYNC_EVERY:
            partial.unsynced = 0
            self._disk.commit(0)
        return written

    def sealable(self, chunk: int, version: int, size: int, crc: int) -> PartialChunk:
        """Return the partial chunk if it has exactly this version, size and checksum. Raises the same as `expect`."""
        partial = self.partials.get(chunk)
        if partial is None:
            raise MissingChunk(f"{self._name(chunk)} is not open for writing")
        if version < partial.version:
            raise self._stale(partial, version)
        if version > partial.version or partial.checksums is None:
            raise MissingChunk(
                f"cannot finish the upload: {self._name(chunk)} is not open for writing at version {version}; reopen it"
            )
        if size != partial.size:
            raise BadFrame(
                f"cannot finish the upload of {self._name(chunk)}: it has {partial.size} bytes, but the writer "
                f"expects {size}"
            )
        if seal_crc(partial.checksums) != crc:
            raise Corrupt(
                f"cannot finish writing {self._name(chunk)}: its checksum is {seal_crc(partial.checksums):08x}, but "
                f"the writer expects {crc:08x}"
            )
        return partial

    async def seal(self, partial: PartialChunk) -> None:
        """Make a partial chunk durable, and enter it as sealed. Raises `MissingChunk` if it is dropped meanwhile."""
        assert partial.checksums is not None
        checksums = tuple(partial.checksums)
        chunk = partial.chunk
        size = partial.size
        partial.sealing = True  # `settled` waits for this flag
        try:
            await self._disk.write(partial.file, size, write_footer(chunk, size, checksums))
            await self._disk.synced()
            if self.partials.get(chunk) is not partial:
                raise MissingChunk(
                    f"cannot finish the upload: {self._name(chunk)} was deleted while its data was being synced to disk"
                )
            # Sync before the rename, so that a crash leaves a complete chunk under this name, or no such file.
            location = ChunkLocation(size, seal_crc(checksums))
            renamed = self._disk.rename(partial.file, str(SealedName(chunk, size, location.crc)))
            # Enter the chunk before the next `await`: this handler may be cancelled, and the rename happens anyway.
            self._forget_partial(partial)
            self._holdings.add(chunk, location)
            self._keep_footer(chunk, pack_checksums(checksums))
            await renamed
            await self._disk.sync_folder()
        finally:
            partial.sealing = False

    async def settled(self, chunk: int) -> None:
        """Wait until no other handler is sealing this chunk."""
        while (partial := self.partials.get(chunk)) is not None and partial.sealing:
            await self._disk.synced()

    async def reopen(self, chunk: int, version: int, size: int) -> PartialChunk:
        """Cut a partial chunk to `size` bytes, and let the chunk continue under `version`.

        Servers of a broken chain may have different numbers of frames, but all have the acknowledged bytes (Chain
        Replication 3, "Update Propagation Invariant"). Raises `StaleVersion`, and `MissingChunk` if bytes are missing.
        """
        partial = self.partials.get(chunk)
        if partial is None:
            raise MissingChunk(f"{self._name(chunk)} does not exist")
        if version < partial.version:
            raise self._stale(partial, version)
        if partial.size < size:
            raise MissingChunk(
                f"cannot resume the upload: {self._name(chunk)} has only {partial.size} bytes; expected at least {size}"
            )
        old = partial.file
        partial.version = version  # changes `partial.file`; older versions are refused from here on
        if old != partial.file:
            self._disk.rename(old, partial.file)
        known = partial.checksums
        partial.checksums = None  # so that no frame is accepted until the cut is done
        self.partial_size -= partial.size - size
        partial.size = size
        await self._disk.truncate(partial.file, size)
        checksums = await self._checksums_of(partial.file, size, known)
        # Make the rename durable, so that older versions are refused after a power failure, too.
        await self._disk.sync_folder()
        if self.partials.get(chunk) is not partial or partial.version != version:
            raise StaleVersion(
                f"cannot resume the upload: {self._name(chunk)} was deleted, or reopened by another request, in the "
                "meantime"
            )
        partial.checksums = checksums
        return partial

    async def _checksums_of(self, file: str, size: int, known: list[int] | None) -> list[int]:
        """Return the checksums of the blocks in a file's first `size` bytes.

        Blocks whose checksums are not `known` are read from the disk, and written back.
        """
        checksums = [] if known is None else known[: size // BLOCK_SIZE]
        offset = len(checksums) * BLOCK_SIZE
        while offset < size:
            content = await read_surely(self._disk, file, offset, min(READ_SIZE, size - offset))
            if not content:
                raise MissingChunk(
                    f"cannot resume the upload: the partly uploaded file {file} ends at {offset} bytes; it should "
                    f"have {size}"
                )
            # After a failed sync and a restart, these bytes may be only in the page cache, and be marked as clean
            # ("fsyncgate"). Writing the bytes again makes them part of the next sync.
            await self._disk.write(file, offset, content)
            checksums += block_checksums(content)
            offset += len(content)
        return checksums

    # --- copies from other servers
    def copy_file(self, name: SealedName) -> str:
        """Return a new name for the temporary file into which a copy of this chunk is fetched."""
        self._copies += 1
        return f"{name.chunk:016x}.{self._copies}.copy"

    def drop_partial_of(self, chunk: int) -> None:
        """Delete the partial file of a chunk, if there is one, since a whole copy takes its place."""
        partial = self.partials.get(chunk)
        if partial is not None:
            self._drop_partial(partial)

    async def adopt(self, file: str, name: SealedName) -> None:
        """Rename a durable file that has a complete chunk and its footer, and enter the chunk as sealed."""
        self.drop_partial_of(name.chunk)
        renamed = self._disk.rename(file, str(name))
        self._holdings.add(name.chunk, ChunkLocation(name.size, name.crc))
        await renamed
        await self._disk.sync_folder()

    # --- reading
    async def piece(self, name: SealedName, offset: int, size: int) -> Piece:
        """Return a range of a sealed chunk, verified against the footer. Raises `Corrupt`."""
        footer = await self.footer(name)
        size = min(size, name.size - offset)
        content = await self._disk.read(str(name), offset, size)
        first = offset // BLOCK_SIZE
        checksums = unpack_checksums(footer, first, block_count(size))
        wrong = bad_block(content, checksums)
        if wrong is not None:
            self._forget_footer(name.chunk)
            raise Corrupt(f"block {first + wrong} is damaged: its checksum is wrong")
        return Piece(content, checksums)

    async def footer(self, name: SealedName) -> bytes:
        """Return the packed checksums of a sealed chunk's blocks, from the cache or the file. Raises `Corrupt`."""
        kept = self._footers.get(name.chunk)
        if kept is None:
            # One byte more, so that `read_footer` notices a file that is too long.
            kept = read_footer(await self._disk.read(str(name), name.size, footer_size(name.size) + 1), name)
            self._keep_footer(name.chunk, kept)
        return kept

    async def holds(self, file: str, name: SealedName) -> bool:
        """Return whether `file`, such as a quarantined file, has the complete and undamaged chunk `name`."""
        try:
            footer = read_footer(await self._disk.read(file, name.size, footer_size(name.size) + 1), name)
        except Corrupt:
            return False
        for offset in range(0, name.size, READ_SIZE):
            size = min(READ_SIZE, name.size - offset)
            checksums = unpack_checksums(footer, offset // BLOCK_SIZE, block_count(size))
            if bad_block(await self._disk.read(file, offset, size), checksums) is not None:
                return False
        return True

    def _keep_footer(self, chunk: int, packed: bytes) -> None:
        self._forget_footer(chunk)
        self._footers[chunk] = packed
        self._footers_size += len(packed)
        while self._footers_size > FOOTERS_SIZE_MAX:
            self._forget_footer(next(iter(self._footers)))

    def _forget_footer(self, chunk: int) -> None:
        self._footers_size -= len(self._footers.pop(chunk, b""))

    # --- removing chunks
    def take_out(self, chunk: int) -> str | None:
        """Forget a partial chunk, or a sealed chunk with a file of its own. Return the file's name, or None if neither.

        The caller must delete or quarantine the file.
        """
        partial = self.partials.get(chunk)
        location = self._holdings.get(chunk)
        if partial is not None:
            self._forget_partial(partial)
            return partial.file
        if location is None or location.segment:
            return None
        self._forget_footer(chunk)
        self._holdings.remove(chunk)
        return str(SealedName(chunk, location.size, location.crc))

    def _keep_partial(self, partial: PartialChunk) -> PartialChunk:
        self.partials[partial.chunk] = partial
        self.partial_size += partial.size
        return partial

    def _forget_partial(self, partial: PartialChunk) -> None:
        del self.partials[partial.chunk]
        self.partial_size -= partial.size

    def _drop_partial(self, partial: PartialChunk) -> None:
        self._forget_partial(partial)
        self._disk.remove(partial.file)

    def _stale(self, partial: PartialChunk, version: int) -> StaleVersion:
        """Return the refusal of a request from an earlier chain of the chunk (GFS 4.5)."""
        return StaleVersion(f"{self._name(partial.chunk)} is at version {partial.version}; {version} is over")

    def _name(self, chunk: int) -> str:
        return f"chunk {chunk:016x} on {self._actor.ref.name}"
