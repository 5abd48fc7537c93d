"""Carries out the disk operations of a process's nodes, each node in its own folder.

Operations in one folder happen in order. A small write goes to the page cache at once, without a thread, if the folder
is idle. So does a sync while the disk is fast. All other operations go to a thread. A sync waits for the operations
before it, but no operation waits for a sync in a thread: data that is written meanwhile is the next batch.

A failed sync is never retried, since the lost pages count as clean afterwards (Rebello et al. 2020, "Can Applications
Recover from fsync Failures?"). A file stays open from its write to its sync: Linux reports a failed write only to
descriptors that were open at that time, and may forget the failure later.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import mmap
import os
import sys
from collections import OrderedDict, deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from time import monotonic
from typing import Any

from zactor.errors import DiskFailed, DiskFull
from zactor.live.calls import Complete, Outcome
from zactor.live.state.cow_snapshot import FolderSnapshot, forget_images
from zactor.storage.atomic import make_folders, sync
from zactor.system.files import FINDER_FILE, NO_WAIT, read_at, sync_data
from zactor.system.threads import start_thread, unpatched
from zactor.world import (
    Append,
    DiskOperation,
    FreeBytes,
    List,
    Map,
    Peek,
    Read,
    Remove,
    Rename,
    Size,
    Sync,
    SyncFolder,
    Truncate,
    Write,
)

INLINE_BYTES = 256 << 10
"""The largest write that is done without a thread.

Such a write takes 20 to 90 µs, less than handing it to a thread, and a stream of writes saves a third of the processor.
When Linux has too many dirty pages, it delays a write by at most 200 ms at a time.
"""

INLINE_SYNC_BYTES = 1 << 20
"""A sync of more bytes goes to a thread, however fast the disk is: a snapshot's sync would hold up all actors."""

WARY = 1_000
"""After a sync that took t seconds, all syncs of the next 1,000 t² seconds go to a thread.

That is a tenth of a second after 10 ms, and 90 s after a stall of 300 ms. A sync without a thread costs half as much,
since a thread has to wake and needs the interpreter twice; but the process does nothing else meanwhile.
"""

HELD_S = 1.0
"""The longest pause of a disk for a snapshot. The disk resumes even if the launcher is gone."""

OPEN_FILES = 64
UNSYNCED_FILES = 256
"""The bounds on the open files of one folder. Beyond `OPEN_FILES`, the least recently used files that need no sync are
closed. Beyond `UNSYNCED_FILES`, the least recently used file is synced and closed.
"""

READ = os.O_RDONLY | os.O_CLOEXEC
THREADS = 4

Job = tuple["LiveFolder", int, DiskOperation, Callable[[], Any]]


