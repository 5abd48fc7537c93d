"""Finds entries by searching the bytes of a recording. Only the segments and records that are asked for are read.

The file is not mapped, since its process may cut or overwrite it meanwhile. A segment is read when it is first
searched, and each record is checked against its checksum when it is decoded. So an overwritten record is missing, and
never wrong.

The place of a record is the index of its segment, oldest first, and its index in that segment.
"""

from __future__ import annotations

import contextlib
import functools
import mmap
import time
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple, TypeAlias

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.recording.fields import TurnStart
from zactor.recording.file import (
    FIRST_RECORD,
    FRAME_TIME,
    HEAD,
    HEAD_ABOUT,
    INPUT,
    KIND,
    LAP,
    LAP_END,
    MAIL,
    RECEIVED,
    RECORD_START,
    RING_BYTES,
    SETTLED,
    TURN,
    FileBytes,
    NothingRecorded,
    is_being_written,
    is_record,
    read,
    segments_in,
    segments_of,
    start_at,
)
from zactor.recording.scan import RecordingFacts, RecordingScan, compiled
from zactor.recording.tape import END, HEADER
from zactor.recording.values import Payload, decode_entries

Place: TypeAlias = tuple[int, int]

HOLE_BYTES_MAX = 64 << 10
"""How far a search looks for records behind zeros. A longer stretch of zeros counts as the end of its segment."""

CACHE_BYTES = 64 << 20
"""How much of the segments that were used last stays in memory, for all recordings of a run together."""


class SegmentCache:
    """Keeps the segments that were used last, up to `CACHE_BYTES`. `read_bytes` counts all that was ever read."""

    def __init__(self) -> None:
        self.read_bytes = 0
        self._segments: dict[tuple[Path, int], bytes] = {}
        self._size = 0

    def get(self, key: tuple[Path, int]) -> bytes | None:
        """Return the segment with this path and offset, or None if it is not in memory."""
        if (content := self._segments.pop(key, None)) is not None:
            self._segments[key] = content
        return content

    def add(self, key: tuple[Path, int], content: bytes) -> None:
        """Keep a segment, and drop the ones that have been unused for the longest time."""
        self.read_bytes += len(content)
        self._size += len(content)
        while self._size > CACHE_BYTES and self._segments:
            self.drop(next(iter(self._segments)))
        self._segments[key] = content

    def drop(self, key: tuple[Path, int]) -> None:
        """Forget the segment with this path and offset."""
        self._size -= len(self._segments.pop(key, b""))


class _RecordIndex(NamedTuple):
    """The records of a segment."""

    bounds: array[int]
    """The offset of each record in the segment, and last the offset at which the records end."""
    damaged: list[int]
    """The indices of the records that do not match their checksums."""
    following: bytes
    """The bytes after the records, which should be `END`."""


