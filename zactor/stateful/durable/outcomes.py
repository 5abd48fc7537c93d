"""Results of steps as bytes, from which every replay makes the same objects. Pure.

`stored_errors.py` does the same for exceptions.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from zactor.errors import Failure, TooLarge
from zactor.table import NOTED_SIZE_MAX, ROW_SIZE_MAX
from zactor.values.storing.stored import Unkeepable, dumps
from zactor.values.wire.notes import own_size

VALUE_SIZE_MAX = 900 << 10
"""The most bytes of a result, an answer or a signal. The value is a part of one row, which has at most 1 MiB."""


class NotStorable(Failure):
    """The return value of a step, or an item that was passed to `emit`, cannot be stored.

    If a step's result caused this error, the step's function has already run, and is not retried.
    """


def stored_value(value: Any, what: str, encode: Callable[[object], bytes] = dumps) -> bytes:
    """Encode a value. Raises `NotStorable` and `TooLarge`, whose texts begin with `what`."""
    try:
        content = encode(value)
    except Unkeepable as problem:
        raise NotStorable(f"{what} cannot be stored: {str(problem).partition(', or let a plain')[0]}") from None
    if len(content) <= VALUE_SIZE_MAX:
        return content
    size = own_size(content)
    size_max = VALUE_SIZE_MAX
    if size <= size_max:  # the notes must fit into the row, too
        size = len(content)
        size_max += NOTED_SIZE_MAX - ROW_SIZE_MAX
    if size > size_max:
        hint = "store it elsewhere, and pass on where it is"
        raise TooLarge(f"{what} has {size:,} bytes, and at most {size_max:,} are stored: {hint}")
    return content
