"""The file of a recording: mapped segments of records, each record with its size and checksum.

What is written into a mapped file belongs to the system at once: `kill -9` of the process loses none of it. A
record is its CRC32C, which begins with its segment's ordinal, its size (4 bytes each, as they lie in memory), and a
msgpack array of entries, each an array that begins with one of the numbers below. A segment begins with `MAGIC`, its
ordinal and its size (8 bytes each) and the CRC32C of these, then a `HEAD`, twice; behind its last record are 8 zeros. A
**ring** overwrites its oldest segment when its budget is spent; a file without a budget grows.

Who writes what is in `zactor.recording.recorder`; `read` gives back all that is readable, and says where the damage is.
"""

from __future__ import annotations

import bisect
import contextlib
import fcntl
import mmap
import os
import re
import struct
from array import array
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import crc32c
import msgspec

from zactor.errors import DiskFull, UserError
from zactor.message import encode
from zactor.recording.tape import END, HEADER, new_tape
from zactor.recording.values import Payload, decode_entries
from zactor.system.files import allocate, populate, populates_once
from zactor.values.secret import blanked, has_secret

FORMAT = 2
MAGIC = b"zactrec%c" % FORMAT

HEAD, RECEIVED, SENT, MAIL, TAKEN, SETTLED, INPUT, OUTPUTS, DROPPED, CHECKPOINT = range(10)
"""Kinds of entries. An entry is a list that begins with its kind:

| entry | content |
| --- | --- |
| `HEAD, format, process, incarnation, about, version` | the process and its nodes |
| `RECEIVED` or `SENT, process, blobs, time, frame` | a frame; None if it was too large |
| `MAIL, actor, turn, count, rows` | messages that a turn was offered |
| `TAKEN, actor, count` | how many it took, if not all |
| `SETTLED, actor, turn, rows` | answers, and results of operations |
| `INPUT, actor, turn, tag, values` | any other input, such as a timer |
| `OUTPUTS, digests` | outputs that are neither messages nor answers |
| `DROPPED, first id, actor, count` | messages that the actor was not fed |
| `CHECKPOINT, actor, module, class, generation, spawned, state, rng, rows` | a state from which a replay can begin |
| the same, and `variables` | with the context variables that `on_start` has left |

`turn` is the sequence, token, stamp and time at the start of a turn, in its first entry; else it is None.
"""

ROUTED = "routed"
"""The tag of an `INPUT` whose actor is an address for entities: the router has taken a message for it.

Its values are sequence and token after the router has used some, and then the row of the message.
"""

KIND, ACTOR, TURN = range(3)
HEAD_PROCESS, HEAD_ABOUT, FRAME, MAIL_ROWS, SETTLED_ROWS, INPUT_TAG, INPUT_VALUES = 2, 4, 4, 4, 3, 3, 4
STAMP = 2
"""Indices of these fields in their entries, and of the stamp in a `turn`."""

RING_BYTES = 64 << 20
"""Size of a process's recording by default; its oldest segment is overwritten first."""

RING_SEGMENT_BYTES = 4 << 20
FULL_SEGMENT_BYTES = 32 << 20
"""Larger than the largest frame with what travels beside it, of which nothing is left out then."""

FREE_BYTES_MIN = 256 << 20
"""Room on the disk below which nothing is recorded any more, so that logs and state have it."""

HEAD_BYTES = 1 << 20
"""Bytes that are read of a file to find its head: enough, unless it is damaged there or about to be overwritten."""

PREPARE_BYTES = 256 << 10
"""Bytes of a segment that are made ready for writing at a time."""

_START = struct.Struct("<8sQQI")
_RECORD = re.compile(rb"(?=.{8}[\x91-\x9f\xdc])", re.DOTALL)
"""Where a record may begin: with a header, and an array."""

_checksum = crc32c.crc32c

_SOMETHING = re.compile(rb"[^\0]")


