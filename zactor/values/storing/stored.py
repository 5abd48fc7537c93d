"""The stored form: msgpack that names its own types, so a value comes back as it was without any declared type.

Durable actors store their attributes and rows in this form. Messages and recordings use the form for each value that
their plainer form would change.

A plain value, and a dict of plain values with simple keys, are written as they are. Dates and similar values are
extensions of `plain.py`. Every other value is an array that begins with a *tag*, such as:

    [list, items]                          also tuple, set and frozenset
    [dict, keys, values]                   also Counter and OrderedDict
    [class, module, name, fields]          an object that has only fields, a member of an enum, or a model's dump
    [class, module, name, dump, notes]     a model's dump, and the set fields of each model within it
    [object, module, name, fields, more]   any other object: see `StoredObject`

Classes and fields are found by name, so the code may change after a value was stored (`changes.py`). Reading makes
objects only of the sorts of classes that `classes.py` lists. Sets are sorted, so equal sets have equal bytes in every
process.

`ValueWriter._packed` writes a value, and `unpacked` and `object_of` read it.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import decimal
import enum
import functools
import re
import typing
import uuid
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

import msgspec
from msgspec.msgpack import Ext

from zactor.stored_names import stored_name
from zactor.values.arrays import arrays, tensors
from zactor.values.secrets.secret import BLANK, Secret, holds_secret, is_secret, parts_in, unwrapped, wrapped
from zactor.values.storing.members import label_of
from zactor.values.storing.renames import former_names_of
from zactor.values.storing.times import has_text, time_of, zone_of
from zactor.values.types import classes, models
from zactor.values.types.classes import attributes_in, base_of, class_named, field_names, fields_in
from zactor.values.types.comparing import same
from zactor.values.types.shapes import Ref, arms_of, class_of, is_model, is_tensor, names_of
from zactor.values.wire.copying import copied
from zactor.values.wire.plain import (
    PLAIN,
    TOO_DEEP,
    decode_any,
    encode,
    encoded,
    exactly,
    is_scalar_of_library,
    plain_of,
    refusal,
    unchanged,
)
from zactor.values.wire.plain import Unkeepable as Unkeepable

TAG = 6
"""The extension that holds a tag: the name of the sort of value that follows."""

_SEQUENCES: dict[str, Any] = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
_MAPPINGS: dict[str, Any] = {kind.__name__: kind for kind in (dict, Counter, OrderedDict)}
_FACTORIES: dict[str, Any] = _SEQUENCES | _MAPPINGS | {kind.__name__: kind for kind in (int, float, str, bool, deque)}
# Each tag is stored, and needs a branch in `unpacked` or an entry in `_SIMPLE`.
_OTHERS = (
    "deque", "defaultdict", "bytearray", "ref", "class", "other", "object", "time", "dump", "unset", "array", "tensor",
)  # fmt: skip
_TAGS = {name: Ext(TAG, name.encode()) for name in (*_SEQUENCES, *_MAPPINGS, *_OTHERS)}
_OBJECT = re.compile(rb"\x06(?:class|object)")  # the bytes of two tags: 6 is `TAG`. `has_objects` has them, too.
_KEYS = frozenset((str, int, bytes))
EXACT_CLASSES = frozenset((datetime.date, datetime.timedelta, decimal.Decimal, uuid.UUID, type(Path()), Secret))

Find: TypeAlias = Callable[[str, str], type | None]
"""A function that returns the class with a module and a qualified name, or None."""

_copy_of = functools.partial(copied, shares_handles=True)  # `deepcopy` would run the methods of a container's subclass


class StoredObject(NamedTuple):
    """The stored parts of an object, before the object's class is looked up.

    `fields` has the fields by name. For a secret or a subclass of a standard type, `fields` is the value inside. `more`
    is None for an object that has only fields, and for the dump of a model. Else `more` may have these keys:

    - `attributes`: the attributes beside the fields.
    - `set`: the fields of a model that were set explicitly.
    - `given`: True if the model has the stored form only for the sake of `set`.
    - `types`: the `types_checksum` of a model that was sent in place of its dump.
    - `dump`: that dump, encoded, if the fields do not show it. Only `notes.py` reads it.
    - `arguments`: the type arguments of a generic model.
    - `member`: True for a member of an enum. For another process, `fields` also has a `label`: see `members.py`.
    - `was`: the former names of the fields, for another process.
    - `shown`, `texts`, `bare` and `public`: how to show the object without its class. See `_shown` and
      `dumps_for_readers`.
    """

    module: str
    name: str
    fields: Any
    more: dict[str, Any] | None


class FieldDump(NamedTuple):
    """The stored value of a model's field in the form of pydantic's dump, for a type that only pydantic knows."""

    plain: Any


class StandIn:
    """A placeholder, during an upgrade, for a stored value that the new code cannot make. Storing it is refused."""

    def __init__(self, because: str, attributes: dict[str, Any]) -> None:
        vars(self).update(attributes, __because__=because)


def refuse(value: Any) -> Any:
    """Raise `Unkeepable` for a value of a type that cannot be stored. This is the default for `other`."""
    if isinstance(value, StandIn):
        raise Unkeepable(vars(value)["__because__"])
    raise Unkeepable(f"{refusal(value, 'kept here')}, or let a plain actor beside it hold this")


def dumps(value: Any, other: Callable[[Any], Any] = refuse) -> bytes:
    """Encode a value in the stored form. Raises `Unkeepable`.

    `other` gets each part of an unknown type, and returns a plain value to store in its place.
    """
    if value.__class__ in PLAIN:  # the fast path
        try:
            return encode(value)
        except (OverflowError, UnicodeEncodeError):
            pass
    return ValueWriter(other).dumps(value)


def dumps_for_readers(value: object) -> bytes:
    """Encode a value in the stored form, for a reader that may lack the value's classes, such as a gateway.

    Such a reader sees a member of an enum as the member's value. Of an object it sees only the *public* fields: the
    fields that an answer by HTTP would have, under the same names.
    """
    writer = ValueWriter()
    writer._marks_public = True
    writer._marks_members = True
    return writer.dumps(value)


def packed_other(plain: Any) -> Any:
    """Return the packed form of a part for which the `other` of `loads` gets this plain value."""
    return _TAGS["other"], plain


class ValueWriter:
    """Encodes values in the stored form, and collects in `classes` each class that the values name.

    `other` returns a plain value for a part of an unknown type. `find` looks up a class as the reader will, and a class
    that `find` does not return is refused. Give `find` only for values that are sent to another process.
    """

    __slots__ = ("_find", "_is_sent", "_marks_members", "_marks_public", "_other", "classes")

    def __init__(self, other: Callable[[Any], Any] = refuse, find: Find | None = None) -> None:
        self._other = other
        self._find = find or class_named
        self._is_sent = find is not None
        self._marks_members = self._is_sent  # another process may lack the enum, and then takes the member's value
        self._marks_public = False
        self.classes: set[type] = set()

    def dumps(self, value: Any) -> bytes:
        """Encode a value in the stored form. Raises `Unkeepable`."""
        try:
            return encoded(self._packed(value))
        except RecursionError:
            raise Unkeepable(TOO_DEEP) from None
        except UnicodeEncodeError as problem:
            raise Unkeepable(f"a text is no valid Unicode ({problem.reason}): keep it as bytes") from None

    def _packed(self, value: Any) -> Any:
        """Return a value as plain values, tags and extensions, which the encoder takes."""
        kind = value.__class__
        if kind in PLAIN:
            return value
        if kind is dict and _KEYS.issuperset(map(type, value)) and PLAIN.issuperset(map(type, value.values())):
            return value
        if kind in (dict, Counter, OrderedDict):
            return _TAGS[kind.__name__], self._each(value), self._each(value.values())
        if kind is list or kind is tuple:  # never without a tag: `unpacked` takes each array for a tagged value
            return _TAGS[kind.__name__], self._each(value)
        if kind is set or kind is frozenset:
            return _TAGS[kind.__name__], sorted(self._each(value), key=encoded)
        if kind is deque:
            return _TAGS["deque"], self._each(value), value.maxlen
        if kind is defaultdict:
            factory = value.default_factory
            if factory is not None and factory not in _FACTORIES.values():
                raise Unkeepable(f"a defaultdict is kept only with one of these factories: {', '.join(_FACTORIES)}")
            return _TAGS["defaultdict"], self._each(value), self._each(value.values()), factory and factory.__name__
        if kind is bytearray:
            return _TAGS["bytearray"], bytes(value)
        if kind is Ref:
            return _TAGS["ref"], value.name, value.drop
        if kind in EXACT_CLASSES:
            return exactly(value)
        if kind is datetime.datetime or kind is datetime.time:
            return _time(value)
        if not self._is_sent and kind in self.classes and (names := _simple_fields(kind)) is not None:  # the fast path
            fields = value.__dict__
            if tuple(fields) == names and not (self._marks_public and former_names_of(kind)):
                return _TAGS["class"], *stored_name(kind.__module__, kind.__qualname__), self._fields(kind, fields)
        return (_TAGS["unset"], None) if value is msgspec.UNSET else self._object(value)

    def _each(self, values: Collection[Any]) -> list[Any]:
        return list(values) if PLAIN.issuperset(map(type, values)) else [self._packed(each) for each in values]

    def _object(self, value: Any) -> Any:
        """Pack a value of any class that is no standard type."""
        kind = value.__class__
        if isinstance(value, enum.Enum):
            label = {"label": label_of(value)} if self._is_sent or self._marks_public else {}
            member = *self._name(kind), self._fields(kind, {"value": value.value} | label)
            return (_TAGS["object"], *member, {"member": True}) if self._marks_members else (_TAGS["class"], *member)
        if field_names(kind) is not None:
            return self._model(value) if is_model(kind) else self._with_fields(value)
        if is_secret(value) and hasattr(value, "_secret_value"):
            return _TAGS["object"], *self._name(kind), self._packed(self._secret(value.get_secret_value())), {}
        if arrays.is_array(value):
            return self._array(value)
        if classes.can_be_derived(value):
            more = self._packed_more(self._beside_fields(value))
            return _TAGS["object"], *self._name(kind), self._packed(classes.base_value(value)), more
        return packed_other(self._other(value))

    def _array(self, array: Any) -> Any:
        """Pack a numpy array or a tensor."""
        as_map = arrays.as_sent if self._is_sent else arrays.as_map
        if not is_tensor(array):
            return _TAGS["array"], as_map(array), array.flags.writeable and not self._is_sent
        if self._stays_tensor(array):
            return _TAGS["tensor"], as_map(array)
        return packed_other(self._other(array))

    def _stays_tensor(self, tensor: Any) -> bool:
        """Return whether a tensor is written as one. A single number is sent as a number, as one of numpy is."""
        return tensors.is_plain(tensor) and (tensor.ndim > 0 or not self._is_sent)

    def _with_fields(self, value: Any) -> Any:
        """Pack a struct, a dataclass or a named tuple."""
        kind = value.__class__
        fields = _fields_in(value)
        if isinstance(value, msgspec.Struct) and hasattr(kind, "__post_init__"):
            try:
                classes.made(kind, fields, copy_of=_copy_of)
            except Exception as problem:
                hint = "let it accept the values that it has set, or use a dataclass"
                raise Unkeepable(
                    f"{kind.__name__}.__post_init__ would refuse it when read ({problem}): {hint}"
                ) from None
        more = self._beside_fields(value)
        if self._marks_public and (more or isinstance(value, msgspec.Struct)):
            more |= _public_of_struct(kind, fields, has_attributes="attributes" in more)
        packed = *self._name(kind), self._fields(kind, fields)
        return (_TAGS["object"], *packed, self._packed_more(more)) if more else (_TAGS["class"], *packed)

    def _model(self, value: Any) -> Any:
        """Pack a pydantic model by its fields. If a field cannot be stored, try the dump of the whole model."""
        kind = value.__class__
        fields = _fields_in(value)
        generic = kind.__pydantic_generic_metadata__
        marked = self._marks_members
        self._marks_members = True  # within a model, people see a member of an enum as its value, as in the dump
        try:
            if not kind.model_fields.keys().isdisjoint(value.__pydantic_extra__ or ()):
                raise Unkeepable(f"{kind.__name__} has an extra value with the name of a field: remove it")
            more = self._beside_fields(value)
            if "given" in more or value.__pydantic_fields_set__ != fields.keys() - kind.__private_attributes__.keys():
                more["set"] = self._packed(sorted(value.__pydantic_fields_set__))
            if generic["origin"] is not None:
                more["arguments"] = self._packed([self._type(each) for each in generic["args"]])
            packed = self._fields(kind, fields)
            if self._marks_public:
                more |= {key: self._packed(each) for key, each in _public_of_model(value, fields, packed).items()}
            elif not self._is_sent and not models.is_shown_by_fields(value):
                more |= {key: self._packed(each) for key, each in _shown(value, fields, packed).items() if each}
            return _TAGS["object"], *self._name(generic["origin"] or kind), packed, self._packed_more(more)
        except Unkeepable:
            with contextlib.suppress(Exception):  # the model's own serializers and validators may handle that field
                plain = models.dump_of(value)
                if same(models.from_stored_dump(kind, plain), value):
                    dump = _TAGS["class"], *self._name(kind), self._packed(plain)  # no `more`: that marks a dump
                    return (*dump, {"set": _set_fields_in(value)}) if classes.has_unset_fields(value) else dump
            raise
        finally:
            self._marks_members = marked

    def _beside_fields(self, value: Any) -> dict[str, Any]:
        attributes = attributes_in(value)
        more = {"attributes": self._fields(value.__class__, attributes)} if attributes else {}
        if (self._is_sent or self._marks_public) and (former_names := former_names_of(value.__class__)):
            more["was"] = former_names
        return more

    def _packed_more(self, more: dict[str, Any]) -> Any:
        return (_TAGS["dict"], list(more), list(more.values())) if more else more  # the values are packed already

    def _fields(self, kind: Any, fields: dict[str, Any]) -> Any:
        if PLAIN.issuperset(map(type, fields.values())):
            return fields
        packed = []
        for name, item in fields.items():
            try:
                packed.append(self._packed(item))
            except Unkeepable as problem:
                if not is_model(kind) or (dump := self._dump(kind, name, item)) is None:
                    raise Unkeepable(f"{kind.__name__}.{name}: {problem}") from None
                packed.append(dump)
        return _TAGS["dict"], list(fields), packed

    def _dump(self, kind: Any, name: str, item: Any) -> Any:
        """Pack a field of a model as pydantic dumps it. Return None unless pydantic reads the same value back."""
        with contextlib.suppress(Exception):  # an adapter runs the user's code
            adapter = models.field_adapter(kind, name)
            plain = adapter.dump_python([item], mode="json", warnings=False)
            expected = item.item() if is_scalar_of_library(item) else item
            if same(adapter.validate_python(plain, strict=False), [expected]):
                return _TAGS["dump"], self._packed(plain[0])
        return None

    def _secret(self, content: Any) -> tuple[bool, Secret]:
        """Return whether a secret of pydantic holds a text, and a `Secret` with the secret's content."""
        if isinstance(content, str):  # in a replay, bytes are a blanked text, too
            return getattr(content, "is_text", True), wrapped(content)
        return False, wrapped(self.dumps(content).hex())

    def _name(self, kind: type) -> tuple[str, str]:
        """Return the module and the name of a class. Raises `Unkeepable` if a reader would not find the class."""
        name = stored_name(kind.__module__, kind.__qualname__)
        if kind not in self.classes:
            if self._find(*name) is not kind:
                hint = "define the class at the top of its file, under that name"
                raise Unkeepable(f"{kind.__qualname__} would not be found again: {hint}")
            self.classes.add(kind)
        return name

    def _type(self, annotation: Any) -> Any:
        """Pack a type argument of a generic model. `_type_of` is the reverse."""
        own: Any = class_of(annotation)
        parts = typing.get_args(annotation)
        if own is typing.Annotated:
            return self._type(parts[0])
        if own is typing.Literal:
            return "literal", parts
        if len(arms_of(annotation)) > 1:
            return "union", [self._type(each) for each in parts]
        if is_model(own) and classes.generic_of(own) is not own:
            own = classes.generic_of(own)
            parts = annotation.__pydantic_generic_metadata__["args"]
        if own is None or own is type(None):
            return None
        if not isinstance(own, type):
            return "..." if own is Ellipsis else "any"
        return *self._name(own), [self._type(each) for each in parts]


