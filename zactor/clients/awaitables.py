"""The calls of `AsyncClient` are plain functions that return futures, and other libraries expect an `async def`.

The functions can pass for coroutine functions. Their futures cannot pass for coroutines: `asyncio.wait` would refuse
them then.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Callable
from typing import TypeVar

F = TypeVar("F", bound=Callable[..., object])


def marked_async(function: F) -> F:
    """Mark a function, so that frameworks call it in their loop and not in a thread. It gets no wrapper."""
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(function)
    else:
        vars(function)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return function


def with_task_hint(future_repr: str) -> str:
    """Add cause and fix to the `repr` of a future. That is the only part of `create_task`'s TypeError that we write."""
    return (
        f"{future_repr.removesuffix('>')}; the future of a call that has begun already: await it, "
        "or give create_task an `async def` of your own that makes the call>"
    )
