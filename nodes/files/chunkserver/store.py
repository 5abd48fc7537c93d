"""All chunks on a file server's disk: large chunks in files of their own, small chunks in segments, and the quarantine.

A chunk that fails its checksum may be the last copy, and the error may lie in the reading rather than on the disk. So
the store is slow to give a chunk up (GFS 5.2):

1. A chunk counts as damaged only after `READINGS` bad readings in a row.
2. A damaged chunk is not deleted. Its file moves into the folder `aside`. A record in a segment stays where it is, and
   the segment is not merged until the chunk is healed or dropped.
3. If no other server has the chunk, the damaged copy is read once more (`bring_back`).

`chunkfiles.py` has the large chunks, `segmentstore.py` the small chunks, and `inventory.py` the index of both.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from zactor.actor import Actor
from zactor.errors import Corrupt

from ..chunks import SealedName, pack_checksums
from ..messages import READ_SIZE, BadFrame, MissingChunk, Piece
from .chunkfiles import READINGS, ChunkFiles
from .inventory import ChunkLocation, Holdings
from .segmentstore import SegmentStore

ASIDE = "aside"
"""The folder for quarantined chunks. Only a person deletes files there."""


class ChunkStore:
    """Reads, drops and quarantines the chunks on a disk, whether they have files of their own or lie in segments."""

    def __init__(self, actor: Actor, segment_size: int) -> None:
        self._actor = actor
        self._disk = actor.disk
        self.holdings = Holdings()
        self.files = ChunkFiles(actor, self.holdings)
        self.segments = SegmentStore(actor, self.holdings, segment_size)
        self.damaged: dict[int, None] = {}  # the chunks that failed their checksums, until healed or dropped
        self._records: dict[int, ChunkLocation] = {}  # where the damaged small chunks are
        self._quarantined = 0  # the highest number of a file in `aside`

    async def open(self) -> None:
        """Index the chunks on the disk at the server's start.

        Unfinished copies are deleted, and files of the wrong size are quarantined.
        """
        names = await self._disk.list()
        aside = await self._disk.list(ASIDE)
        prefixes = [name.partition(".")[0] for name in aside]  # a person may have left other files there
        self._quarantined = max((int(prefix) for prefix in prefixes if prefix.isdecimal()), default=0)
        for name in names:
            if name.endswith(".copy"):
                await self._disk.remove(name)
        await self.segments.open(names)
        quarantined = [SealedName.parse(name.partition(".")[2]) for name in aside]
        for wrong in await self.files.open(names):
            self._actor.log.error("chunk_corrupt", chunk=f"{wrong.chunk:016x}", because="size")
            await self._quarantine_file(str(wrong))
            quarantined.append(wrong)
        for file in quarantined:
            if file is not None and self.holdings.get(file.chunk) is None:
                self.damaged[file.chunk] = None
        # A crash may have come between a rename and its sync: sync now, so that every chunk that was found is durable.
        await self.durable()

    # --- reading
    async def read(self, chunk: int, offset: int, size: int) -> Piece:
        """Return a verified range of a sealed chunk. Raises `MissingChunk`.

        A chunk that fails its checksum in `READINGS` readings is quarantined, and `Corrupt` is raised.
        """
        for attempt in range(READINGS):
            location = self.location(chunk)
            try:
                return await self._piece(chunk, location, offset, size)
            except Corrupt as error:
                await self._distrust(chunk, location, error, is_last=attempt == READINGS - 1)
        raise MissingChunk(f"{self.name(chunk)} changed while it was being read")

    async def checksums(self, chunk: int) -> bytes:
        """Return the packed checksums of a sealed chunk's blocks. Verifies, quarantines and raises as `read` does."""
        for attempt in range(READINGS):
            location = self.location(chunk)
            try:
                if location.segment:
                    return pack_checksums((await self._piece(chunk, location, 0, READ_SIZE)).checksums)
                return await self.files.footer(SealedName(chunk, location.size, location.crc))
            except Corrupt as error:
                await self._distrust(chunk, location, error, is_last=attempt == READINGS - 1)
        raise MissingChunk(f"{self.name(chunk)} changed while it was being read")

    def location(self, chunk: int) -> ChunkLocation:
        """Return the location of a sealed chunk. Raises `MissingChunk`."""
        location = self.holdings.get(chunk)
        if location is None:
            reason = ": it is damaged" if chunk in self.damaged else ""
            raise MissingChunk(f"{self.name(chunk)} is not there{reason}")
        return location

    async def confirm(self, chunk: int, size: int, crc: int) -> None:
        """Answer a repeated request to store a chunk that is in the index: wait until the chunk is durable.

        Raises `BadFrame` if the chunk has another content, and `MissingChunk` if the first request's write fails.
        """
        location = self.location(chunk)
        if (location.size, location.crc) != (size, crc):
            raise BadFrame(f"{self.name(chunk)} already exists with different content")
        await self.durable()
        self.stored(chunk)  # the first request may have been a heal, and have been cancelled before its last sync

    def stored(self, chunk: int) -> None:
        """Note that a new copy of a chunk is durable, so that an earlier damage of the chunk is repaired.

        A chunk is in the index before its sync ends. Meanwhile a reader may have found the new copy damaged, or its
        write may have met a full disk. Then this raises `MissingChunk`, and the request must not be acknowledged.
        """
        self.location(chunk)
        self._forget_damage(chunk)
        self.files.drop_partial_of(chunk)  # a copy in a segment has not replaced that file, and no leader would drop it

    async def _piece(self, chunk: int, location: ChunkLocation, offset: int, size: int) -> Piece:
        if location.segment:
            # A small chunk is a single block, so any other offset is its end.
            return await self.segments.piece(chunk, location) if not offset else Piece(b"", ())
        return await self.files.piece(SealedName(chunk, location.size, location.crc), offset, size)

    async def _distrust(self, chunk: int, location: ChunkLocation, error: Corrupt, *, is_last: bool) -> None:
        """Log that a chunk was read with a wrong checksum.

        After the last attempt, quarantine the chunk and raise `Corrupt`, unless it has moved meanwhile.
        """
        if not is_last:
            self._actor.log.warning("misread", chunk=f"{chunk:016x}", error=str(error))
        elif self.holdings.get(chunk) == location:
            self._actor.log.error("block_corrupt", chunk=f"{chunk:016x}", error=str(error))
            if location.segment:
                self._records[chunk] = location
            await self._damage(chunk, location)
            raise Corrupt(f"{self.name(chunk)}: {error}") from error

    async def _damage(self, chunk: int, location: ChunkLocation) -> None:
        """Mark a chunk as damaged, take the chunk out of the index, and quarantine its file if it has one."""
        self.damaged[chunk] = None
        if location.segment:
            self.segments.lost(chunk)
            return
        file = self.files.take_out(chunk)
        assert file is not None
        await self._quarantine_file(file)

    async def bring_back(self, name: SealedName) -> bool:
        """Read a quarantined copy of a damaged chunk again. If the copy is good after all, store it, and return True.

        Raises `DiskFull`.
        """
        if name.chunk not in self.damaged:
            return False
        location = self._records.get(name.chunk)
        if location is not None and (location.size, location.crc) == (name.size, name.crc):
            with suppress(Corrupt):
                piece = await self.segments.piece(name.chunk, location)
                await self.segments.store((name.chunk, piece.content, name.crc))
                return True
        for file in await self._disk.list(ASIDE):
            if file.partition(".")[2] == str(name) and await self.files.holds(f"{ASIDE}/{file}", name):
                await self.files.adopt(f"{ASIDE}/{file}", name)
                return True
        return False

    def _forget_damage(self, chunk: int) -> None:
        """Forget that a chunk was damaged, since the chunk has a good copy here now, or is no longer needed."""
        self.damaged.pop(chunk, None)
        self._records.pop(chunk, None)
        self.segments.repaired(chunk)

    async def durable(self) -> None:
        """Wait until all writes so far, and the names of all files, are durable."""
        synced = self._disk.synced()
        named = self._disk.sync_folder()
        await synced
        await named

    # --- removing chunks
    async def drop(self, chunk: int) -> None:
        """Delete a chunk, whether sealed or partial. A damaged chunk is forgotten, but its file in `aside` stays."""
        location = self.holdings.get(chunk)
        is_damaged = chunk in self.damaged
        self._forget_damage(chunk)
        while (file := self.files.take_out(chunk)) is not None:
            await self._disk.remove(file)
        if is_damaged or (location is not None and location.segment):
            await self.segments.drop(chunk)

    def small_among(self, chunks: Iterable[int]) -> dict[int, None]:
        """Return those of the chunks that are in segments and nowhere else, so that a tombstone is all they need."""
        small: dict[int, None] = {}
        for chunk in chunks:
            location = self.holdings.get(chunk)
            is_elsewhere = chunk in self.damaged or chunk in self.files.partials
            if location is not None and location.segment and not is_elsewhere:
                small[chunk] = None
        return small

    async def quarantine(self, chunk: int) -> None:
        """Move a sealed or partial chunk into the folder `aside`, and take the chunk out of the index."""
        location = self.holdings.get(chunk)
        while (file := self.files.take_out(chunk)) is not None:
            await self._quarantine_file(file)
        if location is not None and location.segment:
            stored = await self.segments.record_of(location)
            self._quarantined += 1
            await self._disk.write(f"{ASIDE}/{self._quarantined:06d}.{chunk:016x}.record", 0, stored)
            await self._disk.synced()
            await self._disk.sync_folder(ASIDE)
            await self.segments.drop(chunk)

    async def _quarantine_file(self, file: str) -> None:
        # The number keeps this file from replacing an earlier file of the same chunk.
        self._quarantined += 1
        try:
            await self._disk.rename(file, f"{ASIDE}/{self._quarantined:06d}.{file}")
        except FileNotFoundError:
            self._actor.log.error("file_lost", file=file)  # another program has removed the file
        await self._disk.sync_folder(ASIDE)
        await self._disk.sync_folder()

    # --- background work
    async def tend(self) -> None:
        """Seal and merge segments. Then verify the chunks that a merge could not read, so that damage is reported."""
        try:
            await self.segments.tend()
        except Corrupt as error:
            self._actor.log.error("merge_failed", error=str(error))
        suspects = self.segments.suspects
        self.segments.suspects = {}
        for chunk in suspects:
            await self.verify(chunk)

    async def verify(self, chunk: int, offset: int = 0) -> bool:
        """Read up to `READ_SIZE` bytes of a chunk from `offset` on, and return whether they match their checksums.

        A damaged chunk is quarantined by this call. A missing chunk gives False, too.
        """
        try:
            await self.read(chunk, offset, READ_SIZE)
        except (Corrupt, MissingChunk):
            return False
        return True

    def name(self, chunk: int) -> str:
        """Return the words by which errors name a chunk: "chunk ID on SERVER"."""
        return f"chunk {chunk:016x} on {self._actor.ref.name}"
