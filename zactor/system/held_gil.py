"""Gets the stacks of a process in which C code holds the GIL, so that no Python code can report them. Needs Linux.

A thread of the process counts in its own name, which the launcher reads in /proc. When the count stands still, the
launcher signals that thread alone, and faulthandler prints all stacks. So no call of the user is interrupted.

faulthandler's own timer would not do. It belongs to the user. It would also fire when a paused process goes on, and
then read stacks while they change, which can crash the process.
"""

from __future__ import annotations

import contextlib
import faulthandler
import os
import signal
from pathlib import Path

DUMP_SIGNAL = 61
"""A real-time signal near the end of the range. Libraries take theirs from the beginning."""

PREFIX = b"stalls-"

STILL_LOOKS = 2
"""The count must be unchanged at so many further looks of the launcher."""


class GilCounter:
    """Shows that the thread which has made this object still gets the GIL."""

    def __init__(self) -> None:
        self._count = 0
        self._name: int | None = None
        with contextlib.suppress(OSError):  # without /proc, such a stack stays unknown
            self._name = os.open("/proc/thread-self/comm", os.O_WRONLY)
            if signal.getsignal(DUMP_SIGNAL) is signal.SIG_DFL:
                faulthandler.register(DUMP_SIGNAL, 2)

    def count(self) -> None:
        """Count once. If the user has taken the signal, show no count."""
        if self._name is not None:
            self._count = (self._count + 1) % 1000
            is_ours = signal.getsignal(DUMP_SIGNAL) is signal.SIG_DFL  # Python does not know of faulthandler's handler
            with contextlib.suppress(OSError):
                os.write(self._name, b"%s%d" % (PREFIX, self._count) if is_ours else b"stalls")


class GilObserver:
    """Reads the `GilCounter` of a child process that has not been reaped."""

    def __init__(self, pid: int) -> None:
        self._tasks = f"/proc/{pid}/task"
        self._thread = ""
        self._name = b""
        self._still_looks = 0

    def look(self) -> None:
        """Have the process print its stacks, once for each time that its count stands still."""
        with contextlib.suppress(OSError, StopIteration):  # the thread has not begun, or has ended
            if not self._thread:
                self._thread = next(each for each in os.listdir(self._tasks) if self._name_of(each).startswith(PREFIX))
            name = self._name_of(self._thread)
            if name != self._name or not name.startswith(PREFIX):
                self._name = name
                self._still_looks = 0
            elif self._still_looks < STILL_LOOKS:
                self._on_still()

    def _on_still(self) -> None:
        lines = Path(self._tasks, self._thread, "status").read_text().splitlines()
        status = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        is_caught = int(status.get("SigCgt", "0"), 16) & (1 << (DUMP_SIGNAL - 1))
        if status["State"][0] in "TtD" or not is_caught:
            self._name = b""  # a paused process gets time to count again
        elif status["State"][0] == "S":  # else the thread may only lack a CPU
            self._still_looks += 1
            if self._still_looks == STILL_LOOKS:
                os.kill(int(self._thread), DUMP_SIGNAL)  # Linux gives the signal to the sleeping thread with this id

    def _name_of(self, thread: str) -> bytes:
        handle = os.open(f"{self._tasks}/{thread}/comm", os.O_RDONLY)
        try:
            return os.read(handle, 16)
        finally:
            os.close(handle)
