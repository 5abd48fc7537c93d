"""The protocol of /dev/fuse, version 7.31 with flags of 7.39 and 7.47, as far as a mount uses it (`uapi/linux/fuse.h`).

Each read of the device gives one request, and each write is one answer or one notice. All numbers have the computer's
own byte order, and all structs are padded by hand, so they are the same on each architecture.
"""

from __future__ import annotations

import asyncio
import enum
import errno
import os
import struct
from collections.abc import Callable
from typing import NamedTuple

MAJOR = 7
MINOR = 31

WRITE_SIZE_MAX = 1 << 20
"""The most bytes of one write, but for a few (`cut_writes.py`)."""

PAGES_MAX = 256
"""The most pages of one read or write, which is the kernel's usual limit."""

PAGES_FIXED = 32
"""That limit in a kernel without `Feature.MAX_PAGES`, as before Linux 4.20."""

READS_AT_ONCE = 32
"""The most requests that are read in one turn of the loop, so that answers of servers get their turn, too."""


class Opcode(enum.IntEnum):
    """The kinds of requests."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    SETXATTR = 21
    GETXATTR = 22
    LISTXATTR = 23
    REMOVEXATTR = 24
    FLUSH = 25
    INIT = 26
    OPENDIR = 27
    READDIR = 28
    RELEASEDIR = 29
    GETLK = 31
    SETLK = 32
    SETLKW = 33
    ACCESS = 34
    CREATE = 35
    INTERRUPT = 36
    BATCH_FORGET = 42
    READDIRPLUS = 44
    RENAME2 = 45
    LSEEK = 46
    SYNCFS = 50


class Feature(enum.IntEnum):
    """The flags of INIT that a mount asks for."""

    ASYNC_READ = 1 << 0
    POSIX_LOCKS = 1 << 1
    ATOMIC_O_TRUNC = 1 << 3
    BIG_WRITES = 1 << 5
    FLOCK_LOCKS = 1 << 10
    AUTO_INVAL_DATA = 1 << 12  # the kernel asks for the attributes before each `read` through its cache
    DO_READDIRPLUS = 1 << 13
    PARALLEL_DIROPS = 1 << 18
    MAX_PAGES = 1 << 22


INIT_EXT = 1 << 30
"""The flag of INIT that announces a second word of flags."""

DIRECT_IO_ALLOW_MMAP = 1 << 4
"""The flag in that word with which Linux 6.6 and later allow `MAP_SHARED`, for reading and writing alike."""

HAS_SYNCFS = 1 << 12
"""The flag in that word with which a kernel passes syncfs(2) on. Only a mount of root is offered it."""

# The fields of SETATTR that are given.
FATTR_MODE = 1 << 0
FATTR_UID = 1 << 1
FATTR_GID = 1 << 2
FATTR_SIZE = 1 << 3
FATTR_MTIME = 1 << 5
FATTR_FH = 1 << 6
FATTR_MTIME_NOW = 1 << 8

FOPEN_DIRECT_IO = 1 << 0
FOPEN_KEEP_CACHE = 1 << 1
GETATTR_FH = 1 << 0
LK_FLOCK = 1 << 0
READ_LOCKOWNER = 1 << 1
WRITE_CACHE = 1 << 0
WRITE_LOCKOWNER = 1 << 1
WRITE_KILL_SUIDGID = 1 << 2
RENAME_NOREPLACE = 1 << 0
XATTR_CREATE = 1 << 0
XATTR_REPLACE = 1 << 1

NOTIFY_INVAL_INODE = 2
NOTIFY_STORE = 4
NO_PAGES = -1  # as the offset of INVAL_INODE

IN_HEADER = struct.Struct("=IIQQIII4x")  # length, opcode, unique, node, uid, gid, thread
OUT_HEADER = struct.Struct("=IiQ")  # length, error, unique
NUMBER = struct.Struct("=Q")  # a handle, a count, or the request to interrupt
INIT_IN = struct.Struct("=IIII")  # major, minor, read-ahead, features
INIT_OUT = struct.Struct("=IIIIHHIIH34x")  # the same; background requests, congestion, write size, time unit, pages
LATER_FLAGS = struct.Struct("=I")  # with `INIT_EXT`: behind INIT_IN, and at `LATER_FLAGS_AT` of INIT_OUT
LATER_FLAGS_AT = 32
ATTR = struct.Struct("=QQQqqqIIIIIIIII4x")  # ino, size, blocks, 3 times, their ns, mode, links, uid, gid, rdev, blksize
ENTRY_OUT = struct.Struct("=QQQQII")  # node, generation, seconds for the name and the attributes, their ns; then ATTR
ATTR_OUT = struct.Struct("=QI4x")  # seconds and ns for the attributes; then ATTR
FORGET_ONE = struct.Struct("=QQ")  # node, count
GETATTR_IN = struct.Struct("=I4xQ")  # flags, handle
SETATTR_IN = struct.Struct("=I4xQQ16xq12xI4xI4xII4x")  # given, handle, size, mtime, its ns, mode, uid, gid
MKNOD_IN = struct.Struct("=II8x")  # mode, rdev
WORD_IN = struct.Struct("=I4x")  # the mode of MKDIR, the flags of OPEN, the mask of ACCESS, the count of BATCH_FORGET
SETXATTR_IN = struct.Struct("=II")  # size of the value, flags; then the name and the value
XATTR_SIZE = struct.Struct("=I4x")  # the room for the answer to GETXATTR or LISTXATTR; the needed room, if that was 0
RENAME2_IN = struct.Struct("=QI4x")  # folder, flags
CREATE_IN = struct.Struct("=II8x")  # flags, mode
OPEN_OUT = struct.Struct("=QI4x")  # handle, flags
IO_IN = struct.Struct("=QQII8xI4x")  # handle, offset, size, flags of the request, flags of the descriptor
LSEEK_IN = struct.Struct("=QQI4x")  # handle, offset, whence
WRITE_OUT = struct.Struct("=I4x")  # size
FLUSH_IN = struct.Struct("=Q8xQ")  # handle, owner of locks
LOCK = struct.Struct("=QQII")  # start, end, type, process
LK_IN = struct.Struct("=QQQQIII4x")  # handle, owner, LOCK, flags
STATFS_OUT = struct.Struct("=QQQQQIII28x")  # blocks, free, available, files, free files, block size, name size, unit
DIRENT = struct.Struct("=QQII")  # ino, offset of the next, size of the name, type; then the name
INVAL_INODE = struct.Struct("=Qqq")  # node, offset, size
STORE = struct.Struct("=QQI4x")  # node, offset, size


class KernelRequest(NamedTuple):
    """A request about a node, by a thread of a user. `thread` is 0 if it is in another namespace of processes."""

    opcode: int
    unique: int
    node: int
    uid: int
    gid: int
    thread: int
    body: bytes


class KernelChannel:
    """The open device of one mount, in the running loop."""

    def __init__(self, descriptor: int) -> None:
        self.has_ended = asyncio.Event()
        self._descriptor = descriptor
        self._buffer = memoryview(bytearray(WRITE_SIZE_MAX + 4_096))
        os.set_blocking(descriptor, False)

    def listen(self, receive: Callable[[KernelRequest], None]) -> None:
        """Pass each request to `receive`, until the mount ends."""
        asyncio.get_running_loop().add_reader(self._descriptor, self._read, receive)

    def close(self) -> None:
        """Close the device. Programs that still have files of the mount open get ENOTCONN."""
        asyncio.get_running_loop().remove_reader(self._descriptor)
        os.close(self._descriptor)

    def answer(self, unique: int, content: bytes = b"", error: int = 0) -> None:
        """Answer a request."""
        self._write(-error, unique, content)

    def refresh(self, node: int, size: int, last_byte: bytes) -> None:
        """Make the kernel drop the attributes and pages of a node, and believe at least this size.

        The kernel first waits for its reads and writes of those pages. So call this in a thread; the loop answers them.
        """
        drop_all = INVAL_INODE.pack(node, 0, 0)
        self._write(NOTIFY_INVAL_INODE, 0, drop_all)
        if last_byte:  # no other notice changes the size, and `sendfile` does not ask for it
            self.store(node, size - 1, last_byte)
            self._write(NOTIFY_INVAL_INODE, 0, drop_all)  # a split node must not keep that byte

    def store(self, node: int, start: int, content: bytes) -> None:
        """Put bytes into the pages of a node, and raise its size to their end. Call this in a thread, too."""
        self._write(NOTIFY_STORE, 0, STORE.pack(node, start, len(content)) + content)

    def drop(self, node: int, start: int, size: int) -> None:
        """Make the kernel drop the pages that have some bytes of a node. Call this in a thread, too."""
        self._write(NOTIFY_INVAL_INODE, 0, INVAL_INODE.pack(node, start, size))

    def outdate_attributes(self, node: int) -> None:
        """Make the kernel pass the answers to its present GETATTRs on to their callers, but not believe them."""
        self._write(NOTIFY_INVAL_INODE, 0, INVAL_INODE.pack(node, NO_PAGES, 0))

    def _write(self, code: int, unique: int, content: bytes) -> None:
        try:
            os.writev(self._descriptor, (OUT_HEADER.pack(OUT_HEADER.size + len(content), code, unique), content))
        except FileNotFoundError:
            return  # the kernel has given the request up, or has forgotten the node

    def _read(self, receive: Callable[[KernelRequest], None]) -> None:
        for _ in range(READS_AT_ONCE):
            try:
                size = os.readv(self._descriptor, (self._buffer,))
            except (BlockingIOError, FileNotFoundError):  # the second: a request was taken back during the read
                return
            except OSError as error:
                asyncio.get_running_loop().remove_reader(self._descriptor)
                self.has_ended.set()
                if error.errno in (errno.ENODEV, errno.ECONNABORTED):
                    return
                raise
            _, opcode, unique, node, uid, gid, thread = IN_HEADER.unpack_from(self._buffer)
            receive(KernelRequest(opcode, unique, node, uid, gid, thread, bytes(self._buffer[IN_HEADER.size : size])))
