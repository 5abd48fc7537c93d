"""Lists the fields of structs, dataclasses and typed dicts in one form, under the names that callers write."""

from __future__ import annotations

import dataclasses
import enum
import functools
import typing
from collections.abc import Collection
from typing import Any, NamedTuple

import msgspec

from zactor.values.shapes import (
    WRAPPERS,
    arms_of,
    class_of,
    is_read_only,
    is_required_key,
    is_struct,
    is_typed_dict,
    resolved,
    types_of,
)


class CallerField(NamedTuple):
    """A field of a class, as its input from outside has it.

    The caller writes `name`, which differs from `attribute` in a struct with `rename`. A field without a default has
    `msgspec.NODEFAULT`.
    """

    name: str
    attribute: str
    type: Any
    is_required: bool
    default: Any = msgspec.NODEFAULT
    factory: Any = None


def has_named_fields(own: Any) -> bool:
    """Return whether a class is a struct, a dataclass or a typed dict: callers write it as a map with fixed keys."""
    return is_struct(own) or is_typed_dict(own)


def is_collection(own: Any) -> bool:
    """Return whether callers write a class as a list, or as a map with any keys. Texts, flags and arrays differ."""
    if not isinstance(own, type) or own.__module__ in ("numpy", "torch"):
        return False
    return issubclass(own, Collection) and not issubclass(own, str | bytes | bytearray | enum.Enum)


@functools.lru_cache(maxsize=4096)
def fields_in(kind: Any, *, has_all: bool = False) -> tuple[CallerField, ...]:
    """Return the fields that a caller gives to make an object of a class, or of a generic class such as `Page[int]`.

    With `has_all`, a dataclass also has the fields that its `__init__` does not take. They are never required.
    """
    own = class_of(kind)
    types = types_of(kind)
    if is_typed_dict(own):
        return tuple(
            CallerField(name, name, unmarked(each), is_required_key(own, name, each)) for name, each in types.items()
        )
    fields: Any
    missing: object
    if dataclasses.is_dataclass(own):
        fields = [each for each in dataclasses.fields(own) if each.init or has_all]
        missing = dataclasses.MISSING
    else:
        fields = msgspec.structs.fields(own)
        missing = msgspec.NODEFAULT
    return tuple(
        CallerField(
            name=getattr(each, "encode_name", each.name),
            attribute=each.name,
            type=types[each.name],
            is_required=each.default is missing and each.default_factory is missing and getattr(each, "init", True),
            default=msgspec.NODEFAULT if each.default is missing else each.default,
            factory=None if each.default_factory is missing else each.default_factory,
        )
        for each in fields
    )


def unmarked(annotation: Any) -> Any:
    """Return the type of a typed dict's key without `Required`, `NotRequired` and `ReadOnly`, which msgspec refuses."""
    origin: object = typing.get_origin(annotation)
    if origin is typing.Annotated:
        inner, *extras = typing.get_args(annotation)
        return typing.Annotated[unmarked(inner), *extras]
    is_marked = origin in (typing.Required, typing.NotRequired) or is_read_only(origin)
    return unmarked(typing.get_args(annotation)[0]) if is_marked else annotation


class StructTag(msgspec.Struct, frozen=True):
    """The field and the value that tell a tagged struct from the other types of a union."""

    field: str
    value: str | int


def tag_of(own: Any) -> StructTag | None:
    """Return the tag of a struct's class, or None for a class without a tag."""
    config = getattr(own, "__struct_config__", None)
    return None if config is None or config.tag is None else StructTag(config.tag_field, config.tag)


def union_arms(kind: Any) -> tuple[Any, ...]:
    """Return the types of a union without `UnsetType`, which no caller can write. Another type is its own only arm."""
    return tuple(arm for arm in arms_of(kind) if arm is not msgspec.UnsetType) or (Any,)


def limits_of(annotation: Any) -> list[msgspec.Meta]:
    """Return the constraints (`msgspec.Meta`) in an annotation, also behind aliases and `NewType`."""
    found: list[msgspec.Meta] = []
    while annotation is not None and annotation != resolved(annotation):
        found += [each for each in getattr(annotation, "__metadata__", ()) if isinstance(each, msgspec.Meta)]
        if typing.get_origin(annotation) in WRAPPERS:
            annotation = typing.get_args(annotation)[0]
        else:
            annotation = getattr(annotation, "__supertype__", None) or getattr(annotation, "__value__", None)
    return found
