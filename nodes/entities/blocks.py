"""The sorted file: rows in checksummed blocks, with an index at the end. Pure; DESIGN.md has the format.

A disk may flip a bit, or return another place of the file. A checksum inside each block would miss the second fault,
since the wrong block is whole in itself. So the index has the checksums. A block then depends on no offset, and a merge
takes an unchanged block over without decoding it.

A damaged block of entities fails only these entities, but a shard cannot run without its other rows. So each other
block, and the index, has a *twin* at another place of the file.

`BlockMerge` makes the next file from the last one and the changes since; start there. `keys` are row keys here.
"""

from __future__ import annotations

import math
import struct
from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from itertools import accumulate
from operator import add
from typing import TypeAlias

import msgspec

from zactor.errors import Corrupt
from zactor.message import UNDECODABLE
from zactor.stateful.entities.rows import key_in
from zactor.stateful.entities.store import ENTITY
from zactor.system.checksum import crc32c

from .patches import RowSpan

BLOCK_SIZE = 8 << 10
"""Bytes of a full block, about. A larger row has a block of its own."""

PIECE_BLOCKS = 16
"""Blocks that a merge makes before it lets other work run. They take about half a millisecond."""

PORTION_ROWS = 512
"""Most changes that a merge takes between two chances to yield a piece."""

ROW_OVERHEAD = 4
"""Bytes of msgpack around a row key and its value, about."""

MAGIC = b"zrows\0\0\1"
"""The first bytes of a locator. The last of them is the format of the file."""

_LOCATOR = struct.Struct("<8sQQII")
LOCATOR_SIZE = _LOCATOR.size + 4
_BEHIND_ENTITIES = bytes([ENTITY[0] + 1])

BlockRows: TypeAlias = tuple[list[bytes], list[bytes]]
"""Keys in order, and their values."""

ReadAt: TypeAlias = Callable[[int, int], bytes]
"""A function that returns the bytes of a file for an offset and a size."""


