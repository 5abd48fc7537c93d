"""What the watcher and the process of a reload tell each other, as JSON."""

from __future__ import annotations

import msgspec

REPORT_MARK = b"\0"
"""Begins the line with the `ReloadReport`. All other lines of a reload are for the user."""


class ReloadOrder(msgspec.Struct, frozen=True):
    """The arguments of `up --watch`, and the files of one save. They go by a pipe, since `--set` may have secrets."""

    file: str
    name: str
    home: str
    overrides: tuple[str, ...]
    record: str | None
    timeout: str | None
    saved: tuple[str, ...] = ()
    """With none, nothing is loaded, and only the files are reported."""


class ReloadReport(msgspec.Struct, frozen=True):
    """Whether all that was saved runs now, and the files that the topology and its processes have read."""

    is_loaded: bool
    files: tuple[str, ...] = ()
