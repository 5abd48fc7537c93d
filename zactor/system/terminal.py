"""Facts about the place to which a process writes: a terminal with colours, a pipe, or the log of a service."""

from __future__ import annotations

import os
import stat
import sys
from typing import TextIO

DIM = "\033[2m"
BOLD = "\033[1m"
CYAN = "\033[36m"
RED = "\033[31m"
YELLOW = "\033[33m"
GREEN = "\033[32m"
RESET = "\033[0m"

PIPE_BYTES = 1 << 16
"""The size of a pipe, where the system does not tell it."""


def is_terminal(stream: TextIO | None) -> bool:
    """Return whether a stream is an open terminal."""
    try:
        return stream is not None and stream.isatty()
    except (AttributeError, OSError, ValueError):
        return False


def shows_colours(stream: TextIO | None) -> bool:
    """Return whether a stream takes escape sequences, and `NO_COLOR` is not set."""
    return takes_escapes(stream) and not os.environ.get("NO_COLOR")


def takes_escapes(stream: TextIO | None) -> bool:
    """Return whether a stream is a terminal on which a line can be drawn again."""
    return is_terminal(stream) and not is_dumb()


def is_dumb() -> bool:
    """Return whether `TERM` says that the terminal understands no escape sequences, as in the shell of Emacs."""
    return os.environ.get("TERM") == "dumb"


def pipe_load(descriptor: int) -> float:
    """Return the share of a pipe that holds unread bytes, from 0 to 1; 0 for any other file. Raises OSError."""
    import fcntl  # Windows has neither, and must get as far as its refusal
    import termios

    if not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
        return 0.0
    unread_bytes = int.from_bytes(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)), sys.byteorder)
    size_bytes = PIPE_BYTES
    if sys.platform == "linux":
        size_bytes = fcntl.fcntl(descriptor, fcntl.F_GETPIPE_SZ)
    return unread_bytes / size_bytes


def is_service() -> bool:
    """Return whether standard error goes to the log of a service of systemd (systemd.exec(5)), or of a pod.

    `INVOCATION_ID` proves nothing: a desktop's terminals and the jobs of CI inherit it. Somebody who works within a
    pod or a service has a terminal, or a notebook or pytest has replaced the stream.
    """
    if sys.stderr is not sys.__stderr__ or is_terminal(sys.stderr):
        return False
    if os.environ.get("NOTIFY_SOCKET") or os.environ.get("KUBERNETES_SERVICE_HOST"):
        return True
    if os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid()):
        return True
    try:
        status = os.fstat(2)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"
