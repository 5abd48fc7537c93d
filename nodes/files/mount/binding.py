"""The binding to FUSE, by mfusepy: libfuse's threads pass each call of the kernel to `MountedFiles`, in its loop.

The kernel has one cache for each name, which would mix the versions that several readers have open. So reads go past
it. Only `mmap` and `sendfile` cannot: each `open` empties the cache, and `read_for_cache` says who may fill it.
The names and arguments of the methods of `FuseCalls` are those of `mfusepy.Operations`.
"""

from __future__ import annotations

import asyncio
import errno
import importlib
import os
import stat
import threading
import time
import traceback
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from ..paths import NAME_SIZE_MAX
from .filesystem import MountedFiles

A = TypeVar("A")

SUBTYPE = "zactor"

THREADS_MAX = 256
"""The most calls in progress. libfuse's own 10 would make all programs wait for ten large files."""

IO_SIZE = 1 << 20
"""The size of reads and writes that stat(2) recommends. Each one costs a call from the kernel."""

SPACE_UNIT = 4_096

NAMES_FREE = 1 << 32
"""The number of free inodes that statfs(2) shows. There is no limit, but programs take 0 for a full disk."""

RENAME_NOREPLACE = 1
UTIME_NOW = (1 << 30) - 1
UTIME_OMIT = (1 << 30) - 2

_FILE_TYPES = {"file": stat.S_IFREG, "folder": stat.S_IFDIR, "link": stat.S_IFLNK}


def load_library() -> Any:
    """Import mfusepy with libfuse 3, and return the module. Raises `OSError` if the system lacks libfuse 3."""
    os.environ.setdefault("FUSE_LIBRARY_NAME", "fuse3")  # mfusepy would prefer libfuse 2
    return importlib.import_module("mfusepy")


