"""Memory that one process writes and others read: a sealed memfd of Linux, which has no name in any file system.

The system frees such memory with its last descriptor and mapping, also after `kill -9`.

A reader maps the memory privately. So the reader may write, and the system then gives it a copy of that page.

To find such copies, the system looks at each page, which would add a fifth to the time of reading them. So the memory
has huge pages where the system gives them, and each mapping begins at a multiple of their size.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import mmap
import os
import sys
from pathlib import Path
from typing import Any

from zactor.system import libc

# From linux/fcntl.h. The Python of conda-forge has none of these names.
_F_ADD_SEALS = 1033
_F_GET_SEALS = 1034
_F_SEAL_SEAL = 0x1
_F_SEAL_SHRINK = 0x2
_F_SEAL_GROW = 0x4
_F_SEAL_FUTURE_WRITE = 0x10  # since Linux 5.1

# From asm-generic/mman-common.h. Python has none of these names.
_PROT_NONE = 0
_MAP_FIXED = 0x10
_MADV_COLLAPSE = 25  # since Linux 6.1

_HUGE_PAGE_BYTES = 2 << 20
_HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/enabled")

_CGROUPS = Path("/sys/fs/cgroup")

# From admin-guide/mm/pagemap.rst of Linux: the file has an entry for each page, whose highest byte has these flags.
_PAGEMAP = "/proc/self/pagemap"
_ENTRY_BYTES = 8
_FLAGS_AT = 7 if sys.byteorder == "little" else 0
_PRESENT = 0x80
_SWAPPED = 0x40
_OF_FILE = 0x20
_UNWRITTEN = bytes(flags for flags in range(256) if flags & _OF_FILE or not flags & (_PRESENT | _SWAPPED))


class Mapping:
    """A descriptor's memory in this process, until this object and all its views are gone.

    Python's own `mmap` would hold a descriptor for each mapping, and a program may keep thousands of arrays.
    """

    def __init__(self, descriptor: int, size: int, *, is_private: bool) -> None:
        import ctypes

        self.size = size
        self._address = 0
        self._munmap = _library().munmap
        self._array_class = ctypes.c_ubyte * size
        self._address = _reserved(size)
        flags = mmap.MAP_PRIVATE if is_private else mmap.MAP_SHARED
        _mapped(self._address, size, mmap.PROT_READ | mmap.PROT_WRITE, flags | _MAP_FIXED, descriptor)

    def __del__(self) -> None:
        if self._address:
            self._munmap(self._address, self.size)

    def new_holder(self) -> Any:
        """Return a new object with the buffer of this memory. It lives as long as any view that is made of it."""
        holder: Any = self._array_class.from_address(self._address)
        holder.mapping = self
        return holder

    def ask_for_huge_pages(self, descriptor: int) -> None:
        """Give the new memory of a descriptor huge pages, as far as the system has any. Raises OSError."""
        if sys.platform == "linux" and self.size >= _HUGE_PAGE_BYTES and _allows_huge_pages():
            for offset in range(0, self.size, _HUGE_PAGE_BYTES):
                os.posix_fallocate(descriptor, offset, 1)  # the system makes no huge page of a mere hole
            _library().madvise(self._address, self.size, _MADV_COLLAPSE)  # small pages do, if this fails

    def may_be_written(self) -> bool:
        """Return whether a private mapping has a page of its own, or the system does not say.

        Such a page hides all that the memory's writer writes later.
        """
        size = -(-self.size // mmap.PAGESIZE) * _ENTRY_BYTES
        try:
            descriptor = os.open(_PAGEMAP, os.O_RDONLY)  # a descriptor that is kept would outlive a fork
            try:
                entries = os.pread(descriptor, size, self._address // mmap.PAGESIZE * _ENTRY_BYTES)
            finally:
                os.close(descriptor)
        except OSError:
            return True
        flags = entries[_FLAGS_AT::_ENTRY_BYTES]
        is_answered = len(entries) == size and flags != bytes(len(flags))  # a sandbox may answer with zeros
        return not is_answered or bool(flags.translate(None, _UNWRITTEN))


def create(size: int) -> tuple[int, Mapping]:
    """Return the descriptor of new memory, and the only mapping that can ever write it. Raises OSError.

    All pages are reserved at once, so a lack of memory is an error here, and no SIGBUS later.
    """
    if sys.platform == "linux":
        import fcntl

        descriptor = libc.memfd_create(allows_seals=True)
        try:
            os.ftruncate(descriptor, size)
            mapping = Mapping(descriptor, size, is_private=False)
            mapping.ask_for_huge_pages(descriptor)
            os.posix_fallocate(descriptor, 0, size)
            seals = _F_SEAL_SHRINK | _F_SEAL_GROW | _F_SEAL_FUTURE_WRITE | _F_SEAL_SEAL
            fcntl.fcntl(descriptor, _F_ADD_SEALS, seals)
        except OSError:
            os.close(descriptor)
            raise
        return descriptor, mapping
    else:
        raise OSError(errno.ENOSYS, "cannot use shared memory on this system: this feature needs Linux")


def attach(descriptor: int) -> Mapping:
    """Map another process's memory privately. Raises OSError, also if the memory could shrink under the reader."""
    if sys.platform == "linux":
        import fcntl

        if not fcntl.fcntl(descriptor, _F_GET_SEALS) & _F_SEAL_SHRINK:
            raise OSError(
                errno.EINVAL,
                "cannot map the shared memory safely: another process could shrink it while it is being read (it is "
                "not sealed against shrinking)",
            )
        return Mapping(descriptor, os.fstat(descriptor).st_size, is_private=True)
    else:
        raise OSError(errno.ENOSYS, "cannot use shared memory on this system: this feature needs Linux")


def memory_limit_bytes() -> int | None:
    """Return the lowest limit of memory that a container or a unit sets for this process, or None."""
    files = [_CGROUPS / "memory/memory.limit_in_bytes"]  # version 1, as a container sees it
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            if line.startswith("0::/"):
                group = Path(line.removeprefix("0::/"))
                files += [_CGROUPS / each / "memory.max" for each in (group, *group.parents)]
    limits = []
    for file in files:
        with contextlib.suppress(OSError, ValueError):  # "max" is no limit
            limits.append(int(file.read_text()))
    return min(limits, default=None)


def _reserved(size: int) -> int:
    """Return the start of `size` unused addresses, which is a multiple of a huge page. Raises OSError."""
    size += -size % mmap.PAGESIZE
    start = _mapped(None, size + _HUGE_PAGE_BYTES, _PROT_NONE, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, -1)
    before = -start % _HUGE_PAGE_BYTES
    if before:
        _library().munmap(start, before)
    _library().munmap(start + before + size, _HUGE_PAGE_BYTES - before)
    return start + before


def _mapped(address: int | None, size: int, protection: int, flags: int, descriptor: int) -> int:
    """Call `mmap`, and return the address. Raises OSError."""
    import ctypes

    found: int = _library().mmap(address, size, protection, flags, descriptor, 0)
    if found == ctypes.c_void_p(-1).value:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return found


@functools.cache
def _allows_huge_pages() -> bool:
    """Return False if the system has no huge pages, or they are switched off: `MADV_COLLAPSE` ignores that."""
    try:
        return "[never]" not in _HUGE_PAGES.read_text()
    except OSError:
        return False


@functools.cache
def _library() -> Any:
    import ctypes

    library = ctypes.CDLL(None, use_errno=True)
    library.mmap.restype = ctypes.c_void_p
    library.mmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
    library.munmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t)
    library.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    return library
