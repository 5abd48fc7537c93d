"""Reads a tar archive from a stream, and raises if the archive is cut or damaged.

Python's `tarfile` is too lenient for a restore. It takes a missing or damaged header for the end of the archive, skips
damaged pax records, and in a stream never reads the checksum at the end of compressed data. So this reader checks the
headers of each member before `tarfile` parses them. It also requires the two zero blocks that end an archive
(POSIX.1-2001, pax), and reads on to the end of the stream. The reader blocks, so `tar.restore` runs it in a thread.
"""

from __future__ import annotations

import bz2
import gzip
import lzma
import re
import tarfile
from collections.abc import Callable, Iterator
from typing import Any, TypeAlias, cast

from zactor.system.checksum import crc32c

from ..messages import READ_SIZE
from .source import Readable
from .tar_checks import SEALED_NAME, ContentCheck, padded

RECORD_SIZE = 10_240
"""The record size of tar, 20 blocks. `zactor fs save` pads an archive to a multiple of this size."""

WRITER = "zactor "
"""The first word of the comment with which `zactor fs save` opens an archive."""

HEADERS_SIZE_MAX = 16 << 20
"""The most bytes in the headers of one member. The sizes of 65,536 chunks take 1 MiB."""

_ZEROS = bytes(tarfile.BLOCKSIZE)
_PAX_TYPES = (tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.SOLARIS_XHDTYPE)
_NAME_TYPES = (tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK)
_PAX_RECORD = re.compile(rb"(\d{1,9}) [^=\n]+=")

_COMPRESSIONS: tuple[tuple[re.Pattern[bytes], Callable[[Any], Readable]], ...] = (
    (re.compile(rb"\x1f\x8b\x08"), lambda stream: gzip.GzipFile(fileobj=stream, mode="rb")),
    (re.compile(rb"BZh[1-9]1AY&SY"), bz2.BZ2File),
    (re.compile(rb"\xfd7zXZ|\x5d\x00\x00\x80"), lzma.LZMAFile),
)


class DamagedArchive(Exception):
    """The stream is no tar archive, or is cut or damaged. No further member can be read."""


class DamagedContent(Exception):
    """The content of one member differs from its saved checksum. The later members can still be read."""


ArchiveItem: TypeAlias = tarfile.TarInfo | bytes | DamagedContent


def read_archive(source: Readable) -> Iterator[ArchiveItem]:
    """Yield the header of each member, and after a file's header its content in pieces.

    If a file's content is damaged, a `DamagedContent` comes in the place of the last piece. Raises `DamagedArchive`,
    and the errors of `source`, of `tarfile` and of the decompression.
    """
    stream = _decompressed(source)
    archive: tarfile.TarFile | None = None
    is_from_save = False
    while True:
        headers = _HeaderCheck(stream)
        is_from_save = is_from_save or headers.is_from_save
        if headers.is_end:
            break
        archive = archive or tarfile.TarFile(fileobj=cast("Any", stream))
        info = archive.next()
        if info is None:
            raise DamagedArchive(f"the header before byte {stream.tell()} is damaged")
        cast("Any", archive).members.clear()  # this list would grow with the archive
        yield info
        if info.isreg():
            comment = info.pax_headers.get("comment", "") if headers.is_sealed else ""
            yield from _content(archive, info, comment)
        is_padded_with_zeros = stream.seek(archive.offset)
        if headers.is_sealed and not is_padded_with_zeros:
            raise DamagedArchive(f"the bytes behind {info.name} are damaged")
    _check_end(stream, is_from_save=is_from_save)


def _content(archive: tarfile.TarFile, info: tarfile.TarInfo, comment: str) -> Iterator[bytes | DamagedContent]:
    content = archive.extractfile(info)
    check = ContentCheck(comment)
    left = info.size
    while left and content is not None:
        piece = content.read(READ_SIZE)
        if not piece:
            raise DamagedArchive(f"it ends within {info.name}")
        check.add(piece)
        left -= len(piece)
        yield piece if left or check.is_right else DamagedContent("is damaged in the archive, and is left out")


def _check_end(stream: _TarStream, *, is_from_save: bool) -> None:
    """Read the rest of the stream. Raise `DamagedArchive` if the end mark is cut, or if other bytes than zeros follow.

    Reading to the end also lets a decompression verify its checksum.
    """
    end = stream.tell() - tarfile.BLOCKSIZE
    while piece := stream.read(READ_SIZE):
        if piece.count(0) != len(piece):
            hint = "a header is damaged, or archives were joined, which have to be restored one by one"
            raise DamagedArchive(f"there is more behind the end mark at byte {end}: {hint}")
    if stream.tell() < end + 2 * tarfile.BLOCKSIZE or (is_from_save and stream.tell() % RECORD_SIZE):
        raise DamagedArchive(f"it ends within its end mark, after {stream.tell()} bytes")