class EntrySearch:
    """The records of one recording. Damaged records are skipped. Raises the same as `read`.

    If the process still runs, the recording ends at the reading `until_ns` of this computer's monotonic clock, or else
    where it has ended when its newest segment was first read.
    """

    def __init__(self, path: Path, cache: SegmentCache | None = None, until_ns: int | None = None) -> None:
        self.path = path
        self.head = read(path, head_only=True).head
        self._is_live = False
        with contextlib.suppress(OSError):
            self._is_live = is_being_written(path)
        self._bytes = FileBytes(path)
        self.segments = segments_in(self._bytes)
        if not self.segments:
            raise NothingRecorded(f"{path}: the file was removed or emptied while it was read")
        self._cache = cache or SegmentCache()
        self._until_ns = until_ns
        self._indexes: dict[int, _RecordIndex] = {}  # by the segment's offset
        self._misses: set[tuple[bytes, int]] = set()  # each needle with a segment that lacks it
        self._is_restricted = False

    @functools.cached_property
    def about(self) -> RecordingFacts:
        """The facts of the last head, which adds the classes of children to the first. Empty if they are damaged."""
        heads = (entry for _, entry in self.at(self.places_back(b"instances")) if entry[KIND] == HEAD)
        for head in (next(heads, self.head), self.head):
            with contextlib.suppress(LookupError, msgspec.MsgspecError):
                return msgspec.convert(head[HEAD_ABOUT], RecordingFacts)
        return RecordingFacts()

    def restrict(self, first: int) -> None:
        """Forget the segments before the one with this index, as if a ring had overwritten them. Places change."""
        self.segments = self.segments[first:]
        self._is_restricted = True

    def size_of(self, number: int) -> int:
        """Return the size of a segment in bytes. Of the newest segment, only the written part counts."""
        segment = self.segments[number]
        return self._index(number).bounds[-1] if segment is self.segments[-1] else segment.end - segment.offset

    def scan(self) -> RecordingScan:
        """Return the scan of all segments."""
        if self._is_restricted or len(self._bytes) <= RING_BYTES:
            return self._scan_of([(number, FIRST_RECORD, self.size_of(number)) for number in range(len(self.segments))])
        # A full recording may exceed the memory, so it is mapped. Its process cuts off only what follows the records.
        segments = [
            (each.ordinal, each.offset + FIRST_RECORD, each.offset + self.size_of(number))
            for number, each in enumerate(self.segments)
        ]
        return RecordingScan(self.path, (segments_of(self.path)[0], segments))

    def scan_between(self, first: Place, end: Place) -> RecordingScan:
        """Return the scan of the records from the place `first` up to the place `end`."""
        stretches = []
        for number in range(first[0], end[0] + 1):
            bounds = self._index(number).bounds
            start = bounds[first[1] if number == first[0] else 0]
            stretches.append((number, start, bounds[end[1] if number == end[0] else -1]))
        return self._scan_of(stretches)

    def _scan_of(self, stretches: list[tuple[int, int, int]]) -> RecordingScan:
        """Return the scan of some stretches of records. Each has the index of its segment, and two offsets in that."""
        if len(stretches) == 1:  # often a single record, for which a mapping would cost more than the scan
            number, start, end = stretches[0]
            records = self._content(number)[start:end]
            return RecordingScan(self.path, (records, [(self.segments[number].ordinal, 0, len(records))]))
        content = mmap.mmap(-1, 1 + sum(end - start for _, start, end in stretches), mmap.MAP_PRIVATE)
        with contextlib.suppress(AttributeError, OSError):  # the faults of small pages take as long as the scan
            content.madvise(getattr(mmap, "MADV_HUGEPAGE"))  # noqa: B009 - only Linux has it
        segments = []
        for number, start, end in stretches:
            at = content.tell()
            content.write(memoryview(self._content(number))[start:end])
            segments.append((self.segments[number].ordinal, at, content.tell()))
            if number < stretches[-1][0] and len(content) > CACHE_BYTES // 2:  # or much would be in memory twice
                self._cache.drop((self.path, self.segments[number].offset))
        return RecordingScan(self.path, (content, segments))

    # --- searches
    def find(self, needle: bytes) -> Iterator[tuple[Place, Payload]]:
        """Yield the entries of the records that contain `needle`, oldest first, each with its record's place."""
        for number in range(len(self.segments)):
            yield from self.at(self.places_with(needle, number))

    def places_back(self, needle: bytes, among: list[int] | None = None) -> Iterator[Place]:
        """Yield the places of the records that contain `needle`, newest first. `among` has the segments to search."""
        for number in reversed(range(len(self.segments)) if among is None else among):
            content = self._content(number)
            at = content.rfind(needle)
            while at >= 0:
                bounds = self._index(number).bounds
                index = bisect_right(bounds, at) - 1
                if 0 <= index < len(bounds) - 1:
                    yield number, index
                at = content.rfind(needle, 0, bounds[index] if index >= 0 else 0)

    def places_with(self, needle: bytes, number: int) -> Iterator[Place]:
        """Yield the places of the records of a segment that contain `needle`."""
        searched = needle, self.segments[number].offset
        if searched in self._misses:
            return
        content = self._content(number)
        at = content.find(needle, FIRST_RECORD)
        if at < 0:
            self._misses.add(searched)
        bounds = self._index(number).bounds if at >= 0 else [0]
        while 0 <= at < bounds[-1]:
            following = bisect_right(bounds, at)
            yield number, following - 1
            at = content.find(needle, bounds[following])

    def at(self, places: Iterable[Place]) -> Iterator[tuple[Place, Payload]]:
        """Yield the entries of the records at these places, each with its record's place."""
        return ((place, entry) for place in places for entry in self._entries(*place))

    def after(self, place: Place) -> Iterator[tuple[Place, Payload]]:
        """Yield all entries from the record at `place` on, each with its record's place."""
        number, first = place
        for following in range(number, len(self.segments)):
            indices = range(first if following == number else 0, self._count(following))
            yield from self.at((following, index) for index in indices)

    def sound_after(self, place: Place) -> Iterator[tuple[Place, list[Payload] | None]]:
        """Yield the place and the entries of each record from `place` on. None stands for damaged or lost ones."""
        number, first = place
        for following in range(number, len(self.segments)):
            if following > number and self.segments[following].ordinal != self.segments[following - 1].ordinal + 1:
                yield (following, -1), None
            for index in range(first if following == number else 0, self._count(following)):
                yield (following, index), self._entries(following, index) or None
            if self._breaks_off(following):
                yield (following, self._count(following)), None

    # --- places and times
    def end(self) -> Place:
        """Return the place after the last record."""
        number = len(self.segments) - 1
        return number, self._count(number)

    def before(self, place: Place, count: int) -> Place:
        """Return the place of the record that lies `count` records before `place`, or else of the first record."""
        number, index = place
        index -= count
        while index < 0 and number > 0:
            number -= 1
            index += self._count(number)
        return number, max(index, 0)

    def behind(self, place: Place, count: int) -> Place:
        """Return the place of the record that lies `count` records after `place`, or else the end."""
        number, index = place
        index += count
        while number < len(self.segments) - 1 and index >= self._count(number):
            index -= self._count(number)
            number += 1
        return number, min(index, self._count(number))

    def oldest(self) -> int:
        """Return the index of the oldest segment that has not been overwritten or removed by now."""
        newest = len(self.segments) - 1
        return next((number for number in range(newest) if not self._is_overwritten(number)), newest)

    def began_ns(self, number: int) -> int | None:
        """Return the time of the first turn in a segment by the process's wall clock, or None if it has no turn."""
        content = self._content(number)
        at = FIRST_RECORD
        while is_record(content, self.segments[number].ordinal, at, len(content)):
            start = at + HEADER.size
            at = start + HEADER.unpack_from(content, at)[1]
            for turn in filter(None, map(turn_of, _decoded(content[start:at]))):
                return turn.stamp & WALL_MASK
        return None

    # --- damage
    def is_damaged(self) -> bool:
        """Return whether any record is damaged or out of reach. This checks the whole file."""
        numbers = range(self.oldest(), len(self.segments))
        return any(self._index(number).damaged or self._breaks_off(number) for number in numbers)

    def has_hole(self, first: int) -> bool:
        """Return whether damage hides the rest of a segment, from the segment with the index `first` on."""
        return any(map(self._breaks_off, range(first, len(self.segments))))

    def has_end_mark(self) -> bool:
        """Return whether the file ends as a running or killed process leaves it, and is neither closed nor cut."""
        index = self._index(len(self.segments) - 1)
        return len(index.bounds) > 1 and index.following == END

    def after_damage(self, first: Place, last: Place) -> Place:
        """Return the earliest place from `first` on, from which all records before `last` match their checksums."""
        for number in range(last[0], first[0] - 1, -1):
            damaged = self._index(number).damaged
            if number == last[0]:
                damaged = damaged[: bisect_left(damaged, last[1])]
            if damaged:
                return max(first, (number, damaged[-1] + 1))
        return min(first, last)

    def _breaks_off(self, number: int) -> bool:
        """Return whether the records of a segment end at damage. Zeros are damage if a record follows them."""
        index = self._index(number)
        if index.following.strip(b"\0") or self._is_overwritten(number):
            return True
        if self._is_live:  # the recorder has overtaken the reading
            return False
        segment = self.segments[number]
        rest = self._bytes[segment.offset + index.bounds[-1] : segment.end]
        near = RECORD_START.finditer(rest, 0, HOLE_BYTES_MAX)
        return any(is_record(rest, segment.ordinal, found.start(), len(rest)) for found in near)

    def _is_overwritten(self, number: int) -> bool:
        segment = self.segments[number]
        if not segment.is_whole:
            return False
        start = start_at(self._bytes, segment.offset)
        return start is None or start.ordinal != segment.ordinal

    # --- reading
    def _content(self, number: int) -> bytes:
        """Return the bytes of a segment. The newest one is cut after its records, and keeps that end."""
        segment = self.segments[number]
        key = self.path, segment.offset
        if (content := self._cache.get(key)) is None:
            index = self._indexes.get(segment.offset)
            content = self._bytes[segment.offset : segment.offset + index.bounds[-1] if index else segment.end]
            if index is None and segment is self.segments[-1]:
                index = self._indexes[segment.offset] = self._newest_index(content, segment.ordinal)
                content = content[: index.bounds[-1]]
            self._cache.add(key, content)
        return content

    def _newest_index(self, content: bytes, ordinal: int) -> _RecordIndex:
        index = _index_of(content, ordinal)
        if not self._is_live or len(index.following) < len(END):
            return index
        bounds = index.bounds

        def reading_ns(last: int) -> int:
            """Return the last reading of the process's clock up to a record."""
            sound = (each for each in range(last, -1, -1) if each not in index.damaged)
            records = (content[bounds[each] + HEADER.size : bounds[each + 1]] for each in sound)
            return next(filter(None, (max(map(_reading_ns, _decoded(each)), default=0) for each in records)), 0)

        kept = len(bounds) - 1
        # A reading from the future is of another clock than ours.
        if self._until_ns is not None and self._until_ns < reading_ns(kept - 1) <= time.monotonic_ns():
            kept = bisect_right(range(kept), self._until_ns, key=reading_ns)
        return _RecordIndex(bounds[: kept + 1], [each for each in index.damaged if each < kept], END)

    def _index(self, number: int) -> _RecordIndex:
        segment = self.segments[number]
        if segment.offset not in self._indexes:
            content = self._content(number)
            if segment.offset not in self._indexes:
                self._indexes[segment.offset] = _index_of(content, segment.ordinal)
        return self._indexes[segment.offset]

    def _count(self, number: int) -> int:
        return len(self._index(number).bounds) - 1

    def _entries(self, number: int, index: int) -> list[Payload]:
        segment = self.segments[number]
        start, end = self._index(number).bounds[index : index + 2]
        record = self._content(number)[start:end]
        if not is_record(record, segment.ordinal, 0, len(record)):
            return []  # a damaged record may still decode, to wrong values
        return _decoded(record[HEADER.size :])


