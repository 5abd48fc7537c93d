"""Messages between clients, the metadata server and the file servers, and their errors.

Names are changed and looked up by `Submit` and `Query` (`zactor.replication.messages`) with what `operations.py` has
in their bodies; here are the messages of the file servers. All sizes and offsets are bytes, all checksums CRC32C. The
limits on what one message may carry are here.
"""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from zactor.errors import Refused
from zactor.message import Bulk, Message, Ref

BLOCK_SIZE = 64 << 10
"""Bytes that one checksum covers."""

SMALL_SIZE_MAX = BLOCK_SIZE
"""The largest file that is one record of a segment. A larger one has chunks of its own."""

FRAME_SIZE = 256 << 10
"""Bytes in one message to a file server. Larger ones cost the servers more and gain nothing on a real disk."""

READ_SIZE = 1 << 20
"""Bytes in one message from a file server: larger reads are cheaper."""

CHUNK_SIZE_MAX = 64 << 20
"""The largest chunk, as in GFS: a chunk costs an entry in memory, a file, and a sync or two."""

CHUNKS_MAX = 50_000
"""Chunks of one file, so that its entry fits into one message: 3 TiB of chunks of the largest size."""

INDEX_BITS = 16
"""The bits of a chunk's id for its index in its file; the inode of the file is above them. So the id names its file,
and since inodes are never assigned twice, neither are chunk ids."""

ATTRIBUTES_SIZE_MAX = 4 << 10
"""Most bytes of the attributes of a file, names and values together."""

COPIES_MAX = 8
PAGE_SIZE_MAX = 1_000
"""Most names or chunks in one answer."""

BUCKETS = 64
"""The number of parts in which the holdings of a file server are compared. A chunk's part is its inode modulo this."""

Size = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
Checksum = Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)]
ChunkId = Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)]
Version = Annotated[int, msgspec.Meta(ge=1, le=(1 << 31) - 1)]
Volume = Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)]
Chain = Annotated[tuple[Ref[Any], ...], msgspec.Meta(max_length=COPIES_MAX)]
"""The servers behind this one, in order. Each forwards a request to the first, with the rest as its chain."""


def chunk_id(inode: int, index: int) -> int:
    """The id of the chunk at that index of a file, from 0 on."""
    return inode << INDEX_BITS | index


def inode_of(chunk: int) -> int:
    """The inode of the file that a chunk is part of."""
    return chunk >> INDEX_BITS


# --- refusals
class NotFound(Refused):
    """No file or folder has that name."""


class AlreadyExists(Refused):
    """The name exists already, and was not to be replaced."""


class OtherVersion(Refused):
    """The name has another file than the expected one."""


class AttributesTooLarge(Refused):
    """The attributes of a file are more than `ATTRIBUTES_SIZE_MAX` bytes."""


class NotAFolder(Refused):
    """A part of the path, or what was to be listed, is a file."""


class IsAFolder(Refused):
    """The name is a folder, where a file was expected."""


class NotEmpty(Refused):
    """The folder has something in it."""


class BadPath(Refused):
    """The path is not one that a file can have."""


class Loop(Refused):
    """Symbolic links lead in a circle, or a folder would be moved below itself."""


class NoRoom(Refused):
    """ENOSPC: no file server has free space, or too few of them are there for all copies."""


class FileTooLarge(Refused):
    """The file would need more than `CHUNKS_MAX` chunks."""


class LeaseExpired(Refused):
    """The put was given up: its client was silent for too long, or abandoned it."""


class TooMany(Refused):
    """A session holds as many puts or pins as one may; end some."""


class BadCommit(Refused):
    """A put cannot be committed: its chunks are not those that it was given, are on too few servers, or are no part of
    a file.
    """


class StaleVersion(Refused):
    """The chain of the chunk is another one by now; ask for the new one."""


class MissingChunk(Refused):
    """The file server has no such chunk, or not in the state that this needs."""


class BadFrame(Refused):
    """A frame is too large, empty, or not the next one of its chunk."""


class ChainBroken(Refused):
    """A server behind this one in the chain did not do its part. The text says which one, and why."""


class WrongVolume(Refused):
    """The file server keeps chunks for another metadata server, or for none yet, or is the store of another server."""


class Superseded(Refused):
    """The file server knows a later leader, or a later state, of the metadata server."""


class Replaced(Refused):
    """The file was replaced or removed while it was being read."""


# --- values
class Piece(msgspec.Struct, frozen=True, array_like=True):
    """Bytes of a chunk, and the checksum of each of their blocks as it was when the chunk was sealed."""

    content: Bulk
    checksums: tuple[Checksum, ...]


class HeldChunk(msgspec.Struct, frozen=True, array_like=True):
    """A chunk on a file server. `crc` is 0 until it is sealed."""

    chunk: ChunkId
    size: Size
    crc: Checksum
    is_sealed: bool


class HeldPage(msgspec.Struct, frozen=True, array_like=True):
    """A part of a list of chunks, sorted by id. When `more`, ask again with `after` the last one."""

    chunks: tuple[HeldChunk, ...]
    more: bool


class Inventory(msgspec.Struct, frozen=True, array_like=True):
    """A summary of a file server and its chunks.

    `store` is a number that its disk was given once. `room`: bytes that it can take beside what is sealed; 0 when it
    cannot write. `digests`: of each bucket, all `held_digest` of its sealed chunks in one XOR. `damaged`: chunks that
    were quarantined since they are not what was sealed, and wait for a copy. `partials`: a page of those not sealed.
    `is_behind`: its folder was lost or older, and no survey has confirmed that it has all chunks again.
    """

    store: Volume
    zone: str
    capacity: Size
    used: Size
    room: Size
    digests: tuple[int, ...]
    damaged: tuple[ChunkId, ...]
    partials: tuple[ChunkId, ...]
    is_behind: bool = False


