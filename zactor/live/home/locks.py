"""Lock files by flock(2). The system frees such a lock when its holder dies, so a lock is never stale.

The holder writes into the file who it is. The content counts only while the file is locked.
"""

from __future__ import annotations

import fcntl
import os
import time
from pathlib import Path

ATTEMPTS = 10
ATTEMPT_S = 0.01

_CONTENT_SIZE_MAX = 1 << 16


class FileLock:
    """An open lock file, which is created if it is missing. Raises OSError."""

    def __init__(self, path: Path) -> None:
        self._handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    @property
    def inode(self) -> int:
        """The inode of the open file. Another inode at the same path shows that the file was removed."""
        return os.fstat(self._handle).st_ino

    def acquire(self) -> bool:
        """Take the lock, or return False. Retry for a moment, since `content_if_held` locks the file briefly."""
        for _ in range(ATTEMPTS):
            try:
                fcntl.flock(self._handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                time.sleep(ATTEMPT_S)
            else:
                return True
        return False

    def read(self) -> bytes:
        """Return the content, which another process may have written."""
        return os.pread(self._handle, _CONTENT_SIZE_MAX, 0)

    def write(self, content: bytes) -> None:
        """Replace the content by a single write, padded with blanks, so that no reader sees an empty or mixed file."""
        os.pwrite(self._handle, content.ljust(os.fstat(self._handle).st_size), 0)

    def clear(self) -> None:
        """Make the file empty, and keep the lock."""
        os.ftruncate(self._handle, 0)

    def release(self) -> None:
        """Unlock and close the file. Closing alone would leave the lock to a forked process that has the handle."""
        fcntl.flock(self._handle, fcntl.LOCK_UN)
        self.close()

    def close(self) -> None:
        """Close this process's handle, which frees the lock unless a forked process has the handle, too."""
        os.close(self._handle)


def content_if_held(path: Path) -> bytes | None:
    """Return the content of a lock file that some process has locked. Return None if the file is free or missing."""
    try:
        handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return os.pread(handle, _CONTENT_SIZE_MAX, 0)
    finally:
        os.close(handle)
    return None
