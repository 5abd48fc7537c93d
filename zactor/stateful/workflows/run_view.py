"""The `self` of a query: a view of a run through which nothing can change that run. Pure.

A query is not in the history. If a query took an item from a list of the run, the next replay would go another way.
Copying all attributes would make each query as dear as the run is large. So the view copies an attribute when the query
first reads that attribute. Some objects have no copy, such as a generator or a client. The query gets such an object
itself, and the execution is dropped afterwards: the run's next turn begins with a replay.
"""

from __future__ import annotations

import asyncio
import copy
import functools
import types
from collections import Counter, OrderedDict, defaultdict, deque
from enum import Enum
from itertools import chain
from typing import Any, NoReturn

import msgspec

from zactor.actor import describe
from zactor.sansio.loop.tasks import error_of
from zactor.stateful.introspection.query_copies import constants_of, copy_function, copy_holder
from zactor.stateful.introspection.user_code import is_of_user
from zactor.stateful.workflows.arguments import holds_values, is_plain_class
from zactor.stateful.workflows.execution import Execution
from zactor.system.introspection.frames import PRIMITIVE_MODULES
from zactor.table import Table
from zactor.values.types.classes import attributes_in, base_value, can_be_derived, derived, field_names, with_attributes
from zactor.values.types.comparing import is_handle
from zactor.values.types.shapes import Ref, is_model, is_row
from zactor.values.wire.codec import PLAIN
from zactor.values.wire.copying import copied_with

_CONTAINERS = frozenset((list, set, deque, dict, OrderedDict, Counter, defaultdict))

_own_attribute = object.__getattribute__


class ViewMaker(msgspec.Struct):
    """Makes the view for one query. `has_shared` says that the query has got an object of the run that can change."""

    execution: Execution
    has_shared: bool = False
    view: Any = None
    _copies: dict[int, Any] = {}  # by the ids of the originals
    _originals: list[Any] = []  # kept, so that no other object gets one of those ids

    def new_view(self) -> Any:
        """Return an object of the workflow's class, still without the attributes of the run."""
        workflow: type = self.execution.kind
        self.view = object.__new__(_view_class(workflow))
        _own_attribute(self.view, "__dict__")["_view_maker"] = self
        return self.view

    def forget(self) -> None:
        """Drop the copies at once, and not by the garbage collector."""
        self.view = None
        self._copies.clear()
        self._originals.clear()

    def copy_attribute(self, name: str, value: object) -> Any:
        """Return the view's value for an attribute of the run."""
        if name == "_execution":  # the methods of `Workflow` give their commands to this attribute
            return _ReadOnlyExecution(self.execution)
        about = describe(self.execution.kind)
        if name == "_cell" or name in about.links or name in about.topics:
            return value
        return self.copy(value)

    def copy(self, value: object) -> Any:
        """Return the one copy of an object. So `is`, `in` and cycles are among the copies as they are in the run."""
        if value.__class__ in PLAIN:
            return value
        if id(value) not in self._copies:
            self._originals.append(value)
            self._copies[id(value)] = self._new_copy(value)
        return self._copies[id(value)]

    def _new_copy(self, value: Any) -> object:
        kind: Any = type(value)
        if kind in _CONTAINERS:
            return self._copy_container(value)
        if value is self.execution.workflow:
            return self.view
        if isinstance(value, type | types.ModuleType | Enum | Ref):
            return value
        if kind is types.FunctionType:
            return self._copy_function(value)
        if value is self.execution.loop:
            return None
        if kind is types.MethodType:
            return types.MethodType(value.__func__, self.copy(value.__self__))
        if kind is Table:
            return Table(self.copy(dict(value)))
        if isinstance(value, asyncio.Future):
            return _FutureView(value, self)
        if kind in (tuple, frozenset):
            return kind(map(self.copy, value))
        if kind.__module__ in PRIMITIVE_MODULES or kind is types.SimpleNamespace:
            return self._copy_object(value)
        if is_row(kind):
            return tuple.__new__(kind, map(self.copy, value))
        if isinstance(value, list | set | dict | tuple) and can_be_derived(value):
            made = derived(kind, self.copy(base_value(value)))
            return with_attributes(made, self.copy(attributes_in(value)))
        workflow: type = self.execution.kind
        if field_names(kind) is not None or is_plain_class(kind, self.execution.loop.module):
            is_constant = id(value) in constants_of(workflow)
            return value if is_constant else self._copy_object(value)
        if id(value) not in constants_of(workflow):
            holder = copy_holder(value, self.copy)
            if holder is not None:
                return holder
        return copied_with(value, self._copy_or_share)

    def _copy_function(self, function: types.FunctionType) -> object:
        if not holds_values(function):
            return function
        workflow: type = self.execution.kind
        is_own = is_of_user(function.__globals__.get("__name__", ""), workflow.__module__)
        if is_own and id(function) not in constants_of(workflow):
            return copy_function(function, self.copy, self._copies)
        self.has_shared = True
        return function

    def _copy_container(self, value: Any) -> object:
        made = value.copy()
        self._copies[id(value)] = made  # before its items, which may lead back to the container
        is_dict = isinstance(value, dict)
        if PLAIN.issuperset(map(type, chain(value, value.values()) if is_dict else value)):
            return made
        made.clear()
        if is_dict:
            for key, item in value.items():
                made[self.copy(key)] = self.copy(item)
        elif isinstance(made, set):
            made.update(map(self.copy, value))
        else:
            made.extend(map(self.copy, value))
        return made

    def _copy_object(self, value: Any) -> object:
        """Make a shallow copy, which a set in a cycle can hash already. Then replace its parts by their copies."""
        kind: Any = type(value)
        if is_model(kind):
            made = value.__copy__()
            self._copies[id(value)] = made
            for own in filter(None, (vars(made), made.__pydantic_extra__, made.__pydantic_private__)):
                own.update(self.copy(own))
            return made
        if isinstance(value, msgspec.Struct | types.SimpleNamespace):
            made = copy.copy(value)
        else:
            made = kind.__new__(kind, *value.args) if isinstance(value, Exception) else object.__new__(kind)
        parts = {name: getattr(value, name) for name in field_names(kind) or () if hasattr(value, name)}
        parts |= attributes_in(value)
        self._copies[id(value)] = with_attributes(made, parts)
        return with_attributes(made, self.copy(parts))

    def _copy_or_share(self, value: object) -> object:
        made = value if is_handle(value) else copied_with(value, None)
        if made is value:
            self.has_shared = True
        return made


