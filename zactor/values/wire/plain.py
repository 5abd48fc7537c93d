"""Encodes plain values as msgpack, with extensions for the standard types that msgpack lacks.

If the reader knows the type, a decimal such as `1.10` or a date is sent as its text. If the reader does not know the
type, an extension holds the type's name and the value (`exactly`). Whole numbers beyond 64 bits always use an extension
(`widened`).
"""

from __future__ import annotations

import datetime
import decimal
import uuid
from collections.abc import Callable
from pathlib import Path, PurePath
from typing import Any, TypeAlias

import msgspec
from msgspec.msgpack import Ext

from zactor.values.arrays import tensors
from zactor.values.secrets.secret import Secret, marked, secret_of
from zactor.values.storing.times import has_text
from zactor.values.types.classes import base_of
from zactor.values.types.models import dump_of
from zactor.values.types.shapes import Ref, class_of, is_model, is_tensor, names_of

NAME_LENGTH_MAX = 255
"""The most characters in the name of a node, a process or a message."""

UNDECODABLE = (msgspec.MsgspecError, ValueError, RecursionError, OverflowError)
"""The exceptions that decoding bad bytes can raise."""

# Recordings use the extensions 1 to 3 and 9, `stored.py` has 6, and `reading.py` has 7 and 8.
INTEGER = 4
"""The extension for a whole number beyond 64 bits."""

TYPED = 5
"""The extension that holds a name in `TYPES` with a plain value, or "dict" with a list of pairs."""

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
"""The types that a `TYPED` extension names. The names are stored and sent, and an older reader refuses a new one.

A new type without parts also goes into `EXACT`. Unless msgspec knows it, `plain_of` and `simple_of` must convert it.
For durable state and recordings it goes into `stored.EXACT_CLASSES`, too. A fingerprint has the `str()` of its values.
"""

EXACT = (datetime.date, datetime.time, datetime.timedelta, decimal.Decimal, uuid.UUID, PurePath, Secret)
"""The classes among `TYPES` whose values have no parts."""

_NAMES = {kind: name for name, kind in TYPES.items()} | {PurePath: "path", type(Path()): "path"}

SCALARS = frozenset((type(None), bool, int, float, str))
PLAIN = SCALARS | {bytes}
"""The classes without parts that msgpack has itself."""

Decode: TypeAlias = Callable[[bytes | msgspec.Raw], Any]
Pack: TypeAlias = Callable[[Any], Any]


_NO_TEXT = "has half a surrogate pair: send the name of a file as a Path, and anything else as bytes"

TOO_DEEP = "it contains itself, or is nested too deeply: refer to its parts by keys"


class Unkeepable(TypeError):
    """A value would not be read back as it is, so no message and no durable state may hold the value."""


_AS_ARROW = "declare Bulk, and send the table's bytes in Arrow's format: see `zactor help arrays`"

_WAYS = {
    ("pandas", "DataFrame"): "declare Bulk, and send frame.to_parquet(): see `zactor help arrays`",
    ("pandas", "Series"): "declare a numpy.ndarray, and send series.to_numpy()",
    ("polars", "DataFrame"): "declare Bulk, and send frame.write_ipc(None).getvalue(), which polars.read_ipc reads",
    ("pyarrow", "Table"): _AS_ARROW,
    ("pyarrow", "RecordBatch"): _AS_ARROW,
    ("PIL", "Image"): "declare a numpy.ndarray, and send numpy.asarray(image), which PIL.Image.fromarray reads",
    ("zactor", "Later"): "keep it in a dict of a plain actor, and send its key: see `zactor help answer later`",
}
"""How to send the objects of well-known classes, by package and name."""


def way_for(kind: type) -> str:
    """Return how to send the objects of a well-known class that no message can hold, such as a DataFrame; else ""."""
    names = ((base.__module__.partition(".")[0], base.__name__) for base in kind.__mro__)
    return next((_WAYS[name] for name in names if name in _WAYS), "")