@functools.lru_cache(maxsize=4096)
def _simple_fields(kind: Any) -> tuple[str, ...] | None:
    """Return the names of the fields of a dataclass without slots, and None for any other class. For fast paths."""
    is_simple = not issubclass(kind, enum.Enum) and dataclasses.is_dataclass(kind)
    return field_names(kind) if is_simple and not any("__slots__" in vars(each) for each in kind.__mro__) else None


# --- notes by which a reader shows an object without its class
def _public_of_struct(kind: type, fields: dict[str, Any], *, has_attributes: bool) -> dict[str, Any]:
    """Return the notes for `StoredObject.more` that name a struct's or dataclass's public fields; {} if needless."""
    names = {own: name for own, name in names_of(kind) if fields.get(own) is not msgspec.UNSET}
    config = getattr(kind, "__struct_config__", None)
    if config is not None and config.tag is not None:
        return {"shown": {"": config.tag}, "public": {"": config.tag_field} | names}
    return {"public": names} if names_of(kind) and (has_attributes or list(names.values()) != list(fields)) else {}


def _public_of_model(model: Any, fields: dict[str, Any], packed: Any) -> dict[str, Any]:
    """Return the notes for `StoredObject.more` by which a reader rebuilds a model's dump with aliases, or {}.

    The entries are those of `_shown`, and `public`, which maps each field in the dump to its name there.
    """
    declared = model.__class__.model_fields
    names = {own: field.serialization_alias or own for own, field in declared.items() if not field.exclude}
    if list(names.values()) == list(fields) and models.is_shown_by_fields(model):
        return {}
    try:
        dump = model.model_dump(mode="json", by_alias=True, warnings=False)
    except Exception:  # the user's serializers may raise anything
        return {"public": names}
    if isinstance(dump, dict) and not model.__pydantic_root_model__:
        own_names = {name: own for own, name in names.items() if own not in dump or own in names.values()}
        names = {own_names.get(name, name): name for name in dump}
        dump = {own: dump[name] for own, name in names.items()}
    return {key: each for key, each in _differences(model, dump, fields, packed).items() if each} | {"public": names}


