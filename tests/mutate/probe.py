"""The probes that the copy of the product calls at each condition. Each process of a test imports this module.

All processes of a worker map one file. Its first four bytes are the number of the mutant that is switched on, or 0. The
byte at a mutant's number becomes 1 when the mutant would have changed a value, whether it is on or not. So a process
that is started, forked or killed needs to do nothing to take part.
"""

from __future__ import annotations

import builtins
import mmap
import operator
import sys
from typing import Any

FILE = "/var/tmp/probes"
NAME = "_mutate_probe"
"""The name of this module in the copy, and among the builtins."""
FIRST_NUMBER = 4

COMPARISONS = {
    "<": (operator.lt, operator.le),
    "<=": (operator.le, operator.lt),
    ">": (operator.gt, operator.ge),
    ">=": (operator.ge, operator.gt),
}
"""Each comparison, and the same with its boundary moved."""

_before_result: dict[int, object] = {}
"""The result that an `and` or an `or` would have without its last term, while that term is evaluated."""

if __name__ == NAME:
    with open(FILE, "r+b") as file:
        reached = mmap.mmap(file.fileno(), 0)
    active = memoryview(reached)[:FIRST_NUMBER].cast("I")
    setattr(builtins, NAME, sys.modules[NAME])


def branch(never: int, always: int, value: object) -> bool:
    if value:
        reached[never] = 1
        return active[0] != never
    reached[always] = 1
    return active[0] == always


def term_of_and(number: int, value: object, result_number: int = 0) -> object:
    """`result_number` is the mutant of the next term, if that is the last one and its value is used."""
    if value:
        if result_number:
            _before_result[result_number] = value
        return value
    reached[number] = 1
    return True if active[0] == number else value


def term_of_or(number: int, value: object, result_number: int = 0) -> object:
    if not value:
        if result_number:
            _before_result[result_number] = value
        return value
    reached[number] = 1
    return False if active[0] == number else value


def result_of_and(number: int, value: object) -> object:
    return _result(number, value, _before_result.pop(number, True))


def result_of_or(number: int, value: object) -> object:
    return _result(number, value, _before_result.pop(number, False))


def _result(number: int, value: object, changed: object) -> object:
    """The last term may be a result that has no truth, such as an array."""
    if changed is not value:
        reached[number] = 1
    return changed if active[0] == number else value


def compare(number: int, sign: str, left: Any, right: Any) -> object:
    original, moved = COMPARISONS[sign]
    result = original(left, right)
    try:
        if type(result) is bool and moved(left, right) is result:
            return result
    except TypeError:
        pass  # an object may have `<` without `<=`, and then only the mutant raises
    reached[number] = 1
    return moved(left, right) if active[0] == number else result


class LeftOperand:
    """Takes the place of `a` and of `b` in `a < b < c`, so that Python still evaluates `c` only if `a < b`."""

    def __init__(self, number: int, value: object) -> None:
        self.number = number
        self.value = value

    def __lt__(self, right: object) -> object:
        return self._compare("<", right)

    def __le__(self, right: object) -> object:
        return self._compare("<=", right)

    def __gt__(self, right: object) -> object:
        return self._compare(">", right)

    def __ge__(self, right: object) -> object:
        return self._compare(">=", right)

    def _compare(self, sign: str, right: object) -> object:
        return compare(self.number, sign, self.value, right.value if type(right) is LeftOperand else right)
