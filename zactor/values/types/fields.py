"""Tells how callers write a type: as a map or a collection, with which tag, and within which limits."""

from __future__ import annotations

import enum
import typing
from collections.abc import Collection
from typing import Any

import msgspec

from zactor.values.types.shapes import (
    WRAPPERS,
    arms_of,
    is_read_only,
    is_struct,
    is_typed_dict,
    resolved,
)


def has_named_fields(own: Any) -> bool:
    """Return whether a class is a struct, a dataclass or a typed dict: callers write it as a map with fixed keys."""
    return is_struct(own) or is_typed_dict(own)


def is_collection(own: Any) -> bool:
    """Return whether callers write a class as a list, or as a map with any keys. Texts, flags and arrays differ."""
    if not isinstance(own, type) or own.__module__ in ("numpy", "torch"):
        return False
    return issubclass(own, Collection) and not issubclass(own, str | bytes | bytearray | enum.Enum)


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
