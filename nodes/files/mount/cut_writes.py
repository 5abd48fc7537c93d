"""The writes that the kernel cuts into pieces. A store between two pieces would mix the appends of two mounts.

No request says that more of its write follows. The kernel ends a piece at the size that the mount has named, or when
the piece has `PAGES_MAX` pages. Each buffer of a writev(2) brings its own pages, so a cut by pages has any size. The
mount therefore names a size that is reached first, and that no program would choose: a piece of just that size goes on.

Such a piece keeps the lock of its file for the next piece. So all that stores the file waits for the end of the write.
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


def piece_size(pages: int, page_size: int) -> int:
    """Return the size at which a kernel with so many pages for a request shall cut writes.

    A buffer wastes one page on average, and at most two. So of 256 pages, 144 are left for 128 buffers.
    """
    return min(pages * 7 // 16 * page_size, WRITE_SIZE_MAX) - 3


class _CutWrite(NamedTuple):
    size: int  # of the pieces so far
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

    def pause(self, descriptor: Descriptor, size: int) -> None:
        """Take over the file's lock until the next piece. `size` counts all pieces so far."""
        if size >= WHOLE_SIZE_MAX:
            self._end(descriptor)
        else:
            expiry = asyncio.get_running_loop().call_later(PIECE_GAP_S, self._end, descriptor)
            self._writes[descriptor] = _CutWrite(size, expiry)

    def _end(self, descriptor: Descriptor) -> None:
        self._writes.pop(descriptor, None)
        descriptor.file.lock.release()
        self._on_end(descriptor)
