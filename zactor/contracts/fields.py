"""The fields of structs, dataclasses and typed dicts in one form, under the names that callers write."""

from __future__ import annotations

import dataclasses
import functools
import typing
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from zactor.values.shapes import arms_of, class_of, is_struct, is_typed_dict, resolved, types_of


class ClassField(NamedTuple):
    """A field. `name` differs from `attribute` in a struct with `rename`. No default is `msgspec.NODEFAULT`."""

    name: str
    attribute: str
    type: Any
    is_required: bool
    default: Any = msgspec.NODEFAULT
    factory: Any = None


def has_named_fields(own: Any) -> bool:
    """Return whether callers write a class as a map with fixed keys. Models are left to pydantic."""
    return is_struct(own) or is_typed_dict(own)


@functools.lru_cache(maxsize=4096)
def fields_in(kind: Any) -> tuple[ClassField, ...]:
    """Return the fields that make a value of a class, or of a generic class with its arguments."""
    own, types = class_of(kind), types_of(kind)
    if is_typed_dict(own):
        return tuple(ClassField(name, name, each, _is_required_key(own, name, each)) for name, each in types.items())
    is_dataclass = dataclasses.is_dataclass(own)
    fields: Any = (
        [each for each in dataclasses.fields(own) if each.init] if is_dataclass else msgspec.structs.fields(own)
    )
    missing = dataclasses.MISSING if is_dataclass else msgspec.NODEFAULT
    return tuple(
        ClassField(
            getattr(each, "encode_name", each.name),
            each.name,
            types[each.name],
            each.default is missing and each.default_factory is missing,
            msgspec.NODEFAULT if each.default is missing else each.default,
            None if each.default_factory is missing else each.default_factory,
        )
        for each in fields
    )


def _is_required_key(own: Any, name: str, annotation: Any) -> bool:
    """Return whether a typed dict needs a key. Its class overlooks `NotRequired` in annotations that are texts."""
    origin = typing.get_origin(annotation)
    return origin is typing.Required or (origin is not typing.NotRequired and name in own.__required_keys__)


def tag_of(own: Any) -> tuple[str, str | int] | None:
    """Return the field and the value by which a struct is known in a union, if it has them."""
    config = getattr(own, "__struct_config__", None)
    return None if config is None or config.tag is None else (config.tag_field, config.tag)


def union_arms(kind: Any) -> tuple[Any, ...]:
    """Return the types of a union that a caller can write; of any other type, the type itself."""
    return tuple(arm for arm in arms_of(kind) if arm is not msgspec.UnsetType) or (Any,)


def limits_of(annotation: Any) -> list[msgspec.Meta]:
    """Return the constraints in an annotation, also behind aliases and `NewType`."""
    found: list[msgspec.Meta] = []
    while annotation is not None and annotation != resolved(annotation):
        found += [each for each in getattr(annotation, "__metadata__", ()) if isinstance(each, msgspec.Meta)]
        annotation = next(filter(None, (step(annotation) for step in _INWARD)), None)
    return found


_INWARD: tuple[Callable[[Any], Any], ...] = (
    lambda each: typing.get_args(each)[0] if typing.get_origin(each) in _WRAPPERS else None,
    lambda each: getattr(each, "__supertype__", None),
    lambda each: getattr(each, "__value__", None),
)
_WRAPPERS: tuple[Any, ...] = (typing.Annotated, typing.Final, typing.Required, typing.NotRequired)
