"""Prints the text of `zactor why`, and counts its rows, so that the later parts can take the rest of one screen."""

from __future__ import annotations

import sys
from collections.abc import Iterable

from zactor.cli.commands.logs import show_event
from zactor.debug.diagnosis.screen import WIDTH, wrapped
from zactor.logs.reading.event_text import text_of
from zactor.logs.reading.runlog import Event

ROWS = 40

TRACEBACK_LINES = 12

DOING_LINES = 10
"""The lines on what a node has been doing. It gets more if they do not shorten the profile."""


class WhyScreen:
    """Writes lines to standard output. `free` is the number of rows that are left, and may be negative."""

    def __init__(self) -> None:
        self.free = ROWS
        self.denies_failures = False
        """Whether a line has said that nothing has failed. Refusals and timeouts are not in the log."""

    def write(self, lines: Iterable[str]) -> None:
        """Print lines as they are."""
        for line in lines:
            sys.stdout.write(f"{line}\n")
            self.count([line])

    def paragraph(self, text: str, head: str) -> None:
        """Print a text after its head, wrapped."""
        self.write(wrapped(text, head))

    def event(self, event: Event) -> None:
        """Print a log event, with the end of its traceback."""
        lines = str(event.get("traceback") or "").splitlines()
        if lines[TRACEBACK_LINES:]:
            note = f"({len(lines) - TRACEBACK_LINES + 1} earlier lines, which --json has)"
            event = event | {"traceback": "\n".join([note, *lines[1 - TRACEBACK_LINES :]])}
        show_event(event, as_json=False)
        self.count(text_of(event).splitlines())

    def count(self, lines: Iterable[str]) -> None:
        """Count lines that were printed. A terminal wraps a long line into several rows."""
        self.free -= sum(1 + max(0, len(line) - 1) // WIDTH for line in lines)