class Sink(Protocol):
    """Where records go."""

    full: bool
    """Whether everything is kept, however long it is."""

    payload_max: int
    """Bytes of the longest record."""

    on_segment: Callable[[], None]
    """Called when a new segment has begun, to write what one has to begin with."""

    def keep(self, entries: tuple[Any, ...], /) -> bool:
        """Keep a record of these entries, as quickly as can be. False: that is left to `append`."""

    def append(self, payload: bytes, frame: bytes = b"") -> None:
        """Keep a record that is encoded; a frame at its end is copied once. Raises `DiskFull`."""

    def close(self) -> None:
        """Nothing follows."""


class MemoryRecording:
    """A recording of all that happens that is kept in memory: actors of simulations must not see files come and go."""

    full = True
    payload_max = 1 << 32

    def __init__(self) -> None:
        self.records: list[bytes] = []
        self.on_segment: Callable[[], None] = lambda: None

    def keep(self, entries: tuple[Any, ...], /) -> bool:
        """Keep a record of these entries."""
        self.append(encode(entries))
        return True

    def append(self, payload: bytes, frame: bytes = b"") -> None:
        """Keep a record that is encoded."""
        if not self.records:
            self.records.append(b"")  # its head follows at once
            self.on_segment()
        self.records.append(blanked(payload + frame))

    def close(self) -> None:
        """Nothing follows."""

    def write(self, path: Path) -> None:
        """Write it to a file, in one segment. Raises `DiskFull`."""
        records = b"".join(HEADER.pack(_checksum(each, 0), len(each)) + each for each in self.records[1:])
        size = _START.size + len(records) + len(END) + mmap.PAGESIZE & -mmap.PAGESIZE
        try:
            with open(_create(path), "wb") as file:
                file.writelines((_start_of(0, size), records))
        except OSError as error:
            raise DiskFull(f"{error.strerror}") from error

    def read(self) -> Recording:
        """The recording so far."""
        entries = [(index, entry) for index, each in enumerate(self.records) if each for entry in decode_entries(each)]
        return Recording("memory", entries, True)


