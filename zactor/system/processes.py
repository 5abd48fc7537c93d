"""Calls about other processes: listing them, sending signals, and waiting for their end.

A process id may belong to a new process by the time the id is used. Linux prevents that: a pidfd names one process for
ever, and a child can be waited for without freeing its id. Python on macOS has neither. There an id is used only right
after a check. macOS gives ids out in a cycle of 99,999, so no id comes back within that moment. gVisor and
Linux before 5.3 have no pidfd either, and get the same treatment.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import signal
import sys
import time
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from zactor.system import libc
from zactor.system.support import IS_LINUX

LOOK_S = 0.02
"""Seconds between two checks whether a process has ended, where the system does not announce that."""

_PIDFD_SEND_SIGNAL = 424  # the same on all machines with Linux; Python may lack its own functions
_PIDFD_OPEN = 434


class Pidfd:
    """A Linux pidfd: the descriptor `number` becomes readable when the process ends. Raises `OSError` before 5.3."""

    def __init__(self, pid: int) -> None:
        if not IS_LINUX:  # the numbers are those of other calls there
            raise OSError(errno.ENOSYS, "this system does not support process file descriptors (pidfd)")
        self.number = libc.call("syscall", _PIDFD_OPEN, pid, 0)

    def kill(self, number: int | None = None) -> None:
        """Send a signal, by default SIGKILL, to the process. A new process with the same id is never hit."""
        libc.call("syscall", _PIDFD_SEND_SIGNAL, self.number, signal.SIGKILL if number is None else number, 0, 0)

    def wait(self, timeout_s: float) -> None:
        """Wait until the process has ended, for `timeout_s` at most."""
        waiting = select.poll()
        waiting.register(self.number, select.POLLIN)
        waiting.poll(min(max(0.0, timeout_s) * 1000, (1 << 31) - 1))

    def close(self) -> None:
        """Close the descriptor. The process is not affected."""
        os.close(self.number)


class ProcessById:
    """A process that is known only by its id, with the methods of `Pidfd`, for systems without a pidfd."""

    def __init__(self, pid: int) -> None:
        self._pid = pid

    def kill(self, number: int | None = None) -> None:
        """Send a signal, by default SIGKILL, to the process. Raises `OSError`."""
        os.kill(self._pid, signal.SIGKILL if number is None else number)

    def wait(self, timeout_s: float) -> None:
        """Wait until the process has ended, for `timeout_s` at most."""
        until_s = time.monotonic() + timeout_s
        with contextlib.suppress(OSError):
            while time.monotonic() < until_s and _state_of(self._pid) != b"Z":
                os.getsid(self._pid)  # unlike kill(2), it fails on macOS for a process that waits to be reaped
                time.sleep(LOOK_S)

    def close(self) -> None:
        """Do nothing, since an id has no descriptor to close."""


def open_process(pid: int) -> Pidfd | ProcessById:
    """Return a handle by which any process, child or not, can be killed or waited for. Raises `OSError`."""
    try:
        return Pidfd(pid)
    except OSError as error:
        if error.errno not in (errno.ENOSYS, errno.EPERM):  # a container's filter of system calls may give the second
            raise
        return ProcessById(pid)


class ChildProcess:
    """A child of this process. `has_ended` and `reap` raise `ChildProcessError` if other code has reaped the child."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._status: int | None = None

    def has_ended(self, *, waits: bool = False) -> bool:
        """Return whether the child has ended; with `waits`, wait for that. On Linux the id stays taken until `reap`."""
        options = 0 if waits else os.WNOHANG
        if self._status is not None:
            return True
        if sys.platform == "linux":
            return os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT | options) is not None
        else:
            pid, status = os.waitpid(self.pid, options)
            if pid:
                self._status = status
            return pid != 0

    def signal(self, number: int) -> None:
        """Send a signal to the child, unless the child was reaped, so that its id may belong to another process."""
        if self._status is None:
            with contextlib.suppress(ProcessLookupError):  # the application has waited for all its children
                os.kill(self.pid, number)

    def reap(self) -> int:
        """Wait for the child's end. Return its exit code, or minus the signal that ended it."""
        if self._status is None:
            _, self._status = os.waitpid(self.pid, 0)
        return os.waitstatus_to_exitcode(self._status)


