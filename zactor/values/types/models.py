"""Converts pydantic models to and from their *dumps*: the JSON form in which most models travel.

`model_validate` would be the simple way to read a dump. But validators would run a second time, and may change the
value. So a dump is read by the types of the model's fields. Only a model with its own serializers needs pydantic to
read its dump.

The sender asks `exact_dump` whether the dump brings the model back. If not, the model travels in the stored form
(`stored.py`).
"""

from __future__ import annotations

import contextlib
import datetime
import decimal
import enum
import functools
import math
import types
import typing
import uuid
from collections.abc import Callable
from typing import Any

from zactor.values.storing.renames import former_names_of
from zactor.values.storing.times import has_text
from zactor.values.types.classes import allows_extra, made, model_of
from zactor.values.types.comparing import COLLECTIONS, same
from zactor.values.types.fields import tag_of
from zactor.values.types.rules import parts_of_schema
from zactor.values.types.shapes import (
    arms_of,
    cached_by_type,
    class_of,
    is_array_like,
    is_model,
    is_struct,
    item_types,
    pair_types,
    resolved,
    types_of,
)
from zactor.values.types.type_descriptions import describe_type

_JSON_OPTIONS = ("use_enum_values", "json_encoders", "ser_json_bytes", "ser_json_timedelta", "ser_json_temporal")
"""The options of a model that make its dump differ from the usual JSON of its fields' types."""


_WAYS_TO_DUMP = ("model_dump", "__get_pydantic_core_schema__")
_CHECKS = ("AfterValidator", "BeforeValidator", "Strict", "StringConstraints", "_PydanticGeneralMetadata")
"""The classes of a field's metadata that only check a value, and do not change the dump."""

_SERIALIZERS = ("PlainSerializer", "WrapSerializer", "EncodedBytes", "EncodedStr")
_TEXTS = (datetime.datetime, decimal.Decimal, datetime.date, uuid.UUID)
_PLAIN_IN_DUMPS = (str, int, float, bool, type(None), *_TEXTS)

_KEYS_OF_DUMPS = ("serialization", "serialization_exclude", "serialization_exclude_if", "computed_fields")
"""The keys of a core schema that change the dump."""


class Ambiguous(ValueError):
    """A received object has an unknown field, and lacks a declared field. The field may have been renamed."""


class GivenDump(dict[str, Any]):
    """The dump of a model with unset fields. `given` has the keys that are set: see `given_fields.py`."""

    given: set[str]


def _with_given(model: Any, plain: Any) -> Any:
    """Let a model that was made from a `GivenDump` know which of its fields are set."""
    if plain.__class__ is GivenDump:
        former = former_names_of(model.__class__)
        left_out = plain.keys() - plain.given
        given = (name for name in model.model_fields_set if left_out.isdisjoint((name, former.get(name))))
        object.__setattr__(model, "__pydantic_fields_set__", set(given))
    return model


def check_names(kind: type, left: list[str], missing: list[str]) -> None:
    """Raise `Ambiguous` if a received object has unknown fields (`left`), and lacks fields that have no `was=`."""
    if not left:
        return
    if unknown := [name for name in missing if name not in former_names_of(kind)]:
        hint = f'say which of them was which: {unknown[0]} = field(was="{left[0]}"), or was="" for a new one'
        raise Ambiguous(
            f"{kind.__name__} was sent with the unknown field {left[0]}, and without {unknown[0]}. A field may have "
            f"been renamed, so in the receiver's class, {hint}"
        )


def validated(kind: Any, plain: Any) -> Any:
    """Validate input from outside, and return the model. Raises ValueError, which names fields but no values."""
    try:
        return kind.model_validate(plain, strict=False)
    except ValueError as problem:
        found = [(".".join(map(str, each["loc"])), each["msg"]) for each in problem.errors()]  # type: ignore[attr-defined]
        raise ValueError("; ".join(f"{where}: {text}" if where else text for where, text in found)) from None


