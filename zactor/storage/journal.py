"""A journal: records appended to one file, each with a checksum, on any world's disk.

A record is its length, its place (u32 each, little endian), the CRC32C of both and of the payload, and the payload. Its
place is the offset at which it stands, counted from an origin that differs from file to file, modulo 2^32. So a disk
that reads another place or another file is found out, before recovery, which writes what it reads, has put that here.
Two rules hold. A crash may leave a torn record at the end of the file: it is cut off and counted. Damage with a valid
record in it or behind it is no crash: it is `Corrupt`, and nothing is thrown away. Who can get elsewhere what is gone,
such as a peer of a replicated log, calls `salvage` instead of `recover` and is told where the holes are. One thing no
checksum can tell: a last record that was damaged after it was synced looks like a torn one. So the owner of a journal
notes how long it was (`zactor.storage.length`), and gives that as `known_size`.

A journal says who wrote it: a `Writer` stands in its first record, before the payload, and again in the first one of
another version of zactor. `recover` and `salvage` leave it out; a journal without one is read, too.

`scan` is the pure part; start there.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Awaitable

import msgspec
from crc32c import crc32c

from zactor.errors import Corrupt, TooLarge
from zactor.message import UNDECODABLE
from zactor.storage.disk import Disk
from zactor.storage.length import describe_loss
from zactor.version import VERSION

HEADER = struct.Struct("<III")
_PLACED = struct.Struct("<II")

LOW = 0xFFFFFFFF

RECORD_SIZE_MAX = (16 << 20) - 1
"""Bytes of a payload. The highest byte of a length is therefore 0, which makes records easy to find again."""

READ_SIZE = 1 << 20
"""Bytes read at a time during recovery: memory for the file is this and at most two largest records."""

SHORT_SIZE = 4 << 10
"""Bytes in which a short record ends, with its header."""

TORN_SIZE_MAX = 2 * (HEADER.size + RECORD_SIZE_MAX)
"""The longest end taken for a torn write: behind one damaged record, the next whole one ends within it."""

_NONZERO_LENGTH = re.compile(rb"(?=(?!\0{3})...\0)", re.DOTALL)


FORMAT = 1
"""The format of journals. It gets another number when an older zactor would misread them, not for a field more."""

SIGNED = b"\xc1zactor"
"""How a record with a `Writer` begins: with a byte that begins nothing in msgpack. Then come its length and itself."""


class Writer(msgspec.Struct, frozen=True, array_like=True):
    """The writer of the records that follow: a version of zactor, in a format."""

    version: str = VERSION
    format: int = FORMAT


def signature(writer: Writer) -> bytes:
    """The bytes that stand before a payload to say who writes from there on."""
    encoded = msgspec.msgpack.encode(writer)
    return SIGNED + bytes((len(encoded),)) + encoded


OURS = signature(Writer())

FIRST_VERSION = "0.1.0"
"""The version of zactor whose recordings name no version."""

NEVER_YET = 1 << 63
"""An offset behind the end of any file."""


class LostEnd(Corrupt):
    """A journal is shorter than it was at a sync."""


LostEnd.wire = Corrupt.wire  # other processes get only the text


class DamagedRecord(Corrupt):
    """A record of a journal is damaged, and no crash explains that."""


DamagedRecord.wire = Corrupt.wire


class Hole(msgspec.Struct, frozen=True):
    """Damage in the middle of a journal: so many bytes at that offset, with whole records behind them."""

    offset: int
    size: int


class JournalScan(msgspec.Struct, frozen=True):
    """The content of a stretch of a journal: its whole records from the start, and the bytes that they take.

    `damaged`: what follows cannot become a record by reading on.
    """

    records: list[bytes]
    size: int
    damaged: bool


def origin_of(file: str) -> int:
    """From where the places of the records in a journal are counted."""
    return crc32c(file.encode())


def record(payload: bytes, place: int = 0) -> bytes:
    """The bytes of one record, for that place. Raises `TooLarge`; an empty payload is a bug of the caller."""
    assert payload, "a record of nothing could not be told from a hole in the file"
    size, place = len(payload), place & LOW
    if size > RECORD_SIZE_MAX:
        raise TooLarge(f"a record of {size} bytes; at most {RECORD_SIZE_MAX} fit into a journal's record")
    return HEADER.pack(size, place, crc32c(payload, crc32c(_PLACED.pack(size, place)))) + payload


def scan(stretch: bytes, place: int | None = None) -> JournalScan:
    """Read whole records from the start of `stretch`, at that place, until one is incomplete or wrong.

    `place`: None for records that do not know where they are.
    """
    records: list[bytes] = []
    position = 0
    while len(stretch) - position >= HEADER.size:
        length, stands, checksum = HEADER.unpack_from(stretch, position)
        if not 0 < length <= RECORD_SIZE_MAX:
            return JournalScan(records, position, damaged=True)
        end = position + HEADER.size + length
        if end > len(stretch):
            break
        payload = stretch[position + HEADER.size : end]
        misplaced = place is not None and stands != (place + position) & LOW
        if misplaced or _checksum(payload, stands) != checksum:
            return JournalScan(records, position, damaged=True)
        records.append(payload)
        position = end
    return JournalScan(records, position, damaged=False)


def holds_record(stretch: bytes) -> bool:
    """Whether a valid record begins anywhere in `stretch`, be it at its place or not."""
    view = memoryview(stretch)
    end = len(stretch.rstrip(b"\0")) + 3  # space that was made ahead of small records is empty, and long
    return any(_is_record(view, found.start()) for found in _NONZERO_LENGTH.finditer(stretch, 0, end))


def find_record(stretch: bytes, place: int) -> int | None:
    """Where in `stretch`, which is at that place, the first valid record stands that is at its own place."""
    view = memoryview(stretch)
    low = 0
    while low + HEADER.size <= len(stretch):
        # Places from `low` to `high` have the same upper half: 2 bytes at 6 in the header of each record among them.
        upper = (((place + low) & LOW) >> 16).to_bytes(2, "little")
        high = low + 0x10000 - ((place + low) & 0xFFFF)
        found = stretch.find(upper, low + 6, high + 7)
        while found >= 0:
            if _is_record(view, found - 6, place):
                return found - 6
            found = stretch.find(upper, found + 1, high + 7)
        low = high
    return None


def _is_record(stretch: memoryview, start: int, place: int | None = None) -> bool:
    begin = start + HEADER.size
    if begin > len(stretch):
        return False
    length, stands, checksum = HEADER.unpack_from(stretch, start)
    if not 0 < length <= min(RECORD_SIZE_MAX, len(stretch) - begin):
        return False
    if place is not None and stands != (place + start) & LOW:
        return False
    return bool(_checksum(stretch[begin : begin + length], stands) == checksum)


def _checksum(payload: bytes | memoryview, place: int) -> int:
    return crc32c(payload, crc32c(_PLACED.pack(len(payload), place & LOW)))


class Journal:
    """One file of records on an actor's disk. Call `recover` before anything else.

    `size` is the bytes of whole records; `torn_size` the bytes that the last recovery cut off; `writer` says who wrote
    the newest record, if that is known. `ahead` is the number of zero bytes that the journal now and then writes behind
    small records. A record that replaces zeros is synced sooner, since the file keeps its length and its blocks.
    """

    __slots__ = ("_ahead", "_disk", "_origin", "_room", "_unsigned", "file", "size", "torn_size", "writer")

    def __init__(self, disk: Disk, file: str, *, ahead: int = 0) -> None:
        self._disk = disk
        self.file = file
        self._origin = origin_of(file)
        self._ahead = ahead
        self._room = 0  # bytes of the file, with zeros
        self._unsigned = NEVER_YET  # the last offset at which the file does not say yet that we write
        self.writer: Writer | None = None
        self.size = 0
        self.torn_size = 0

    @property
    def wrote(self) -> str:
        """Name the writer of the newest record, for a message that refuses it."""
        return "the version that wrote it" if self.writer is None else f"zactor {self.writer.version}, which wrote it"

    async def first(self) -> bytes:
        """Return the first record, if it is short and whole; else b"". This writes nothing."""
        records = scan(await self._disk.read(self.file, 0, SHORT_SIZE), self._origin).records
        return self._without_writer(records[0]) if records else b""

    async def recover(self, known_size: int = 0) -> list[bytes]:
        """All records, oldest first. A torn end is cut off; damage before a valid record raises `Corrupt`.

        What it returns is safe only when a sync that follows has succeeded.

        Args:
            known_size: The `size` that the journal had at an earlier sync. A shorter one raises `Corrupt`, and stays as
                it is.
        """
        self._begin()
        records, rest = await self._read_records()
        if self.size < known_size and not holds_record(rest):
            await self._check_reading(rest)
            raise LostEnd(describe_loss(self.file, self.size, known_size))
        if rest:
            await self._cut_torn_end(rest)
        self._room = self.size
        return records

    def records_in(self, content: bytes, *, is_closed: bool, known_size: int = 0) -> list[bytes]:
        """Return the records of a journal that is only read. A closed one has no torn end. Raises `Corrupt`."""
        found = scan(content, self._origin)
        if found.size < len(content) and (is_closed or holds_record(content[found.size :])):
            raise self._damage_at(found.size)
        self.size = found.size
        if found.size < known_size:
            raise LostEnd(describe_loss(self.file, found.size, known_size))
        return [self._without_writer(each) for each in found.records]

    async def salvage(self, known_size: int = 0) -> list[bytes | Hole]:
        """As `recover`, but goes on behind damage: there is a `Hole` in its place, between the records.

        Raises `Corrupt` where nothing at its place is behind it, and it is no torn end either. `known_size` is as
        for `recover`.
        """
        self._begin()
        salvaged: list[bytes | Hole] = []
        while True:
            records, rest = await self._read_records()
            salvaged += records
            self._room = self.size
            behind = await self._find_behind() if rest else None
            if behind is None and self.size < known_size:
                await self._check_reading(rest)
                raise LostEnd(describe_loss(self.file, self.size, known_size))
            if behind is None:
                if rest:
                    await self._cut_torn_end(rest)
                return salvaged
            await self._check_reading(rest)
            salvaged.append(Hole(self.size, behind - self.size))
            self.size = behind

    def _begin(self) -> None:
        self.size = self.torn_size = 0
        self.writer, self._unsigned = None, NEVER_YET

    async def _read_records(self) -> tuple[list[bytes], bytes]:
        """Whole records from `size` on, which moves behind them; and the first bytes that are none."""
        records: list[bytes] = []
        rest = b""
        while True:
            more = await self._disk.read(self.file, self.size + len(rest), READ_SIZE)
            rest += more
            found = scan(rest, self._origin + self.size)
            records += map(self._without_writer, found.records)
            if found.size:
                # The data may be only in the page cache, and count as clean: a sync that failed leaves it so
                # (fsyncgate). Written again it is part of the next sync.
                await self._disk.write(self.file, self.size, rest[: found.size])
            self.size += found.size
            rest = rest[found.size :]
            if found.damaged or not more:
                return records, rest

    def _own_writer(self) -> Writer:
        """Return the writer that this journal signs with. A replay signs as the recorded version, to write the same."""
        replayed = self._disk._replayed_version() if isinstance(self._disk, Disk) else None
        if replayed is None:
            return Writer()
        return Writer(version=replayed or FIRST_VERSION)

    def _without_writer(self, payload: bytes) -> bytes:
        """The payload without who wrote it. Raises `Corrupt` for a format that is not known here."""
        if not payload.startswith(SIGNED):
            return payload
        begin = len(SIGNED) + 1
        end = begin + sum(payload[begin - 1 : begin])
        try:
            writer = msgspec.msgpack.decode(payload[begin:end], type=Writer)
        except UNDECODABLE:  # a payload that only begins so, from before journals said who wrote them
            return payload
        self.writer = writer
        if writer.format > FORMAT:
            raise Corrupt(
                f"{self.file} was written by zactor {writer.version} in format {writer.format}; zactor {VERSION} "
                f"reads formats up to {FORMAT}: start version {writer.version} or a newer one"
            )
        self._unsigned = self.size if writer == self._own_writer() else NEVER_YET
        return payload[end:]

    async def _find_behind(self) -> int | None:
        """The offset of the first whole record behind `size`."""
        start, stretch = self.size, b""
        while more := await self._disk.read(self.file, start + len(stretch), READ_SIZE):
            stretch += more
            found = find_record(stretch, self._origin + start)
            if found is not None:
                return start + found
            # A record that begins before these bytes would be in them as a whole.
            passed = max(0, len(stretch) - HEADER.size - RECORD_SIZE_MAX)
            start, stretch = start + passed, stretch[passed:]
        return None

    def append(self, payload: bytes, *more: bytes) -> Awaitable[object]:
        """Put records into the page cache, at once. `Disk.synced` makes them last.

        After one that failed, such as with `DiskFull`, call `cut` with the size from before it.
        """
        begin = self.size
        if begin <= self._unsigned and 0 < len(payload) <= RECORD_SIZE_MAX - len(OURS):
            self.writer = self._own_writer()
            self._unsigned = begin
            payload = signature(self.writer) + payload
        elif payload.startswith(SIGNED):
            payload = OURS + payload  # one of them is taken away again
        added = record(payload, self._origin + begin)
        for each in more:
            signed = OURS if each.startswith(SIGNED) else b""
            added += record(signed + each, self._origin + begin + len(added))
        self.size = begin + len(added)
        if not self._ahead:
            return self._disk.append(self.file, added)
        if self.size > self._room:
            zeros = self._ahead if len(added) < self._ahead // 4 else 0
            added, self._room = added + bytes(zeros), self.size + zeros
        # Whole records behind one that found no free space would look like damage, if a crash came before `cut`.
        return self._disk.write(self.file, begin, added, follows=True)

    def in_room(self, payload: bytes) -> bytes | None:
        """Return the next record, if it fits into the zeros ahead. Whoever writes it at `size` adds its length."""
        fits = self._unsigned < self.size <= self._room - HEADER.size - len(payload)
        return record(payload, self._origin + self.size) if fits and not payload.startswith(SIGNED) else None

    def cut(self, size: int) -> Awaitable[None]:
        """Take away whatever stands behind `size` bytes, the end of a whole record, at once."""
        self.size = self._room = size
        return self._disk.truncate(self.file, size)

    async def _cut_torn_end(self, rest: bytes) -> None:
        while len(rest) <= TORN_SIZE_MAX:
            more = await self._disk.read(self.file, self.size + len(rest), READ_SIZE)
            if not more:
                break
            rest += more
        await self._check_reading(rest)
        # A torn write leaves nothing valid behind it; anything else was on the disk before, and is damaged.
        if len(rest) > TORN_SIZE_MAX or holds_record(rest):
            raise self._damage_at(self.size)
        self.torn_size = len(rest.rstrip(b"\0") if self._ahead else rest)
        await self.cut(self.size)

    def _damage_at(self, offset: int) -> DamagedRecord:
        return DamagedRecord(f"{self.file}: the record at offset {offset} is damaged or misplaced, and no torn end")

    async def _check_reading(self, rest: bytes) -> None:
        if await self._disk.read(self.file, self.size, len(rest)) != rest:
            raise Corrupt(f"{self.file}: what stands at offset {self.size} reads otherwise each time; start again")
