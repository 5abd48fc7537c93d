"""Calls about this process: its parent and descendants, its memory, its cores, and its command line."""

from __future__ import annotations

import _thread
import contextlib
import math
import os
import signal
from collections.abc import Callable
from pathlib import Path
from time import sleep  # bound now, since a simulation replaces `time.sleep`

from zactor.system import libc
from zactor.system.support import IS_LINUX

PARENT_LOOK_S = 0.1
"""The seconds between two checks for the parent, off Linux. A new launcher needs longer to restart the process."""

_SET_PDEATHSIG = 1  # prctl(2)
_SET_CHILD_SUBREAPER = 36
_GET_CHILD_SUBREAPER = 37

_M_TRIM_THRESHOLD = -1  # malloc.h
_M_MMAP_THRESHOLD = -3


def die_with_parent(parent: int, number: int = signal.SIGKILL, before: Callable[[], None] | None = None) -> None:
    """Arrange for this process to get the signal `number` when the process `parent` ends, even if a handler hangs.

    Exit at once if the parent has ended already. Off Linux, a thread watches the parent, and calls `before` first.
    """
    if IS_LINUX:
        with contextlib.suppress(OSError):  # in a sandbox, only the end of standard input shows the parent's end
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
    """Return whether this process is a subreaper, which becomes the parent of orphaned descendants."""
    answer = bytearray(4)
    if IS_LINUX:
        with contextlib.suppress(OSError):
            libc.call("prctl", _GET_CHILD_SUBREAPER, answer, 0, 0, 0)
    return any(answer)


def adopt_orphans(*, adopts: bool) -> None:
    """Choose whether this process becomes the parent of orphaned descendants. Raises `OSError`, always off Linux."""
    libc.call("prctl", _SET_CHILD_SUBREAPER, adopts, 0, 0, 0)


def keep_freed_memory(size_bytes: int) -> None:
    """Make glibc reuse freed blocks up to this size, instead of returning them to the system. Else do nothing."""
    if IS_LINUX:
        with contextlib.suppress(OSError):  # setting one of the two stops glibc from adapting the other
            libc.call("mallopt", _M_TRIM_THRESHOLD, size_bytes)
            libc.call("mallopt", _M_MMAP_THRESHOLD, size_bytes)


def resident_bytes() -> int:
    """Return the resident memory of this process. On macOS, return its peak."""
    if IS_LINUX:
        _size, pages, *_ = Path("/proc/self/statm").read_bytes().split()
        return int(pages) * os.sysconf("SC_PAGE_SIZE")
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss  # in bytes there, by getrusage(2)


def usable_cores(quota_file: Path = Path("/sys/fs/cgroup/cpu.max")) -> int:
    """Return how many cores this process may use, by its affinity and its container's quota, or `PYTHON_CPU_COUNT`."""
    if (given := os.environ.get("PYTHON_CPU_COUNT", "")).isdecimal():
        return max(1, int(given))
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    with contextlib.suppress(OSError, ValueError):  # no control group, or the quota "max"
        quota_us, period_us = map(int, quota_file.read_text().split())
        cores = min(cores, math.ceil(quota_us / period_us))
    return cores


def shown_command_line() -> bytes:
    """Return the arguments that `ps` shows, with zeros between them. Raises `OSError`, always off Linux."""
    return Path("/proc/self/cmdline").read_bytes().removesuffix(b"\0")


def show_command_line(*arguments: str) -> None:
    """Make `ps` and `pgrep` show these arguments, cut to the length of the real arguments. Off Linux, do nothing."""
    import ctypes

    with contextlib.suppress(OSError):
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[45:47])  # arg_start and arg_end of proc(5)
        size = end - start - 1
        ctypes.memmove(start, os.fsencode("\0".join(arguments))[:size].ljust(size), size)
