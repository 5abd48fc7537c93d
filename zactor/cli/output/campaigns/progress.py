"""The line on standard error that says how far a campaign is. Only a terminal gets it."""

from __future__ import annotations

import shutil
import sys

from zactor.values.texts.terminal_guard import redraw_line


def show_progress(text: str) -> None:
    """Replace the line of progress. Call `clear_progress` before any other output."""
    if sys.stderr.isatty():
        width = shutil.get_terminal_size().columns - 1  # a line that wraps could not be replaced
        redraw_line(text[:width])


def clear_progress() -> None:
    """Remove the line of progress, and a `^C` behind it."""
    show_progress("")
