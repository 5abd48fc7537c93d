"""Finds where the definitions of a module have stored certain functions, as in `def f(timer=time.monotonic)`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, MutableMapping
from contextlib import suppress
from functools import cache, partial
from types import FunctionType
from typing import Any, NamedTuple

_CACHED_FUNCTION: type = type(cache(int))


class StoredFunction(NamedTuple):
    """A function in a default argument, a class, a `partial`, a dict or a list. `read` and `write` reach its place."""

    function: Any
    read: Callable[[], Any]
    write: Callable[[Any], None]

    def exchange(self, old: object, new: object) -> None:
        """Put `new` in the place, unless the program has stored something other than `old` there."""
        with suppress(AttributeError, LookupError, TypeError, ValueError):  # the place is gone, or is of C
            if self.read() is old:
                self.write(new)


def stored_in(
    names: Mapping[str, Any], wanted: Mapping[int, object], objects: MutableMapping[int, object]
) -> Iterator[StoredFunction]:
    """Yield the places of the functions whose ids are `wanted`, in a module with these globals.

    The objects that the module has made are entered into `objects` by their ids, if they allow weak references.
    """
    waiting = list(names.values())
    seen: set[int] = set()
    while waiting:
        each = waiting.pop()
        kind = type(each)
        if kind is staticmethod or kind is classmethod:
            waiting.append(each.__func__)
        elif kind is property:
            waiting.append(each.fget)
        elif kind is _CACHED_FUNCTION:
            waiting.append(each.__wrapped__)
        elif id(each) in seen:
            continue
        elif (kind is dict or kind is list) and each is not names:
            yield from in_container(each, wanted)
        elif kind is partial and id(each.func) in wanted:
            yield StoredFunction(each.func, partial(getattr, each, "func"), partial(_set_function, each))
        elif kind is FunctionType:
            seen.add(id(each))
            if each.__defaults__ or each.__kwdefaults__ or each.__closure__:
                yield from _in_function(each, wanted, waiting)
        elif not issubclass(kind, type):
            if kind.__weakrefoffset__ and kind.__module__ != "builtins":
                objects[id(each)] = each
        elif vars(each).get("__module__") == names.get("__name__"):
            seen.add(id(each))
            for name, value in list(vars(each).items()):
                function = value.__func__ if type(value) is staticmethod else value
                waiting.append(function)
                if id(function) in wanted:
                    yield StoredFunction(function, partial(getattr, each, name), partial(type.__setattr__, each, name))


def in_container(container: Any, wanted: Mapping[int, object]) -> Iterator[StoredFunction]:
    """Yield the places of the functions whose ids are `wanted`, in a dict or a list."""
    for key, value in list(container.items() if type(container) is dict else enumerate(container)):
        if id(value) in wanted:
            yield StoredFunction(value, partial(container.__getitem__, key), partial(container.__setitem__, key))


def _set_function(call: Any, function: object) -> None:
    call.__setstate__((function, call.args, call.keywords, vars(call)))


def _in_function(function: Any, wanted: Mapping[int, object], inner: list[Any]) -> Iterator[StoredFunction]:
    """Yield the places in a function. Add the values of its closure to `inner`, since it may wrap another."""
    for index, value in enumerate(function.__defaults__ or ()):
        if id(value) in wanted:
            yield _default(function, index)
    yield from in_container(function.__kwdefaults__ or {}, wanted)
    for cell in function.__closure__ or ():
        try:
            inner.append(value := cell.cell_contents)
        except ValueError:  # the variable has no value yet
            continue
        # A dataclass keeps its factories here. Any other closure may hold a real time that it has read in the import.
        if id(value) in wanted and function.__name__ == "__init__":
            place = cell, "cell_contents"
            yield StoredFunction(value, partial(getattr, *place), partial(setattr, *place))


def _default(function: Any, index: int) -> StoredFunction:
    def write(value: Any) -> None:
        function.__defaults__ = (*function.__defaults__[:index], value, *function.__defaults__[index + 1 :])

    return StoredFunction(function.__defaults__[index], lambda: function.__defaults__[index], write)