class LiveDisk:
    """Schedules the disk operations for all folders below `root`: at once where that is quick, else in a thread.

    `prepare(folder, path)` is called once before a folder's first use. `trouble` is called with the reason if the
    present snapshot is lost.
    """

    def __init__(
        self,
        root: Path,
        complete: Complete,
        prepare: Callable[[str, Path], None],
        trouble: Callable[[str], None] = lambda _because: None,
    ) -> None:
        self._root = root
        self._complete = complete
        self._prepare = prepare
        self._trouble = trouble
        self._loop = asyncio.get_running_loop()
        self._folders: dict[str, LiveFolder] = {}
        self._closed = False
        self.ended: deque[tuple[int, Any, BaseException | None]] = deque()  # without a thread, and not completed yet
        self.warnings = DiskWarnings()
        self.late_s = 0.0  # a fault: each sync takes this much longer
        self._wary_until_s = float("inf")  # until then every sync goes to a thread, as the first one does
        self._knows_cache = bool(NO_WAIT)
        self._reads_wary_until_s = 0.0
        # No executor: its futures and locks cost a sync more than twice as much as a bare queue.
        self._jobs: SimpleQueue[Job | None] = unpatched("queue", "SimpleQueue")()
        self._in_flight = 0
        self._threads: list[Callable[[], object]] = []  # for each thread, the function that waits for its end
        self._image = 0  # the number of the present snapshot, or 0
        self._held: asyncio.TimerHandle | None = None  # a timer while the disk is paused for a snapshot
        self._unsettled: set[LiveFolder] = set()  # folders with operations in flight at the moment of the snapshot
        self._settled: Callable[[], None] = lambda: None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        if self._closed:
            return
        busy = {folder for folder in self._folders.values() if folder.busy}
        assert len(busy) <= self._in_flight, "a busy folder has an operation in a thread"
        assert min(self._in_flight, THREADS) <= len(self._threads) <= THREADS, "work gets a thread, up to the limit"
        assert self._unsettled <= busy, "a snapshot waits only for operations in flight"
        if self._held is not None:
            return
        for folder in self._folders.values():
            assert folder.busy or not folder.queue, "an operation waits only for the one before it"
            assert (folder.snapshot is not None) == bool(self._image), "each folder takes part in a snapshot"
            assert self._image or not folder.late_notes, "a note waits only during a snapshot"

    def begin(self, token: int, operation: DiskOperation) -> None:
        """Start an operation. Its completion comes in a later pass of the loop, or by `complete_ended`."""
        folder = self._folders.get(operation.folder)
        if folder is None:
            path = self._root / operation.folder
            if isinstance(operation, Peek) and not path.exists():
                self._loop.call_soon(self._complete, token, None, None)
                return
            # "/@" marks the folder of a child: see `Cell.folder`.
            if isinstance(operation, List) and "/@" in operation.folder and not path.exists():
                self._loop.call_soon(self._complete, token, (), None)  # a child that only looks gets no folder
                return
            folder = self._folders[operation.folder] = LiveFolder(path, partial(self._open, operation.folder, path))
            folder.snapshot = self._snapshot_of(path)
        is_quick = self._is_quick(operation, folder.unsynced_bytes)
        if isinstance(operation, Append | Write):
            folder.unsynced_bytes += len(operation.data)
        elif isinstance(operation, Sync):
            if (folder.busy or not is_quick) and folder.unsynced_bytes <= INLINE_SYNC_BYTES:
                self.warnings.begin(token, monotonic())
            folder.unsynced_bytes = 0
        if not folder.busy and self._held is None and is_quick:
            value, error = _attempt(folder, operation, self._work_of(folder, operation))
            if not self.ended:  # else a call is scheduled already
                self._loop.call_soon(self.complete_ended)
            self.ended.append((token, value, error))
        else:
            folder.queue.append((token, operation))
            self._advance(folder)

    def complete_ended(self) -> None:
        """Complete the operations that needed no thread, in their order: a sync must not overtake a failed write."""
        while self.ended:
            token, value, error = self.ended.popleft()
            if error is None:
                self._complete(token, value, None)
            else:
                self._end(token, value, error)

    def write_synced(self, write: Write) -> bool:
        """Write and sync without a thread, if the disk is fast and the folder idle. Return whether that was done.

        See `QuickDisk`.
        """
        folder = self._folders[write.folder]
        began_s = monotonic()
        if folder.busy or folder.snapshot or self._held or self.late_s or began_s < self._wary_until_s:
            return False
        is_done = folder.write_synced(write)
        self._timed(began_s)
        return is_done

    def overwrite(self, name: str, file: str, data: bytes) -> None:
        """Overwrite a small file at once (`QuickNotes`). During a snapshot, the write waits for the snapshot's end."""
        folder = self._folders[name]
        if folder.snapshot or self._held:
            folder.late_notes[file] = data
        else:
            folder.overwrite(file, data)

    def read_cached(self, read: Read) -> bytes | None:
        """Read from the page cache without a thread. Return None if the read must be queued. See `QuickReads`."""
        folder = self._folders[read.folder]
        if folder.busy or folder.queue:
            return None
        if self._knows_cache:
            try:
                return folder.read_open(read, NO_WAIT)
            except OSError as error:
                self._knows_cache = error.errno not in (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL)
                return None
        # This system does not say which pages are cached. So reads are done here while they are fast, as syncs are.
        began_s = monotonic()
        if began_s < self._reads_wary_until_s:
            return None
        try:
            return folder.read_open(read, 0)
        except OSError:
            return None
        finally:
            ended_s = monotonic()
            self._reads_wary_until_s = ended_s + WARY * (ended_s - began_s) ** 2

    def forget(self, node: str) -> None:
        """Close the files of a stopped node and of its children, if their folders were removed or replaced."""
        if node not in self._folders:
            return
        for name, folder in list(self._folders.items()):
            if f"{name}/".startswith(f"{node}/") and not (folder.busy or folder.queue) and folder.is_replaced():
                self._folders.pop(name).close()

    def _open(self, folder: str, path: Path) -> None:
        self._prepare(folder, path)
        forget_images(path, self._image or sys.maxsize)

    def _is_quick(self, operation: DiskOperation, unsynced_bytes: int) -> bool:
        """Return whether to do an operation without a thread."""
        if isinstance(operation, Append | Write):
            return len(operation.data) <= INLINE_BYTES
        is_small = isinstance(operation, Sync) and unsynced_bytes <= INLINE_SYNC_BYTES
        return is_small and not self.late_s and monotonic() >= self._wary_until_s

    def _work_of(self, folder: LiveFolder, operation: DiskOperation) -> Callable[[], Any]:
        if isinstance(operation, Sync):
            return partial(self._sync, folder.begin_sync(operation))
        return partial(folder.perform, operation)

    def _sync(self, work: Callable[[], None]) -> None:
        began_s = monotonic()
        work()
        self._timed(began_s)

    def _timed(self, began_s: float) -> None:
        ended_s = monotonic()
        self._wary_until_s = ended_s + WARY * (ended_s - began_s) ** 2

    def _advance(self, folder: LiveFolder) -> None:
        while folder.queue and not folder.busy and not self._closed and self._held is None:
            token, operation = folder.queue.popleft()
            folder.busy = not isinstance(operation, Sync)  # a sync has its own descriptors: see `begin_sync`
            self._in_thread((folder, token, operation, self._work_of(folder, operation)))

    def _in_thread(self, job: Job) -> None:
        self._in_flight += 1
        if len(self._threads) < min(self._in_flight, THREADS):
            # `close` joins the thread. It is a daemon, since nobody calls `close` after `sys.exit` in a handler.
            self._threads.append(start_thread(self._work, f"disk-{len(self._threads)}"))
        self._jobs.put(job)

    def _work(self) -> None:
        """Do queued jobs in this thread, until None comes."""
        while (job := self._jobs.get()) is not None:
            folder, token, operation, work = job
            result = _attempt(folder, operation, work)
            with contextlib.suppress(RuntimeError):  # the loop is closed: no caller waits any more
                self._loop.call_soon_threadsafe(self._done, folder, token, operation, result)

    def _done(self, folder: LiveFolder, token: int, operation: DiskOperation, result: Outcome) -> None:
        if self._closed:
            return
        self._in_flight -= 1
        if not isinstance(operation, Sync):
            folder.busy = False
            self._settle(folder)
            self._advance(folder)
        elif self.late_s:
            self._loop.call_later(self.late_s, self._end, token, *result)
            return
        self._end(token, *result)

    def _end(self, token: int, value: Any, error: BaseException | None) -> None:
        self.warnings.end(token, monotonic())
        if isinstance(error, DiskFull):
            self.warnings.on_full(str(error), monotonic())
        self._complete(token, value, error)

    # --- snapshots
    def hold(self, number: int) -> None:
        """Hold back new disk operations for snapshot `number`, until `use_image`, or for `HELD_S` at most.

        The snapshot shows the moment at which all processes are paused.
        """
        if self._held is not None:
            self._held.cancel()
        self._image = number
        self._held = self._loop.call_later(HELD_S, self.use_image, 0)

    def is_held(self, number: int) -> bool:
        """Return whether the disk is still paused for this snapshot."""
        return self._held is not None and self._image == number

    def use_image(self, number: int, settled: Callable[[], None] = lambda: None) -> None:
        """Resume the disk, and keep the old content of changing files for snapshot `number`. 0 ends the keeping.

        `settled` is called when all operations in flight have ended: from then on the snapshot can be read.
        """
        self._image = number
        self._unsettled = {folder for folder in self._folders.values() if folder.busy}
        self._settled = settled
        if self._held is not None:
            self._held.cancel()
            self._held = None
        for folder in self._folders.values():
            folder.snapshot = self._snapshot_of(folder.path)
            while folder.late_notes and folder.snapshot is None:
                folder.overwrite(*folder.late_notes.popitem())
            self._advance(folder)
        if not self._unsettled:
            settled()

    def _snapshot_of(self, path: Path) -> FolderSnapshot | None:
        return FolderSnapshot(path, self._image, self._lose_image) if self._image and self._held is None else None

    def _lose_image(self, because: str) -> None:
        """Report, from any thread, that the snapshot is lost. The change that caused it completes after this report."""
        self._loop.call_soon_threadsafe(self._trouble, because)

    def _settle(self, folder: LiveFolder) -> None:
        if folder in self._unsettled:
            self._unsettled.remove(folder)
            if not self._unsettled:
                self._settled()

    def close(self) -> None:
        """Finish the operations that were started, in their order, and close all files. No completions follow."""
        if self._held is not None:
            self.use_image(self._image)  # operations may wait because the disk is paused
        self._closed = True
        for _ in self._threads:
            self._jobs.put(None)
        for join in self._threads:
            join()
        for folder in self._folders.values():
            for _, operation in folder.queue:
                _attempt(folder, operation, partial(folder.perform, operation))
            folder.close()


