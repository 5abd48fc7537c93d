"""Orphans: subprocesses that a process of a topology started, and that would outlive it. They are ended with it.

Every process has a session of its own, and a mark in its environment. The subprocesses that it starts, directly or
through others, inherit both, unless they get another session or another environment; then they still have one of the
two.

A process id may belong to another process by the time it is used. So subprocesses are killed through a file descriptor
of the process (pidfd_open(2)), which was opened before the subprocess was checked.
"""

from __future__ import annotations

import ctypes
import os
import select
import signal
from collections.abc import Callable, Collection, Mapping
from contextlib import closing, suppress
from pathlib import Path

MARK = "ZACTOR_PROCESS"
"""The environment variable that names the process of a topology to which a subprocess belongs."""

END_MS = 500
"""Milliseconds to wait for a killed subprocess, since the next process may need its resources, such as a port."""

_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # the same on all machines; Python may lack its own functions

_libc = ctypes.CDLL(None, use_errno=True)


class Pidfd:
    """A file descriptor of a process, readable when the process has ended. Raises `OSError`, also before Linux 5.3."""

    def __init__(self, pid: int) -> None:
        self.number = _call(_PIDFD_OPEN, pid, 0)

    def kill(self, number: int = signal.SIGKILL) -> None:
        """Send a signal to this process, never to another one that has its id by now."""
        _call(_PIDFD_SEND_SIGNAL, self.number, number, 0, 0)

    def wait(self, timeout_s: float) -> None:
        """Wait until the process has ended, for `timeout_s` at most."""
        select.select([self.number], [], [], max(0.0, timeout_s))

    def close(self) -> None:
        """Free it."""
        os.close(self.number)


def _call(number: int, *values: int) -> int:
    _libc.syscall.restype = ctypes.c_long
    answer: int = _libc.syscall(*map(ctypes.c_long, (number, *values)))
    if answer < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return answer


def end_leftovers(ended: Mapping[int, str]) -> None:
    """Kill the orphans of ended processes, by their process ids and marks.

    The ids must not be free for others: nobody has reaped these processes yet.
    """
    marks = [variable(mark) for mark in ended.values()]

    def belongs(pid: int) -> bool:
        return pid not in ended and (os.getsid(pid) in ended or is_marked(pid, marks))

    end_all(belongs)


def variable(mark: str) -> bytes:
    """Return the text of a mark, or of its beginning, in an environment."""
    return f"{MARK}={mark}".encode()


def is_marked(pid: int, marks: Collection[bytes]) -> bool:
    """Return whether a subprocess was started with one of these marks in its environment. Raises `OSError`."""
    environment = Path(f"/proc/{pid}/environ").read_bytes()
    return any(environment.startswith(mark) or b"\0" + mark in environment for mark in marks)


def end_all(belongs: Callable[[int], bool]) -> None:
    """Kill all processes for which `belongs` is true, and those that they start meanwhile. The caller is spared."""
    ended = {os.getpid()}
    with suppress(OSError):  # if no file descriptor is free, they go on, and nobody waits for them
        while found := [
            int(name) for name in os.listdir("/proc") if name.isdigit() and _ends(int(name), belongs, ended)
        ]:
            ended.update(found)


def _ends(pid: int, belongs: Callable[[int], bool], ended: Collection[int]) -> bool:
    with suppress(OSError):  # it has ended, or belongs to another user
        if pid in ended or not belongs(pid):
            return False
        with closing(Pidfd(pid)) as process:
            if belongs(pid):  # checked again: the id may belong to another process since
                process.kill()
                waiting = select.poll()
                waiting.register(process.number, select.POLLIN)
                waiting.poll(END_MS)
                return True
    return False
