"""What Linux tells of mounts and of other processes' open files, for `zactor fs mount`."""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from pathlib import Path

MOUNTS = Path("/proc/self/mountinfo")

DESCRIPTORS_MAX = 1_024
"""The most descriptors of a process that are searched at a `close`. With more, each `close` stores the file."""


def has_open_to_write(thread: int, top: str, inode: int, name: str) -> bool:
    """Return whether a process has the file with this inode number, below the folder `top`, open for writing.

    The link of such a descriptor in /proc is writable. Linux shows the number from 5.14 on; before, `name` decides.
    """
    folder = f"/proc/{thread}/fd"
    for descriptor in os.listdir(folder)[:DESCRIPTORS_MAX]:
        with suppress(FileNotFoundError):  # it was closed meanwhile
            target = os.readlink(f"{folder}/{descriptor}")
            if not target.startswith(f"{top}/") or not os.lstat(f"{folder}/{descriptor}").st_mode & stat.S_IWUSR:
                continue
            shown = re.search(rb"^ino:\s*(\d+)", Path(f"{folder}info/{descriptor}").read_bytes(), re.MULTILINE)
            if int(shown[1]) == inode if shown else os.path.basename(target) == name:
                return True
    return False


def process_of(thread: int) -> int | None:
    """Return the id of the process that a thread belongs to. None if the thread has ended, or cannot be seen."""
    try:
        found = re.search(rb"^Tgid:\s*(\d+)", Path(f"/proc/{thread}/status").read_bytes(), re.MULTILINE)
    except OSError:
        return None
    return int(found[1]) if found else None
