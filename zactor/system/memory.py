"""Makes large `bytes` that are filled step by step, and views of memory that Python does not offer."""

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


def view_at(address: int, size: int, owner: object) -> memoryview:
    """Return a writeable view of the memory at an address. The view keeps the memory's `owner` alive."""
    holder: Any = _array_class(size.bit_length()).from_address(address)
    holder.owner = owner
    return memoryview(holder).cast("B")[:size]


def writeable_view(content: bytes | memoryview) -> memoryview:
    """Return a writeable view of bytes that only the caller holds. A view is returned as it is."""
    import ctypes

    if isinstance(content, memoryview):
        return content
    address = ctypes.c_void_p.from_buffer(ctypes.c_char_p(content)).value
    return view_at(address or 0, len(content), content)


@functools.cache
def _array_class(bits: int) -> Any:
    """Return a class of arrays for all sizes with so many bits. A class for each size would cost 20 µs, and 3 kB."""
    import ctypes

    return ctypes.c_ubyte * (1 << bits)


@functools.cache
def _madvise() -> Any:
    """Return the C function. `libc.py` imports `os`, which the pure modules above this one must not reach."""
    import ctypes

    function = ctypes.CDLL(None).madvise
    function.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    return function
