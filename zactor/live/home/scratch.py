"""Temporary folders for copies of a state, such as an unpacked save.

A command that is killed leaves its folder, and no purge would reach the data there. So a command locks its folder, and
the next command or launcher removes the folders without a lock.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

SCRATCH = "zactor-scratch."
"""The beginning of the name of such a folder."""


@contextmanager
def scratch_folder(parent: Path | None) -> Iterator[Path]:
    """Yield a new, private folder in `parent`, or in `TMPDIR`. The folder goes at the end. Raises OSError."""
    parent = parent or Path(tempfile.gettempdir())
    remove_abandoned(parent)
    with tempfile.TemporaryDirectory(prefix=SCRATCH, dir=parent) as name, _locked(Path(name)):
        yield Path(name)


def remove_abandoned(parent: Path) -> None:
    """Remove the folders that killed commands have left in `parent`."""
    for left in parent.glob(f"{SCRATCH}*"):
        with suppress(OSError):  # the folder is in use, or belongs to another user
            if os.listdir(left):  # an empty folder may be about to be locked
                with _locked(left):
                    shutil.rmtree(left)


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    handle = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(handle)
