"""The handles of a `ProgramLoop` are asyncio's own, with what the queue of a `DrivenLoop` asks of an entry."""

from __future__ import annotations

import asyncio
from contextvars import Context
from typing import Any


class ProgramHandle(asyncio.Handle):
    """The result of `call_soon`."""

    __slots__ = ()

    _callback: Any
    _context: Context
    _loop: Any

    @property
    def context(self) -> Context:
        """The context in which the loop calls `advance`."""
        return self._context

    def advance(self) -> None:
        """Make the call, unless `cancel` came first. Its error goes to the loop's handler of exceptions."""
        if self._cancelled:
            return
        callback = self._callback
        try:
            callback(*self._args)
        except Exception as error:
            name = getattr(callback, "__qualname__", type(callback).__name__)
            facts = {"message": f"Exception in callback {name}()", "exception": error, "handle": self}
            self._loop.call_exception_handler(facts)


class ProgramTimer(asyncio.TimerHandle, ProgramHandle):
    """The result of `call_later` and `call_at`."""

    __slots__ = ()
