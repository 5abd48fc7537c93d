"""Paths of Unix sockets, of any length.

The system accepts 107 bytes of a path (unix(7)). A longer path is replaced by the path of an open file descriptor of
its folder.
"""

from __future__ import annotations

import os
import socket
from pathlib import Path

SOCKET_PATH_MAX = 107
"""The longest path in bytes: `sun_path` of Linux has 108 with the zero at the end."""

_open_folders: dict[str, int] = {}


def reachable(path: str | Path) -> str:
    """Return a path for this socket that is short enough to bind or to connect to, in this process. Raises OSError."""
    if len(os.fsencode(path)) <= SOCKET_PATH_MAX:
        return str(path)
    folder, name = os.path.split(path)
    handle = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    known = _open_folders.get(folder)
    if known is not None and _is_same(known, handle):
        os.close(handle)
    else:  # it stays open, since the caller uses the path later
        known = _open_folders[folder] = handle
    return f"/proc/self/fd/{known}/{name}"


def _is_same(known: int, handle: int) -> bool:
    try:
        return os.path.samestat(os.fstat(known), os.fstat(handle))
    except OSError:  # other code has closed it
        return False


def trouble_with_sockets(folder: Path) -> str:
    """Return why a folder cannot have a socket, or "". Some file systems have none, and disks get full."""
    path = folder / f"try.{os.getpid()}"
    try:
        with socket.socket(socket.AF_UNIX) as tried:
            tried.bind(reachable(path))
        path.unlink()
    except OSError as problem:
        return problem.strerror or str(problem)
    return ""
