"""The futures of a program whose errors are unread. asyncio reports such an error when the program drops the future.

It leaves that to a finalizer, which comes at no certain moment. So a loop holds these futures, and counts references.
"""

from __future__ import annotations

import sys
import traceback
from contextlib import suppress
from types import FrameType
from typing import Any

from zactor.errors import is_own_file

_STEPS = ("advance", "_go_on_after", "result", "_work", "submit")
"""The functions of a loop that have a future in a variable while an error passes them."""


class FailedFuture:
    """Holds a future until its error is reported. The error of a plain future never `counts` as a trouble."""

    def __init__(self, future: Any, *, counts: bool) -> None:
        self.future = future
        self.error: BaseException = future.unread_error
        self.counts = counts

    def is_settled(self) -> bool:
        """Return whether the error was read, or reported."""
        return self.future is None or bool(self.future.is_error_read)

    def is_held(self) -> bool:
        """Return whether anything else refers to the future, which may be garbage that is not yet collected."""
        _clear_own_frames(self.error)
        return sys.getrefcount(self.future) > 2  # the attribute and the argument

    def take_context(self) -> dict[str, Any]:
        """Give the future up, and return what asyncio tells a handler of exceptions."""
        future = self.future
        self.future = None
        message = f"{'Task' if hasattr(future, 'get_coro') else 'Future'} exception was never retrieved"
        return {"message": message, "exception": self.error, "future": future}


def _clear_own_frames(error: BaseException) -> None:
    """Drop the variables of the loop's ended frames in a traceback, by which an error would hold its own future."""
    for first, _ in traceback.walk_tb(error.__traceback__):
        frame: FrameType | None = first
        with suppress(RuntimeError):  # the frame still runs
            while frame is not None and frame.f_code.co_name in _STEPS and is_own_file(frame.f_code.co_filename):
                frame.clear()
                frame = frame.f_back
