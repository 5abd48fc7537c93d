"""A mirror is a struct that the gateway builds from the schema of a message whose class it does not have.

With a mirror, msgspec checks a caller's body in C, and the node is not asked. Only a message whose contract has
`has_plain_fields` gets a mirror (`zactor.kernel.contracts.schemas`).
"""

from __future__ import annotations

import datetime
import functools
import operator
import uuid
from typing import Annotated, Any, Literal

import msgspec

from zactor.kernel.contracts.model import Schema
from zactor.kernel.contracts.schemas import DEFS

_SCALARS: dict[str, Any] = {"null": None, "boolean": bool, "integer": int, "number": float, "string": str}
_FORMATS: dict[str, Any] = {"date": datetime.date, "uuid": uuid.UUID, "base64": bytes}
_LIMITS = {
    "minimum": "ge", "exclusiveMinimum": "gt", "maximum": "le", "exclusiveMaximum": "lt", "multipleOf": "multiple_of",
    "pattern": "pattern", "minLength": "min_length", "maxLength": "max_length", "minItems": "min_length",
    "maxItems": "max_length", "minProperties": "min_length", "maxProperties": "max_length",
}  # fmt: skip


def mirror_of(schema: Schema) -> Any:
    """Return a struct class for the JSON schema of a message. Return None if msgspec cannot decode such a class."""
    definitions = schema.get("$defs", {})

    @functools.cache
    def named(name: str) -> Any:
        return type_of(definitions[name])

    def type_of(part: Schema) -> Any:
        # The schema of bytes has a `pattern` for their base64 text. msgspec refuses a pattern for bytes.
        limits = {option: part[key] for key, option in _LIMITS.items() if key in part and "contentEncoding" not in part}
        return Annotated[bare(part), msgspec.Meta(**limits)] if limits else bare(part)

    def bare(part: Schema) -> Any:
        if "$ref" in part:
            return named(part["$ref"].removeprefix(DEFS))
        if "anyOf" in part:
            return functools.reduce(operator.or_, (type_of(each) or type(None) for each in part["anyOf"]))
        if "enum" in part:
            return Literal[tuple(part["enum"])]
        if "properties" in part:
            # A name on the wire need not be an identifier. The order must stay: `message_here` sends a tuple.
            names = {f"field_{index}": name for index, name in enumerate(part["properties"])}
            fields = [field(attribute, part["properties"][name]) for attribute, name in names.items()]
            return msgspec.defstruct(part["title"], fields, rename=names, kw_only=True, forbid_unknown_fields=True)
        if part.get("type") == "array":
            return list[type_of(part["items"])]  # type: ignore[misc]
        if part.get("type") == "object":
            return dict[str, type_of(part["additionalProperties"])]  # type: ignore[misc]
        if written := part.get("format") or part.get("contentEncoding"):
            return _FORMATS[written]
        return _SCALARS[part["type"]] if "type" in part else Any

    def field(attribute: str, part: Schema) -> Any:
        kind = type_of(part)
        if "default" not in part:
            return attribute, kind
        default = msgspec.convert(part["default"], kind)
        return attribute, kind, msgspec.field(default_factory=lambda: default)

    try:
        mirror = type_of(schema)
        msgspec.json.Decoder(mirror)  # msgspec checks the types only when it makes a decoder
    except (TypeError, ValueError, KeyError):  # such as an ambiguous union, or a default of the wrong type
        return None
    return mirror
