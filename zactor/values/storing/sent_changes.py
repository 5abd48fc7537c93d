"""Reads a value that was stored in its *sent form*, after the value's classes have changed. Pure.

Timers, outboxes and kept answers are stored as they are sent. That form has fields by position and members of enums by
value, and names no class. So the present type says where an object stands, and the old shape of the object's class says
what its parts mean. Each object then goes through a `Migration` (`changes.py`), and so follows the same rules as an
attribute.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import re
import sys
from collections.abc import Mapping
from typing import Any, TypeAlias

import msgspec

from zactor.values.secrets.secret import has_secret
from zactor.values.storing.changes import Migration, Shape, ShapeMismatch, Shapes, are_current, shape_of
from zactor.values.storing.lost_arms import LostArms, dumped_keys, has_choice, names_in, short_name
from zactor.values.storing.stored import StoredObject, class_for, loads
from zactor.values.types import models
from zactor.values.types.classes import class_named, generic_of, has_shape, is_shipped
from zactor.values.types.comparing import fits
from zactor.values.types.fields import tag_of
from zactor.values.types.shapes import (
    is_model,
    names_of,
    type_text,
)
from zactor.values.types.type_descriptions import TypeDescription, describe_type
from zactor.values.wire.packing import packed
from zactor.values.wire.plain import PLAIN, UNDECODABLE, encoded, extension, unchanged
from zactor.values.wire.reading import OBJECTS, concrete, reader_of

OmittedDefaults: TypeAlias = dict[str, dict[str, bytes]]
"""The results of `omitted_defaults`, by the names of the classes, as in `Shapes`."""

_WITH_ONE_FORM = ("struct", "dataclass", "named tuple")
"""The sorts of classes that are either a map or an array. The dump of a model may be anything."""


@functools.lru_cache(maxsize=4096)
def classes_in_type(annotation: Any) -> frozenset[type]:
    """Return the user's enums and classes with fields that a type contains, at any depth."""
    found: list[Any] = []
    for each in describe_type(annotation).walk():
        found += each.own, *map(type, each.members.values())  # a `Literal` may have members of an enum
    return frozenset(generic_of(each) for each in found if has_shape(each) and not is_shipped(each))


@functools.lru_cache(maxsize=4096)
def omitted_defaults(described: TypeDescription) -> dict[str, bytes]:
    """Return the encoded values that a struct with `omit_defaults` leaves out of its sent form, by attribute."""
    if described.sort != "struct" or not described.own.__struct_config__.omit_defaults:
        return {}
    found = {}
    for field in described.fields:
        default = field.factory() if field.factory in (list, dict, set) else field.default
        with contextlib.suppress(TypeError, NameError):  # the field has no such default, or it is `UNSET`
            found[field.attribute] = encoded(packed(default, field.type.annotation))
    return {name: content for name, content in found.items() if not has_secret(content)}  # layouts are recorded


def read_changed(
    annotation: Any,
    body: bytes,
    shapes: Shapes,
    migration: Migration,
    omitted: OmittedDefaults | None = None,
    was_array: Mapping[str, bool] | None = None,
) -> Any:
    """Decode a value with the present classes. `shapes` describes the classes with which the value was encoded.

    `was_array` is that of `LostArms`.
    Raises `ShapeMismatch` if a change of a class would lose a part or its meaning, and else ValueError for a bad value.
    """
    reader = _ChangedReader(annotation, body, shapes, migration, omitted or {}, was_array or {})
    try:
        value = reader.value(
            describe_type(annotation), msgspec.msgpack.decode(body, ext_hook=reader.extension), "", is_dump=False
        )
    except _OtherType as problem:
        because = f"a value{problem.place} {problem}: keep its old type while it is stored"
        raise ShapeMismatch(reader.lost_class or because) from None
    except ShapeMismatch as problem:
        raise ShapeMismatch(reader.lost_class or str(problem)) from None
    except Exception as problem:  # the user's classes check their values, and may raise anything
        raise ValueError(str(problem)) from None
    if migration.key_misfit:  # an upgrade cannot change a message, and the decoder would drop the key
        raise ShapeMismatch(migration.key_misfit)
    return value


class _OtherType(ValueError):
    """A part of the value was written for another type than the type that is declared now."""

    place = ""


