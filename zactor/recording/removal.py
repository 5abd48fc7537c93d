"""Removes the recordings of a topology, for a purge.

A single entity cannot be cut out of a recording: frames carry the entries of whole shards, and a replay needs each
input. And any process may have recorded the entity's values, as a caller or a receiver. So all files are removed.
"""

from __future__ import annotations

from pathlib import Path

from zactor.recording.file import is_being_written


def remove_recordings(runs: Path) -> list[str]:
    """Remove the recordings from all folders in `runs`. Return a sentence for each file that cannot be removed.

    A running process begins a new recording by itself, so its open file stays.
    """
    failures = []
    for path in sorted(runs.glob("*/*.rec")):
        try:
            if not is_being_written(path):
                path.unlink()
        except FileNotFoundError:
            continue  # another process was faster
        except OSError as error:
            failures.append(f"{path} cannot be removed: {error.strerror}")
    return failures
