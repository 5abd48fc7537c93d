"""Kills orphans: subprocesses that would outlive the process of a topology that started them.

Every process has its own session, and a mark in its environment. Its subprocesses inherit both, through any number of
generations. A subprocess that gets another session or another environment is still found by the other sign.

A process id may belong to another process by the time it is used. So a subprocess is opened, then checked again, and
only then killed: see `zactor.system.processes`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping
from contextlib import closing, suppress

from zactor.system.processes import ProcessTable, open_process

MARK = "ZACTOR_PROCESS"
"""The environment variable that names the process of a topology to which a subprocess belongs."""

END_MS = 500
"""Milliseconds to wait for a killed subprocess, since the next process may need its resources, such as a port."""


def end_leftovers(ended: Mapping[int, str]) -> None:
    """Kill the subprocesses that ended processes have left: those in their sessions, and those with their marks.

    `ended` has the mark of each process by its process id. The ids must not be free for reuse: nobody has reaped these
    processes yet, or on macOS only just now.
    """
    marks = [variable(mark) for mark in ended.values()]
    end_all(lambda pid: os.getsid(pid) in ended, marks, spared=ended)


def variable(mark: str) -> bytes:
    """Return the environment entry `NAME=mark`, which a process and its subprocesses carry. `mark` may be a prefix."""
    return f"{MARK}={mark}".encode()


def end_all(belongs: Callable[[int], bool], marks: Collection[bytes] = (), spared: Collection[int] = ()) -> None:
    """Kill each process that has one of the `marks` or for which `belongs` is true, until none is left.

    The calling process and the processes in `spared` are not killed.
    """
    done = {os.getpid(), *spared}

    def is_wanted(pid: int) -> bool:
        return belongs(pid) or table.is_marked(pid, marks)

    with suppress(OSError):  # if no file descriptor is free, they go on, and nobody waits for them
        while True:
            table = ProcessTable()
            found = [pid for pid in table.pids if pid not in done and _ends(pid, is_wanted)]
            if not found:
                return
            done.update(found)


def _ends(pid: int, is_wanted: Callable[[int], bool]) -> bool:
    with suppress(OSError):  # it has ended, or belongs to another user
        if not is_wanted(pid):
            return False
        with closing(open_process(pid)) as process:
            if is_wanted(pid):  # checked again: the id may belong to another process since
                process.kill()
                process.wait(END_MS / 1000)
                return True
    return False
