"""The time of a topology's last whole save, from which `up --metrics` computes that save's age."""

from __future__ import annotations

import math
import time

from zactor.home.folders import Home
from zactor.storage.atomic import write_whole

LAST_SAVE = "last-save"
"""The file in a topology's folder with the moment of the last whole save, in seconds since 1970."""


def note_save(home: Home, moment_s: float) -> None:
    """Note that a save with the state of this moment is complete. Raises OSError."""
    write_whole(home.folder / LAST_SAVE, f"{moment_s:.3f}\n".encode())


def save_age_s(home: Home) -> float:
    """Return the age of the last whole save; infinity if none is known, so that an alert fires."""
    try:
        return max(0.0, round(time.time() - float((home.folder / LAST_SAVE).read_text()), 3))
    except (OSError, ValueError):
        return math.inf
