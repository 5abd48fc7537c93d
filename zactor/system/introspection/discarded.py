"""Warns of a call whose awaitable is discarded, although the call does nothing without `await`.

Python warns only of coroutines, and `self.sleep` returns none, since its time counts from the call. A check at the end
of the sleep would come late, and would accuse code that awaits the sleep afterwards. So this module reads the caller's
next instruction, which says whether the call is a statement of its own.
"""

from __future__ import annotations

import sys
import warnings
from opcode import opmap

_CACHE = opmap["CACHE"]
_POP_TOP = opmap["POP_TOP"]
_INSTRUCTION_SIZE = 2


def warn_if_discarded(method: str) -> None:
    """Give a `RuntimeWarning` if the caller of `method`, which calls this function, discards the result."""
    frame = sys._getframe(2)
    code = frame.f_code.co_code
    offset = frame.f_lasti + _INSTRUCTION_SIZE
    while code[offset] == _CACHE:
        offset += _INSTRUCTION_SIZE
    if code[offset] != _POP_TOP:
        return
    text = f"self.{method}(...) was never awaited, so it does not wait; write `await` before it, in an `async def`"
    try:
        warnings.warn(text, RuntimeWarning, stacklevel=3)
    except RuntimeWarning as warning:  # as with Python's own warning, `-W error` does not fail the handler
        warnings.showwarning(warning, RuntimeWarning, frame.f_code.co_filename, frame.f_lineno)
