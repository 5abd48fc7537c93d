"""The one description of a type: its sort, its parts, its fields in their order, and its members.

Layouts, stored shapes, the gateways' contracts and the converter must agree on what a type contains. If one of them
overlooks a class behind a `NewType` or in `Page[Line]`, a change of that class passes without a word. So they all ask
`describe_type`, which looks behind every wrapper, and fills in the type variables.

`msgspec.inspect` would not do: it does not look into pydantic's models or a `deque`, and has no former names.

A description makes its parts at their first use, so a type may contain itself.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import functools
import sys
import typing
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Literal, NamedTuple, TypeAlias

import msgspec

from zactor.values.storing.renames import former_names_of
from zactor.values.types.fields import StructTag, is_collection, limits_of, tag_of, unmarked
from zactor.values.types.hints import known_type, written_annotations
from zactor.values.types.shapes import (
    Ref,
    arms_of,
    class_of,
    is_array_like,
    is_model,
    is_required_key,
    is_row,
    is_struct,
    is_typed_dict,
    item_types,
    pair_types,
    resolved,
    types_of,
)

TypeSort: TypeAlias = Literal[
    "any", "single", "literal", "enum", "flag", "union", "many", "tuple", "dict",
    "struct", "dataclass", "named tuple", "typed dict", "model",
]  # fmt: skip
"""A "single" has no parts, as a date or an array. A "tuple" has a fixed length, and "many" is any other collection."""

SORTS_WITH_FIELDS = ("struct", "dataclass", "named tuple", "typed dict", "model")

TYPES_MAX = 1000
"""The most types that `TypeDescription.walk` enters. A generic type may contain ever larger forms of itself."""

CACHED_MAX = 4096
"""The most descriptions in the cache, since a program may make any number of types."""

# By the annotation's `id`: `A | B` equals `B | A`, although the order matters, and an `Annotated` may have no hash.
_cache: dict[int, TypeDescription] = {}


def describe_type(annotation: Any) -> TypeDescription:
    """Return the description of a type."""
    found = _cache.get(id(annotation))
    if found is None:
        if len(_cache) >= CACHED_MAX:
            _cache.clear()
        found = TypeDescription(annotation)
        _cache[id(annotation)] = found
    return found


class FieldDescription(NamedTuple):
    """A field of a class, or a key of a `TypedDict`."""

    name: str
    """The key in an encoded value. It differs from `attribute` with msgspec's `rename`, or `serialize_by_alias`."""
    attribute: str
    type: TypeDescription
    is_required: bool
    default: Any = msgspec.NODEFAULT
    factory: Any = None
    was: str | None = None
    """The former name; "" if the field is declared to be new."""
    is_in_init: bool = True
    """False for a field of a dataclass with `init=False`."""


