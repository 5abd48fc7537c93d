"""Values of declared types, prepared for the encoder.

A value is written in the plain form of its type wherever `reading.py` makes the same value of that. Any other one
becomes an extension with the form of `stored.py`, or is refused here. Most types need no preparation, and have no
function for it.
"""

from __future__ import annotations

import contextlib
import datetime
import enum
import functools
import re
import typing
from decimal import Decimal
from pathlib import Path, PurePath
from typing import Any
from uuid import UUID

import msgspec
from msgspec.msgpack import Ext

from zactor.units import Duration, Nanoseconds
from zactor.values import arrays, models, stored
from zactor.values.classes import attributes_in, field_names, is_shipped, may_change_when_made, without_imports
from zactor.values.comparing import COLLECTIONS, fits, same
from zactor.values.origins import module_for_receiver
from zactor.values.plain import (
    PLAIN,
    TOO_DEEP,
    TYPED,
    Pack,
    Unkeepable,
    changed,
    encoded,
    exactly,
    is_scalar_of_library,
    plain_of,
    refusal,
    unchanged,
)
from zactor.values.reading import DECLARED, LOOSE, OBJECTS, ValueReader, concrete, reader_of
from zactor.values.secret import Secret
from zactor.values.shapes import (
    Ref,
    arms_of,
    class_of,
    hints_of,
    is_model,
    is_optional_array,
    is_row,
    is_struct,
    is_typed_dict,
    item_types,
    pair_types,
    resolved,
    types_in,
    types_of,
)
from zactor.values.shortcuts import with_shortcut
from zactor.values.times import has_text

_NATIVE = (*PLAIN, bytearray, datetime.timedelta, Decimal, UUID, Path, Ref, Secret, msgspec.Raw, msgspec.UnsetType, Ext)
"""Types whose values the encoder writes well, or refuses."""


def packed(value: Any, kind: Any) -> Any:
    """Return a value in the form in which it is encoded for a reader that knows its type. Raises `Unkeepable`."""
    pack = packer(kind, value.__class__ is kind)
    if pack is None:
        return value
    try:
        return pack(value)
    except RecursionError:
        raise Unkeepable(TOO_DEEP) from None


def packer(kind: Any, is_exact: bool = True) -> Pack | None:
    """Return a function that prepares values of a type for the encoder, or None if they need no preparation.

    `is_exact`: the values are of this very class, and of no subclass.
    """
    try:
        return _packer(kind, is_exact)
    except TypeError:  # metadata of an `Annotated` that has no hash, and so no place in the cache
        return _packer.__wrapped__(kind, is_exact)


@functools.lru_cache(maxsize=4096)
def _packer(kind: Any, is_exact: bool) -> Pack | None:
    return None if kind in _NATIVE else _Packers(kind).top(is_exact)


