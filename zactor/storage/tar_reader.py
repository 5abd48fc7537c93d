"""Reads a tar archive from a stream, and raises if the archive is cut or damaged.

Python's `tarfile` is too lenient for a restore. It takes a missing or damaged header for the end of the archive, skips
damaged pax records, and in a stream never reads the checksum at the end of compressed data. So this reader checks the
headers of each member before `tarfile` parses them, and requires the two zero blocks that end an archive (POSIX.1-2001,
pax). It also decompresses the stream itself: `tarfile` reads only the first of several compressed members, and has no
bound for memory. The reader blocks.
"""

from __future__ import annotations

import importlib
import io
import re
import tarfile
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Protocol, cast

from zactor.errors import UserError, ZactorError
from zactor.system.checksum import crc32c

if TYPE_CHECKING:
    from lzma import LZMADecompressor

READ_SIZE = 1 << 20
"""The most bytes that are read, and that a piece of content has."""

HEADERS_SIZE_MAX = 16 << 20
"""The most bytes in the headers of one member. The sizes of 65,536 chunks take 1 MiB."""

SEALED_NAME = re.compile(r"\./\./@PaxHeader\.zactor-([0-9a-f]{8})")
"""The name of a pax header that `zactor fs save` has sealed with the checksum of its records."""

_ZEROS = bytes(tarfile.BLOCKSIZE)
_PAX_TYPES = (tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.SOLARIS_XHDTYPE)
_NAME_TYPES = (tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK)
_PAX_RECORD = re.compile(rb"(\d{1,9}) [^=\n]+=")

_XZ_MAGIC = b"\xfd7zXZ\x00"

_COMPRESSIONS = {
    "gzip": rb"\x1f\x8b\x08",
    "bz2": rb"BZh[1-9]1AY&SY",
    "lzma": rb"\xfd7zXZ|\x5d\x00\x00\x80",
    "compression.zstd": rb"\x28\xb5\x2f\xfd",
}
"""The modules that read compressed streams, with the first bytes of such a stream. A Python may lack any of them."""


class DamagedArchive(Exception):
    """The stream is no tar archive, or is cut or damaged. No further member can be read."""


class ByteSource(Protocol):
    """A binary file that is open for reading."""

    def read(self, size: int, /) -> bytes | None:
        """Return up to `size` bytes, or b"" at the end of the file."""


class TarReader:
    """Reads the `members` of an archive, and then the `rest` of its stream. `name` is for errors.

    All methods raise `DamagedArchive`, and the errors of `source` and of `tarfile`. The constructor also raises
    `UserError`, for a compression that this Python lacks.
    """

    def __init__(self, source: ByteSource, name: str, encoding: str | None = None) -> None:
        self.is_sealed = False
        """Whether the pax records of the present member have a checksum."""
        self.global_records = b""
        """The first pax records for the whole archive."""
        self._stream = _decompressed(source, name)
        self._encoding = encoding

    @property
    def position(self) -> int:
        """The count of the archive's plain bytes that have been read."""
        return self._stream.tell()

    def members(self) -> Iterator[tuple[tarfile.TarInfo, Iterator[bytes]]]:
        """Yield the header of each member with the pieces of its content, up to the first block of the end mark."""
        archive: Any = None
        while True:
            headers = _HeaderCheck(self._stream)
            content_start = self.position + headers.size
            self.is_sealed = headers.is_sealed
            self.global_records = self.global_records or headers.global_records
            if headers.is_end:
                return
            archive = archive or tarfile.TarFile(fileobj=cast("Any", self._stream), encoding=self._encoding)
            info = archive.next()
            if info is None:
                raise DamagedArchive(f"the header before byte {self.position} is damaged")
            archive.members.clear()  # this list would grow with the archive
            if info.sparse is not None:
                _fix_sparse_member(archive, info, content_start)
            yield info, _content(archive, info)
            is_padded_with_zeros = self._stream.seek(archive.offset)
            if headers.is_sealed and not is_padded_with_zeros:
                raise DamagedArchive(f"the bytes after {info.name} are damaged")

    def rest(self) -> Iterator[bytes]:
        """Yield all bytes behind `members`. Only at their end does a decompression verify its checksum."""
        end = self.position + tarfile.BLOCKSIZE
        while piece := self._stream.read(READ_SIZE):
            yield piece
        if self.position < end:
            raise DamagedArchive(
                f"the end-of-archive marker is incomplete: the archive stops after {self.position} bytes"
            )


def padded(size: int) -> int:
    """Round a size up to a multiple of tar's block size, 512 bytes."""
    return size + -size % tarfile.BLOCKSIZE


def _fix_sparse_member(archive: tarfile.TarFile, info: tarfile.TarInfo, content_start: int) -> None:
    """Give a sparse member of GNU tar its true name and size.

    The pax records `path` and `size` describe the packed form, for programs that know no holes. `tarfile` lets them win
    over GNU's own records. There is a `path` for a long or unusual name, and a `size` from 8 GiB of packed bytes on.
    """
    records = info.pax_headers
    info.name = records.get("GNU.sparse.name", info.name)
    true_size = records.get("GNU.sparse.realsize", records.get("GNU.sparse.size"))
    if true_size is not None and "size" in records:
        info.size = int(true_size)
        archive.offset = content_start + padded(int(records["size"]))


