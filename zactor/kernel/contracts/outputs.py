"""Turns answers and published messages into plain values for callers: fields get names, and secrets are blanked."""

from __future__ import annotations

import contextlib
import enum
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain
from pathlib import PurePath
from typing import Any, Literal, Never

import msgspec

from zactor.errors import warn_user
from zactor.kernel.contracts.model import DeclaredPart
from zactor.values.input import words
from zactor.values.secrets.secret import BLANK, hidden, holds_secret, is_secret
from zactor.values.storing.renames import former_names_of
from zactor.values.types import models
from zactor.values.types.fields import tag_of
from zactor.values.types.shapes import (
    is_model,
    is_struct,
)
from zactor.values.types.type_descriptions import SORTS_WITH_FIELDS, TYPES_MAX, TypeDescription, describe_type
from zactor.values.wire.codec import PLAIN

_as_text = words.plain_or(str)
_ANY = describe_type(Any)


def rendered(value: Any, annotation: Any = Any) -> Any:
    """Convert a value for a caller, so that it consists of None, booleans, numbers, texts, bytes, lists and dicts.

    An object of a subclass shows only the fields of the class in `annotation`, as in FastAPI: the other fields may be
    private.
    """
    return _rendered(value, [describe_type(annotation)])


def _rendered(value: Any, types: list[TypeDescription]) -> Any:
    """Render a value that has one of `types`. An item of `list[A] | list[B]` may be an `A` or a `B`."""
    kind = value.__class__
    if kind in PLAIN:
        return value
    if is_secret(kind):
        return BLANK
    if isinstance(value, enum.Enum):
        return rendered(value.value)
    if is_model(kind):
        own = _declared(kind, types).own
        dump = value.model_dump if own is kind else partial(own.__pydantic_serializer__.to_python, value)
        return hidden(dump(mode="json", by_alias=True, warnings=False, fallback=rendered))
    if is_struct(kind):
        tag = tag_of(kind)
        shown: dict[str, Any] = {} if tag is None else {tag.field: tag.value}
        for field in _declared(kind, types).fields:
            if (item := getattr(value, field.attribute)) is not msgspec.UNSET:
                shown[field.name] = _rendered(item, [field.type])
        return shown
    if isinstance(value, Mapping):
        return _rendered_map(value, [each for arm in _arms(types) for each in _arms_in_dump(arm)])
    if isinstance(value, list | tuple | set | frozenset | deque):
        rows = [(_ANY,) * len(value) if arm.sort == "any" else arm.item_types(len(value)) for arm in _arms(types)]
        return [_rendered(item, [row[at] for row in rows if at < len(row)]) for at, item in enumerate(value)]
    return msgspec.to_builtins(words.plain(value), builtin_types=(bytes,), enc_hook=_as_text)


def _rendered_map(value: Mapping[Any, Any], arms: list[TypeDescription]) -> dict[Any, Any]:
    """Render a mapping without the keys that none of `arms` declares."""
    keys = [_keys_of(arm) for arm in arms if arm.fields]
    if keys and not any(map(_is_open, arms)) and (omitted := value.keys() - chain(*keys)):
        _warn_of_omitted(next(arm.own for arm in arms if arm.fields), omitted)
        value = {key: item for key, item in value.items() if key not in omitted}
    of_dicts = [arm.parts[1] if arm.parts else arm for arm in arms if arm.sort in ("dict", "any")]
    return {
        _key(rendered(key)): _rendered(item, [each[key] for each in keys if key in each] + of_dicts)
        for key, item in value.items()
    }


def _arms(types: Iterable[TypeDescription]) -> list[TypeDescription]:
    return list(dict.fromkeys(arm for each in types for arm in each.arms))


def _declared(kind: type, types: list[TypeDescription]) -> TypeDescription:
    """Return the nearest base of a class with fields that one of `types` declares.

    A declared base without any field, such as `Message`, hides nothing.
    """
    arms = {arm.own: arm for arm in _arms(types)}
    nearest = next((arms[base] for base in kind.__mro__ if base in arms), None)
    if nearest is None or not nearest.fields:
        return describe_type(kind)
    if nearest.own is not kind:
        names = {field.attribute for field in describe_type(kind).fields}
        _warn_of_omitted(nearest.own, names - {field.attribute for field in nearest.fields})
    return nearest


def _warn_of_omitted(declared: type, names: Collection[Any]) -> None:
    """Name the fields that a caller does not get. Python shows each text once."""
    if names:
        with contextlib.suppress(UserWarning):  # a filter that makes errors of warnings must fail no request
            listed = ", ".join(sorted(map(str, names)))
            warn_user(f"a gateway's callers do not get the fields that {declared.__name__} lacks: {listed:.300}")


