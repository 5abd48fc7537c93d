"""The launcher writes a report after each crash, in a thread, so that restarts do not wait for it."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable
from pathlib import Path

from zactor.home.folders import command_name

WAIT_S = 1.0
"""Seconds from a crash to its report: the restart comes first, and neighbours log what they have noticed."""

REST = 20
"""After writing, the thread rests so many times as long: many crashes cost at most a twentieth of a core."""

CLOSE_S = 5.0
"""Seconds for the last reports when a run ends. `zactor why` writes one that is missing."""


class Reporter:
    """Writes the missing reports of a run. `trouble` is called in the thread, with the reason why it could not."""

    def __init__(self, run: Path, trouble: Callable[[str], None]) -> None:
        self._run, self._trouble = run, trouble
        self._is_due = False
        self._fetch: Callable[[], object] | None = None
        self._woken, self._closed = threading.Event(), threading.Event()
        self._thread = threading.Thread(target=self._work, name="crash reports", daemon=True)

    def crashed(self, fetch: Callable[[], object] | None = None) -> None:
        """Note that the log has a new crash. `fetch` brings the files of other hosts into the run's folder."""
        self._fetch, self._is_due = fetch, True
        self._woken.set()
        if self._thread.ident is None:
            with contextlib.suppress(RuntimeError):  # the system has no thread left: the next crash tries again
                self._thread.start()

    async def close(self) -> None:
        """Write the reports that are due, and end the thread."""
        self._closed.set()
        self._woken.set()
        end_s = time.monotonic() + CLOSE_S
        while self._thread.is_alive() and time.monotonic() < end_s:  # noqa: ASYNC110 - at exit no thread can wait
            await asyncio.sleep(0.005)

    def _work(self) -> None:
        rest_s = 0.0
        while self._is_due or not self._closed.is_set():
            self._woken.wait()
            self._woken.clear()
            self._closed.wait(max(WAIT_S, rest_s - time.monotonic()))
            if self._is_due:
                clock = time.thread_time if self._fetch is None else time.monotonic  # hosts work for it, too
                self._is_due, began_s = False, clock()
                self._write()
                rest_s = time.monotonic() + REST * (clock() - began_s)

    def _write(self) -> None:
        try:
            from zactor.debug.crashes import Reports  # most launchers never need it

            if self._fetch is None:
                Reports(self._run, command_name()).write_all()
            elif not self._closed.is_set():  # the end of a run does not wait for hosts
                fetched_ns = time.time_ns()
                self._fetch()
                Reports(self._run, command_name()).write_all(fetched_ns)
        except Exception as problem:  # a full disk, or files that somebody has changed: the run goes on
            self._trouble(f"{type(problem).__name__}: {problem}")
