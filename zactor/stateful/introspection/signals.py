"""Finds the signals of a workflow: the classes that the code gives to `receive`.

A kernel decodes only the messages that a class declares, and commands and gateways list the same messages. So the
bytecode of the methods is read when the class is made, and so is the bytecode of the helpers that the methods name.
"""

from __future__ import annotations

import dis
import inspect
import sys
import typing
from collections.abc import Iterator
from types import CodeType, ModuleType
from typing import Any

from zactor.message import Message
from zactor.system.introspection.bytecode import start_of
from zactor.system.introspection.members import closure_of, function_in
from zactor.values.types.lazy_imports import imported

_LIBRARIES = frozenset({"zactor", *sys.stdlib_module_names})


def message_classes(kinds: object) -> tuple[Any, ...]:
    """Return the classes of a union or of a tuple, or the one class."""
    if isinstance(kinds, tuple):
        return tuple(each for kind in kinds for each in message_classes(kind))
    return (kinds,) if isinstance(kinds, type) else typing.get_args(kinds) or (kinds,)


def signals_in(classes: list[type]) -> list[type[Message[object]]]:
    """Return the signals of a workflow's classes. Raises NameError for a signal that is defined later in the file."""
    found: dict[Any, None] = {}
    todo = [each for kind in classes for each in _code_of(kind)]
    seen = {code for code, _ in todo}
    while todo:
        code, names = todo.pop(0)
        if "receive" in code.co_names:
            found |= dict.fromkeys(_received(code, names))
        inner = [(each, names) for each in code.co_consts if isinstance(each, CodeType)]
        for other, its_names in (*inner, *_named(code, names)):
            if other not in seen:
                seen.add(other)
                todo.append((other, its_names))
    return [each for each in found if isinstance(each, type) and issubclass(each, Message)]


def _code_of(value: object) -> Iterator[tuple[CodeType, dict[str, object]]]:
    """Yield the code of a function or of the methods of a class, each with the names in scope."""
    if isinstance(value, type) and value.__module__.partition(".")[0] not in _LIBRARIES:
        for member in vars(value).values():
            if not isinstance(member, type):
                yield from _code_of(member.__func__ if isinstance(member, staticmethod | classmethod) else member)
    value = function_in(value)
    while inspect.isfunction(value):
        package, _, _ = value.__globals__.get("__name__", "").partition(".")
        if package not in _LIBRARIES and _may_wait(value.__code__):
            closure = closure_of(value)
            yield value.__code__, (value.__globals__ | closure) if closure else value.__globals__
        value = getattr(value, "__wrapped__", None)


def _may_wait(code: CodeType) -> bool:
    """Return whether code can lead to a `receive`. Other functions are left out, and so are most libraries."""
    return bool(code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR)) or "receive" in code.co_names


def _named(code: CodeType, names: dict[str, object]) -> Iterator[tuple[CodeType, dict[str, object]]]:
    for name in (*code.co_names, *code.co_freevars):
        value = imported(names.get(name))
        if isinstance(value, ModuleType):
            yield from (each for inner in code.co_names for each in _code_of(imported(vars(value).get(inner))))
        elif name in names:
            yield from _code_of(value)
        else:
            yield from ((each, names) for each in _later_code(names) if each.co_name == name)


def _later_code(names: dict[str, object]) -> Iterator[CodeType]:
    """Yield the functions and classes of a module that is being imported, also from below the current line."""
    frame: Any = sys._getframe()
    while frame is not None:
        if frame.f_code.co_name == "<module>" and frame.f_globals.get("__name__") == names.get("__name__"):
            yield from (each for each in frame.f_code.co_consts if isinstance(each, CodeType))
        frame = frame.f_back


def _received(code: CodeType, names: dict[str, object]) -> Iterator[object]:
    """Yield the objects that the first argument of each `receive` names."""
    values: list[Any] | None = None  # the parts of the argument so far, as in `Paid | shop.Lost`; None outside of one
    for each in dis.get_instructions(code):
        is_attribute = each.opname in ("LOAD_ATTR", "LOAD_METHOD")
        if is_attribute and each.argval == "receive":
            values = []
        elif values is None or each.opname in ("BINARY_OP", "PUSH_NULL", "EXTENDED_ARG"):
            continue
        elif each.opname in ("LOAD_GLOBAL", "LOAD_DEREF"):
            if not values and each.argval not in names:
                _check_is_not_later(each, code, names)
            values.append(imported(names.get(each.argval)))
        elif is_attribute and values:
            values[-1] = getattr(values[-1], each.argval, None)
        else:
            yield from message_classes(tuple(values))
            values = None


def _check_is_not_later(load: dis.Instruction, code: CodeType, names: dict[str, object]) -> None:
    """Raise NameError if an instruction loads a class that its module defines only further down."""
    if any(each.co_name == load.argval for each in _later_code(names)):
        line, _ = start_of(load)
        fix = "define it before this class"
        raise NameError(f"{code.co_filename}:{line}: the signal {load.argval} is defined later in the file: {fix}")
