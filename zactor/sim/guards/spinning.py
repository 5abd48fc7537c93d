"""Warns of handlers that spin on the clock: at once, since their seed may take minutes, and once for each line.

The warning is no log event and no `UserWarning`. The first would change the trace, and the second could be raised.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress


class SpinWarnings:
    """The warnings of this process. A worker of `-j` sets `forward`, so that its parent prints them."""

    def __init__(self) -> None:
        self.forward: Callable[[tuple[str, str]], None] | None = None
        self._places: set[str] = set()

    def warn(self, place: str, text: str) -> None:
        """Print a warning about a line, unless that line has had one."""
        if place in self._places:
            return
        self._places.add(place)
        with suppress(OSError):  # a closed pipe must not fail the handler
            if self.forward is None:
                sys.stderr.write(f"warning: {place}: {text}\n")
            else:
                self.forward((place, text))


SPIN_WARNINGS = SpinWarnings()
