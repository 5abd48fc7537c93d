"""The file of a snapshot, `snapshot.N`, which is either whole or absent.

A snapshot is a row of journal records: a head, the parts of the state, and a trailer. Each record has a checksum, but a
file that is cut between two records would pass all checksums; so the trailer counts the parts. The file is written
under another name, synced, and then renamed. So a flaw in a file with the final name is damage, and never the trace of
a crash.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial

import msgspec

from zactor.errors import Corrupt, DiskFull
from zactor.message import decoder, encode
from zactor.replication.log.parts import decoded
from zactor.storage.disk import Disk
from zactor.storage.journal import record, scan

READ_SIZE = 1 << 20
JOURNAL = "journal."
SNAPSHOT = "snapshot."
UNFINISHED = "snapshot.tmp"

REREADS_MAX = 16
"""Most further reads of the same bytes. After so many, the checksums must decide."""

# The first byte of each record says what the record is.
_HEAD = b"h"
_PART = b"p"
_END = b"e"


class UnusableTransfer(Exception):
    """A snapshot that was received fails its checks. `Snapshots` tells its sender so, by `DamagedSnapshot`."""


class SnapshotTrailer(msgspec.Struct, frozen=True, array_like=True):
    """The last record of a snapshot: the count of its parts, and their bytes."""

    parts: int
    size: int


class Snapshot(msgspec.Struct):
    """A snapshot that was read: the encoded head, the parts, and the bytes of the file."""

    head: bytes
    parts: deque[bytes]
    size: int

    def hand_over(self) -> Iterator[bytes]:
        """Yield the parts, which are large, and free each one when the next is needed."""
        while self.parts:
            yield self.parts.popleft()[len(_PART) :]


_decode_end = decoder(SnapshotTrailer)


class Incoming:
    """A snapshot that is received from another peer in chunks, into one file."""

    def __init__(self, disk: Disk, file: str) -> None:
        self._disk = disk
        self._file = file
        self._source: object = None
        self._size = 0

    async def take(self, source: object, offset: int, chunk: bytes) -> int:
        """Store a chunk of the snapshot `source`, and return the offset that is wanted next.

        The first chunk of another `source` discards all earlier chunks. Raises `DiskFull`, which discards them, too.
        """
        if source != self._source:
            if offset:
                return 0
            self._source = source
            self._size = 0
            await self._disk.remove(self._file)
        if source != self._source or offset != self._size:  # another chunk may have come during the await
            return self._size
        self._size += len(chunk)
        try:
            await self._disk.append(self._file, chunk)
        except DiskFull:
            await self.give_up()
            raise
        return self._size

    def end(self) -> None:
        """End the snapshot after its last chunk. The next chunk belongs to another one."""
        self._source = None
        self._size = 0

    async def give_up(self) -> None:
        """Discard the snapshot."""
        self.end()
        await self._disk.remove(self._file)


async def read_until_alike(read: Callable[[], Awaitable[bytes]]) -> bytes:
    """Read until two reads in a row agree. Damage reads alike each time, and reads that go wrong do not."""
    content = await read()
    for _ in range(REREADS_MAX):
        before = content
        content = await read()
        if content == before:
            break
    return content


async def read_snapshot(disk: Disk, file: str, *, is_careful: bool = False) -> Snapshot:
    """Read a whole snapshot; if `is_careful`, by `read_until_alike`. Raises `Corrupt`."""
    payloads: deque[bytes] = deque()
    rest = b""
    size = 0
    while True:
        read = partial(disk.read, file, size + len(rest), READ_SIZE)
        more = await (read_until_alike(read) if is_careful else read())
        if not more:
            break
        found = scan(rest + more)
        payloads += found.records
        rest = (rest + more)[found.size :]
        size += found.size
        if found.damaged:
            break
    if rest or len(payloads) < 2 or not payloads[0].startswith(_HEAD) or not payloads[-1].startswith(_END):
        raise Corrupt(f"{file} is incomplete: only its first {size} bytes can be read")
    head = payloads.popleft().removeprefix(_HEAD)
    end = decoded(_decode_end, payloads.pop().removeprefix(_END), f"the end of {file} is damaged")
    if end != SnapshotTrailer(len(payloads), sum(len(payload) - len(_PART) for payload in payloads)):
        raise Corrupt(f"{file} is damaged: the number or the size of its parts is wrong")
    return Snapshot(head, payloads, size)


def head_in(beginning: bytes, file: str) -> bytes:
    """Return the encoded head in the first bytes of a snapshot. Raises `Corrupt`."""
    records = scan(beginning).records
    if not records or not records[0].startswith(_HEAD):
        raise Corrupt(f"the beginning of {file} is damaged")
    return records[0].removeprefix(_HEAD)


def encode_head(head: object) -> bytes:
    """Encode the head of a snapshot, a struct of Raft or Paxos, for `write_snapshot`."""
    return encode(_without_unset_kept_out(head))


def _without_unset_kept_out(value: object) -> object:
    """Return a snapshot's head, or a part of it, without each last field `kept_out` that is None.

    Entries of the log leave that field out, too.
    """
    if isinstance(value, msgspec.Struct) and value.__struct_config__.array_like and value.__struct_config__.tag is None:
        fields = msgspec.structs.astuple(value)
        is_unset = value.__struct_fields__[-1:] == ("kept_out",) and fields[-1] is None
        value = fields[:-1] if is_unset else fields
    return tuple(map(_without_unset_kept_out, value)) if isinstance(value, tuple) else value


async def write_snapshot(disk: Disk, number: int, head: bytes, parts: Iterable[bytes]) -> int:
    """Write a snapshot part by part, durably. Returns its bytes. Raises `DiskFull`."""
    await disk.remove(UNFINISHED)
    count = 0
    size = 0
    written = await _write(disk, _HEAD, head)
    for part in parts:
        written += await _write(disk, _PART, part)
        count += 1
        size += len(part)
    written += await _write(disk, _END, encode(SnapshotTrailer(count, size)))
    await disk.synced()
    await disk.rename(UNFINISHED, f"{SNAPSHOT}{number}")
    await disk.sync_folder()
    return written


async def _write(disk: Disk, kind: bytes, payload: bytes) -> int:
    written = record(kind + payload)
    await disk.append(UNFINISHED, written)
    return len(written)


async def remove_older(disk: Disk, oldest: int) -> None:
    """Remove the snapshots and journals with numbers below `oldest`, and an unfinished snapshot."""
    names = await disk.list()
    for kind in (SNAPSHOT, JOURNAL):
        for older in numbers(names, kind):
            if older < oldest:
                await disk.remove(f"{kind}{older}")
    if UNFINISHED in names:
        await disk.remove(UNFINISHED)


def numbers(names: Iterable[str], kind: str) -> list[int]:
    """Return the numbers of the files whose names begin with `kind`, in ascending order."""
    ends = [name.removeprefix(kind) for name in names if name.startswith(kind)]
    return sorted(int(end) for end in ends if end.isascii() and end.isdigit())