def _attempt(folder: LiveFolder, operation: DiskOperation, work: Callable[[], Any]) -> Outcome:
    """Do an operation's work. Return its value, or its error as the actor sees it, such as `DiskFull`."""
    try:
        return work(), None
    except OSError as error:
        name = getattr(operation, "file", "")
        where = f"{folder.path / name}: {error.strerror}"
        if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
            return None, DiskFull(where)
        if isinstance(operation, Rename) and error.errno == errno.ENOENT:
            return None, FileNotFoundError(error.errno, error.strerror, name)
        return None, DiskFailed(where)
    except Exception as error:
        return None, error


class LiveFolder:
    """Performs file operations in one node's folder, one at a time except for `Sync`. Files stay open between them."""

    def __init__(self, path: Path, prepare: Callable[[], None]) -> None:
        self.path = path
        self.busy = False  # a thread does an operation other than a sync; no other operation may begin
        self.queue: deque[tuple[int, DiskOperation]] = deque()
        self.snapshot: FolderSnapshot | None = None  # while there is a snapshot of the folder
        self._prepare: Callable[[], None] | None = prepare
        self._files: OrderedDict[str, int] = OrderedDict()
        self.late_notes: dict[str, bytes] = {}  # writes of `overwrite` that wait for a snapshot's end
        self._notes: set[str] = set()  # files of `overwrite`: no thread may close them meanwhile
        self.unsynced_bytes = 0
        self._unsynced: set[str] = set()
        self._unnamed: set[str] = set()  # files with new names here, which may not be durable yet
        self._named: set[str] = set()  # subfolders that were synced since this folder was opened
        self._failure: OSError | None = None  # of a sync that no caller requested: the next sync raises it

    def perform(self, operation: DiskOperation) -> Any:
        """Do an operation now. Raises OSError."""
        snapshot = self.snapshot  # another thread may remove it
        if self._prepare is not None:
            self._prepare()
            self._prepare = None  # only after a success, so the next operation tries again
        if snapshot is not None:
            snapshot.before(operation)
        match operation:
            case Append(file=file, data=data):
                return self._append(file, data)
            case Write(file=file, offset=offset, data=data, follows=follows):
                self._write(self._open_to_write(file), offset, data, follows)
                return None
            case Read(file=file, offset=offset, size=size):
                return self._read(file, offset, size)
            case Sync():
                return self.begin_sync(operation)()
            case Truncate(file=file, size=size):
                return os.ftruncate(self._open_to_write(file), size)
            case Size(file=file):
                return self._size(file)
            case Rename(file=file, to=to):
                return self._rename(file, to)
            case Remove(file=file):
                return self._remove(file)
            case List(file=file):
                return self._list(file)
            case SyncFolder(file=file):
                return _sync_all([], [self._folder_to_sync(file)])
            case Map(file=file, size=size):
                # Written first, so that the file has its block: a full disk would else be a signal later.
                self._write(self._open(file), 0, self._read(file, 0, size).ljust(size, b"\0"))
                return mmap.mmap(self._open(file), size)
            case FreeBytes():
                status = os.statvfs(self.path)
                return status.f_bavail * status.f_frsize

    def _open(self, file: str) -> int:
        handle = self._files.get(file)
        if handle is not None:
            self._files.move_to_end(file)
            return handle
        flags = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW
        try:
            handle = os.open(self.path / file, flags)
        except FileNotFoundError:
            handle = os.open(self._with_parents(file), flags | os.O_CREAT, 0o600)
            self._unnamed.add(file)
        self._files[file] = handle
        if len(self._files) > OPEN_FILES:
            self._close_some(file)
        return handle

    def _open_to_write(self, file: str) -> int:
        handle = self._open(file)
        self._unsynced.add(file)
        return handle

    def _close_some(self, wanted: str) -> None:
        """Close the least recently used synced files beyond `OPEN_FILES`, except `wanted`.

        If more than `UNSYNCED_FILES` stay open, sync and close the oldest, too. The next `Sync` raises a failure of
        that.
        """
        closable = [file for file in self._files if file not in self._notes]
        synced = [file for file in closable if file not in self._unsynced and file != wanted]
        for file in synced[: len(self._files) - OPEN_FILES]:
            self._forget(file)
        if len(self._files) > UNSYNCED_FILES:
            oldest = next(file for file in closable if file in self._files)
            try:
                _sync_all([os.dup(self._files[oldest])], [])
            except OSError as error:
                self._failure = error
            self._forget(oldest)

    def _with_parents(self, file: str) -> Path:
        path = self.path / file
        if "/" in file:
            make_folders(path.parent)
        return path

    def _append(self, file: str, data: bytes) -> int:
        handle = self._open_to_write(file)
        offset = os.fstat(handle).st_size
        self._write(handle, offset, data)
        return offset

    def _write(self, handle: int, offset: int, data: bytes, follows: bool = False) -> None:
        # Not by fstat: after one, Linux gives the next write a new time, which makes its sync a third slower.
        size = os.lseek(handle, 0, os.SEEK_END)
        if follows and offset > size:
            raise OSError(errno.ENOSPC, "an earlier write to this file found no free space")
        rest = memoryview(data)
        try:
            while rest:
                written = os.pwrite(handle, rest, offset)
                rest = rest[written:]
                offset = offset + written
        except OSError:
            # Remove a partial write from the end of the file.
            with contextlib.suppress(OSError):
                os.ftruncate(handle, size)
            raise

    def _read(self, file: str, offset: int, size: int) -> bytes:
        if file not in self._files and not (self.path / file).exists():
            return b""
        handle = self._open(file)
        left = os.fstat(handle).st_size - offset if size < 0 else size
        parts = []
        while left > 0:
            part = os.pread(handle, left, offset)
            if not part:
                break
            parts.append(part)
            offset = offset + len(part)
            left = left - len(part)
        return b"".join(parts)  # a single part is not copied

    def read_open(self, read: Read, flags: int) -> bytes | None:
        """Read by one system call, if the file is open; else return None. Raises OSError."""
        handle = self._files.get(read.file)
        if handle is None:
            return None
        return read_at(handle, read.size, read.offset, flags)

    def overwrite(self, file: str, data: bytes) -> None:
        """Overwrite the start of a file, beside other operations. Do nothing if the file is not open; ignore errors."""
        self._notes.add(file)
        handle = self._files.get(file)
        try:
            if handle is not None:
                os.pwrite(handle, data, 0)
        except OSError:
            return

    def write_synced(self, write: Write) -> bool:
        """Write and sync now, and return whether both succeeded.

        After False, a repeated `Write` or the next `Sync` raises the error.
        """
        is_written = False
        try:
            handle = self._open(write.file)
            is_written = self._failure is None and os.pwrite(handle, write.data, write.offset) == len(write.data)
            if is_written:
                sync_data(handle)
        except OSError as error:
            if is_written:
                self._failure = error
            return False
        return is_written

    def begin_sync(self, operation: Sync) -> Callable[[], None]:
        """Return a function that does a sync. It has its own descriptors, so it can run beside other operations."""
        if self._failure is not None:
            failure = self._failure
            self._failure = None
            return partial(_raise, failure)
        handles: list[int] = []
        try:
            for file in operation.files:
                handle = self._files.get(file)
                try:
                    handles.append(os.open(self.path / file, READ) if handle is None else os.dup(handle))
                except FileNotFoundError:
                    continue  # removed since
        except OSError as error:
            _close_all(handles)
            return partial(_raise, error)
        self._unsynced.difference_update(operation.files)  # now: a write during the sync marks its file again
        # A name that is older than this process may not be durable either.
        folders = set()
        for file in operation.files:
            folder = _folder_of(file)
            if folder not in self._named or file in self._unnamed:
                folders.add(folder)
        return partial(_sync_all, handles, [self._folder_to_sync(folder) for folder in sorted(folders)])

    def _folder_to_sync(self, folder: str) -> Path:
        """Return the path of a folder that the caller syncs now. From here on its file names count as durable."""
        self._unnamed = {file for file in self._unnamed if _folder_of(file) != folder}
        self._named.add(folder)
        return self.path / folder

    def _rename(self, file: str, to: str) -> None:
        (self.path / file).rename(self._with_parents(to))
        if file == to:
            return
        self._forget(to)
        if file in self._files:
            self._files[to] = self._files.pop(file)
        if file in self._unsynced:
            self._unsynced.remove(file)
            self._unsynced.add(to)
        self._unnamed.discard(file)
        self._unnamed.add(to)

    def _size(self, file: str) -> int | None:
        try:
            return (self.path / file).stat().st_size
        except FileNotFoundError:
            return None

    def _remove(self, file: str) -> bool:
        self._forget(file)
        self._unnamed.discard(file)
        try:
            (self.path / file).unlink()
        except FileNotFoundError:
            return False
        return True

    def _list(self, folder: str) -> tuple[str, ...]:
        try:
            names = os.listdir(self.path / folder)
            return tuple(sorted(name for name in names if not name.startswith("@") and name != FINDER_FILE))
        except FileNotFoundError:
            return ()

    def _forget(self, file: str) -> None:
        self._unsynced.discard(file)
        self.late_notes.pop(file, None)
        handle = self._files.pop(file, None)
        if handle is not None:
            os.close(handle)

    def is_replaced(self) -> bool:
        """Return whether the folder is gone, or the name of an open file now belongs to another file."""
        try:
            self.path.stat()
            files = self._files.items()
            return not all(os.path.samestat(os.fstat(handle), os.stat(self.path / file)) for file, handle in files)
        except OSError:
            return True

    def close(self) -> None:
        """Close all files. The files of `overwrite` are synced first, so that they are exact after a stop."""
        for file in self._notes & self._files.keys():
            with contextlib.suppress(OSError):
                sync_data(self._files[file])
        for handle in self._files.values():
            os.close(handle)
        self._files.clear()