class RowBlock(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One block of a sorted file, as the file's index describes it."""

    first: bytes  # the lowest row key
    last: bytes  # the highest row key
    count: int  # of the rows
    size: int  # in bytes
    checksum: int  # the CRC32C of those bytes
    offset: int  # in the file
    twin: int = 0  # the offset of the same bytes at a second place, or 0
    is_lost: bool = False  # a merge has found the block damaged, and has written the damaged bytes into the next file

    @property
    def offsets(self) -> tuple[int, ...]:
        """The offsets of the block and of its twin."""
        return (self.offset, self.twin) if self.twin else (self.offset,)

    @property
    def span(self) -> RowSpan:
        """The range of row keys that the block covers."""
        return RowSpan(self.first, self.last)

    @property
    def is_vital(self) -> bool:
        """Whether the shard needs this block to run. Only the blocks of entities are not vital."""
        return not self.first.startswith(ENTITY)

    def is_in(self, content: bytes) -> bool:
        """Return whether these bytes are the block, undamaged."""
        return len(content) == self.size and crc32c(content) == self.checksum and not self.is_lost


class BlockIndex(msgspec.Struct, frozen=True, array_like=True):
    """The index of a file. `head` is the encoded head of a Raft snapshot, or empty for imported rows."""

    head: bytes = b""
    blocks: list[RowBlock] = []


_encode = msgspec.msgpack.Encoder().encode
_decode_index = msgspec.msgpack.Decoder(BlockIndex).decode
decode_block: Callable[[bytes], BlockRows] = msgspec.msgpack.Decoder(tuple[list[bytes], list[bytes]]).decode


async def read_index(file: str, size: int, read: Callable[[int, int], Awaitable[bytes]]) -> BlockIndex:
    """Return the index of a file of that size. `read` takes an offset and a size. Raises `Corrupt`."""
    for place in (max(0, size - LOCATOR_SIZE), 0):
        locator = await read(place, LOCATOR_SIZE)
        if not _is_locator(locator):
            continue
        magic, offset, twin, index_size, checksum = _LOCATOR.unpack_from(locator)
        if magic != MAGIC:
            raise Corrupt(
                f"{file} has format {magic[-1]}, but this version reads format {MAGIC[-1]}; "
                "use the version of zactor that wrote the file"
            )
        for start in (twin, offset):
            content = await read(start, index_size)
            if len(content) == index_size and crc32c(content) == checksum:
                try:
                    return _decode_index(content)
                except UNDECODABLE as error:
                    raise Corrupt(f"{file} has an index that cannot be read: {error}") from None
    raise Corrupt(f"{file} is not whole: both copies of its index are damaged")


async def is_frame_whole(size: int, read: Callable[[int, int], Awaitable[bytes]]) -> bool:
    """Return whether both locators and both indexes of a file are undamaged. `read` takes an offset and a size."""
    locator = await read(0, LOCATOR_SIZE)
    if not _is_locator(locator):
        return False
    _, offset, _, index_size, checksum = _LOCATOR.unpack_from(locator)
    end = await read(offset, size - offset)
    index = end[:index_size]
    twin = end[index_size:-LOCATOR_SIZE]
    return end[2 * index_size :] == locator and crc32c(index) == checksum and crc32c(twin) == checksum


def describe_damage(file: str, block: RowBlock, span: RowSpan | None = None) -> str:
    """Describe a damaged block by its first and last entity, or row. `span` narrows that to the missing rows."""
    first_row, last_row = span or block.span
    ends = first_row, last_row + b"\0"  # a gap may end just before a head
    what = "keys" if all(row[:1] == ENTITY and b"\0\0" in row for row in ends) else "rows"
    first, last = (key_in(row) if what == "keys" else row[:80].rstrip(b"\0").decode(errors="replace") for row in ends)
    return f"{file}: the block at offset {block.offset}, with the {what} from {first!r} to {last!r}, is damaged"


def index_offset_in(locator: bytes) -> int:
    """Return the offset of the index, which follows all blocks. A damaged locator gives 0."""
    return int(_LOCATOR.unpack_from(locator)[1]) if _is_locator(locator) else 0


def _is_locator(content: bytes) -> bool:
    return len(content) == LOCATOR_SIZE and content == _sealed(content[:-4])


def _sealed(content: bytes) -> bytes:
    return content + int(crc32c(content)).to_bytes(4, "little")


class BlockWriter:
    """Makes the bytes of a file from rows in order: pieces by `take`, and the last one by `finish`."""

    def __init__(self, block_size: int = BLOCK_SIZE) -> None:
        self._block_size = block_size
        self._blocks: list[RowBlock] = []
        self._keys: list[bytes] = []  # of the rows that are in no block yet
        self._values: list[bytes] = []
        self._open_size = 0
        self._piece = [bytes(LOCATOR_SIZE)]
        self._twins: list[tuple[int, bytes]] = []  # each with the number of its block
        self.size = LOCATOR_SIZE

    @property
    def is_due(self) -> bool:
        """Whether a piece is ready to be taken."""
        return len(self._piece) >= PIECE_BLOCKS

    def add(self, keys: list[bytes], values: list[bytes]) -> None:
        """Add rows whose row keys are higher than all before."""
        self._keys += keys
        self._values += values
        self._open_size += sum(map(len, keys)) + sum(map(len, values)) + ROW_OVERHEAD * len(keys)
        if 2 * self._open_size >= self._block_size:
            self._close()

    def copy(self, block: RowBlock, content: bytes, *, is_lost: bool = False) -> None:
        """Add a block of another file. A small one is joined with its neighbours, so that blocks stay half full."""
        if not is_lost and (self._keys or 4 * block.size < self._block_size):
            self.add(*decode_block(content))
            return
        self._close()
        self._put(block.first, block.last, block.count, content, block.checksum, is_lost=is_lost)

    def take(self) -> bytes:
        """Return the next piece of the file."""
        self._put_twins()
        piece = b"".join(self._piece)
        self._piece = []
        return piece

    def finish(self, head: bytes) -> tuple[bytes, BlockIndex]:
        """Return the last piece and the index. The piece ends with a locator, which belongs at offset 0, too."""
        self._close()
        self._put_twins()
        index = BlockIndex(head, self._blocks)
        content = _encode(index)
        locator = _LOCATOR.pack(MAGIC, self.size, self.size + len(content), len(content), crc32c(content))
        self.size += 2 * len(content) + LOCATOR_SIZE
        return b"".join([*self._piece, content, content, _sealed(locator)]), index

    def _close(self) -> None:
        """Put the open rows into blocks. The rows of entities share none with others."""
        keys = self._keys
        values = self._values
        if not keys:
            return
        if self._open_size <= self._block_size and keys[0][:1] == keys[-1][:1]:
            self._encode(keys, values)
        else:
            low = bisect_left(keys, ENTITY)
            high = bisect_left(keys, _BEHIND_ENTITIES)
            for begin, end in ((0, low), (low, high), (high, len(keys))):
                self._split(keys[begin:end], values[begin:end])
        self._keys = []
        self._values = []
        self._open_size = 0

    def _split(self, keys: list[bytes], values: list[bytes]) -> None:
        """Put rows into as few blocks of equal size as hold them."""
        ends = list(accumulate([size + ROW_OVERHEAD for size in map(add, map(len, keys), map(len, values))]))
        begin = 0
        before = 0  # the bytes of the rows before `begin`
        while begin < len(keys):
            rest = ends[-1] - before
            blocks_left = math.ceil(rest / self._block_size)
            share = rest / blocks_left
            end = min(bisect_left(ends, before + share) + 1, len(keys))
            if end - 1 > begin and ends[end - 1] - before > self._block_size:
                end -= 1
            self._encode(keys[begin:end], values[begin:end])
            begin = end
            before = ends[end - 1]

    def _encode(self, keys: list[bytes], values: list[bytes]) -> None:
        content = _encode((keys, values))
        self._put(keys[0], keys[-1], len(keys), content, crc32c(content), is_lost=False)

    def _put(self, first: bytes, last: bytes, count: int, content: bytes, checksum: int, *, is_lost: bool) -> None:
        if not first.startswith(ENTITY) and not is_lost:
            self._twins.append((len(self._blocks), content))
        self._blocks.append(RowBlock(first, last, count, len(content), checksum, self.size, 0, is_lost))
        self._piece.append(content)
        self.size += len(content)

    def _put_twins(self) -> None:
        for number, content in self._twins:
            self._blocks[number] = msgspec.structs.replace(self._blocks[number], twin=self.size)
            self._piece.append(content)
            self.size += len(content)
        self._twins = []


class BlockMerge:
    """Gives a writer the rows of a file with changes. Call `through` for each of its blocks, and then `rest`."""

    def __init__(self, changes: Mapping[bytes, bytes | None], keys: Sequence[bytes], writer: BlockWriter) -> None:
        self._changes = changes
        self._keys = keys
        self._writer = writer
        self._next = 0  # the first of the keys that was not merged yet

    def through(self, block: RowBlock, content: bytes) -> Iterator[bytes]:
        """Merge all up to the end of an undamaged block, and yield the pieces that are ready."""
        writer = self._writer
        yield from self._new_rows(bisect_left(self._keys, block.first, self._next))
        end = bisect_right(self._keys, block.last, self._next)
        if end == self._next:
            writer.copy(block, content)
        else:
            yield from self._changed_rows(*decode_block(content), end)
        self._next = end
        if writer.is_due:
            yield writer.take()

    def through_known(
        self, block: RowBlock, rows: Mapping[bytes, bytes], gaps: Sequence[RowSpan], content: bytes
    ) -> Iterator[bytes]:
        """Do as `through` for a block of which these rows are known. Each gap becomes a lost block.

        The changes within a gap are dropped, since no scan gets past the damage.
        """
        writer = self._writer
        keys = sorted(rows)
        for gap in gaps:
            known = keys[: bisect_left(keys, gap.first)]
            keys = keys[bisect_right(keys, gap.last) :]
            yield from self._known_rows(known, rows, bisect_left(self._keys, gap.first, self._next))
            lost = msgspec.structs.replace(block, first=gap.first, last=gap.last)
            writer.copy(lost, content if gap == block.span else b"", is_lost=True)
            self._next = bisect_right(self._keys, gap.last, self._next)
        yield from self._known_rows(keys, rows, bisect_right(self._keys, block.last, self._next))
        if writer.is_due:
            yield writer.take()

    def _known_rows(self, keys: list[bytes], rows: Mapping[bytes, bytes], end: int) -> Iterator[bytes]:
        values = [rows[key] for key in keys]
        if end == self._next:
            self._writer.add(keys, values)
        else:
            yield from self._changed_rows(keys, values, end)

    def rest(self) -> Iterator[bytes]:
        """Merge the changes behind the last block, and yield the pieces that are ready."""
        return self._new_rows(len(self._keys))

    def _new_rows(self, end: int) -> Iterator[bytes]:
        return self._changed_rows([], [], end)

    def _changed_rows(self, keys: list[bytes], values: list[bytes], end: int) -> Iterator[bytes]:
        changes = self._changes
        writer = self._writer
        while self._next < end:
            portion = self._keys[self._next : min(end, self._next + PORTION_ROWS)]
            self._next += len(portion)
            for key in portion:
                value = changes[key]
                place = bisect_left(keys, key)
                if place < len(keys) and keys[place] == key:
                    if value is None:
                        del keys[place], values[place]
                    else:
                        values[place] = value
                elif value is not None:
                    keys.insert(place, key)
                    values.insert(place, value)
            done = len(keys) if self._next == end else bisect_right(keys, portion[-1])
            writer.add(keys[:done], values[:done])
            del keys[:done], values[:done]
            if writer.is_due:
                yield writer.take()
