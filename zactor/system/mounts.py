"""What Linux tells of mounts and of other processes' open files, for `zactor fs mount`."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

MOUNTS = Path("/proc/self/mountinfo")

DESCRIPTORS_MAX = 1_024
"""The most descriptors of a process that are searched at a `close`. With more, each `close` stores the file."""


def has_open_to_write(thread: int, file: str) -> bool:
    """Search the descriptors of a process. Their links in /proc are writable if the file is open for writing."""
    folder = f"/proc/{thread}/fd"
    for name in os.listdir(folder)[:DESCRIPTORS_MAX]:
        with suppress(FileNotFoundError):  # it was closed meanwhile
            if os.readlink(f"{folder}/{name}") == file and os.lstat(f"{folder}/{name}").st_mode & stat.S_IWUSR:
                return True
    return False