def dump_of(value: Any) -> Any:
    """Return a model's dump in JSON mode. Raises ValueError and TypeError."""
    try:
        return value.model_dump(mode="json", warnings=False)
    except TypeError:  # the class has a `model_dump` of its own
        return value.model_dump(mode="json")


def exact_dump(value: Any) -> tuple[Any] | None:
    """Return a model's dump if `from_dump` rebuilds the same model from it without any validator; else None.

    The dump is wrapped in a tuple, since a dump may be None itself.
    """
    kind = value.__class__
    with contextlib.suppress(Exception):  # the user's serializers may raise anything
        plain = dump_of(value)
        former = former_names_of(kind)
        if former and isinstance(plain, dict) and not allows_extra(kind):
            # A reader with the older class looks for the former names.
            plain = {was: plain[name] for name, was in former.items() if was} | plain
        if _is_usual(kind)(value) or same(_model(kind, plain, is_trial=True), value):
            return (plain,)
    return None


def is_shown_by_fields(value: Any) -> bool:
    """Return whether a model's dump is certain to be just its fields, each in the usual JSON form of its type."""
    return not value.__class__.__pydantic_computed_fields__ and _is_usual(value.__class__)(value)


def is_usual(value: Any) -> bool:
    """Return True only if a model certainly has an exact dump. This is much quicker than `exact_dump`."""
    return _is_usual_model(value.__class__)(value)


@functools.lru_cache(maxsize=4096)
def has_plain_dump(kind: Any) -> bool:
    """Return whether a reader without the class can make a model's dump of the model's stored form."""
    for each in describe_type(kind).walk():
        if each.sort == "single" and each.own not in _PLAIN_IN_DUMPS and not _is_email(each.own):
            return False
        if each.is_positional or (each.sort == "dict" and each.parts[0].own not in (str, int)):
            return False  # a dump has a list for a named tuple, and its own text for a key
        if each.sort == "model" and (usual_fields(each.own) is None or chooses_own_keys(each.own)):
            return False
        if any(field.name != field.attribute or field.was for field in each.fields):
            return False
    parts = parts_of_schema(kind.__pydantic_core_schema__, skipped="serialization")
    return not any(part.get(key) for part in parts for key in _KEYS_OF_DUMPS)


def _is_usual(annotation: Any) -> Callable[[Any], bool]:
    """Return a quick test for values of a type: true only if pydantic's dump certainly reads back as the same value."""
    if is_model(annotation):
        return _is_usual_model(annotation)
    if _is_email(annotation):
        annotation = str
    own = class_of(annotation)
    parts = typing.get_args(annotation)
    if annotation in (str, int, bool, type(None), datetime.date, uuid.UUID) or _is_simple_enum(annotation):
        return lambda value: value.__class__ is annotation
    if own is typing.Literal and set(map(type, parts)) == {str}:
        return lambda value: value.__class__ is str and value in parts
    if annotation in (float, decimal.Decimal):
        return lambda value: value.__class__ is annotation and math.isfinite(value)
    if annotation is datetime.datetime:
        return lambda value: value.__class__ is annotation and has_text(value)
    if len(arms_of(annotation)) == 2 and type(None) in parts:
        other = _is_usual_later(parts[1] if parts[0] is type(None) else parts[0])
        return lambda value: value is None or other(value)
    if parts and (own is list or (own is tuple and parts[-1] is Ellipsis)):
        item = _is_usual_later(parts[0])
        return lambda value: value.__class__ is own and all(map(item, value))
    if own is dict and parts[:1] == (str,):
        key = _is_usual(str)
        item = _is_usual_later(parts[1])
        return lambda value: value.__class__ is own and all(map(key, value)) and all(map(item, value.values()))
    return lambda _value: False


