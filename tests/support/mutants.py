"""Mistakes made on purpose: a function runs with a part of its text changed, for those who must notice."""

from __future__ import annotations

import inspect
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any


@contextmanager
def mistaken(owner: type | ModuleType, function: str, before: str, after: str) -> Iterator[None]:
    """The method of that name, or the function of a module, has `after` where `before` stands once."""
    right: Callable[..., Any] = getattr(owner, function)
    setattr(owner, function, _changed(owner, right, before, after))
    try:
        yield
    finally:
        setattr(owner, function, right)


def _changed(owner: type | ModuleType, right: Callable[..., Any], before: str, after: str) -> Callable[..., Any]:
    source = inspect.getsource(right)
    assert source.count(before) == 1, f"{before!r} stands {source.count(before)} times in {right.__qualname__}"
    made: dict[str, Any] = {}
    source = textwrap.dedent(source.replace(before, after))
    code = compile(source, f"<{right.__qualname__} with a mistake>", "exec", dont_inherit=True)
    exec(code, vars(sys.modules[right.__module__]), made)
    wrong: Callable[..., Any] = made[right.__name__]
    return wrong
