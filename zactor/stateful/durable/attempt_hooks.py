"""The hooks `before_attempt` and `after_attempt` of a class, which run around the function of each step.

Libraries such as Django keep a connection for each thread, so the hooks have to run in the thread of the function.
They are static: in that thread, `self` would race with the actor's handlers. A program may have ordinary methods with
these names for purposes of its own, and zactor does not call those.

Django makes the queries of a coroutine in a thread of asgiref. A hook on the loop would not see that connection.
"""

from __future__ import annotations

import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple

from zactor.kernel.runtime import HOOK_NAMES
from zactor.values.types.hints import signature_of


class AttemptHooks(NamedTuple):
    """The hooks of one class."""

    before: Callable[[], object]
    after: Callable[[], object]


def hook_objection(kind: type, name: str) -> str:
    """Return why a method with the name of a hook is not called, or ""."""
    if not isinstance(inspect.getattr_static(kind, name), staticmethod | classmethod):
        return "write @staticmethod above it"
    hook = getattr(kind, name)
    if inspect.iscoroutinefunction(hook):
        return "write it without `async`"
    inner = inspect.unwrap(hook)
    if inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner):
        return "write it without `yield`, as the two hooks before_attempt and after_attempt"
    try:
        signature_of(hook).bind()
    except TypeError:
        return "remove its parameters"
    except ValueError:  # some built-in functions have no signature
        pass
    return ""


def hooks_of(kind: type) -> AttemptHooks | None:
    """Return the hooks of a class, or None if the class has neither."""
    own = {name: getattr(kind, name) for name in HOOK_NAMES if hasattr(kind, name) and not hook_objection(kind, name)}
    return AttemptHooks(*(own.get(name, _nothing) for name in HOOK_NAMES)) if own else None


def _nothing() -> None:
    """Stand for the hook that a class does not have."""


async def _call_hook(hook: Callable[[], object], *, in_orm_thread: bool) -> None:
    """Call a hook of an `async def`: on the loop, or in the thread of Django's queries."""
    if in_orm_thread and hook is not _nothing:
        await sys.modules["asgiref.sync"].sync_to_async(hook)()
    else:
        hook()


class HookedFunction:
    """A function between its hooks. It equals the function, so that a test's stand-in for the function is found."""

    def __init__(self, hooks: AttemptHooks, function: Callable[..., Any], *, is_async: bool, has_threads: bool) -> None:
        functools.update_wrapper(self, function, updated=())
        self._hooks = hooks
        self._function = function
        self._is_async = is_async
        self._has_threads = has_threads

    def __call__(self, /, *values: Any, **named: Any) -> Any:
        """Call the function. `after` also follows on an exception of the function, but not on one of `before`."""
        if self._is_async:
            return self._awaited(functools.partial(self._function, *values, **named))
        self._hooks.before()
        try:
            return self._function(*values, **named)
        finally:
            self._hooks.after()

    async def _awaited(self, call: Callable[[], Coroutine[object, None, object]]) -> object:
        # The attribute shows that no other thread is still importing Django and asgiref.
        in_orm_thread = self._has_threads and hasattr(sys.modules.get("django.db"), "close_old_connections")
        await _call_hook(self._hooks.before, in_orm_thread=in_orm_thread)
        try:
            result = call()
            return await result if inspect.isawaitable(result) else result
        except GeneratorExit:  # a coroutine that is being closed cannot wait for a thread
            in_orm_thread = False
            raise
        finally:
            await _call_hook(self._hooks.after, in_orm_thread=in_orm_thread)

    def __eq__(self, other: object) -> bool:
        return self._function == other

    def __hash__(self) -> int:
        return hash(self._function)
