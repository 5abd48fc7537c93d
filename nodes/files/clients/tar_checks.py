"""The checksums that `fs save` adds to a tar archive. Other tars ignore them.

tar has a checksum of each 512-byte header, but none of the content or of pax records, which hold long names, times and
attributes. So the *name* of each pax header, which no tar uses, has the CRC32C of its records, and the record `comment`
of a file has the checksum of its content. That is the checksum which the file system has already (`file_checksum`), so
it can stand before the content, and a damaged file is refused before it replaces another one.
"""

from __future__ import annotations

import itertools
import re
import tarfile
from collections.abc import Iterable, Iterator

from crc32c import crc32c

from ..chunks import block_checksums, file_checksum, seal_crc
from ..messages import BLOCK_SIZE

SEALED_NAME = re.compile(r"\./\./@PaxHeader\.zactor-([0-9a-f]{8})")

# Fields of a ustar header.
_SIZE = slice(124, 135)
_CHECKSUM = slice(148, 156)
_TYPE = slice(156, 157)

_COMMENT = re.compile(r"crc32c ([0-9a-f]{8})((?: [1-9]\d{0,9}x[1-9]\d{0,4})*)")
"""The checksum of a file, and its chunks as runs of SIZExCOUNT."""


def sealed(headers: bytes) -> bytes:
    """Give the pax header at the beginning of a member's headers, if there is one, the name with its checksum."""
    # By hand, since parsing and writing the header with `tarfile` would make a save of small files a third slower.
    if headers[_TYPE] not in (tarfile.XHDTYPE, tarfile.XGLTYPE):
        return headers
    first, rest = bytearray(headers[: tarfile.BLOCKSIZE]), headers[tarfile.BLOCKSIZE :]
    name = b"././@PaxHeader.zactor-%08x" % crc32c(rest[: padded(int(first[_SIZE], 8))])
    first[: len(name)] = name
    first[_CHECKSUM] = b" " * 8
    first[_CHECKSUM] = b"%06o\0 " % sum(first)
    return bytes(first) + rest


def padded(size: int) -> int:
    """Round a size up to whole blocks of tar."""
    return size + -size % tarfile.BLOCKSIZE


def content_comment(checksum: int, chunk_sizes: Iterable[int]) -> str:
    """Return the comment of a file that has this checksum and these chunks."""
    runs = [f" {size}x{len(list(same))}" for size, same in itertools.groupby(chunk_sizes)]
    return f"crc32c {checksum:08x}{''.join(runs)}"


class ContentCheck:
    """Verifies the content of one member by its comment. Without such a comment every content is right."""

    def __init__(self, comment: str) -> None:
        found = _COMMENT.fullmatch(comment)
        self._expected = None if found is None else int(found[1], 16)
        self._sizes = _chunk_sizes("" if found is None else found[2])
        self._left = next(self._sizes, 0)  # of the present chunk
        self._rest = b""  # the beginning of a block
        self._blocks: list[int] = []
        self._chunks: list[int] = []

    def add(self, piece: bytes) -> None:
        """Take the next bytes of the content."""
        while piece and self._left:
            part, piece = piece[: self._left], piece[self._left :]
            self._left -= len(part)
            part = self._rest + part
            whole = len(part) - len(part) % BLOCK_SIZE if self._left else len(part)
            self._blocks += block_checksums(part[:whole])
            self._rest = part[whole:]
            if not self._left:
                self._chunks.append(seal_crc(self._blocks))
                self._blocks = []
                self._left = next(self._sizes, 0)

    @property
    def is_right(self) -> bool:
        """Whether the bytes so far are the whole content."""
        return self._expected is None or (not self._left and file_checksum(self._chunks) == self._expected)


def _chunk_sizes(runs: str) -> Iterator[int]:
    for run in runs.split():
        size, _, count = run.partition("x")
        yield from itertools.repeat(int(size), int(count))