class _View:
    """The first base of the class of a view."""

    def __init_subclass__(cls) -> None:
        """Keep `Actor` from taking the class of a view for a new kind."""

    def __getattribute__(self, name: str) -> Any:
        own = _own_attribute(self, "__dict__")
        if name not in own:
            maker: ViewMaker = own["_view_maker"]
            of_run = maker.execution.workflow.__dict__
            if name in of_run:
                value = of_run[name]
                own[name] = value if value.__class__ in PLAIN else maker.copy_attribute(name, value)
            elif name == "__dict__":
                return {each: getattr(self, each) for each in of_run}
        return _own_attribute(self, name)


@functools.lru_cache(maxsize=1024)
def _view_class(kind: type) -> type:
    return types.new_class(kind.__name__, (_View, kind), {}, lambda body: body.update(__module__=kind.__module__))


class _ReadOnlyExecution:
    """Stands for the execution in a view, and serves only reads such as `self.key`, `self.wall_ns` and `self.log`."""

    is_silent = False

    def __init__(self, execution: Execution) -> None:
        self.address = execution.address
        self.now_ns = execution.now_ns
        self.length = execution.length

    def __getattr__(self, name: str) -> NoReturn:
        hint = "do that in `run`, after a signal"
        raise TypeError(
            f"a query is read-only, so it cannot send messages, wait, or use `rng`, `emit` or `patched`: {hint}"
        )


class _FutureView:
    """Stands for a task or a future in a view. An error that a query reads still counts as unread by the run."""

    def __init__(self, future: asyncio.Future[Any], maker: ViewMaker) -> None:
        self._future = future
        self._maker = maker

    def exception(self) -> Any:
        if not self._future.done() or self._future.cancelled():
            raise asyncio.InvalidStateError("the task has no result: it has not ended, or was cancelled")
        return self._maker.copy(error_of(self._future))

    def result(self) -> Any:
        if (error := self.exception()) is not None:
            raise error
        return self._maker.copy(self._future.result())

    def __getattr__(self, name: str) -> Any:
        if name in ("done", "cancelled", "cancelling", "get_name"):
            return getattr(self._future, name)
        raise AttributeError(f"a query is read-only, so it cannot use `{name}` of a task or a future")