class Mapped:
    """A recording in a mapped file: a ring of `budget_bytes`, or one that grows when that is 0."""

    def __init__(self, path: Path, budget_bytes: int, segment_bytes: int = 0) -> None:
        self.full = not budget_bytes
        self.segment_bytes = segment_bytes or (FULL_SEGMENT_BYTES if self.full else RING_SEGMENT_BYTES)
        self.payload_max = self.segment_bytes // 2
        self.on_segment: Callable[[], None] = lambda: None
        self.put_aside: Callable[[], bool] = lambda: False
        """Called before a segment is overwritten. True: the file was renamed, and the ring goes on in a new one."""
        self._path = path
        self._first = 0  # the ordinal of the first segment in this file
        self._count_max = max(2, budget_bytes // self.segment_bytes)
        self._ordinal = -1
        self._maps: list[mmap.mmap] = []
        self._map: Any = None
        self._tape = new_tape(encode, self.payload_max)
        self.keep = self._tape.keep
        self._ready = 0  # bytes of the segment whose pages can be written without a fault
        self._handle = _create(path)
        self._in_place = populates_once(self._handle)

    def append(self, payload: bytes, frame: bytes = b"") -> None:
        """Keep a record that is encoded. Raises `DiskFull` when there is no room for the next segment."""
        while not self._tape.append(payload, frame):
            if has_secret(payload) or has_secret(frame):
                payload, frame = blanked(payload), blanked(frame)
            else:
                self._make_room(len(payload) + len(frame))

    def _make_room(self, size: int) -> None:
        """See to it that a record of that size can be written: in this segment, or in the next."""
        end = self._tape.at + HEADER.size + size
        if end <= self.segment_bytes - len(END) and self._map is not None:
            self._prepare(end)
        elif size > self.segment_bytes - _START.size - HEADER.size - len(END):
            raise DiskFull(f"a record of {size} bytes does not fit into a segment")
        else:
            self._begin_segment()

    def _prepare(self, end: int) -> None:
        """Have the pages up to there ready to be written, and some more if they stay so. Raises `DiskFull`.

        Else each of them would be a fault at its first byte, for which the file system may want its journal: that can
        take milliseconds when others sync. And one that it finds no room for is a signal that ends the process.
        """
        start = self._ready if self._in_place else self._tape.at & -mmap.PAGESIZE
        ready = max(end, start + PREPARE_BYTES) if self._in_place else end
        ready = min(ready + len(END) + mmap.PAGESIZE & -mmap.PAGESIZE, self.segment_bytes)
        _populate(self._map, start, ready)
        self._ready = ready
        self._tape.move(self._map, self._tape.at, ready - len(END) if self._in_place else end, self._ordinal)

    def begin_file(self) -> None:
        """Go on in a new file, since the present one was removed. Raises `DiskFull`."""
        self._change_file()
        self._begin_segment()

    def _change_file(self) -> None:
        try:
            handle = _create(self._path)
        except OSError as error:
            raise DiskFull(f"{error.strerror}") from error
        os.close(self._handle)
        self._handle = handle
        self._first = self._ordinal + 1
        self._maps = []

    def _begin_segment(self) -> None:
        ordinal = self._ordinal + 1
        if not self.full and ordinal - self._first >= self._count_max and self.put_aside():
            self._change_file()
        index = ordinal - self._first
        if not self.full and index >= self._count_max:
            place = self._maps[index % self._count_max]
        else:
            place = self._grow(index * self.segment_bytes)
        _populate(place, 0, mmap.PAGESIZE)
        place[: len(MAGIC)] = bytes(len(MAGIC))  # it is no segment until its start says so
        self._map, self._ordinal, self._ready = place, ordinal, 0
        self._tape.move(place, _START.size, _START.size, ordinal)
        place[_START.size : _START.size + 8] = END
        place[: _START.size] = _start_of(ordinal, self.segment_bytes)
        self.on_segment()

    def _grow(self, offset: int) -> mmap.mmap:
        status = os.fstatvfs(self._handle)
        free = status.f_bavail * status.f_frsize
        if free < FREE_BYTES_MIN + self.segment_bytes:
            raise DiskFull(f"{free >> 20} MiB are left on the disk")
        try:
            allocate(self._handle, offset, self.segment_bytes)
        except OSError as error:
            raise DiskFull(f"{error.strerror}") from error
        place = mmap.mmap(self._handle, self.segment_bytes, offset=offset)
        if self.full:
            self._maps = []  # the pages of those that are full are the system's alone
        self._maps.append(place)
        return place

    def close(self) -> None:
        """Give back the room that was not used."""
        index = self._ordinal - self._first
        if index >= 0 and (self.full or index < self._count_max):
            os.ftruncate(self._handle, index * self.segment_bytes + self._tape.at)
        os.close(self._handle)
        self._map = None
        self._tape.close()


def _start_of(ordinal: int, size: int) -> bytes:
    start = _START.pack(MAGIC, ordinal, size, 0)[:-4]
    return start + _checksum(start).to_bytes(4, "little")


def _create(path: Path) -> int:
    handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    with contextlib.suppress(OSError):  # a file system without locks
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return handle


def is_being_written(path: Path) -> bool:
    """Return whether a process that runs has this recording open. An empty one may just be created. Raises OSError."""
    with path.open("rb") as file:
        if not file.read(1):
            return True
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False


def _populate(place: mmap.mmap, start: int, end: int) -> None:
    """Have pages ready to be written. Raises `DiskFull` where to write them would be a signal."""
    try:
        populate(place, start, end)
    except OSError as error:
        raise DiskFull("the file system has no free space to write a page again") from error


class NothingRecorded(UserError):
    """A recording that had not begun when its process ended."""


class Doubtful(NamedTuple):
    """A place at which something else was written than can be read: so many entries from the `first` on, or none."""

    first: int
    entries: int
    offset: int


class _Entries(Sequence[tuple[int, Payload]]):
    """The entries of a file with their offsets. They are decoded when they are read: decoded, they take much memory."""

    def __init__(self, content: bytes) -> None:
        self._content = content
        self._offsets, self._ends = array("Q"), array("Q")  # of each record; its end is a number of entries

    def add(self, at: int, count: int) -> None:
        """Add the record at an offset, which has so many entries."""
        self._offsets.append(at)
        self._ends.append(len(self) + count)

    def _decoded(self, at: int) -> list[tuple[int, Payload]]:
        start = at + HEADER.size
        return [(at, entry) for entry in decode_entries(self._content[start : start + _header(self._content, at)[1]])]

    def __len__(self) -> int:
        return self._ends[-1] if self._ends else 0

    def __iter__(self) -> Iterator[tuple[int, Payload]]:
        return chain.from_iterable(map(self._decoded, self._offsets))

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return list(self)[index]
        index = range(len(self))[index]
        record = bisect.bisect_right(self._ends, index)
        return self._decoded(self._offsets[record])[index - self._ends[record]]


class Recording:
    """A recording as it could be read: entries with their offsets, oldest first, and the damage in the rest."""

    def __init__(self, name: str, records: Sequence[tuple[int, Payload]], from_start: bool) -> None:
        self.name = name
        self.records = records
        self.from_start = from_start
        self.damage: list[str] = []
        """Each with its offset. The records around it are still there."""
        self.doubtful: list[Doubtful] = []

    @property
    def head(self) -> Payload:
        """HEAD, format, process, incarnation, what the host said of its run and nodes, and the version that wrote it.

        Older ones do not have the last. It is the first head that is whole.
        """
        damaged = {place.first for place in self.doubtful if place.entries}
        first = None
        for index, (_, record) in enumerate(self.records):
            if record[0] == HEAD and index not in damaged:
                return record
            first = first or (record if record[0] == HEAD else None)
        return first or [HEAD, FORMAT, "", 0, {}]


def read(path: Path, *, head_only: bool = False) -> Recording:
    """Read a recording, as far as it is readable, or its head alone.

    Raises `NothingRecorded`, or a plain `UserError` for what is no recording or is one of a newer format.
    """
    if head_only:
        with contextlib.suppress(UserError):  # all of it says what is wrong
            return _read(path, *_opened(path, HEAD_BYTES), head_only=True)
    return _read(path, *_opened(path), head_only=head_only)


def segments_of(path: Path) -> tuple[bytes, list[tuple[int, int, int]], Payload]:
    """Return a recording's bytes, the ordinal, first record and end of each segment, and its head. Raises as `read`."""
    content, starts = _opened(path)
    head = _read(path, content, starts, head_only=True).head
    return content, [(each.ordinal, each.offset + _START.size, each.end) for each in starts], head


def _opened(path: Path, size: int = -1) -> tuple[bytes, list[_Start]]:
    """The bytes of a recording, or the first of them, and its segments."""
    try:
        with path.open("rb") as file:
            # A ring is copied, since it may be overwritten meanwhile. A larger file only grows.
            is_large = size < 0 and os.fstat(file.fileno()).st_size > RING_BYTES
            content: Any = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) if is_large else file.read(size)
    except OSError as error:
        raise UserError(f"{path}: cannot be read: {error.strerror}") from error
    if _SOMETHING.search(content) is None:
        raise NothingRecorded(f"{path}: its process ended before anything was recorded")
    starts = _segments(content)
    if not starts and content[: len(MAGIC) - 1] == MAGIC[:-1]:
        raise _other_format(path, content[len(MAGIC) - 1])
    if not starts:
        raise UserError(f"{path}: is no recording: it does not begin as one; name another run with -r RUN")
    return content, starts