def _shown(model: Any, fields: dict[str, Any], packed: Any) -> dict[str, Any]:
    """Return the notes for `StoredObject.more` by which a reader without a model's class rebuilds its dump.

    `shown` has the values in which the dump differs. `texts` names the fields of bytes that the dump has as texts.
    `bare` says that the dump is a single value, and no mapping of fields.
    """
    try:
        dump = models.dump_of(model)
    except Exception:  # the user's serializers may raise anything
        return {}
    return _differences(model, dump, fields, packed)


def _differences(model: Any, dump: Any, fields: dict[str, Any], packed: Any) -> dict[str, Any]:
    """Return where a model's dump differs from its `packed` fields, as the notes that `_shown` describes."""
    is_bare = model.__pydantic_root_model__ or not isinstance(dump, dict)
    seen = loads(encoded(packed), unchanged, for_people=True)
    has_secret = holds_secret(model)
    shown: dict[Any, Any] = {}
    texts = []
    for key, item in ({"root": dump} if is_bare else dump).items():
        field = fields.get(key)
        if field.__class__ is bytes and isinstance(item, str) and item.encode() == field:
            texts.append(key)
        elif (has_secret and key not in fields) or holds_secret(field):
            # The user's serializer may have revealed the secret, so only a text of stars is stored.
            if isinstance(item, str) and not item.strip("*"):
                shown[key] = item
        elif key not in fields or not any(isinstance(each, set | frozenset) for each in parts_in(field)):
            # A field with a set is left out, since the order of its dump differs between processes.
            with contextlib.suppress(TypeError, KeyError):
                if msgspec.to_builtins(seen[key], str_keys=True, enc_hook=plain_of) == item:
                    continue
            shown[key] = item
    return {"shown": shown, "texts": texts, "bare": is_bare and ("root" in fields or "root" in shown)}


