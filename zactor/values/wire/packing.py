"""Prepares values of declared types for the encoder, so that the reader gets an equal value of the same class.

The plain form of msgpack loses details: an object of a subclass would arrive as its base class, and a time would lose
the name of its zone. The stored form (`stored.py`) loses nothing, but is larger, and the decoder in C cannot read it.

So a value keeps the plain form of its type wherever `reading.py` makes the same value of that form. Any other value
becomes an extension that holds the stored form. A value that even the stored form cannot hold is refused here, at the
sender.

`packer` builds a *pack function* once for each type. Most types need no preparation, and have no pack function.
"""

from __future__ import annotations

import contextlib
import datetime
import enum
import functools
import keyword
import typing
from collections.abc import Callable
from contextvars import ContextVar
from decimal import Decimal
from pathlib import Path, PurePath
from typing import Any, TypeVar
from uuid import UUID

import msgspec
from msgspec.msgpack import Ext

from zactor.units import Duration, Nanoseconds
from zactor.values.arrays import arrays
from zactor.values.arrays.array_pieces import ArrayPiece
from zactor.values.arrays.nested_arrays import current_piece
from zactor.values.secrets.secret import Secret
from zactor.values.storing import stored
from zactor.values.storing.times import has_text
from zactor.values.types import models
from zactor.values.types.classes import (
    attributes_in,
    field_names,
    has_shape,
    has_unset_fields,
    is_shipped,
    may_change_when_made,
)
from zactor.values.types.comparing import COLLECTIONS, fits, same
from zactor.values.types.given_fields import FRAMES_MAX, types_checksum
from zactor.values.types.shapes import (
    Ref,
    arms_of,
    array_class_of,
    class_of,
    hints_of,
    is_array_like,
    is_model,
    is_row,
    is_struct,
    is_tensor_type,
    is_typed_dict,
    item_types,
    pair_types,
    resolved,
    types_of,
)
from zactor.values.types.type_descriptions import types_in
from zactor.values.wire.origins import module_for_receiver
from zactor.values.wire.plain import (
    PLAIN,
    TOO_DEEP,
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
from zactor.values.wire.reading import DECLARED, LOOSE, ValueReader, concrete, reader_of

T = TypeVar("T")

_NATIVE = (*PLAIN, bytearray, datetime.timedelta, Decimal, UUID, Path, Ref, Secret, msgspec.Raw, msgspec.UnsetType, Ext)
"""The types whose values the encoder either writes without a loss, or refuses."""

SHORTCUT_DEPTH_MAX = 6
"""The most levels of nested types in one expression. A class that contains itself would have endless levels."""

_is_for_gateway = ContextVar("is_for_gateway", default=False)


def for_gateway(prepare: Callable[..., T], *arguments: Any) -> T:
    """Call a function that packs an answer, and let it leave out the set fields, which a gateway would remove."""
    token = _is_for_gateway.set(True)
    try:
        return prepare(*arguments)
    finally:
        _is_for_gateway.reset(token)


def packed(value: Any, kind: Any) -> Any:
    """Prepare a value for the encoder, for a reader that expects the type `kind`. Raises `Unkeepable`."""
    pack = packer(kind, value.__class__ is kind)
    if pack is None:
        return value
    try:
        return pack(value)
    except RecursionError:
        raise Unkeepable(TOO_DEEP) from None


def packer(kind: Any, is_exact: bool = True) -> Pack | None:
    """Return a function that prepares values of a type for the encoder, or None if the values need no preparation.

    `is_exact` says that each value has exactly the class `kind`, and no subclass.
    """
    try:
        return _packer(kind, is_exact)
    except TypeError:  # the metadata of an `Annotated` has no hash, so the type cannot be cached
        return _packer.__wrapped__(kind, is_exact)


@functools.lru_cache(maxsize=4096)
def _packer(kind: Any, is_exact: bool) -> Pack | None:
    if kind is float:
        return _float
    return None if kind in _NATIVE else _PackBuilder(kind).top(is_exact)


class _PackBuilder:
    """Builds the pack functions for a type and its parts: they rewrite values that msgpack would not bring back."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        self._reader = reader_of(kind)
        self._checks_classes = not is_shipped(kind)  # zactor's own messages have no subclasses in their fields
        self._kept = (Duration,) if self._checks_classes else ()
        self._made: list[tuple[Any, Pack | None]] = []  # no dict, since a type may have no hash

    @functools.cached_property
    def _given_writer(self) -> _GivenWriter:
        return _GivenWriter(self._reader)

    def top(self, is_exact: bool) -> Pack | None:
        """Return the function that prepares values of the whole type for msgpack, or None if they need none."""
        kind = resolved(self._kind, self._kept)
        if is_exact and is_struct(kind) and issubclass(kind, msgspec.Struct) and not may_change_when_made(kind):
            fields = self._fields(kind)
            pack: Pack | None = functools.partial(_with_fields, fields) if fields else None
        else:
            pack = self._of(kind)
        return None if pack is None else _with_shortcut(kind, pack, lambda part: self._of(part) is None)

    def _of(self, annotation: Any) -> Pack | None:
        """Return the pack function for one of the types within the whole, or None if that type needs none."""
        kind = resolved(annotation, self._kept)
        for known, pack in self._made:
            if known == kind:
                return pack
        if not any(map(self._needs, types_in(kind, self._kept))):
            self._made.append((kind, None))
            return None
        # A type may contain itself. While its function is being made, the parts get a function that calls it later.
        place = len(self._made)
        self._made.append((kind, lambda value: made(value)))
        made: Pack = self._make(kind)
        self._made[place] = kind, made
        return made

    def _needs(self, kind: Any) -> bool:
        """Return whether a value of this type may itself need preparation. The value's parts do not count."""
        own = class_of(kind)
        if own in _NATIVE:
            return own is float and self._checks_classes
        if own is typing.Literal or len(arms_of(kind)) > 1 or (isinstance(own, type) and issubclass(own, enum.Enum)):
            return self._reader.in_c(kind) is None
        if concrete(kind) is not None:
            return own is kind or (self._checks_classes and own is not tuple)
        return is_model(own) or not is_shipped(own)

    def _make(self, kind: Any) -> Pack:
        own = class_of(kind)
        if kind is Any:
            return functools.partial(exactly, other=self._loose)
        if kind is float:
            return _float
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
            return lambda value: None if value is None else arrays.as_sent(value, own)
        if own in (datetime.datetime, datetime.date, datetime.time) or (own is kind and _is_path(own)):
            return functools.partial(self._text, kind)
        return functools.partial(self._other, kind)

    # --- values that the plain form would change
    def _exact(self, kind: Any, value: Any) -> Any:
        """Wrap a value, in the stored form, in a msgpack extension, so that it keeps its classes.

        Raises `Unkeepable`.
        """
        content = _SentWriter(self._reader).dumps(value)
        if not fits(kind, value):
            raise Unkeepable(f"a {type(value).__name__} has a part that is not of its declared type")
        return Ext(DECLARED, content)

    def _loose(self, value: Any) -> Any:
        """Prepare an object for a field of the type `Any`: wrap it, in the stored form, in a msgpack extension."""
        is_number = is_scalar_of_library(value) and not arrays.is_array(value)
        if is_number or value.__class__ in (Ext, msgspec.Raw, msgspec.UnsetType):
            return value
        return Ext(LOOSE, stored.ValueWriter(_number, self._reader.find).dumps(value))

    def _other(self, kind: Any, value: Any) -> Any:
        """Return what is sent for `value`, whose declared type `kind` has no other pack function.

        A value of that type is wrapped by `_exact`, so that it keeps its classes, unless it is plain. A value of
        another type is returned unchanged if the reader can convert it to `kind`. Else raises `Unkeepable`.
        """
        if not fits(kind, value):
            return self._checked(kind, value)
        return value if value.__class__ in PLAIN else self._exact(kind, value)

    def _checked(self, kind: Any, value: Any) -> Any:
        """Accept a value that is not of the declared type if the reader can convert it. Else raise `Unkeepable`."""
        try:
            self._reader.part(kind, encoded(value))
        except Exception:
            raise Unkeepable(f"a {type(value).__name__} is no {getattr(kind, '__name__', kind)}") from None
        return value

    def _text(self, kind: Any, value: Any) -> Any:
        """Prepare a date, a time or a path. Such a value travels as a text if the text loses nothing."""
        if not isinstance(value, kind):
            return value
        if isinstance(value, PurePath):
            return value if value.__class__ is kind().__class__ else self._exact(kind, value)
        if value.__class__ is not kind or (kind is not datetime.date and not has_text(value)):
            return self._exact(kind, value)
        return value.isoformat() if kind is datetime.datetime else value  # msgpack has no offsets

    def _model(self, kind: Any, value: Any) -> Any:
        if value.__class__ is kind:
            if _is_for_gateway.get() or not has_unset_fields(value):
                if (found := models.exact_dump(value)) is not None:
                    (dump,) = found
                    return dump
            elif (content := self._given_writer.with_set_fields(value)) is not None:
                return Ext(DECLARED, content)
        return self._exact(kind, value) if fits(kind, value) else self._checked(kind, value)

    # --- types with parts
    def _union(self, kind: Any) -> Pack:
        arms = [(class_of(resolved(arm)), self._of(arm) or unchanged) for arm in arms_of(kind)]
        by_class = {dict if is_typed_dict(own) else own: pack for own, pack in arms}
        if Any in by_class:
            return by_class[Any]
        if float in by_class:
            by_class.setdefault(int, by_class[float])
        for own, pack in arms:
            if concrete(own) not in (None, dict):  # a tuple may stand for a list, and so on
                by_class |= dict.fromkeys(COLLECTIONS, pack)
        if array_class_of(kind) is not None:
            return next(pack for own, pack in arms if own is not type(None))
        classes = [(own, pack) for own, pack in by_class.items() if isinstance(own, type)]

        def pack_one(value: Any) -> Any:
            pack = by_class.get(value.__class__)
            if pack is None:
                pack = next((pack for own, pack in classes if isinstance(value, own)), unchanged)
            return pack(value)

        return pack_one

    def _collection(self, kind: Any) -> Pack:
        own = class_of(kind)
        usual = concrete(kind)  # the class that the reader makes
        packs = [self._of(each) for each in (pair_types(kind) if usual is dict else item_types(kind, 1))]
        is_fixed = usual is tuple and len(item_types(kind, 0)) > 0  # only `tuple[A, B]` has types for 0 items
        pack_key = packs[0] or unchanged
        pack_item = packs[-1] or unchanged
        is_plain = not any(packs)

        def pack_all(value: Any) -> Any:
            if value.__class__ is not usual:
                if self._checks_classes and isinstance(value, own):
                    try:
                        return self._exact(kind, value)
                    except Unkeepable:  # an object of a subclass may still travel as the standard type, which is equal
                        if not isinstance(value, usual):
                            raise
                if not isinstance(value, dict if usual is dict else COLLECTIONS):
                    return value
            if is_plain:
                return value
            if usual is dict:
                return self._pairs(kind, value, [(pack_key(key), pack_item(item)) for key, item in value.items()])
            if is_fixed and len(value) == len(packs):
                return [(pack or unchanged)(item) for pack, item in zip(packs, value, strict=True)]
            return value if is_fixed else [pack_item(item) for item in value]

        return pack_all

    def _pairs(self, kind: Any, value: Any, pairs: list[tuple[Any, Any]]) -> Any:
        """Prepare a mapping, given its prepared `pairs`. A map of msgpack can only have simple keys."""
        key_type, item_type = pair_types(kind)
        if resolved(key_type) is Any and resolved(item_type) is Any:
            return exactly(dict(value), self._loose)
        if self._checks_classes and any(map(_is_map, types_in(key_type))):
            return self._exact(kind, value)  # a reader without the type, as for a recording, takes no map as a key
        with contextlib.suppress(TypeError):  # a key has become an extension, or a list
            if all(key.__class__ is not Ext for key, _ in pairs) and self._reader.in_c(dict[key_type, Any]):  # type: ignore[valid-type]
                return dict(pairs)
        return self._exact(kind, value)

    def _fields(self, kind: Any) -> list[tuple[str, Pack]]:
        """Return the name and the pack function of each field of a class that needs preparation."""
        hints = hints_of(class_of(kind))
        found = []
        for name, type_ in types_of(kind).items():
            is_variable = isinstance(hints.get(name), typing.TypeVar)
            is_open = is_variable and not any(has_shape(class_of(each)) for each in types_in(type_))
            pack = self._of(Any if is_open else type_)
            if _may_be_unset_in_array(kind, type_):
                pack = functools.partial(_unless_unset, pack or unchanged)
            if pack is not None:
                found.append((name, pack))
        return found

    def _object(self, kind: Any) -> Pack:
        own = class_of(kind)
        fields = self._fields(kind)
        is_of_user = not is_shipped(own)
        may_differ = is_of_user and may_change_when_made(own)

        def pack_object(value: Any) -> Any:
            if is_typed_dict(own):
                return value | _changes(own, fields, value.get) if isinstance(value, dict) else value
            if value.__class__ is not own:
                if is_of_user and isinstance(value, own):
                    return self._exact(kind, value)
                return packed(value, value.__class__) if is_struct(value.__class__) else value
            if is_of_user and (may_differ or attributes_in(value)):
                return self._plain_or_exact(kind, fields, value)
            return _with_fields(fields, value)

        return pack_object

    def _plain_or_exact(self, kind: Any, fields: list[tuple[str, Pack]], value: Any) -> Any:
        """Prepare an object in its plain form if that form comes back, and else in the stored form."""
        piece = current_piece.get()
        if not isinstance(piece, ArrayPiece):
            piece = ArrayPiece()
        before = piece.size, piece.body_bytes
        plain = _with_fields(fields, value)
        if self._comes_back(kind, plain, value):
            return plain
        piece.rewind(*before)  # else the object's arrays would travel twice
        return self._exact(kind, value)

    def _comes_back(self, kind: Any, plain: Any, value: Any) -> bool:
        """Return whether the receiver would decode `plain`, as the type `kind`, to the same value as `value`."""
        with contextlib.suppress(Exception):  # the user's `__post_init__` may raise anything
            return same(self._reader.part(kind, encoded(plain)), value)
        return False


class _SentWriter(stored.ValueWriter):
    """Writes the stored form for another process, and names each class as that process can import it."""

    def __init__(self, reader: ValueReader) -> None:
        super().__init__(_number, reader.find)
        self._declared = reader.declared

    def _stays_tensor(self, tensor: Any) -> bool:
        return any(map(is_tensor_type, self._declared)) or super()._stays_tensor(tensor)

    def _name(self, kind: type) -> tuple[str, str]:
        module = module_for_receiver(kind, self._declared)
        stored_module, name = super()._name(kind)
        return stored_module if module == kind.__module__ else module, name


class _GivenWriter(_SentWriter):
    """Writes a model that has an exact dump, and needs the stored form only for its set fields.

    The models of a request differ mostly in their values. So the writer remembers all that stands around the fields.
    """

    def __init__(self, reader: ValueReader) -> None:
        super().__init__(reader)
        self._frames: dict[tuple[Any, ...], tuple[Any, str, str, Any]] = {}
        self._members: dict[int, tuple[enum.Enum, msgspec.Raw]] = {}  # by `id`, which stays taken while it is held

    def with_set_fields(self, model: Any) -> bytes | None:
        """Encode a model. Return None if it has no exact dump, or no stored form."""
        try:
            if models.has_plain_dump(model.__class__):
                return self.dumps(model) if models.is_usual(model) or models.exact_dump(model) else None
            if (found := models.exact_dump(model)) is None:
                return None
            packed = self._packed(model)
            match packed:
                case [tag, module, name, fields, [dict_tag, [*keys], [*items]]]:  # else the stored form is the dump
                    packed = tag, module, name, fields, (dict_tag, [*keys, "dump"], [*items, encoded(*found)])
            return encoded(packed)
        except Unkeepable:
            return None

    def _packed(self, value: Any) -> Any:
        kind = value.__class__
        if isinstance(value, enum.Enum) and len(self._members) < FRAMES_MAX:
            if id(value) not in self._members:
                self._members[id(value)] = value, msgspec.Raw(encoded(self._object(value)))
            _, member = self._members[id(value)]
            return member
        if not _is_usual_model(kind):
            return super()._packed(value)
        fields = value.__dict__
        is_set = value.__pydantic_fields_set__
        key = kind, tuple(fields), frozenset(is_set)
        if (frame := self._frames.get(key)) is not None:
            tag, module, name, more = frame
            with contextlib.suppress(Unkeepable):  # `_model` then tries the dump
                return tag, module, name, self._fields(kind, fields), more
        packed = self._model(value)
        if packed[0].data == b"object" and tuple(fields) == field_names(kind) and len(self._frames) < FRAMES_MAX:
            tag, module, name, _, more = packed
            self._frames[key] = tag, module, name, more
        return packed

    def _beside_fields(self, value: Any) -> dict[str, Any]:
        more = super()._beside_fields(value)
        if not is_model(value.__class__):
            return more
        return more | {"types": types_checksum(value.__class__), "given": True}


@functools.lru_cache(maxsize=4096)
def _is_usual_model(kind: type) -> bool:
    """Return whether a class is a model whose `__dict__` has all of its values."""
    return is_model(kind) and models.usual_fields(kind) is not None


def _with_fields(fields: list[tuple[str, Pack]], value: Any) -> Any:
    """Return an object with its fields prepared, or the object itself if no field changes."""
    changes = _changes(value.__class__, fields, functools.partial(getattr, value)) if fields else None
    if changes and isinstance(value, tuple):
        return list((value._asdict() | changes).values())  # type: ignore[attr-defined]
    return changed(value, changes) if changes else value


def _changes(kind: type, fields: list[tuple[str, Pack]], get: Any) -> dict[str, Any]:
    """Prepare the fields of an object, which `get` reads by name. Return the fields that have changed."""
    changes = {}
    for name, pack in fields:
        item = get(name, None)
        try:
            if (plain := pack(item)) is not item:
                changes[name] = plain
        except Unkeepable as problem:
            raise Unkeepable(f"{kind.__name__}.{name}: {problem}") from None
    return changes


def _may_be_unset_in_array(kind: Any, field_type: Any) -> bool:
    return is_array_like(class_of(kind)) and msgspec.UnsetType in arms_of(resolved(field_type))


def _unless_unset(pack: Pack, value: Any) -> Any:
    """Prepare a field of an array. msgspec leaves an `UNSET` out of a map, and refuses it in an array."""
    return Ext(DECLARED, stored.dumps(value)) if value is msgspec.UNSET else pack(value)


def _float(value: Any) -> Any:
    """Refuse a whole number that the reader of a `float` would round."""
    if isinstance(value, int) and (value.bit_length() > 1023 or float(value) != value):
        raise Unkeepable("a float would round this whole number; declare `int`, or call float() on it")
    return value


def _is_map(kind: Any) -> bool:
    """Return whether the objects of a class are encoded as maps of their fields."""
    own = class_of(kind)
    return is_model(own) or (is_struct(own) and not is_array_like(own))


def _is_path(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, PurePath) and kind is not Path


def _number(value: Any) -> Any:
    """Return the Python value of a scalar of a library such as numpy. Raises `Unkeepable` for any other value."""
    if not is_scalar_of_library(value):
        raise Unkeepable(refusal(value, "sent"))
    return plain_of(value)


# --- values that need no preparation
def _with_shortcut(kind: Any, pack: Pack, is_plain: Callable[[Any], bool]) -> Pack:
    """Wrap `pack`, which prepares values for msgpack, in a quick test that returns a value at once if it needs none.

    Most values have exactly the classes that their types declare. One generated expression checks that in about 0.1 µs
    for each message. A walk through the fields costs ten times as much.

    `is_plain` says whether a type never needs preparation. If no expression can be made for `kind`, the result is
    `pack` itself.
    """
    names: dict[str, Any] = {"pack": pack}
    try:
        condition = _condition(kind, "value", names, is_plain, 0)
    except NotImplementedError:
        return pack
    quick: Pack = eval(f"lambda value: value if {condition} else pack(value)", names)  # noqa: S307 - names of fields
    return quick


def _condition(annotation: Any, value: str, names: dict[str, Any], is_plain: Callable[[Any], bool], depth: int) -> str:
    """Return Python source that is true if the expression `value` needs no preparation.

    The classes that the source uses are added to `names`. Raises NotImplementedError if the values of this type always
    need the pack function.
    """

    def part(type_: Any, expression: str) -> str:
        return _condition(type_, expression, names, is_plain, depth + 1)

    def has(own: type, *conditions: str) -> str:
        name = f"class{len(names)}"
        names[name] = own
        return " and ".join((f"{value}.__class__ is {name}", *(each for each in conditions if each != "True")))

    def for_all(type_: Any, items: str) -> str:
        if type_ is float and not is_plain(type_):  # twice as fast as the loop
            return f"int not in {{*map(type, {items})}}"
        return "True" if is_plain(type_) else f"all([{part(type_, f'item{depth}')} for item{depth} in {items}])"

    # Each condition repeats a test of `_PackBuilder`. A value that passes never reaches its pack function.
    if is_plain(annotation):
        return "True"
    kind = resolved(annotation, (Duration,))
    own = class_of(kind)
    parts = typing.get_args(kind)
    if depth > SHORTCUT_DEPTH_MAX:
        raise NotImplementedError
    if kind in (Duration, datetime.date):
        return has(int if kind == Duration else kind)
    arms = arms_of(kind)
    if float in arms and all(arm is float or is_plain(arm) for arm in arms):
        return "True" if int in arms else f"({value}.__class__ is not int or abs({value}) < 1 << 53)"
    if len(arms) == 2 and type(None) in arms:
        (other,) = (arm for arm in arms if arm is not type(None))
        return f"({value} is None or {part(other, value)})"
    key_type, item_type = pair_types(kind)
    if own is dict and is_plain(key_type):
        return has(own, for_all(item_type, f"{value}.values()"))
    if own in (list, set, frozenset, tuple) and parts and (own is not tuple or parts[-1] is Ellipsis):
        return has(own, for_all(parts[0], value))
    if own is tuple and parts:
        items = (part(each, f"{value}[{index}]") for index, each in enumerate(parts))
        return has(own, f"len({value}) == {len(parts)}", *items)
    if not is_struct(own) or may_change_when_made(own):
        raise NotImplementedError
    fields = types_of(kind)
    is_open = any(isinstance(hint, typing.TypeVar) for hint in hints_of(own).values())
    if is_open or not all(name.isidentifier() and not keyword.iskeyword(name) for name in fields):
        raise NotImplementedError
    has_only_fields = f"len({value}.__dict__) == {len(fields)}" if own.__dictoffset__ else "True"
    names["UNSET"] = msgspec.UNSET
    are_set = [f"{value}.{name} is not UNSET" for name, type_ in fields.items() if _may_be_unset_in_array(kind, type_)]
    return has(own, has_only_fields, *are_set, *(part(type_, f"{value}.{name}") for name, type_ in fields.items()))
