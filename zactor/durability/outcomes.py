"""Results and exceptions of steps as bytes, from which every replay makes the same objects. Pure.

An exception keeps its class, and those of its arguments and attributes that can be stored. One whose class is gone
becomes its nearest base.
"""

from __future__ import annotations

import contextlib
from typing import Any

from zactor.errors import Failure, TooLarge
from zactor.values.classes import class_named
from zactor.values.stored import Unkeepable, dumps, loads
from zactor.values.text import readable

VALUE_SIZE_MAX = 900 << 10
"""Bytes of a result, an answer or a signal. It is a part of one row of a table, which has at most 1 MiB."""

TEXT_LENGTH_MAX = 10_000
PART_SIZE_MAX = 16 << 10
"""Bytes of the arguments of an exception, and of each of its attributes. Larger ones are left out."""

ATTRIBUTES_MAX = 32


class NotStorable(Failure):
    """The result of a step cannot be stored. The step has run, and is not tried again."""


def stored_value(value: Any, what: str) -> bytes:
    """Encode a value. Raises `NotStorable` and `TooLarge`, whose texts begin with `what`."""
    try:
        content = dumps(value)
    except Unkeepable as problem:
        raise NotStorable(f"{what} cannot be stored: {str(problem).partition(', or let a plain')[0]}") from None
    if len(content) > VALUE_SIZE_MAX:
        hint = "store it elsewhere, and pass on where it is"
        raise TooLarge(f"{what} has {len(content):,} bytes, and at most {VALUE_SIZE_MAX:,} are stored: {hint}")
    return content


def stored_error(error: BaseException) -> bytes:
    """Encode any exception."""
    text = _text_of(error)
    classes = [(each.__module__, each.__qualname__) for each in type(error).__mro__ if issubclass(each, BaseException)]
    attributes = {name: _part(value) for name, value in list(vars(error).items())[:ATTRIBUTES_MAX]}
    arguments = error.__reduce__()[1] if type(error).__module__ == "builtins" else error.args  # has `filename`
    wire = error.wire if isinstance(error, Failure) else ""
    return dumps((classes, text, _part(arguments), {name: each for name, each in attributes.items() if each}, wire))


def error_from(content: bytes) -> BaseException:
    """Return a new exception like the one that was encoded. Its `__init__` may take anything, so it is not called."""
    classes, text, arguments, attributes, wire = loads(content)
    own = Failure.by_wire.get(wire) or class_named(*classes[0])
    for kind in (own, *(class_named(*each) for each in classes[1:])):
        with contextlib.suppress(Exception):  # the class is gone or has changed: its base comes next
            assert kind is not None
            assert issubclass(kind, BaseException)
            values = loads(arguments) if arguments and kind is own else (text,)
            base = next(each for each in kind.__mro__ if each.__module__ == "builtins")
            error: BaseException = base.__new__(kind, *values)
            base.__init__(error, *values)  # type: ignore[misc]
            for name, value in attributes.items():
                with contextlib.suppress(ValueError):
                    vars(error)[name] = loads(value)
            if _text_of(error) != text:  # its text was made of something that is not stored
                error.args = (text,)
            str(error)
            return error
    return RuntimeError(text)


def error_text(content: bytes) -> str:
    """Return the name and the text of an encoded exception. Its class is not needed."""
    classes, text, *_ = loads(content)
    name = classes[0][1].rpartition(".")[2]
    return f"{name}: {text}" if text else str(name)


def _text_of(error: BaseException) -> str:
    try:
        return readable(str(error))[:TEXT_LENGTH_MAX]
    except Exception:
        return type(error).__name__


def _part(value: Any) -> bytes:
    try:
        content = dumps(value)
    except Exception:
        return b""
    return content if len(content) <= PART_SIZE_MAX else b""