def _folder_of(file: str) -> str:
    return file.rpartition("/")[0]


def _sync_all(handles: list[int], folders: list[Path]) -> None:
    """Sync and close files, then sync folders.

    The system reports each failure only once, so all files are synced even after a failure. Raises the last failure.
    """
    failure: OSError | None = None
    for handle in handles:
        try:
            sync_data(handle)
        except OSError as error:
            failure = error
    _close_all(handles)
    for folder in folders:
        try:
            sync(folder)
        except FileNotFoundError:
            continue  # it has no directory entries
        except OSError as error:
            failure = error
    if failure is not None:
        raise failure


def _close_all(handles: list[int]) -> None:
    for handle in handles:
        os.close(handle)


def _raise(error: OSError) -> None:
    raise error


# --- early warnings that a disk is slow, stalled or full. Pure: `LiveDisk` reports the events and their times
SLOW_S = 0.1
SLOW_COUNT = 5
"""A disk is slow when `SLOW_COUNT` small syncs in a row have each taken `SLOW_S` seconds or more."""

STALLED_S = 1.0
"""The seconds after which an unfinished small sync counts as stalled."""

REMEMBERED_S = 5.0
"""The seconds for which a disk counts as slow or full without further writes: longer than `health.LOOKS_MIN` checks."""


