"""The layout of a file's bytes: the chunks that a reader needs, and the spans that a writer sends."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter

from ..messages import FileRange, SourceChunk
from ..operations import SPANS_MAX, Chunk, Content, Span

_START = attrgetter("start")


class FileLayout:
    """The chunks of one version of a file by their ids, and the ranges of all its bytes in order."""

    def __init__(self, content: Content) -> None:
        self.chunks = {each.chunk: each for each in content.chunks}
        self.ranges = content.ranges or whole_ranges(content.chunks)

    def between(self, start: int, end: int) -> Iterator[FileRange]:
        """Yield the ranges of the bytes from `start` to `end`, cut to those bytes."""
        ranges = self.ranges
        first = bisect_right(ranges, start, key=_START) - 1
        for index in range(first if first > 0 else 0, len(ranges)):
            each = ranges[index]
            if start >= end or each.start >= end or each.start + each.size <= start:
                return
            yield each.within(start, end)


def whole_ranges(chunks: Iterable[Chunk | SourceChunk]) -> tuple[FileRange, ...]:
    """Return the ranges of a file that has all bytes of these chunks, in order."""
    ranges: list[FileRange] = []
    start = 0
    for each in chunks:
        ranges.append(FileRange(start, each.size, each.chunk, 0))
        start += each.size
    return tuple(ranges)


def with_marked_ends(spans: Sequence[Span]) -> tuple[Span, ...]:
    """Return the spans of a splice, each with its last byte as a span of its own. The ranges become one again.

    A file's checksum covers only the starts of the spans. So it would not tell `ab` and `c` from `a` and `bc`.
    """
    if not 1 < len(spans) <= SPANS_MAX // 2:
        return tuple(spans)
    halves = [(Span(each.start, each.size - 1), Span(each.start + each.size - 1, 1)) for each in spans]
    return tuple([half for pair in halves for half in pair if half.size])