class _ChangedReader:
    """Converts one decoded value to its present type, part by part.

    If a class has no old shape while an old class is gone, the class was probably renamed. `lost_class` then has the
    error about the old class, which is more useful than the error about the part.
    """

    def __init__(
        self,
        annotation: Any,
        body: bytes,
        shapes: Shapes,
        migration: Migration,
        omitted: OmittedDefaults,
        was_array: Mapping[str, bool],
    ) -> None:
        self._leaves = reader_of(annotation)
        self._migration = migration
        self._shapes = shapes
        self._omitted = omitted
        classes: dict[str, type | None] = dict.fromkeys(shapes)
        for name in shapes:
            with contextlib.suppress(Exception):  # the class's module may fail to import
                classes[name] = class_named(*name.split(":"))
        self._old_names = {kind: name for name, kind in classes.items() if kind is not None}
        self._present_names = tuple((short_name(name), kind.__name__) for kind, name in self._old_names.items())
        self._gone = [name for name, kind in classes.items() if kind is None]
        self._lost_arms = LostArms(body, shapes, classes, classes_in_type(annotation), was_array)
        self.lost_class = ""

    def extension(self, code: int, content: memoryview) -> Any:
        """Decode a msgpack extension. One in the stored form names its classes, so the `Migration` reads it."""
        if code in OBJECTS:
            return self._migration.read(bytes(content), unchanged)
        return extension(code, content, self.extension)

    def value(self, described: TypeDescription, plain: Any, old_type: str, *, is_dump: bool) -> Any:
        """Convert a part to its present type. `old_type` is the text of the old type; `is_dump` is True in a model."""
        if described.sort == "any":
            return plain
        if not (plain.__class__ in PLAIN or plain.__class__ in (list, tuple, dict)):  # `extension` has made it already
            arms = [arm.own for arm in described.arms]
            if self._lost_arms.has_made(plain, arms, old_type) and not fits(described.annotation, plain):
                raise _OtherType(f"is a {type(plain).__name__}, and not a {type_text(described.kind)}")
            return plain
        if described.sort == "union":
            return self._of_union(described, plain, old_type, is_dump=is_dump)
        if plain is None and described.own is not type(None) and not described.members:
            raise _OtherType("is None")
        if len(classes := set(map(type, described.members.values()))) == 1 and classes <= self._old_names.keys():
            described = describe_type(*classes)  # a `Literal` of members has their values
        if has_shape(described.own) and not is_shipped(described.own):
            if self._is_of_lost_arm(described, plain, old_type):
                self._note_lost_class()
                raise _OtherType(f"is not a {described.own.__name__}")
            return self._object(described, plain, is_dump=is_dump)
        if described.sort == "typed dict" and isinstance(plain, dict):
            return {
                name: self.value(described.type_of(name), item, "", is_dump=is_dump) for name, item in plain.items()
            }
        part = functools.partial(self.value, old_type=old_type, is_dump=is_dump)
        container = concrete(described.kind)
        if container and plain.__class__ is tuple and issubclass(tuple, described.own):
            container = tuple  # the stored form has brought a tuple in a `Sequence`
        if is_dump and container is None and described.parts and classes_in_type(described.kind):
            container = functools.partial(_dumped_collection, described)
        if container and described.sort == "dict" and isinstance(plain, dict):
            key_type, item_type = described.parts
            return container({part(key_type, key): part(item_type, item) for key, item in plain.items()})
        if container and described.sort != "dict" and isinstance(plain, list | tuple):
            types = described.item_types(len(plain))
            if len(types) == len(plain):
                return container(map(part, types, plain))
        return self._leaf(described.annotation, plain, is_dump=is_dump)

    def _leaf(self, annotation: Any, plain: Any, *, is_dump: bool) -> Any:
        try:
            if is_dump:
                return models.part_of_dump(annotation, plain)
            return self._leaves.part(annotation, encoded(plain))
        except (*UNDECODABLE, TypeError):
            raise _OtherType(f"is not a {type_text(annotation)}") from None

    def _of_union(self, union: TypeDescription, plain: Any, old_type: str, *, is_dump: bool) -> Any:
        """Convert a part to the first type of a union that takes it. The types that the old union had come first."""
        if plain is None and any(arm.own is type(None) for arm in union.arms):
            return None
        old_names = names_in(_renamed(old_type, union, self._present_names))  # the union may stand within a collection
        # The dump of a dataclass may have other keys than its fields, so the keys count only if there was a choice.
        had_choice = has_choice(old_type)
        suitable = [
            arm
            for arm in union.arms
            if self._suits(arm.own, plain, by_keys=is_dump and (had_choice or type_text(arm.kind) not in old_names))
        ]

        def rank(arm: TypeDescription) -> tuple[bool, ...]:
            is_old = names_in(type_text(arm.kind)) <= old_names
            # Outside of a dump, a union with two maps or two arrays has its objects in the stored form.
            container = dict if arm.sort == "typed dict" else arm.own
            is_plain = is_old and had_choice and not is_dump and container is type(plain)
            # The class may have been of another sort, so its form counts less than its parts.
            looks = self._has_parts_of(arm, plain), _has_form_of(arm, plain), _has_tag_of(arm.own, plain)
            return is_old, is_plain, *looks, arm.kind is type(plain)

        for arm in sorted(suitable, key=rank, reverse=True):
            with contextlib.suppress(_OtherType):
                return self.value(arm, plain, old_type, is_dump=is_dump)
        raise _OtherType("matches none of its declared types")

    def _is_of_lost_arm(self, described: TypeDescription, plain: Any, old_type: str) -> bool:
        old_name = self._old_names.get(generic_of(described.own))
        if old_name is None or described.sort not in (*_WITH_ONE_FORM, "model"):
            return False
        has_own_form = self._has_parts_of(described, plain) and _has_form_of(described, plain)
        return self._lost_arms.has_written(plain, old_name, old_type, has_own_form=has_own_form)

    def _has_parts_of(self, arm: TypeDescription, plain: Any) -> bool:
        """Return False if the keys, the length or the value of a part speak against an arm of its union."""
        if arm.sort == "typed dict":
            return isinstance(plain, dict) and plain.keys() <= {field.name for field in arm.fields}
        if not has_shape(arm.own) or generic_of(arm.own) not in self._old_names:
            return True
        old = self._shapes[self._old_names[generic_of(arm.own)]]
        if old.sort == "flag":
            return isinstance(plain, int) or (isinstance(plain, str) and plain.isdigit())
        if old.sort == "enum":
            return _member_value(old, plain) in map(loads, old.members.values())
        if arm.sort not in _WITH_ONE_FORM or not isinstance(plain, list | tuple):
            return True
        is_tagged = tag_of(arm.own) is not None
        if is_tagged and not _has_tag_of(arm.own, plain):
            return False
        missing = len(old.fields) + is_tagged - len(plain)
        may_be_short = arm.sort == "struct" and arm.is_positional  # msgspec fills in the defaults of its last fields
        return missing == 0 or (missing > 0 and may_be_short)

    def _suits(self, kind: Any, plain: Any, *, by_keys: bool) -> bool:
        """Return whether a part may be an object of `kind`, judged by its tag and by the names of its fields."""
        if not has_shape(kind) or issubclass(kind, enum.Enum) or generic_of(kind) not in self._old_names:
            return True
        old = self._shapes[self._old_names[generic_of(kind)]]
        if tag_of(kind) is not None:  # the class may have had no tag
            return _has_tag_of(kind, plain) or (isinstance(plain, dict) and plain.keys() == old.fields.keys())
        if by_keys and old.sort == "fields" and isinstance(plain, dict):  # only a dump has several maps in a union
            return plain.keys() == old.fields.keys()
        if not (is_model(kind) and isinstance(plain, dict)):
            return True
        literals = (name for name, (text, _) in old.fields.items() if text.startswith("Literal[") and name in plain)
        fields = self._fields_of_dump(kind, plain, old)
        has_fields = fields.keys() >= dumped_keys(old)
        return has_fields and all(repr(plain[name]) in old.type_of(name) for name in literals)

    def _object(self, described: TypeDescription, plain: Any, *, is_dump: bool) -> Any:
        """Make an object of today's class from a value that was encoded with an older version of the class."""
        own = described.own
        if generic_of(own) not in self._old_names:
            self._note_lost_class()
            raise _OtherType(f"is not a {own.__name__}")
        old_name = self._old_names[generic_of(own)]
        old = self._shapes[old_name]
        module, name = old_name.split(":")
        if old.sort in ("enum", "flag"):
            return self._migration.make(StoredObject(module, name, {"value": _member_value(old, plain)}, None), own)
        if is_model(own) and self._is_unchanged(own):
            return self._leaf(own, plain, is_dump=True)
        if "model" in old.sort:
            is_dump = True
            written = self._fields_of_dump(own, plain, old)
        else:
            written = _fields_of_struct(own, plain, old)
            for field, content in self._omitted.get(old_name, {}).items():
                if field not in written:
                    written[field] = msgspec.msgpack.decode(content, ext_hook=self.extension)
        new_names = self._migration.new_names(own, old, written)
        fields = {}
        for field, item in written.items():
            present = described.type_of(new_names.get(field, field))
            old_type = old.type_of(field)
            new_type = shape_of(generic_of(own)).type_of(new_names.get(field, field))
            self._lost_arms.note_field(old_type, _renamed(old_type, present, self._present_names), new_type)
            try:
                fields[field] = self.value(present, item, old_type, is_dump=is_dump)
            except _OtherType as problem:
                # A shape has neither the argument of a generic class, nor the type behind an alias.
                is_unnoticed = new_type == old_type
                if is_unnoticed or fits(present.annotation, item):
                    problem.place = problem.place or f" in {own.__name__}.{field}"
                    raise
                fields[field] = item  # the migration refuses this value, and names the field and both types
        return self._migration.make(StoredObject(module, name, fields, {}), own)  # `more=None` would mean a dump

    def _is_unchanged(self, kind: Any) -> bool:
        """Return whether a class and all classes within it still have their old shapes."""
        names = [self._old_names.get(each) for each in classes_in_type(kind)]
        return None not in names and are_current({name: self._shapes[name] for name in sorted(filter(None, names))})

    def _fields_of_dump(self, kind: Any, plain: Any, old: Shape) -> dict[str, Any]:
        """Return the fields in a model's dump by their old names. Computed fields and duplicates are left out."""
        if list(old.fields) == ["root"]:
            return {"root": plain}
        if not isinstance(plain, dict):
            raise _OtherType(f"is not a {kind.__name__}")
        aliases = {field.serialization_alias: name for name, field in getattr(kind, "model_fields", {}).items()}
        named = _by_old_names(plain, aliases, old)
        return {name: item for name, item in named.items() if name in old.fields or old.sort == "open model"}

    def _note_lost_class(self) -> None:
        if not self._gone:
            return
        module, name = self._gone[0].split(":")
        try:
            class_for(StoredObject(module, name, {}, None))
        except Exception as problem:  # the class is missing, or its module fails to import
            self.lost_class = str(problem)


