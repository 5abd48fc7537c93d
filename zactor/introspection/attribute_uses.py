"""Answers "where does a method use one of these attributes of `self`?", from the method's bytecode."""

from __future__ import annotations

import dis
import itertools
from collections.abc import Collection, Iterator, KeysView
from types import CodeType

_ATTRIBUTE_LOADS = ("LOAD_ATTR", "LOAD_METHOD")


def uses_of(names: KeysView[str], code: CodeType, variable: str) -> Iterator[tuple[str, int | None, bool]]:
    """Yield each use of one of these attributes of a variable: name, line, and whether the use assigns."""
    if not names.isdisjoint(code.co_names):
        for load, use in itertools.pairwise(dis.get_instructions(code)):
            is_attribute = use.opname in ("LOAD_ATTR", "LOAD_METHOD", "STORE_ATTR")
            if is_attribute and use.argval in names and loads(load, variable):
                yield use.argval, use.positions.lineno if use.positions else None, use.opname == "STORE_ATTR"
    for inner in closures_over(variable, code):
        yield from uses_of(names, inner, variable)


def calls_with(variable: str, names: Collection[tuple[str, str]], code: CodeType) -> Iterator[tuple[str, str, int]]:
    """Yield each call `Class.name(variable, ...)` for one of these pairs of names: class, name and line."""
    if any(name in code.co_names for _, name in names):
        instructions = [each for each in dis.get_instructions(code) if each.opname not in ("PUSH_NULL", "EXTENDED_ARG")]
        for owner, member, first, after in zip(*(instructions[start:] for start in range(4)), strict=False):
            is_member = owner.opname in ("LOAD_GLOBAL", "LOAD_DEREF") and member.opname in _ATTRIBUTE_LOADS
            if not is_member or (owner.argval, member.argval) not in names:
                continue
            if "LOAD_FAST" in first.opname and isinstance(first.argval, tuple):  # two variables at once
                is_given = first.argval[0] == variable
            else:
                is_given = loads(first, variable) and after.opname not in _ATTRIBUTE_LOADS
            if is_given and _is_called(owner, instructions):
                yield owner.argval, member.argval, (member.positions and member.positions.lineno) or code.co_firstlineno
    for inner in closures_over(variable, code):
        yield from calls_with(variable, names, inner)


def _is_called(first: dis.Instruction, instructions: list[dis.Instruction]) -> bool:
    """Return whether a call begins at the same place of the source as the instruction `first`."""
    calls = (each.positions for each in instructions if each.opname.startswith("CALL"))
    place = first.positions
    starts = {(each.lineno, each.col_offset) for each in calls if each is not None}
    return place is not None and place.col_offset is not None and (place.lineno, place.col_offset) in starts


def loads(instruction: dis.Instruction, variable: str) -> bool:
    """Return whether an instruction leaves a variable on the top of the stack."""
    if "LOAD_FAST" not in instruction.opname and instruction.opname != "LOAD_DEREF":
        return False
    names = instruction.argval  # newer Pythons load two variables at once
    return bool(variable == (names if isinstance(names, str) else names[-1]))


def closures_over(variable: str, code: CodeType) -> Iterator[CodeType]:
    """Yield the inner functions and comprehensions of some code that see one of its variables."""
    return (each for each in code.co_consts if isinstance(each, CodeType) and variable in each.co_freevars)