def _read(path: Path, content: bytes, starts: list[_Start], *, head_only: bool) -> Recording:
    recording = Recording(path.name, [], starts[0].ordinal == 0)
    reader = _Reader(content, recording)
    previous: int | None = None
    for start in starts:
        reader.segment(start, previous, head_only=head_only)
        previous = start.ordinal
        if head_only and reader.has_head():
            break
    if not recording.records:
        raise UserError(f"{path}: nothing in it can be read: {'; '.join(recording.damage) or 'it is empty'}")
    found = recording.head[1]
    if found != FORMAT and not any(place.first == 0 for place in recording.doubtful):
        raise _other_format(path, found, *recording.head[5:6])
    return recording


def _other_format(path: Path, found: int, version: str = "") -> UserError:
    hint = f"use the one that wrote it{version and f': {version}'}"
    return UserError(f"{path}: has format {found}, this zactor reads {FORMAT}; {hint}")


class _Start(NamedTuple):
    """Where a segment begins and ends. `is_whole`: its start could be read."""

    ordinal: int
    offset: int
    end: int
    size: int
    is_whole: bool = True


def _segments(content: bytes) -> list[_Start]:
    """The segments in the order in which they were written.

    One whose start is damaged has the ordinal by which its first record has the checksum that stands there, or it is
    left out. One without magic is no segment: it was about to be overwritten.
    """
    first = content.find(MAGIC)
    while first >= 0 and _start_at(content, first) is None:
        first = content.find(MAGIC, first + 1)
    known = _start_at(content, first) if first >= 0 else None
    size = len(content) if known is None else known.size
    starts = (_start_at(content, at) for at in range(first % size, len(content) - _START.size, size))
    whole = [start for start in starts if start is not None]
    near = {0, *(start.ordinal + step for start in whole for step in (-1, 1))}
    found = list(whole)
    for at in range(0, len(content) - _START.size, size):
        if content[at : at + len(MAGIC)].strip(b"\0") and not any(start.offset == at for start in whole):
            end = min(at + size, len(content))
            found += [
                _Start(ordinal, at, end, size, is_whole=False)
                for ordinal in sorted(near)
                if _is_record(content, ordinal, at + _START.size, end)
            ]
    return sorted(found)


