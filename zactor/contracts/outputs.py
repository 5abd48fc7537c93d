"""Answers and published messages as plain values for callers: fields have their names, and secrets are blanked."""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Mapping
from typing import Any, Literal

import msgspec

from zactor.contracts.fields import tag_of
from zactor.values import words
from zactor.values.codec import PLAIN
from zactor.values.renames import former_names_of
from zactor.values.secret import BLANK, hidden, holds_secret, is_secret
from zactor.values.shapes import class_of, is_model, is_struct, names_of, resolved, types_in, types_of

_as_text = words.plain_or(str)


def rendered(value: Any) -> Any:
    """Return a value as None, truth values, numbers, texts, bytes, lists and dicts."""
    kind = value.__class__
    if kind in PLAIN:
        return value
    if is_secret(kind):
        return BLANK
    if isinstance(value, enum.Enum):
        return rendered(value.value)
    if is_model(kind):
        return hidden(value.model_dump(mode="json", by_alias=True, warnings=False, fallback=rendered))
    if is_struct(kind):
        fields = [(name, getattr(value, attribute)) for attribute, name in names_of(kind)]
        tag = tag_of(kind)
        return dict([tag] if tag else []) | {name: rendered(each) for name, each in fields if each is not msgspec.UNSET}
    if isinstance(value, Mapping):
        return {_key(rendered(key)): rendered(each) for key, each in value.items()}
    if isinstance(value, list | tuple | set | frozenset | deque):
        return [rendered(each) for each in value]
    return msgspec.to_builtins(words.plain(value), builtin_types=(bytes,), enc_hook=_as_text)


def _key(key: Any) -> Any:
    return key if key.__class__ in (str, int, bytes) else words.to_json(key)


def form_of(annotation: Any) -> Literal["plain", "fields", "other"]:
    """Return how the values of a type travel: see `MessageContract.output_form`."""
    if holds_secret(annotation):
        return "other"
    kind = resolved(annotation)
    if _is_array(class_of(kind)) and tag_of(class_of(kind)) is None:
        parts = (part for field in types_of(kind).values() for part in types_in(field))
        return "fields" if all(map(_travels_as_rendered, parts)) else "other"
    return "plain" if all(map(_travels_as_rendered, types_in(kind))) else "other"


def _is_array(own: Any) -> bool:
    return isinstance(own, type) and issubclass(own, msgspec.Struct) and bool(own.__struct_config__.array_like)


def _travels_as_rendered(kind: Any) -> bool:
    own = class_of(kind)
    if is_model(own):
        fields = (*own.model_fields.values(), *own.model_computed_fields.values())
        has_alias = any(each.alias or getattr(each, "serialization_alias", None) for each in fields)
        return not has_alias and not former_names_of(own)
    if isinstance(own, type) and issubclass(own, msgspec.Struct):
        return not own.__struct_config__.array_like and not own.__struct_config__.omit_defaults
    return getattr(own, "__module__", "") != "numpy"