class TypeDescription:
    """Describes one type.

    `annotation` is the type as it was written, `kind` is the type behind all wrappers, such as `list[int]`, and `own`
    is the class of that type, such as `list`.
    """

    def __init__(self, annotation: Any) -> None:
        self.annotation = annotation
        try:
            self.kind = resolved(annotation)
        except Exception:  # the value of an alias may be any expression
            self.kind = Any
        self.own = class_of(self.kind)
        self.sort = _sort_of(self.kind)
        self.tag: StructTag | None = tag_of(self.own) if self.sort == "struct" else None
        self.is_positional = self.sort == "named tuple" or is_array_like(self.own)  # its fields travel as an array

    @functools.cached_property
    def parts(self) -> tuple[TypeDescription, ...]:
        """The arms of a union, the items of a tuple, the one item of "many", or the key and the value of a dict.

        A union within a union, as behind an alias, is one arm here: see `arms`.
        """
        if self.sort == "union":
            return tuple(map(describe_type, arms_of(self.kind)))
        if self.sort == "dict":
            return tuple(map(describe_type, pair_types(self.kind)))
        if self.sort in ("many", "tuple"):
            return tuple(map(describe_type, item_types(self.kind, 1)))
        return ()

    @functools.cached_property
    def arguments(self) -> tuple[TypeDescription, ...]:
        """The types in the brackets, as they are written. Unlike `parts`, they also have the `Item` of `Page[Item]`."""
        written = () if self.own in (Ref, Literal) else typing.get_args(self.kind)
        return tuple(describe_type(each) for each in written if each is not Ellipsis)

    @functools.cached_property
    def arms(self) -> tuple[TypeDescription, ...]:
        """The types of a union in their order, with nested unions flattened. Any other type is its own only arm."""
        return tuple(arm for part in self.parts for arm in part.arms) if self.sort == "union" else (self,)

    @functools.cached_property
    def fields(self) -> tuple[FieldDescription, ...]:
        """The fields in their order, without a model's private attributes. A type that is not defined is `Any`."""
        if self.sort not in SORTS_WITH_FIELDS:
            return ()
        if self.sort == "model" and not self.own.__pydantic_complete__ and self.own.model_fields:
            with contextlib.suppress(Exception):  # the first use of the model raises the error again
                self.own.model_rebuild()  # pydantic resolves a forward reference only then
        former_names = former_names_of(self.own)
        found = _FIELD_READERS[self.sort](self.own, known_types_of(self.kind))
        return tuple(field._replace(was=former_names.get(field.attribute)) for field in found)

    @functools.cached_property
    def members(self) -> dict[str, Any]:
        """The members of an enum by name, with the aliases. For a `Literal`, its values by their name or `repr`."""
        if self.sort == "literal":
            values = typing.get_args(self.kind)
            return {each.name if isinstance(each, enum.Enum) else repr(each): each for each in values}
        return dict(self.own.__members__) if self.sort in ("enum", "flag") else {}

    @functools.cached_property
    def limits(self) -> list[msgspec.Meta]:
        """The constraints of msgspec in the annotation, also behind aliases and `NewType`."""
        return limits_of(self.annotation)

    def item_types(self, count: int) -> tuple[TypeDescription, ...]:
        """Return the type of each item of a collection with `count` items. A tuple has its own length."""
        if self.sort == "many":
            return self.parts * count
        if self.sort == "named tuple":
            return tuple(field.type for field in self.fields)
        return self.parts if self.sort == "tuple" else ()

    def input_fields(self, *, has_all: bool = False) -> list[FieldDescription]:
        """Return the fields that a caller gives. With `has_all`, also those that the `__init__` of a dataclass lacks.

        Raises NameError for a type that is not defined, since no input can be checked against it.
        """
        types_of(self.kind)
        return [field for field in self.fields if field.is_in_init or has_all]

    def type_of(self, attribute: str) -> TypeDescription:
        """Return the type of a field, or `Any` if there is no such field."""
        return next((field.type for field in self.fields if field.attribute == attribute), None) or describe_type(Any)

    def walk(
        self, enters: Callable[[TypeDescription], bool] = bool, *, by_arguments: bool = False
    ) -> Iterator[TypeDescription]:
        """Yield this type, and its parts, or else its arguments, and the types of its fields at any depth.

        A type is yielded wherever it is written, but is entered only once, and only if `enters` returns True for it.
        """
        entered: list[Any] = []  # no set, since a type may have no hash
        found = [self]
        count = 0
        for each in found:  # the list grows during the loop
            yield each
            has_inner = each.sort != "single" or (by_arguments and each.arguments)
            if has_inner and count < TYPES_MAX and each.kind not in entered and enters(each):
                entered.append(each.kind)
                # `types_in` must miss no type of a large schema, and only a generic class can grow without end.
                if not by_arguments or (each.arguments and each.fields):
                    count += 1
                found += each.arguments if by_arguments else each.parts
                found += (field.type for field in each.fields)


def types_in(annotation: Any, kept: tuple[Any, ...] = ()) -> list[Any]:
    """Return a type, and the types of its arguments and fields at any depth. Each type is resolved, and listed once.

    The annotations in `kept` are not resolved. Raises NameError for a type that is not defined.
    """
    found = []
    for each in describe_type(annotation).walk(by_arguments=True):
        if (kind := resolved(each.annotation, kept)) not in found:
            types_of(kind)  # raises before the description takes an undefined type for `Any`
            found.append(kind)
    return found


