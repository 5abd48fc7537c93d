"""`same` says whether two values are the same in all their parts, and `fits` whether a value has a type."""

from __future__ import annotations

import contextlib
import datetime
import decimal
import enum
import typing
from collections import deque
from collections.abc import Collection, Mapping
from typing import Any

from zactor.values.classes import attributes_in, field_names, fields_in, generic_of
from zactor.values.shapes import (
    arms_of,
    class_of,
    is_array_type,
    is_model,
    is_typed_dict,
    item_types,
    pair_types,
    resolved,
    types_of,
)
from zactor.values.times import zone_of

COLLECTIONS = (list, tuple, set, frozenset)
"""Types whose values are accepted for each other: a list in a `tuple` field does no harm."""


def same(one: Any, other: Any) -> bool:
    """Return whether two values are equal and of one type, in all their parts. NaN is the same as NaN."""
    kind = one.__class__
    if one is other or kind is not other.__class__:
        return one is other
    if kind is str or kind is int:
        return bool(one == other)
    if kind is float or kind is decimal.Decimal:
        return str(one) == str(other)
    if isinstance(one, datetime.datetime | datetime.time):
        return one.isoformat() == other.isoformat() and (one.fold, zone_of(one)) == (other.fold, zone_of(other))
    if field_names(kind) is not None and not isinstance(one, enum.Enum):
        return _same_by_name(fields_in(one), fields_in(other)) and _same_attributes(one, other)
    if isinstance(one, dict):
        return same([*one.items()], [*other.items()])
    if isinstance(one, list | tuple | deque):
        return len(one) == len(other) and all(map(same, one, other))
    if isinstance(one, set | frozenset):
        theirs = {each: each for each in other}
        return one == other and all(same(each, theirs[each]) for each in one)
    if is_array_type(kind) and not one.dtype.hasobject:
        return bool((one.dtype, one.shape, one.tobytes()) == (other.dtype, other.shape, other.tobytes()))
    with contextlib.suppress(Exception):  # arrays compare by item, and raise if their shapes differ
        equal = one == other
        return bool(equal.all() and one.shape == other.shape if hasattr(equal, "all") else equal)
    return False


def _same_by_name(one: dict[str, Any], other: dict[str, Any]) -> bool:
    return one.keys() == other.keys() and all(same(item, other[name]) for name, item in one.items())


def _same_attributes(one: Any, other: Any) -> bool:
    """Compare the attributes beside the fields. Of a lock or another object without `==` only the type counts."""
    ours, theirs = (
        {name: type(item) if is_handle(item) else item for name, item in attributes_in(each).items()}
        for each in (one, other)
    )
    return _same_by_name(ours, theirs)


def is_handle(value: Any) -> bool:
    """Return whether an object is equal only to itself, as a connection is: no copy can stand for it."""
    kind = value.__class__
    return kind.__eq__ is object.__eq__ and field_names(kind) is None and not isinstance(value, enum.Enum)


def fits(annotation: Any, value: Any) -> bool:
    """Return whether a value has a type. The fields of a model are not looked at: its validators decide on them."""
    kind = resolved(annotation)
    own = class_of(kind)
    if len(arms := arms_of(kind)) > 1:
        return any(fits(arm, value) for arm in arms)
    if own is typing.Literal:
        return any(same(value, each) for each in typing.get_args(kind))
    if own is Any or not isinstance(own, type) or getattr(own, "_is_protocol", False):
        return True
    if is_typed_dict(own):
        return isinstance(value, dict) and all(
            fits(type_, value[n]) for n, type_ in types_of(kind).items() if n in value
        )
    if is_model(own):
        return isinstance(value, generic_of(own))
    if not isinstance(value, COLLECTIONS if own in COLLECTIONS else int | float if own is float else own):
        return False
    if field_names(own) is not None:
        return all(fits(type_, getattr(value, name, None)) for name, type_ in types_of(kind).items())
    if own is kind or not isinstance(value, Collection):
        return True
    if isinstance(value, Mapping) and issubclass(own, Mapping):
        key, item = pair_types(kind)
        return all(fits(key, each) and fits(item, other) for each, other in value.items())
    parts = item_types(kind, len(value))
    return len(parts) == len(value) and all(map(fits, parts, value))