@functools.lru_cache(maxsize=4096)
def _renamed(old_type: str, present: TypeDescription, present_names: tuple[tuple[str, str], ...]) -> str:
    """Return the text of an old type, with today's names for the classes whose old names are aliases now."""
    names = dict(present_names)
    for each in present.walk():
        if each.sort == "typed dict":  # no stored shape names it
            module = sys.modules.get(each.own.__module__)
            aliases = (name for name in names_in(old_type) if getattr(module, name, None) is each.own)
            names.update(dict.fromkeys(aliases, each.own.__name__))
    return re.sub(r"\w+", lambda found: names.get(found[0], found[0]), old_type)


def _has_form_of(arm: TypeDescription, plain: Any) -> bool:
    return arm.sort not in _WITH_ONE_FORM or arm.is_positional == isinstance(plain, list | tuple)


def _has_tag_of(kind: Any, plain: Any) -> bool:
    """Return whether a part has the tag that a class has today."""
    if (tag := tag_of(kind)) is None:
        return False
    if isinstance(plain, dict):
        return bool(plain.get(tag.field) == tag.value)
    return isinstance(plain, list | tuple) and tag.value in plain[:1]


def _dumped_collection(described: TypeDescription, items: Any) -> Any:
    """Make a collection that only a model's dump has in a plain form, such as a `deque`, from its converted items."""
    return models.adapter_of(described.kind).validate_python(items if described.sort == "dict" else list(items))


