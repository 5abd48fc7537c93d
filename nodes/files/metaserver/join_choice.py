"""Chooses the ranges of a file that are worth a join. A join rewrites bytes, so it must pay for them.

Appends leave many small chunks, of which the file has all bytes. `choose_run` joins them so that each byte is rewritten
only a few times, however long the file gets.

Overwrites *cut* chunks: the file has only some of their bytes. Each range then costs every reader a request, and the
other bytes of the chunk take space. `choose_cut_run` joins where those two costs together are above the bytes to write.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from ..messages import HOLE, PAGE_SIZE_MAX, FileRange

PARTS_LEAST = 4
"""The fewest whole chunks of a join. A chunk is small if so many of its size fit into one joined chunk."""

GROWTH = 4
"""A chunk joins later chunks only if it has at most this many times their bytes. So a byte is rewritten rarely."""

HOLE_SIZE_LEAST = 4_096
"""A join may fill a smaller hole with zeros. A local disk has no smaller holes either."""


class JoinPrices(NamedTuple):
    """How many bytes a join may write to save one range, and to free one byte."""

    per_range: int
    per_freed_byte: int


QUIET_PRICES = JoinPrices(256 << 10, 3)
"""A file at rest keeps about four ranges in a MiB at most, and takes at most 4/3 of its bytes."""

BUSY_PRICES = JoinPrices(32 << 10, 1)
"""A file that is being written will be cut again. So it may have eight times the ranges, and twice its bytes."""


class ChunkUse(NamedTuple):
    """The size of a chunk, and how many of its bytes a file has."""

    size: int
    used: int


def choose_run(sizes: Sequence[int], size_max: int) -> range:
    """Return the indices of the first consecutive small chunks that are worth a join, or an empty range.

    The chosen chunks have at most `size_max` bytes together.
    """
    for is_small, group in groupby(range(len(sizes)), lambda index: sizes[index] * PARTS_LEAST <= size_max):
        if not is_small:
            continue
        indices = list(group)
        start = indices[0]
        stop = indices[-1] + 1
        total = sum(sizes[start:stop])
        while start < stop and sizes[start] > GROWTH * (total - sizes[start]):
            total -= sizes[start]
            start += 1
        while total > size_max or stop - start > PAGE_SIZE_MAX:
            stop -= 1
            total -= sizes[stop]
        if stop - start >= PARTS_LEAST:
            return range(start, stop)
    return range(0)


def choose_cut_run(
    ranges: Sequence[FileRange], uses: Mapping[int, ChunkUse], size_max: int, prices: JoinPrices
) -> list[FileRange]:
    """Return the first consecutive ranges that are worth a join, with a cut chunk or a small hole among them; or none.

    The chosen ranges have at most `size_max` bytes together. Large holes between them are left out, and stay holes.
    """
    run = _Run(prices.per_range)
    for whole in ranges:
        if whole.chunk == HOLE and whole.size >= HOLE_SIZE_LEAST:
            run.gain -= prices.per_range  # the range behind the hole stays a range
            continue
        each = whole.within(whole.start, whole.start + size_max)
        if run.gain <= -prices.per_range or run.size + each.size > size_max or len(run.ranges) == PAGE_SIZE_MAX:
            if run.best_count:
                break
            run = _Run(prices.per_range)
        use = uses.get(each.chunk)
        freed = 0 if use is None else each.size * max(0, use.size - use.used) // use.used  # its share of the chunk
        gain = prices.per_range + prices.per_freed_byte * freed - each.size
        run.add(each, gain, is_cut=use is None or whole.size < use.size)
    return run.ranges[: run.best_count]


class _Run:
    """Consecutive ranges, what their join would gain in bytes, and how many of the first ones would gain most."""

    def __init__(self, range_price: int) -> None:
        self.ranges: list[FileRange] = []
        self.size = 0
        self.gain = -range_price  # the joined chunk is a range, too
        self.best_count = 0
        self._best_gain = 0
        self._has_cut = False

    def add(self, added: FileRange, gain: int, *, is_cut: bool) -> None:
        self.ranges.append(added)
        self.size += added.size
        self.gain += gain
        self._has_cut = self._has_cut or is_cut
        if self._has_cut and self.gain > self._best_gain:
            self._best_gain = self.gain
            self.best_count = len(self.ranges)
