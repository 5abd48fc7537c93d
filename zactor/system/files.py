"""Syncs, disk space and open files.

On macOS, fsync(2) only gives the bytes to the drive, whose cache a power failure empties. `F_FULLFSYNC` of fcntl(2)
also waits for the drive, so every sync goes through this module.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import struct
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from zactor.system import libc
from zactor.system.support import IS_LINUX

if TYPE_CHECKING:
    import mmap

_F_GETPATH = 50  # of macOS

NO_WAIT: int = getattr(os, "RWF_NOWAIT", 0)
"""The flag that makes `read_at` fail unless the bytes are in the page cache; 0 if the system has no such flag."""

OPEN_FILES_MAX = sys.maxsize if IS_LINUX else 10_240
"""The highest limit of open files that a process may ask for. On macOS it is `OPEN_MAX`, by setrlimit(2)."""

FINDER_FILE = "" if IS_LINUX else ".DS_Store"
"""The file that the Finder of macOS leaves in opened folders. Listings of states, runs and saves skip this file."""

SQLITE_NEEDS_A_NAME = not IS_LINUX
"""Whether SQLite refuses to write to a database whose file was unlinked, as Apple's build does."""

_F_FULLFSYNC = 51  # sys/fcntl.h of macOS
_NOT_SUPPORTED = (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL)

_KEEP_SIZE = 1  # fallocate(2)
_PUNCH_HOLE = 2
_MADV_POPULATE_WRITE = 23  # asm-generic/mman-common.h
_ZEROS_BYTES = 1 << 20

_IN_PLACE = (0xEF53, 0x58465342, 0x01021994)
"""The file systems that overwrite blocks in place: ext4, XFS and tmpfs, by their numbers in linux/magic.h."""


# --- syncs
def sync_data(handle: int) -> None:
    """Wait until the bytes and the size of an open file are on the disk. Raises OSError."""
    if sys.platform == "linux":
        os.fdatasync(handle)
    else:
        sync_file(handle)


def sync_file(handle: int) -> None:
    """Wait until an open file with all its attributes, or the names in a folder, are on the disk. Raises OSError."""
    if IS_LINUX or not sync_drive(handle):
        os.fsync(handle)


def sync_drive(handle: int) -> bool:
    """Sync a file and the drive's cache by `F_FULLFSYNC`. Return False where that is missing. Raises OSError."""
    if sys.platform == "darwin":
        import fcntl

        try:
            fcntl.fcntl(handle, _F_FULLFSYNC)
        except OSError as error:
            if error.errno not in _NOT_SUPPORTED:
                raise  # a second sync could succeed although the bytes are lost
            return False
        return True
    else:
        return False


def sync_tree(path: Path) -> None:
    """Wait until a folder and its whole content are on the disk, faster than by a sync of each file. Raises OSError."""
    handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if IS_LINUX:
            libc.call("syncfs", handle)
        else:
            for each in (*path.rglob("*"), path.parent):
                _give_to_drive(each)
            sync_file(handle)  # fcntl(2): it covers all that was given to the same drive before
    except OSError as error:
        raise OSError(error.errno, error.strerror, error.filename or str(path)) from None
    finally:
        os.close(handle)


def _give_to_drive(path: Path) -> None:
    if path.is_file() or path.is_dir():
        handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)


# --- disk space
def allocate(handle: int, offset: int, size_bytes: int) -> None:
    """Reserve disk space for `size_bytes` at `offset`, the end of a file. Raises OSError, as for a full disk."""
    if sys.platform == "linux":
        os.posix_fallocate(handle, offset, size_bytes)
    else:
        end = offset + size_bytes
        while offset < end:
            offset += os.pwrite(handle, bytes(min(_ZEROS_BYTES, end - offset)), offset)


def punch_hole(handle: int, size_bytes: int) -> bool:
    """Free the disk space of the first bytes of a file. Return False where that cannot be done."""
    if IS_LINUX and sys.maxsize > 1 << 32:  # `libc.call` passes no offset that is wider than a word
        with contextlib.suppress(OSError):
            libc.call("fallocate", handle, _KEEP_SIZE | _PUNCH_HOLE, 0, size_bytes)
            return True
    return False


def populate(place: mmap.mmap, start: int, end: int) -> None:
    """Fault mapped pages in for writing, on Linux. Raises OSError where a write would cause SIGBUS."""
    if IS_LINUX:
        try:
            place.madvise(_MADV_POPULATE_WRITE, start, end - start)
        except OSError as error:
            if error.errno != errno.EINVAL:  # older than Linux 5.14
                raise


