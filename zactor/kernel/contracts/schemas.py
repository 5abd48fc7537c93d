"""Makes JSON Schemas of types, with fields by name. `msgspec.json.schema` would describe a message as an array.

A schema describes the input that `inputs.py` accepts, or the output that `outputs.py` writes. pydantic describes its
own models.

A schema is *plain* if a gateway can check and encode a value by the schema alone, without the user's classes. Each rule
that a schema cannot express makes the schema not plain, and the node's process then checks the input.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import decimal
import enum
import inspect
import math
import re
import typing
import uuid
from collections.abc import Collection, Hashable, Iterator, Mapping
from pathlib import PurePath
from typing import Any, Literal

import msgspec

from zactor.kernel.contracts.model import Schema
from zactor.kernel.contracts.outputs import rendered
from zactor.values.secrets.secret import holds_secret, is_secret
from zactor.values.types import rules
from zactor.values.types.classes import base_of
from zactor.values.types.fields import (
    has_named_fields,
    is_collection,
    limits_of,
    tag_of,
    union_arms,
)
from zactor.values.types.shapes import Bulk, Ref, class_of, is_model, resolved, unit_of
from zactor.values.types.type_descriptions import FieldDescription, describe_type

DEFS = "#/$defs/"

_DECIMAL = {
    "anyOf": [{"type": "string", "pattern": r"^-?[0-9]+(\.[0-9]+)?([Ee][+-]?[0-9]{1,4})?$"}, {"type": "number"}]
}
_BASE64 = {"pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$"}
_BY_SCHEMA_ALONE = (type(None), bool, int, float, str, Any)
_BY_FORMAT = (bytes, datetime.date, uuid.UUID)
_EMPTY_FACTORIES = (list, dict, set, tuple, frozenset)


class Definitions:
    """A collection of named schemas, such as `$defs`. References to the schemas begin with `prefix`.

    Different schemas that want the same name get different names.
    """

    def __init__(self, prefix: str = DEFS) -> None:
        self.schemas: dict[str, Schema] = {}
        self._prefix = prefix
        self._names: dict[Hashable, str] = {}

    def reserve(self, identity: Hashable, name: str, suffix: str = "") -> tuple[str, bool]:
        """Return a unique name for the schema with this `identity`, and whether the identity is new.

        If another schema has `name`, the new schema gets `suffix` or a number after the name.
        """
        if identity in self._names:
            return self._names[identity], False
        name = re.sub(r"[^A-Za-z0-9]+", "_", name).strip("_") or "Value"
        names = (name, name + suffix, *(f"{name}{number}" for number in range(2, len(self.schemas) + 3)))
        free = next(each for each in names if each not in self.schemas)
        self._names[identity] = free
        self.schemas[free] = {}  # takes the name; the caller fills in the schema
        return free, True

    def reference(self, name: str) -> Schema:
        """Return a `$ref` to the schema with this name."""
        return {"$ref": self._prefix + name}

    def absorb(self, schema: Schema, suffix: str = "") -> Schema:
        """Add the `$defs` of a schema to this collection. Return the rest of the schema, with new references."""
        own = schema.get("$defs", {})
        reserved = {name: self.reserve(_identity(name, own), name, suffix) for name in own}
        targets = {DEFS + name: self._prefix + new for name, (new, _) in reserved.items()}
        for name, (new, is_new) in reserved.items():
            if is_new:
                self.schemas[new] = _redirected(own[name], targets) | {"title": new}
        rest: Schema = _redirected({key: part for key, part in schema.items() if key != "$defs"}, targets)
        return rest


def _identity(name: str, definitions: Mapping[str, Schema]) -> bytes:
    """Encode a definition with all definitions that it refers to. Equal bytes then mean equal schemas."""
    names = [name]
    for each in names:  # the list grows during the loop
        texts = dict.fromkeys(_texts(definitions[each]))
        names += [other for other in definitions if DEFS + other in texts and other not in names]
    return msgspec.json.encode([(each, definitions[each]) for each in names])


def _texts(part: Any) -> Iterator[str]:
    if isinstance(part, str):
        yield part
    elif isinstance(part, dict | list):
        for each in part.values() if isinstance(part, dict) else part:
            yield from _texts(each)


def _redirected(part: Any, targets: Mapping[str, str]) -> Any:
    """Return a schema with each reference replaced as `targets` says.

    Every text is looked up, since a discriminator has references under other keys than `$ref`.
    """
    if isinstance(part, dict):
        return {key: _redirected(each, targets) for key, each in part.items()}
    if isinstance(part, list):
        return [_redirected(each, targets) for each in part]
    return targets.get(part, part) if isinstance(part, str) else part


def schema_of(annotation: Any, mode: Literal["validation", "serialization"]) -> tuple[Schema, bool]:
    """Return the JSON Schema of a type, and whether a gateway can check and encode a value by that schema alone.

    The mode is "validation" for input, and "serialization" for output.
    """
    writer = _SchemaWriter(annotation, mode)
    schema = writer.of(annotation)
    named = writer.definitions.schemas
    return schema | {"$defs": named} if named else schema, writer.is_plain


def docstring_of(kind: type) -> str:
    """Return the docstring that the author of a class wrote, or "".

    The docstring that Python generates for a dataclass or a named tuple does not count.
    """
    text = vars(kind).get("__doc__")
    if not isinstance(text, str):  # from Python 3.15 on, a dataclass generates its docstring on first use
        return ""
    return "" if text.startswith(f"{kind.__name__}(") else inspect.cleandoc(text)


class _SchemaWriter:
    """Writes the schema of one type. `is_plain` turns False at a part that only the node's process can check."""

    def __init__(self, root: Any, mode: str) -> None:
        self.definitions = Definitions()
        self.is_plain = True  # each plain form needs a case in `nodes/gateway/mirror.py`
        self._root = root
        self._mode = mode
        self._open: list[Any] = []  # the classes whose fields are being described

    def of(self, annotation: Any) -> Schema:
        """Return the schema of a type, with the constraints from its annotation."""
        kind = resolved(annotation)
        limits = limits_of(annotation)
        if rules.is_checked_dataclass(kind) or (rules.has_rules(annotation) and self._mode == "validation"):
            self.is_plain = False
            if self._mode == "validation":
                with contextlib.suppress(Exception):  # pydantic has no schema for arbitrary classes
                    adapter, _ = rules.adapter_for(annotation)
                    return self.definitions.absorb(adapter.json_schema())
        if annotation == Bulk or unit_of(annotation) is not None or any(each.extra_json_schema for each in limits):
            self.is_plain = False
        if kind in _BY_SCHEMA_ALONE or kind in _BY_FORMAT:
            if limits and kind in _BY_FORMAT:
                self.is_plain = False
            limited = typing.Annotated[kind, *limits] if limits and annotation != Bulk else kind
            return msgspec.json.schema(limited) | (_BASE64 if kind is bytes else {})
        schema = self._bare(kind)
        counted = "Items" if schema.get("type") == "array" else "Properties"
        if schema.get("type") in ("array", "object"):
            schema |= {f"{end}{counted}": count for end, count in rules.lengths_in(annotation).items()}
        for each in limits:
            more: Schema = {"description": each.description, "examples": each.examples}
            more |= {f"min{counted}": each.min_length, f"max{counted}": each.max_length}
            schema |= {key: value for key, value in more.items() if value is not None} | (each.extra_json_schema or {})
        return schema

    def _bare(self, kind: Any) -> Schema:
        """Return the schema of a resolved type, without constraints."""
        own = class_of(kind)
        if (arms := union_arms(kind)) != (kind,):
            return {"anyOf": [self.of(arm) for arm in arms]} if len(arms) > 1 else self.of(arms[0])
        if own is Literal:
            return self._choice(typing.get_args(kind))
        if not isinstance(own, type):
            self.is_plain = False
            return {}
        if issubclass(own, enum.Enum) and not issubclass(own, enum.Flag):
            self.is_plain &= "_missing_" not in vars(own)
            return self._named(kind, lambda: self._choice(list(own)))
        if has_named_fields(own):
            return self._named(kind, lambda: self._object(kind))
        return self._collection(kind) if is_collection(own) else self._other(kind)

    def _named(self, kind: Any, describe: typing.Callable[[], Schema]) -> Schema:
        """Return a reference to the definition of a class. `describe` makes the definition at the first use."""
        own = class_of(kind)
        title = "_".join(getattr(each, "__name__", "") for each in (own, *typing.get_args(kind)))
        name, is_new = self.definitions.reserve(kind, title)
        if kind in self._open:  # the class contains itself
            self.is_plain = False
        if is_new:
            self._open.append(kind)
            text = docstring_of(own)
            about = {"description": text} if text else {}
            self.definitions.schemas[name] = {"title": name} | about | describe()
            self._open.pop()
        return self.definitions.reference(name)

    def _choice(self, members: Collection[Any]) -> Schema:
        values = [rendered(each) for each in members]
        kinds = {type(each) for each in values}
        self.is_plain &= bool(kinds) and kinds <= {str, int, type(None)}
        return {"enum": values} | (msgspec.json.schema(*kinds) if kinds in ({str}, {int}) else {})

    def _object(self, kind: Any) -> Schema:
        own = class_of(kind)
        fields = describe_type(kind).input_fields()
        config = getattr(own, "__struct_config__", None)
        is_array = config is not None and config.array_like
        is_usual_form = is_array == (kind is self._root)  # a gateway encodes a message as an array, its parts as maps
        has_hidden_fields = dataclasses.is_dataclass(own) and len(fields) < len(dataclasses.fields(own))
        if not is_usual_form or has_hidden_fields or hasattr(own, "__post_init__"):
            self.is_plain = False
        properties = {each.name: self._field(each) for each in fields}
        required = [each.name for each in fields if each.is_required]
        if (tag := tag_of(own)) is not None:
            properties = {tag.field: self._choice([tag.value])} | properties
            required.insert(0, tag.field)
            self.is_plain = False
        return {"type": "object", "properties": properties, "required": required, "additionalProperties": False}

    def _field(self, field: FieldDescription) -> Schema:
        schema = self.of(field.type.annotation)
        if field.is_required:
            return schema
        if type(field.default).__name__ == "FieldInfo":
            if rules.is_checked_dataclass(self._open[-1]):
                return schema
            raise TypeError(
                "pydantic's Field cannot be a default outside a model (a subclass of BaseModel); move the Field into "
                f"the annotation: write {field.name}: Annotated[..., Field(...)]"
            )
        # Another factory may give a new value each time, so only the node can fill in its default.
        default = field.factory() if field.factory in _EMPTY_FACTORIES else field.default
        is_shown = (
            default is not msgspec.NODEFAULT
            and default is not msgspec.UNSET
            and not holds_secret(field.type.annotation)
        )
        if not is_shown or (isinstance(default, float) and not math.isfinite(default)):
            self.is_plain = False
            return schema
        return schema | {"default": msgspec.to_builtins(rendered(default), str_keys=True)}

    def _collection(self, kind: Any) -> Schema:
        described = describe_type(kind)
        own = described.own
        if described.sort == "dict":
            key, item = (each.annotation for each in described.parts)
            self.is_plain &= own is dict and key in (str, Any)
            names = {"pattern": "^(0|-?[1-9][0-9]{0,17})$"} if key is int else self.of(key)
            has_rule = key not in (str, Any) and (key is int or names.get("type") == "string")
            schema: Schema = {"type": "object", "additionalProperties": self.of(item)}
            if has_rule:
                schema["propertyNames"] = names
            return schema
        items = [self.of(each.annotation) for each in described.item_types(1)]
        if described.sort != "many":
            self.is_plain = False
            least = len(items) - len(getattr(own, "_field_defaults", ()))
            # Several tools misread `prefixItems` in an answer. The looser form is true as well.
            is_exact = self._mode == "validation" or not items
            places: Schema = {"prefixItems": items, "items": {}} if is_exact else {"items": {"anyOf": items}}
            return {"type": "array", **places, "minItems": least, "maxItems": len(items)}
        self.is_plain &= own in (list, tuple)
        return {"type": "array", "items": items[0]}

    def _other(self, kind: Any) -> Schema:
        """Return the schema of a type that only the node's process can convert."""
        self.is_plain = False
        own = class_of(kind)
        if is_model(own):
            with contextlib.suppress(Exception):  # pydantic has no schema for arbitrary classes
                return self._model(own)
            return {"type": "object"}
        if is_secret(own):
            return {"type": "string", "format": "password"}
        if own is Ref or issubclass(own, PurePath):
            return {"type": "string"}
        if own is decimal.Decimal:
            return dict(_DECIMAL)
        if own in (datetime.datetime, datetime.time):
            return {"type": "string", "format": "time" if own is datetime.time else "date-time"}
        if own.__module__ in ("numpy", "torch"):
            return {"type": "array", "items": {}}
        with contextlib.suppress(TypeError):
            return msgspec.json.schema(int if issubclass(own, enum.Flag) else base_of(own) or own)
        return {}

    def _model(self, model: Any) -> Schema:
        schema = model.model_json_schema(mode=self._mode)
        named = schema.pop("$defs", {})
        if "$ref" not in schema:  # a model that contains itself is among its definitions already
            name = f"{model.__name__}_" if model.__name__ in named else model.__name__
            named[name] = schema
            schema = {"$ref": DEFS + name}
        return self.definitions.absorb(schema | {"$defs": named})