def _is_usual_later(annotation: Any) -> Callable[[Any], bool]:
    """Return a quick test of whether a value survives pydantic's dump, as `_is_usual` does.

    A model's test is looked up at each call, since a model may contain itself.
    """
    return (lambda value: _is_usual_model(annotation)(value)) if is_model(annotation) else _is_usual(annotation)


def _is_email(kind: Any) -> bool:
    """Return whether a type is pydantic's `EmailStr`. Its values are plain texts, and its validator is slow."""
    return getattr(kind, "__name__", "") == "EmailStr" and kind.__module__ == "pydantic.networks"


def _is_simple_enum(kind: Any) -> bool:
    is_enum = isinstance(kind, type) and issubclass(kind, enum.Enum) and not issubclass(kind, enum.Flag)
    return is_enum and {type(member.value) for member in kind} in ({str}, {int})


@functools.lru_cache(maxsize=4096)
def _is_usual_model(kind: Any) -> Callable[[Any], bool]:
    fields = kind.model_fields
    options = (type(each) for field in fields.values() for each in field.metadata)
    has_only_checks = all(each.__module__ == "annotated_types" or each.__name__ in _CHECKS for each in options)
    hides_fields = any(field.exclude or getattr(field, "exclude_if", None) for field in fields.values())
    has_usual_keys = usual_fields(kind) is not None and not kind.model_config.get("serialize_by_alias")
    if hides_fields or chooses_own_keys(kind) or not (has_usual_keys and has_only_checks):
        return lambda _value: False
    tests = {name: _is_usual_later(field.annotation) for name, field in fields.items()}

    def is_usual(value: Any) -> bool:
        if value.__class__ is not kind or (own := value.__dict__).keys() != tests.keys():
            return False
        return all([test(own[name]) for name, test in tests.items()])  # noqa: C419 - faster

    return is_usual


@functools.lru_cache(maxsize=4096)
def usual_fields(kind: Any) -> dict[str, Any] | None:
    """Return the types of a model's fields; None if the model has private, extra or root values, or its own dump."""
    has_more = kind.__private_attributes__ or kind.__pydantic_root_model__ or allows_extra(kind)
    return None if has_more or _has_own_dump(kind) else types_of(kind)


def from_dump(kind: Any, plain: Any) -> Any:
    """Rebuild a model from another process's dump, by its fields' types, or else by validation. Raises ValueError."""
    try:
        return _with_given(_model(kind, plain, is_trial=False), plain)
    except Ambiguous:
        raise
    except (ValueError, TypeError):  # the sender has another version of the class
        return _with_given(validated(kind, plain), plain)


def from_stored_dump(kind: Any, plain: Any) -> Any:
    """Rebuild a model that is stored as its dump. Raises ValueError.

    The dump is validated. A field that a validator has changed then gets the dump's value again.
    """
    try:
        model = validated(kind, plain)
    except ValueError as problem:
        try:
            model, _, _ = _by_fields(kind, plain, is_trial=False)
        except (ValueError, TypeError):
            raise problem from None
        return model
    with contextlib.suppress(ValueError, TypeError):
        if not _has_own_dump(kind) and (again := dump_of(model)) != plain:
            fields, _ = _fields(kind, plain, is_trial=False)
            changed = [name for name in fields if not isinstance(again, dict) or again.get(name) != plain.get(name)]
            vars(model).update({name: fields[name] for name in changed or fields})
            model.__pydantic_fields_set__.update(fields)
    return model


