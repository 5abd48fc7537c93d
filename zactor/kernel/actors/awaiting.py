"""Advice for a handler that awaits an asyncio library directly: the error names the line, and the fix.

A handler is no task of asyncio (`tasks.py`), and the library's own error would not tell the user to write `self.call`.
The library fails in one of two ways: by yielding a future that the kernel does not know (`wrong_await`), or by raising
at once, for lack of a task or a loop (`advice_for`).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from types import FrameType
from typing import Any

from zactor.actor import Actor
from zactor.kernel.cell import Cell, Wait

_LIBRARIES = frozenset({"asyncio", "anyio", "sniffio", "trio"})
_NO_TASK = re.compile(r"inside (of )?a task|(running|current) event loop|async library|bad yield", re.IGNORECASE)

Place = tuple[FrameType, int]
"""A frame, and the line at which the frame stands."""


class DirectAwait(TypeError):
    """A handler has awaited something of asyncio without `self.call`."""


def wrong_await(cell: Cell, wait: Any, coroutine: Any) -> TypeError:
    """Return the error for a handler that awaits an object that the kernel does not know."""
    if wait.__class__ is Wait:
        return TypeError(f"{cell.name} awaited what {wait.cell.name} waits for")
    places: list[Place] = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        places.append((frame, frame.f_lineno))
        coroutine = coroutine.cr_await
    return DirectAwait(_advice(places))


def advice_for(error: BaseException) -> str:
    """Return the advice to append to an error that a direct await has caused, or ""."""
    if isinstance(error, DirectAwait):
        return ""
    for each in _causes(error):
        if isinstance(each, DirectAwait):  # the library has raised an error of its own for it
            return str(each)
    places = []
    trace = error.__traceback__
    while trace is not None:
        if trace.tb_frame.f_code is Wait.__await__.__code__:
            return ""  # it is the result of a call, of a thread or of an ask
        places.append((trace.tb_frame, trace.tb_lineno))
        trace = trace.tb_next
    modules = {frame.f_globals.get("__name__", "").partition(".")[0] for frame, _ in places}
    finds_no_task = isinstance(error, RuntimeError) and _NO_TASK.search(str(error))
    fails_in_asyncio = isinstance(error, RuntimeError | TypeError | AssertionError | AttributeError)
    return _advice(places) if finds_no_task or (fails_in_asyncio and modules & _LIBRARIES) else ""


def _causes(error: BaseException) -> Iterator[BaseException]:
    waiting = [error]
    seen = set()
    while waiting:
        each = waiting.pop()
        if id(each) not in seen:
            seen.add(id(each))
            yield each
            waiting += [one for one in (each.__cause__, each.__context__) if one is not None]
            waiting += each.exceptions if isinstance(each, BaseExceptionGroup) else ()


def _advice(places: list[Place]) -> str:
    """Return the rule, and the line of the innermost frame that is a method of a user's actor.

    A module that runs users' code where `self.call` cannot help has its own text, as `__await_advice__`.
    """
    for frame, _ in places:
        if advice := frame.f_globals.get("__await_advice__"):
            return str(advice)
    rule = "a handler cannot await asyncio directly; it goes through self.call"
    fix = "await self.call(function(...))"
    for frame, line in reversed(places):
        if _is_of_an_actor(frame):
            _, _, file = frame.f_code.co_filename.rpartition("/")
            return f"{rule}. In {file}:{line} write: {fix}"
    return f"{rule}: {fix}"


def _is_of_an_actor(frame: FrameType) -> bool:
    code = frame.f_code
    is_foreign = not frame.f_globals.get("__name__", "").startswith("zactor.")
    return is_foreign and code.co_argcount > 0 and isinstance(frame.f_locals.get(code.co_varnames[0]), Actor)
