"""Two strict tests: `same` compares two values in all their parts, and `fits` checks a value against a type."""

from __future__ import annotations

import contextlib
import datetime
import decimal
import enum
import typing
from collections import defaultdict, deque
from collections.abc import Collection, Mapping
from typing import Any

from zactor.values.arrays import tensors
from zactor.values.storing.times import zone_of
from zactor.values.types.classes import attributes_in, field_names, fields_in, generic_of
from zactor.values.types.shapes import (
    arms_of,
    class_of,
    is_array_type,
    is_model,
    is_tensor,
    is_typed_dict,
    item_types,
    pair_types,
    resolved,
    types_of,
)

COLLECTIONS = (list, tuple, set, frozenset)
"""The classes whose values are accepted in place of each other: a list in a `tuple` field does no harm."""


def same(one: Any, other: Any) -> bool:
    """Return whether two values are equal and of the same class, in all their parts. NaN is the same as NaN.

    This is stricter than `==`: 1 differs from 1.0, and the order of keys, a zone and a `maxlen` count.
    """
    kind = one.__class__
    if one is other or kind is not other.__class__:
        return one is other
    if kind is str or kind is int:
        return bool(one == other)
    if kind is float or kind is decimal.Decimal:
        return str(one) == str(other)  # unlike `==`, this finds NaN equal, and tells -0.0 from 0.0 and 1.10 from 1.1
    if isinstance(one, datetime.datetime | datetime.time):
        return one.isoformat() == other.isoformat() and (one.fold, zone_of(one)) == (other.fold, zone_of(other))
    if field_names(kind) is not None and not isinstance(one, enum.Enum):
        has_same_fields = _same_by_name(fields_in(one), fields_in(other))
        return has_same_fields and _same_by_name(_compared_attributes(one), _compared_attributes(other))
    if isinstance(one, deque) and one.maxlen != other.maxlen:
        return False
    if isinstance(one, defaultdict) and _are_other_classes(one.default_factory, other.default_factory):
        return False
    if isinstance(one, dict):
        return same([*one.items()], [*other.items()])
    if isinstance(one, list | tuple | deque):
        return len(one) == len(other) and all(map(same, one, other))
    if isinstance(one, set | frozenset):
        theirs = {each: each for each in other}  # finds the equal item, which may have another class
        return one == other and all(same(each, theirs[each]) for each in one)
    if tensors.is_plain(one) and tensors.is_plain(other):
        return tensors.header_of(one) == tensors.header_of(other) and tensors.view_of(one) == tensors.view_of(other)
    if is_array_type(kind) and not is_tensor(one) and not one.dtype.hasobject:
        return bool((one.dtype, one.shape, one.tobytes()) == (other.dtype, other.shape, other.tobytes()))
    with contextlib.suppress(Exception):  # arrays compare by item, and raise if their shapes differ
        equal = one == other
        if hasattr(equal, "all"):
            return bool(equal.all() and one.shape == other.shape)
        return bool(equal)
    return False


def _are_other_classes(one: Any, other: Any) -> bool:
    """Return whether two factories are known to differ. Functions are not, since two of them may do the same."""
    return one is not other and all(isinstance(each, type | None) for each in (one, other))


def _same_by_name(one: dict[str, Any], other: dict[str, Any]) -> bool:
    return one.keys() == other.keys() and all(same(item, other[name]) for name, item in one.items())


def _compared_attributes(value: Any) -> dict[str, Any]:
    """Return the attributes that an object has beside its fields. For a handle, only the class counts."""
    return {name: type(item) if is_handle(item) else item for name, item in attributes_in(value).items()}


def is_handle(value: Any) -> bool:
    """Return whether an object's class has no `==` of its own and no declared fields, like a lock or a connection.

    Objects of most plain classes are handles. Members of enums, dataclasses, structs and models never are.
    """
    kind = value.__class__
    return kind.__eq__ is object.__eq__ and field_names(kind) is None and not isinstance(value, enum.Enum)


def fits(annotation: Any, value: Any) -> bool:
    """Return whether a value has the declared type, in all its parts.

    The fields of a pydantic model are not checked, since the model's validators decide which values they take.
    """
    kind = resolved(annotation)
    own = class_of(kind)
    if len(arms := arms_of(kind)) > 1:
        return any(fits(arm, value) for arm in arms)
    if own is typing.Literal:
        return any(same(value, each) for each in typing.get_args(kind))
    if own is Any or not isinstance(own, type) or getattr(own, "_is_protocol", False):
        return True
    if is_typed_dict(own):
        if not isinstance(value, dict):
            return False
        return all(fits(type_, value[name]) for name, type_ in types_of(kind).items() if name in value)
    if is_model(own):
        return isinstance(value, generic_of(own))
    accepted: Any = (int, float) if own is float else own
    if not isinstance(value, COLLECTIONS if own in COLLECTIONS else accepted):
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
