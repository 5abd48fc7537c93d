"""Lets the lines of `up` and the output of its nodes share a terminal, through one queue.

Else the launcher would wait for a terminal that the nodes have filled, and restart nothing meanwhile.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator

from zactor.home.folders import Home
from zactor.launchers.terminal.node_output import showing_output
from zactor.launchers.terminal.writer import TerminalWriter
from zactor.system.terminal import is_terminal
from zactor.topology.model import Topology
from zactor.values.text import harmless

_writer: TerminalWriter | None = None


@contextlib.contextmanager
def terminal_of(topology: Topology, home: Home, run: str, *, is_quiet: bool) -> Iterator[None]:
    """Show the output of a run's nodes during the block."""
    global _writer
    with showing_output(topology, home, run, is_quiet=is_quiet) as writer:
        _writer = writer if is_terminal(sys.stdout) and is_terminal(sys.stderr) else None
        try:
            yield
        finally:
            _writer = None


def announce(line: str) -> None:
    """Print a line of the launcher on standard output. A failed write is ignored, because the topology must go on."""
    text = harmless(line) + "\n"
    if (writer := _writer) is not None:  # the nodes write to the same terminal
        writer.put(text, is_urgent=True, stream="stdout")
        return
    try:
        sys.stdout.write(text)
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader is gone, as with `up | head`. The launcher's log has the rest.
        with open(os.devnull, "w") as nothing:
            os.dup2(nothing.fileno(), sys.stdout.fileno())
    except OSError:
        pass  # the disk is full; the launcher's log has the important lines, too
