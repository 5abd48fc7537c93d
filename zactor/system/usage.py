"""Measures the memory, files, threads and CPU time of this process, also when no file descriptor is left."""

from __future__ import annotations

import contextlib
import errno
import os
import re
import resource
import sys
import threading
import time

from zactor.system.files import open_count
from zactor.system.own_process import resident_bytes
from zactor.system.support import IS_LINUX
from zactor.system.threads import unpatched

_RESIDENT = re.compile(rb"^Rss(?:Anon|Shmem):\s*(\d+) kB", re.MULTILINE)


class UsageGauges:
    """Reads the usage of this process, from any thread. A method returns None if the system does not tell."""

    def __init__(self) -> None:
        self._status: int | None = None
        self._clock: int | None = None
        if sys.platform == "linux":
            self._clock = time.pthread_getcpuclockid(unpatched("_thread", "get_ident")())
            with contextlib.suppress(OSError):
                self._status = os.open("/proc/self/status", os.O_RDONLY | os.O_CLOEXEC)

    def memory_bytes(self) -> int | None:
        """Return the resident memory with shared arrays, and without mapped files. On macOS, return the peak of all."""
        if not IS_LINUX:
            return resident_bytes()
        with contextlib.suppress(OSError, ValueError):
            if self._status is not None:
                sizes = _RESIDENT.findall(os.pread(self._status, 1 << 16, 0))
                return sum(map(int, sizes)) << 10 if sizes else resident_bytes()  # gVisor has no such lines
        return None

    def own_thread_cpu_ns(self) -> int | None:
        """Return the CPU time of the thread that has made this object."""
        return None if self._clock is None else time.clock_gettime_ns(self._clock)

    def close(self) -> None:
        """Close the file that tells the memory."""
        if self._status is not None:
            os.close(self._status)
            self._status = None


def files_and_limit() -> tuple[int | None, int | None]:
    """Return the number of open files, and their limit."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    known_limit = None if limit == resource.RLIM_INFINITY else limit
    try:
        return open_count(), known_limit
    except OSError as problem:  # a listing needs a descriptor itself
        return known_limit if problem.errno == errno.EMFILE else None, known_limit


def thread_count() -> int:
    """Return the number of threads. Without /proc, only the threads of Python count."""
    with contextlib.suppress(OSError):
        return os.stat("/proc/self/task").st_nlink - 2  # a folder has two links, and one for each folder in it
    return threading.active_count()
