"""Finds the apps of FastAPI and Starlette within an ASGI app, however it is put together.

Middleware, routers and dispatchers all hold what they call: as an attribute, in a closure, in a table, or by a global
name. So the search follows callables and the containers that hold them. It runs no code of the app.
"""

from __future__ import annotations

import gc
from collections import deque
from collections.abc import Iterable, Iterator
from types import FunctionType, MethodType, ModuleType
from typing import Any

CONTAINER_SIZE_MAX = 10_000
"""A larger list or dict is data of the app, and no table of routes."""

VISITED_MAX = 200_000
"""Objects that one search looks at. An app with a thousand routes has a tenth of that."""

_CONTAINERS = (dict, list, tuple)


def apps_in(application: Any) -> Iterator[Any]:
    """Yield the FastAPI or Starlette apps within an ASGI application and its middleware, the outer ones first."""
    visited = {id(application): application}  # it keeps them alive, so that no other object gets their id
    waiting = deque([application])
    while waiting and len(visited) < VISITED_MAX:
        part = waiting.popleft()
        if hasattr(type(part), "add_exception_handler") and hasattr(part, "exception_handlers"):
            yield part
        for inner in _held_by(part):
            if id(inner) not in visited and _may_hold_app(inner):
                visited[id(inner)] = inner
                waiting.append(inner)


def _may_hold_app(value: object) -> bool:
    kind = type(value)  # `isinstance` would wake a lazy object
    if kind in _CONTAINERS:
        return len(value) <= CONTAINER_SIZE_MAX  # type: ignore[arg-type]
    return (callable(value) and not issubclass(kind, type)) or issubclass(kind, dict)


def _held_by(part: object) -> Iterable[object]:
    if type(part) is FunctionType:
        return _used_by(part)
    if type(part) is MethodType:  # its object need not be callable
        return [part.__func__, *gc.get_referents(part.__self__)]
    return [*gc.get_referents(part), *(vars(each).get("__call__") for each in type(part).__mro__)]


def _used_by(function: FunctionType) -> Iterator[object]:
    """Yield the values of a function's closure and defaults, and the globals that it names, also in other modules."""
    yield from gc.get_referents(*function.__closure__ or ())
    yield function.__defaults__
    yield function.__kwdefaults__
    names = function.__code__.co_names
    for value in map(function.__globals__.get, names):
        if type(value) is ModuleType:
            yield from map(vars(value).get, names)
        else:
            yield value
