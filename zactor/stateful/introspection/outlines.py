"""Finds the attributes of a durable class in the bytecode of its methods.

Nobody declares attributes, and the stored state does not show all: a node may have no entity yet, and an attribute of
new code is in no old entity. To call `on_start` for the names would run the user's code for a key that nobody has. So
the assignments to `self` are read. The outline misses an attribute of `setattr`, which a scan finds where it is stored.
An `upgrade` counts as leaving an attribute alone only if it never names it, and lets no other code see `self`.
"""

from __future__ import annotations

import contextlib
import dis
import functools
import inspect
import itertools
import sys
from collections.abc import Iterable, Iterator, Mapping
from types import CodeType, FunctionType, ModuleType
from typing import Any

import msgspec

from zactor.actor import Actor, describe
from zactor.kernel.runtime import class_of
from zactor.stateful.durable.attributes import STATE_SIZE_MAX
from zactor.stateful.introspection.user_code import is_of_user
from zactor.stateful.sql.scans.messages import ClassOutline
from zactor.system.introspection.bytecode import closures_over, loads, names_in, start_of
from zactor.system.introspection.members import function_in
from zactor.table import Table
from zactor.values.arrays import tensors
from zactor.values.storing.stored import Unkeepable, dumps
from zactor.values.types.comparing import same
from zactor.values.types.shapes import cached_by_type

_JUMPS = frozenset((*dis.hasjrel, *dis.hasjabs))
_ENDS_OF_A_PATH = ("RETURN_", "RAISE_", "RERAISE", "JUMP_FORWARD", "JUMP_BACKWARD")
_ATTRIBUTE_HOOKS = ("__getattr__", "__getattribute__", "__setattr__", "__delattr__")
_WAYS_TO_LOCALS = ("locals", "vars", "eval", "exec", "f_locals")
_WAYS_TO_ATTRIBUTES = ("__dict__", "__setattr__", "__getstate__")
_WAYS_TO_ANY_NAME = (*_WAYS_TO_ATTRIBUTES, "setattr", "getattr", "vars")
_COMPUTED = object()
"""Stands for an assigned value that the bytecode does not show."""


class _Uses(msgspec.Struct):
    """The attributes of `self` in some methods. The methods set those in `certain` on each path."""

    assigned: list[str] = []
    certain: set[str] = set()
    deleted: set[str] = set()
    tables: set[str] = set()
    read: set[str] = set()
    values: list[tuple[str, object]] = []  # of the assignments
    has_hidden: bool = False  # whether the methods may set further attributes

    def add(self, other: _Uses) -> None:
        self.assigned += other.assigned
        self.deleted |= other.deleted
        self.tables |= other.tables
        self.read |= other.read
        self.values += other.values
        self.has_hidden |= other.has_hidden


def outline_with(kind: type[Actor], given: Mapping[str, object]) -> ClassOutline:
    """Return the outline of a class whose objects get these settings."""
    outline = outline_of(kind)
    # A list or dict from the topology is a column only once an entity has changed it: it may hold a password.
    defaults = class_of(kind).changeable
    configured = {name for name in defaults if name in given and not same(given[name], defaults[name])}
    columns = tuple(name for name in outline.columns if name not in configured)
    replaced, kept = _settings_after_start(kind, given)
    outline = msgspec.structs.replace(
        outline,
        started=(*outline.started, *replaced),
        may_be_started=tuple(name for name in outline.may_be_started if name not in kept),
    )
    unchanged = {}
    for name in columns:
        if name not in outline.started and (name in given or hasattr(kind, name)):
            with contextlib.suppress(Unkeepable):  # then no state has such a value either
                value: Any = given[name] if name in given else getattr(kind, name)
                if not (tensors.is_plain(value) and value.nbytes > STATE_SIZE_MAX):  # each page would carry it
                    unchanged[name] = dumps(value)
    return msgspec.structs.replace(outline, columns=columns, unchanged=unchanged)