def turn_of(entry: Payload) -> TurnStart | None:
    """Return the start of the turn that begins with this entry, or None."""
    with contextlib.suppress(IndexError, msgspec.ValidationError):  # the entry makes no sense
        if entry[KIND] in (MAIL, SETTLED, INPUT) and entry[TURN]:
            return msgspec.convert(entry[TURN], TurnStart)
    return None


def _reading_ns(entry: Payload) -> int:
    """Return the reading of the monotonic clock that an entry has, or 0."""
    if entry[KIND] in (RECEIVED, LAP):
        return int(entry[FRAME_TIME if entry[KIND] == RECEIVED else LAP_END])
    turn = turn_of(entry)
    return turn.now_ns if turn else 0


def _decoded(payload: bytes) -> list[Payload]:
    try:
        return [entry for entry in decode_entries(payload) if entry.__class__ is list and entry]
    except msgspec.MsgspecError:
        return []


def _index_of(content: bytes, ordinal: int) -> _RecordIndex:
    module = compiled()
    bounds, damaged = (_records_in if module is None else module.records)(content, ordinal, FIRST_RECORD)
    return _RecordIndex(array("I", bounds), damaged, content[bounds[-1] : bounds[-1] + len(END)])


def _records_in(content: bytes, ordinal: int, at: int) -> tuple[list[int], list[int]]:
    """Return the `bounds` and the `damaged` records of a segment. `_scan.c` does the same faster."""
    bounds = [at]
    damaged = []
    while at + HEADER.size <= len(content):
        _, size = HEADER.unpack_from(content, at)
        if not size or at + HEADER.size + size > len(content):
            break
        if not is_record(content, ordinal, at, len(content)):
            damaged.append(len(bounds) - 1)
        at += HEADER.size + size
        bounds.append(at)
    return bounds, damaged
