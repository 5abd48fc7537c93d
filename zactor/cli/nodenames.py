"""The meaning of `-n` in the commands that read a run or a running topology."""

from __future__ import annotations

import fnmatch
import functools


@functools.lru_cache(4096)
def is_like(name: str, pattern: str | None) -> bool:
    """Return whether `-n PATTERN` selects an actor. The name of a node also means its replicas and its children."""
    return pattern is None or fnmatch.fnmatch(name, pattern) or name.startswith(f"{pattern}/")