def _settings_after_start(kind: type[Actor], given: Mapping[str, object]) -> tuple[list[str], list[str]]:
    """Return the settings that a start assigns and surely stores, and those to which it assigns their own value.

    An object stores a `given` setting only if the value differs, so `state upgrade` may never fill a NULL for others.
    """
    start = _start_of(kind)
    about = describe(kind)
    replaced = []
    kept = []
    for name in sorted({*about.settings, *about.links}.intersection(start.assigned) - start.deleted):
        setting = given[name] if name in given else getattr(kind, name, None)
        values = [value for each, value in start.values if each == name]
        may_change_in_place = name in start.read and name in class_of(kind).changeable
        is_known = not may_change_in_place and all(value is not _COMPUTED for value in values)
        are_equal = [is_known and (value == setting) is True for value in values]  # an array compares by item
        surely_differs = name not in given or (is_known and not any(are_equal))
        if all(are_equal):
            kept.append(name)
        elif name in start.certain and surely_differs:
            replaced.append(name)
    return replaced, kept


@cached_by_type
def _start_of(kind: type[Actor]) -> _Uses:
    return _uses_in(("__init__", "on_start"), _methods_of(kind), set())


@cached_by_type
def outline_of(kind: type[Actor]) -> ClassOutline:
    """Return the outline of a durable class that is no workflow, without values."""
    about = class_of(kind)
    settings = describe(kind).settings
    methods = _methods_of(kind)
    start = _start_of(kind)
    every = _uses_in(methods, methods, set())
    small_tensors = () if about.tensors is None else about.tensors.storable_names()
    names = [
        name
        for name in dict.fromkeys((*about.defaults, *small_tensors, *start.assigned, *every.assigned))
        if not inspect.isdatadescriptor(inspect.getattr_static(kind, name, None))
    ]
    tables = every.tables | {name for name, value in about.defaults.items() if value.__class__ is Table}
    given = {*settings, *describe(kind).links}
    started = [name for name in names if name in (*about.defaults, *start.assigned) and name not in given]
    touched = {*start.assigned, *start.read.intersection(about.changeable)}
    changed_tensors = start.read.intersection(small_tensors).difference(started)  # a start may change them in place
    certain = start.certain.union(about.defaults) - start.deleted
    return ClassOutline(
        version=about.version,
        columns=tuple(name for name in names if name not in tables),
        tables=tuple(name for name in names if name in tables),
        started=tuple(name for name in started if name in certain),
        may_be_started=(*started, *sorted(given & touched), *sorted(changed_tensors)),
        has_hidden_start=start.has_hidden,
        has_upgrade=hasattr(kind, "upgrade"),
        kept_by_upgrade=_kept_by_upgrade(kind, names),
        settings=tuple(settings),
    )


@cached_by_type
def used_attributes(kind: type[Actor]) -> set[str] | None:
    """Return the attributes that any method of a class reads, assigns or deletes. None: the class may use any.

    If the class hands `self` to the user's functions or classes, then the attributes that these name count, too.
    """
    used: set[str] = set()
    own = set(_functions_of(kind))
    gives_away = False
    for function in own:
        real = inspect.unwrap(function)
        if real is not function:  # a decorator has to pass `self` on, so only the names in its code count
            used |= names_in(function.__code__)
        code = getattr(real, "__code__", function.__code__)
        is_generated = code.co_filename.startswith("<") and code.co_name.startswith("__")  # as by `dataclass`
        if code.co_argcount and not is_generated:
            gives_away |= _gives_away(code, code.co_varnames[0])
            used.update(_attributes_of(code, code.co_varnames[0]))
    reached: set[FunctionType] = set()
    for function in own if gives_away else ():
        _add_reached(function, kind, reached)
    for function in reached:
        names = names_in(function.__code__)
        if not names.isdisjoint(_WAYS_TO_ANY_NAME):
            return None
        if function not in own:
            used |= names
    return used


