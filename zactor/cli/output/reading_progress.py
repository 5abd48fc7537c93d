"""Shows on a terminal that a command still reads recordings, if that takes long."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Iterator

from zactor.debug.runs.run_search import RunRecordings
from zactor.system.terminal import is_dumb
from zactor.topology.plugins.progress import TERMINAL_S, ProgressLine

SILENT_S = 1.0
"""Work that ends within so many seconds shows no progress."""


@contextlib.contextmanager
def reading_progress(recordings: RunRecordings) -> Iterator[None]:
    """Show how much was read since the recordings were opened. The body must print nothing."""
    if is_dumb() or not sys.stderr.isatty():
        yield
        return
    began_s = recordings.opened_ns / 1e9
    line = ProgressLine(began_s + SILENT_S - time.monotonic())
    has_ended = threading.Event()

    def show() -> None:
        while not has_ended.wait(TERMINAL_S):
            megabytes = recordings.cache.read_bytes // 10**6
            line.show(f"reading the recordings: {megabytes:,} MB in {time.monotonic() - began_s:.0f} s")

    thread = threading.Thread(target=show, name="progress", daemon=True)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
        line.clear()
