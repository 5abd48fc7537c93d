"""Removes from an encoded key what only helps its receiver, so that equal keys reach the same worker. Pure."""

from __future__ import annotations

import contextlib
from typing import Any

from msgspec import msgpack

from zactor.values.storing import stored
from zactor.values.types.given_fields import given_dump
from zactor.values.types.models import GivenDump
from zactor.values.wire.plain import TYPED, unchanged
from zactor.values.wire.reading import OBJECTS


def bare_key(value: bytes) -> bytes:
    """Return a value without the labels of members, and with each model with unset fields as its dump."""
    if b"\xa5label\xc4" in value or b"\xa5given\xa3set" in value:  # most keys need no decoding
        with contextlib.suppress(Exception):  # the receiver of the value reports its damage
            return msgpack.encode(msgpack.decode(value, ext_hook=_bare_extension))
    return value


def _bare_extension(code: int, content: memoryview) -> Any:
    if code == TYPED:
        return msgpack.Ext(code, bare_key(bytes(content)))
    if code not in OBJECTS:
        return msgpack.Ext(code, bytes(content))
    found = stored.loads(bytes(content), unchanged, make=_dump_of)
    if found.__class__ is GivenDump:
        return found
    return msgpack.Ext(code, msgpack.encode(_without_labels(msgpack.decode(content))))


def _dump_of(each: stored.StoredObject) -> Any:
    return given_dump(each.fields, each.more) if each.more and "types" in each.more else stored.fields_for_people(each)


def _without_labels(part: Any) -> Any:
    if isinstance(part, dict):
        is_member = part.keys() == {"value", "label"} and isinstance(part["label"], bytes)
        return {key: _without_labels(item) for key, item in part.items() if not (is_member and key == "label")}
    return list(map(_without_labels, part)) if isinstance(part, list) else part
