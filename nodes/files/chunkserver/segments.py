"""The layout of a *segment*, a file with many small chunks, and the accounting of which records are still needed.

A file for each small chunk would cost a sync and a name for each. So small chunks are appended to a shared file, and a
single sync serves all that arrive together (Beaver et al., "Finding a Needle in Haystack", OSDI 2010).

A segment is a sequence of journal records. A record is a chunk (id and content), or a *tombstone*, which says that the
chunk was dropped. A full segment gets two more records: an index of all records, and an end record of fixed size with
the index's offset. So a server that starts reads only these two.

A chunk may have several records, and the newest counts: by the segment's number, and then by offset. A tombstone is
needed while an older record of its chunk is on the disk; otherwise that chunk would return at the next start.

Unlike in a journal, good records after damaged bytes count. A power failure may keep a later write and lose an earlier
write, and rot in a record says nothing about the next record.
"""

from __future__ import annotations

import re
import struct

import msgspec

from zactor.storage.journal import HEADER, record, scan

from ..chunks import content_crc
from ..messages import SMALL_SIZE_MAX

# The kinds of records: the first byte of each payload.
CHUNK = b"C"
TOMBSTONE = b"T"
INDEX = b"I"
END = b"E"

HEAD = struct.Struct("<cQ")
"""The beginning of the payload of a chunk's or tombstone's record: the kind of record, and the chunk's id."""

OVERHEAD = HEADER.size + HEAD.size
"""The bytes of a chunk's record beside the content. A tombstone has exactly this size."""

RECORD_SIZE_MAX = OVERHEAD + SMALL_SIZE_MAX

RECORDS_MAX = 1 << 18
"""The most records in a segment, so that the index stays below 6 MiB and fits into a single record."""

SEGMENT_SIZE_MAX = 128 << 20
"""The most bytes of records in a segment, so that each offset fits into `inventory.OFFSET_BITS`."""

MERGED_AT_ONCE = 4
"""How many small consecutive segments are worth a merge. So at most four files hold each half segment of records."""

_ENTRY = struct.Struct("<cQIII")  # an item of the index: kind, chunk, offset, size, checksum
_END = struct.Struct("<cQ")  # the end record: kind, offset of the index
END_SIZE = HEADER.size + _END.size

_SEGMENT_FILE = re.compile(r"([0-9a-f]{8})\.(segment|open|merged)")


class SegmentName(msgspec.Struct, frozen=True):
    """The file name of a segment as fields. `kind` is "open", "segment" once sealed, or "merged" during a merge."""

    number: int
    kind: str = "segment"

    def __str__(self) -> str:
        return f"{self.number:08x}.{self.kind}"

    @classmethod
    def parse(cls, file: str) -> SegmentName | None:
        """Return the fields of a file name, or None if the name is not that of a segment."""
        matched = _SEGMENT_FILE.fullmatch(file)
        return None if matched is None else cls(int(matched[1], 16), matched[2])


class SegmentRecord(msgspec.Struct, frozen=True):
    """An item of a segment's index: the offset of a chunk's record, or of a tombstone, whose `size` and `crc` are 0."""

    chunk: int
    offset: int
    size: int
    crc: int
    is_tombstone: bool = False

    @property
    def record_size(self) -> int:
        """The bytes that the whole record takes in the segment."""
        return OVERHEAD + self.size


# --- records
def chunk_record(chunk: int, content: bytes) -> bytes:
    """Return the bytes of the segment's record that stores a small chunk."""
    return record(HEAD.pack(CHUNK, chunk) + content)


def tombstone_record(chunk: int) -> bytes:
    """Return the bytes of the segment's record that marks a chunk as dropped."""
    return record(HEAD.pack(TOMBSTONE, chunk))


def content_of(stored: bytes, chunk: int, crc: int) -> bytes | None:
    """Return the content in a record's bytes, or None unless the record has this chunk with this checksum."""
    if stored[HEADER.size : OVERHEAD] != HEAD.pack(CHUNK, chunk):
        return None
    content = stored[OVERHEAD:]
    return content if content_crc(content) == crc else None


def closing_records(entries: list[SegmentRecord], offset: int) -> bytes:
    """Return the bytes that seal a segment whose records end at `offset`: the index, and the end record."""
    packed = b"".join(
        _ENTRY.pack(TOMBSTONE if each.is_tombstone else CHUNK, each.chunk, each.offset, each.size, each.crc)
        for each in entries
    )
    return record(INDEX + packed) + record(_END.pack(END, offset))