def _add_reached(function: FunctionType, kind: type[Actor], reached: set[FunctionType]) -> None:
    """Add a function, and the user's functions that it names: directly, in a module, or by their class."""
    reached.add(function)
    names = names_in(function.__code__)
    named: list[Any] = [vars(function).get("__wrapped__"), *map(function.__globals__.get, names)]
    named += [vars(each).get(name) for each in named if type(each) is ModuleType for name in names]
    classes = [base for each in named if issubclass(type(each), type) for base in inspect.getmro(each)]
    named += [function_in(member) for each in classes for member in vars(each).values()]
    for each in named:
        if type(each) is FunctionType and each not in reached and is_of_user(str(each.__module__), kind.__module__):
            _add_reached(each, kind, reached)


def _functions_of(kind: type[Actor]) -> Iterator[FunctionType]:
    """Yield the methods of the user's classes, also the overridden ones and those behind properties."""
    for base in kind.__mro__:
        if base in Actor.__mro__ or base.__module__ in sys.stdlib_module_names:
            continue
        for member in vars(base).values():
            if isinstance(member, property):
                functions = [member.fget, member.fset, member.fdel]
            elif isinstance(member, functools.cached_property | functools.singledispatchmethod):
                functions = [member.func]
            else:
                functions = [function_in(member)]
            for each in functions:
                if isinstance(each, FunctionType) and not str(each.__module__).startswith("zactor."):
                    yield each


def _attributes_of(code: CodeType, variable: str) -> Iterator[str]:
    yield from (use.argval for load, use in _pairs_in(code) if loads(load, variable))
    for inner in closures_over(variable, code):
        yield from _attributes_of(inner, variable)


def _kept_by_upgrade(kind: type[Actor], attributes: Iterable[str]) -> tuple[str, ...]:
    """Return those of the attributes that `upgrade` surely does not change."""
    upgrade = inspect.getattr_static(kind, "upgrade", None)
    if not inspect.isfunction(upgrade) or upgrade.__closure__:  # a decorator and `super` each have a closure
        return ()
    code = upgrade.__code__
    if not code.co_argcount or _gives_away(code, code.co_varnames[0]):
        return ()
    named = names_in(code)
    bases = [base for base in kind.__mro__ if base not in Actor.__mro__]
    members = [vars(base).get(name) for base in bases for name in (*named, *_ATTRIBUTE_HOOKS)]
    calls_a_method = any(hasattr(each, "__get__") or hasattr(each, "__set__") for each in members)
    if calls_a_method or not named.isdisjoint((*_WAYS_TO_LOCALS, *_ATTRIBUTE_HOOKS)):
        return ()
    return tuple(name for name in attributes if name not in named)


def _methods_of(kind: type[Actor]) -> dict[str, list[CodeType]]:
    """Return the code of the user's methods by name. A method comes with those that it reaches by `super`."""
    methods: dict[str, list[CodeType]] = {}
    for base in reversed(kind.__mro__):
        if base in Actor.__mro__:
            continue
        for name, member in vars(base).items():
            function = member.fset if isinstance(member, property) else function_in(member)
            if not inspect.isfunction(function) or function.__module__.startswith("zactor."):
                continue
            code = getattr(inspect.unwrap(function), "__code__", function.__code__)
            inherited = methods.get(name, []) if name in code.co_names else []
            if code.co_argcount:
                methods[name] = [*inherited, code]
    return methods


def _uses_in(names: Iterable[str], methods: Mapping[str, list[CodeType]], seen: set[str]) -> _Uses:
    """Return the uses in these methods and in all that they call, without the methods that were `seen`."""
    uses = _Uses()
    for name in names:
        if name not in seen:
            seen.add(name)
            for code in methods.get(name, ()):
                own = _uses_in_code(code, methods, seen)
                uses.add(own)
                uses.certain |= own.certain
    return uses


