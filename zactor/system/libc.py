"""Calls functions of the C library for which Python has no name."""

from __future__ import annotations

import errno
import functools
import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import ctypes

_MFD_CLOEXEC = 0x1  # linux/memfd.h
_MFD_ALLOW_SEALING = 0x2


def call(name: str, *arguments: int | bytes | bytearray) -> int:
    """Call the C function `name`, which may write into a `bytearray`. Raises OSError if it fails or is missing."""
    import ctypes  # most commands do without it

    function = getattr(_library(), name, None)
    if function is None:
        raise OSError(errno.ENOSYS, f"the C library of this system has no function {name}")
    values: list[object] = []
    for each in arguments:
        if isinstance(each, int):
            values.append(ctypes.c_long(each))
        elif isinstance(each, bytearray):
            values.append((ctypes.c_char * len(each)).from_buffer(each))
        else:
            values.append(each)
    answer: int = function(*values)
    if answer < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return answer


def memfd_create(*, allows_seals: bool = False) -> int:
    """Return the descriptor of a new file in memory. The Python of conda-forge lacks `os.memfd_create`."""
    return call("memfd_create", b"zactor", _MFD_CLOEXEC | (_MFD_ALLOW_SEALING if allows_seals else 0))


@functools.cache
def _library() -> ctypes.CDLL:
    import ctypes

    return ctypes.CDLL(None, use_errno=True)
