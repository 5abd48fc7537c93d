"""Reads the bytecode of methods, to find out how the methods use `self`, their parameters, `super()` and names."""

from __future__ import annotations

import dis
import inspect
import itertools
import sys
from collections.abc import Collection, Iterator, KeysView
from types import CodeType
from typing import Any, NamedTuple

from zactor.system.introspection.members import function_in

_PLAIN_LOADS = ("LOAD_ATTR", "LOAD_METHOD")
_ATTRIBUTE_LOADS = (*_PLAIN_LOADS, "LOAD_SUPER_ATTR")
_STATEMENT_ENDS = ("POP_", "STORE_", "RETURN_")


class AttributeUse(NamedTuple):
    """A read or an assignment of an attribute of `self`. `owner` is the class whose `__init__` leads to this use."""

    name: str
    is_assigned: bool
    owner: type


class NamedUse(NamedTuple):
    """A read or an assignment of an attribute, with its line."""

    name: str
    line: int | None
    is_assigned: bool


def uses_in_init(kind: type, owners: list[type]) -> Iterator[AttributeUse]:
    """Yield each use of an attribute of `self` while an object of `kind` is made, in the order of the source.

    `owners` are the classes that have an `__init__`, in the order of the MRO. Calls of a base's `__init__`, and of the
    methods and properties of `self`, are followed. In a method that uses `getattr` or the like, each constant text
    counts as a read.
    """
    seen: set[CodeType] = set()
    waiting = list(owners)  # shared: an `__init__` that another one calls is not visited again at the end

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
                calls.append(of_next_init())  # taken as the next in the MRO, whichever base the source names
            elif is_self and each.opname in (*_ATTRIBUTE_LOADS, "STORE_ATTR"):
                yield AttributeUse(each.argval, each.opname == "STORE_ATTR", owner)
                calls.append(of_method(inspect.getattr_static(kind, each.argval, None), owner))
            elif each.opname == "LOAD_CONST" and isinstance(each.argval, str) and _reads_by_name(code):
                yield AttributeUse(each.argval, False, owner)
            if each.opname not in ("COPY", "EXTENDED_ARG"):  # `self.limit *= 2` copies `self`
                is_self = _loaded_variables(each)[-1:] == code.co_varnames[:1]

    while waiting:
        yield from of_next_init()


def uses_of(names: KeysView[str], code: CodeType, variable: str) -> Iterator[NamedUse]:
    """Yield each use of one of these attributes of a variable."""
    if not names.isdisjoint(code.co_names):
        for load, use in itertools.pairwise(dis.get_instructions(code)):
            is_attribute = use.opname in (*_PLAIN_LOADS, "STORE_ATTR")
            if is_attribute and use.argval in names and loads(load, variable):
                line, _ = start_of(use)
                yield NamedUse(use.argval, line, use.opname == "STORE_ATTR")
    for inner in closures_over(variable, code):
        yield from uses_of(names, inner, variable)


def calls_with(variable: str, names: Collection[tuple[str, str]], code: CodeType) -> Iterator[tuple[str, str, int]]:
    """Yield each call `Class.name(variable, ...)` for one of these pairs of names: class, name and line."""
    if any(name in code.co_names for _, name in names):
        instructions = [each for each in dis.get_instructions(code) if each.opname not in ("PUSH_NULL", "EXTENDED_ARG")]
        call_starts = {start_of(each) for each in instructions if each.opname.startswith("CALL")}
        for index in range(len(instructions) - 3):
            owner, member, first, after = instructions[index : index + 4]
            is_member = owner.opname in ("LOAD_GLOBAL", "LOAD_DEREF") and member.opname in _PLAIN_LOADS
            if not is_member or (owner.argval, member.argval) not in names:
                continue
            loaded = _loaded_variables(first)
            is_whole = len(loaded) > 1 or after.opname not in _PLAIN_LOADS  # else the argument is `variable.attribute`
            _, column = start_of(owner)
            is_called = column is not None and start_of(owner) in call_starts  # a call begins where its function does
            if loaded[:1] == (variable,) and is_whole and is_called:
                line, _ = start_of(member)
                yield owner.argval, member.argval, line or code.co_firstlineno
    for inner in closures_over(variable, code):
        yield from calls_with(variable, names, inner)


