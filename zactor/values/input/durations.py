"""Converts the values of `Duration` settings to `Nanoseconds`, also in defaults and at any depth.

A timer takes a plain number for seconds. Only the class `Nanoseconds` tells the timer that a setting has another unit.
"""

from __future__ import annotations

import copy
import functools
import typing
from datetime import timedelta
from typing import Any

from zactor.units import Nanoseconds, Unit, parse_duration, timedelta_ns
from zactor.values.types.hints import type_hints
from zactor.values.types.shapes import arms_of, bare

_LISTINGS = ("__dataclass_fields__", "__struct_fields__", "_fields", "model_fields")


def has_durations(annotation: Any, seen: frozenset[type] = frozenset()) -> bool:
    """Return whether a value of this type can hold a `Duration`."""
    if _is_duration(annotation):
        return True
    kind = bare(annotation)
    if typing.get_args(kind):
        return any(has_durations(each, seen) for each in typing.get_args(kind))
    if not isinstance(kind, type) or kind in seen:
        return False
    return any(has_durations(each, seen | {kind}) for each in _fields(kind).values())


def with_durations(value: Any, annotation: Any) -> Any:
    """Return a value with `Nanoseconds` wherever its type says `Duration`. The given value is not modified."""
    for arm in arms_of(annotation):
        if _is_duration(arm) and value.__class__ in (int, timedelta):
            return Nanoseconds(timedelta_ns(value) if isinstance(value, timedelta) else value)
        if not _is_duration(arm) and has_durations(arm) and (found := _within(value, bare(arm))) is not value:
            return found
    return value


def _within(value: Any, kind: Any) -> Any:
    """Convert the durations in the fields or items of a value, and return the result as a copy."""
    origin = typing.get_origin(kind)
    arguments = typing.get_args(kind)
    if len(arms_of(kind)) > 1:
        return with_durations(value, kind)
    if typing.is_typeddict(kind):
        if not isinstance(value, dict):
            return value
        return {key: with_durations(each, _fields(kind).get(key)) for key, each in value.items()}
    if origin is None and isinstance(value, kind):
        timed = {name: each for name, each in _fields(kind).items() if has_durations(each)}
        fields = {name: with_durations(getattr(value, name), each) for name, each in timed.items()}
        if isinstance(value, tuple):
            return value._replace(**fields)  # type: ignore[attr-defined]
        if hasattr(value, "__struct_fields__"):
            return value.__replace__(**fields)
        value = copy.copy(value)
        for name, each in fields.items():
            object.__setattr__(value, name, each)  # the class may be frozen
        return value
    if value.__class__ is dict and len(arguments) == 2:
        return {key: with_durations(each, arguments[1]) for key, each in value.items()}
    if value.__class__ in (list, tuple, set, frozenset) and arguments:
        is_fixed = origin is tuple and arguments[-1] is not Ellipsis and len(arguments) == len(value)
        return value.__class__(map(with_durations, value, arguments if is_fixed else arguments[:1] * len(value)))
    return value


def _is_duration(annotation: Any) -> bool:
    extras = getattr(annotation, "__metadata__", ())
    return any(isinstance(each, Unit) and each.parse is parse_duration for each in extras)


@functools.lru_cache(1024)
def _fields(kind: type) -> dict[str, Any]:
    """Return the types of the fields of a dataclass, a struct, a named tuple, a typed dict or a pydantic model."""
    listings = (getattr(kind, each, None) for each in _LISTINGS)
    names = next((each for each in listings if isinstance(each, tuple | dict)), None)
    if names is None and not typing.is_typeddict(kind):
        return {}
    try:
        hints = type_hints(kind, include_extras=True)
    except (NameError, TypeError):  # for example, a class within a function names another local class
        return {}
    own = {name: hint for name, hint in hints.items() if typing.get_origin(hint) is not typing.ClassVar}
    return {name: hint for name, hint in own.items() if names is None or name in names}
