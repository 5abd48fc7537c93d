"""Keeps a process below its limit of open files. Each connection is an open file.

New clients are refused some way below the limit, by an error that names the limit. The socket files of gateways need
more care: libzmq's I/O thread accepts every connection, also while a handler is busy, and aborts the process when no
descriptor is left. So a thread renames these files for a moment. Clients that find no socket retry by themselves.
That thread races with libzmq: if it gets no CPU while a burst takes the last sixth of the limit, the process aborts and
is restarted. With a limit of `PLENTY`, such a burst needs thousands of connections.
"""

from __future__ import annotations

import contextlib
import functools
import os
import resource
import socket
import threading
from collections.abc import Callable
from pathlib import Path

from zactor.system.files import OPEN_FILES_MAX, open_count
from zactor.system.polling import arrivals

PLENTY = 16_384
"""From this limit on no check is needed: the largest number of clients and processes stays below it."""

ENOUGH = min(65_536, OPEN_FILES_MAX)
"""The highest limit that a process sets, though containers often allow a billion.

Some programs close each possible descriptor when they start.
"""

PER_CLIENT = 3
"""Open files for each client: a connection for each lane."""

AT_ONCE = 1 / 16
"""No connection is accepted while more than this share of the limit is connections that are not introduced."""

CROWDED = 2 / 3
"""New clients are refused when more than this share of the limit is in use."""

FULL = 5 / 6
"""No connection is accepted while more than this share of the limit is in use."""

CLOSED_S = 0.02
"""Seconds between two checks whether there is capacity again."""

BACKLOG = 100
BACKLOG_SCARCE = 16
"""Connections that may wait to be accepted, normally and where files are scarce.

libzmq accepts waiting connections even after the socket's file was renamed.
"""

ASIDE = "~"
"""Appended to the name of a socket while it must not be reachable."""


@functools.cache
def first_limit() -> int:
    """Return the limit of open files from before `raise_limit`, also if the parent of this fork has raised it."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def raise_limit() -> int:
    """Raise the limit of open files as far as the system allows, up to `ENOUGH`. Return the limit."""
    first_limit()
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = ENOUGH if hard == resource.RLIM_INFINITY else min(hard, ENOUGH)
    if soft != resource.RLIM_INFINITY and soft < most:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))
    return most


def count() -> int:
    """Return the number of files that this process has open."""
    return open_count()


def listen(path: str) -> socket.socket:
    """Return a Unix socket that listens at a path. Raises OSError."""
    made = socket.socket(socket.AF_UNIX)
    try:
        made.bind(path)
        made.listen(BACKLOG if raise_limit() >= PLENTY else BACKLOG_SCARCE)
    except OSError:
        made.close()
        raise
    return made


def is_full() -> bool:
    """Return whether almost all files of the limit are open."""
    return count() > FULL * raise_limit()


class AcceptLimiter(threading.Thread):
    """A thread that renames socket files while `is_full()`, so that no further client connects."""

    def __init__(self, is_full: Callable[[], bool]) -> None:
        super().__init__(name="accept limiter", daemon=True)
        self._is_full = is_full
        self._sockets: dict[Path, socket.socket] = {}
        self._waking, self._wake = os.pipe()

    def guard(self, path: Path, listening: socket.socket) -> int:
        """Add a listening socket to those that `run` hides, before `start`. Return a descriptor of it for libzmq."""
        self._sockets[path] = listening
        return os.dup(listening.fileno())

    def run(self) -> None:
        """Rename the socket files while open files are scarce, and back afterwards, until `close` is called."""
        is_open = True

        def wait_s() -> float | None:
            return None if is_open else CLOSED_S

        for _ in arrivals(self._sockets.values(), self._waking, wait_s):
            if self._is_full() == is_open:
                is_open = not is_open
                self._move(is_open)
        self._move(True)

    def _move(self, is_open: bool) -> None:
        for path in self._sockets:
            aside = path.with_name(path.name + ASIDE)
            with contextlib.suppress(FileNotFoundError):
                if is_open:
                    aside.rename(path)
                else:
                    path.rename(aside)

    def close(self) -> None:
        """Restore the names of all socket files, and end the thread."""
        os.close(self._wake)
        if self.is_alive():
            self.join()
        os.close(self._waking)
        for each in self._sockets.values():
            each.close()