class _Packers:
    """Makes the functions for one type and its parts."""

    def __init__(self, kind: Any) -> None:
        self._kind, self._reader = kind, reader_of(kind)
        self._checks = not is_shipped(kind)  # zactor's own messages have no subclasses in their fields
        self._kept = (Duration,) if self._checks else ()
        self._made: list[tuple[Any, Pack | None]] = []

    def top(self, is_exact: bool) -> Pack | None:
        """Return the function for the whole type."""
        kind = resolved(self._kind, self._kept)
        if is_exact and is_struct(kind) and issubclass(kind, msgspec.Struct) and not may_change_when_made(kind):
            fields = self._fields(kind)
            pack: Pack | None = functools.partial(_with_fields, fields) if fields else None
        else:
            pack = self._of(kind)
        return pack and with_shortcut(kind, pack, lambda part: self._of(part) is None)

    def _of(self, annotation: Any) -> Pack | None:
        kind = resolved(annotation, self._kept)
        for known, pack in self._made:
            if known == kind:
                return pack
        place = len(self._made)
        if not any(map(self._needs, types_in(kind, self._kept))):
            self._made.append((kind, None))
            return None
        self._made.append((kind, lambda value: self._made[place][1](value)))  # type: ignore[misc]  # for itself within it
        self._made[place] = kind, self._make(kind)
        return self._made[place][1]

    def _needs(self, kind: Any) -> bool:
        """Return whether values of a type may need preparation, whatever their parts are."""
        own = class_of(kind)
        if own in _NATIVE:
            return False
        if own is typing.Literal or len(arms_of(kind)) > 1 or (isinstance(own, type) and issubclass(own, enum.Enum)):
            return self._reader.in_c(kind) is None
        if concrete(kind) is not None:
            return own is kind or (self._checks and own not in (tuple, frozenset))
        return is_model(own) or not is_shipped(own)

    def _make(self, kind: Any) -> Pack:
        own = class_of(kind)
        if kind is Any:
            return functools.partial(exactly, other=self._loose)
        if kind == Duration:  # timers take a plain number for seconds
            return lambda value: self._exact(int, value) if value.__class__ is Nanoseconds else value
        if len(arms_of(kind)) > 1 and self._reader.in_c(kind) is not None:
            return self._union(kind)
        if is_typed_dict(own) or is_struct(own) or is_row(own):
            return self._object(kind)
        if concrete(kind) is not None:
            return self._collection(kind)
        if is_model(own):
            return functools.partial(self._model, kind)
        if arrays.is_array_type(own):
            return lambda value: None if value is None else arrays.as_map(value)
        if own in (datetime.datetime, datetime.date, datetime.time) or (own is kind and _is_path(own)):
            return functools.partial(self._text, kind)
        return functools.partial(self._other, kind)

    # --- values that the plain form would change
    def _exact(self, kind: Any, value: Any) -> Any:
        content = _SentWriter(self._reader).dumps(value)
        if not fits(kind, value):
            raise Unkeepable(f"a {type(value).__name__} has a part that is not of its declared type")
        return Ext(DECLARED, content)

    def _loose(self, value: Any) -> Any:
        if value.__class__ in (Ext, msgspec.Raw, msgspec.UnsetType) or (
            is_scalar_of_library(value) and not arrays.is_array(value)
        ):
            return value
        return Ext(LOOSE, stored.ValueWriter(_number, self._reader.find).dumps(value))

    def _other(self, kind: Any, value: Any) -> Any:
        """Prepare a value of a type that msgspec does not know. It may be given as the plain value of that type."""
        if not fits(kind, value):
            return self._checked(kind, value)
        return value if value.__class__ in PLAIN else self._exact(kind, value)

    def _checked(self, kind: Any, value: Any) -> Any:
        """Return a value that does not have its type, if the reader makes one of that type of it."""
        try:
            self._reader.part(kind, encoded(value))
        except Exception:
            raise Unkeepable(f"a {type(value).__name__} is no {getattr(kind, '__name__', kind)}") from None
        return value

    def _text(self, kind: Any, value: Any) -> Any:
        if not isinstance(value, kind):
            return value
        if isinstance(value, PurePath):
            return value if value.__class__ is kind().__class__ else self._exact(kind, value)
        if value.__class__ is not kind or (kind is not datetime.date and not has_text(value)):
            return self._exact(kind, value)
        return value.isoformat() if kind is datetime.datetime else value  # msgpack has no offsets

    def _model(self, kind: Any, value: Any) -> Any:
        if value.__class__ is kind and (dump := models.exact_dump(value)) is not None:
            return dump[0]
        return self._exact(kind, value) if fits(kind, value) else self._checked(kind, value)

    # --- types with parts
    def _union(self, kind: Any) -> Pack:
        arms = [(class_of(resolved(arm)), self._of(arm) or unchanged) for arm in arms_of(kind)]
        by_class = {dict if is_typed_dict(own) else own: pack for own, pack in arms}
        if Any in by_class:
            return by_class[Any]
        by_class |= {each: pack for own, pack in arms if concrete(own) not in (None, dict) for each in COLLECTIONS}
        if is_optional_array(kind):
            return next(pack for own, pack in arms if own is not type(None))
        classes = [(own, pack) for own, pack in by_class.items() if isinstance(own, type)]

        def pack_one(value: Any) -> Any:
            pack = by_class.get(value.__class__) or next(
                (pack for own, pack in classes if isinstance(value, own)), unchanged
            )
            return pack(value)

        return pack_one

    def _collection(self, kind: Any) -> Pack:
        own, usual = class_of(kind), concrete(kind)
        packs = [self._of(each) for each in (pair_types(kind) if usual is dict else item_types(kind, 1))]
        is_fixed = usual is tuple and len(item_types(kind, 0)) > 0
        first, last = (packs[0] or unchanged, packs[-1] or unchanged) if packs else (unchanged, unchanged)
        is_plain = not any(packs)

        def pack_all(value: Any) -> Any:
            if value.__class__ is not usual:
                if self._checks and isinstance(value, own):
                    try:
                        return self._exact(kind, value)
                    except Unkeepable:  # as the standard type it is still equal
                        if not isinstance(value, usual):
                            raise
                if not isinstance(value, dict if usual is dict else COLLECTIONS):
                    return value
            if is_plain:
                return value
            if usual is dict:
                return self._pairs(kind, value, [(first(key), last(item)) for key, item in value.items()])
            if is_fixed and len(value) == len(packs):
                return [(pack or unchanged)(item) for pack, item in zip(packs, value, strict=True)]
            return value if is_fixed else [first(item) for item in value]

        return pack_all

    def _pairs(self, kind: Any, value: Any, pairs: list[tuple[Any, Any]]) -> Any:
        if all(resolved(each) is Any for each in pair_types(kind)):
            return exactly(dict(value), self._loose)
        if self._checks and any(map(_is_map, types_in(pair_types(kind)[0]))):
            return self._exact(kind, value)  # no reader without the type, as that of a recording, takes such a key
        with contextlib.suppress(TypeError):  # a key has become an extension, or a list
            if all(key.__class__ is not Ext for key, _ in pairs) and self._reader.in_c(dict[pair_types(kind)[0], Any]):  # type: ignore[misc]
                return dict(pairs)
        return self._exact(kind, value)

    def _fields(self, kind: Any) -> list[tuple[str, Pack]]:
        """Return the functions for those fields of a class that need preparation."""
        hints, found = hints_of(class_of(kind)), []
        for name, type_ in types_of(kind).items():
            is_open = isinstance(hints.get(name), typing.TypeVar) and not any(map(_is_own, types_in(type_)))
            if (pack := self._of(Any if is_open else type_)) is not None:
                found.append((name, pack))
        return found

    def _object(self, kind: Any) -> Pack:
        own, fields = class_of(kind), self._fields(kind)
        checks, may_differ = not is_shipped(own), not is_shipped(own) and may_change_when_made(own)

        def pack_object(value: Any) -> Any:
            if is_typed_dict(own):
                return value | _changes(own, fields, value.get) if isinstance(value, dict) else value
            if value.__class__ is not own:
                if checks and isinstance(value, own):
                    return self._exact(kind, value)
                return packed(value, value.__class__) if is_struct(value.__class__) else value
            plain = _with_fields(fields, value)
            if checks and (may_differ or attributes_in(value)) and not self._comes_back(kind, plain, value):
                return self._exact(kind, value)
            return plain

        return pack_object

    def _comes_back(self, kind: Any, plain: Any, value: Any) -> bool:
        with contextlib.suppress(Exception):  # its `__post_init__` is people's code
            return same(self._reader.part(kind, encoded(plain)), value)
        return False


