"""A command under a lock, with all subprocesses that it starts, directly or through others.

They stay in the process group of this process, since another group could not read from the terminal. This process
adopts those whose parents end (prctl(2), PR_SET_CHILD_SUBREAPER), so all of them remain its descendants, whatever they
do to their sessions and environments. A mark in the environment finds them, too, where the kernel refuses that.
"""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

from zactor.errors import UserError
from zactor.live.orphans import end_all
from zactor.system.own_process import adopt_orphans
from zactor.system.processes import ChildProcess, Pidfd, ProcessTable, is_marked, next_ended_child, parent_of

LOOK_S = 0.02
LOOK_S_MAX = 0.25
"""The first and the longest time between two checks whether all subprocesses have ended."""

TELL_S = 1.0
"""Seconds after the end of the command at which the user is told which subprocesses still hold the lock."""

HOLDER = "ZACTOR_LOCK_HOLDER"
"""The environment variable that marks the subprocesses under a lock; a random part follows in its name.

So each lock has a variable of its own, also where a command under one lock takes another one."""


class LockedCommand:
    """A running command and its descendants. Raises `UserError` if it cannot be started."""

    def __init__(self, command: Sequence[str], environment: dict[str, str]) -> None:
        mark = f"{HOLDER}_{secrets.token_hex(8)}"
        self._mark = f"{mark}=".encode()
        self._inherited = {
            pid for pid in ProcessTable().pids if parent_of(pid) == os.getpid()
        }  # as after `exec` in a shell
        _adopt_orphans(adopts=True)
        try:
            self._process = subprocess.Popen(command, env={**environment, mark: ""})  # noqa: S603 - as it was typed
        except OSError as error:
            _adopt_orphans(adopts=False)
            raise UserError(f"{command[0]} cannot be run: {error.strerror}") from None

    def code(self) -> int:
        """Return the exit code of the command; as in a shell, 128 and the signal if one ended it."""
        _adopt_orphans(adopts=False)
        code = self._process.wait()
        return code if code >= 0 else 128 - code

    def terminate(self) -> None:
        """Send SIGTERM to all subprocesses of the command."""
        self._tell(signal.SIGTERM)
        for pid in self._others():
            with suppress(OSError), closing(Pidfd(pid)) as process:
                if self._belongs(pid):  # checked again: the process id may belong to another one since
                    process.kill(signal.SIGTERM)

    def kill(self) -> None:
        """Kill all subprocesses of the command, and those that they start meanwhile."""
        self._tell(signal.SIGKILL)
        end_all(self._belongs)

    def _tell(self, number: int) -> None:
        with suppress(OSError):  # another user owns the process
            os.kill(self._process.pid, number)  # `Popen.send_signal` would reap it, and then `_ended` finds no child

    def all_ended(self, waits_for: Callable[[list[int]], None]) -> None:
        """Wait until all subprocesses have ended. `waits_for` is called once with those that outlive the command."""
        self._ended()
        pause_s, tell_s = LOOK_S, time.monotonic() + TELL_S
        while others := self._others():
            if any([_reap(pid) for pid in others]):  # noqa: C419 - each is reaped
                continue
            if time.monotonic() > tell_s:
                waits_for(others)
                tell_s = float("inf")
            time.sleep(pause_s)
            pause_s = min(1.5 * pause_s, LOOK_S_MAX)

    def _ended(self) -> None:
        """Wait for the command itself. It stays a zombie until `code`, so that its id is not given to another."""
        while (pid := next_ended_child()) != self._process.pid and pid not in self._inherited:
            _reap(pid)
        ChildProcess(self._process.pid).has_ended(waits=True)

    def _others(self) -> list[int]:
        return [pid for pid in ProcessTable().pids if pid != self._process.pid and self._belongs(pid)]

    def _belongs(self, pid: int) -> bool:
        ancestor = pid
        while ancestor > 1 and ancestor not in self._inherited:
            ancestor = parent_of(ancestor)
            if ancestor == os.getpid():
                return True
        with suppress(OSError):
            return is_marked(pid, [self._mark])
        return False


def _adopt_orphans(*, adopts: bool) -> None:
    with suppress(OSError):  # the mark finds them
        adopt_orphans(adopts=adopts)


def _reap(pid: int) -> bool:
    """Remove an adopted subprocess that has ended. Return whether it was one."""
    with suppress(ChildProcessError):
        return os.waitpid(pid, os.WNOHANG)[0] == pid
    return False
