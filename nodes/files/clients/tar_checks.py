"""The checksums that `zactor fs save` adds to a tar archive. Other tar programs ignore them.

tar has a checksum of each 512-byte header. It has no checksum of the content, or of the pax records, which hold long
names, times and attributes. So `save` uses two free places:

- The *name* of each pax header, which no tar program uses, has the CRC32C of the header's records.
- The pax record `comment` of a file has the checksum of the content. The file system knows nearly all of it already
  (`Reader.checksums`), so it can stand before the content. A damaged file is thus refused before it replaces another.
"""

from __future__ import annotations

import itertools
import re
import tarfile
from collections.abc import Iterable, Iterator
from typing import TypeAlias

from zactor.storage.tar_reader import DamagedArchive, TarReader, padded
from zactor.system.checksum import crc32c

from ..chunks import block_checksums, file_checksum, seal_crc
from ..messages import BLOCK_SIZE
from .source import Readable

RECORD_SIZE = 10_240
"""The record size of tar, 20 blocks. `zactor fs save` pads an archive to a multiple of this size."""

WRITER = "zactor "
"""The first word of the comment with which `zactor fs save` opens an archive."""

# Fields of a ustar header.
_SIZE = slice(124, 135)
_CHECKSUM = slice(148, 156)
_TYPE = slice(156, 157)

_COMMENT = re.compile(r"crc32c ([0-9a-f]{8})((?: [1-9]\d{0,9}x[1-9]\d{0,4})*)")
"""The comment of a file: its checksum, and the sizes of its chunks as runs of SIZExCOUNT."""


class DamagedContent(Exception):
    """The content of one member differs from its saved checksum. The later members can still be read."""


ArchiveItem: TypeAlias = tarfile.TarInfo | bytes | DamagedContent


def read_archive(source: Readable) -> Iterator[ArchiveItem]:
    """Yield the header of each member, and after a file's header its content in pieces. Blocks.

    If a file's content is damaged, a `DamagedContent` comes in the place of the last piece. Raises as `TarReader` does.
    """
    reader = TarReader(source, "the archive")
    for info, pieces in reader.members():
        yield info
        check = ContentCheck(info.pax_headers.get("comment", "") if reader.is_sealed else "")
        left = info.size
        for piece in pieces:
            check.add(piece)
            left -= len(piece)
            yield piece if left or check.is_right else DamagedContent("is damaged in the archive, and is left out")
    end = reader.position - tarfile.BLOCKSIZE
    if any(piece.count(0) != len(piece) for piece in reader.rest()):
        hint = "Either a header is damaged, or several archives were concatenated and must be restored one by one"
        raise DamagedArchive(f"there is more data after the end-of-archive marker at byte {end}. {hint}")
    is_from_save = f" comment={WRITER}".encode() in reader.global_records
    if is_from_save and reader.position % RECORD_SIZE:
        raise DamagedArchive(
            f"the archive stops after {reader.position} bytes, in the middle of its end-of-archive marker"
        )


def sealed(headers: bytes) -> bytes:
    """Return a member's headers, with the checksum of the pax records written into the name of the pax header."""
    # The bytes are patched directly: to parse and write the header with `tarfile` makes small files a third slower.
    if headers[_TYPE] not in (tarfile.XHDTYPE, tarfile.XGLTYPE):
        return headers
    first = bytearray(headers[: tarfile.BLOCKSIZE])
    rest = headers[tarfile.BLOCKSIZE :]
    records = rest[: padded(int(first[_SIZE], 8))]
    name = b"././@PaxHeader.zactor-%08x" % crc32c(records)
    first[: len(name)] = name
    first[_CHECKSUM] = b" " * 8  # tar sums the header with spaces in this field
    first[_CHECKSUM] = b"%06o\0 " % sum(first)
    return bytes(first) + rest


def is_saved_member(info: tarfile.TarInfo) -> bool:
    """Return whether `save` has written a member: it has a `content_comment`, or else that of the first header."""
    comment = info.pax_headers.get("comment", "")
    return comment.startswith(WRITER) or _COMMENT.fullmatch(comment) is not None


def content_comment(checksum: int, chunk_sizes: Iterable[int]) -> str:
    """Return the pax comment for a file: its checksum, and the sizes of the chunks over which that is computed."""
    runs = [f" {size}x{len(list(same))}" for size, same in itertools.groupby(chunk_sizes)]
    return f"crc32c {checksum:08x}{''.join(runs)}"


class ContentCheck:
    """Verifies the content of one member against its `content_comment`. Without such a comment any content passes."""

    def __init__(self, comment: str) -> None:
        found = _COMMENT.fullmatch(comment)
        self._expected = None if found is None else int(found[1], 16)
        self._chunk_sizes = _chunk_sizes("" if found is None else found[2])
        self._left = next(self._chunk_sizes, 0)  # the bytes that the present chunk still lacks
        self._open_block = b""  # the bytes of a block that is not complete yet
        self._block_crcs: list[int] = []  # of the present chunk
        self._chunk_crcs: list[int] = []

    def add(self, piece: bytes) -> None:
        """Add the next bytes of the content to the checksum."""
        while piece and self._left:
            part = piece[: self._left]
            piece = piece[self._left :]
            self._left -= len(part)
            part = self._open_block + part
            blocks_end = len(part)
            if self._left:  # only the last block of a chunk may be short
                blocks_end -= len(part) % BLOCK_SIZE
            self._block_crcs += block_checksums(part[:blocks_end])
            self._open_block = part[blocks_end:]
            if not self._left:
                self._chunk_crcs.append(seal_crc(self._block_crcs))
                self._block_crcs = []
                self._left = next(self._chunk_sizes, 0)

    @property
    def is_right(self) -> bool:
        """Whether the bytes added so far are the complete content, with the expected checksum."""
        return self._expected is None or (not self._left and file_checksum(self._chunk_crcs) == self._expected)


def _chunk_sizes(runs: str) -> Iterator[int]:
    for run in runs.split():
        size, _, count = run.partition("x")
        yield from itertools.repeat(int(size), int(count))