def index_offset(end: bytes) -> int | None:
    """Return the offset of a segment's index from the segment's last `END_SIZE` bytes, or None if those are damaged."""
    records = scan(end).records
    if len(records) != 1 or len(records[0]) != _END.size:
        return None
    kind, offset = _END.unpack(records[0])
    return int(offset) if kind == END else None


def read_index(stored: bytes) -> list[SegmentRecord] | None:
    """Return the items in the bytes of a segment's index, or None if the index is damaged."""
    records = scan(stored).records
    payload = records[0] if records else b""
    if payload[:1] != INDEX or (len(payload) - 1) % _ENTRY.size:
        return None
    return [
        SegmentRecord(chunk, offset, size, crc, kind == TOMBSTONE)
        for kind, chunk, offset, size, crc in _ENTRY.iter_unpack(memoryview(payload)[1:])
    ]


class SegmentContent(msgspec.Struct, frozen=True):
    """The result of scanning a segment: the good records, and the number of bytes that belong to no good record."""

    entries: list[SegmentRecord]
    lost_bytes: int


def scan_segment(content: bytes) -> SegmentContent:
    """Find all good records in a segment's bytes, without the index, and also after damaged bytes."""
    entries: list[SegmentRecord] = []
    position = 0
    lost = 0
    while position < len(content):
        found = _read_record(content, position)
        if found is None:
            behind = _next_record(content, position + 1)
            lost += behind - position
            position = behind
            continue
        payload, end = found
        entry = _entry(payload, position)
        if entry is not None:
            entries.append(entry)
        position = end
    return SegmentContent(entries, lost)


def _read_record(content: bytes, position: int) -> tuple[bytes, int] | None:
    """Return the payload and the end of the journal record at `position`, or None if no good record begins there."""
    if len(content) - position < HEADER.size:
        return None
    length, _, _ = HEADER.unpack_from(content, position)
    end = position + HEADER.size + length
    records = scan(content[position:end]).records if end <= len(content) else []
    return (records[0], end) if records else None


def _entry(payload: bytes, offset: int) -> SegmentRecord | None:
    """Return the index's item for a record's payload, or None if the record is neither a chunk nor a tombstone."""
    if payload[:1] not in (CHUNK, TOMBSTONE) or len(payload) < HEAD.size:
        return None  # the closing records of a segment that was sealed before
    kind, chunk = HEAD.unpack_from(payload)
    content = payload[HEAD.size :]
    if kind == TOMBSTONE:
        return SegmentRecord(chunk, offset, size=0, crc=0, is_tombstone=True)
    return SegmentRecord(chunk, offset, len(content), content_crc(content))


_RECORD_START = re.compile(rb"(?s)(?=...[\0].{8}[CT])")
"""Finds where a record could begin: the highest byte of the length is 0, and a kind follows the journal's header."""


def _next_record(content: bytes, start: int) -> int:
    """Return the first offset from `start` on at which a record may begin, or the end of `content`."""
    for found in _RECORD_START.finditer(content, start):
        length, _, _ = HEADER.unpack_from(content, found.start())
        if HEAD.size <= length <= HEAD.size + SMALL_SIZE_MAX:
            return found.start()
    return len(content)


# --- which records are needed
class Segment(msgspec.Struct):
    """The sizes of a segment in bytes: the whole file, the records that are still needed, and the closing records."""

    number: int
    size: int = 0
    needed: int = 0
    closing: int = 0

    @property
    def spare(self) -> int:
        """The bytes of records that are no longer needed, which a merge would free."""
        return self.size - self.closing - self.needed