def known_types_of(kind: Any) -> dict[str, Any]:
    """Return the types of a class's fields, with `Any` for each name that exists only for type checkers."""
    try:
        return types_of(kind)
    except Exception:  # an annotation may be any expression
        return {
            name: known_type(annotation, getattr(sys.modules.get(base.__module__), "__dict__", {}))
            for base in reversed(class_of(kind).__mro__)
            for name, annotation in written_annotations(base).items()
        }


def _sort_of(kind: Any) -> TypeSort:
    own = class_of(kind)
    if kind is Any:
        return "any"
    if len(arms_of(kind)) > 1:
        return "union"
    if own is Literal:
        return "literal"
    if isinstance(own, enum.EnumType):
        return "flag" if issubclass(own, enum.Flag) else "enum"
    if is_model(own):
        return "model"
    if is_struct(own):
        return "dataclass" if dataclasses.is_dataclass(own) else "struct"
    if is_row(own):
        return "named tuple"
    if is_typed_dict(own):
        return "typed dict"
    if not is_collection(own):
        return "single"
    if issubclass(own, Mapping):
        return "dict"
    return "tuple" if item_types(kind, 0) else "many"  # only a tuple of a fixed length has types for 0 items


def _struct_fields(own: Any, types: dict[str, Any]) -> Iterator[FieldDescription]:
    # `msgspec.structs.fields` would evaluate all annotations again, and fail at one that is not defined.
    defaults = dict(zip(reversed(own.__struct_fields__), reversed(own.__struct_defaults__), strict=False))
    for attribute, name in zip(own.__struct_fields__, own.__struct_encode_fields__, strict=True):
        default = defaults.get(attribute, msgspec.NODEFAULT)
        field = FieldDescription(name, attribute, describe_type(types[attribute]), default is msgspec.NODEFAULT)
        is_factory = type(default) is _FACTORY
        yield field._replace(factory=default.factory) if is_factory else field._replace(default=default)


class _WithFactory(msgspec.Struct):
    items: list[int] = []


_FACTORY = type(_WithFactory.__struct_defaults__[0])
"""The class in which msgspec wraps a `default_factory`. It has no public name."""


def _dataclass_fields(own: Any, types: dict[str, Any]) -> Iterator[FieldDescription]:
    for each in dataclasses.fields(own):
        default = msgspec.NODEFAULT if each.default is dataclasses.MISSING else each.default
        factory = None if each.default_factory is dataclasses.MISSING else each.default_factory
        is_required = default is msgspec.NODEFAULT and factory is None and each.init
        described = describe_type(types[each.name])
        yield FieldDescription(each.name, each.name, described, is_required, default, factory, is_in_init=each.init)


def _named_tuple_fields(own: Any, types: dict[str, Any]) -> Iterator[FieldDescription]:
    for name in own._fields:
        default = getattr(own, "_field_defaults", {}).get(name, msgspec.NODEFAULT)
        yield FieldDescription(name, name, describe_type(types.get(name, Any)), default is msgspec.NODEFAULT, default)


def _typed_dict_fields(own: Any, types: dict[str, Any]) -> Iterator[FieldDescription]:
    for name, annotation in types.items():
        yield FieldDescription(name, name, describe_type(unmarked(annotation)), is_required_key(own, name, annotation))


def _model_fields(own: Any, types: dict[str, Any]) -> Iterator[FieldDescription]:
    for attribute, each in own.model_fields.items():
        alias = each.serialization_alias if own.model_config.get("serialize_by_alias") else None
        factory = each.default_factory
        default = msgspec.NODEFAULT if each.is_required() or factory is not None else each.default
        described = describe_type(types[attribute])
        yield FieldDescription(alias or attribute, attribute, described, each.is_required(), default, factory)


_FIELD_READERS = {
    "struct": _struct_fields,
    "dataclass": _dataclass_fields,
    "named tuple": _named_tuple_fields,
    "typed dict": _typed_dict_fields,
    "model": _model_fields,
}