def _set_fields_in(model: Any) -> list[list[str]]:
    """Return the set fields of each model within a model that is stored as its dump."""
    return [sorted(each.__pydantic_fields_set__) for each in classes.models_in(model)]


def _with_set_fields(model: Any, set_fields: list[list[str]]) -> Any:
    """Undo `_set_fields_in`, unless the classes have changed so much that there are other models."""
    found = list(classes.models_in(model))
    for each, names in zip(found, set_fields, strict=True) if len(found) == len(set_fields) else ():
        each.__pydantic_fields_set__.intersection_update((*names, *renamed(each.__class__, names).values()))
    return model


def _fields_in(value: Any) -> dict[str, Any]:
    try:
        return fields_in(value)
    except AttributeError as problem:
        raise Unkeepable(f"{type(value).__name__}.{problem.name} has no value: give it one") from None


def _time(value: datetime.datetime | datetime.time) -> Any:
    if has_text(value):
        return exactly(value)
    zone = zone_of(value)
    if zone is None:
        raise Unkeepable(f"the time zone {value.tzinfo!r:.60} has no name: use zoneinfo.ZoneInfo or datetime.timezone")
    return _TAGS["time"], value.replace(tzinfo=None).isoformat(), value.fold, *zone


# --- reading
def has_objects(content: bytes) -> bool:
    """Return False if an encoded value certainly names no class. This only searches the bytes."""
    return b"\x06class" in content or b"\x06object" in content