def declared_parts(annotation: Any) -> tuple[DeclaredPart, ...]:
    """Return the keys that each part of an output may have, for a gateway that shows it without its classes."""
    unions: list[list[TypeDescription]] = []
    kinds: list[list[Any]] = []

    def index_of(types: Iterable[TypeDescription]) -> int | None:
        arms = list({id(arm): arm for each in types for arm in _arms_in_dump(each)}.values())
        if any(arm.sort == "any" for arm in arms) or not any(each.fields for arm in arms for each in arm.walk()):
            return None
        if (key := [arm.kind for arm in arms]) not in kinds and len(kinds) < TYPES_MAX:
            kinds.append(key)
            unions.append(arms)
        return kinds.index(key) if key in kinds else None

    parts = []
    if form_of(annotation) != "other":
        index_of([describe_type(annotation)])
    for arms in unions:  # the list grows during the loop
        keys = [_keys_of(arm) for arm in arms]
        others = [arm.parts[1] if arm.sort == "dict" else _ANY for arm in arms if _is_open(arm)]
        of_dicts = [arm.parts[1] for arm in arms if arm.sort == "dict"]
        fields = {name: index_of([*(each[name] for each in keys if name in each), *of_dicts]) for name in chain(*keys)}
        arrays = [types for arm in arms if (types := arm.item_types(1))]
        places = range(max(map(len, arrays), default=0))
        items = tuple(index_of(types[min(place, len(types) - 1)] for types in arrays) for place in places)
        parts.append(DeclaredPart(fields, bool(others) or not fields, index_of(others), items))
    return tuple(parts)


def _arms_in_dump(described: TypeDescription) -> Iterator[TypeDescription]:
    """Yield the arms of a type, with a root model replaced by its root. A model that dumps itself may be anything."""
    for arm in described.arms:
        if models.chooses_own_keys(arm.own) if arm.sort == "model" else _decorated(arm, "model_serializers"):
            yield _ANY
        elif arm.sort == "model" and arm.own.__pydantic_root_model__:
            yield from _arms_in_dump(arm.fields[0].type)
        else:
            yield arm


def _keys_of(described: TypeDescription) -> dict[str, TypeDescription]:
    keys = {field.attribute: field.type for field in described.fields}  # a handler's dict may have either name
    keys |= {field.name: field.type for field in described.fields}
    if (
        models.has_serializers(described.own) or models.changes_inner_keys(described.own)
        if described.sort == "model"
        else _decorated(described, "field_serializers")
    ):
        keys = dict.fromkeys(keys, _ANY)
    if described.sort == "model":
        private = [field for field in described.fields if described.own.model_fields[field.attribute].exclude]
        excluded = {name for field in private for name in (field.name, field.attribute)}
        keys = {name: each for name, each in keys.items() if name not in excluded}
    keys |= dict.fromkeys(_decorated(described, "computed_fields"), _ANY)
    return keys | {described.tag.field: _ANY} if described.tag else keys


def _decorated(described: TypeDescription, sort: str) -> Collection[str]:
    """Return the names of the methods of a model or a dataclass that have one sort of pydantic's decorators."""
    return getattr(getattr(described.own, "__pydantic_decorators__", None), sort, ())


def _is_open(described: TypeDescription) -> bool:
    """Return whether a value of a type may be a map with any keys."""
    if described.sort in SORTS_WITH_FIELDS:
        config = getattr(described.own, "model_config" if described.sort == "model" else "__pydantic_config__", {})
        extra_items = getattr(described.own, "__extra_items__", None)  # of a `TypedDict`
        has_extra_items = extra_items not in (None, Never) and not repr(extra_items).endswith("NoExtraItems")
        return not described.fields or config.get("extra") == "allow" or has_extra_items
    return described.sort in ("any", "dict") or described.own is object


def _key(key: Any) -> Any:
    return key if key.__class__ in (str, int, bytes) else words.to_json(key)


def form_of(annotation: Any) -> Literal["plain", "fields", "other"]:
    """Return how a gateway can show values of a type: "plain" as decoded, "fields" after naming a struct's fields.

    With "other", only the node's process can convert them.
    """
    if holds_secret(annotation):
        return "other"
    whole = describe_type(annotation)
    if whole.sort == "struct" and whole.is_positional and whole.tag is None:
        parts = (part for field in whole.fields for part in field.type.walk())
        return "fields" if all(map(_travels_as_rendered, parts)) else "other"
    return "plain" if all(map(_travels_as_rendered, whole.walk())) else "other"


def _travels_as_rendered(described: TypeDescription) -> bool:
    """Return whether a value of a type, decoded without its class, already looks as a gateway's caller must see it.

    The type's parts are not checked.
    """
    own = described.own
    if is_model(own):
        fields = (*own.model_fields.values(), *own.model_computed_fields.values())
        has_alias = any(each.alias or getattr(each, "serialization_alias", None) for each in fields)
        return not has_alias and not former_names_of(own)
    if isinstance(own, type) and issubclass(own, msgspec.Struct):
        return not own.__struct_config__.array_like and not own.__struct_config__.omit_defaults
    is_path = isinstance(own, type) and issubclass(own, PurePath)  # a path may travel as bytes
    return not is_path and getattr(own, "__module__", "") not in ("numpy", "torch")
