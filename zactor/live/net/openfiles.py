"""The limit of open files: this keeps a process below it, since each connection is an open file.

New clients are refused some way below the limit, by an error that names it. The socket files of gateways need more:
libzmq's I/O thread accepts every connection, also while a handler is busy, and ends the process when the system has no
file left for one. So a thread takes their addresses away for a moment. Clients that find none retry by themselves.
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
"""A limit that the largest number of clients and processes does not reach, so that no check is needed."""

ENOUGH = min(65_536, OPEN_FILES_MAX)
"""The most to which a process raises its limit, though containers often allow a billion. Some programs that it starts
first close each possible descriptor."""

PER_CLIENT = 3
"""Open files for each client: a connection for each lane."""

AT_ONCE, CROWDED, FULL = 1 / 16, 2 / 3, 5 / 6
"""Shares of the limit. Nobody is accepted while more connections than `AT_ONCE` are not introduced yet, or more
files than `FULL` are open. Beyond `CROWDED`, new clients are refused."""

CLOSED_S = 0.02
"""Seconds between two checks whether there is capacity again."""

BACKLOG, BACKLOG_SCARCE = 100, 16
"""Connections that may wait to be accepted, normally and where files are scarce. They are accepted even when the
address is gone."""

ASIDE = "~"
"""Appended to the name of a socket while it must not be reachable."""


@functools.cache
def first_limit() -> int:
    """Return the limit of open files from before this process, or the one from which it was forked, raised it."""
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
    """Return a socket that listens at a path. Raises OSError."""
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
    """Makes the sockets unreachable while `is_full`, by renaming their files. It checks at each new connection."""

    def __init__(self, is_full: Callable[[], bool]) -> None:
        super().__init__(name="accept limiter", daemon=True)
        self._is_full = is_full
        self._sockets: dict[Path, socket.socket] = {}
        self._waking, self._wake = os.pipe()

    def guard(self, path: Path, listening: socket.socket) -> int:
        """Watch a listening socket at a path, before `start`. Return a descriptor for libzmq, which accepts by it."""
        self._sockets[path] = listening
        return os.dup(listening.fileno())

    def run(self) -> None:
        """Hide and show the sockets, until `close` is called."""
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
                aside.rename(path) if is_open else path.rename(aside)

    def close(self) -> None:
        """Put all sockets back in their places, and end."""
        os.close(self._wake)
        if self.is_alive():
            self.join()
        os.close(self._waking)
        for each in self._sockets.values():
            each.close()
