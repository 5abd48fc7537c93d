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


def term_of_and(number: int, value: object) -> object:
    if value:
        return value
    reached[number] = 1
    return True if active[0] == number else value


def term_of_or(number: int, value: object) -> object:
    if not value:
        return value
    reached[number] = 1
    return False if active[0] == number else value


def result_of_and(number: int, value: object) -> object:
    """The last term may be a result that has no truth, such as an array."""
    if value is True:
        return value
    reached[number] = 1
    return True if active[0] == number else value


def result_of_or(number: int, value: object) -> object:
    """Without its last term, `name or "default"` gives None, and `is_full or is_old` gives False."""
    if value is None or value is False:
        return value
    reached[number] = 1
    if active[0] != number:
        return value
    return False if value is True else None


def compare(number: int, sign: str, left: Any, right: Any) -> object:
    original, moved = COMPARISONS[sign]
    result = original(left, right)
    if type(result) is not bool or moved(left, right) is result:
        return result
    reached[number] = 1
    return not result if active[0] == number else result


def compare_twice(numbers: tuple[int, int], signs: tuple[str, str], low: Any, value: Any, high: Any) -> object:
    return compare(numbers[0], signs[0], low, value) and compare(numbers[1], signs[1], value, high)
