"""Helps to give a query copies of its run's objects, in the two cases where a plain copy would be wrong.

- A *constant* is an object that users' modules and classes hold, such as `IDLE = State()`. A copy would make
  `self.state is IDLE` false.
- A *holder* only leads to other objects: a closure, a partial, a view of a dict, a weak reference. If a closure still
  led to the originals, `self.rank_of(self.current)` would look for a copy among originals, and not find it.
"""

from __future__ import annotations

import functools
import gc
import sys
import weakref
from collections import deque
from collections.abc import Callable
from types import BuiltinMethodType, CellType, FunctionType, MappingProxyType
from typing import Any

from zactor.stateful.introspection.user_code import is_of_user
from zactor.system.introspection.heap import mapping_behind

LEVELS_MAX = 6
"""References from a module to a constant, through containers, classes and other constants."""

_CONTAINERS = (dict, list, tuple, set, frozenset, MappingProxyType)

_DICT_VIEWS = {type(getattr({}, name)()): name for name in ("keys", "values", "items")}
_WEAK_DICTS = (weakref.WeakKeyDictionary, weakref.WeakValueDictionary)


@functools.lru_cache(maxsize=64)
def constants_of(workflow: type) -> dict[int, object]:
    """Return the constants that are functions or of users' classes, by their ids. Each class is searched once."""

    @functools.cache
    def is_own(module: str) -> bool:
        return is_of_user(module, workflow.__module__)

    def is_own_class(kind: type) -> bool:
        return is_own(str(getattr(kind, "__module__", "builtins")))

    constants: dict[int, object] = {}
    seen: dict[int, object] = {}  # keeps each object alive, so that no id is used again
    modules = [getattr(module, "__dict__", {}) for name, module in list(sys.modules.items()) if is_own(name)]
    level: list[object] = [workflow, *modules]
    for _ in range(LEVELS_MAX):
        found = {id(each): each for each in gc.get_referents(*level) if id(each) not in seen}
        seen |= found
        level = []
        for each in found.values():
            kind = type(each)
            if issubclass(kind, _CONTAINERS):
                level.append(each)
            elif kind in (FunctionType, functools.partial):
                constants[id(each)] = each
            elif issubclass(kind, type):
                if is_own_class(each):
                    level.append(each)
            elif is_own_class(kind) and not issubclass(kind, workflow):
                constants[id(each)] = each
                level.append(each)
    return constants


def copy_holder(value: Any, copy: Callable[[Any], Any]) -> object | None:
    """Return an object like `value` that leads to the copies of its parts; None if `value` is no such holder."""
    kind: Any = type(value)
    made: object = None
    if kind is functools.partial:
        made = functools.partial(copy(value.func), *copy(value.args), **copy(value.keywords))
    elif kind is BuiltinMethodType and isinstance(value.__self__, list | set | dict | tuple | frozenset | deque):
        made = getattr(copy(value.__self__), value.__name__)
    elif kind in _DICT_VIEWS:
        made = getattr(copy(dict(value.mapping)), _DICT_VIEWS[kind])()
    elif kind is MappingProxyType:
        made = kind(copy(mapping_behind(value)))  # `dict(value)` would lose the defaults of a `Counter`
    elif kind in _WEAK_DICTS:
        made = kind(copy(dict(value)))
    elif kind is weakref.WeakSet:
        made = kind(map(copy, value))
    elif kind is weakref.ref and (target := copy(value())) is not None:
        made = kind(target)
    return made


def copy_function(function: FunctionType, copy: Callable[[Any], Any], copies: dict[int, Any]) -> FunctionType:
    """Return a function with copies in its closure and as its defaults. `copies` has them by the originals' ids."""
    cells = function.__closure__ or ()
    new_cells = [cell for cell in cells if id(cell) not in copies]  # functions of one scope share their cells
    closure = tuple(copies.setdefault(id(cell), CellType()) for cell in cells)
    made = FunctionType(function.__code__, function.__globals__, function.__name__, None, closure)
    copies[id(function)] = made  # before its parts, which may lead back to the function
    made.__qualname__ = function.__qualname__
    made.__doc__ = function.__doc__
    made.__defaults__ = copy(function.__defaults__)
    made.__kwdefaults__ = copy(function.__kwdefaults__)
    vars(made).update(copy(vars(function)))
    for cell in new_cells:
        try:
            content = cell.cell_contents
        except ValueError:  # the run has not assigned this variable yet
            continue
        copies[id(cell)].cell_contents = copy(content)
    return made
