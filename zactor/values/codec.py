"""Values as msgpack, in messages and in files: the names that the rest of zactor uses.

A value is `packed` for its declared type, `encoded`, and then `read` with a `decoder` of that type.
"""

from __future__ import annotations

import collections.abc
import enum
import re
import types
from pathlib import PurePath
from typing import Any

import msgspec

from zactor.values.packing import packed, packer
from zactor.values.plain import (
    EXACT,
    INTEGER,
    NAME_LENGTH_MAX,
    PLAIN,
    SCALARS,
    TYPED,
    TYPES,
    UNDECODABLE,
    Decode,
    Pack,
    Unkeepable,
    decode_any,
    encode,
    encoded,
    exactly,
    extension,
    plain_of,
    widened,
)
from zactor.values.reading import OBJECTS, read, reader_of, value_of
from zactor.values.secret import is_secret
from zactor.values.shapes import is_model, is_struct, names_of

__all__ = [
    "EXACT",
    "INTEGER",
    "NAME_LENGTH_MAX",
    "OBJECTS",
    "PLAIN",
    "SCALARS",
    "TYPED",
    "TYPES",
    "UNDECODABLE",
    "Decode",
    "Pack",
    "check_readable",
    "decode_any",
    "decoder",
    "encode",
    "encoded",
    "exactly",
    "extension",
    "is_sendable",
    "packed",
    "packer",
    "plain_of",
    "read",
    "value_of",
    "widened",
]

_SENDABLE = (
    *TYPES.values(), int, float, str, bytes, bytearray, type(None), enum.Enum, PurePath,
    msgspec.Struct, msgspec.Raw, msgspec.UnsetType, msgspec.msgpack.Ext, collections.abc.Collection,
)  # fmt: skip


def is_sendable(kind: Any) -> bool:
    """Return whether values of that type may be sent. A type that is no class is assumed to be sendable."""
    if not isinstance(kind, type) or kind in (Any, object, types.UnionType):
        return True
    return issubclass(kind, _SENDABLE) or is_struct(kind) or is_model(kind) or is_secret(kind)


def decoder(kind: Any) -> Decode:
    """Return a function that decodes bytes to a checked value of that type, or raises one of `UNDECODABLE`."""
    return reader_of(kind).decode


def check_readable(kind: Any, body: bytes, what: str = "") -> None:
    """Raise `Unkeepable` for a value that a reader of its type would refuse. `what` names it, if its class does not."""
    try:
        read(decoder(kind), kind, body)
    except UNDECODABLE as problem:
        text, _, path = str(problem).replace("`", "").partition(" - at $")
        if (place := re.match(r"\[([0-9]+)\]", path)) and not what:
            path = (
                f".{names_of(kind)[int(place[1]) - (kind.__struct_config__.tag is not None)][0]}{path[place.end() :]}"
            )
        raise Unkeepable(f"{what or kind.__name__}{path}: {text}: give it a value of its type") from None