def names_of_classes(content: bytes) -> set[tuple[str, str]]:
    """Return the module and the name of each class in an encoded value, by searching the bytes.

    The search also finds the classes of encoded values that are nested as bytes. Other bytes may look like an object,
    so a name in the result need not belong to a class.
    """
    names = set()
    for found in _OBJECT.finditer(content):
        module, end = _text_at(content, found.end())
        name, _ = _text_at(content, end)
        names.add((module, name))
    return names


def _text_at(content: bytes, start: int) -> tuple[str, int]:
    """Return the msgpack string of under 256 bytes that begins at `start`, and the offset of its end."""
    first, second, *_ = content[start : start + 2] + b"\0\0"
    if first == 0xD9:  # str 8: the next byte is the size
        size = second
        start += 2
    else:  # fixstr: the low five bits are the size
        size = first & 0x1F
        start += 1
    return content[start : start + size].decode(errors="replace"), start + size


def loads(
    content: bytes,
    other: Callable[[Any], Any] = refuse,
    *,
    for_people: bool = False,
    make: Callable[[StoredObject], Any] | None = None,
) -> Any:
    """Decode a value from the stored form. Raises ValueError.

    Args:
        other: Gets the plain value that the `other` of `dumps` has returned for a part of an unknown type.
        for_people: Make dicts and lists in place of objects and other containers, so that no class is needed.
        make: Makes each object from its stored parts, in place of `object_of`.
    """
    try:
        plain = decode_any(content)
        if plain.__class__ is not list:
            return plain
        return unpacked(plain, other, None if for_people else make or object_of)
    except Exception as problem:  # the user's classes check their values, and may raise anything
        raise ValueError(str(problem)) from None