def _decompressed(source: Readable) -> _TarStream:
    """Return a stream of the archive's plain bytes. The first bytes tell gzip, bzip2 and xz apart."""
    stream = _TarStream(source)
    start = stream.read(tarfile.BLOCKSIZE)
    stream.give_back(start)
    for magic, decompress in _COMPRESSIONS:
        if magic.match(start):
            return _TarStream(decompress(stream))
    return stream


class _HeaderCheck:
    """Reads and checks the headers of the next member, and then gives them back to the stream, for `tarfile`.

    At the end of the archive, `is_end` is set, and the first zero block is consumed. Raises `DamagedArchive`.
    """

    def __init__(self, stream: _TarStream) -> None:
        self.is_sealed = False  # the member's records have a checksum
        self.is_from_save = False  # the comment of `fs save` is among the headers
        self._stream = stream
        self._taken = b""
        has_extension_header = False  # a pax header or a long name has announced a member
        while (block := self._take(tarfile.BLOCKSIZE)) != _ZEROS:
            header = self._parse(block)
            if header.type not in (*_PAX_TYPES, *_NAME_TYPES):
                stream.give_back(self._taken)
                break
            has_extension_header = has_extension_header or header.type != tarfile.XGLTYPE
            body = self._take(padded(header.size))
            if header.type in _PAX_TYPES:
                self._check_records(header, body)
        self.is_end = block == _ZEROS
        if self.is_end and has_extension_header:
            raise self._damaged()

    def _take(self, size: int) -> bytes:
        if not 0 <= size <= HEADERS_SIZE_MAX - len(self._taken):
            raise self._damaged()
        taken = self._stream.read(size)
        if len(taken) < size:
            raise DamagedArchive(f"it ends after {self._stream.tell()} bytes, without an end mark")
        self._taken += taken
        return taken

    def _parse(self, block: bytes) -> tarfile.TarInfo:
        try:
            header = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
        except tarfile.HeaderError as error:
            raise self._damaged() from error
        if header.size < 0:
            raise self._damaged()
        return header

    def _check_records(self, header: tarfile.TarInfo, body: bytes) -> None:
        """Check the checksum of a pax header, if it has one, and that each record has the form `LENGTH KEY=VALUE`."""
        seal = SEALED_NAME.fullmatch(header.name)
        if seal is not None and int(seal[1], 16) != crc32c(body):
            raise self._damaged()
        start = 0
        while start < header.size:
            record = _PAX_RECORD.match(body, start)
            end = start if record is None else start + int(record[1])
            if record is None or not record.end() < end <= header.size or body[end - 1 : end] != b"\n":
                raise self._damaged()
            start = end
        if header.type == tarfile.XGLTYPE:
            self.is_from_save = f" comment={WRITER}".encode() in body
        else:
            self.is_sealed = seal is not None

    def _damaged(self) -> DamagedArchive:
        return DamagedArchive(f"the header at byte {self._stream.tell() - len(self._taken)} is damaged")


class _TarStream:
    """Wraps a source as the file that `tarfile` and the decompressions need: `read` is short only at the end."""

    def __init__(self, source: Readable) -> None:
        self._buffer = memoryview(b"")
        self._given_back = b""
        self._position = 0
        # `read1` is better: when a decompression fails, its `read` drops the good bytes before the damage.
        self._read_some = getattr(source, "read1", source.read)

    def read(self, size: int) -> bytes:
        again = self._given_back[:size]
        self._given_back = self._given_back[size:]
        parts: list[bytes | memoryview] = [again]
        size -= len(again)
        self._position += len(again)
        while size > 0:
            if not self._buffer:
                self._buffer = memoryview(self._read_some(READ_SIZE) or b"")
            if not self._buffer:
                break
            part = self._buffer[:size]
            self._buffer = self._buffer[size:]
            parts.append(part)
            size -= len(part)
            self._position += len(part)
        return b"".join(parts)

    def give_back(self, content: bytes) -> None:
        """Undo the last reads, which returned `content`: the next `read` begins with those bytes again."""
        self._given_back = content + self._given_back
        self._position -= len(content)

    def tell(self) -> int:
        return self._position

    def seekable(self) -> bool:
        return False

    def seek(self, position: int) -> bool:
        """Skip forward to a position. Return whether all skipped bytes were zeros."""
        if position < self._position:
            raise DamagedArchive(f"a header before byte {self._position} leads backwards")
        has_only_zeros = True
        while self._position < position:
            passed = self.read(min(READ_SIZE, position - self._position))
            if not passed:
                raise DamagedArchive(f"it ends after {self._position} bytes, without an end mark")
            has_only_zeros = has_only_zeros and passed.count(0) == len(passed)
        return has_only_zeros