def _content(archive: tarfile.TarFile, info: tarfile.TarInfo) -> Iterator[bytes]:
    content = archive.extractfile(info) if info.isreg() else None
    left = info.size
    while left and content is not None:
        piece = content.read(READ_SIZE)
        if not piece:  # `tarfile` notices a cut, but takes a negative size from a pax header
            raise DamagedArchive(f"the archive ends in the middle of {info.name}")
        left -= len(piece)
        yield piece


def _decompressed(source: ByteSource, name: str) -> _TarStream:
    """Return a stream of the archive's plain bytes. The first bytes tell the compressions apart."""
    stream = _TarStream(getattr(source, "read1", source.read))
    start = stream.read(tarfile.BLOCKSIZE)
    stream.give_back(start)
    module = next((module for module, magic in _COMPRESSIONS.items() if re.match(magic, start)), None)
    if module is None:
        return stream
    try:
        library = importlib.import_module(module)
    except ImportError:
        raise UserError(
            f"cannot read the compressed archive: this Python lacks the module {module}; decompress {name} first"
        ) from None
    file = _XzStreams(stream, library.LZMADecompressor) if start.startswith(_XZ_MAGIC) else library.open(stream)

    def read_some(size: int) -> bytes:
        if file.closed:
            return b""
        try:
            return cast("bytes", file.read1(size))  # when it fails, `read` drops the good bytes before the damage
        except Exception as problem:  # each module has errors of its own for damage
            if isinstance(problem, ZactorError) or getattr(problem, "errno", None):  # of the source
                raise
            if "Unknown frame descriptor" in str(problem):  # zstd: padding behind the frames, which gzip skips itself
                file.close()
                return b""
            raise DamagedArchive(str(problem) or type(problem).__name__) from None

    return _TarStream(read_some)


class _XzStreams:
    """Decompresses the streams of an xz file. `lzma.open` takes the zeros that may pad them for a cut stream.

    The .xz File Format, 2.2, allows that padding. As `lzma.open` does, this reader ignores other bytes at the end.
    """

    def __init__(self, source: _TarStream, new_decompressor: Callable[[], LZMADecompressor]) -> None:
        self.closed = False
        self._source = source
        self._new_decompressor = new_decompressor
        self._decompressor = new_decompressor()

    def read1(self, size: int) -> bytes:
        """Return up to `size` plain bytes, or b"" at the end. Raises EOFError and LZMAError."""
        while not self.closed:
            if self._decompressor.eof:
                self._begin_next_stream()
                continue
            compressed = b""
            if self._decompressor.needs_input and not (compressed := self._source.read(io.DEFAULT_BUFFER_SIZE)):
                raise EOFError("the archive ends in the middle of its compressed data")
            if plain := self._decompressor.decompress(compressed, size):
                return plain
        return b""

    def close(self) -> None:
        self.closed = True

    def _begin_next_stream(self) -> None:
        rest = self._decompressor.unused_data.lstrip(b"\0")
        while len(rest) < len(_XZ_MAGIC) and (more := self._source.read(io.DEFAULT_BUFFER_SIZE)):
            rest = (rest + more).lstrip(b"\0")
        if rest and _XZ_MAGIC.startswith(rest[: len(_XZ_MAGIC)]):
            self._source.give_back(rest)
            self._decompressor = self._new_decompressor()
        else:
            self.close()


class _HeaderCheck:
    """Reads and checks the headers of the next member, and then gives them back to the stream, for `tarfile`.

    At the end of the archive, `is_end` is set, and the first zero block is consumed. Raises `DamagedArchive`.
    """

    def __init__(self, stream: _TarStream) -> None:
        self.is_sealed = False  # the member's records have a checksum
        self.global_records = b""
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
        self.size = len(self._taken)  # of all headers of the member
        self.is_end = block == _ZEROS
        if self.is_end and has_extension_header:
            raise self._damaged()

    def _take(self, size: int) -> bytes:
        if not 0 <= size <= HEADERS_SIZE_MAX - len(self._taken):
            raise self._damaged()
        taken = self._stream.read(size)
        if len(taken) < size:
            raise DamagedArchive(
                f"the archive ends after {self._stream.tell()} bytes, without an end-of-archive marker"
            )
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
            self.global_records = body
        else:
            self.is_sealed = seal is not None

    def _damaged(self) -> DamagedArchive:
        return DamagedArchive(f"the header at byte {self._stream.tell() - len(self._taken)} is damaged")


class _TarStream:
    """Wraps a source as the file that `tarfile` and the decompressions need: `read` is short only at the end."""

    def __init__(self, read_some: Callable[[int], bytes | None]) -> None:
        self._buffer = memoryview(b"")
        self._given_back = b""
        self._position = 0
        self._read_some = read_some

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
            raise DamagedArchive(
                f"a header before byte {self._position} is invalid: it points to an earlier position in the archive"
            )
        has_only_zeros = True
        while self._position < position:
            passed = self.read(min(READ_SIZE, position - self._position))
            if not passed:
                raise DamagedArchive(f"the archive ends after {self._position} bytes, without an end-of-archive marker")
            has_only_zeros = has_only_zeros and passed.count(0) == len(passed)
        return has_only_zeros