def unpacked(value: Any, other: Callable[[Any], Any], make: Callable[[StoredObject], Any] | None) -> Any:
    """Rebuild a value from its decoded tags and parts. Without `make`, the result is for people, as in `loads`."""
    if value.__class__ is not list:
        return value
    tag, first, *rest = value
    name = bytes(tag.data).decode()
    if name in _SIMPLE:
        return _SIMPLE[name](first, *rest)
    if name == "other":
        return other(first)
    if name == "tensor":
        return arrays.tensor_for_people(first) if make is None else arrays.from_map(first, as_tensor=True)
    if name == "dump":
        dump = unpacked(first, other, make)
        return dump if make is None else FieldDump(dump)
    if name in ("class", "object"):
        class_name, fields, *optional = rest
        more = unpacked(optional[0], other, make) if name == "object" else None
        stored = StoredObject(module=first, name=class_name, fields=unpacked(fields, other, make), more=more)
        if make is None:
            return fields_for_people(stored)
        return _with_set_fields(make(stored), optional[0]["set"]) if optional and name == "class" else make(stored)
    items = _each_unpacked(first, other, make)
    if name in _SEQUENCES or name == "deque":
        if make is None:
            return items
        return deque(items, maxlen=rest[0]) if name == "deque" else _SEQUENCES[name](items)
    values = _each_unpacked(rest[0], other, make)
    if make is None:
        return dict(zip(keys_for_people(items), values, strict=True))
    pairs = dict(zip(items, values, strict=True))
    if name == "defaultdict":
        factory = rest[1]
        return defaultdict(factory and _FACTORIES[factory], pairs)
    return _MAPPINGS[name](pairs)


