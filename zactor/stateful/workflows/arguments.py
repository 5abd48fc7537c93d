"""Copies the function and the arguments of a step: once in `self.step`, and again for each attempt. Pure.

A replay does not call the function. So the run must never see an attempt's changes of an argument, and one attempt must
not see the changes of another attempt. Each object is one of three sorts:

- *Data* is copied: containers, models, and the objects of users' classes, also behind a method or in a closure.
  So are the attributes of the workflow that the step's code names.
- A *resource* is passed on: a client, a connection, and an object from outside of the run, such as a global.
- A *stream* cannot be copied and is used up: a generator, or a file that is read. `used_up` finds such an argument.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import functools
import inspect
import io
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from types import (
    BuiltinFunctionType,
    CellType,
    CodeType,
    FunctionType,
    GeneratorType,
    MappingProxyType,
    MethodType,
    ModuleType,
)
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn, TypeAlias

from zactor.actor import Actor, describe
from zactor.stateful.durable.step_jobs import StepOptions
from zactor.stateful.introspection.step_functions import LAMBDA
from zactor.stateful.introspection.user_code import frames_of_run, is_of_user, names_used_by
from zactor.stateful.limits.link import StepLimit
from zactor.values.types.classes import attributes_in, with_attributes
from zactor.values.types.comparing import is_handle
from zactor.values.types.hints import copy_annotations, signature_of
from zactor.values.types.lazy_imports import imported
from zactor.values.wire.codec import PLAIN
from zactor.values.wire.copying import copied, copied_with

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow

_OF_RESOURCES = frozenset(
    [
        "thread",
        "threading",
        "asyncio",
        "concurrent",
        "multiprocessing",
        "queue",
        "select",
        "selectors",
        "socket",
        "sqlite3",
        "ssl",
        "subprocess",
    ]
)
"""Modules of Python whose objects mark a resource: an object with a lock or a socket is not copied."""

_CLOSING = ("close", "aclose", "__enter__", "__aenter__", "__del__")

_OWN_COPYING = ("__deepcopy__", "__reduce__", "__reduce_ex__", "__getstate__", "__new__")

_OF_ZACTOR = frozenset({"_cell", "_execution"})

_VIEWS: dict[type, Callable[[Any, Callable[[Any], Any]], Any]] = {
    MappingProxyType: lambda view, copy_of: MappingProxyType(copy_of(dict(view))),
    type({}.keys()): lambda view, copy_of: copy_of(dict.fromkeys(view)).keys(),
    type({}.values()): lambda view, copy_of: copy_of(dict(enumerate(view))).values(),
    type({}.items()): lambda view, copy_of: copy_of(dict(view)).items(),
    memoryview: lambda view, _copy_of: _copy_of_memory(view),
}
"""For each class whose objects show the data of another object: a function that makes a view of a copy."""

DEPTH_MAX = 20
"""Objects within objects that are copied by recursion. Each level takes about ten of Python's 1,000 frames."""

ITEMS_MAX = 1_000
"""Items of a global container that count as objects from outside of the run."""

_Call: TypeAlias = tuple[Any, tuple[Any, ...], dict[str, Any]]


class StreamArgument(NamedTuple):
    """A stream among the arguments. `name` is an index or a keyword; `position` is None where nobody can tell it."""

    name: int | str
    stream: Any
    position: int | None
    is_of_run: bool


