"""The bytes that a mount has written into a file, on the local disk, over a stored version that it does not fetch.

A draft is a sparse local file without a name, in which each byte has the offset that it has in the real file. The draft
*holds* the bytes that were written or filled in. Each other byte is that of the *base*, the stored version that the
mount has open; or it is zero, if the file was cut or has grown there.

A store sends only the bytes that are *dirty*, and the draft stays. So the writer reads its own bytes from the local
disk, and needs no pin on the version that it has just made.
"""

from __future__ import annotations

import errno
import os
import tempfile
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from pathlib import Path
from typing import IO

from ..operations import Span


class Extents:
    """A set of bytes of a file, as sorted intervals that do not touch. Each is a start and an end."""

    def __init__(self) -> None:
        self.size = 0
        self._starts: list[int] = []
        self._ends: list[int] = []

    def __len__(self) -> int:
        return len(self._starts)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return zip(self._starts, self._ends, strict=True)

    def add(self, start: int, end: int) -> None:
        """Add the bytes from `start` to `end`."""
        if self._ends and self._ends[-1] == start:  # most writes go on where the last one has ended
            self._ends[-1] = end
            self.size += end - start
        elif start < end:
            first = bisect_left(self._ends, start)
            stop = bisect_right(self._starts, end)
            if first < stop:
                start = min(start, self._starts[first])
                end = max(end, self._ends[stop - 1])
                self.size -= sum(self._ends[first:stop]) - sum(self._starts[first:stop])
            self.size += end - start
            self._starts[first:stop] = [start]
            self._ends[first:stop] = [end]

    def cut(self, size: int) -> None:
        """Remove the bytes from `size` on."""
        while self._ends and self._ends[-1] > size:
            start = self._starts.pop()
            self.size -= self._ends.pop() - start
            if start < size:
                self.add(start, size)

    def between(self, start: int, end: int) -> Iterator[tuple[int, int]]:
        """Yield the intervals of the set from `start` to `end`, cut to those bytes."""
        for index in range(bisect_right(self._ends, start), bisect_left(self._starts, end)):
            yield max(start, self._starts[index]), min(end, self._ends[index])

    def gaps(self, start: int, end: int) -> list[tuple[int, int]]:
        """Return the intervals from `start` to `end` that are not in the set."""
        found = []
        for first, last in (*self.between(start, end), (end, end)):
            if start < first:
                found.append((start, first))
            start = last
        return found

    def smallest_gaps(self, count: int) -> list[tuple[int, int]]:
        """Return the `count` smallest gaps between two intervals, in the order of the file."""
        gaps = sorted(zip(self._ends, self._starts[1:], strict=False), key=lambda gap: gap[1] - gap[0])
        return sorted(gaps[:count])


class Draft:
    """The local bytes of one open file, whose base has `size` bytes. Raises `OSError` if the local disk is full."""

    def __init__(self, folder: Path, size: int) -> None:
        self.held = Extents()
        self.dirty = Extents()  # what the next store sends; all of it is held
        self.base_size = size  # the bytes of the base from here on are cut off
        self.kept_size = size  # the same for the version that was stored last
        self.outdated_size = 0  # how many bytes were stored or cut off since the base
        self._folder = folder
        self._file = new_local_file(folder)
        self._descriptor = self._file.fileno()

    def close(self) -> None:
        """Drop the local file."""
        self._file.close()
        self._descriptor = -1  # the number may soon be that of another file

    def read(self, start: int, end: int) -> bytes:
        """Return the bytes from `start` to `end`, with zeros for those that the draft does not hold."""
        return os.pread(self._descriptor, end - start, start).ljust(end - start, b"\0")

    def missing(self, start: int, end: int) -> list[tuple[int, int]]:
        """Return the intervals from `start` to `end` whose bytes only the base has."""
        return self.held.gaps(start, min(end, self.base_size)) if start < self.base_size else []

    def write(self, content: bytes | memoryview, start: int) -> int:
        """Write at `start`, and return how many bytes the local disk has taken."""
        written = os.pwrite(self._descriptor, content, start)
        self.held.add(start, start + written)
        self.dirty.add(start, start + written)
        return written

    def write_all(self, content: bytes, start: int) -> None:
        """Write all of `content` at `start`."""
        if self.write(content, start) < len(content):
            raise OSError(errno.ENOSPC, f"the local disk of {self._folder} is full")

    def make_dirty(self, start: int, end: int) -> None:
        """Let the next store send the bytes from `start` to `end`, of which none is `missing`."""
        self.held.add(start, end)
        self.dirty.add(start, end)

    def truncate(self, size: int) -> None:
        """Cut the file, or let it grow by a hole."""
        os.ftruncate(self._descriptor, size)
        self.held.cut(size)
        self.dirty.cut(size)
        if size < self.kept_size:
            self.outdated_size += self.kept_size - size
            self.kept_size = size
            self.base_size = min(self.base_size, size)

    def whole(self, size: int) -> IO[bytes]:
        """Return the local file from its start, as the source of a put. The draft must hold all its `size` bytes."""
        os.ftruncate(self._descriptor, size)  # zeros at the end may be held without having been written
        self._file.seek(0)
        return self._file

    def note_store(self, size: int) -> None:
        """Note that the dirty bytes are stored, in a version of `size` bytes."""
        self.outdated_size += self.dirty.size
        self.dirty = Extents()
        self.kept_size = size


class DirtyBytes:
    """The dirty bytes of a draft one after the other, as the source of a put. It can seek, so a put can begin again."""

    def __init__(self, draft: Draft) -> None:
        self.spans: Sequence[Span] = [Span(start, end - start) for start, end in draft.dirty]
        self._draft = draft
        self._ends = list(accumulate([span.size for span in self.spans]))
        self._size = draft.dirty.size
        self._position = 0

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes of one span, or b"" at the end."""
        if self._position >= self._size:
            return b""
        index = bisect_right(self._ends, self._position)
        left = self._ends[index] - self._position
        start = self.spans[index].start + self.spans[index].size - left
        size = min(size, left)
        self._position += size
        return self._draft.read(start, start + size)

    def seekable(self) -> bool:
        """Return True."""
        return True

    def tell(self) -> int:
        """Return how many bytes come before the next one."""
        return self._position

    def seek(self, position: int) -> None:
        """Go on behind the first `position` bytes."""
        self._position = position


def new_local_file(folder: Path) -> IO[bytes]:
    """Return a file without a name, of which a mount that is killed leaves nothing."""
    return tempfile.TemporaryFile(dir=folder, buffering=0)
