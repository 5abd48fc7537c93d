"""Copies messages for a receiver in the same process, so that sender and receiver share nothing that can change.

Between processes, encoding makes the copy. Without a copy within a process, an actor would behave differently when the
topology moves it. `copy.deepcopy` would be simpler, but copies parts that cannot change, and runs constructors again.
Here such parts are shared, and `copier` finds out from a type alone whether its values need a copy at all.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import datetime
import decimal
import enum
import functools
import operator
import typing
import uuid
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from contextvars import ContextVar
from pathlib import Path, PurePath
from typing import Any, TypeAlias

import msgspec

from zactor.units import Nanoseconds
from zactor.values.arrays import arrays, tensors
from zactor.values.secrets.secret import Secret, is_secret
from zactor.values.types import classes
from zactor.values.types.classes import (
    attributes_in,
    field_names,
    fields_in,
    is_shipped,
    with_attributes,
    with_subclasses,
)
from zactor.values.types.comparing import is_handle
from zactor.values.types.shapes import (
    Ref,
    arms_of,
    array_class_of,
    class_of,
    is_model,
    is_row,
    is_tensor,
    is_tensor_type,
    resolved,
    types_of,
)
from zactor.values.types.type_descriptions import types_in
from zactor.values.wire.plain import PLAIN, TOO_DEEP, Pack, Unkeepable, refusal

_VALUES = (datetime.date, datetime.time, datetime.timedelta, decimal.Decimal, uuid.UUID, Secret, Ref, msgspec.Raw)
_FIXED = PLAIN | {*_VALUES, datetime.datetime, type(Path()), Nanoseconds, msgspec.UnsetType, msgspec.msgpack.Ext}
"""The classes whose values cannot change, and have no parts that can change."""

_Mode: TypeAlias = int
"""How strict a copy is. Each mode allows more than the mode before."""

_DECLARES_TENSORS = -1  # a part of a type with tensors: a tensor that could not leave the process is refused
_SENT = 0  # a part of a message: a handle, such as a connection, is refused
_SHARING = 1  # a part of a message within a model or an attribute: a handle is shared
_SETTING = 2  # a part of a setting: a handle is shared, and an array stays writeable

_copy_other: ContextVar[Callable[[Any], Any] | None] = ContextVar("copy_other", default=None)


def copied(value: Any, *, shares_handles: bool = False) -> Any:
    """Return a deep copy of a value, which shares the parts that cannot change. Arrays become read-only.

    Raises `Unkeepable` for a *handle*: an object that is equal only to itself, such as a connection. Callables, handles
    without a `__dict__`, and handles in a pydantic model are shared instead.

    `shares_handles` is for settings: every handle is then shared, and arrays stay writeable.
    """
    try:
        return _copied(value, _SETTING if shares_handles else _SENT)
    except RecursionError:
        if shares_handles:
            return copy.deepcopy(value)
        raise Unkeepable(TOO_DEEP) from None


def _copied_with_tensors(value: Any) -> Any:
    """Copy a value whose type declares tensors, as `copied` does."""
    try:
        return _copied(value, _DECLARES_TENSORS)
    except RecursionError:
        raise Unkeepable(TOO_DEEP) from None


def copied_with(value: Any, copy_other: Callable[[Any], Any] | None) -> Any:
    """Copy a value as `copied` does for a setting, but let `copy_other` copy each object of an unknown class."""
    token = _copy_other.set(copy_other)
    try:
        return copied(value, shares_handles=True)
    finally:
        _copy_other.reset(token)


def _copied(value: Any, mode: _Mode) -> Any:
    kind = value.__class__
    if kind in _FIXED:
        return value
    if kind in (list, set, tuple, frozenset):
        if _FIXED.issuperset(map(type, value)):
            return kind(value)
        items = [_copied(item, mode) for item in value]
        is_immutable = kind.__hash__ is not None and all(map(operator.is_, items, value))  # only tuple and frozenset
        return value if is_immutable else kind(items)
    if kind in (dict, OrderedDict, Counter, defaultdict):
        if _FIXED.issuperset(map(type, value)) and _FIXED.issuperset(map(type, value.values())):
            return value.copy()
        pairs = {_copied(key, mode): _copied(item, mode) for key, item in value.items()}
        if kind is defaultdict:
            return kind(value.default_factory, pairs)
        return pairs if kind is dict else kind(pairs)
    if (fields := classes.own_fields(value)) is not None and _FIXED.issuperset(map(type, fields.values())):
        return value if is_frozen(kind) else _with_own_fields(kind, fields)  # the fast path of `_object`
    if kind is bytearray:
        return value.copy()
    if kind is deque:
        return deque([_copied(item, mode) for item in value], value.maxlen)
    if isinstance(value, (enum.Enum, Ref)):
        return value
    if field_names(kind) is not None:
        return _object(value, mode)
    if mode != _SETTING and arrays.is_array(value):
        is_only_local = mode != _DECLARES_TENSORS and is_tensor(value) and tensors.objection(value)
        return _by_python(value, mode) if is_only_local else arrays.received(value)
    if mode == _SETTING and (copy_other := _copy_other.get()) is not None:
        return copy_other(value)
    if not is_handle(value):
        return _by_python(value, mode)
    if mode > _SENT or callable(value) or not hasattr(value, "__dict__"):
        return value
    raise Unkeepable(refusal(value, "sent"))


def _with_own_fields(kind: Any, fields: dict[str, Any]) -> Any:
    value = object.__new__(kind)
    value.__dict__.update(fields)
    return value


def _by_python(value: Any, mode: _Mode) -> Any:
    """Copy a value of a class that has `==` and no fields, mostly by `copy.deepcopy`."""
    if classes.can_be_derived(value):  # `deepcopy` would run the subclass's constructor again
        result = classes.derived(value.__class__, _copied(classes.base_value(value), mode))
        return with_attributes(result, _copied(attributes_in(value), max(mode, _SHARING)))
    with contextlib.suppress(TypeError, copy.Error):
        return value if callable(value) else copy.deepcopy(value)
    if mode > _SENT:
        return value
    raise Unkeepable(refusal(value, "sent"))


def _object(value: Any, mode: _Mode) -> Any:
    """Copy an object with fields. A frozen object is shared if none of its fields needs a copy."""
    kind = value.__class__
    attributes = attributes_in(value)
    try:
        fields = fields_in(value)
    except AttributeError:  # a field has no value
        return copy.deepcopy(value)
    changes = {}
    for name, item in fields.items():
        if item.__class__ not in _FIXED:
            try:
                if (own := _copied(item, max(mode, _SHARING) if is_model(kind) else mode)) is not item:
                    changes[name] = own
            except Unkeepable as problem:
                raise Unkeepable(f"{kind.__name__}.{name}: {problem}") from None
    if not (changes or attributes) and is_frozen(kind):
        return value
    if isinstance(value, msgspec.Struct):
        result = with_attributes(value.__copy__(), changes)  # type: ignore[attr-defined]
    else:
        result = classes.made(kind, fields | changes, getattr(value, "__pydantic_fields_set__", None))
    return with_attributes(result, _copied(attributes, max(mode, _SHARING))) if attributes else result


@functools.lru_cache(maxsize=4096)
def is_frozen(kind: Any) -> bool:
    """Return whether the fields of a class with fields cannot be assigned."""
    if is_model(kind):
        return bool(kind.model_config.get("frozen")) and not kind.__private_attributes__
    if dataclasses.is_dataclass(kind):
        return bool(kind.__dataclass_params__.frozen)  # type: ignore[union-attr]
    return is_row(kind) or bool(kind.__struct_config__.frozen)


def may_change(annotation: Any) -> bool:
    """Return whether a value of this type can change after it was sent. The subclasses that exist now count, too."""
    try:
        waiting = types_in(annotation)
        for kind in waiting:  # the list grows during the loop
            if _changes_itself(kind):
                return True
            own = class_of(kind)
            if field_names(own) is not None and not is_shipped(own):
                waiting += [part for each in with_subclasses(own)[1:] for part in types_in(each) if part not in waiting]
    except NameError:  # the type of a field is not defined
        return True
    return False


def _changes_itself(kind: Any) -> bool:
    """Return whether a value of this type can change, or may hold parts of undeclared types."""
    own = class_of(kind)
    if own in _FIXED or own is typing.Literal or len(arms_of(kind)) > 1:
        return False
    if own in (tuple, frozenset):
        return not typing.get_args(kind)
    if field_names(own) is not None:
        sets_attributes = hasattr(own, "__post_init__") and own.__dictoffset__ != 0
        is_open = own in (msgspec.Struct,) or own.__name__ == "Message" or classes.allows_extra(own)
        return not is_frozen(own) or sets_attributes or is_open
    is_simple = isinstance(own, type) and issubclass(own, enum.Enum | PurePath)
    return not (is_simple or (is_secret(own) and own is kind))


def copier(annotation: Any) -> Pack | None:
    """Return a function that copies values of a type, or None if the values cannot change."""
    if not may_change(annotation):
        return None
    if (array_class := array_class_of(annotation)) is not None:
        return lambda value: None if value is None else arrays.received(value, array_class)
    with contextlib.suppress(NameError):  # the type of a field is not defined
        if any(map(is_tensor_type, types_in(annotation))):
            return _copied_with_tensors
    kind = resolved(annotation)
    own = class_of(kind)
    parts = typing.get_args(kind)
    if own in (list, set, dict) and parts and not any(map(may_change, parts)):  # a shallow copy is enough
        return lambda value: value.copy() if value.__class__ is own else copied(value)
    return copied


def struct_copier(kind: Any) -> Pack | None:
    """Return a function that copies structs of exactly this class, or None if the structs cannot change."""
    if not is_frozen(kind) or kind.__struct_config__.dict:
        return copied
    try:
        by_field = {name: copier(type_) for name, type_ in types_of(kind).items()}
    except NameError:
        return copied
    copiers = [(name, each) for name, each in by_field.items() if each is not None]
    set_field = msgspec.structs.force_setattr

    def copy_struct(value: Any) -> Any:
        result = value.__copy__()
        for name, each in copiers:
            try:
                set_field(result, name, each(getattr(value, name)))
            except Unkeepable as problem:
                raise Unkeepable(f"{kind.__name__}.{name}: {problem}") from None
        return result

    return copy_struct if copiers else None
