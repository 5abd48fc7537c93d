"""Writes log events to standard output, as lines or as JSON."""

from __future__ import annotations

import sys

from zactor.cli.common import print_json
from zactor.cli.terminal import has_colours
from zactor.debug.event_text import text_of
from zactor.debug.runlog import Event, time_ns


def show_event(event: Event, as_json: bool) -> None:
    """Write one event of a log, as a line for people or as JSON."""
    if as_json:
        print_json({"at_ns": time_ns(event)} | event)
    else:
        sys.stdout.write(text_of(event, has_colours()))