def _start_at(content: bytes, at: int) -> _Start | None:
    if len(content) < at + _START.size:
        return None
    magic, ordinal, size, checksum = _START.unpack_from(content, at)
    if magic != MAGIC or checksum != _checksum(content[at : at + _START.size - 4]):
        return None
    return _Start(ordinal, at, min(at + size, len(content)), size)


def _is_record(content: bytes, ordinal: int, at: int, end: int) -> bool:
    if at + HEADER.size > end:
        return False
    checksum, size = _header(content, at)
    at += HEADER.size
    return 0 < size <= end - at and _checksum(content[at : at + size], ordinal) == checksum


def _header(content: bytes, at: int) -> tuple[int, int]:
    """Checksum and size of the record there."""
    checksum, size = HEADER.unpack_from(content, at)
    return checksum, size


class _Reader:
    """Takes apart what may be damaged, and notes where it is."""

    def __init__(self, content: bytes, recording: Recording) -> None:
        self._content = content
        self._recording = recording
        recording.records = self._entries = _Entries(content)

    def has_head(self) -> bool:
        """Whether something whole has been read: a segment begins with heads."""
        recording = self._recording
        return len(recording.records) > sum(place.entries for place in recording.doubtful)

    def _damaged(self, offset: int, text: str, entries: int | None = 0) -> None:
        recording = self._recording
        recording.damage.append(f"offset {offset}: {text}")
        if entries is not None:
            recording.doubtful.append(Doubtful(len(recording.records) - entries, entries, offset))

    def segment(self, start: _Start, previous: int | None, *, head_only: bool) -> None:
        """Read one, or what it begins with; `previous` is the ordinal of the one before."""
        content, (ordinal, at, end, _, is_whole) = self._content, start
        if previous is not None and ordinal != previous + 1:
            self._damaged(at, f"segment {ordinal} follows segment {previous}")
        if not is_whole:
            self._damaged(at, "the start of a segment is not as it was written", None)
        at += _START.size
        while at + HEADER.size <= end and content[at : at + HEADER.size] != END:
            if _is_record(content, ordinal, at, end):
                _, size = _header(content, at)
                self._record(at, size, is_whole=True)
                at += HEADER.size + size
            else:
                at = self._skip(ordinal, at, end)
            if head_only and self.has_head():
                return

    def _skip(self, ordinal: int, at: int, end: int) -> int:
        """A record is damaged; if its size can be trusted it is read all the same. Returns where the next begins."""
        content = self._content
        _, size = _header(content, at)
        after = at + HEADER.size + size
        is_last = after <= end and (after + HEADER.size > end or content[after : after + HEADER.size] == END)
        if size and (is_last or _is_record(content, ordinal, after, end)):
            self._record(at, size, is_whole=False)
            return after
        for found in _RECORD.finditer(content, at + 1, end):
            if _is_record(content, ordinal, found.start(), end):
                self._damaged(at, f"{found.start() - at} bytes are no record")
                return found.start()
        self._damaged(at, f"a record of {size} bytes is cut off" if after > end else "what follows is no record")
        return end

    def _record(self, at: int, size: int, *, is_whole: bool) -> None:
        payload = self._content[at + HEADER.size : at + HEADER.size + size]
        try:
            entries = decode_entries(payload)
            if not all(entry.__class__ is list and entry for entry in entries):
                raise ValueError("it is no list of entries")
        except Exception as problem:  # our own extensions may hold anything then
            self._damaged(at, f"a record cannot be read: {problem}")
            return
        self._entries.add(at, len(entries))
        if not is_whole:
            self._damaged(at, "a record does not match its checksum", len(entries))


