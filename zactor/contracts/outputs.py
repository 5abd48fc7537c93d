"""Turns answers and published messages into plain values for callers: fields get names, and secrets are blanked."""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Collection, Mapping
from functools import partial
from itertools import chain, repeat
from pathlib import PurePath
from typing import Any, Literal

import msgspec

from zactor.values import words
from zactor.values.codec import PLAIN
from zactor.values.fields import tag_of
from zactor.values.renames import former_names_of
from zactor.values.secret import BLANK, hidden, holds_secret, is_secret
from zactor.values.shapes import (
    arms_of,
    class_of,
    is_array_like,
    is_model,
    is_struct,
    item_types,
    names_of,
    pair_types,
    resolved,
    types_in,
    types_of,
)

_as_text = words.plain_or(str)


def rendered(value: Any, annotation: Any = Any) -> Any:
    """Convert a value for a caller, so that it consists of None, booleans, numbers, texts, bytes, lists and dicts.

    An object of a subclass shows only the fields of the class in `annotation`, as in FastAPI: the other fields may be
    private.
    """
    kind = value.__class__
    if kind in PLAIN:
        return value
    if is_secret(kind):
        return BLANK
    if isinstance(value, enum.Enum):
        return rendered(value.value)
    if is_model(kind):
        own = class_of(_declared(kind, annotation))
        dump = value.model_dump if own is kind else partial(own.__pydantic_serializer__.to_python, value)
        return hidden(dump(mode="json", by_alias=True, warnings=False, fallback=rendered))
    if is_struct(kind):
        declared = _declared(kind, annotation)
        types = types_of(declared)
        tag = tag_of(kind)
        shown: dict[str, Any] = {} if tag is None else {tag.field: tag.value}
        for attribute, name in names_of(class_of(declared)):
            field = getattr(value, attribute)
            if field is not msgspec.UNSET:
                shown[name] = rendered(field, types[attribute])
        return shown
    if isinstance(value, Mapping):
        declared = _declared(kind, annotation)
        types = types_of(declared)  # of a typed dict
        _, item = pair_types(declared)
        return {_key(rendered(key)): rendered(each, types.get(key, item)) for key, each in value.items()}
    if isinstance(value, list | tuple | set | frozenset | deque):
        declared = _declared(kind, annotation)
        # `map` ends at the shorter input, so `repeat` keeps items that have no declared type.
        items = chain(types_of(declared).values() or item_types(declared, len(value)), repeat(Any))
        return list(map(rendered, value, items))
    return msgspec.to_builtins(words.plain(value), builtin_types=(bytes,), enc_hook=_as_text)


def _declared(kind: type, annotation: Any) -> Any:
    """Return the type in `annotation` by which an object of the class `kind` is rendered.

    For a class with fields, this is the nearest declared base. A declared base without any field, such as `Message`,
    hides nothing. For a collection, this is the declared collection of the same sort.
    """
    arms = {class_of(arm): arm for arm in _arms(annotation)}
    if is_model(kind) or is_struct(kind):
        nearest = next((arms[base] for base in kind.__mro__ if base in arms), kind)
        has_fields = getattr(nearest, "__pydantic_fields__", None) or names_of(class_of(nearest))
        return nearest if has_fields else kind
    is_mapping = issubclass(kind, Mapping)
    collections = (own for own in arms if isinstance(own, type) and issubclass(own, Collection))
    like = (arms[own] for own in collections if issubclass(own, Mapping) == is_mapping and own not in (str, bytes))
    return arms.get(kind) or next(like, Any)


def _arms(annotation: Any) -> list[Any]:
    """Return the types of a union, with nested unions flattened."""
    arms = arms_of(resolved(annotation))
    if len(arms) == 1:
        return list(arms)
    return [each for arm in arms for each in _arms(arm)]


def _key(key: Any) -> Any:
    return key if key.__class__ in (str, int, bytes) else words.to_json(key)


def form_of(annotation: Any) -> Literal["plain", "fields", "other"]:
    """Return how a gateway can show values of a type: "plain" as decoded, "fields" after naming a struct's fields.

    With "other", only the node's process can convert them.
    """
    if holds_secret(annotation):
        return "other"
    kind = resolved(annotation)
    if is_array_like(class_of(kind)) and tag_of(class_of(kind)) is None:
        parts = (part for field in types_of(kind).values() for part in types_in(field))
        return "fields" if all(map(_travels_as_rendered, parts)) else "other"
    return "plain" if all(map(_travels_as_rendered, types_in(kind))) else "other"


def _travels_as_rendered(kind: Any) -> bool:
    """Return whether a value of a type, decoded without its class, already looks as a gateway's caller must see it.

    The type's parts are not checked.
    """
    own = class_of(kind)
    if is_model(own):
        fields = (*own.model_fields.values(), *own.model_computed_fields.values())
        has_alias = any(each.alias or getattr(each, "serialization_alias", None) for each in fields)
        return not has_alias and not former_names_of(own)
    if isinstance(own, type) and issubclass(own, msgspec.Struct):
        return not own.__struct_config__.array_like and not own.__struct_config__.omit_defaults
    is_path = isinstance(own, type) and issubclass(own, PurePath)  # a path may travel as bytes
    return not is_path and getattr(own, "__module__", "") not in ("numpy", "torch")
