"""A line of progress on the command's standard error, also from a throwaway process, whose output is discarded."""

from __future__ import annotations

import contextlib
import os
import sys
import time

from zactor.system.terminal import is_dumb
from zactor.values.texts.terminal_guard import unguarded
from zactor.values.texts.text import one_line

TERMINAL_S = 0.1
LOG_S = 5.0
"""Seconds between two lines of progress: on a terminal, where each replaces the one before, and in a file."""

CHECK_S = 2.0
"""Seconds for which a check shows no progress, since most have ended by then."""

_handle: int | None = None


def keep_standard_error() -> None:
    """Remember the present standard error, before a throwaway process replaces it."""
    global _handle
    with contextlib.suppress(OSError):
        _handle = os.dup(2)


class ProgressLine:
    """Shows the progress of long work, but not within the first `silent_s`."""

    def __init__(self, silent_s: float = 0.0) -> None:
        self._is_terminal = not is_dumb() and (sys.stderr.isatty() if _handle is None else os.isatty(_handle))
        self._next_s = time.monotonic() + silent_s
        self._has_shown = False

    def show(self, text: str) -> None:
        """Show a text, unless the last one is too young."""
        if time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + (TERMINAL_S if self._is_terminal else LOG_S)
            self._has_shown = True
            _write(f"\r{one_line(text)}\x1b[K" if self._is_terminal else f"{text}\n")

    def clear(self) -> None:
        """Remove the line from a terminal."""
        if self._is_terminal and self._has_shown:
            _write("\r\x1b[K")


def _write(text: str) -> None:
    with contextlib.suppress(OSError):  # nobody reads it
        if _handle is None:
            unguarded(sys.stderr).write(text)
            sys.stderr.flush()
        else:
            os.write(_handle, text.encode())