def _fields_of_struct(kind: Any, plain: Any, old: Shape) -> dict[str, Any]:
    """Return the fields of a struct, a dataclass or a named tuple by their old names."""
    tag = tag_of(kind)
    if isinstance(plain, list | tuple):
        # An array has no names, so this relies on the order of the fields in the stored shape.
        had_tag = len(plain) > len(old.fields) or _has_tag_of(kind, plain)
        if tag is not None and not had_tag and len(plain) < len(old.fields):
            raise _OtherType(f"is not a {kind.__name__}")
        return dict(zip(old.fields, plain[1:] if had_tag else plain, strict=False))
    if not isinstance(plain, dict):
        raise _OtherType(f"is not a {kind.__name__}")
    named = _by_old_names(plain, {sent: name for name, sent in names_of(kind)}, old)
    if tag is not None:
        named.pop(tag.field, None)
    if unknown := named.keys() - old.fields.keys():  # msgspec's `rename` gave the field another name on the wire
        raise ShapeMismatch(
            f"{kind.__name__}.{min(unknown)} is still in stored data, so you cannot remove that field yet"
        )
    return named


def _by_old_names(plain: dict[Any, Any], attributes: dict[Any, str], old: Shape) -> dict[Any, Any]:
    """Return a map with attributes in place of their names on the wire. A key that is an old field stays."""
    return {key if key in old.fields else attributes.get(key, key): item for key, item in plain.items()}


def _member_value(old: Shape, plain: Any) -> Any:
    """Return the old value of the enum's member that was sent as `plain`.

    The two may differ: a dump has each key as a text, and msgpack has a tuple as a list.
    """
    values = [(each, msgspec.to_builtins(each, enc_hook=str)) for each in map(loads, old.members.values())]
    found = [value for value, sent in values if sent == plain and sent.__class__ is plain.__class__]
    if not found:
        text = str(tuple(plain) if isinstance(plain, list) else plain)
        found = [value for value, sent in values if str(sent) == text]
    return found[0] if found else plain
