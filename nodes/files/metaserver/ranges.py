"""The ranges of one version of a file, in the columns that its record stores (`RangedFileInode`).

A file may have 50,000 ranges, and a store that changes one of them must not visit the others. So the ranges stay in
arrays, in which a bisection finds a byte. `RangeList.patched` copies the untouched ranges as slices of those arrays,
and tells which ranges have come and gone, so that only their references change.
"""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ..messages import HOLE, FileRange
from .tables import CHUNK_PART, RangedFileInode, SharedFileInode


class RangeEdit(NamedTuple):
    """A changed list of ranges. `added` and `removed` have the part of each range that has come or gone."""

    ranges: RangeList
    added: list[int]
    removed: list[int]


class RangeList:
    """The ranges of a file in order, without a gap. No range continues the one before: those two would be one."""

    def __init__(self) -> None:
        self.parts = array("Q")  # `CHUNK_PART` and the id of the chunk
        self.hole_size = 0
        self._ends = array("Q")  # in the file
        self._offsets = array("Q")  # in the chunk

    @classmethod
    def unpacked(cls, file: RangedFileInode) -> RangeList:
        """Return the ranges in a record."""
        ranges = cls()
        ranges.parts = _big_endian(file.parts)
        ranges.hole_size = file.hole_size
        ranges._ends = _big_endian(file.ends)
        ranges._offsets = _big_endian(file.offsets)
        return ranges

    def record(self, file: SharedFileInode) -> RangedFileInode:
        """Return a record with these ranges as its content, and with the other values of `file`."""
        return RangedFileInode(
            mode=file.mode,
            mtime_ns=file.mtime_ns,
            size=self.size,
            checksum=file.checksum,
            chunks=b"",
            attributes=file.attributes,
            parts=_packed(self.parts),
            log_id=file.log_id,
            ends=_packed(self._ends),
            offsets=_packed(self._offsets),
            hole_size=self.hole_size,
        )

    # --- reading
    def __len__(self) -> int:
        return len(self._ends)

    def __getitem__(self, index: int) -> FileRange:
        start = self._ends[index - 1] if index else 0
        return FileRange(start, self._ends[index] - start, self.parts[index] ^ CHUNK_PART, self._offsets[index])

    def __iter__(self) -> Iterator[FileRange]:
        return map(self.__getitem__, range(len(self)))

    @property
    def size(self) -> int:
        """The size of the file."""
        return self._ends[-1] if self._ends else 0

    def index_at(self, position: int) -> int:
        """Return the index of the range that has the byte at `position`. Behind the end, the number of ranges."""
        return bisect_right(self._ends, position)

    def between(self, start: int, end: int) -> Iterator[FileRange]:
        """Yield the ranges of the bytes from `start` to `end`, cut to those bytes."""
        stop = min(bisect_left(self._ends, end) + 1, len(self))
        return (self[index].within(start, end) for index in range(self.index_at(start), stop))

    def left_of(self, earlier: FileRange) -> Iterator[FileRange]:
        """Yield what the file still has of a range of an earlier version. The rest was overwritten or cut off."""
        for each in self.between(earlier.start, earlier.end):
            if each == earlier.within(each.start, each.end):
                yield each

    def used_sizes(self) -> dict[int, int]:
        """Return how many bytes the file has of each chunk, by the chunk's id."""
        used: dict[int, int] = {}
        start = 0
        for part, end in zip(self.parts, self._ends, strict=True):
            chunk = part ^ CHUNK_PART
            used[chunk] = used[chunk] + end - start if chunk in used else end - start
            start = end
        return used

    # --- changing
    def add(self, size: int, chunk: int = HOLE, offset: int = 0) -> None:
        """Add `size` bytes of a chunk from `offset` on, or a hole, to the end of the file."""
        if not size:
            return
        if chunk == HOLE:
            self.hole_size += size
        if self._ends and self.parts[-1] == CHUNK_PART | chunk:
            last = self[len(self) - 1]
            if chunk == HOLE or last.offset + last.size == offset:
                self._ends[-1] += size
                return
        self._ends.append(self.size + size)
        self.parts.append(CHUNK_PART | chunk)
        self._offsets.append(offset)

    def patched(self, patches: Iterable[FileRange], kept_size: int, size: int) -> RangeEdit:
        """Return the ranges of a file of `size` bytes: the first `kept_size` of this file, a hole, `patches` on top.

        The patches are sorted, do not overlap, and end within `size`.
        """
        new = RangeList()
        untouched: list[range] = []  # the indices of the ranges that are copied as they are
        copied: list[range] = []  # their indices in the new list
        for patch in (*patches, FileRange(size, 0, HOLE, 0)):
            indices = new._add_from(self, min(patch.start, kept_size))
            if indices:
                untouched.append(indices)
                copied.append(range(len(new) - 1 - len(indices), len(new) - 1))
            new.add(patch.start - new.size)
            new.add(patch.size, patch.chunk, patch.offset)
        added = new._outside(copied)
        removed = self._outside(untouched)
        new.hole_size = self.hole_size + _hole_size(added) - _hole_size(removed)
        return RangeEdit(new, parts_of(added), parts_of(removed))

    def _add_from(self, old: RangeList, end: int) -> range:
        """Add the bytes of `old` from this list's size up to `end`. Return the indices of the ranges in the middle.

        The first and the last range may be cut, or become one with a neighbour. Those between are copied as slices.
        """
        start = self.size
        if start >= end:
            return range(0)
        first = old.index_at(start)
        last = old.index_at(end - 1)
        head = old[first].within(start, end)
        self.add(head.size, head.chunk, head.offset)
        if first < last:
            self.parts += old.parts[first + 1 : last]
            self._ends += old._ends[first + 1 : last]
            self._offsets += old._offsets[first + 1 : last]
            tail = old[last].within(start, end)
            self.add(tail.size, tail.chunk, tail.offset)
        return range(first + 1, last)

    def _outside(self, runs: Sequence[range]) -> list[FileRange]:
        """Return the ranges whose indices are in none of these sorted runs."""
        found: list[FileRange] = []
        done = 0
        for run in (*runs, range(len(self), len(self))):
            found += map(self.__getitem__, range(done, run.start))
            done = run.stop
        return found


def parts_of(ranges: Iterable[FileRange]) -> list[int]:
    """Return the part to which each of these ranges refers."""
    return [CHUNK_PART | each.chunk for each in ranges]


def _hole_size(ranges: Iterable[FileRange]) -> int:
    return sum([each.size for each in ranges if each.chunk == HOLE])


def _packed(numbers: array[int]) -> bytes:
    return _big_endian(numbers.tobytes()).tobytes()


def _big_endian(content: bytes) -> array[int]:
    """Convert numbers of 8 bytes between this computer's byte order and the stored one, which `pack_parts` has."""
    numbers = array("Q", content)
    if sys.byteorder == "little":
        numbers.byteswap()
    return numbers
