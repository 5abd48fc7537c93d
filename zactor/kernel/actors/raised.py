"""Finds the places where zactor has raised an error, and the errors that it wraps. `debug/wording.py` needs them."""

from __future__ import annotations

import traceback
from typing import NamedTuple, TypeVar
from weakref import WeakKeyDictionary

from zactor.errors import Failure, is_own_file, is_own_module

F = TypeVar("F", bound=Failure)

_DEPTH_MAX = 64


class RaisedError(NamedTuple):
    """The text of an error, and the line of zactor that has raised it."""

    text: str
    file: str
    line: int


_quoted: WeakKeyDictionary[BaseException, list[RaisedError]] = WeakKeyDictionary()
"""The notes of `quoting`. An attribute would be stored with the failure, and `__cause__` would keep frames alive."""


def quoting(error: BaseException, failure: F) -> F:
    """Note that the text of `error` is part of a `failure` that is sent or raised elsewhere. Return `failure`."""
    _quoted[failure] = raised_errors(error)
    return failure


def remember_places(error: BaseException) -> None:
    """Let `raised_errors` find the places of one of zactor's errors even after its traceback is dropped."""
    if _may_have_note(error):
        _quoted[error] = raised_errors(error)


def raised_errors(error: BaseException | None) -> list[RaisedError]:
    """Return `error` and the errors that it wraps, outermost first, up to the first that zactor has not raised."""
    found: list[RaisedError] = []
    while error is not None and len(found) < _DEPTH_MAX:
        if _may_have_note(error) and error in _quoted:
            return found + _quoted[error]
        if error.__traceback__ is None:
            break
        *_, (frame, line) = traceback.walk_tb(error.__traceback__)
        if not (is_own_file(frame.f_code.co_filename) and error.args and isinstance(error.args[0], str)):
            break
        found.append(RaisedError(error.args[0], frame.f_code.co_filename, line))
        error = error.__context__  # `from None` only hides the context
    return found


def _may_have_note(error: BaseException) -> bool:
    kind = type(error)
    # A user's class may have no hash. Neither has the subclass of it that a replay makes in one of zactor's modules.
    return is_own_module(str(kind.__module__)) and kind.__hash__ is BaseException.__hash__
