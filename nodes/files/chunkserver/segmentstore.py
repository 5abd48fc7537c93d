"""Stores small chunks in segments (`segments.py`): appends records, seals full segments, and merges sparse segments.

New records go into the open segment, `NUMBER.open`. A full segment gets its index, is synced, and is renamed to
`NUMBER.segment`. After a crash the open segment is scanned whole and is then sealed, and a new segment begins. Nothing
is ever cut off, since good records may follow a torn record.

A dropped chunk's bytes stay in their segment until a *merge* rewrites consecutive segments as one, under their lowest
number. A crash must not lose a record in between. So the new file is written, synced and read back, then replaces the
first segment, and only then are the other segments removed. A record that exists twice does no harm. The less free
space a server has, the sooner it merges. Once a day it rewrites each segment that still has dropped chunks.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Iterator, Sequence
from typing import TypeAlias

import msgspec

from zactor.actor import Actor
from zactor.errors import Corrupt, DiskFull

from ..chunks import block_checksums
from ..messages import READ_SIZE, Piece
from .chunkfiles import READINGS, read_surely
from .inventory import ChunkLocation, Holdings
from .segments import (
    END_SIZE,
    OVERHEAD,
    RECORD_SIZE_MAX,
    RECORDS_MAX,
    Segment,
    SegmentName,
    SegmentRecord,
    SegmentUsage,
    chunk_record,
    closing_records,
    content_of,
    index_offset,
    read_index,
    scan_segment,
    tombstone_record,
)

FREE_TO_MERGE = 1 << 20
"""The bytes that must stay free on the disk beside the file that a merge writes."""

ERASE_EVERY_NS = 24 * 3_600 * 10**9
"""The interval at which all dropped chunks leave the disk, so that a quiet server keeps no deleted content for ever."""

GAP_MAX = 8 << 10
"""The most unneeded bytes between two records that are read at once. So many bytes cost less than another read."""

ROOM_PARTS = 16
"""Dropped chunks may take 1/16 of a server's free space before a merge frees their bytes."""

SIZE_PARTS = 128
"""Dropped chunks may always take 1/128 of a server's size, so that a full server does not merge after each drop."""


class UnsealedSegment(msgspec.Struct, eq=False):
    """A segment that has no index on the disk yet, with the items for that index."""

    number: int
    entries: list[SegmentRecord]
    is_named: bool = False  # the file's name is durable


_Appended: TypeAlias = tuple[UnsealedSegment, Sequence[SegmentRecord], Awaitable[None]]
"""A write in flight to the end of a segment, and the records in that write."""


class MergedRecord(msgspec.Struct):
    """A record that a merge has copied: the old segment's `number`, the item there, and the item in the new file."""

    number: int
    was: SegmentRecord
    now: SegmentRecord


