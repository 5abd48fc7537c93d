"""Looks into coroutines and call stacks, where asyncio has no hook that tells a loop enough. Pure."""

from __future__ import annotations

import asyncio
import gc
import inspect
from collections import deque
from collections.abc import Awaitable, Iterable, Iterator
from types import AsyncGeneratorType, CellType, CoroutineType, FrameType
from typing import Any

WRAPPER_NAME = "_wrap_awaitable"
"""The name of asyncio's coroutine around an awaitable that is neither a coroutine nor a future."""

PRIMITIVE_MODULES = ("asyncio.locks", "asyncio.queues")
"""The modules of asyncio's locks, semaphores, events, conditions and queues."""

_HOLDERS = frozenset((CoroutineType, AsyncGeneratorType, CellType, list, tuple, dict, set, deque, asyncio.Queue))
"""The classes in which a run usually keeps coroutines that have not begun."""

_MAKERS_OF_TASKS = frozenset(("ensure_future", "_ensure_future", "<setcomp>"))


async def _wrap_awaitable(awaitable: Awaitable[object]) -> object:
    return await awaitable


as_coroutine = _wrap_awaitable
"""Returns a coroutine that only awaits the argument, and has the name `WRAPPER_NAME`."""


def asyncio_function(frame: FrameType) -> str:
    """Return the qualified name of the function of a frame, if that belongs to asyncio. Else return ""."""
    is_of_asyncio = frame.f_globals.get("__package__") == "asyncio"
    return frame.f_code.co_qualname if is_of_asyncio else ""


def maker_of_task(caller: FrameType) -> FrameType:
    """Return the frame that wants a task, such as `shield`, above the direct `caller` of `create_task`."""
    while caller.f_code.co_name in _MAKERS_OF_TASKS and caller.f_back is not None:
        caller = caller.f_back
    return caller


def waiting_frames(coroutine: Any) -> Iterator[FrameType]:
    """Yield the frames of a suspended coroutine along the chain of awaits, the outermost first."""
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        yield frame
        coroutine = coroutine.cr_await


def unstarted_coroutines(holders: Iterable[object]) -> list[Any]:
    """Return the coroutines within `holders` that nobody has begun.

    `async with semaphore: await work` has such a `work`. Python would warn "never awaited" when the waiting run is
    unloaded.
    """
    seen: dict[int, object] = {}
    level = list(holders)
    while level:
        found = {id(each): each for each in gc.get_referents(*level) if type(each) in _HOLDERS}
        level = [each for identity, each in found.items() if identity not in seen]
        seen |= found
    coroutines = (each for each in seen.values() if isinstance(each, CoroutineType))
    return [each for each in coroutines if inspect.getcoroutinestate(each) == inspect.CORO_CREATED]