def _each_unpacked(values: Any, other: Callable[[Any], Any], make: Callable[[StoredObject], Any] | None) -> list[Any]:
    return [unpacked(each, other, make) if each.__class__ is list else each for each in values]


_SIMPLE: dict[str, Callable[..., Any]] = {
    "ref": lambda name, drop: Ref(name, drop=drop),
    "bytearray": lambda content: bytearray(memoryview(content)),
    "time": time_of,
    "array": arrays.from_stored,
    "unset": lambda _: msgspec.UNSET,
}
"""The function that rebuilds a value, for each tag whose parts contain no further stored values."""


def fields_for_people(stored: StoredObject) -> Any:
    """Show an object without its class: as a dict of its fields and attributes, or as the plain value inside."""
    fields = stored.fields
    if stored.more == {"member": True}:
        return fields["value"]
    if isinstance(fields, dict):
        more = stored.more or {}
        fields = fields | {name: fields[name].decode() for name in more.get("texts", ())} | more.get("shown", {})
        if more.get("bare"):
            return fields["root"]
        if "public" in more:
            return {name: fields[own] for own, name in more["public"].items() if own in fields}
        return fields | more.get("attributes", {})
    if stored.more == {} and isinstance(fields, list | tuple) and _is_secret(fields):
        _, secret = fields
        return secret
    return fields


def _is_secret(fields: Any) -> bool:
    """Return whether the stored fields of an object are those of a pydantic secret: a boolean and a `Secret`."""
    return len(fields) == 2 and fields[0].__class__ is bool and isinstance(fields[1], Secret)


def keys_for_people(keys: list[Any], text: Callable[[Any], str] = str) -> list[str]:
    """Return the keys of a mapping as distinct texts.

    If several keys have the same text, such as 1 and "1", the last key keeps the text. The others get their type's name
    after the text, and their position if that is not enough.
    """
    names = list(map(text, keys))
    taken = set(names)
    if len(taken) == len(names):
        return names
    seen = set()
    for place in reversed(range(len(names))):
        name = names[place]
        if name in seen:
            name = f"{name} ({type(keys[place]).__name__})"
            if name in taken:
                name = f"{name} {place}"
            names[place] = name
            taken.add(name)
        seen.add(name)
    return names


def class_for(stored: StoredObject, find: Find = class_named) -> type:
    """Look up the class of a stored object, with its type arguments. Raises LookupError if the class is gone."""
    arguments = stored.more.get("arguments", ()) if stored.more else ()
    kind: type = _type_of((stored.module, stored.name, arguments), find)
    return kind


def _type_of(plain: Any, find: Find) -> Any:
    """Rebuild a type that `ValueWriter._type` has packed. Raises LookupError."""
    if not isinstance(plain, tuple):
        return {"...": Ellipsis, "any": Any, None: None}[plain]
    if len(plain) == 2:
        literal, union = typing.cast("tuple[Any, Any]", (typing.Literal, typing.Union))
        sort, parts = plain
        return literal[parts] if sort == "literal" else union[_types_of(parts, find)]
    module, name, arguments = plain
    kind: Any = find(module, name)
    if kind is None:
        hint = f"keep that name, as in {name} = NewName, or by an import if the class has moved"
        if "." in name and name.rpartition(".")[2].islower():
            hint = f'give the renamed method `wire="{name}"`; if it has a `wire` already, {hint}'
        raise LookupError(f"{missing_class_text(name)} in {module} any more: {hint}")
    if arguments and hasattr(kind, "__class_getitem__"):
        return _with_arguments(kind, _types_of(arguments, find))
    return kind


