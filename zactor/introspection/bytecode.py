"""Reads the bytecode of methods, to find out how the methods use `self`, their parameters and `super()`."""

from __future__ import annotations

import dis
import inspect
import itertools
from collections.abc import Iterator
from types import CodeType
from typing import Any, NamedTuple

from zactor.introspection.members import function_in

_ATTRIBUTE_LOADS = ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR")
_STATEMENT_ENDS = ("POP_", "STORE_", "RETURN_")


class AttributeUse(NamedTuple):
    """A read or an assignment of an attribute of `self`. `owner` is the class whose `__init__` leads to this use."""

    name: str
    is_assigned: bool
    owner: type


def uses_in_init(kind: type, owners: list[type]) -> Iterator[AttributeUse]:
    """Yield each use of an attribute of `self` while an object of `kind` is made, in the order of the source.

    `owners` are the classes that have an `__init__`, in the order of the MRO. Calls of a base's `__init__`, and of the
    methods and properties of `self`, are followed. In a method that uses `getattr` or the like, each constant text
    counts as a read.
    """
    seen: set[CodeType] = set()
    waiting = list(owners)

    def of_next_init() -> Iterator[AttributeUse]:
        if waiting:
            owner = waiting.pop(0)
            yield from of_method(vars(owner)["__init__"], owner)

    def of_method(member: Any, owner: type) -> Iterator[AttributeUse]:
        code = code_of(member)
        if code is None or code in seen or not code.co_argcount:
            return
        seen.add(code)
        # A call runs after its arguments, so its uses are yielded at the end of the statement.
        calls: list[Iterator[AttributeUse]] = []
        is_self = False  # the last instruction has loaded `self`
        for each in dis.get_instructions(code):
            if each.opname.startswith(_STATEMENT_ENDS):
                for call in calls:
                    yield from call
                calls.clear()
            if each.opname in _ATTRIBUTE_LOADS and each.argval == "__init__":
                calls.append(of_next_init())
            elif is_self and each.opname in (*_ATTRIBUTE_LOADS, "STORE_ATTR"):
                yield AttributeUse(each.argval, each.opname == "STORE_ATTR", owner)
                calls.append(of_method(inspect.getattr_static(kind, each.argval, None), owner))
            elif each.opname == "LOAD_CONST" and isinstance(each.argval, str) and _reads_by_name(code):
                yield AttributeUse(each.argval, False, owner)
            if each.opname not in ("COPY", "EXTENDED_ARG"):  # `self.limit *= 2` copies `self`
                is_self = _loaded_variables(each)[-1:] == code.co_varnames[:1]

    while waiting:
        yield from of_next_init()


def _reads_by_name(code: CodeType) -> bool:
    return not {"getattr", "hasattr", "vars", "__dict__"}.isdisjoint(code.co_names)


def code_of(member: Any) -> CodeType | None:
    """Return the code of a function, or of a property's getter, below its decorators; None for any other member."""
    function = member.fget if isinstance(member, property) else function_in(member)
    return getattr(inspect.unwrap(function), "__code__", None) if inspect.isfunction(function) else None


def ignores(function: Any, parameter: str) -> bool:
    """Return whether a function certainly never reads the parameter with this name."""
    code = code_of(function)
    if code is None or parameter in code.co_cellvars or not {"locals", "vars"}.isdisjoint(code.co_names):
        return False
    return not any(parameter in _loaded_variables(each) for each in dis.get_instructions(code))


def _loaded_variables(instruction: dis.Instruction) -> tuple[str, ...]:
    if "LOAD_FAST" not in instruction.opname and instruction.opname != "LOAD_DEREF":
        return ()
    return (instruction.argval,) if isinstance(instruction.argval, str) else tuple(instruction.argval)


def line_of_dropped_super_call(function: Any, name: str) -> int | None:
    """Return the line at which a function calls `super().NAME(...)` and discards the result, or None."""
    code = code_of(function)
    if code is None or "super" not in code.co_names:
        return None
    instructions = list(dis.get_instructions(code))
    # The instructions of an attribute and of its call begin at the same place of the source.
    starts = {
        _start_of(each)
        for index, each in enumerate(instructions)
        if each.opname in _ATTRIBUTE_LOADS and each.argval == name and _follows_super(instructions, index)
    }
    for call, after in itertools.pairwise(instructions):
        if call.opname.startswith("CALL") and after.opname == "POP_TOP" and (start := _start_of(call)) in starts:
            line, column = start
            return None if column is None else line
    return None


def _start_of(instruction: dis.Instruction) -> tuple[int | None, int | None]:
    positions = instruction.positions
    return (None, None) if positions is None else (positions.lineno, positions.col_offset)


def _follows_super(instructions: list[dis.Instruction], index: int) -> bool:
    """Return whether the expression of an instruction begins with the name `super`."""
    start = _start_of(instructions[index])
    return any(each.argval == "super" and _start_of(each) == start for each in instructions[:index])
