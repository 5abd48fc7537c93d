"""Moves the output of C libraries, crashes and subprocesses into the run's log. Such output bypasses Python's logging.

The process writes to a file. Unlike a pipe, a file never blocks and outlives the process, so nobody waits for the
launcher. The launcher moves each line into the log, as an event with the name of the process, and cuts the moved lines
out of the file.
"""

from __future__ import annotations

import os
import time
from pathlib import Path

from zactor.clocks import hlc
from zactor.live.logs import OUTPUT_BYTES, PRINTED, Lines
from zactor.system.files import punch_hole

PART_BYTES = 1 << 20
"""Bytes that are read at a time. As many may stay in the file after they were moved."""


class Output:
    """The output file of one process, whose lines the launcher moves into the log."""

    def __init__(self, path: Path, process: str) -> None:
        self._path = path
        self._process = process
        self._handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        os.ftruncate(self._handle, 0)
        self._moved = 0  # bytes that are in the log
        self._cut = 0  # bytes that were cut out of the file
        self._lines: Lines | None = None  # created late: most processes write nothing
        self.is_open = True

    @property
    def is_used(self) -> bool:
        """Whether the process has written anything so far."""
        return self._lines is not None

    def fileno(self) -> int:
        """The file descriptor that the process writes to."""
        return self._handle

    def move(self) -> None:
        """Move new lines into the log. Of a flood only the end is moved, since the log would keep no more."""
        try:
            self._move()
        except OSError:
            pass  # The disk accepts no file now. The output stays in its place until the next check.

    def _move(self) -> None:
        status = os.fstat(self._handle)
        if status.st_size == self._moved:
            return
        if self._lines is None:
            self._lines = Lines(self._path.with_name(f"{self._path.name}.jsonl"), OUTPUT_BYTES)
        self._lines.check_file()
        event = {
            "level": "warning",
            "hlc": hlc.from_wall(min(status.st_mtime_ns, time.time_ns())),
            "node": "",
            "process": self._process,
            "event": PRINTED,
        }
        if (left_out := status.st_size - self._moved - OUTPUT_BYTES) > 0:
            self._lines.add(event | {"event": "output_left_out", "size": left_out})
            self._moved += left_out
        while self._moved < status.st_size:
            part = os.pread(self._handle, min(PART_BYTES, status.st_size - self._moved), self._moved)
            whole = part[: part.rfind(b"\n") + 1] or part  # a character of several bytes stays whole
            self._lines.say(event, whole.decode("utf-8", "backslashreplace"))
            self._moved += len(whole)
        self._lines.flush()
        if self._moved - self._cut >= PART_BYTES:
            self._forget()

    def _forget(self) -> None:
        if not punch_hole(self._handle, self._moved):
            # Without holes the file must be emptied, which loses a write at that moment. So wait for a pause in the
            # output.
            if os.fstat(self._handle).st_size > self._moved and self._moved < OUTPUT_BYTES:
                return
            os.ftruncate(self._handle, 0)
            self._moved = 0
        self._cut = self._moved

    def close(self) -> None:
        """Move the remaining lines after the process has ended, and close the file."""
        self.move()
        if os.fstat(self._handle).st_size == self._moved:
            os.ftruncate(self._handle, 0)
        os.close(self._handle)
        self.is_open = False
        if self._lines is not None:
            self._lines.close()
