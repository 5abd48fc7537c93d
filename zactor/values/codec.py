"""Values as msgpack, in messages and in files.

msgpack lacks some of Python's types. If the reader knows the type, `1.10` or a date is sent as its text, and converted
back. If it does not, since the type is `Any`, an extension has the type and the value. Whole numbers beyond 64 bits
always use an extension. A value of a class with fields, or of an enum, arrives as plain values if its reader has no
type for it.
"""

from __future__ import annotations

import collections.abc
import datetime
import decimal
import enum
import functools
import types
import typing
import uuid
from collections.abc import Callable
from pathlib import Path, PurePath
from typing import Any, TypeAlias, TypeVar

import msgspec
from msgspec.msgpack import Ext

from zactor.values.secret import Secret, marked, secret_of
from zactor.values.shapes import Ref, arms_of, bare, fields_of, is_model, is_struct, names_of

NAME_LENGTH_MAX = 255
"""Characters of a node's, process's or message's name."""

UNDECODABLE = (msgspec.MsgspecError, ValueError, RecursionError, OverflowError)
"""Exceptions that decoding bad bytes can raise."""

INTEGER, TYPED = 4, 5
"""Extensions: a whole number beyond 64 bits; the name of one of `TYPES` and the plain value of it, or `dict` and its
pairs. Recordings have 1 to 3."""

TYPES: dict[str, type] = {
    "tuple": tuple,
    "set": set,
    "frozenset": frozenset,
    "date": datetime.date,
    "time": datetime.time,
    "datetime": datetime.datetime,
    "timedelta": datetime.timedelta,
    "decimal": decimal.Decimal,
    "uuid": uuid.UUID,
    "path": Path,
    "ref": Ref,
    "secret": Secret,
}
EXACT = (datetime.date, datetime.time, datetime.timedelta, decimal.Decimal, uuid.UUID, PurePath, Secret)
"""Those of these types whose values have no parts."""

_NAMES = {kind: name for name, kind in TYPES.items()} | {PurePath: "path"}

SCALARS = frozenset((type(None), bool, int, float, str))
PLAIN = SCALARS | {bytes}
"""Types that msgpack has."""

Decode: TypeAlias = Callable[[bytes | msgspec.Raw], Any]
Pack: TypeAlias = Callable[[Any], Any]


# --- what msgspec does not know
def plain_of(value: Any) -> Any:
    """Return the plain value for one whose type msgspec does not know. Raises TypeError if there is none."""
    if isinstance(value, Ref):
        return value.name
    if isinstance(value, PurePath):
        return str(value)
    if isinstance(value, Secret):
        return marked(value)
    if is_model(type(value)):
        return value.model_dump(mode="json")
    if isinstance(value, int):  # a subclass; others of libraries, such as numpy's, give the number that they are
        return int(value)
    if isinstance(value, float):
        return float(value)
    if callable(getattr(value, "item", None)) and getattr(value, "shape", None) == ():
        return value.item()
    raise TypeError(f"a {type(value).__name__} cannot be sent: messages hold msgpack's types, structs and refs")


def value_of(kind: Any, plain: Any) -> Any:
    """Return a value of a type that msgspec does not know, from its plain value. Raises ValueError."""
    own = typing.get_origin(kind) or kind
    if isinstance(own, type) and isinstance(plain, own):
        return plain
    if own is Ref:
        if not isinstance(plain, str) or len(plain) > NAME_LENGTH_MAX:
            raise ValueError("a ref is the name of an actor")
        return Ref(plain)
    if isinstance(own, type) and issubclass(own, PurePath) and isinstance(plain, str):
        return own(plain)
    if own is Secret:
        return secret_of(plain)
    if is_model(kind):
        try:
            return kind.model_validate(plain, strict=False)
        except ValueError as problem:
            found = [(".".join(map(str, each["loc"])), each["msg"]) for each in problem.errors()]  # type: ignore[attr-defined]
            raise ValueError("; ".join(f"{where}: {text}" if where else text for where, text in found)) from None
    raise TypeError(f"{kind} is nothing that a message, a topology or a command can hold")


