"""Removes recordings: the old ones of a process that starts again, and all of a topology for a purge."""

from __future__ import annotations

import contextlib
import glob
from pathlib import Path

from zactor.recording.file import RING_BYTES, RING_SEGMENT_BYTES, is_being_written

EARLIER_BYTES = RING_BYTES + 8 * RING_SEGMENT_BYTES
"""The budget for the recordings of a process's earlier incarnations: a whole ring, and eight short lives after it."""


def remove_oldest(recording: Path) -> None:
    """Remove the oldest recordings of the process that now begins `recording`, so that the others fit their budget.

    The newest of them always stays. A file counts as at least one segment, which bounds the number of files.
    """
    process, _, incarnation = recording.stem.rpartition(".")
    paths = recording.parent.glob(f"{glob.escape(process)}.*{recording.suffix}")
    numbers = {path: path.stem.removeprefix(f"{process}.") for path in paths}
    earlier = [path for path, number in numbers.items() if number.isdecimal() and int(number) < int(incarnation)]
    size_bytes = 0
    for index, path in enumerate(sorted(earlier, key=lambda path: -int(numbers[path]))):
        with contextlib.suppress(OSError):  # a purge was faster
            size_bytes += max(path.stat().st_size, RING_SEGMENT_BYTES)
            if index and size_bytes > EARLIER_BYTES:
                path.unlink()


def remove_recordings(runs: Path) -> list[str]:
    """Remove the recordings from all folders in `runs`. Return a sentence for each file that cannot be removed.

    A single entity cannot be cut out of a recording: frames carry the entries of whole shards, and a replay needs each
    input. And any process may have recorded the entity's values, as a caller or a receiver. So all files are removed.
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
