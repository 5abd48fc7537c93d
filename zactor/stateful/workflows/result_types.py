"""Notices that a step or an ask declares another type than the result in a history has. Pure.

A step has returned `"fraud"`, and the new code returns and expects `Verdict.FRAUD`. A replay would give it the text,
and the order would be shipped. To compare each result with its annotation would refuse code that has not changed, since
nobody enforces annotations. So a command keeps a checksum of the declared type, and the rule is that of a field: only
if the type has changed does the stored value have to fit it. The keys of a `TypedDict` are part of its type.
"""

from __future__ import annotations

import functools
from types import FunctionType
from typing import Any, NamedTuple

from zactor.message import Message
from zactor.system.checksum import crc32c
from zactor.values.storing.typed_dicts import key_misfit, keys_in, may_fit
from zactor.values.types.hints import known_type, written_annotations
from zactor.values.types.shapes import bare, type_text


class ResultType(NamedTuple):
    """A declared type, and its checksum for the history. The checksum of `Any` is 0, which takes one byte."""

    annotation: Any
    checksum: int


_UNDECLARED = ResultType(Any, 0)


def result_type_of(function: FunctionType | None) -> ResultType:
    """Return the type that the function of a step declares."""
    if function is None:
        return _UNDECLARED
    if function.__closure__:  # a cache would keep the variables of its run alive
        return _read_result_type(function)
    return plain_result_type(function)


def _read_result_type(function: FunctionType) -> ResultType:
    try:
        return _with_checksum(known_type(written_annotations(function)["return"], function.__globals__))
    except Exception:  # an annotation may be missing, or be any expression
        return _UNDECLARED


plain_result_type = functools.lru_cache(maxsize=4096)(_read_result_type)


@functools.lru_cache(maxsize=4096)
def answer_type_of(kind: type[Message[Any]]) -> ResultType:
    """Return the type of the answer to a message."""
    return _with_checksum(kind.answer)


def _with_checksum(annotation: Any) -> ResultType:
    if bare(annotation) is Any:
        return _UNDECLARED
    keys = (
        f"{name}:{text}:{is_required}"
        for declared in keys_in(annotation).values()
        for name, (text, is_required) in declared.items()
    )
    text = " ".join([type_text(annotation), *sorted(keys)])
    return ResultType(annotation, crc32c(text.encode()) % 0xFFFF + 1)


def misfit_of(name: str, annotation: Any, value: object) -> str:
    """Return why a stored result does not have the new type of the command `name`, or ""."""
    if misfit := key_misfit(annotation, value, {}, may_have_more=True):
        return f"the result of `{name}` {misfit}"
    if may_fit(annotation, value):
        return ""
    old = type(value).__name__.replace("NoneType", "None")
    new = type_text(annotation).replace("NoneType", "None")
    hint = f"let its type be {old} | {new}, and handle both in the run"
    return f"the result of `{name}` is stored as {old}, and is {new} now: {hint}"
