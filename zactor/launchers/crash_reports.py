"""Writes a report after each crash, in a thread, so that restarts do not wait for the report.

A report needs several times as much memory as the files that it reads. So another process reads large files.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from zactor.live.home.folders import command_name

WAIT_S = 1.0
"""Seconds from a crash to its report: the restart comes first, and other processes log what they have noticed."""

REST = 20
"""After writing, the thread rests this many times as long, so crashes cost at most a twentieth of a core."""

CLOSE_S = 5.0
"""Seconds for the last reports when a run ends. `zactor why` writes a missing report later."""

SMALL_BYTES = 8 << 20
"""The thread itself reads logs and recordings up to this size, which is quicker than starting a Python."""


class Reporter:
    """Writes the missing crash reports of a run in a thread, which calls `trouble` with the reason of a failure."""

    def __init__(self, run: Path, trouble: Callable[[str], None]) -> None:
        self._run = run
        self._trouble = trouble
        self._is_due = False
        self._fetch: Callable[[], object] | None = None
        self._child: subprocess.Popen[str] | None = None
        self._woken = threading.Event()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._work, name="crash reports", daemon=True)

    def crashed(self, fetch: Callable[[], object] | None = None) -> None:
        """Have the thread write the report of a new crash. `fetch` brings the files of other hosts into the run."""
        self._fetch = fetch
        self._is_due = True
        self._woken.set()
        if self._thread.ident is None:
            with contextlib.suppress(RuntimeError):  # the system has no thread left: the next crash tries again
                self._thread.start()

    async def close(self) -> None:
        """End the thread, after at most `CLOSE_S` for the reports that are due."""
        self._closed.set()
        self._woken.set()
        end_s = time.monotonic() + CLOSE_S
        while self._thread.is_alive() and time.monotonic() < end_s:  # noqa: ASYNC110 - at exit no thread can wait
            await asyncio.sleep(0.005)
        if self._child is not None:
            self._child.kill()

    def _work(self) -> None:
        rest_s = 0.0
        while self._is_due or not self._closed.is_set():
            self._woken.wait()
            self._woken.clear()
            self._closed.wait(max(WAIT_S, rest_s - time.monotonic()))
            if self._is_due:
                self._is_due = False
                is_apart = self._has_large_files()
                # The thread's CPU time would miss the work of other processes.
                clock = time.monotonic if self._fetch or is_apart else time.thread_time
                began_s = clock()
                self._write(is_apart)
                rest_s = time.monotonic() + REST * (clock() - began_s)

    def _has_large_files(self) -> bool:
        with contextlib.suppress(OSError):  # a file has just been rotated, so that file is large
            return any(each.stat().st_size > SMALL_BYTES for each in self._run.glob("*.*"))
        return True

    def _write(self, is_apart: bool) -> None:
        try:
            fetched_ns = 1 << 64
            if self._fetch is not None:
                if self._closed.is_set():  # the end of a run does not wait for hosts
                    return
                fetched_ns = time.time_ns()
                self._fetch()
                is_apart = self._has_large_files()
            if not is_apart:
                write_reports(self._run, command_name(), fetched_ns)
                return
            words = [sys.executable, "-P", "-m", __name__, str(self._run), command_name(), str(fetched_ns)]
            self._child = child = subprocess.Popen(  # noqa: S603
                words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace"
            )
            said = child.communicate()[0].strip().rpartition("\n")[2]
            if child.returncode and not self._closed.is_set():
                self._trouble(said or f"exit {child.returncode}")
        except Exception as problem:  # a full disk, or files that somebody has changed: the run goes on
            self._trouble(f"{type(problem).__name__}: {problem}")


def write_reports(run: Path, command: str, fetched_ns: int) -> None:
    """Write the missing reports of a run. Raises OSError."""
    from zactor.debug.crashes import Reports  # most launchers never need it

    Reports(run, command).write_all(fetched_ns)


if __name__ == "__main__":
    write_reports(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]))