def _model(kind: Any, plain: Any, *, is_trial: bool) -> Any:
    """Rebuild a model from its dump. Raises ValueError and TypeError.

    `is_trial` is for the sender, who tries the dump out. A trial also fails if the receiver might get another value.
    """
    known = usual_fields(kind)
    if known is not None and plain.__class__ is dict and plain.keys() == known.keys():
        return model_of(kind, {name: _value(type_, plain[name], is_trial) for name, type_ in known.items()})
    if _has_own_dump(kind) or kind.__private_attributes__:
        if is_trial and has_validators(kind):
            raise ValueError(
                "cannot send this pydantic model in the form that pydantic serializes: the receiver would run the "
                "model's validators again, which could change its values"
            )
        return from_stored_dump(kind, plain)
    model, left, missing = _by_fields(kind, plain, is_trial=is_trial)
    if is_trial and missing:
        raise ValueError(
            "cannot send this pydantic model in the form that pydantic serializes: that form omits a field, and the "
            "receiver might fill in a different default value"
        )
    check_names(kind, left, [name for name in missing if not kind.model_fields[name].exclude])
    return model


def _by_fields(kind: Any, plain: Any, *, is_trial: bool) -> tuple[Any, list[str], list[str]]:
    """Rebuild a model field by field. Also return the dump's unknown keys, and the fields that the dump lacks."""
    fields, left = _fields(kind, plain, is_trial=is_trial)
    # `made` keeps the entries of `left` only for a model that allows extra values.
    return made(kind, left | fields), list(left), [name for name in kind.model_fields if name not in fields]


def _fields(kind: Any, plain: Any, *, is_trial: bool) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the converted fields of a dump, and the dump's entries that belong to no field."""
    if kind.__pydantic_root_model__:
        plain = {"root": plain}
    if not isinstance(plain, dict):
        raise TypeError(f"a {kind.__name__} is a mapping")
    fields = {}
    left = dict(plain)
    former = former_names_of(kind)
    for name, field in kind.model_fields.items():
        for key in (name, field.serialization_alias, former.get(name)):
            if key in left:
                fields[name] = _value(field.annotation, left.pop(key), is_trial)
                break
    known = {*former.values(), *_computed_keys(kind)}
    return fields, {key: item for key, item in left.items() if key not in known}


def chooses_own_keys(kind: Any) -> bool:
    """Return whether a model's own code makes its whole dump, which may then have any form."""
    has_usual_dump = all(getattr(kind, name).__module__.startswith("pydantic") for name in _WAYS_TO_DUMP)
    return bool(kind.__pydantic_decorators__.model_serializers) or not has_usual_dump


@functools.lru_cache(maxsize=4096)
def changes_inner_keys(kind: Any) -> bool:
    """Return whether a dataclass or a typed dict within a model may have other keys in the dump than its fields."""
    schema = kind.__pydantic_core_schema__ if kind.__pydantic_complete__ else {}
    return any(
        part.get("computed_fields") or part.get("serialization") or part.get("serialization_alias")
        for part in parts_of_schema(schema, skipped="serialization")
        if str(part.get("type")).startswith(("dataclass", "typed-dict"))
    )


def keys_beside_fields(kind: Any) -> list[str]:
    """Return the keys that a model's dump may have beside the names of the fields: aliases and computed fields."""
    return [*_computed_keys(kind), *(field.serialization_alias for field in kind.model_fields.values())]


def _computed_keys(kind: Any) -> list[str]:
    computed = kind.model_computed_fields
    return [*computed, *(field.alias for field in computed.values() if field.alias)]


def part_of_dump(annotation: Any, plain: Any) -> Any:
    """Convert a part of a received dump to its declared type. Raises ValueError and TypeError."""
    return from_dump(annotation, plain) if is_model(annotation) else _value(annotation, plain, is_trial=False)


