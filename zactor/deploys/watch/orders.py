"""The JSON messages between the watcher and the process of a reload."""

from __future__ import annotations

import msgspec

REPORT_MARK = b"\0"
"""Begins the line with the `ReloadReport`. All other lines of a reload are for the user."""


class ReloadOrder(msgspec.Struct, frozen=True):
    """The arguments of `up --watch`, and the files just saved. It goes through a pipe, as `--set` may hold secrets."""

    file: str
    name: str
    home: str
    overrides: tuple[str, ...]
    record: str | None
    timeout: str | None
    saved: tuple[str, ...] = ()
    """The saved files. If there are none, the process loads nothing, and only reports the files to watch."""
    http_port: int | None = None


class ReloadReport(msgspec.Struct, frozen=True):
    """The result of a reload: whether all saved files now run, and the files that the topology and its nodes read."""

    is_loaded: bool
    files: tuple[str, ...] = ()