def refusal(value: Any, verb: str) -> str:
    """Return the error text for a value that cannot be sent or kept, with a fix. `verb` is "sent" or "kept here"."""
    base = base_of(value.__class__)
    hint = "use plain values, containers, enums, dataclasses, structs or pydantic models"
    if hasattr(value, "tolist") and hasattr(value, "shape"):  # an array in the place of a list
        hint = "write .tolist(), or declare a numpy.ndarray and give one"
    if is_tensor(value):
        hint = tensors.objection(value) or "write .tolist(), or declare a torch.Tensor"
    if base:
        hint = f"make a plain {base.__name__} of it"
    return f"a {type(value).__name__} cannot be {verb}: {way_for(value.__class__) or hint}"


def unchanged(value: Any) -> Any:
    """Return the value itself. Pass this function where a conversion is expected and none is needed."""
    return value


def is_scalar_of_library(value: Any) -> bool:
    """Return whether a value is a single number of a library such as numpy."""
    return callable(getattr(type(value), "item", None)) and getattr(value, "shape", None) == ()


# --- types that msgspec does not know
def plain_of(value: Any) -> Any:
    """Convert a value of a type that msgspec does not know to a plain value, or raise `Unkeepable`."""
    if isinstance(value, Ref):
        return value.name
    if isinstance(value, PurePath):
        return _name_of_file(str(value))
    if isinstance(value, Secret):
        return marked(value)
    if is_model(type(value)):
        return dump_of(value)
    if isinstance(value, int | float):  # a subclass
        number = int(value) if isinstance(value, int) else float(value)
        if value == number or number != number:  # NaN equals nothing
            return number
    elif is_scalar_of_library(value):
        item = value.item()
        # For a time of numpy with nanoseconds, `item` is a bare int, which would lose the meaning.
        is_time = getattr(getattr(value, "dtype", None), "kind", "") in ("M", "m")
        if item.__class__ is not value.__class__ and (not is_time or isinstance(item, EXACT)):
            return item
    raise Unkeepable(refusal(value, "sent"))


def _name_of_file(name: str) -> str | bytes:
    """Return a path as a text, or as the system's bytes if those bytes are not UTF-8 (PEP 383)."""
    try:
        name.encode()
    except UnicodeEncodeError:
        content = name.encode(errors="surrogateescape")
        return content if content.decode(errors="surrogateescape") == name else name
    return name


def simple_of(kind: Any, plain: Any) -> Any:
    """Convert a plain value to a `Ref`, a path or a `Secret`. Raises ValueError, and TypeError for any other type."""
    own = class_of(kind)
    if own is Ref:
        if not isinstance(plain, str) or len(plain) > NAME_LENGTH_MAX:
            raise ValueError("a ref is the name of an actor")
        return Ref(plain)
    if isinstance(own, type) and issubclass(own, PurePath) and isinstance(plain, str | bytes):
        return own(plain if isinstance(plain, str) else plain.decode(errors="surrogateescape"))
    if own is Secret:
        return secret_of(plain)
    raise TypeError(f"{kind} is nothing that a message, a topology or a command can hold")


# --- msgpack
encode: Callable[[Any], bytes] = msgspec.msgpack.Encoder(enc_hook=plain_of).encode
"""Encode a value as msgpack. Raises OverflowError for a whole number beyond 64 bits, which `encoded` handles."""


def encoded(value: Any) -> bytes:
    """Encode a value as msgpack, with numbers of any size. Raises `Unkeepable` with the name of the bad field."""
    try:
        return encode(value)
    except OverflowError:
        return encode(widened(value))
    except (Unkeepable, UnicodeEncodeError):
        _name_the_field(value)
        raise


def _name_the_field(value: Any) -> None:
    """Find the field of a value that cannot be encoded, and raise its error with the field's name."""
    if isinstance(value, dict | list | tuple | set | frozenset):
        for item in value.values() if isinstance(value, dict) else value:
            encoded(item)
    for name, _ in names_of(value.__class__):
        try:
            encoded(getattr(value, name))
        except Unkeepable as problem:
            raise Unkeepable(f"{type(value).__name__}.{name}: {problem}") from None
        except UnicodeEncodeError as problem:
            if not problem.reason.endswith(_NO_TEXT):
                problem.reason = f"{type(value).__name__}.{name} {_NO_TEXT}"
            raise


