"""Copy-on-write snapshots of a state folder: its files as they were at one moment, read while nodes go on changing
them.

The moment itself costs nothing, whatever the size of the state. From then on the process keeps the old content of a
file before it changes it (`FolderSnapshot`): the file gets a second name, a hard link, and bytes that are overwritten
go into a log. The reader of the snapshot (`Image`) reads a file as it is now, and that log afterwards: a file that is
not in the log has not changed. The log and the links are in a folder beside the files, which is removed when the
snapshot is not needed any more.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Literal

import msgspec

from zactor.storage.journal import HEADER, record, scan
from zactor.system.files import FINDER_FILE
from zactor.world import RESERVE_FILE, Append, DiskOperation, Remove, Rename, Truncate, Write

IMAGES = "@.images"
"""The folder for snapshot data, within the folder of a node. No child of the node can have this name, since names have
no `.`."""

LOG = "log"

PIECE_SIZE = 1 << 20
"""Bytes that are read, copied or kept at a time."""


class Was(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The old state of a file: its size, and the number under which it is kept. 0: the file did not exist."""

    file: bytes
    kept: int = 0
    size: int = 0


class Overwritten(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Bytes of a kept file that are about to be overwritten or cut off."""

    kept: int
    offset: int
    content: bytes


class ImageStep(msgspec.Struct, frozen=True):
    """A step by which a process takes part in a snapshot. It reports when the step is done.

    `hold`: its disk stands still. `take`: that was the moment, and its disk goes on. `join`: the moment has passed, and
    the process has not changed anything yet. `end`: the snapshot is no longer needed.
    """

    do: Literal["hold", "take", "join", "end"]
    number: int


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Was | Overwritten).decode


class _Log:
    """The log of one folder, read as it grows. It may not exist at first. `folder` begins the names of its files."""

    def __init__(self, place: str, folder: bytes = b"") -> None:
        self.place = place
        self._folder = folder
        self.size = 0  # of the complete records that were read
        self.files: dict[bytes, Was] = {}
        self._changes: dict[int, list[tuple[int, int, int]]] = {}  # by kept file: offset, end, and place in the log
        self._handle = -1

    def look(self) -> None:
        """Read the new records."""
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
            change = entry.offset, entry.offset + len(entry.content), at
            self._changes.setdefault(entry.kept, []).append(change)

    def as_it_was(self, kept: int, offset: int, content: bytes) -> bytes:
        """Return the old content of a part of a kept file. The first change of a byte counts."""
        end = offset + len(content)
        found = [each for each in self._changes.get(kept, ()) if each[0] < end and offset < each[1]]
        if not found:
            return content
        patched = bytearray(content)
        for _, _, at in reversed(found):
            entry = _decode(scan(os.pread(self._handle, 2 * PIECE_SIZE, at)).records[0])
            assert isinstance(entry, Overwritten), "it stands where it was found"
            begin = max(offset, entry.offset)
            part = entry.content[begin - entry.offset : end - entry.offset]
            patched[begin - offset : begin - offset + len(part)] = part
        return bytes(patched)

    def close(self) -> None:
        if self._handle >= 0:
            os.close(self._handle)


class FolderSnapshot:
    """Keeps the old content of the files of one folder, as of the moment of a snapshot, before each change.

    A restarted process continues the log of the last one. `trouble` is called once with the reason if that is
    impossible, such as a full disk: then the snapshot is lost, and the node goes on.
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
            shutil.rmtree(self._place, ignore_errors=True)  # it may take the free space that is missing
            self._trouble(f"{self._folder}: what changes cannot be kept: {problem.strerror}")

    def _keep(self, file: str) -> tuple[Was, int] | None:
        """Keep a file. Return its old state, and its size now; None if it is a new file."""
        if self._handle < 0:
            self._open()
        path, name = f"{self._folder}/{file}", os.fsencode(file)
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
        """Keep a file, and those of its bytes that are about to be changed."""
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
        """Begin the log, or continue the log of a process that has ended."""
        os.makedirs(self._place, exist_ok=True)
        log = _Log(self._place)
        log.look()
        log.close()
        for was in log.files.values():
            self._known.add(was.file)
            if was.kept:
                self._count = max(self._count, was.kept)
                self._kept[os.stat(f"{self._place}/{was.kept}").st_ino] = was
        with contextlib.suppress(FileNotFoundError):
            os.unlink(f"{self._place}/{self._count + 1}")  # its record is missing, so the file was not changed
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
    """The files below a state folder as they were when a snapshot of them was taken.

    With number 0 they are read as they are, which is right while no process changes them.
    """

    def __init__(self, state: Path, number: int) -> None:
        self._state = state
        self._number = number
        self._seen: set[bytes] = set()

    def files(self) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield each file: its path below the state folder, and its content in pieces, to read before the next file."""
        return self._below(b"", ())

    def _below(self, folder: bytes, above: tuple[_Log, ...]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield the files in a folder. Old states may be in its own log, or in that of a folder above it."""
        path = os.path.join(os.fsencode(self._state), folder)
        log = _Log(f"{os.fsdecode(path)}/{IMAGES}/{self._number}", folder)
        logs = (*above, log) if self._number else ()
        try:
            with os.scandir(path) as found:
                entries = sorted((each.name, each.is_dir()) for each in found if each.is_dir() or each.is_file())
            for name, is_folder in entries:
                if os.fsdecode(name) not in (IMAGES, RESERVE_FILE, FINDER_FILE):
                    yield from (self._below if is_folder else self._file)(os.path.join(folder, name), logs)
            log.look()
            for name in sorted(log.files.keys() - self._seen):  # removed or renamed before this reader came
                yield from self._file(name, logs)
        finally:
            log.close()

    def _file(self, name: bytes, logs: tuple[_Log, ...]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield a file, if one with this name existed. It is opened before the logs are read, to miss no change."""
        self._seen.add(name)
        with contextlib.ExitStack() as opened:
            file, size = None, 0
            with contextlib.suppress(FileNotFoundError):
                file = opened.enter_context(open(os.path.join(os.fsencode(self._state), name), "rb", buffering=0))
                size = os.fstat(file.fileno()).st_size
            if (found := _find(name, logs)) is not None:
                log, was = found
                file, size = None, was.size
                if was.kept:
                    file = opened.enter_context(open(f"{log.place}/{was.kept}", "rb", buffering=0))
            if file is not None:
                yield os.fsdecode(name), _pieces(name, file.fileno(), size, logs)


def _find(name: bytes, logs: tuple[_Log, ...]) -> tuple[_Log, Was] | None:
    """Return the record of a file in a log, as of now."""
    for log in logs:
        log.look()
        if name in log.files:
            return log, log.files[name]
    return None


def _pieces(name: bytes, handle: int, size: int, logs: tuple[_Log, ...]) -> Iterator[bytes]:
    for offset in range(0, size, PIECE_SIZE):
        length = min(PIECE_SIZE, size - offset)
        content = os.pread(handle, length, offset).ljust(length, b"\0")  # its end may have been cut off
        found = _find(name, logs)
        yield content if found is None else found[0].as_it_was(found[1].kept, offset, content)


def forget_images(folder: Path, before: int = sys.maxsize) -> None:
    """Remove the data of snapshots from the folder of a node, except that of snapshot `before` and later ones."""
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
    """Remove the data of snapshots below a state folder, except that of snapshot `before` and later ones."""
    for folder, folders, _ in os.walk(state, followlinks=True):
        if IMAGES in folders:
            folders.remove(IMAGES)
            forget_images(Path(folder), before)