class SegmentUsage:
    """Counts the needed bytes in each segment, and chooses segments to merge. This class does no input or output.

    A record is needed if it is the newest record of a stored chunk, or a tombstone that hides an older record. Report
    each record to `stored` or `dropped`, in the order of segments and offsets.
    """

    def __init__(self) -> None:
        self.segments: dict[int, Segment] = {}
        self._dead: dict[int, int] = {}  # by chunk: how many of its records are on the disk but count no more
        self._tombstones: dict[int, tuple[int, int]] = {}  # by chunk: segment and offset of the needed tombstone
        self._damaged: dict[int, int] = {}  # by chunk: the segment with its damaged record

    def stored(self, number: int, entry: SegmentRecord, was: tuple[int, int] | None) -> None:
        """Count a chunk's new record in segment `number`. `was` is the segment and size of the old record, if any."""
        self.segments[number].needed += entry.record_size
        if was is not None:
            self._mark_dead(entry.chunk, *was)
        # No tombstone is needed now: older records of the chunk have the same content, and so do no harm.
        self._forget_tombstone(entry.chunk)

    def dropped(self, number: int, entry: SegmentRecord, was: tuple[int, int] | None) -> None:
        """Count a new tombstone in segment `number`. `was` is the segment and size of the dropped record, if any."""
        if was is not None:
            self._mark_dead(entry.chunk, *was)
        self._forget_tombstone(entry.chunk)
        if entry.chunk in self._dead:
            self._tombstones[entry.chunk] = (number, entry.offset)
            self.segments[number].needed += OVERHEAD

    def lost(self, chunk: int, number: int, size: int) -> None:
        """Note that a chunk's record in segment `number` is damaged. The segment is not merged until `repaired`."""
        self._mark_dead(chunk, number, size)
        self._damaged[chunk] = number

    def repaired(self, chunk: int) -> None:
        """Note that a chunk's damaged record may go, since the chunk has a new record or was dropped."""
        self._damaged.pop(chunk, None)

    def unstored(self, number: int, entry: SegmentRecord) -> None:
        """Stop counting a chunk's newest record, whose write has failed."""
        self.segments[number].needed -= entry.record_size

    def are_whole(self, numbers: list[int]) -> bool:
        """Return whether none of these segments has a damaged record whose chunk still waits for a heal."""
        return not any(number in numbers for number in self._damaged.values())

    def is_needed(self, number: int, entry: SegmentRecord, at: tuple[int, int] | None) -> bool:
        """Return whether a merge must keep a record. `at` is the segment and offset of the chunk's live record."""
        if entry.is_tombstone:
            at = self._tombstones.get(entry.chunk)
        return at == (number, entry.offset)

    def erased(self, entry: SegmentRecord) -> None:
        """Note that a merge has removed an unneeded record. After a chunk's last record, the tombstone may go, too."""
        if entry.is_tombstone:
            return
        left = self._dead[entry.chunk] - 1
        if left:
            self._dead[entry.chunk] = left
            return
        del self._dead[entry.chunk]
        self._forget_tombstone(entry.chunk)

    def moved(self, entry: SegmentRecord, number: int) -> None:
        """Note that a merge has moved a needed tombstone to segment `number`. The caller counts the bytes there."""
        self._tombstones[entry.chunk] = (number, entry.offset)

    def to_merge(self, sealed: list[int], segment_size: int) -> list[int]:
        """Return the numbers of consecutive sealed segments that are worth rewriting as one, or [] if there are none.

        A merge is worthwhile if less than half of the bytes are needed, or for `MERGED_AT_ONCE` small segments. Several
        segments must together need at most half a segment, so that the result is not rewritten soon. The segments must
        be consecutive, so that no record overtakes a newer record of the same chunk.
        """
        run: list[int] = []
        damaged = set(self._damaged.values())
        for number in sealed:
            if number in damaged:
                run = []
                continue
            run.append(number)
            while len(run) > 1 and 2 * sum(self.segments[each].needed for each in run) > segment_size:
                del run[0]
            needed = sum(self.segments[each].needed for each in run)
            is_sparse = 2 * needed < sum(self.segments[each].size for each in run)
            # With tiny chunks the index is most of a segment, even after a merge. So also require spare bytes.
            if (is_sparse and needed <= sum(self.segments[each].spare for each in run)) or len(run) >= MERGED_AT_ONCE:
                return run
        return []

    def most_spare(self, spare_max: int) -> int | None:
        """Return the number of the segment with the largest share of bytes that a merge would free.

        Return None if all segments together have at most `spare_max` such bytes. Damaged segments do not count.
        """
        damaged = set(self._damaged.values())
        whole = [each for each in self.segments.values() if each.number not in damaged]
        if sum(each.spare for each in whole) <= spare_max:
            return None
        return max(whole, key=lambda each: each.spare / max(1, each.size)).number

    def _mark_dead(self, chunk: int, number: int, size: int) -> None:
        """Note that a chunk's record with `size` bytes of content stays in segment `number`, but counts no more."""
        self.segments[number].needed -= OVERHEAD + size
        self._dead[chunk] = self._dead.get(chunk, 0) + 1

    def _forget_tombstone(self, chunk: int) -> None:
        at = self._tombstones.pop(chunk, None)
        if at is not None:
            number, _ = at
            self.segments[number].needed -= OVERHEAD
