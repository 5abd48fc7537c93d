"""Tells which fields of a pydantic model a caller from outside has given, and which keys the model has ignored.

A model's dump has all fields, so its receiver takes them all for set, and `exclude_unset` omits nothing. The stored
form knows the difference, but is slower, and recordings compare the bytes of each message. So only the models of a
caller who has left out a field travel in the stored form. Their set of fields is a `GivenFields`.

Unlike a dump, the stored form names classes, and converts no value. So a model that could have travelled as a dump has
a `types_checksum`, and a receiver whose types no longer fit reads it as that dump.
"""

from __future__ import annotations

import functools
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any

from zactor.system.checksum import crc32c
from zactor.values.classes import GivenFields, allows_extra, field_names
from zactor.values.models import GivenDump, adapter_of
from zactor.values.plain import PLAIN
from zactor.values.shapes import cached_by_type, is_model
from zactor.values.stored import FieldDump
from zactor.values.type_descriptions import describe_type

MODELS_MAX = 10_000
"""The most models of one message that keep their set fields. The stored form of more might not fit into a message."""

FRAMES_MAX = 1024
"""The most combinations of a model and its set fields that a writer or a reader remembers. Callers choose them."""

KeyPath = tuple[str | int, ...]

_COLLECTIONS = (list, tuple, set, frozenset, deque)


def keep_given_fields(message: Any) -> None:
    """Let the models in a caller's message tell each later receiver which of their fields are set."""
    if not _has_model_with_defaults(message.__class__):
        return
    models = _models_in(message)
    if len(models) > MODELS_MAX or all(each.__pydantic_fields_set__ >= _names_of(each.__class__) for each in models):
        return
    for each in models:  # also those that only contain a model with an omitted field
        object.__setattr__(each, "__pydantic_fields_set__", GivenFields(each.__pydantic_fields_set__))


def _models_in(message: Any) -> list[Any]:
    """Return the models within a message, but only one more than `MODELS_MAX`. `parts_in` takes ten times as long."""
    models: list[Any] = []
    seen = set()  # the message of an application may contain itself
    waiting = [message]
    while waiting and len(models) <= MODELS_MAX:
        each = waiting.pop()
        if id(each) in seen:
            continue
        seen.add(id(each))
        if _is_model(each.__class__):
            models.append(each)
            parts = each.__dict__.values()
            if each.__pydantic_extra__:
                parts = [*parts, *each.__pydantic_extra__.values()]
        else:
            parts = _parts_of(each)
        if not PLAIN.issuperset(map(type, parts)):
            waiting += [part for part in parts if _may_have_parts(part.__class__)]
    return models


def _parts_of(value: Any) -> Any:
    if isinstance(value, dict):
        return [*value, *value.values()]
    if isinstance(value, _COLLECTIONS):
        return value
    kind: type = value.__class__
    return [getattr(value, name, None) for name in field_names(kind) or ()]


_is_model = functools.lru_cache(maxsize=4096)(is_model)


@functools.lru_cache(maxsize=4096)
def _may_have_parts(kind: Any) -> bool:
    return issubclass(kind, (dict, *_COLLECTIONS)) or field_names(kind) is not None


@functools.lru_cache(maxsize=4096)
def _names_of(model: Any) -> set[str]:
    return set(model.model_fields)


@cached_by_type
def _has_model_with_defaults(kind: Any) -> bool:
    models = (each for each in describe_type(kind).walk() if each.sort == "model")
    return any(not field.is_required for model in models for field in model.fields)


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