def next_ended_child() -> int:
    """Wait until any child has ended, and return its id without reaping it. Raises `OSError`, always off Linux."""
    if sys.platform == "linux":
        found = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)
        assert found is not None
        return found.si_pid
    else:
        raise OSError(errno.ENOSYS, "this system cannot wait for a child process without reaping it")


# --- all processes
class ListedProcess(NamedTuple):
    """A process in a listing: its id, its parent's id, and the `words` of its command line."""

    pid: int
    parent: int
    words: list[str]


class ProcessTable:
    """A listing of processes in `pids`: from /proc on Linux, and else from one call of ps(1). Raises `OSError`."""

    def __init__(self) -> None:
        if IS_LINUX:
            self.pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
        else:
            self._words = {each.pid: each.words for each in _ps(shows_environment=True)}
            self.pids = list(self._words)

    def is_marked(self, pid: int, marks: Collection[bytes]) -> bool:
        """Return whether a process started with an environment entry that has one of these prefixes. Raises OSError."""
        if IS_LINUX:
            return is_marked(pid, marks)
        return _has_mark(os.fsencode("\0".join(self._words[pid])), marks)


def is_marked(pid: int, marks: Collection[bytes]) -> bool:
    """Return whether a process started with an environment entry that has one of these prefixes. Raises off Linux."""
    return _has_mark(Path(f"/proc/{pid}/environ").read_bytes(), marks)


def _has_mark(environment: bytes, marks: Collection[bytes]) -> bool:
    return any(environment.startswith(mark) or b"\0" + mark in environment for mark in marks)


def parent_of(pid: int) -> int:
    """Return the id of a process's parent. Return 0 if the process is gone, and always off Linux."""
    with contextlib.suppress(OSError, ValueError):
        _state, parent, *_ = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        return int(parent)
    return 0


def is_stopped(pid: int) -> bool:
    """Return whether a process is stopped, as by Ctrl-Z or SIGSTOP. False if the process is gone, and off Linux."""
    return _state_of(pid) == b"T"


def _state_of(pid: int) -> bytes:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].lstrip()[:1]
    return b""


def command_line_of(pid: int) -> list[str]:
    """Return the command line of a process. Raises `OSError`, always off Linux."""
    return os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).rstrip("\0 ").split("\0")


def own_processes() -> list[ListedProcess]:
    """Return this user's processes, except in other pid namespaces, whose ids differ. Raises `OSError`."""
    if not IS_LINUX:
        return _ps(shows_environment=False)
    found = []
    namespace = _own_pid_namespace()
    for pid in ProcessTable().pids:
        with contextlib.suppress(OSError):  # the process has ended, or belongs to another user
            shares_ids = not namespace or os.readlink(f"/proc/{pid}/ns/pid") == namespace
            if shares_ids and os.stat(f"/proc/{pid}").st_uid == os.getuid():
                found.append(ListedProcess(pid, parent_of(pid), command_line_of(pid)))
    return found


def _own_pid_namespace() -> str:
    """Return the name of this process's pid namespace, or "" without one. gVisor invents a name for each link."""
    with contextlib.suppress(OSError):
        name = os.readlink("/proc/self/ns/pid")
        if name == os.readlink("/proc/thread-self/ns/pid"):
            return name
    return ""


def _ps(*, shows_environment: bool) -> list[ListedProcess]:
    """List this user's processes by ps(1). With `shows_environment`, each command line ends with the variables."""
    import subprocess

    options = "xeww" if shows_environment else "xww"  # without a dash, they mean the same on macOS and Linux
    command = ["/bin/ps", options, "-o", "pid=", "-o", "ppid=", "-o", "command="]
    # With the caller's session or variables, ps would list itself as one of the caller's subprocesses.
    done = subprocess.run(command, capture_output=True, env={}, start_new_session=True, check=False)  # noqa: S603
    if done.returncode:
        raise OSError(
            errno.EIO,
            f"cannot list the processes: /bin/ps exited with status {done.returncode}: "
            f"{os.fsdecode(done.stderr).strip()}",
        )
    rows = (os.fsdecode(line).split() for line in done.stdout.splitlines())
    return [ListedProcess(int(pid), int(parent), words) for pid, parent, *words in rows]