def _reads_by_name(code: CodeType) -> bool:
    return not {"getattr", "hasattr", "vars", "__dict__"}.isdisjoint(code.co_names)


def code_of(member: Any) -> CodeType | None:
    """Return the code of a function, or of a property's getter, below its decorators; None for any other member."""
    function = member.fget if isinstance(member, property) else function_in(member)
    return getattr(inspect.unwrap(function), "__code__", None) if inspect.isfunction(function) else None


def ignores(function: Any, parameter: str) -> bool:
    """Return whether a function certainly never reads the parameter with this name."""
    code = code_of(function)
    # A cell variable may be read by an inner function, whose code is not searched.
    if code is None or parameter in code.co_cellvars or not {"locals", "vars"}.isdisjoint(code.co_names):
        return False
    return not any(parameter in _loaded_variables(each) for each in dis.get_instructions(code))


def line_of_dropped_super_call(function: Any, name: str) -> int | None:
    """Return the line at which a function calls `super().NAME(...)` and discards the result, or None."""
    code = code_of(function)
    if code is None or "super" not in code.co_names:
        return None
    instructions = list(dis.get_instructions(code))
    # The instructions of `super`, of the attribute and of the call all begin at the same place of the source.
    of_super = {start_of(each) for each in instructions if each.argval == "super"}
    of_name = {start_of(each) for each in instructions if each.opname in _ATTRIBUTE_LOADS and each.argval == name}
    starts = of_super & of_name
    for call, after in itertools.pairwise(instructions):
        if call.opname.startswith("CALL") and after.opname == "POP_TOP" and (start := start_of(call)) in starts:
            line, column = start
            return None if column is None else line
    return None


def code_names(kind: type, name: str) -> bool:
    """Return whether a method of a class, or a function of the class's module, has this name in its code.

    A use in another module, or by `getattr`, is not seen.
    """
    own = [base for base in kind.__mro__ if not base.__module__.startswith("zactor.")]
    holders = (*own, *filter(None, (sys.modules.get(base.__module__) for base in own)))
    members = (function_in(each) for holder in holders for each in vars(holder).values())
    functions = (inspect.unwrap(each) for each in members if inspect.isfunction(each))
    return any(name in names_in(each.__code__) for each in functions if inspect.isfunction(each))


def names_in(code: CodeType) -> set[str]:
    """Return the names of the attributes and globals in some code, with those in its inner functions."""
    inner = (names_in(each) for each in code.co_consts if isinstance(each, CodeType))
    return set(code.co_names).union(*inner)


# --- single instructions
def loads(instruction: dis.Instruction, variable: str) -> bool:
    """Return whether an instruction leaves a variable on the top of the stack."""
    return _loaded_variables(instruction)[-1:] == (variable,)


def _loaded_variables(instruction: dis.Instruction) -> tuple[str, ...]:
    """Return the variables that an instruction puts on the stack. Newer Pythons load two at once."""
    if "LOAD_FAST" not in instruction.opname and instruction.opname != "LOAD_DEREF":
        return ()
    return (instruction.argval,) if isinstance(instruction.argval, str) else tuple(instruction.argval)


def start_of(instruction: dis.Instruction) -> tuple[int | None, int | None]:
    """Return the line and the column at which the expression of an instruction begins."""
    positions = instruction.positions
    return (None, None) if positions is None else (positions.lineno, positions.col_offset)


def closures_over(variable: str, code: CodeType) -> Iterator[CodeType]:
    """Yield the inner functions and comprehensions of some code that see one of its variables."""
    return (each for each in code.co_consts if isinstance(each, CodeType) and variable in each.co_freevars)
