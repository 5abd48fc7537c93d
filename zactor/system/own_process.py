"""This process: its tie to its parent and to its descendants, its memory, and its command line."""

from __future__ import annotations

import _thread
import contextlib
import os
import signal
from collections.abc import Callable
from pathlib import Path
from time import sleep  # a simulation replaces the one in `time`

from zactor.system import libc
from zactor.system.support import IS_LINUX

PARENT_LOOK_S = 0.1
"""Seconds between two checks for the parent off Linux. A new launcher needs longer to start the process again."""

_SET_PDEATHSIG = 1  # prctl(2)
_SET_CHILD_SUBREAPER = 36
_GET_CHILD_SUBREAPER = 37

_M_TRIM_THRESHOLD = -1  # malloc.h
_M_MMAP_THRESHOLD = -3


def die_with_parent(parent: int, number: int = signal.SIGKILL, before: Callable[[], None] | None = None) -> None:
    """Get a signal when the parent ends, even if a handler hangs.

    Off Linux a thread sends the signal. That thread first calls `before`.
    """
    if IS_LINUX:
        with contextlib.suppress(OSError):  # a sandbox forbids it: only the end of standard input tells
            libc.call("prctl", _SET_PDEATHSIG, number, 0, 0, 0)
    else:
        _thread.start_new_thread(_watch_parent, (parent, number, before))  # users' code does not see this thread
    if os.getppid() != parent:
        os._exit(1)


def _watch_parent(parent: int, number: int, before: Callable[[], None] | None) -> None:
    while os.getppid() == parent:
        sleep(PARENT_LOOK_S)
    try:
        if before is not None:
            before()
    finally:
        signal.raise_signal(number)


def adopts_orphans() -> bool:
    """Return whether this process becomes the parent of descendants whose parents end."""
    answer = bytearray(4)
    if IS_LINUX:
        with contextlib.suppress(OSError):
            libc.call("prctl", _GET_CHILD_SUBREAPER, answer, 0, 0, 0)
    return any(answer)


def adopt_orphans(*, adopts: bool) -> None:
    """Choose whether this process adopts such descendants. Raises `OSError`, always off Linux."""
    libc.call("prctl", _SET_CHILD_SUBREAPER, adopts, 0, 0, 0)


def keep_freed_memory(size_bytes: int) -> None:
    """Have the C library keep freed blocks up to this size. Only glibc can be told so."""
    if IS_LINUX:
        with contextlib.suppress(OSError):  # setting one of the two stops glibc from adapting the other
            libc.call("mallopt", _M_TRIM_THRESHOLD, size_bytes)
            libc.call("mallopt", _M_MMAP_THRESHOLD, size_bytes)


def resident_bytes() -> int:
    """Return the memory that this process uses; on macOS the most that it has used."""
    if IS_LINUX:
        _size, pages, *_ = Path("/proc/self/statm").read_bytes().split()
        return int(pages) * os.sysconf("SC_PAGE_SIZE")
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss  # in bytes there, by getrusage(2)


def shown_command_line() -> bytes:
    """Return the arguments that `ps` shows, with zeros between them. Raises `OSError`, always off Linux."""
    return Path("/proc/self/cmdline").read_bytes().removesuffix(b"\0")


def show_command_line(*arguments: str) -> None:
    """Make `ps` and `pgrep` show these arguments, cut to the length of the real ones. Off Linux, do nothing."""
    import ctypes

    with contextlib.suppress(OSError):
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[45:47])  # arg_start and arg_end of proc(5)
        size = end - start - 1
        ctypes.memmove(start, os.fsencode("\0".join(arguments))[:size].ljust(size), size)