def _uses_in_code(code: CodeType, methods: Mapping[str, list[CodeType]], seen: set[str]) -> _Uses:
    """Return the uses in one method. An attribute is `certain` if each way from the top to a `return` assigns it."""
    uses = _Uses()
    paths: list[set[str]] = [set()]  # the assigned names on each way to this instruction; none: it cannot be reached
    jumps: dict[int, list[set[str]]] = {}  # the same for the ways that arrive by a jump, by its target
    returns: list[set[str]] = []
    updated: set[str] = set()  # the attributes in statements like `self.count += 1`
    instructions = list(dis.get_instructions(code))
    before = instructions[0]  # the instruction that has loaded the operand
    table_start = None  # the place in the source of the last name `Table`
    for previous, instruction in itertools.pairwise(instructions):
        if previous.opname not in ("EXTENDED_ARG", "COPY"):
            before = previous
        paths += jumps.pop(instruction.offset, ())
        certain = set.intersection(*paths) if paths else set()
        name = instruction.argval
        operation = instruction.opname
        is_of_self = loads(before, code.co_varnames[0])
        # In `self.count += 1`, a SWAP stands before the store, and no load of `self`.
        ends_update = before.opname == "SWAP" and operation == "STORE_ATTR" and name in updated
        if ends_update or (is_of_self and operation == "STORE_ATTR"):
            value = instructions[instructions.index(before) - 1]  # Python computes the value, and then loads `self`
            uses.assigned.append(name)
            uses.values.append((name, _assigned_value(value, before) if is_of_self else _COMPUTED))
            certain.add(name)
            if value.opname.startswith("CALL") and start_of(value) == table_start:
                uses.tables.add(name)
        elif is_of_self and operation == "DELETE_ATTR":
            uses.deleted.add(name)
        elif is_of_self and operation in ("LOAD_ATTR", "LOAD_METHOD"):
            uses.read.add(name)
            called = _uses_in((name,), methods, seen)
            uses.add(called)
            certain |= called.certain
            if previous.opname == "COPY":
                updated.add(name)
        elif name == "Table" and operation != "LOAD_CONST":
            table_start = start_of(instruction)
        if not paths:
            continue
        if instruction.opcode in _JUMPS:
            jumps.setdefault(instruction.argval, []).append(certain)
        if operation.startswith("RETURN_"):
            returns.append(certain)
        paths = [] if operation.startswith(_ENDS_OF_A_PATH) else [certain]
    uses.certain = set.intersection(*returns) if returns else set()
    uses.has_hidden |= _gives_away(code, code.co_varnames[0])
    return uses


def _gives_away(code: CodeType, variable: str) -> bool:
    """Return whether code lets another function write to the object in a variable, as `fill(self)` does."""
    for load, use in _pairs_in(code):
        if load.opname.startswith("LOAD_FAST") and isinstance(load.argval, tuple) and load.argval[0] == variable:
            return True
        if loads(load, variable):
            is_by_name = use.opname.endswith(("_ATTR", "_METHOD")) and use.argval not in _WAYS_TO_ATTRIBUTES
            if not is_by_name or (use.opname == "STORE_ATTR" and variable in code.co_freevars):
                return True
    return any(_gives_away(each, variable) for each in closures_over(variable, code))


def _pairs_in(code: CodeType) -> Iterator[tuple[dis.Instruction, dis.Instruction]]:
    """Yield each instruction with the next one that does something to its result."""
    instructions = (each for each in dis.get_instructions(code) if each.opname not in ("EXTENDED_ARG", "COPY"))
    return itertools.pairwise(instructions)


def _assigned_value(value: dis.Instruction, load_of_self: dis.Instruction) -> object:
    """Return the constant or the empty container that the instruction `value` makes, or `_COMPUTED`."""
    if load_of_self.is_jump_target or not isinstance(load_of_self.argval, str):  # as in `self.vat = 7 if low else 19`
        return _COMPUTED
    if value.opname in ("LOAD_CONST", "LOAD_SMALL_INT"):
        return value.argval
    empty: dict[str, object] = {"BUILD_LIST": [], "BUILD_MAP": {}}
    return empty.get(value.opname, _COMPUTED) if value.arg == 0 else _COMPUTED
