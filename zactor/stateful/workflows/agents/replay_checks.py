"""Finds the values that a replay of an agent would not reproduce, so that the log can warn about them. Pure.

A replay calls no tool, so the changes that a tool has made to shared objects are missing. But a replay validates the
output again, and so calls the factories of the output's defaults again.
"""

from __future__ import annotations

import dataclasses
import datetime
import inspect
from collections import UserDict, UserList, deque
from collections.abc import Callable, Hashable, Iterator
from types import SimpleNamespace

from pydantic import BaseModel

from zactor.stateful.introspection.user_code import is_of_user
from zactor.values.types.classes import attributes_in
from zactor.values.types.comparing import is_handle
from zactor.values.wire.copying import copied_with

_CONTAINERS = (list, dict, set, deque, bytearray, UserList, UserDict)


class ChangeWatch:
    """Notices changes of the data in some values. `read` returns the values by their names."""

    def __init__(self, read: Callable[[], dict[str, object]], workflow_module: str) -> None:
        self._read = read
        self._module = workflow_module
        again = self._snapshot()
        self._before = {name: data for name, data in self._snapshot().items() if is_equal(data, again.get(name))}

    def changed(self) -> list[str]:
        """Return the names of the values that have changed. A value that cannot be compared is never among them."""
        now = self._snapshot()
        return [name for name, data in self._before.items() if not is_equal(data, now.get(name))]

    def _snapshot(self) -> dict[str, object]:
        try:
            return {name: copied_with(value, self._data_of) for name, value in self._read().items()}
        except Exception:
            # A thread may change a shared value, a variable may have no value yet, and a user's `__getattr__` may raise
            # anything. This check only warns, so it must never fail the step.
            return {}

    def _data_of(self, value: object) -> object:
        may_change = is_handle(value) or not isinstance(value, Hashable)
        if isinstance(value, SimpleNamespace) or (may_change and is_of_user(type(value).__module__, self._module)):
            items = _items_of(value) if isinstance(value, _CONTAINERS) else None
            return copied_with(attributes_in(value), _items_of), items
        return _items_of(value)


def _items_of(value: object) -> object:
    """Return a copy of the items of a subclass of a container. Any other object is treated as by `without_objects`."""
    if isinstance(value, dict | UserDict):
        return copied_with(dict(value), _items_of)
    if isinstance(value, _CONTAINERS):
        return copied_with(set(value) if isinstance(value, set) else list(value), _items_of)
    return without_objects(value)


def without_objects(value: object) -> object:
    """Return a copy of a value with only its data. Clients and other handles may differ in each process, so they go."""
    return copied_with(value, lambda each: None if is_handle(each) else each)


def variables_of(function: object) -> dict[str, object]:
    """Return the `self` of a method, or the closure variables of an inner function, by name."""
    if inspect.ismethod(function):
        return {"self": function.__self__}
    if inspect.isfunction(function):
        return dict(inspect.getclosurevars(function).nonlocals)
    return {}


def varying_defaults(output: object) -> Iterator[str]:
    """Yield the fields in an output that may have got a default such as `uuid4` or `datetime.now`."""
    waiting = [output]
    seen: set[int] = set()
    while waiting:
        value = waiting.pop()
        if id(value) in seen:
            continue
        seen.add(id(value))
        if isinstance(value, dict | list | tuple):
            waiting += value.values() if isinstance(value, dict) else value
        for name, factory in _factories_of(value).items():
            waiting.append(getattr(value, name, None))
            if callable(factory) and _varies(factory):
                yield f"{type(value).__name__}.{name}"


def _factories_of(value: object) -> dict[str, object]:
    """Return all fields of an object, each with the factory of its default unless the field was surely given."""
    if isinstance(value, BaseModel):
        fields = type(value).model_fields
        return {name: None if name in value.model_fields_set else each.default_factory for name, each in fields.items()}
    is_from_history = type(value).__module__.startswith("pydantic_ai.")  # such as a deferred call with its id
    if dataclasses.is_dataclass(value) and not is_from_history:
        return {each.name: each.default_factory for each in dataclasses.fields(value)}
    return {}


def _varies(factory: Callable[[], object]) -> bool:
    try:
        made = factory()
    except TypeError:  # it derives the default from the other fields
        return False
    return isinstance(made, datetime.date) or not is_equal(without_objects(made), without_objects(factory()))


def is_equal(one: object, other: object) -> bool:
    """Return whether two values are surely equal."""
    try:
        return bool(one == other)
    except Exception:  # the `==` of an array or of a user's class may raise anything
        return False
