"""Functions and constants that only programs written against 0.1.0 use. `zactor.moved` maps their old names here."""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from pathlib import Path

from zactor.cli.common import say
from zactor.cli.markdown import unlinked
from zactor.cli.selection import RunTimes
from zactor.errors import Failure, UserError
from zactor.home.folders import Home
from zactor.topology.model import Topology
from zactor.upgrades.code_check import compare_layouts, new_code_of
from zactor.upgrades.new_code import survey_code

FIRST = ("actors", "topologies", "commands", "clients")
SURE = 0.85
LIKELY = 0.6


def about(text: str) -> str:
    """Return the first sentence of a page."""
    return unlinked(text.split("\n\n")[1].replace("\n", " ").partition(". ")[0].rstrip("."))


def span_of(since: str | None, until: str | None) -> tuple[int, int]:
    """Return the first and the last moment that `--since` and `--until` select, in nanoseconds since 1970."""
    return _times_of_no_run().span(since, until)


def moment_ns(written: str) -> int:
    """Return the nanoseconds since 1970 of a time as `--since` takes it."""
    return _times_of_no_run().span(written, None).first_ns


def warn(home: Home, topology: Topology, nodes: Collection[str]) -> None:
    """Name the messages whose fields differ between the present code of these nodes and the processes that go on."""
    with contextlib.suppress(Failure, UserError, OSError):
        for line in compare_layouts(home, topology, nodes, survey_code(home), new_code_of(topology, nodes)).misfits:
            say(line)


def _times_of_no_run() -> RunTimes:
    return RunTimes(Path("/dev/null/no run"))  # no folder can have this path, so times count from now