class StepCall:
    """A copy of a step's function and arguments from the moment of `self.step`. Each attempt gets a new copy."""

    __slots__ = (
        "_cell_names",
        "_function",
        "_is_fixed",
        "_named",
        "_outside",
        "_values",
        "limit",
        "options",
        "streams",
    )

    def __init__(
        self,
        workflow: Workflow,
        function: Any,
        values: tuple[Any, ...],
        named: dict[str, Any],
        options: StepOptions,
        limit: StepLimit | None = None,
    ) -> None:
        self.options = options
        self.limit = limit
        self.streams: list[StreamArgument] | tuple[()] = ()
        self._outside: dict[int, object] | None = None  # None: the call has only containers and objects with fields
        self._is_fixed = False  # nothing in it can change
        self._function = function
        self._values = values
        self._named = named
        is_bare = function.__class__ is FunctionType and not _has_own_defaults(function)
        if is_bare and function.__closure__ is None:
            self._is_fixed = not named and PLAIN.issuperset(map(type, values))
            try:
                if not self._is_fixed:
                    self._values = copied_with(values, _give_up)
                    self._named = named and copied_with(named, _give_up)
                return
            except _OtherObject:
                pass
        elif is_bare and not (values or named) and (own := _with_fixed_variables(function)) is not None:
            self._function = own
            self._is_fixed = True
            return
        copier = _Copier(type(workflow).__module__, workflow)
        self._function, self._values, self._named = copier.copy_call(function, values, named)
        self._outside = copier.passed_on
        self._cell_names = copier.copied_cells  # so each attempt shares and copies the same objects
        self.streams = copier.streams

    def for_attempt(self, workflow: Actor) -> _Call:
        """Return the function and the arguments for one attempt."""
        if self._is_fixed:
            return self._function, self._values, self._named
        if self._outside is None:
            named = self._named and copied(self._named, shares_handles=True)
            return self._function, copied(self._values, shares_handles=True), named
        copier = _Copier(type(workflow).__module__, None, self._outside, self._cell_names)
        return copier.copy_call(self._function, self._values, self._named)

    def used_up(self, *, may_run_on: bool) -> StreamArgument | None:
        """Return a stream that an attempt has read. With `may_run_on` the attempt may still read one."""
        for each in self.streams:
            if may_run_on or each.position is None or _position_of(each.stream) != each.position:
                return each
        return None

    def end_generators(self) -> None:
        """Close the run's generators, since the step has ended. So the run finds them empty in a replay, too."""
        for each in self.streams:
            if each.is_of_run and isinstance(each.stream, GeneratorType):
                with contextlib.suppress(Exception):  # a thread whose time was over still reads it
                    each.stream.close()

    def describe(self, argument: StreamArgument) -> str:
        """Return a stream for people: "`rows` (a generator)"."""
        name = argument.name
        if isinstance(name, int):
            with contextlib.suppress(ValueError, TypeError, IndexError):  # it has no signature
                name = list(signature_of(self._function).parameters)[name]
        title = f"`{name}`" if isinstance(name, str) else str(name + 1)
        return f"{title} (a {type(argument.stream).__name__})"


class _OtherObject(Exception):
    """The quick copy has met an object about which a `_Copier` has to decide."""


def _give_up(_value: object) -> NoReturn:
    raise _OtherObject


def _with_fixed_variables(function: FunctionType) -> FunctionType | None:
    """Copy a lambda of the calling code whose variables hold nothing that can change. None: a `_Copier` decides.

    No lambda can assign to such a variable, so all attempts can share this one copy.
    """
    code = function.__code__
    frame = next(frames_of_run(), None)
    if frame is None or code.co_name != LAMBDA or function.__dict__ or code not in frame.f_code.co_consts:
        return None
    variables_of_run = frame.f_code.co_cellvars
    cells = []
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        if name not in variables_of_run or not _is_filled(cell) or _may_change(cell.cell_contents):
            return None
        cells.append(CellType(cell.cell_contents))
    return FunctionType(code, function.__globals__, function.__name__, None, tuple(cells))


def _may_change(value: object) -> bool:
    try:
        return value.__class__ not in PLAIN and copied_with(value, _give_up) is not value
    except _OtherObject:
        return True


def _position_of(stream: object) -> int | None:
    if isinstance(stream, GeneratorType):
        return 0 if inspect.getgeneratorstate(stream) == inspect.GEN_CREATED else None
    if isinstance(stream, io.IOBase):
        with contextlib.suppress(OSError, ValueError):  # it is closed, or a pipe
            return stream.tell()
    return None