_SENDABLE = (
    *TYPES.values(), int, float, str, bytes, bytearray, type(None), enum.Enum, PurePath,
    msgspec.Struct, msgspec.Raw, msgspec.UnsetType, Ext, collections.abc.Collection, collections.abc.Mapping,
)  # fmt: skip


def is_sendable(kind: Any) -> bool:
    """Return whether values of that type may be sent. A type that is no class is assumed to be sendable."""
    if not isinstance(kind, type) or kind in (Any, object, types.UnionType):
        return True
    return issubclass(kind, _SENDABLE) or is_struct(kind) or is_model(kind)


# --- msgpack
encode: Callable[[Any], bytes] = msgspec.msgpack.Encoder(enc_hook=plain_of).encode
"""Encode a value whose numbers have at most 64 bits; for others it raises OverflowError. See `encoded`."""


def encoded(value: Any) -> bytes:
    """Encode a value with numbers of any size."""
    try:
        return encode(value)
    except OverflowError:
        return encode(widened(value))


def widened(value: Any) -> Any:
    """Return the value with an extension for each whole number beyond 64 bits."""
    if isinstance(value, int):
        if -(1 << 63) <= value < 1 << 64:
            return value
        return Ext(INTEGER, int(value).to_bytes(value.bit_length() // 8 + 1, "big", signed=True))
    if isinstance(value, list | tuple | set | frozenset):
        return [widened(item) for item in value]
    if isinstance(value, dict):
        return _mapping([(widened(key), widened(item)) for key, item in value.items()])
    if is_model(type(value)):
        return widened(plain_of(value))
    return _changed(value, [(name, widened) for name, _ in names_of(value.__class__)])


def _mapping(pairs: list[tuple[Any, Any]]) -> Any:
    """Return a dict of these pairs; an extension if a key is one, since msgpack's map cannot have it."""
    has_extension = any(key.__class__ is Ext for key, _ in pairs)
    return Ext(TYPED, encoded(("dict", pairs))) if has_extension else dict(pairs)


def extension(code: int, content: memoryview) -> Any:
    """Decode an extension. One of another program stays as it is. Raises ValueError."""
    if code == INTEGER:
        return int.from_bytes(content, "big", signed=True)
    if code != TYPED:
        return Ext(code, bytes(content))
    name, plain = _typed(bytes(content))
    try:
        if name == "dict":
            return dict(plain)
        return msgspec.convert(plain, TYPES[name], builtin_types=(bytes,), dec_hook=value_of)
    except (KeyError, TypeError) as problem:  # another version's type; a set of lists
        raise ValueError(f"this is no {name}: {problem}") from None


def decoder(kind: Any) -> Decode:
    """Return a function that decodes bytes to a checked value of that type, or raises `msgspec.MsgspecError`."""
    decode: Decode = msgspec.msgpack.Decoder(kind, dec_hook=value_of, ext_hook=extension).decode
    return decode


_typed = decoder(tuple[str, Any])
decode_any = decoder(Any)
"""Decode a value whose type is not known."""


def read(decode: Decode, kind: Any, body: bytes | msgspec.Raw) -> Any:
    """Decode with a decoder of that type. It takes no extension; where one stands, all of the body is converted."""
    try:
        return decode(body)
    except msgspec.ValidationError as problem:
        if "got `ext`" not in str(problem):
            raise
    return msgspec.convert(decode_any(body), kind, builtin_types=(bytes,), dec_hook=value_of)


# --- what is lost without an extension, or a text
def packed(value: Any, kind: Any) -> Any:
    """Return the value in the form in which it is encoded for a reader that knows its type."""
    pack = packer(kind)
    return value if pack is None else pack(value)


def packer(kind: Any) -> Pack | None:
    """Return a function that prepares values of a type for the encoder, or None if they need no preparation."""
    try:
        return _packer(kind)
    except TypeError:  # metadata of an `Annotated` that has no hash, and so no place in the cache
        return _packer.__wrapped__(kind)


@functools.lru_cache(maxsize=4096)
def _packer(kind: Any) -> Pack | None:
    return _pack_of(bare(kind)) if _loses(kind, ()) else None


LOOSE = (Any, object, list, dict, tuple, set, frozenset, collections.abc.Sequence, collections.abc.Mapping)
"""Types that say nothing about their elements."""


def _loses(kind: Any, within: tuple[Any, ...]) -> bool:
    """Return whether msgpack alone could change a value of that type: a `datetime`, or a value of any type."""
    kind = bare(kind)
    if kind is datetime.datetime or kind in LOOSE or isinstance(kind, TypeVar):
        return True
    own, parts = typing.get_origin(kind) or kind, typing.get_args(kind)
    if own in (typing.Literal, Ref):
        return False
    if is_struct(own) and own not in within:
        parts = (*parts, *(type_ for _, type_, _ in fields_of(own)))
        within = (*within, own)
    return any(_loses(part, within) for part in parts)


def _pack_of(kind: Any) -> Pack:
    own, parts = typing.get_origin(kind) or kind, typing.get_args(kind)
    if kind is datetime.datetime:
        return _time
    if is_struct(own):
        return _struct
    if len(arms_of(kind)) > 1:
        return _pack_of_union(kind)
    if own is tuple and parts[-1:] != (Ellipsis,) and parts:
        packs = [packer(part) or _same for part in parts]
        return lambda value: [pack(item) for pack, item in zip(packs, value, strict=True)]
    if isinstance(own, type) and issubclass(own, collections.abc.Mapping):
        key, item = (packer(part) or _same for part in parts or (Any, Any))
        return lambda value: {key(each): item(other) for each, other in value.items()}
    if isinstance(own, type) and issubclass(own, collections.abc.Collection):
        pack = packer(parts[0] if parts else Any) or _same
        return lambda value: [pack(item) for item in value]
    return exactly


def _pack_of_union(kind: Any) -> Pack:
    packs = [(typing.get_origin(bare(arm)) or bare(arm), packer(arm)) for arm in arms_of(kind)]
    known = [(own, pack) for own, pack in packs if pack is not None]
    if any(pack is exactly for _, pack in known):
        return exactly

    def pack_one(value: Any) -> Any:
        return next((pack(value) for own, pack in known if isinstance(value, own)), value)

    return pack_one


def exactly(value: Any) -> Any:
    """Return the value with an extension for each part that a reader without its type would take for another one."""
    kind = value.__class__
    if kind in PLAIN:
        return value
    if kind is list:
        return value if PLAIN.issuperset(map(type, value)) else [exactly(item) for item in value]
    if kind is dict:
        return _mapping([(exactly(key), exactly(item)) for key, item in value.items()])
    name = next((_NAMES[base] for base in kind.__mro__ if base in _NAMES), None)
    if name is None:
        return value
    plain = [exactly(item) for item in value] if isinstance(value, tuple | set | frozenset) else _time(value)
    return Ext(TYPED, encoded((name, plain)))


def _same(value: Any) -> Any:
    return value


def _time(value: Any) -> Any:
    """Return a `datetime` as text, which keeps its UTC offset: msgpack has only the moment."""
    return value.isoformat() if isinstance(value, datetime.datetime) else value


def _struct(value: Any) -> Any:
    return _changed(value, _packs_of(value.__class__))


@functools.lru_cache(maxsize=4096)
def _packs_of(kind: Any) -> list[tuple[str, Pack]]:
    """Return the functions for those fields of a struct or dataclass that need preparation."""
    packs = zip(names_of(kind), fields_of(kind), strict=True)
    return [(own, pack) for (own, _), (_, type_, _) in packs if (pack := packer(type_)) is not None]


def _changed(value: Any, changes: list[tuple[str, Pack]]) -> Any:
    """A struct or dataclass with some fields changed, without the checks of its own. Of a dataclass, its fields."""
    if not changes:
        return value
    if not isinstance(value, msgspec.Struct):
        fields = {name: getattr(value, name) for name, _ in names_of(value.__class__)}
        return fields | {name: change(fields[name]) for name, change in changes}
    copy = value.__copy__()  # type: ignore[attr-defined]
    for name, change in changes:
        msgspec.structs.force_setattr(copy, name, change(getattr(value, name)))
    return copy
