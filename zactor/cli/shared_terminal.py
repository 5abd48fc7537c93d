"""Lets the lines of `up` and the output of its nodes share a terminal, through one queue.

Else the launcher would wait for a terminal that the nodes have filled, and restart nothing meanwhile.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator

from zactor.home.folders import Home
from zactor.launchers.terminal.node_output import showing_output
from zactor.launchers.terminal.writer import TerminalWriter
from zactor.system.terminal import is_terminal
from zactor.topology.model import Topology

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


def put_between_nodes(text: str) -> bool:
    """Queue a text for standard output, if the nodes write to the same terminal. Return whether it was queued."""
    writer = _writer
    if writer is not None:
        writer.put(text, is_urgent=True, stream="stdout")
    return writer is not None
