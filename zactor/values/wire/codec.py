"""The codec for values in messages and files, in msgpack. The rest of zactor imports the codec's names from here.

To write a value, call `packed` with its declared type, and then `encoded`. To read the value, call `read` with the
`decoder` of that type.
"""

from __future__ import annotations

import collections.abc
import enum
import re
import types
from pathlib import PurePath
from typing import Any

import msgspec

from zactor.values.secrets.secret import is_secret
from zactor.values.types.shapes import is_model, is_struct, names_of
from zactor.values.wire.packing import packed as packed
from zactor.values.wire.packing import packer as packer
from zactor.values.wire.plain import NAME_LENGTH_MAX as NAME_LENGTH_MAX
from zactor.values.wire.plain import PLAIN as PLAIN
from zactor.values.wire.plain import SCALARS as SCALARS
from zactor.values.wire.plain import TYPED as TYPED
from zactor.values.wire.plain import TYPES, Decode, Unkeepable
from zactor.values.wire.plain import UNDECODABLE as UNDECODABLE
from zactor.values.wire.plain import Pack as Pack
from zactor.values.wire.plain import decode_any as decode_any
from zactor.values.wire.plain import encode as encode
from zactor.values.wire.plain import encoded as encoded
from zactor.values.wire.plain import exactly as exactly
from zactor.values.wire.plain import extension as extension
from zactor.values.wire.plain import plain_of as plain_of
from zactor.values.wire.plain import widened as widened
from zactor.values.wire.reading import OBJECTS as OBJECTS
from zactor.values.wire.reading import read as read
from zactor.values.wire.reading import reader_of

_SENDABLE = (
    *TYPES.values(), int, float, str, bytes, bytearray, type(None), enum.Enum, PurePath,
    msgspec.Struct, msgspec.Raw, msgspec.UnsetType, msgspec.msgpack.Ext, collections.abc.Collection,
)  # fmt: skip


def is_sendable(kind: Any) -> bool:
    """Return whether a message may have a field of this class. A type that is no class counts as sendable."""
    if not isinstance(kind, type) or kind in (Any, object, types.UnionType):
        return True
    return issubclass(kind, _SENDABLE) or is_struct(kind) or is_model(kind) or is_secret(kind)


def decoder(kind: Any) -> Decode:
    """Return a function that decodes and checks values of a type. The function raises one of `UNDECODABLE`."""
    return reader_of(kind).decode


def check_readable(kind: Any, body: bytes, what: str = "") -> None:
    """Raise `Unkeepable` if a reader of the type `kind` would refuse the encoded value `body`.

    The error names the value as `what`, or else by its class and field.
    """
    try:
        read(decoder(kind), kind, body)
    except UNDECODABLE as problem:
        text, _, path = str(problem).replace("`", "").partition(" - at $")
        place = re.match(r"\[([0-9]+)\]", path)
        if place and not what:  # a message is an array, so msgspec has named the field by its index
            index = int(place[1])
            if kind.__struct_config__.tag is not None:
                index -= 1
            attribute, _ = names_of(kind)[index]
            path = f".{attribute}{path[place.end() :]}"
        raise Unkeepable(f"{what or kind.__name__}{path}: {text}: give it a value of its type") from None
