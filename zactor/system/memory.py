"""Makes large `bytes` that are filled step by step, and are not copied when they are finished."""

from __future__ import annotations

import functools
import io
import mmap
from typing import Any

HUGE_BYTES_MIN = 8 << 20
"""From this size on, a buffer asks for huge pages. The allocator takes smaller ones from pages that it has already."""


def new_buffer(size: int) -> io.BytesIO:
    """Return a buffer of `size` zeros to write over. Its `getvalue` makes no copy, once no view of it is left.

    The system provides each page at its first write. With pages of 4 KiB that costs several times as much as the write.
    """
    zeros = bytes(size)
    advice = getattr(mmap, "MADV_HUGEPAGE", None)  # only Linux has it
    if advice is not None and size >= HUGE_BYTES_MIN:
        _madvise()(id(zeros) & -mmap.PAGESIZE, size, advice)  # it fails harmlessly on a system without huge pages
    return io.BytesIO(zeros)


@functools.cache
def _madvise() -> Any:
    """Return the C function. `libc.py` imports `os`, which the pure modules above this one must not reach."""
    import ctypes

    function = ctypes.CDLL(None).madvise
    function.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    return function
