"""Copy-on-write snapshots of a state folder: `zactor save` reads the files of one moment while nodes change them.

Taking a snapshot costs nothing, whatever the size of the state. Afterwards the process keeps the old content of a file
before each change (`FolderSnapshot`): the file gets a hard link, and overwritten bytes go into an undo log. The reader
(`Image`) reads a file first and the log afterwards; a file that is not in the log has not changed. The log and the
links are in a folder beside the files, which is removed at the end of the snapshot.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from zactor.storage.journal import HEADER, record, scan
from zactor.system.files import FINDER_FILE
from zactor.world import RESERVE_FILE, Append, DiskOperation, Remove, Rename, Truncate, Write

IMAGES = "@.images"
"""The folder for snapshot data in the folder of a node. The name is free, since names of children have no `.`."""

LOG = "log"

PIECE_SIZE = 1 << 20
"""The number of bytes that are read or logged at a time."""


class Was(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A record of the undo log: a file's old size, and the number of its hard link. `kept` is 0 for a new file."""

    file: bytes
    kept: int = 0
    size: int = 0


class Overwritten(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A record of the undo log: bytes of a kept file that are about to be overwritten or cut off."""

    kept: int
    offset: int
    content: bytes


class ImageStep(msgspec.Struct, frozen=True):
    """The launcher's command for one step of a snapshot. The process reports when the step is done.

    - `hold`: pause the disk.
    - `take`: all disks are paused, so this is the moment of the snapshot; resume.
    - `join`: the moment has passed, and this new process has not changed anything yet.
    - `end`: the snapshot is no longer needed.
    """

    do: Literal["hold", "take", "join", "end"]
    number: int


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Was | Overwritten).decode


class SizedPieces:
    """The content of a file in pieces, which can be read once. Together the pieces have `size` bytes."""

    def __init__(self, size: int, pieces: Iterable[bytes]) -> None:
        self.size = size
        self._pieces = iter(pieces)

    def __iter__(self) -> Iterator[bytes]:
        return self._pieces

    def __next__(self) -> bytes:
        return next(self._pieces)


class _Change(NamedTuple):
    """A range of overwritten bytes of a file, and the offset of its `Overwritten` record in the undo log."""

    begin: int
    end: int
    log_offset: int


class _Log:
    """Reads the undo log of one folder as it grows. The log may not exist yet. `folder` prefixes its file names."""

    def __init__(self, place: str, folder: bytes = b"") -> None:
        self.place = place
        self._folder = folder
        self.size = 0  # of the complete records that were read
        self.files: dict[bytes, Was] = {}
        self._changes: dict[int, list[_Change]] = {}  # by the number of the kept file
        self._handle = -1

    def read_new_records(self) -> None:
        if self._handle < 0:
            try:
                self._handle = os.open(f"{self.place}/{LOG}", os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                return
        while stretch := os.pread(self._handle, 2 * PIECE_SIZE, self.size):
            found = scan(stretch)
            for payload in found.records:
                self._add(_decode(payload), self.size)
                self.size += HEADER.size + len(payload)
            if not found.records:
                return  # the rest of the last record is about to come

    def _add(self, entry: Was | Overwritten, at: int) -> None:
        if isinstance(entry, Was):
            self.files[os.path.join(self._folder, entry.file)] = entry
        else:
            change = _Change(entry.offset, entry.offset + len(entry.content), at)
            self._changes.setdefault(entry.kept, []).append(change)

    def as_it_was(self, kept: int, offset: int, content: bytes) -> bytes:
        """Undo the logged changes in `content`, which was read from a kept file. The oldest record of a byte wins."""
        end = offset + len(content)
        found = [each for each in self._changes.get(kept, ()) if each.begin < end and offset < each.end]
        if not found:
            return content
        patched = bytearray(content)
        for change in reversed(found):
            entry = _decode(scan(os.pread(self._handle, 2 * PIECE_SIZE, change.log_offset)).records[0])
            assert isinstance(entry, Overwritten), "the log only grows"
            begin = max(offset, entry.offset)
            part = entry.content[begin - entry.offset : end - entry.offset]
            patched[begin - offset : begin - offset + len(part)] = part
        return bytes(patched)

    def close(self) -> None:
        if self._handle >= 0:
            os.close(self._handle)


class FolderSnapshot:
    """Keeps the content that the files of one folder had at the moment of a snapshot, by saving it before each change.

    A restarted process continues the undo log. If the content cannot be kept, as on a full disk, `trouble` is called
    once with the reason: the snapshot is lost, and the node goes on.
    """

    def __init__(self, folder: Path, number: int, trouble: Callable[[str], None]) -> None:
        self._folder = folder
        self._place = f"{folder}/{IMAGES}/{number}"
        self._trouble = trouble
        self._is_lost = False
        self._handle = -1
        self._known: set[bytes] = set()
        self._kept: dict[int, Was] = {}  # by inode number, which is not reused as long as the file is kept
        self._count = 0

    def before(self, operation: DiskOperation) -> None:
        """Keep the old content that an operation is about to change."""
        if self._is_lost:
            return
        try:
            match operation:
                case Append(file=file) | Truncate(file=file) if file == RESERVE_FILE:
                    pass
                case Write(file=file, offset=offset, data=data):
                    self._keep_bytes(file, offset, offset + len(data))
                case Truncate(file=file, size=size):
                    self._keep_bytes(file, size, sys.maxsize)
                case Append(file=file) | Remove(file=file):
                    self._keep(file)
                case Rename(file=file, to=to):
                    self._keep(file)
                    self._keep(to)
        except OSError as problem:
            self._is_lost = True
            shutil.rmtree(self._place, ignore_errors=True)  # the snapshot may be what fills the disk
            self._trouble(f"{self._folder}: the old content of a file cannot be copied: {problem.strerror}")

    def _keep(self, file: str) -> tuple[Was, int] | None:
        """Hard-link a file into the snapshot at its first change, and note that in the undo log.

        Return the file's `Was` record and its present size, or None if the file did not exist at the snapshot.
        """
        if self._handle < 0:
            self._open()
        path = f"{self._folder}/{file}"
        name = os.fsencode(file)
        try:
            status = os.stat(path, follow_symlinks=False)
        except FileNotFoundError:
            status = None
        if name not in self._known:
            was = Was(name)
            if status is not None:
                was = Was(name, self._count + 1, status.st_size)
                os.link(path, f"{self._place}/{was.kept}")
                self._count += 1
                self._kept[status.st_ino] = was
            self._write(was)
            self._known.add(name)
        if status is None or status.st_ino not in self._kept:
            return None
        return self._kept[status.st_ino], status.st_size

    def _keep_bytes(self, file: str, begin: int, end: int) -> None:
        """Keep a hard link to a file, and write its old bytes from `begin` to `end` to the snapshot's undo log."""
        found = self._keep(file)
        if found is None:
            return
        was, size = found
        end = min(end, was.size, size)
        if begin >= end:
            return
        handle = os.open(f"{self._folder}/{file}", os.O_RDONLY | os.O_CLOEXEC)
        try:
            for offset in range(begin, end, PIECE_SIZE):
                self._write(Overwritten(was.kept, offset, os.pread(handle, min(PIECE_SIZE, end - offset), offset)))
        finally:
            os.close(handle)

    def _open(self) -> None:
        """Begin the snapshot's undo log, or continue the undo log of a process that has ended."""
        os.makedirs(self._place, exist_ok=True)
        log = _Log(self._place)
        log.read_new_records()
        log.close()
        for was in log.files.values():
            self._known.add(was.file)
            if was.kept:
                self._count = max(self._count, was.kept)
                self._kept[os.stat(f"{self._place}/{was.kept}").st_ino] = was
        with contextlib.suppress(FileNotFoundError):
            os.unlink(f"{self._place}/{self._count + 1}")  # a link without a record: its file was not changed
        self._handle = os.open(f"{self._place}/{LOG}", os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        os.ftruncate(self._handle, log.size)

    def _write(self, entry: Was | Overwritten) -> None:
        rest = memoryview(record(_encode(entry)))
        while rest:
            rest = rest[os.write(self._handle, rest) :]

    def __del__(self) -> None:
        if self._handle >= 0:  # not before: a thread may still be writing
            os.close(self._handle)


class Image:
    """Reads the files below a state folder as they were at the moment of snapshot `number`.

    Number 0 reads the present files, which is right while no process changes them.
    """

    def __init__(self, state: Path, number: int) -> None:
        self._state = state
        self._number = number
        self._seen: set[bytes] = set()

    def files(self) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield each file's path below the state folder, and its content in pieces. Read these before the next file."""
        return self._below(b"", ())

    def _below(self, folder: bytes, above: tuple[_Log, ...]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield the files below a folder. A file's old state may be in this folder's log or in a log `above`."""
        path = os.path.join(os.fsencode(self._state), folder)
        log = _Log(f"{os.fsdecode(path)}/{IMAGES}/{self._number}", folder)
        logs = (*above, log) if self._number else ()
        try:
            with os.scandir(path) as found:
                entries = sorted((each.name, each.is_dir()) for each in found if each.is_dir() or each.is_file())
            for name, is_folder in entries:
                if os.fsdecode(name) not in (IMAGES, RESERVE_FILE, FINDER_FILE):
                    visit = self._below if is_folder else self._file
                    yield from visit(os.path.join(folder, name), logs)
            log.read_new_records()
            for name in sorted(log.files.keys() - self._seen):  # removed or renamed before this reader came
                yield from self._file(name, logs)
        finally:
            log.close()

    def _file(self, name: bytes, logs: tuple[_Log, ...]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield a file if it existed at the snapshot. Opening comes before reading the logs, to miss no change."""
        self._seen.add(name)
        with contextlib.ExitStack() as opened:
            file = None
            size = 0
            with contextlib.suppress(FileNotFoundError):
                file = opened.enter_context(open(os.path.join(os.fsencode(self._state), name), "rb", buffering=0))
                size = os.fstat(file.fileno()).st_size
            if (found := _find(name, logs)) is not None:
                log, was = found
                file = None
                size = was.size
                if was.kept:
                    file = opened.enter_context(open(f"{log.place}/{was.kept}", "rb", buffering=0))
            if file is not None:
                yield os.fsdecode(name), SizedPieces(size, _pieces(name, file.fileno(), size, logs))


def _find(name: bytes, logs: tuple[_Log, ...]) -> tuple[_Log, Was] | None:
    """Return the undo log that has a file's state at the snapshot, and this state; None if the file is unchanged."""
    for log in logs:
        log.read_new_records()
        if name in log.files:
            return log, log.files[name]
    return None


def _pieces(name: bytes, handle: int, size: int, logs: tuple[_Log, ...]) -> Iterator[bytes]:
    for offset in range(0, size, PIECE_SIZE):
        length = min(PIECE_SIZE, size - offset)
        content = os.pread(handle, length, offset).ljust(length, b"\0")  # its end may have been cut off
        if (found := _find(name, logs)) is not None:
            log, was = found
            content = log.as_it_was(was.kept, offset, content)
        yield content


def forget_images(folder: Path, before: int = sys.maxsize) -> None:
    """Remove the data of snapshots with numbers below `before` from the folder of one node."""
    with contextlib.suppress(FileNotFoundError):
        kept = 0
        for name in os.listdir(folder / IMAGES):
            if name != FINDER_FILE and int(name) < before:
                shutil.rmtree(folder / IMAGES / name, ignore_errors=True)
            else:
                kept += 1
        if not kept:
            (folder / IMAGES).rmdir()


def forget_all_images(state: Path, before: int = sys.maxsize) -> None:
    """Remove the data of snapshots with numbers below `before` from all folders below `state`."""
    for folder, folders, _ in os.walk(state, followlinks=True):
        if IMAGES in folders:
            folders.remove(IMAGES)
            forget_images(Path(folder), before)