class DiskWarnings:
    """Derives the warnings `disk_slow` and `disk_stalled` from small syncs in threads, and `disk_full` from writes.

    Large syncs, as of snapshots, may take long, and are not timed.
    """

    def __init__(self) -> None:
        self._began_s: dict[int, float] = {}  # by token, the oldest first
        self._slow_count = 0
        self._took_s = self._slow_until_s = self._full_until_s = 0.0
        self._full = ""

    def begin(self, token: int, now_s: float) -> None:
        """Note that a small sync begins."""
        self._began_s[token] = now_s

    def end(self, token: int, now_s: float) -> None:
        """Note that an operation has ended. If it is a timed sync, update the count of slow syncs in a row."""
        began_s = self._began_s.pop(token, None)
        if began_s is not None:
            self._took_s = now_s - began_s
            self._slow_count = self._slow_count + 1 if self._took_s >= SLOW_S else 0
            self._slow_until_s = now_s + REMEMBERED_S

    def on_full(self, because: str, now_s: float) -> None:
        """Note that a write has found no free space."""
        self._full = because
        self._full_until_s = now_s + REMEMBERED_S

    def found(self, now_s: float) -> dict[str, str]:
        """Return the text of each present warning by its name."""
        found = {"disk_full": self._full} if now_s < self._full_until_s else {}
        age_s = now_s - next(iter(self._began_s.values()), now_s)
        if age_s >= STALLED_S:
            found["disk_stalled"] = f"a sync has not ended after {age_s:.0f} s"
        if self._slow_count >= SLOW_COUNT and now_s < self._slow_until_s:
            found["disk_slow"] = (
                f"the last {self._slow_count} syncs were slow; the last took {1000 * self._took_s:.0f} ms"
            )
        return found
