"""Puts a stream so that its long runs of zeros become holes. `zactor fs restore` needs that: tar has holes as zeros.

Only a `SpliceFile` makes holes, and it neither replaces a name as a put does, nor sets attributes. So one request
splices the bytes into a file with a name of its own, and lets `Compose` give that file the wanted name. Nobody sees the
first name. A stream without such runs becomes a plain file.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Iterator

from ..escaping import spell
from ..messages import READ_SIZE
from ..operations import (
    SPANS_MAX,
    Begin,
    Begun,
    Denied,
    GetStat,
    Guard,
    Place,
    Remove,
    Reserved,
    ReserveIds,
    Settings,
    Span,
    SpliceFile,
    Stat,
    Written,
)
from ..paths import split
from .client import IdClient
from .layout import with_marked_ends
from .metadata import MetadataClient, NewFile, refusal

PAGE_SIZE = 4_096
"""Zeros are looked for in pages of this size. A local disk has no smaller holes either."""

RUN_SIZE_MIN = 64 << 10
"""The fewest zeros that become a hole in a file that would fit without holes. Each hole costs readers a request."""

FREE_HOLES = SPANS_MAX * 9 // 10
"""The number of holes after which only long runs become holes, so that some holes are left for the rest of the file."""

_ZERO_PAGE = bytes(PAGE_SIZE)


class HoleFinder:
    """Divides a stream of `size` bytes into spans and holes. Pure.

    A hole has `run_size_min` zeros or more. `spans` has at most `SPANS_MAX` spans, and is complete after `end`.
    """

    def __init__(self, size: int, run_size_min: int) -> None:
        self.spans: list[Span] = []
        self.run_size_min = run_size_min
        self._size = size
        self._position = 0  # of the next byte that `add` gets
        self._zeros = 0  # before that position, of which it is still open whether they are a hole

    def add(self, piece: bytes) -> Iterator[bytes]:
        """Take the next bytes, and yield those that are now known to be in a span."""
        start = 0
        if _ZERO_PAGE in piece:
            for page in range(0, len(piece), PAGE_SIZE):
                if piece.startswith(_ZERO_PAGE, page):
                    yield from self._add_content(piece[start:page])
                    self._zeros += PAGE_SIZE
                    self._position += PAGE_SIZE
                    start = page + PAGE_SIZE
        yield from self._add_content(piece[start:])

    def end(self) -> Iterator[bytes]:
        """Yield the zeros at the end of the stream, unless they are a hole."""
        yield from self._end_run()

    def _add_content(self, content: bytes) -> Iterator[bytes]:
        if content:
            yield from self._end_run()
            self._extend(self._position, len(content))
            self._position += len(content)
            yield content

    def _end_run(self) -> Iterator[bytes]:
        """Decide whether the zeros before the present position are a hole. If not, yield them."""
        size = self._zeros
        self._zeros = 0
        start = self._position - size
        least = self.run_size_min
        if len(self.spans) >= FREE_HOLES:  # the last span that is allowed can only follow a run that ends the file
            least = max(least, (self._size - start) // (SPANS_MAX - len(self.spans) + 1))
        if 0 < size < least:
            self._extend(start, size)
            for done in range(0, size, READ_SIZE):
                yield bytes(min(READ_SIZE, size - done))

    def _extend(self, start: int, size: int) -> None:
        if self.spans and self.spans[-1].start + self.spans[-1].size == start:
            last = self.spans.pop()
            self.spans.append(Span(last.start, last.size + size))
        else:
            self.spans.append(Span(start, size))


async def put_sparse(by_id: IdClient, pieces: AsyncIterable[bytes], size: int, file: NewFile) -> Stat:
    """Store `size` bytes as `file`, whole or not at all, with holes for runs of zeros. Raises as `FilesClient.put`.

    All metadata servers must know ranges. The last name of the file's path must be no symbolic link.
    """
    metadata = by_id.metadata
    # How much of the file is no hole is known only at its end. So reserve all, or one chunk, or very little.
    (begun,) = await metadata.change_all((Begin((size,)),))
    fits = isinstance(begun, Begun)
    if not fits:
        (begun,) = await metadata.change_all((Begin((None,)),))
    if not isinstance(begun, Begun):
        begun = await metadata.begin((PAGE_SIZE,))
    finder = HoleFinder(size, RUN_SIZE_MIN if fits else PAGE_SIZE)

    async def commit(written: Written) -> Stat:
        if written.size == size:
            return await metadata.change(file.commit(written.inode, written.checksum, written.chunks), Stat)
        return await _commit_with_holes(metadata, written, with_marked_ends(finder.spans), size, file)

    return await by_id.upload(_without_holes(pieces, finder), begun, size, commit)


async def _without_holes(pieces: AsyncIterable[bytes], finder: HoleFinder) -> AsyncIterator[bytes]:
    async for piece in pieces:
        yield b""  # keeps the put alive during a long hole, and while the source stalls
        for content in finder.add(piece):
            yield content
    for content in finder.end():
        yield content


async def _commit_with_holes(
    metadata: MetadataClient, written: Written, spans: tuple[Span, ...], size: int, file: NewFile
) -> Stat:
    folder, _, _ = file.path.rpartition("/")
    parent = await metadata.latest(GetStat(folder or "/"), Stat)
    new_id = (await metadata.change(ReserveIds(Guard(), 1), Reserved)).first
    place = Place(parent.id, f".zactor-sparse-{new_id}")
    path = f"{folder}/{place.name}"
    split(spell(path))  # if that path is too long, the file could be made, but neither renamed nor removed
    splice = SpliceFile(Guard(), new_id, written, Settings(), place=place, size=size, spans=spans)
    # If the file does not get its name, `Remove` frees its bytes.
    spliced, composed, _ = await metadata.change_all((splice, file.compose((path,)), Remove(path)))
    if isinstance(spliced, Denied):
        raise refusal(spliced)
    if not isinstance(composed, Stat):
        raise refusal(composed)
    return composed