def populates_once(handle: int) -> bool:
    """Return whether a page of this file stays writable after one `populate`.

    On btrfs and other copy-on-write file systems, each change may need new space, and so a new `populate`.
    """
    if not IS_LINUX:
        return True
    about = bytearray(256)  # struct statfs is smaller, and begins with the type of the file system
    with contextlib.suppress(OSError):
        libc.call("fstatfs", handle, about)
    (file_system,) = struct.unpack_from("l", about)
    return file_system & 0xFFFFFFFF in _IN_PLACE


def file_system_name(folder: Path) -> str:
    """Return the type of the file system of a folder; "" where the system does not tell."""
    try:
        lines = Path("/proc/self/mounts").read_text().splitlines()
    except OSError:
        return ""
    names = {}
    for line in lines:  # the last of several mounts at one place counts
        _device, place, name, *_ = line.split(" ")
        if folder.resolve().is_relative_to(place.replace("\\040", " ")):
            names[place] = name
    return names[max(names, key=len)] if names else ""


# --- open files
def read_at(handle: int, size_bytes: int, offset: int, flags: int) -> bytes | None:
    """Read `size_bytes` by one call, or return None if fewer came. `flags` is 0 or `NO_WAIT`. Raises OSError."""
    if IS_LINUX:
        buffer = bytearray(size_bytes)
        return bytes(buffer) if os.preadv(handle, (buffer,), offset, flags) == size_bytes else None
    content = os.pread(handle, size_bytes, offset)  # some builds of Python for macOS lack `preadv`
    return content if len(content) == size_bytes else None


def open_handles() -> list[int]:
    """Return the file descriptors of this process. The list includes the closed descriptor of the listing itself."""
    return [int(name) for name in os.listdir("/proc/self/fd" if IS_LINUX else "/dev/fd")]


def path_of(handle: int) -> str:
    """Return the path of an open file or folder."""
    if IS_LINUX:
        return os.path.realpath(f"/proc/self/fd/{handle}")
    import fcntl

    return os.fsdecode(fcntl.fcntl(handle, _F_GETPATH, bytes(1024)).rstrip(b"\0"))


def open_count() -> int:
    """Return the number of files that this process has open."""
    if IS_LINUX and (count := os.stat("/proc/self/fd").st_size):  # the size is the count since Linux 6.2
        return count
    return len(open_handles())


def size_of_temporary_files() -> int:
    """Return the total bytes of this process's open files that are private and have no name in any folder."""
    size = 0
    for handle in open_handles():
        with contextlib.suppress(OSError):  # it was closed meanwhile
            about = os.fstat(handle)
            if not about.st_nlink and about.st_mode == stat.S_IFREG | 0o600:
                size += about.st_size
    return size


def is_descriptor(path: Path) -> bool:
    """Return whether the path of a regular file stands for an open file, as /dev/stdout and /dev/fd/3 do."""
    folder = path.parent.resolve()
    if folder == Path("/dev/fd"):  # on macOS these are no links
        return True
    return path.is_symlink() and folder.parts[1:2] in (("dev",), ("proc",))


def open_unnamed(folder: Path, mode: int) -> int | None:
    """Open a new file without a name, which vanishes unless `give_name` is called. Return None if unsupported."""
    if sys.platform == "linux" and os.path.isdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            return os.open(folder, os.O_TMPFILE | os.O_WRONLY, mode)
    return None


def give_name(handle: int, path: Path) -> None:
    """Link a file of `open_unnamed` at `path`, which must not exist. Raises OSError."""
    os.link(f"/proc/self/fd/{handle}", path, src_dir_fd=handle)  # only with a `dir_fd` does Python follow the link


def file_in_memory(content: bytes) -> Path:
    """Return the path of a new file in memory, which is valid in this process. Raises OSError, always off Linux."""
    if sys.platform == "linux":
        handle = libc.memfd_create()
        os.write(handle, content)
        return Path(f"/proc/self/fd/{handle}")
    else:
        raise OSError(errno.ENOSYS, "this system does not support in-memory files")


@contextlib.contextmanager
def temporary_path(content: bytes) -> Iterator[Path]:
    """Yield the path of a temporary file that only this user can read. On Linux it is in memory. Raises OSError."""
    if IS_LINUX:
        path = file_in_memory(content)
        try:
            yield path
        finally:
            os.close(int(path.name))
    else:
        import tempfile

        with tempfile.NamedTemporaryFile() as file:
            file.write(content)
            file.flush()
            yield Path(file.name)


def copy_xattrs(source: Path, handle: int) -> None:
    """Give an open file those extended attributes of `source` that this user may set. Python has them only on Linux."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            for name in os.listxattr(source):
                with contextlib.suppress(OSError):
                    if name != "security.capability":  # as a write does, new content ends such privileges
                        os.setxattr(handle, name, os.getxattr(source, name))