def _value(annotation: Any, plain: Any, is_trial: bool) -> Any:
    """Convert a part of a dump by its type alone, without validators. Raises ValueError and TypeError."""
    if annotation is plain.__class__ or (plain.__class__ is str and _is_email(annotation)):
        return plain
    if plain.__class__ in _plain_arms(annotation):
        return plain
    if annotation in _TEXTS:
        return adapter_of(annotation).validate_python(plain)
    kind = resolved(annotation)
    own = class_of(kind)
    if kind is Any or kind is plain.__class__:
        return plain
    if len(arms := arms_of(kind)) > 1:
        for arm in sorted(arms, key=lambda arm: (not _suits(resolved(arm), plain), is_array_like(arm))):
            with contextlib.suppress(ValueError, TypeError):
                return _value(arm, plain, is_trial)
        raise ValueError("it has none of its types")
    if is_model(own):
        return _with_given(_model(own, plain, is_trial=is_trial), plain)
    if is_array_like(own) and isinstance(plain, list):  # the sender had a dataclass, which was matched to this struct
        plain = dict(zip(types_of(kind), plain[1:] if tag_of(own) else plain, strict=True))
    if is_struct(own) and isinstance(plain, dict):
        declared = types_of(kind).items()
        return made(own, {name: _value(type_, plain[name], is_trial) for name, type_ in declared if name in plain})
    if own in COLLECTIONS and isinstance(plain, list):
        return own(_value(*each, is_trial) for each in zip(item_types(kind, len(plain)), plain, strict=True))
    if own is dict and isinstance(plain, dict):
        key, item = pair_types(kind)
        return {_value(key, each, is_trial): _value(item, other, is_trial) for each, other in plain.items()}
    return adapter_of(kind).validate_python(plain)


@cached_by_type
def _plain_arms(annotation: Any) -> set[type]:
    """Return the classes of JSON's single values that a union has. Such a value in a dump needs no conversion."""
    return {str, int, float, bool, type(None)} & {arm for arm in arms_of(annotation) if isinstance(arm, type)}


def _suits(kind: Any, plain: Any) -> bool:
    """Return whether a part of a dump looks like a value of `kind`. The likely types of a union are tried first."""
    return class_of(kind) is plain.__class__ or (isinstance(plain, dict) and plain.keys() == types_of(kind).keys())


@functools.lru_cache(maxsize=4096)
def adapter_of(kind: Any) -> Any:
    """Return pydantic's `TypeAdapter` for a type, from a cache. Raises TypeError."""
    import pydantic

    try:
        return pydantic.TypeAdapter(kind)
    except pydantic.PydanticSchemaGenerationError as problem:  # it is a TypeError only in older versions
        raise TypeError(str(problem)) from None


@functools.lru_cache(maxsize=4096)
def field_adapter(kind: Any, name: str) -> Any:
    """Return a `TypeAdapter` for a list of values of one field of a model. This serves types such as URLs."""
    import pydantic

    field = kind.model_fields[name]
    whole = typing.cast("Any", typing.Annotated)[field.annotation, *field.metadata, None]  # `Annotated` needs one item
    # The list is needed, since pydantic refuses a configuration for a type that is itself a model or a dataclass.
    in_list: Any = types.GenericAlias(list, whole)
    return pydantic.TypeAdapter(in_list, config={"arbitrary_types_allowed": True})


@functools.lru_cache(maxsize=4096)
def _has_own_dump(kind: Any) -> bool:
    """Return whether a model has serializers or options that change its dump, so that only pydantic can read it."""
    return any(map(kind.model_config.get, _JSON_OPTIONS)) or has_serializers(kind)


def has_serializers(kind: Any) -> bool:
    """Return whether functions of the user or of an annotation write parts of a model's dump."""
    decorators = kind.__pydantic_decorators__
    if decorators.field_serializers or decorators.model_serializers or kind.model_config.get("json_encoders"):
        return True
    waiting = [part for field in kind.model_fields.values() for part in (field.annotation, *field.metadata)]
    for part in waiting:  # the list grows during the loop
        waiting += typing.get_args(part)
    return any(type(part).__name__ in _SERIALIZERS for part in waiting)


@functools.lru_cache(maxsize=4096)
def has_validators(kind: Any) -> bool:
    """Return whether functions take part in the validation of a model, at any depth."""
    parts = parts_of_schema(kind.__pydantic_core_schema__, skipped="serialization")
    return any(str(part.get("type")).startswith("function-") for part in parts)