class _SentWriter(stored.ValueWriter):
    """Writes a value whose classes the receiver has to find."""

    def __init__(self, reader: ValueReader) -> None:
        super().__init__(_number, reader.find)
        self._declared = reader.declared

    def _name(self, kind: type) -> tuple[str, str]:
        return module_for_receiver(kind, self._declared), super()._name(kind)[1]


def _with_fields(fields: list[tuple[str, Pack]], value: Any) -> Any:
    changes = _changes(value.__class__, fields, functools.partial(getattr, value)) if fields else None
    if changes and isinstance(value, tuple):
        return list((value._asdict() | changes).values())  # type: ignore[attr-defined]
    return changed(value, changes) if changes else value


def _changes(kind: type, fields: list[tuple[str, Pack]], get: Any) -> dict[str, Any]:
    changes = {}
    for name, pack in fields:
        item = get(name, None)
        try:
            if (plain := pack(item)) is not item:
                changes[name] = plain
        except Unkeepable as problem:
            raise Unkeepable(f"{kind.__name__}.{name}: {problem}") from None
    return changes


def _is_own(kind: Any) -> bool:
    own = class_of(kind)
    return isinstance(own, type) and (field_names(own) is not None or issubclass(own, enum.Enum))


def _is_map(kind: Any) -> bool:
    own = class_of(kind)
    return is_model(own) or (is_struct(own) and not getattr(getattr(own, "__struct_config__", None), "array_like", 0))


def _is_path(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, PurePath) and kind is not Path


def _number(value: Any) -> Any:
    if not is_scalar_of_library(value):
        raise Unkeepable(refusal(value, "sent"))
    return plain_of(value)


# --- for processes of zactor 0.1.0
_OBJECT = re.compile(rb"(?:[\xd4-\xd8]|\xc7.|\xc8..|\xc9....)[%c%c]" % OBJECTS, re.DOTALL)
"""The bytes with which one of these extensions begins."""


def without_objects(content: bytes) -> bytes:
    """Return msgpack with each value of `DECLARED` and `LOOSE` in the plainer form of zactor 0.1.0."""
    if not _OBJECT.search(content):
        return content
    try:
        return encoded(msgspec.msgpack.decode(content, ext_hook=_older))
    except Exception:  # a key that is a mapping: the receiver refuses what it cannot read
        return content


def _older(code: int, content: memoryview) -> Any:
    if code == TYPED:
        return Ext(code, without_objects(bytes(content)))
    if code not in OBJECTS:
        return Ext(code, bytes(content))
    try:
        with without_imports():
            return msgspec.Raw(encoded(exactly(stored.loads(bytes(content), unchanged))))
    except (ValueError, TypeError):
        return msgspec.Raw(encoded(exactly(stored.loads(bytes(content), unchanged, for_people=True))))