class _Copier:
    """Copies one call. The first copier has the `workflow`, and finds the objects from outside of the run."""

    def __init__(
        self,
        module: str,
        workflow: Workflow | None,
        passed_on: dict[int, object] | None = None,
        cells: set[str] | None = None,
    ) -> None:
        self._module = module
        self._workflow = workflow
        self.passed_on = {} if passed_on is None else passed_on  # by their ids
        self.copied_cells = set() if cells is None else cells
        self.streams: list[StreamArgument] = []
        self._copies: dict[int, object] = {}
        self._depth = 0
        self._unfilled: list[tuple[Any, Any]] = []
        self._name: int | str = ""  # of the argument that is being copied
        self._function: Any = None  # of the call

    def copy_call(self, function: Any, values: tuple[object, ...], named: dict[str, object]) -> _Call:
        self._name = "self"
        self._function = function
        function = self._copy_other(function) if function.__class__ is FunctionType else self._copy(function)
        own_values = []
        for self._name, value in enumerate(values):  # `_copy_iterator` names a stream by `_name`
            own_values.append(self._copy(value))
        own_named = {}
        for name, value in named.items():
            self._name = name
            own_named[name] = self._copy(value)
        while self._unfilled:
            self._fill(*self._unfilled.pop())
        return function, tuple(own_values), own_named

    def _copy(self, value: object) -> Any:
        return value if value.__class__ in PLAIN else copied_with(value, self._copy_other)

    def _copy_other(self, value: object) -> object:
        """Copy an object that is no container and has no fields."""
        if id(value) in self.passed_on or isinstance(value, (type, ModuleType, BuiltinFunctionType)):
            return value
        if id(value) not in self._copies:
            made = self._new_copy(value)
            if made is value and self._workflow is not None:
                self.passed_on[id(value)] = value
            self._copies[id(value)] = made
        return self._copies[id(value)]

    def _new_copy(self, value: Any) -> object:
        kind = type(value)
        if kind is FunctionType:
            return self._copy_function(value)
        shared = value.__self__ if kind is MethodType else value
        if (
            isinstance(shared, (asyncio.Queue, asyncio.Event))
            and self._workflow is not None
            and not self._is_outside(shared)
        ):
            self._workflow._execution.loop.check_shared(shared)
        if isinstance(value, Actor):
            return self._copy_workflow(value)
        if kind in _VIEWS and not self._is_outside(value):
            return _VIEWS[kind](value, self._copy)
        if kind is MethodType:
            is_data = is_of_user(type(value.__self__).__module__, self._module) and not self._is_outside(value.__self__)
            owner = self._copy(value.__self__) if is_data else value.__self__
            return value if owner is value.__self__ else MethodType(value.__func__, owner)
        if kind is functools.partial and not self._is_outside(value):
            made = functools.partial(self._copy(value.func), *self._copy(value.args), **self._copy(value.keywords))
            return with_attributes(made, vars(value))
        if kind in (io.BytesIO, io.StringIO) and not value.closed:
            return copy.copy(value)
        if kind.__module__.startswith("zactor.") and is_handle(value):  # such as `self.log`
            return value
        is_plain = is_plain_class(kind, self._module)
        if not is_plain and isinstance(value, Iterator | AsyncIterator):
            return self._copy_iterator(value)
        if is_handle(value) and (_is_resource(value) or self._is_outside(value)):
            return value
        if is_plain:
            made = object.__new__(kind)
            self._copies[id(value)] = made  # before its attributes, which may lead back to it
            self._fill(made, value)
            return made
        if not is_handle(value):
            return copied_with(value, None)
        with contextlib.suppress(Exception):  # somewhere in it is a lock or a connection
            if hasattr(kind, "hexdigest"):  # a hash, which `deepcopy` refuses
                return value.copy()
            return value if callable(value) else copy.deepcopy(value)
        return value

    def _copy_workflow(self, workflow: Actor) -> Actor:
        """Return `self` for a step. Only the attributes that the step names are copied: the others may be large."""
        if "_execution" not in vars(workflow):  # another actor
            return workflow
        kind = type(workflow)
        made = object.__new__(kind)
        self._copies[id(workflow)] = made
        vars(made).update(vars(workflow))
        for name in sorted(names_used_by(self._function, kind) & vars(workflow).keys() - _OF_ZACTOR):
            vars(made)[name] = self._copy(vars(workflow)[name])
        return made

    def _fill(self, made: Any, value: Any) -> None:
        """Give a new object copies of the attributes of another. Deep in a chain of objects that is done later."""
        if self._depth >= DEPTH_MAX:
            self._unfilled.append((made, value))
            return
        self._depth += 1
        with_attributes(made, self._copy(attributes_in(value)))
        self._depth -= 1

    def _copy_iterator(self, value: object) -> object:
        is_outside = self._is_outside(value)
        if isinstance(value, io.IOBase):
            if not value.closed and not value.readable():  # such as a log
                return value
        elif hasattr(value, "execute") or (is_outside and not isinstance(value, GeneratorType)):  # a cursor; a counter
            return value
        elif type(value).__module__ == "builtins":
            with contextlib.suppress(Exception):  # it is a generator, or reads one
                return copy.deepcopy(value)
        self.streams.append(StreamArgument(self._name, value, _position_of(value), not is_outside))
        return value

    def _copy_function(self, function: FunctionType) -> FunctionType:
        """Copy a closure with the present values of the run's variables, since a loop may change them."""
        if not holds_values(function):
            return function
        if self._workflow is not None:
            is_made_here = any(function.__code__ in code.co_consts for code in self._codes_of_run)
            if not is_made_here and self._is_outside(function):
                return function
            self.copied_cells.update(self._variables_of_run.intersection(function.__code__.co_freevars))
        pairs = list(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
        own = {name: CellType() for name, cell in pairs if name in self.copied_cells and _is_filled(cell)}
        if not (own or _has_own_defaults(function)):
            return function
        cells = tuple(own.get(name, cell) for name, cell in pairs)
        made = FunctionType(function.__code__, function.__globals__, function.__name__, function.__defaults__, cells)
        self._copies[id(function)] = made  # it may call itself
        made.__kwdefaults__ = function.__kwdefaults__
        if _has_own_defaults(function):
            made.__defaults__ = self._copy(function.__defaults__)
            made.__kwdefaults__ = self._copy(function.__kwdefaults__)
        copy_annotations(function, made)
        vars(made).update(vars(function))
        argument = self._name
        for name, cell in pairs:
            if name in own:
                self._name = name
                own[name].cell_contents = self._copy(cell.cell_contents)
        self._name = argument
        return made

    # --- what the run has made itself
    @functools.cached_property
    def _codes_of_run(self) -> list[CodeType]:
        return [frame.f_code for frame in frames_of_run()]

    @functools.cached_property
    def _variables_of_run(self) -> set[str]:
        """The names of the run's variables that inner functions use."""
        return {name for code in self._codes_of_run for name in code.co_cellvars}

    def _is_outside(self, value: Any) -> bool:
        """Return whether an object is there without the run. No replay makes such an object, so a copy is no help."""
        if self._workflow is None:  # a copier for an attempt follows the first copier
            return id(value) in self.passed_on
        names = getattr(sys.modules.get(type(value).__module__), "__dict__", {})
        is_outside = id(value) in self._named_outside or id(value) in map(id, list(names.values()))
        if is_outside:
            self.passed_on[id(value)] = value
        return is_outside

    @functools.cached_property
    def _named_outside(self) -> set[int]:
        """The ids of the settings and globals in the calling code, with the items and named attributes."""
        kind: type = type(self._workflow)
        found = [getattr(self._workflow, name, None) for name in describe(kind).settings]
        names: set[str] = set()
        for frame in frames_of_run():
            code = frame.f_code
            names.update(code.co_names)
            found += [imported(frame.f_globals[name]) for name in code.co_names if name in frame.f_globals]
            found += [frame.f_locals.get(name) for name in code.co_freevars if name not in self._variables_of_run]
        found += [vars(base)[name] for base in kind.__mro__ for name in names & vars(base).keys()]
        inner = [part for each in found for part in _parts_of(each, names)]
        return set(map(id, (*found, *inner, *(part for each in inner for part in _parts_of(each, names)))))


def is_plain_class(kind: type, workflow_module: str) -> bool:
    """Return whether a class is the user's own and has no hidden state, so that copying the attributes is enough."""
    bases = [each for each in kind.__mro__[:-1] if each.__module__ not in ("abc", "typing", "collections.abc")]
    return bool(bases) and all(
        is_of_user(each.__module__, workflow_module) and vars(each).keys().isdisjoint(_OWN_COPYING) for each in bases
    )


def holds_values(function: FunctionType) -> bool:
    """Return whether a function may hold values of the run, in its closure or as its defaults."""
    return function.__closure__ is not None or _has_own_defaults(function)


def _has_own_defaults(function: FunctionType) -> bool:
    """Return whether a function may have got values of the run as defaults: `lambda item=item: pack(item)`."""
    return bool(function.__defaults__ or function.__kwdefaults__) and "<" in function.__code__.co_qualname


def _parts_of(holder: object, names: set[str]) -> list[Any]:
    if isinstance(holder, dict | list | tuple):
        return [] if len(holder) > ITEMS_MAX else list(holder.values() if isinstance(holder, dict) else holder)
    attributes = getattr(holder, "__dict__", {})
    return [imported(attributes[name]) for name in names if name in attributes]


def _is_resource(value: object) -> bool:
    """Return whether an object can be closed, or is or holds something of the operating system."""
    if any(hasattr(type(value), name) for name in _CLOSING):
        return True
    parts = (value, *attributes_in(value).values())
    return any(type(each).__module__.partition(".")[0].lstrip("_") in _OF_RESOURCES for each in parts)


def _copy_of_memory(view: Any) -> object:
    if view.obj.__class__ is bytes or not view.nbytes:
        return view
    return memoryview(bytearray(view)).cast(view.format, view.shape)


def _is_filled(cell: CellType) -> bool:
    try:
        cell.cell_contents  # noqa: B018 - it raises for a variable without a value
    except ValueError:
        return False
    return True