class SegmentStore:
    """Stores, reads and drops the small chunks of a file server, and keeps `holdings` up to date with their records."""

    def __init__(self, actor: Actor, holdings: Holdings, segment_size: int) -> None:
        self._actor = actor
        self._disk = actor.disk
        self._holdings = holdings
        self._segment_size = segment_size
        self._usage = SegmentUsage()
        self._kinds: dict[int, str] = {}  # by number: the `SegmentName.kind` of the segment's file
        self._open: UnsealedSegment | None = None
        self._full: list[UnsealedSegment] = []  # these wait to be sealed
        self._last = 0  # the highest number of a segment
        self._is_tended = False  # `tend` is running
        self._may_merge = True  # something has changed since `tend` last searched for a merge
        self._is_blocked = False  # by a full disk
        self._spare_max: int | None = None  # bytes of deleted chunks that may stay; None until the free space is known
        self._erase_ns = 0  # when the segments with dropped chunks are next overdue; 0 before the first survey
        self._overdue: list[int] = []  # the segments to rewrite, however few of their chunks are dropped
        self.suspects: dict[int, None] = {}  # chunks whose records a merge could not read

    # --- the start
    async def open(self, files: tuple[str, ...]) -> None:
        """Enter the chunks of the segments among these files, at the server's start. Newer records override older.

        The files of unfinished merges are deleted, and a segment without a usable index is scanned whole.
        """
        names = [name for name in map(SegmentName.parse, files) if name is not None]
        for name in sorted(names, key=lambda name: name.number):
            if name.kind == "merged":
                await self._disk.remove(str(name))  # a crash has interrupted this merge
                continue
            self._kinds[name.number] = name.kind
            self._last = max(self._last, name.number)
            size = await self._disk.size(str(name)) or 0
            segment = Segment(name.number, size)
            self._usage.segments[name.number] = segment
            entries = await self._index(name, size) if name.kind == "segment" else None
            if entries is None:
                entries = await self._salvage(name, segment)
            else:
                segment.closing = size - max((each.offset + each.record_size for each in entries), default=0)
            for entry in entries:
                self._note(name.number, entry)

    async def _index(self, name: SegmentName, size: int) -> list[SegmentRecord] | None:
        """Read the index of a sealed segment. Return None if the index is unreadable in several attempts."""
        for _ in range(READINGS):
            offset = index_offset(await self._disk.read(str(name), max(0, size - END_SIZE), END_SIZE))
            entries = None
            if offset is not None:
                entries = read_index(await self._disk.read(str(name), offset, size - END_SIZE - offset))
            if entries is not None:
                return entries
        self._actor.log.error("index_corrupt", file=str(name))
        return None

    async def _salvage(self, name: SegmentName, segment: Segment) -> list[SegmentRecord]:
        """Scan a segment that has no usable index, and return its good records.

        The bytes that were read are written back to the file, and the segment is queued for sealing.
        """
        content = await read_surely(self._disk, str(name))
        found = scan_segment(content)
        for _ in range(READINGS - 1):
            if not found.lost_bytes:
                break
            # The segment is torn, or both readings were wrong in the same way. Keep the reading that loses least.
            again = await read_surely(self._disk, str(name))
            other = found if again == content else scan_segment(again)
            if other.lost_bytes < found.lost_bytes:
                content = again
                found = other
        if found.lost_bytes:
            self._actor.log.warning("segment_torn", file=str(name), lost_bytes=found.lost_bytes)
        for start in range(0, len(content), READ_SIZE):
            # Write again: after a failed sync the bytes may be only in the page cache, marked as clean ("fsyncgate").
            await self._disk.write(str(name), start, content[start : start + READ_SIZE])
        self._full.append(UnsealedSegment(segment.number, found.entries, is_named=True))
        return found.entries

    def _note(self, number: int, entry: SegmentRecord) -> None:
        """Update the index of chunks and the counts of needed bytes by a segment's record: chunk or tombstone."""
        old = self._holdings.get(entry.chunk)
        was = None if old is None or not old.segment else (old.segment, old.size)  # the segment 0: a file of its own
        if entry.is_tombstone:
            self._holdings.remove(entry.chunk)
            self._usage.dropped(number, entry, was)
        else:
            self._holdings.add(entry.chunk, ChunkLocation(entry.size, entry.crc, number, entry.offset))
            self._usage.stored(number, entry, was)

    # --- writing
    async def store(self, *chunks: tuple[int, bytes, int]) -> None:
        """Append small chunks, each as id, content and checksum, and wait until they are durable. Raises `DiskFull`."""
        appended = self._append(chunks)
        full = None
        for unsealed, entries, write in appended:
            try:
                await write
            except DiskFull as error:
                full = error
                self._take_back(unsealed, entries)
        if full is not None:
            raise full
        for unsealed, _, _ in appended:
            await self._durable(unsealed)

    def _append(self, chunks: Iterable[tuple[int, bytes | None, int]]) -> list[_Appended]:
        """Begin to write records, with one write for each segment. They count at once. No content means a tombstone."""
        added: dict[UnsealedSegment, list[tuple[SegmentRecord, bytes]]] = {}
        for chunk, content, crc in chunks:
            stored = tombstone_record(chunk) if content is None else chunk_record(chunk, content)
            unsealed = self._open_for(len(stored))
            segment = self._usage.segments[unsealed.number]
            entry = SegmentRecord(chunk, segment.size, len(stored) - OVERHEAD, crc, is_tombstone=content is None)
            segment.size += len(stored)
            unsealed.entries.append(entry)
            self._note(unsealed.number, entry)
            added.setdefault(unsealed, []).append((entry, stored))
        appended: list[_Appended] = []
        for unsealed, records in added.items():
            entries, parts = zip(*records, strict=True)
            write = self._disk.write(self._file(unsealed.number), entries[0].offset, b"".join(parts))
            appended.append((unsealed, entries, write))
        return appended

    def _take_back(self, unsealed: UnsealedSegment, entries: Iterable[SegmentRecord]) -> None:
        """Stop counting the records of a failed write. The segment's size stays: later records may lie behind them."""
        for entry in entries:
            unsealed.entries.remove(entry)
            if self._holdings.get(entry.chunk) == ChunkLocation(entry.size, entry.crc, unsealed.number, entry.offset):
                self._holdings.remove(entry.chunk)
                self._usage.unstored(unsealed.number, entry)

    async def _durable(self, unsealed: UnsealedSegment) -> None:
        """Wait until a segment's records and its name are durable. Handlers that wait together share a sync."""
        if unsealed.is_named:
            await self._disk.synced()
            return
        synced = self._disk.synced()
        named = self._disk.sync_folder()
        await synced
        await named
        unsealed.is_named = True

    def _open_for(self, size: int) -> UnsealedSegment:
        """Return the open segment, after beginning a new segment if a record of `size` bytes would not fit."""
        unsealed = self._open
        if unsealed is not None:
            filled = self._usage.segments[unsealed.number].size
            if filled + size <= self._segment_size and len(unsealed.entries) < RECORDS_MAX:
                return unsealed
            self._full.append(unsealed)
        self._last += 1
        self._open = UnsealedSegment(self._last, [])
        self._usage.segments[self._last] = Segment(self._last)
        self._kinds[self._last] = "open"
        return self._open

    def _file(self, number: int) -> str:
        return str(SegmentName(number, self._kinds[number]))

    # --- reading
    async def piece(self, chunk: int, location: ChunkLocation) -> Piece:
        """Read a small chunk from its segment, and verify it. Raises `Corrupt`."""
        stored = await self._disk.read(self._file(location.segment), location.offset, OVERHEAD + location.size)
        content = content_of(stored, chunk, location.crc)
        if content is None:
            raise Corrupt(f"the chunk's record in {self._file(location.segment)} is damaged")
        return Piece(content, block_checksums(content))

    async def contents(self, locations: dict[int, ChunkLocation]) -> dict[int, bytes]:
        """Read and verify several small chunks, those that lie close together at once. Raises `Corrupt`."""
        spans: list[list[tuple[int, ChunkLocation]]] = []
        segment = 0
        end = 0
        for chunk, location in sorted(locations.items(), key=lambda item: (item[1].segment, item[1].offset)):
            if location.segment != segment or location.offset > end + GAP_MAX:
                spans.append([])
            spans[-1].append((chunk, location))
            segment = location.segment
            end = location.offset + OVERHEAD + location.size
        reads = []
        for span in spans:  # all reads begin before the first `await`, after which a merge may move the records
            (_, first), (_, last) = span[0], span[-1]
            size = last.offset + OVERHEAD + last.size - first.offset
            reads.append((first.offset, self._disk.read(self._file(first.segment), first.offset, size)))
        contents = {}
        for span, (start, read) in zip(spans, reads, strict=True):
            stored = await read
            for chunk, location in span:
                at = location.offset - start
                content = content_of(stored[at : at + OVERHEAD + location.size], chunk, location.crc)
                if content is None:
                    raise Corrupt(f"the record of chunk {chunk:016x} is damaged")
                contents[chunk] = content
        return contents

    async def record_of(self, location: ChunkLocation) -> bytes:
        """Return the raw bytes of a chunk's record, without verifying them."""
        return await self._disk.read(self._file(location.segment), location.offset, OVERHEAD + location.size)

    # --- removing chunks
    async def drop(self, *chunks: int) -> None:
        """Drop small chunks by tombstones, all before the first `await`.

        If the disk is full, a chunk may return at a restart, as garbage.
        """
        self._may_merge = True
        for _, entries, write in self._append([(chunk, None, 0) for chunk in chunks]):
            try:
                await write
            except DiskFull:
                self._actor.log.warning("tombstone_not_written", chunk=f"{entries[0].chunk:016x}", count=len(entries))

    def lost(self, chunk: int) -> None:
        """Take a damaged small chunk out of the index.

        Its record stays on the disk until the chunk is healed or dropped.
        """
        location = self._holdings.remove(chunk)
        assert location is not None
        self._usage.lost(chunk, location.segment, location.size)

    def repaired(self, chunk: int) -> None:
        """Let a merge remove a chunk's damaged record, since the chunk has a durable copy here now, or is dropped."""
        self._usage.repaired(chunk)

    # --- sealing and merging
    @property
    def needs_tending(self) -> bool:
        """Whether `tend` may find a segment to seal or to merge, and is neither running nor blocked by a full disk."""
        return not (self._is_tended or self._is_blocked) and bool(self._full or self._may_merge)

    @property
    def overhead(self) -> int:
        """The bytes of all segments beside the content of live chunks: records' heads, indices, and dropped chunks."""
        return sum(each.size for each in self._usage.segments.values()) - self._holdings.used_in_segments

    @property
    def reserve(self) -> int:
        """The bytes that must stay free on the disk, so that any segment can be rewritten."""
        largest = max((each.needed for each in self._usage.segments.values()), default=0)
        return largest + FREE_TO_MERGE if largest else 0

    def try_again(self, room: int, size: int) -> None:
        """Allow sealing and merging again, and set how eagerly to merge: the server has `room` of `size` bytes free."""
        self._is_blocked = False
        self._may_merge = True
        self._spare_max = max(room // ROOM_PARTS, size // SIZE_PARTS, RECORD_SIZE_MAX)
        self._note_overdue(self._actor.now_ns())

    def _note_overdue(self, now_ns: int) -> None:
        """Queue each segment with dropped chunks for a merge, once in `ERASE_EVERY_NS`."""
        if now_ns < self._erase_ns:
            return
        if self._erase_ns:
            self._overdue = [number for number, segment in self._usage.segments.items() if segment.spare]
        self._erase_ns = now_ns + ERASE_EVERY_NS

    def _next_overdue(self) -> int | None:
        """Return an overdue segment that can be merged, or None. A sealed segment is returned only once."""
        while self._overdue:
            number = self._overdue[-1]
            if self._kinds.get(number) == "open":
                return number  # it stays in the list until it is sealed
            self._overdue.pop()
            if number in self._kinds and self._usage.are_whole([number]):
                return number
        return None

    async def tend(self) -> None:
        """Seal all full segments, and merge while merges are worthwhile. After a full disk, wait for `try_again`.

        Raises `Corrupt` if a merge cannot read a segment. Chunks with bad records are then in `suspects`.
        """
        if self._is_tended:
            return
        self._is_tended = True
        try:
            while True:
                while self._full:
                    await self._seal(self._full[0])
                    self._full.pop(0)  # only now: after a full disk, the next `tend` seals it again
                self._may_merge = False  # before the search: a drop during the merge sets it again
                if not await self._merge(self._to_merge()) and not self._full:
                    break
        except DiskFull as error:
            self._is_blocked = True
            self._actor.log.warning("segments_not_tended", error=str(error))
        finally:
            self._is_tended = False

    async def _seal(self, unsealed: UnsealedSegment) -> None:
        """Append the index to a segment, and give the file the name of a sealed segment."""
        segment = self._usage.segments[unsealed.number]
        closing = closing_records(unsealed.entries, segment.size)
        await self._disk.write(self._file(unsealed.number), segment.size, closing)
        await self._disk.synced()
        # Sync before the rename: a start trusts the index of a sealed segment, and does not scan the records.
        renamed = self._disk.rename(self._file(unsealed.number), str(SegmentName(unsealed.number)))
        self._kinds[unsealed.number] = "segment"
        segment.size += len(closing)
        segment.closing = len(closing)
        self._may_merge = True
        await renamed
        await self._disk.sync_folder()

    def _to_merge(self) -> list[int]:
        """Return the sealed segments to merge next, or []. If the open segment wastes most, queue it for sealing."""
        sealed = sorted(number for number, kind in self._kinds.items() if kind == "segment")
        run = self._usage.to_merge(sealed, self._segment_size)
        if run or self._spare_max is None:
            return run
        number = self._usage.most_spare(self._spare_max) or self._next_overdue()
        if self._open is not None and number == self._open.number:
            self._full.append(self._open)
            self._open = None
        return [number] if number in sealed else []

    async def _merge(self, run: list[int]) -> bool:
        """Rewrite the needed records of consecutive segments as a single segment. Return whether that was done."""
        if not run:
            return False
        needed = sum(self._usage.segments[number].needed for number in run)
        if needed and await self._disk.free_bytes() < needed + FREE_TO_MERGE:
            self._is_blocked = True
            self._actor.log.warning("no_room_to_merge", needed=needed)
            return False
        found = {number: await self._entries(number) for number in run}
        for number, entries in found.items():
            listed = sum(entry.record_size for entry in entries if self._is_needed(number, entry))
            if listed < self._usage.segments[number].needed:
                raise Corrupt(
                    f"cannot compact the data file {SegmentName(number)} on {self._actor.ref.name}: the list of the "
                    "chunks in that file is incomplete"
                )
        merged = SegmentName(run[0], "merged")
        copied: list[MergedRecord] = []
        try:
            written = await self._copy(str(merged), found, copied)
            if copied:
                await self._disk.synced()
                await self._read_back(str(merged), written)
            if not self._usage.are_whole(run):
                raise Corrupt(
                    f"cannot compact the data file {SegmentName(run[0])}: a damaged chunk was found during the "
                    "compaction"
                )
        except (DiskFull, Corrupt):
            await self._disk.remove(str(merged))
            raise
        renamed = self._disk.rename(str(merged), str(SegmentName(run[0]))) if copied else None
        self._switch(found, copied, len(written))  # no `await` since the rename: later reads must use the new offsets
        if renamed is not None:
            await renamed
            await self._disk.sync_folder()
        replaced = run[1:] if copied else run
        for number in replaced:
            # The oldest first, so that a tombstone outlives the record that it hides.
            await self._disk.remove(str(SegmentName(number)))
        self._actor.log.info("segments_merged", segments=len(run), records=len(copied), bytes=len(written))
        return True

    async def _entries(self, number: int) -> list[SegmentRecord]:
        """Return all records of a sealed segment: from the index, or by a scan if the index is damaged."""
        name = SegmentName(number)
        entries = await self._index(name, self._usage.segments[number].size)
        return scan_segment(await read_surely(self._disk, str(name))).entries if entries is None else entries

    async def _copy(self, merged: str, found: dict[int, list[SegmentRecord]], copied: list[MergedRecord]) -> bytes:
        """Write the needed records and an index into the file `merged`, and fill `copied`. Return the file's bytes."""
        content = bytearray()
        for number, entries in found.items():
            for group in _stretches([entry for entry in entries if self._is_needed(number, entry)]):
                start = group[0].offset
                end = group[-1].offset + group[-1].record_size
                stretch = await self._disk.read(str(SegmentName(number)), start, end - start)
                for entry in group:
                    if not self._is_needed(number, entry):
                        continue  # dropped in the meantime
                    stored = stretch[entry.offset - start : entry.offset - start + entry.record_size]
                    stored = self._checked(number, entry, stored)
                    now = SegmentRecord(entry.chunk, len(content), entry.size, entry.crc, entry.is_tombstone)
                    copied.append(MergedRecord(number, entry, now))
                    content += stored
        if copied:
            content += closing_records([each.now for each in copied], len(content))
        for start in range(0, len(content), READ_SIZE):
            await self._disk.write(merged, start, bytes(content[start : start + READ_SIZE]))
        return bytes(content)

    def _checked(self, number: int, entry: SegmentRecord, stored: bytes) -> bytes:
        """Return the bytes that a merge copies for a record. A damaged chunk joins `suspects`: raise `Corrupt`."""
        if entry.is_tombstone:
            return tombstone_record(entry.chunk)
        if content_of(stored, entry.chunk, entry.crc) is None:
            self.suspects[entry.chunk] = None
            raise Corrupt(f"a record in {SegmentName(number)} is damaged")
        return stored

    async def _read_back(self, merged: str, written: bytes) -> None:
        """Raise `Corrupt` unless the file `merged` reads as `written`."""
        for start in range(0, len(written), READ_SIZE):
            if await self._disk.read(merged, start, READ_SIZE) != written[start : start + READ_SIZE]:
                raise Corrupt(
                    f"cannot verify the file {merged} on {self._actor.ref.name}: reading it returned different data "
                    "than was written"
                )

    def _is_needed(self, number: int, entry: SegmentRecord) -> bool:
        location = self._holdings.get(entry.chunk)
        at = None if location is None else (location.segment, location.offset)
        return self._usage.is_needed(number, entry, at)

    def _switch(self, found: dict[int, list[SegmentRecord]], copied: list[MergedRecord], size: int) -> None:
        """Switch the state in memory from the old segments, whose records are `found`, to the merged segment."""
        number = min(found)
        kept = {(each.number, each.was.offset) for each in copied}
        # A chunk that was dropped during the merge is in the new file, but must not return to the index.
        relocated = [each for each in copied if self._is_needed(each.number, each.was)]
        for old in found:
            del self._usage.segments[old]
            del self._kinds[old]
        if copied:
            self._kinds[number] = "segment"
            closing = size - sum(each.now.record_size for each in copied)
            segment = Segment(number, size, closing=closing)
            self._usage.segments[number] = segment
            for each in relocated:
                segment.needed += each.now.record_size
                if each.now.is_tombstone:
                    self._usage.moved(each.now, number)
                else:
                    self._holdings.add(
                        each.now.chunk, ChunkLocation(each.now.size, each.now.crc, number, each.now.offset)
                    )
        for old, entries in found.items():
            for entry in entries:
                if (old, entry.offset) not in kept:
                    self._usage.erased(entry)


def _stretches(entries: list[SegmentRecord]) -> Iterator[list[SegmentRecord]]:
    """Yield groups of records that span at most `READ_SIZE` bytes, so that a single read fetches each group."""
    group: list[SegmentRecord] = []
    for entry in entries:
        if group and entry.offset + entry.record_size - group[0].offset > READ_SIZE:
            yield group
            group = []
        group.append(entry)
    if group:
        yield group
