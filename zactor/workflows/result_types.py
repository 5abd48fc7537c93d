"""Notices that a step or an ask declares another type than the result in a history has. Pure.

A step has returned `"fraud"`, and the new code returns and expects `Verdict.FRAUD`. A replay would give it the text,
and the order would be shipped. To compare each result with its annotation would refuse code that has not changed, since
nobody enforces annotations. So a command keeps a checksum of the declared type, and the rule is that of a field: only
if the type has changed does the stored value have to fit it. The keys of a `TypedDict` are part of its type.
"""

from __future__ import annotations

import functools
import typing
from collections.abc import Collection, Iterator, Mapping
from types import FunctionType, SimpleNamespace
from typing import Any, NamedTuple

from crc32c import crc32c

from zactor.message import Message
from zactor.values.changes import type_text
from zactor.values.comparing import fits
from zactor.values.shapes import arms_of, class_of, hints_of, is_typed_dict, item_types, pair_types, resolved, types_of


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
        # The types of the parameters are left out, since they may be imported only for type checkers.
        only_result = SimpleNamespace(__annotations__={"return": function.__annotations__["return"]})
        return _with_checksum(typing.get_type_hints(only_result, function.__globals__)["return"])
    except Exception:  # an annotation may be missing, or be any expression
        return _UNDECLARED


plain_result_type = functools.lru_cache(maxsize=4096)(_read_result_type)


@functools.lru_cache(maxsize=4096)
def answer_type_of(kind: type[Message[Any]]) -> ResultType:
    """Return the type of the answer to a message."""
    return _with_checksum(kind.answer)


def _with_checksum(annotation: Any) -> ResultType:
    if annotation is Any:
        return _UNDECLARED
    text = " ".join([type_text(annotation), *sorted(_declared_keys(annotation, []))])
    return ResultType(annotation, crc32c(text.encode()) % 0xFFFF + 1)


def _declared_keys(annotation: Any, seen: list[Any]) -> Iterator[str]:
    """Yield a text for each key of each `TypedDict` in a type. A type may contain itself, hence `seen`."""
    try:
        kind = resolved(annotation)
        keys = types_of(kind) if is_typed_dict(class_of(kind)) else {}
    except Exception:  # an annotation may be any expression
        return
    if kind in seen:
        return
    seen.append(kind)
    for name, part in keys.items():
        yield f"{name}:{type_text(part)}:{_is_required(class_of(kind), name)}"
    for part in (*keys.values(), *typing.get_args(kind)):
        yield from _declared_keys(part, seen)


def _is_required(kind: Any, name: str) -> bool:
    """Return whether a `TypedDict` needs a key. The class itself misses a marker in an annotation that is a text."""
    marker: object = typing.get_origin(hints_of(kind)[name])
    return marker is typing.Required or (marker is not typing.NotRequired and name in kind.__required_keys__)


def _missing_key(annotation: Any, value: Any) -> str:
    """Return a key that a value lacks which otherwise fits its type, or "".

    An optional key counts beside a stored key that the type does not have, since that looks like a rename.
    """
    kind = resolved(annotation)
    if len(arms := arms_of(kind)) > 1:
        missing = [_missing_key(arm, value) for arm in arms if fits(arm, value)]
        return missing[0] if missing and all(missing) else ""
    if is_typed_dict(class_of(kind)):
        keys = types_of(kind)
        has_unknown = not value.keys() <= keys.keys()
        for name in keys:
            if name not in value and (has_unknown or _is_required(class_of(kind), name)):
                return name
        parts = [(keys[name], value[name]) for name in keys if name in value]
    elif not isinstance(value, Collection) or not any(_declared_keys(kind, [])):
        return ""
    elif isinstance(value, Mapping):
        parts = [(pair_types(kind)[1], each) for each in value.values()]
    else:
        parts = list(zip(item_types(kind, len(value)), value, strict=False))
    return next(filter(None, (_missing_key(part, each) for part, each in parts)), "")


def misfit_of(name: str, annotation: Any, value: object) -> str:
    """Return why a stored result does not have the new type of the command `name`, or ""."""
    try:
        if fits(annotation, value):
            key = _missing_key(annotation, value)
            hint = "declare the old keys and the new ones as `NotRequired`, and handle both in the run"
            return f"the result of `{name}` is stored without the key {key!r}: {hint}" if key else ""
    except (NameError, TypeError):  # a part of the type exists only for type checkers
        return ""
    old = type(value).__name__.replace("NoneType", "None")
    new = type_text(annotation).replace("NoneType", "None")
    hint = f"let its type be {old} | {new}, and handle both in the run"
    return f"the result of `{name}` is stored as {old}, and is {new} now: {hint}"
