"""The writes that the kernel cuts into pieces. A store between two pieces would mix the appends of two mounts.

No request says that more of its write follows. The kernel ends a piece at the size that the mount has named, or when
the piece has `PAGES_MAX` pages. Each buffer of a writev(2) brings its own pages, so a cut by pages has any size. The
mount therefore names a size that is reached first, and that no program would choose: a piece of just that size goes on.

Such a piece keeps the lock of its file for the next piece. So all that stores the file waits for the end of the write.
If a write has a multiple of that size by chance, it ends with the thread's next call of another kind, or after a pause.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from .open_file import Descriptor
from .protocol import WRITE_SIZE_MAX

PIECE_GAP_S = 1.0
"""Seconds within which the next piece of a write comes, also on a busy computer."""

WHOLE_SIZE_MAX = 1 << 31
"""Linux ends each write before this size. So a stream of writes that only look like pieces is stored all the same."""


ODD_SIZE = 101
"""The bytes by which a piece exceeds a round size. No usual header has this size."""


def piece_size(pages: int, page_size: int) -> int:
    """Return the size at which a kernel with so many pages for a request shall cut writes.

    A buffer wastes one page on average, and less than two. So half of 256 pages are left for 64 buffers, and usually
    serve over 100. A smaller piece would make three requests of each write of 1 MiB.
    """
    return min(pages // 2 * page_size, WRITE_SIZE_MAX) + ODD_SIZE


class _CutWrite(NamedTuple):
    size: int  # of the pieces so far
    thread: int
    expiry: asyncio.TimerHandle


class CutWrites:
    """The descriptors that are between two pieces of a write, and so hold the lock of their file.

    `on_end` is called if no further piece comes, after the lock was released.
    """

    def __init__(self, on_end: Callable[[Descriptor], None]) -> None:
        self._on_end = on_end
        self._writes: dict[Descriptor, _CutWrite] = {}

    def resume(self, descriptor: Descriptor) -> int:
        """Return the size of the pieces before this one. Unless that is 0, the caller now holds the file's lock."""
        write = self._writes.pop(descriptor, None)
        if write is None:
            return 0
        write.expiry.cancel()
        return write.size

    def pause(self, descriptor: Descriptor, size: int, thread: int) -> None:
        """Take over the file's lock until the next piece. `size` counts all pieces so far."""
        if size >= WHOLE_SIZE_MAX:
            self._end(descriptor)
        else:
            expiry = asyncio.get_running_loop().call_later(PIECE_GAP_S, self._end, descriptor)
            self._writes[descriptor] = _CutWrite(size, thread, expiry)

    def size_so_far(self, descriptor: Descriptor) -> int:
        """Return the size of the pieces of a write that may go on, or 0."""
        return self._writes[descriptor].size if descriptor in self._writes else 0

    def end_write_of(self, thread: int) -> None:
        """Note that a thread has returned from its write. Thread 0 stands for all in other namespaces of processes."""
        if self._writes and thread:
            for descriptor in [each for each, write in self._writes.items() if write.thread == thread]:
                self.resume(descriptor)
                self._end(descriptor)

    def _end(self, descriptor: Descriptor) -> None:
        self._writes.pop(descriptor, None)
        descriptor.file.lock.release()
        self._on_end(descriptor)