class EntrySearch:
    """Finds entries of a file by some bytes in them, and reads no others: for recordings of any length.

    Raises what `read` does for a file that is no recording.
    """

    def __init__(self, path: Path) -> None:
        self._content, self._segments = _opened(path)
        self.head = _read(path, self._content, self._segments, head_only=True).head
        self._starts: dict[int, list[int]] = {}

    def find(self, needle: bytes) -> Iterator[tuple[tuple[int, int], Payload]]:
        """The entries of all records with these bytes in them, in their order, each with the place of its record."""
        for number, segment in enumerate(self._segments):
            end = segment.end
            at = self._content.find(needle, segment.offset, end)
            while at >= 0:
                index, at_end = self._record_at(number, at)
                if index >= 0:
                    yield from self._read(number, index)
                at = self._content.find(needle, at_end, end)

    def find_back(self, needle: bytes) -> Iterator[Iterator[tuple[tuple[int, int], Payload]]]:
        """The entries of each such record, the last record first."""
        for number, segment in reversed(list(enumerate(self._segments))):
            start = segment.offset
            at = self._content.rfind(needle, start, segment.end)
            while at >= 0:
                index, _ = self._record_at(number, at)
                if index >= 0:
                    yield self._read(number, index)
                    at = self._records_of(number)[index]
                at = self._content.rfind(needle, start, at)

    def _record_at(self, number: int, at: int) -> tuple[int, int]:
        """The index of the record that has this byte of a segment, or -1, and where to look on behind it."""
        index = bisect.bisect_right(self._records_of(number), at) - 1
        if index < 0 or at >= self._end_of(number, index):
            return -1, at + 1
        return index, self._end_of(number, index)

    def after(self, place: tuple[int, int]) -> Iterator[tuple[tuple[int, int], Payload]]:
        """All entries from a record on, each with the place of its record."""
        number, index = place
        for following in range(number, len(self._segments)):
            for each in range(index if following == number else 0, len(self._records_of(following))):
                yield from self._read(following, each)

    def _records_of(self, number: int) -> list[int]:
        """Where the records of a segment begin."""
        found = self._starts.get(number)
        if found is None:
            segment = self._segments[number]
            found, end = [], segment.end
            self._starts[number] = found
            at = segment.offset + _START.size
            while at + HEADER.size <= end:
                _, size = _header(self._content, at)
                if not size or at + HEADER.size + size > end:
                    break
                found.append(at)
                at += HEADER.size + size
        return found

    def _end_of(self, number: int, index: int) -> int:
        at = self._records_of(number)[index]
        return at + HEADER.size + _header(self._content, at)[1]

    def _read(self, number: int, index: int) -> Iterator[tuple[tuple[int, int], Payload]]:
        start = self._records_of(number)[index]
        payload = self._content[start + HEADER.size : self._end_of(number, index)]
        with contextlib.suppress(msgspec.MsgspecError):  # damaged: `replay` says so
            for entry in decode_entries(payload):
                yield (number, index), entry
