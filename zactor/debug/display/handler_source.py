"""Reads the source text of a recorded handler, without importing its file."""

from __future__ import annotations

import linecache
from pathlib import Path
from typing import Any

from zactor.debug.runs.run import RunFolder
from zactor.recording.handlers import Handling

SOURCE_LINES_MAX = 60


def source_of(handler: Handling, run: RunFolder) -> dict[str, Any]:
    """Return a handler's place, and its source text if the file still has the handler at that line."""
    path = Path(handler.file)
    lines = []
    is_newer = False
    try:
        if path.suffix == ".py" and path.is_file():
            lines = linecache.getlines(handler.file)[handler.line - 1 :][:SOURCE_LINES_MAX]
            began_ns = run.first_ns if run.note.seed is None else run.folder.stat().st_mtime_ns
            is_newer = path.stat().st_mtime_ns > began_ns
    except OSError:
        pass  # the run is from another computer or user: the page says that there is no text
    text = _function(lines, handler.name.rpartition(".")[2])
    return {"file": handler.file, "line": handler.line, "name": handler.name, "isNewer": is_newer, "text": text}


def _function(lines: list[str], name: str) -> list[str]:
    """Return the dedented lines of the function `name` at the start of `lines`, or no lines if it is not there."""
    start = next((index for index, line in enumerate(lines[:5]) if f"def {name}(" in line), None)
    if start is None:
        return []
    depth = len(lines[start]) - len(lines[start].lstrip())
    ends = (index for index, line in enumerate(lines) if index > start and line[: depth + 1].strip() not in ("", ")"))
    return "\n".join(line.rstrip()[depth:] for line in lines[: next(ends, None)]).rstrip().split("\n")