def _with_arguments(kind: Any, arguments: tuple[Any, ...]) -> Any:
    """Return `kind[arguments]`, and for a pydantic model the class that the program has already.

    pydantic makes one class for `Page[A | B]` and another for `Page[Union[A, B]]`, which are stored alike.
    """
    for each in kind.__subclasses__() if is_model(kind) else ():
        own = each.__pydantic_generic_metadata__["args"]
        if own == arguments and list(map(typing.get_args, own)) == list(map(typing.get_args, arguments)):  # in order
            return each
    return kind[arguments]


def _types_of(plain: list[Any], find: Find) -> tuple[Any, ...]:
    return tuple(_type_of(each, find) for each in plain)


def renamed(kind: type, names: Collection[str]) -> dict[str, str]:
    """Return the present name for each of the stored field `names` that `field(was=...)` has replaced."""
    return {was: name for name, was in former_names_of(kind).items() if was in names and name not in names}


def object_of(stored: StoredObject, kind: Any = None, new_names: dict[str, str] | None = None) -> Any:
    """Make an object from its stored parts. New fields get their defaults, and removed fields are left out.

    `kind` is the class, if the caller has looked it up. `new_names` has the present name of each renamed field.
    """
    kind = kind or class_for(stored)
    fields = stored.fields
    more = stored.more or {}
    # The usual cases come first, and stay in this function: each call would cost every object of every row.
    if not (more or new_names) and fields.__class__ is dict and tuple(fields) == _simple_fields(kind):
        return classes.with_attributes(object.__new__(kind), fields)
    if issubclass(kind, enum.Enum):
        return kind(fields["value"])
    has_only_fields = stored.more is not None and more.keys() <= {"set", "given", "shown", "texts"}
    if has_only_fields and not new_names and _has_usual_fields(kind, fields):
        return classes.model_of(kind, fields, more.get("set"))
    attributes = more.get("attributes", {})
    names = field_names(kind)
    if names is None:
        return classes.with_attributes(_without_fields(kind, fields), attributes)
    if not attributes and fields.__class__ is dict and tuple(fields) == names and not (new_names or is_model(kind)):
        return classes.made(kind, fields, copy_of=_copy_of)

    # The class may have changed: a field may have another name, and an attribute may have become a field.
    if isinstance(fields, dict):
        new_names = renamed(kind, fields) if new_names is None else new_names
        unmoved = {name: item for name, item in fields.items() if name not in new_names}
        fields = {name: item for name, item in attributes.items() if name in names} | unmoved
        fields |= {name: stored.fields[old] for old, name in new_names.items() if old in stored.fields}
    if is_model(kind) and stored.more is None:
        return models.from_stored_dump(kind, fields)
    for name, item in fields.items():
        if item.__class__ is not FieldDump:
            continue
        if is_model(kind) and name in kind.model_fields:
            (fields[name],) = models.field_adapter(kind, name).validate_python([item.plain], strict=False)
        else:
            fields[name] = item.plain
    is_set = [(new_names or {}).get(name, name) for name in more["set"]] if "set" in more else None
    value = classes.made(kind, fields, is_set, _copy_of)
    return classes.with_attributes(value, {name: item for name, item in attributes.items() if name not in names})


def _has_usual_fields(kind: Any, fields: Any) -> bool:
    """Return whether `kind` is a simple model, and `fields` has exactly its fields, in order and without any dump."""
    known = models.usual_fields(kind) if is_model(kind) else None
    return known is not None and list(fields) == list(known) and FieldDump not in map(type, fields.values())


def _without_fields(kind: Any, content: Any) -> Any:
    """Make an object of a class that has no fields: a secret of pydantic, or a subclass of a standard type."""
    if is_secret(kind) and _is_secret(content):
        is_text, secret = content
        text = unwrapped(secret, is_text=is_text)
        inner = text if is_text or text == BLANK else loads(bytes.fromhex(text))
        return classes.with_attributes(object.__new__(kind), {"_secret_value": inner})
    if base_of(kind) is None:
        raise ValueError(f"a {kind.__name__} cannot be kept here")
    return classes.derived(kind, content)


def missing_class_text(name: str) -> str:
    """Return the beginning of the error for a stored class that the code lacks."""
    return f"there is no class {name}"