class FuseCalls:
    """The calls of one mount. Make it in the loop of `files`, and call `serve` in a thread of its own.

    Args:
        library: The result of `load_library`.
        has_local_locks: The kernel serves locks, among the programs of this mount. Otherwise they get ENOLCK.
    """

    use_ns = True
    flag_nopath = True  # calls with a handle get no path, so that a long store does not hold up renames in libfuse
    flag_nullpath_ok = True

    def __init__(self, library: Any, files: MountedFiles, say: Callable[[str], None], *, has_local_locks: bool) -> None:
        self.is_mounted = asyncio.Event()
        self._files = files
        self._say = say
        self._library = library
        self._loop = asyncio.get_running_loop()
        self._running: set[asyncio.Task[Any]] = set()
        self._is_stopped = False
        self._owner = os.getuid(), os.getgid()
        if not has_local_locks:
            self.lock = self.flock = _refuse_lock

    def serve(self, folder: str, name: str) -> None:
        """Mount on `folder`, and return when the mount has ended. Raises `RuntimeError` if it cannot be made."""
        library = self._library
        options: dict[str, Any] = {"entry_timeout": 0, "attr_timeout": 0, "negative_timeout": 0, "direct_io": True}
        options["hard_remove"] = True  # or libfuse would rename an open file in two steps, and leave hidden names
        if (library.fuse_version_major, library.fuse_version_minor) >= (3, 12):
            options["max_threads"] = options["max_idle_threads"] = THREADS_MAX
        # mfusepy would drop the flags of a rename, and the handle of a truncation. So these get libfuse's arguments.
        complete = {"rename_fuse_3": self.rename, "truncate_fuse_3": self.truncate}
        session = type("Session", (library.FUSE,), complete)
        session(self, folder, raw_fi=True, foreground=True, fsname=name, subtype=SUBTYPE, **options)

    async def stop(self) -> None:
        """Refuse all further calls, and wait for those in progress."""
        self._is_stopped = True
        if self._running:
            await asyncio.wait(self._running)

    def _call(self, work: Coroutine[Any, Any, A]) -> A:
        """Run a coroutine in the loop, and wait for its result. `run_coroutine_threadsafe` takes twice as long."""
        started: list[asyncio.Task[A]] = []
        pending = threading.Lock()
        pending.acquire()

        def end(task: asyncio.Task[A]) -> None:
            self._running.discard(task)
            pending.release()

        def start() -> None:
            if self._is_stopped:
                pending.release()
                return
            started.append(self._loop.create_task(work))
            self._running.add(started[0])
            started[0].add_done_callback(end)

        if not self._is_stopped:
            self._loop.call_soon_threadsafe(start)
            pending.acquire()
        if not started:
            work.close()
            raise OSError(errno.ENOTCONN, "the mount has ended")
        try:
            return started.pop().result()
        except OSError:
            raise
        except (Exception, asyncio.CancelledError) as error:  # mfusepy would answer EINVAL, or end the mount
            self._say(f"a call has failed by a fault of zactor: {traceback.format_exc()}")
            raise OSError(errno.EIO, str(error)) from error

    def _thread(self) -> int:
        """Return the id of the thread whose call is being served."""
        return int(self._library.fuse_get_context()[2])

    def init(self, _path: str) -> None:
        """Note that the kernel has accepted the mount."""
        self._loop.call_soon_threadsafe(self.is_mounted.set)

    # --- open files
    def open(self, path: str, info: Any) -> None:
        """Serve open(2) of a file that the kernel has just found. The kernel has then taken `O_CREAT` out."""
        try:
            self.create(path, 0, info)
        except FileNotFoundError:
            if info.flags & os.O_ACCMODE == os.O_RDONLY:
                raise
            # After ESTALE the kernel looks again, and makes the file if the program has asked for that.
            raise OSError(errno.ESTALE, "another client has removed the file meanwhile") from None

    def create(self, path: str, mode: int, info: Any) -> None:
        """Serve open(2) with `O_CREAT`."""
        info.fh = self._call(self._files.open(path, info.flags, stat.S_IMODE(mode), self._thread()))

    def read(self, _path: None, size: int, offset: int, info: Any) -> bytes:
        """Serve read(2), or fill the kernel's cache: then the call has no owner."""
        read = self._files.read if info.lock_owner else self._files.read_for_cache
        return self._call(read(info.fh, offset, size))

    def write(self, _path: None, content: bytes, offset: int, info: Any) -> int:
        """Serve write(2). The kernel sends no fsync for `O_SYNC` and `O_DSYNC`."""
        start = None if info.flags & os.O_APPEND else offset
        written = self._call(self._files.write(info.fh, content, start, self._thread()))
        if info.flags & os.O_DSYNC:  # `O_SYNC` has this bit, too
            self._call(self._files.sync(info.fh))
        return written

    def truncate(self, path: bytes | None, size: int, info: Any) -> None:
        """Serve truncate(2), or ftruncate(2) if the pointer `info` is not null."""
        if info:
            self._call(self._files.truncate_open(info.contents.fh, size))
        else:
            self._call(self._files.truncate(_text(path), size))

    def flush(self, _path: None, info: Any) -> None:
        """Serve close(2)."""
        self._call(self._files.flush(info.fh, self._thread()))

    def fsync(self, _path: None, _only_data: int, info: Any) -> None:
        """Serve fsync(2)."""
        self._call(self._files.sync(info.fh))

    def release(self, _path: None, info: Any) -> None:
        """Forget a descriptor."""
        self._call(self._files.release(info.fh))

    # --- reading names
    def getattr(self, path: str, info: Any = None) -> dict[str, int]:
        """Serve stat(2), and each step of the kernel along a path."""
        found = self._call(self._files.status(path) if info is None else self._files.status_open(info.fh))
        return {
            "st_mode": _FILE_TYPES[found.kind] | found.mode,
            "st_nlink": 1,  # for a folder this tells `find` that the number of its folders is unknown
            "st_uid": self._owner[0],
            "st_gid": self._owner[1],
            "st_size": found.size,
            "st_blocks": -(-found.size // 512),
            "st_blksize": IO_SIZE,
            "st_atime": found.mtime_ns,
            "st_mtime": found.mtime_ns,
            "st_ctime": found.mtime_ns,
        }

    def access(self, path: str, wanted: int) -> None:
        """Serve access(2)."""
        self._call(self._files.check_access(path, wanted))

    def readlink(self, path: str) -> str:
        """Serve readlink(2)."""
        return self._call(self._files.read_link(path))

    def opendir(self, path: str) -> int:
        """Serve opendir(3)."""
        return self._call(self._files.open_folder(path))

    def readdir(self, _path: None, handle: int) -> list[tuple[str, int, int]]:
        """Serve readdir(3)."""
        names = {".": "folder", "..": "folder", **self._call(self._files.list_folder(handle))}
        return [(name, _FILE_TYPES[kind], 0) for name, kind in names.items()]

    def releasedir(self, _path: None, handle: int) -> None:
        """Serve closedir(3)."""
        self._call(self._files.release_folder(handle))

    def statfs(self, _path: str) -> dict[str, int]:
        """Serve statfs(2)."""
        space = self._call(self._files.space())
        return {
            "f_bsize": SPACE_UNIT,
            "f_frsize": SPACE_UNIT,
            "f_blocks": space.size_bytes // SPACE_UNIT,
            "f_bfree": space.free_bytes // SPACE_UNIT,
            "f_bavail": space.free_bytes // SPACE_UNIT,
            "f_files": space.names + NAMES_FREE,
            "f_ffree": NAMES_FREE,
            "f_namemax": NAME_SIZE_MAX,
        }

    # --- changing names
    def mkdir(self, path: str, mode: int) -> None:
        """Serve mkdir(2)."""
        self._call(self._files.make_folder(path, stat.S_IMODE(mode)))

    def symlink(self, path: str, target: str) -> None:
        """Serve symlink(2)."""
        self._call(self._files.make_link(path, target))

    def unlink(self, path: str) -> None:
        """Serve unlink(2)."""
        self._call(self._files.remove(path))

    def rmdir(self, path: str) -> None:
        """Serve rmdir(2)."""
        self._call(self._files.remove(path))

    def rename(self, path: bytes, to: bytes, flags: int) -> None:
        """Serve renameat2(2)."""
        if flags & ~RENAME_NOREPLACE:
            raise OSError(errno.EINVAL, "names cannot be exchanged")
        self._call(self._files.rename(_text(path), _text(to), replace=not flags))

    def chmod(self, path: str | None, mode: int) -> None:
        """Serve chmod(2). Without a path the kernel wants to clear the setuid bit, which a mount ignores anyway."""
        if path is not None:
            self._call(self._files.set_mode(path, stat.S_IMODE(mode)))

    def utimens(self, path: str | None, times: tuple[int, int] | None) -> None:
        """Serve utimensat(2). The time of the last access is not stored. Without a path, a truncation has set it."""
        mtime_ns = UTIME_NOW if times is None else times[1]
        if path is not None and mtime_ns != UTIME_OMIT:
            self._call(self._files.set_time(path, time.time_ns() if mtime_ns == UTIME_NOW else mtime_ns))

    # --- what the file system lacks
    def chown(self, _path: str, user: int, group: int) -> None:
        """Accept only the owner that all files show."""
        if user not in (-1, self._owner[0]) or group not in (-1, self._owner[1]):
            raise OSError(errno.EPERM, "owners are not stored")

    def link(self, _path: str, _target: str) -> None:
        """Refuse a hard link, as link(2) prescribes."""
        raise OSError(errno.EPERM, "there are no hard links")

    def mknod(self, _path: str, _mode: int, _device: int) -> None:
        """Refuse a pipe, a socket or a device, as mknod(2) prescribes."""
        raise OSError(errno.EPERM, "there are only files, folders and symbolic links")


def _refuse_lock(*_arguments: object) -> None:
    raise OSError(errno.ENOLCK, "a lock would not hold on other mounts")


def _text(path: bytes | None) -> str:
    assert path is not None, "a call without a handle has a path"
    return path.decode(errors="surrogateescape")
