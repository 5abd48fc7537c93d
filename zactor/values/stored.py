"""Values in the state of a durable actor, as msgpack: they come back with their types, and nobody declares those.

Each container that has more than plain values is an array that begins with a `Tag`. Classes are found by name, and
their fields by name, so that both may change. Reading imports nothing, and creates only the types that are listed here.
Equal sets have equal bytes, whatever the hashes of the process are.
"""

from __future__ import annotations

import dataclasses
import enum
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Mapping
from typing import Any

import msgspec
from msgspec.msgpack import Ext

from zactor.values.codec import EXACT, PLAIN, decode_any, encoded, exactly, plain_of
from zactor.values.shapes import Ref, is_model, is_struct, names_of

TAG = 6
"""The extension that has the name of a container."""

_SEQUENCES: dict[str, Any] = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
_MAPPINGS: dict[str, Any] = {kind.__name__: kind for kind in (dict, Counter, OrderedDict)}
_FACTORIES: dict[str, Any] = _SEQUENCES | _MAPPINGS | {kind.__name__: kind for kind in (int, float, str, bool, deque)}
_OTHERS = ("deque", "defaultdict", "bytearray", "ref", "class", "other")
_TAGS = {name: Ext(TAG, name.encode()) for name in (*_SEQUENCES, *_MAPPINGS, *_OTHERS)}
_KEYS = frozenset((str, int, bytes))

_MEND = "use plain values, containers, enums, dataclasses or structs, or let a plain actor beside it hold this"


class Unkeepable(TypeError):
    """A value cannot be a part of a durable state."""


def refuse(value: Any) -> Any:
    """Raise `Unkeepable` for a value."""
    raise Unkeepable(f"a {type(value).__name__} cannot be kept here: {_MEND}")


def dumps(value: Any, other: Callable[[Any], Any] = refuse) -> bytes:
    """Encode a value. `other` returns a plain value for one of an unknown type. Raises `Unkeepable`."""
    try:
        return encoded(_packed(value, other))
    except RecursionError:
        raise Unkeepable("it contains itself, or is nested too deeply: refer to its parts by keys") from None
    except UnicodeEncodeError as problem:
        raise Unkeepable(f"a text is no valid Unicode ({problem.reason}): keep it as bytes") from None


def loads(content: bytes, other: Callable[[Any], Any] = refuse, *, for_people: bool = False) -> Any:
    """Decode a value. `for_people`: only dicts and lists are made, so no class is needed. Raises ValueError."""
    try:
        return _unpacked(decode_any(content), other, for_people)
    except Exception as problem:  # the classes of the state check their values, too
        raise ValueError(str(problem)) from None


def _packed(value: Any, other: Callable[[Any], Any]) -> Any:
    kind = value.__class__
    if kind in PLAIN:
        return value
    if kind is dict and _KEYS.issuperset(map(type, value)) and PLAIN.issuperset(map(type, value.values())):
        return value
    if kind in (dict, Counter, OrderedDict):
        return _TAGS[kind.__name__], _each(value, other), _each(value.values(), other)
    if kind is list or kind is tuple:
        return _TAGS[kind.__name__], _each(value, other)
    if kind is set or kind is frozenset:
        return _TAGS[kind.__name__], sorted(_each(value, other), key=encoded)
    if kind is deque:
        return _TAGS["deque"], _each(value, other), value.maxlen
    if kind is defaultdict:
        if value.default_factory not in _FACTORIES.values():
            raise Unkeepable(f"a defaultdict is kept only with one of these factories: {', '.join(_FACTORIES)}")
        return _TAGS["defaultdict"], _each(value, other), _each(value.values(), other), value.default_factory.__name__
    if kind is bytearray:
        return _TAGS["bytearray"], bytes(value)
    if kind is Ref:
        return _TAGS["ref"], value.name, value.drop
    if isinstance(value, EXACT):
        return exactly(value)
    fields = _fields(value)
    if fields is None:
        return _TAGS["other"], other(value)
    if "<locals>" in kind.__qualname__:
        raise Unkeepable(f"{kind.__qualname__} would not be found again: define the class at the top of its file")
    return _TAGS["class"], kind.__module__, kind.__qualname__, _packed(fields, other)


def _each(values: Collection[Any], other: Callable[[Any], Any]) -> list[Any]:
    return list(values) if PLAIN.issuperset(map(type, values)) else [_packed(each, other) for each in values]


def _fields(value: Any) -> Any:
    kind = value.__class__
    if is_struct(kind):
        return {name: getattr(value, name) for name, _ in names_of(kind)}
    if isinstance(value, enum.Enum):
        return {"value": value.value}
    if _is_named_tuple(kind):
        return value._asdict()
    return plain_of(value) if is_model(kind) else None


def _is_named_tuple(kind: type) -> bool:
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


def _unpacked(value: Any, other: Callable[[Any], Any], for_people: bool) -> Any:
    if value.__class__ is not list:
        return value
    tag, first, *rest = value
    name = bytes(tag.data).decode()
    if name == "other":
        return other(first)
    if name == "ref":
        return Ref(first, drop=rest[0])
    if name == "bytearray":
        return bytearray(memoryview(first))
    if name == "class":
        fields = _unpacked(rest[1], other, for_people)
        return fields if for_people else _made(_class_named(first, rest[0]), fields)
    items = [_unpacked(each, other, for_people) for each in first]
    if name in _SEQUENCES or name == "deque":
        return items if for_people else deque(items, rest[0]) if name == "deque" else _SEQUENCES[name](items)
    values = [_unpacked(each, other, for_people) for each in rest[0]]
    pairs = dict(zip(map(str, items) if for_people else items, values, strict=True))
    if for_people:
        return pairs
    return defaultdict(_FACTORIES[rest[1]], pairs) if name == "defaultdict" else _MAPPINGS[name](pairs)


def _class_named(module: str, name: str) -> type:
    found: Any = sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    if not isinstance(found, type):
        raise ValueError(f"there is no class {name} in {module} any more: keep that name, as in {name} = NewName")
    return found


def _made(kind: Any, fields: Mapping[str, Any]) -> Any:
    """Return an object with these fields. New ones get their defaults, and those that are gone are left out."""
    if issubclass(kind, enum.Enum):
        return kind(fields["value"])
    if is_model(kind):
        return kind.model_validate(fields, strict=False)
    if dataclasses.is_dataclass(kind):
        return _dataclass(kind, fields)
    if not (issubclass(kind, msgspec.Struct) or _is_named_tuple(kind)):
        refuse(kind)
    was = getattr(kind, "former_names", {})
    names = kind._fields if _is_named_tuple(kind) else kind.__struct_fields__
    try:
        return kind(**{name: fields[old] for name in names for old in (was.get(name, name), name) if old in fields})
    except TypeError as problem:
        raise ValueError(f"{kind.__name__}: {problem}: give a new field a default") from None


def _dataclass(kind: Any, fields: Mapping[str, Any]) -> Any:
    made = object.__new__(kind)  # its `__post_init__` has run when the value was new
    field: Any
    for field in dataclasses.fields(kind):
        value = fields.get(field.name, field.default)
        if value is dataclasses.MISSING:
            if field.default_factory is dataclasses.MISSING:
                raise ValueError(f"{kind.__name__} was kept without {field.name}: give a new field a default")
            value = field.default_factory()
        object.__setattr__(made, field.name, value)
    return made