def widened(value: Any) -> Any:
    """Return the value with an extension for each whole number beyond 64 bits."""
    if isinstance(value, int):
        if -(1 << 63) <= value < 1 << 64:
            return value
        return Ext(INTEGER, int(value).to_bytes(value.bit_length() // 8 + 1, "big", signed=True))
    if isinstance(value, list | tuple | set | frozenset):
        return [widened(item) for item in value]
    if isinstance(value, dict):
        return mapping_of([(widened(key), widened(item)) for key, item in value.items()])
    if is_model(type(value)):
        return widened(plain_of(value))
    return changed(value, {name: widened(getattr(value, name)) for name, _ in names_of(value.__class__)})


def mapping_of(pairs: list[tuple[Any, Any]]) -> Any:
    """Return a dict of the pairs. If a key is a msgpack extension, return an extension that holds the pairs."""
    has_extension = any(key.__class__ is Ext for key, _ in pairs)
    return Ext(TYPED, encoded(("dict", pairs))) if has_extension else dict(pairs)


def extension(code: int, content: memoryview, inner: Callable[[int, memoryview], Any] | None = None) -> Any:
    """Decode an extension `INTEGER` or `TYPED`. Any other extension is returned as an `Ext`. Raises ValueError.

    `inner` decodes the extensions within a `TYPED` extension.
    """
    if code == INTEGER:
        return int.from_bytes(content, "big", signed=True)
    if code != TYPED:
        return Ext(code, bytes(content))
    name, plain = msgspec.msgpack.decode(content, type=tuple[str, Any], ext_hook=inner) if inner else _typed(content)
    try:
        if name == "dict":
            return dict(plain)
        return msgspec.convert(plain, TYPES[name], builtin_types=(bytes,), dec_hook=simple_of)
    except (KeyError, TypeError) as problem:  # another version's type; a set of lists
        raise ValueError(f"this is no {name}: {problem}") from None


_typed = msgspec.msgpack.Decoder(tuple[str, Any], ext_hook=extension).decode

decode_any: Decode = msgspec.msgpack.Decoder(ext_hook=extension).decode
"""Decode a value of an unknown type. This makes no object of a user's class: such an object stays an extension."""


def exactly(value: Any, other: Pack | None = None) -> Any:
    """Prepare a value for a reader that lacks its type: each tuple, set, date and so on becomes an extension.

    `other` prepares each part whose class is not in `TYPES`. Without `other`, such a part is left to the encoder.
    """
    kind = value.__class__
    if kind in PLAIN:
        return value
    if kind is list:
        return value if PLAIN.issuperset(map(type, value)) else [exactly(item, other) for item in value]
    if other is not None and kind in (dict, set, frozenset) and not all(map(_is_standard, value)):
        return other(value)  # a key would become an extension, which has no hash if the reader cannot decode it
    if kind is dict:
        return mapping_of([(exactly(key, other), exactly(item, other)) for key, item in value.items()])
    # A subclass, or a time with a named zone, goes to `other`: the lines below would lose its class or its zone.
    if other is not None and kind not in (tuple, set, frozenset) and not _is_standard(value):
        return other(value)
    name = next((_NAMES[base] for base in kind.__mro__ if base in _NAMES), None)  # nearest: a datetime is a date
    if name is None:
        return value
    if isinstance(value, tuple | set | frozenset):
        value = [exactly(item, other) for item in value]
    # The text of a `datetime` keeps its UTC offset: msgpack has only the moment.
    return Ext(TYPED, encoded((name, value.isoformat() if name == "datetime" else value)))


def _is_standard(value: Any) -> bool:
    """Return whether a value and all its items are plain, or have a standard type that msgpack extensions keep."""
    kind = value.__class__
    if kind is tuple or kind is frozenset:
        return all(map(_is_standard, value))
    return has_text(value) if kind in (datetime.datetime, datetime.time) else kind in PLAIN or kind in _NAMES


def changed(value: Any, changes: dict[str, Any]) -> Any:
    """Return a copy of a struct with some fields replaced, without running `__post_init__`.

    For a dataclass, return a dict of its fields instead. Without `changes`, return the value itself.
    """
    if not changes:
        return value
    if not isinstance(value, msgspec.Struct):
        return {name: getattr(value, name) for name, _ in names_of(value.__class__)} | changes
    copy = value.__copy__()  # type: ignore[attr-defined]
    for name, item in changes.items():
        msgspec.structs.force_setattr(copy, name, item)
    return copy
