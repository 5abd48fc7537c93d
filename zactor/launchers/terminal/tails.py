"""Reads the new lines of one log file, and chooses those for the terminal.

A process may log a hundred times more than anybody can read, and the reader shares the interpreter with the launcher
and the user's script. So lines are chosen and counted by their bytes, and only those that are shown are decoded.
"""

from __future__ import annotations

import os
import time
from pathlib import Path

from zactor.debug.runlog import Event, event_in
from zactor.live.logs import USER_MARK
from zactor.values.event_names import PRINTED

BURST_LINES = 5_000
LINES_PER_S = 500
"""A process may show so many lines at once, and then so many a second. Its failures have as many again."""

LINE_BYTES = 512
"""A longer event counts as several lines."""

PART_BYTES = 1 << 16
"""Bytes that are read at a time."""

UNFINISHED_S = 0.2
"""Seconds after which printed text is shown without its newline. The handler may hang right after it."""

_PRINTED = f'"event":"{PRINTED}"'.encode()

_FAILURES = (
    b'{"level":"error"',
    b'"traceback":"',
    b'"event":"left_thread_failed"',
    b'"event":"wrong_type"',
    b'"event":"value_cannot_travel"',
)
"""Parts of the lines that report failures, or mistakes in the users' code. Within a text, quotes are escaped."""


class LineAllowance:
    """A token bucket for the lines of one process."""

    def __init__(self) -> None:
        self.lines = float(BURST_LINES)
        self._filled_s = time.monotonic()

    def refill(self) -> None:
        """Add the lines for the time since the last call."""
        now_s = time.monotonic()
        self.lines = min(BURST_LINES, self.lines + (now_s - self._filled_s) * LINES_PER_S)
        self._filled_s = now_s

    def take(self, line: bytes) -> bool:
        """Return whether a line may be shown, and count it if so."""
        if self.lines < 1:
            return False
        self.lines -= 1 + len(line) // LINE_BYTES
        return True


class LogTail:
    """An open log file, which is read to its end even if it is rotated or removed. Raises OSError.

    `allowances` are those of the file's process, for its output and for its failures.
    """

    def __init__(self, path: Path, allowances: tuple[LineAllowance, LineAllowance], *, shows_prints: bool) -> None:
        self._handle = os.open(path, os.O_RDONLY)
        self.inode = os.fstat(self._handle).st_ino
        self.name = path.name
        self.is_removed = False
        self.left_out = 0
        """The number of lines that the last `read` has left out."""
        self._output, self._failures = allowances
        self._shows_prints = shows_prints
        self._offset = 0
        self._rest = b""  # the beginning of a line
        self._rest_due_s: float | None = None  # when that beginning is to be shown
        self._shown_length = 0  # characters of its text that were shown

    @property
    def has_unshown_rest(self) -> bool:
        """Whether printed text without a newline waits to be shown."""
        return self._rest_due_s is not None

    def skip(self) -> None:
        """Go to the end of the file."""
        self._offset = os.fstat(self._handle).st_size

    def read(self, *, is_last: bool) -> list[Event]:
        """Return the events for the terminal that were written since the last call."""
        status = os.fstat(self._handle)
        self.is_removed = not status.st_nlink
        self.left_out = 0
        if status.st_size < self._offset:  # another program has emptied the file
            self._offset = 0
            self._rest = b""
            self._shown_length = 0
        self._output.refill()
        self._failures.refill()
        events: list[Event] = []
        while self._offset < status.st_size and (part := os.pread(self._handle, PART_BYTES, self._offset)):
            self._offset += len(part)
            lines, newline, self._rest = (self._rest + part).rpartition(b"\n")
            if newline and self._shown_length:
                first, _, lines = lines.partition(b"\n")
                events += self._further_text(first)
                self._shown_length = 0
            events += self._chosen(lines)
            self._rest_due_s = time.monotonic() + UNFINISHED_S if self._is_print(self._rest) else None
        if self._rest_due_s is not None and (is_last or time.monotonic() >= self._rest_due_s):
            self._rest_due_s = None
            events += self._further_text(self._rest)
        return events

    def _is_print(self, line: bytes) -> bool:
        return self._shows_prints and _PRINTED in line

    def _further_text(self, line: bytes) -> list[Event]:
        """Return the event of a printed line with the part of its text that was not shown yet, if there is any."""
        event = event_in(line) or {}
        text = str(event.get("text", ""))[self._shown_length :]
        self._shown_length += len(text)
        return [event | {"text": text}] if text else []

    def _chosen(self, lines: bytes) -> list[Event]:
        has_failures = any(part in lines for part in _FAILURES)
        if not has_failures:
            count = (b"\n" + lines).count(b"\n" + USER_MARK) + (lines.count(_PRINTED) if self._shows_prints else 0)
            if not count or self._output.lines < 1:
                self.left_out += count
                return []
        events = []
        for line in lines.split(b"\n"):
            is_logged = line.startswith(USER_MARK)
            # An event of a library without the mark is on the console already, by the program's own handler.
            is_failure = has_failures and not is_logged and b'"logger":' not in line and _is_failure(line)
            if not (is_logged or is_failure or self._is_print(line)):
                continue
            if not (self._failures if is_failure else self._output).take(line):
                self.left_out += 1
            elif event := event_in(line):
                events.append(event)
        return events

    def close(self) -> None:
        os.close(self._handle)


def _is_failure(line: bytes) -> bool:
    return any(part in line for part in _FAILURES)