# --- from clients, and from server to server along a chain
class WriteChunk(Message[None], repeated=True):
    """The next frame of a chunk that is being written; the first one, at offset 0, makes it. On the bulk lane.

    `content` is whole blocks, but for the chunk's last; `checksums` has one for each. Answered when this server and
    all behind it have taken it and all that came before it, which is a cumulative acknowledgement. Raises
    `StaleVersion`, `MissingChunk`, `BadFrame`, `Corrupt`, `NoRoom`, `WrongVolume`, `ChainBroken`.
    """

    chunk: ChunkId
    version: Version
    chain: Chain
    offset: Size
    content: Bulk
    checksums: tuple[Checksum, ...]


class SealChunk(Message[None], repeated=True):
    """Seals a complete chunk with this size and checksum. The answer comes when it is durable on the whole chain.

    `crc` is `chunks.seal_crc` of the checksums of all blocks. Sealing again what is sealed so is done, too. Raises
    what `WriteChunk` does.
    """

    chunk: ChunkId
    version: Version
    chain: Chain
    size: Size
    crc: Checksum


class ReopenChunk(Message[HeldChunk], repeated=True):
    """Continues a chunk whose chain broke under a higher version, cut to `size` bytes, whole blocks.

    One that is sealed stays sealed, and reports that. From here on older versions are refused. Raises `StaleVersion`,
    `MissingChunk` when fewer bytes are there.
    """

    chunk: ChunkId
    version: Version
    size: Size


class StoreSmall(Message[None], repeated=True):
    """Store a whole chunk of at most `SMALL_SIZE_MAX` bytes. Answered when it is durable here: it has no chain.

    `crc` is `chunks.seal_crc`, as of any chunk. Storing again what is there is done, too. Raises `Corrupt`, `NoRoom`,
    `WrongVolume`, `BadFrame`.
    """

    chunk: ChunkId
    content: bytes
    crc: Checksum


class ReadChunk(Message[Piece], repeated=True):
    """Reads up to `size` (at most `READ_SIZE`) bytes of a sealed chunk; `offset` is a multiple of `BLOCK_SIZE`.

    Raises `MissingChunk`, `BadFrame`, `Corrupt` with the block that is wrong.
    """

    chunk: ChunkId
    offset: Size
    size: Size


class ReadChecksums(Message[bytes], repeated=True):
    """Reads the checksums of all blocks of a sealed chunk, u32 little endian. Raises `MissingChunk`, `Corrupt`."""

    chunk: ChunkId


class CopyChunk(Message[None], repeated=True):
    """Fetch a sealed chunk from one of `sources`, trying each. Answered when it is durable here with this size and
    checksum.

    One that is damaged here is replaced, or read again if no source has it; one that is right is left. Raises
    `MissingChunk` and `Corrupt` when nobody has it so, `NoRoom`, `WrongVolume`.
    """

    chunk: ChunkId
    size: Size
    crc: Checksum
    sources: Chain


# --- from the metadata server
class Survey(Message[Inventory], repeated=True):
    """Asks for the inventory. The first survey binds a server to its volume. Raises `WrongVolume`, `Superseded`.

    `fence`: that of the leader (see `metaserver/actor.py`); it is durable here before this is answered. `store`: the
    number by which the namespace knows the server's disk. `lacking`: chunks that the server should have and has not, if
    known. `index`: the last change that the leader has applied. `since_ns`: when it began to lead, by its own clock.
    """

    volume: Volume
    fence: Size = 0
    store: Size = 0
    lacking: Size | None = None
    index: Size = 0
    since_ns: int = 0


class ListBucket(Message[HeldPage], repeated=True):
    """Lists the sealed chunks of one bucket, with ids above `after`. Raises `WrongVolume`."""

    volume: Volume
    bucket: Annotated[int, msgspec.Meta(ge=0, lt=BUCKETS)]
    after: Size = 0


class DropChunks(Message[None], repeated=True):
    """Remove chunks that no file has, in whatever state they are. Raises `WrongVolume`, `Superseded`."""

    volume: Volume
    chunks: Annotated[tuple[ChunkId, ...], msgspec.Meta(max_length=PAGE_SIZE_MAX)]
    fence: Size = 0


class SetAside(Message[None], repeated=True):
    """Quarantine chunks that should not be here, so that a person can inspect them.

    Raises `WrongVolume`, `Superseded`.
    """

    volume: Volume
    chunks: Annotated[tuple[ChunkId, ...], msgspec.Meta(max_length=PAGE_SIZE_MAX)]
    fence: Size = 0


def held_digest(chunk: int, size: int, crc: int) -> int:
    """Return 64 bits that distinguish one sealed chunk from another. Buckets are compared by the XOR of all of them."""
    mixed = (chunk * 0x9E3779B97F4A7C15 ^ (size << 32 | crc) * 0xC2B2AE3D27D4EB4F) & 0xFFFFFFFFFFFFFFFF
    mixed = ((mixed ^ mixed >> 29) * 0xBF58476D1CE4E5B9) & 0xFFFFFFFFFFFFFFFF
    return mixed ^ mixed >> 32
