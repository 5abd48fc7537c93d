"""Lets a handler await the async methods of structlog's loggers, such as `ainfo`.

These methods run the processors in an executor of asyncio, for which a handler cannot wait. They are closures that
structlog makes anew for each level, so they cannot be patched one by one. Instead, the two modules that define them
get another `asyncio`, whose executor logs at once if the caller is a handler. A task of asyncio gets the real loop.
"""

from __future__ import annotations

import asyncio
import sys
import traceback
from collections.abc import Callable
from typing import Any

_MODULES = ("structlog._native", "structlog.stdlib")


def hook() -> None:
    """Replace `asyncio` in those modules of structlog that use it. structlog must be imported already."""
    for name in _MODULES:
        names = getattr(sys.modules.get(name), "__dict__", {})
        if names.get("asyncio") is asyncio:
            names["asyncio"] = _AsyncioOfStructlog()


class _AsyncioOfStructlog:
    """The module `asyncio`, except that a handler gets a `_LoopOfHandler`."""

    def __getattr__(self, name: str) -> Any:
        return getattr(asyncio, name)

    def get_running_loop(self) -> Any:
        return _LoopOfHandler() if _is_in_handler() else asyncio.get_running_loop()


class _LoopOfHandler:
    """Runs the function for an executor in the calling thread, so the `await` does not suspend the handler."""

    async def run_in_executor(self, _executor: object, function: Callable[..., Any], *values: Any) -> Any:
        return function(*values)


def _is_in_handler() -> bool:
    """Return whether the kernel drives the calling coroutine, and not a loop of asyncio."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        module = frame.f_globals.get("__name__", "")
        if module.startswith("zactor.kernel."):
            return True
        if module.startswith("asyncio."):
            return False
    return False
