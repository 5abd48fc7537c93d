"""Tells the events of `self.log` that a user's code writes from those of the shipped systems."""

from __future__ import annotations

import functools
import os
import sys
from types import FrameType

from zactor.plugins import shipped

USER = "user"
SHIPPED = "shipped"
BOTH = "both"

_ZACTOR = os.path.dirname(os.path.dirname(__file__)) + os.sep
_SYSTEMS = (shipped.FOLDER + os.sep, os.path.join(_ZACTOR, "replication", ""))


@functools.lru_cache(4096)
def author_of(kind: type) -> str:
    """Return who has written the class of an actor. `BOTH` means a user's subclass of a shipped system."""
    files = [getattr(sys.modules.get(each.__module__), "__file__", None) or "" for each in kind.__mro__]
    if files[0].startswith((_ZACTOR, *_SYSTEMS)):
        return SHIPPED
    return BOTH if any(file.startswith(_SYSTEMS) for file in files) else USER


def is_called_by_user() -> bool:
    """Return whether the nearest caller outside of zactor's own machinery is a user's code, and no shipped system."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and not frame.f_code.co_filename.startswith(_SYSTEMS):
        if not frame.f_code.co_filename.startswith(_ZACTOR):
            return True
        frame = frame.f_back
    return False
