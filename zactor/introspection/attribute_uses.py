"""Answers "where does a method use one of these attributes of `self`?", from the method's bytecode."""

from __future__ import annotations

import dis
import itertools
from collections.abc import Iterator, KeysView
from types import CodeType


def uses_of(names: KeysView[str], code: CodeType, variable: str) -> Iterator[tuple[str, int | None, bool]]:
    """Yield each use of one of these attributes of a variable: name, line, and whether the use assigns."""
    if not names.isdisjoint(code.co_names):
        for load, use in itertools.pairwise(dis.get_instructions(code)):
            is_attribute = use.opname in ("LOAD_ATTR", "LOAD_METHOD", "STORE_ATTR")
            if is_attribute and use.argval in names and loads(load, variable):
                yield use.argval, use.positions.lineno if use.positions else None, use.opname == "STORE_ATTR"
    for inner in closures_over(variable, code):
        yield from uses_of(names, inner, variable)


def loads(instruction: dis.Instruction, variable: str) -> bool:
    """Return whether an instruction leaves a variable on the top of the stack."""
    if "LOAD_FAST" not in instruction.opname and instruction.opname != "LOAD_DEREF":
        return False
    names = instruction.argval  # newer Pythons load two variables at once
    return bool(variable == (names if isinstance(names, str) else names[-1]))


def closures_over(variable: str, code: CodeType) -> Iterator[CodeType]:
    """Yield the inner functions and comprehensions of some code that see one of its variables."""
    return (each for each in code.co_consts if isinstance(each, CodeType) and variable in each.co_freevars)
