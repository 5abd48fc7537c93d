"""The checksums of chunks and files, and the layout of a chunk's file: the content, followed by a footer.

A disk can return wrong bytes without an error, or the right bytes of another file. So every block of 64 KiB has a
checksum (GFS 5.2), and no byte is trusted unless a checksum covers the byte. The checksums form a tree:

    block    the CRC32C of the block's bytes                        `block_checksums`
    chunk    the CRC32C of the checksums of the chunk's blocks      `seal_crc`
    file     the CRC32C of the checksums of the file's chunks       `file_checksum`

The footer has the checksums of the blocks (u32, little endian), and then a tail of fixed size: the chunk's id and size,
`MAGIC`, `VERSION`, and the CRC32C of the footer up to there. The footer is at the end, so that a server writes a chunk
in a single pass.

The name of a sealed chunk's file repeats id, size and `seal_crc`. So a server learns its chunks from a listing of the
folder, and notices the footer of another chunk. The name of an unsealed chunk has the version of the chain instead.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Generator, Iterable, Sequence

import msgspec

from zactor.errors import Corrupt
from zactor.system.checksum import crc32c

from .messages import BLOCK_SIZE, CHUNK_SIZE_MAX

MAGIC = b"zchk"
VERSION = 2

TAIL = struct.Struct("<QQ4sII")
CHECKSUM_SIZE = 4

_SEALED_FILE = re.compile(r"([0-9a-f]{16})\.([0-9a-f]{8})\.([0-9a-f]{8})\.chunk")
_PARTIAL_FILE = re.compile(r"([0-9a-f]{16})\.([0-9a-f]{8})\.tmp")


class SealedName(msgspec.Struct, frozen=True):
    """The file name of a sealed chunk, `ID.SIZE.CRC.chunk`, as fields. `str` returns the name."""

    chunk: int
    size: int
    crc: int

    def __str__(self) -> str:
        return f"{self.chunk:016x}.{self.size:08x}.{self.crc:08x}.chunk"

    @classmethod
    def parse(cls, file: str) -> SealedName | None:
        """Return the fields of a file name, or None if the name is not that of a sealed chunk."""
        matched = _SEALED_FILE.fullmatch(file)
        return None if matched is None else cls(*(int(part, 16) for part in matched.groups()))


class PartialName(msgspec.Struct, frozen=True):
    """The file name of a chunk that is being written, `ID.VERSION.tmp`, as fields. `str` returns the name."""

    chunk: int
    version: int

    def __str__(self) -> str:
        return f"{self.chunk:016x}.{self.version:08x}.tmp"

    @classmethod
    def parse(cls, file: str) -> PartialName | None:
        """Return the fields of a file name, or None if the name is not that of a chunk that is being written."""
        matched = _PARTIAL_FILE.fullmatch(file)
        return None if matched is None else cls(*(int(part, 16) for part in matched.groups()))


# --- checksums
def block_count(size: int) -> int:
    """Return how many blocks `size` bytes need. The last block may be short."""
    return -(-size // BLOCK_SIZE)


def block_checksums(content: bytes | memoryview) -> tuple[int, ...]:
    """Return the CRC32C of each block of `content`, which must begin at the boundary of a block."""
    if len(content) <= BLOCK_SIZE:
        return (crc32c(content),) if content else ()
    view = memoryview(content)
    return tuple([crc32c(view[start : start + BLOCK_SIZE]) for start in range(0, len(view), BLOCK_SIZE)])


def bad_block(content: bytes, checksums: Sequence[int]) -> int | None:
    """Return the index of the first block of `content` that does not match its checksum, or None if all match.

    If only the numbers of blocks and checksums differ, the first block without a partner is the bad block.
    """
    found = block_checksums(content)
    if found == tuple(checksums):
        return None
    for index, (actual, expected) in enumerate(zip(found, checksums, strict=False)):
        if actual != expected:
            return index
    return min(len(found), len(checksums))


def pack_checksums(checksums: Sequence[int]) -> bytes:
    """Return checksums as the bytes that a footer stores: u32, little endian."""
    return struct.pack(f"<{len(checksums)}I", *checksums)


def unpack_checksums(packed: bytes, first: int = 0, count: int | None = None) -> tuple[int, ...]:
    """Return `count` of the packed checksums, from the index `first` on. With None, return all from there on."""
    if count is None:
        count = len(packed) // CHECKSUM_SIZE - first
    return struct.unpack_from(f"<{count}I", packed, first * CHECKSUM_SIZE)


def seal_crc(checksums: Sequence[int]) -> int:
    """Return the checksum of a whole chunk, large or small, from the checksums of the chunk's blocks."""
    return int(crc32c(pack_checksums(checksums)))


def content_crc(content: bytes) -> int:
    """Return the checksum of a whole chunk (`seal_crc`) from the chunk's bytes."""
    return seal_crc(block_checksums(content))


def file_checksum(crcs: Sequence[int], before: int = 0) -> int:
    """Return the checksum of a file from the checksums of the file's chunks. An empty file has the checksum 0.

    For an append, `crcs` are those of the new chunks, and `before` is the file's checksum so far.
    """
    return int(crc32c(pack_checksums(crcs), before))


# --- the footer
def footer_size(size: int) -> int:
    """Return the size in bytes of the footer behind a chunk of `size` bytes."""
    return block_count(size) * CHECKSUM_SIZE + TAIL.size


def file_size(size: int) -> int:
    """Return the size in bytes of the file that stores a chunk of `size` bytes, with the footer."""
    return size + footer_size(size)


def write_footer(chunk: int, size: int, checksums: Sequence[int]) -> bytes:
    """Return the footer for a chunk with this id, this size and these checksums of blocks."""
    body = pack_checksums(checksums) + struct.pack("<QQ4sI", chunk, size, MAGIC, VERSION)
    return body + crc32c(body).to_bytes(4, "little")


def read_footer(footer: bytes, name: SealedName) -> bytes:
    """Return the packed checksums in a footer. Raises `Corrupt` if the footer is damaged, or is of another chunk."""
    if len(footer) != footer_size(name.size) or name.size > CHUNK_SIZE_MAX:
        raise Corrupt(f"the chunk's footer has {len(footer)} bytes; expected {footer_size(name.size)}")
    chunk, size, magic, version, checksum = TAIL.unpack(footer[-TAIL.size :])
    if magic != MAGIC or crc32c(footer[:-4]) != checksum:
        raise Corrupt("the chunk's footer is damaged")
    if version != VERSION:
        raise Corrupt(f"the footer has version {version}, but only version {VERSION} is supported")
    packed = footer[: -TAIL.size]
    if (chunk, size, crc32c(packed)) != (name.chunk, name.size, name.crc):
        raise Corrupt(f"the footer belongs to a different chunk: {chunk:016x}, of {size} bytes")
    return packed


def verified_file(file: str, pieces: Iterable[bytes]) -> Generator[bytes, None, bool]:
    """Yield the pieces of a file that `zactor save` copies. Return False if it is a sealed chunk with damage."""
    name = SealedName.parse(file)
    if name is None:
        yield from pieces
        return True
    checksums: list[int] = []
    size = 0
    footer = b""
    for piece in pieces:
        yield piece
        content = memoryview(piece)[: name.size - size]
        footer += piece[len(content) :]
        if begun := size % BLOCK_SIZE:
            checksums[-1] = crc32c(content[: BLOCK_SIZE - begun], checksums[-1])
            content = content[BLOCK_SIZE - begun :]
        checksums += block_checksums(content)
        size = min(size + len(piece), name.size)
    return footer == write_footer(name.chunk, name.size, checksums)
