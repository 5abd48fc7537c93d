"""The recording of a process's first failure is put aside as `PROCESS.first.rec` before it would be lost.

Later failures often follow from the first one. So that file is replaced only after somebody has replayed it.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

FIRST, SEEN = "first", ".seen"


def sibling(recording: Path, incarnation: int | str) -> Path:
    """Return the recording of another incarnation of the same process."""
    return recording.with_name(f"{recording.stem.rpartition('.')[0]}.{incarnation}{recording.suffix}")


def is_first(recording: Path) -> bool:
    """Return whether a recording was put aside."""
    return recording == sibling(recording, FIRST)


def put_aside(recording: Path) -> bool:
    """Keep the recording of a failure, unless an earlier one still waits. Return whether it was renamed."""
    first = sibling(recording, FIRST)
    try:
        if first.exists() and not first.with_suffix(SEEN).exists():
            return False
        recording.rename(first)
    except OSError:  # it was not recorded
        return False
    first.with_suffix(SEEN).unlink(missing_ok=True)
    return True


def mark_seen(recording: Path) -> None:
    """Note that somebody has looked at a recording."""
    if is_first(recording):
        with contextlib.suppress(OSError):  # a folder that is read-only
            recording.with_suffix(SEEN).touch(0o600)
