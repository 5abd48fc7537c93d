"""Tells whether pydantic has to convert an input for a model, as "007" for an `int`. Pure, and runs no validator."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Context, Decimal
from typing import Any

from zactor.values.types.shapes import unit_of
from zactor.values.types.type_descriptions import FieldDescription, TypeDescription

_AS_THEY_ARE: dict[Any, tuple[type, ...]] = {
    bool: (bool,),
    int: (int,),
    float: (int, float, Decimal),
    Decimal: (int, float, Decimal),
    bytes: (bytes,),
    bytearray: (bytes,),
    type(None): (type(None),),
}
"""The classes of input that a type takes without a conversion. JSON has a text for any other type without parts."""


def is_converted(described: TypeDescription, plain: Any) -> bool:
    """Return whether a part of an input has another class than its declared type has in JSON."""
    if getattr(described.own, "__pydantic_root_model__", False):
        return is_converted(described.fields[0].type, plain)
    if described.sort == "any" or (unit_of(described.annotation) and isinstance(plain, str)):
        return False
    if described.sort == "union":
        return all(is_converted(arm, plain) for arm in described.arms)
    if described.members:
        values = [getattr(each, "value", each) for each in described.members.values()]
        return plain.__class__ not in map(type, values) or (described.sort == "literal" and plain not in values)
    if described.own is Decimal and isinstance(plain, str):  # "007" would lose its zeros
        return str(Decimal(plain, Context(traps=[]))) != plain
    if described.sort == "single":
        return plain.__class__ not in _AS_THEY_ARE.get(described.own, (str, described.own))
    if isinstance(plain, list):
        types = described.item_types(len(plain))
        return len(types) != len(plain) or any(map(is_converted, types, plain))
    if not isinstance(plain, dict) or described.sort in ("many", "tuple"):
        return True
    if described.sort == "dict":
        return any(is_converted(described.parts[1], item) for item in plain.values())
    return any(is_converted(field.type, plain[key]) for key, field in _fields_by_key(described) if key in plain)


def _fields_by_key(described: TypeDescription) -> Iterator[tuple[str, FieldDescription]]:
    for field in described.fields:
        info = getattr(described.own, "__pydantic_fields__", {}).get(field.attribute)
        alias = getattr(info, "validation_alias", None)
        yield field.attribute, field
        yield from ((each, field) for each in getattr(alias, "choices", [alias]) if isinstance(each, str))
