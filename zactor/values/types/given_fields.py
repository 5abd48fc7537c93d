"""Tells which fields of a pydantic model are set, and which keys of its input the model has ignored.

A model's dump has all fields, so its receiver takes them all for set, and `exclude_unset` omits nothing. The stored
form knows the difference, but is larger. So a model travels in the stored form if a field within it is unset.

Unlike a dump, the stored form names classes, and converts no value. So a model that could have travelled as a dump has
a `types_checksum`, and a receiver whose types no longer fit reads it as that dump.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any

from zactor.system.checksum import crc32c
from zactor.values.storing.stored import FieldDump
from zactor.values.types.classes import allows_extra
from zactor.values.types.models import GivenDump, adapter_of
from zactor.values.types.shapes import cached_by_type
from zactor.values.types.type_descriptions import describe_type

FRAMES_MAX = 1024
"""The most combinations of a model and its set fields that a writer or a reader remembers. Senders choose them."""

KeyPath = tuple[str | int, ...]


@cached_by_type
def types_checksum(kind: Any) -> int:
    """Return a checksum of the names of all types and fields within a model."""
    names = [
        (getattr(each.own, "__name__", ""), [field.name for field in each.fields])
        for each in describe_type(kind).walk()
    ]
    return crc32c(repr(names).encode())


def given_dump(fields: dict[str, Any], more: dict[str, Any]) -> GivenDump:
    """Return the dump of a model from its stored parts. A renamed field also appears under its former name."""
    names = {was: name for name, was in more.get("was", {}).items() if was} | {name: name for name in fields}
    dump = GivenDump({key: _dumped(fields[name]) for key, name in names.items() if name[0] != "_"})
    dump.given = {key for key, name in names.items() if name in more.get("set", fields)}
    return dump


def _dumped(value: Any) -> Any:
    if value.__class__ is GivenDump:
        return value
    if value.__class__ is FieldDump:
        return value.plain
    if isinstance(value, Mapping):
        return {_dumped(key): _dumped(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset | deque):
        return list(map(_dumped, value))
    return value if isinstance(value, float | bytes) else adapter_of(Any).dump_python(value, mode="json")


@cached_by_type
def declared_keys(kind: Any) -> set[str]:
    """Return the names and the aliases of all fields within a type."""
    keys: set[str] = set()
    for each in describe_type(kind).walk():
        keys.update(field.name for field in each.fields)
        for info in getattr(each.own, "__pydantic_fields__", {}).values():
            keys.update(_by_aliases(info.validation_alias, None))
    return keys


def ignored_keys(value: Any, plain: Any, path: KeyPath) -> Iterator[KeyPath]:
    """Yield the path of each key in the input `plain` that is in no field of the converted `value`."""
    if getattr(value.__class__, "__pydantic_root_model__", False):
        value = value.root
    if isinstance(plain, list) and isinstance(value, list | tuple | deque):
        for index, (item, given) in enumerate(zip(value, plain, strict=False)):
            yield from ignored_keys(item, given, (*path, index))
    elif isinstance(plain, dict) and (taken := _parts_by_key(value, plain)) is not None:
        for key, given in plain.items():
            if key in taken:
                yield from ignored_keys(taken[key], given, (*path, key))
            else:
                yield (*path, key)


def _parts_by_key(value: Any, plain: dict[Any, Any]) -> Mapping[Any, Any] | None:
    """Return the parts of a value by the keys of its input; None if they cannot be matched."""
    if isinstance(value, Mapping):  # the keys may have been converted, as from "5" to 5
        has_new_keys = len(value) == len(plain) and value.keys() != plain.keys()
        return dict(zip(plain, value.values(), strict=True)) if has_new_keys else value
    kind = value.__class__
    described = describe_type(kind)
    if described.sort not in ("model", "dataclass", "struct"):
        return None
    parts: dict[Any, Any] = {described.tag.field: None} if described.tag else {}
    for field in described.fields:
        info = getattr(kind, "__pydantic_fields__", {}).get(field.attribute)
        if described.sort != "model" or field.attribute in value.model_fields_set:
            parts |= dict.fromkeys((field.name, field.attribute), getattr(value, field.attribute, None))
            parts |= _by_aliases(getattr(info, "validation_alias", None), parts[field.name])
    if described.sort == "model" and (allows_extra(kind) or _may_have_used_other_keys(value, plain)):
        return dict.fromkeys(plain) | parts
    return parts


def _by_aliases(alias: Any, part: Any) -> dict[Any, Any]:
    """Return a field's value under each of its aliases. An `AliasPath` takes its first key as a whole."""
    choices = getattr(alias, "choices", [alias] if alias else [])
    paths = {each.path[0]: None for each in choices if not isinstance(each, str)}
    return paths | {each: part for each in choices if isinstance(each, str)}


def _may_have_used_other_keys(model: Any, plain: dict[Any, Any]) -> bool:
    """Return whether a validator has seen the raw input, and has made a field for which the input has no key."""
    validators = model.__pydantic_decorators__.model_validators.values()
    return any(each.info.mode != "after" for each in validators) and any(
        plain.keys().isdisjoint([name, *_by_aliases(field.validation_alias, None)])
        for name, field in type(model).model_fields.items()
        if name in model.model_fields_set
    )
