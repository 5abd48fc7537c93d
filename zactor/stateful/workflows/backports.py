"""Lets `TaskGroup` and `timeout` of Python 3.11 and 3.12 treat the tasks of a run as Python 3.13 does.

Both test `is CancelledError`. So a group would wrap a `TaskCancelled`, and a timeout would not raise `TimeoutError`.
Throwing the exact class instead would skip each `except Cancelled` within the block. `async with` takes
the methods from the class before any hook of the loop is called. So the methods are wrapped in the classes.

For any other task than a `LoopTask` the wrappers only call the original.
"""

from __future__ import annotations

import asyncio
import functools
import sys
from asyncio import _get_running_loop
from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from zactor.sansio.loop.tasks import LoopTask, TaskCancelled

_Exit: TypeAlias = Callable[..., Awaitable[Any]]


@functools.cache
def install_backports() -> None:
    """Wrap the methods that this Python needs wrapped, once."""
    group: Any = asyncio.TaskGroup
    timeout: Any = asyncio.Timeout
    if sys.version_info < (3, 13):
        group.__aexit__ = _exit_of_group(group.__aexit__)
        timeout.__aexit__ = _exit_of_timeout(timeout.__aexit__)
    if sys.hexversion < 0x030B03F0:  # before 3.11.3
        timeout.__aenter__ = _entry_of_timeout(timeout.__aenter__)


def _exit_of_group(original: _Exit) -> _Exit:
    @functools.wraps(original)
    def leave(group: Any, kind: type | None, *rest: object) -> Awaitable[Any]:
        task = group._parent_task
        if not isinstance(task, LoopTask):
            return original(group, kind, *rest)
        leaving = original(group, asyncio.CancelledError if kind is TaskCancelled else kind, *rest)
        return _keep_cancellation(task, leaving)

    return leave


async def _keep_cancellation(task: Any, leaving: Awaitable[object]) -> object:
    """Raise a `CancelRun` again at the next await, if the errors of a group have replaced the cancellation."""
    was_cancelled = task.get_loop().is_cancelled
    try:
        return await leaving
    except ExceptionGroup:
        if task.get_loop().is_cancelled and not was_cancelled and task.cancelling():
            task.uncancel()
            task.cancel()
        raise


def _exit_of_timeout(original: _Exit) -> _Exit:
    @functools.wraps(original)
    def leave(timeout: Any, kind: type | None, *rest: object) -> Awaitable[Any]:
        if kind is not TaskCancelled:
            return original(timeout, kind, *rest)
        if earlier := getattr(timeout, "_earlier_cancellations", 0):
            timeout._task = _WithoutEarlier(timeout._task, earlier)
        return original(timeout, asyncio.CancelledError, *rest)

    return leave


def _entry_of_timeout(original: _Exit) -> _Exit:
    """Let a timeout work within a compensation. The earlier cancellation would else hide the `TimeoutError`."""

    @functools.wraps(original)
    def enter(timeout: Any) -> Awaitable[Any]:
        task = getattr(_get_running_loop(), "task", None)
        if isinstance(task, LoopTask):
            timeout._earlier_cancellations = task.cancelling()
        return original(timeout)

    return enter


class _WithoutEarlier:
    """Stands for a task whose cancellations from before a timeout do not count."""

    def __init__(self, task: LoopTask, earlier: int) -> None:
        self._task = task
        self._earlier = earlier

    def uncancel(self) -> int:
        return max(0, self._task.uncancel() - self._earlier)
