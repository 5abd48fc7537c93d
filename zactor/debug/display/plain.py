"""Decodes recorded bodies and layouts as lists and plain values, without their classes."""

from __future__ import annotations

import functools
from typing import Any

import msgspec

from zactor.message import UNDECODABLE
from zactor.recording.values import UNKEPT, VALUE, LostValue
from zactor.values.storing import stored
from zactor.values.wire import codec


def _extension(code: int, content: memoryview) -> Any:
    if code == UNKEPT:
        return LostValue(bytes(content).decode(errors="replace"))
    if code in codec.OBJECTS:
        return stored_for_people(bytes(content))
    return _decode(content) if code == VALUE else codec.extension(code, content)


_decode = msgspec.msgpack.Decoder(ext_hook=_extension).decode


def decoded(body: bytes) -> Any:
    """Return a recorded body as lists and plain values, or a `LostValue` if the body is damaged."""
    try:
        return _decode(body)
    except (*UNDECODABLE, TypeError, ValueError):
        return LostValue("it cannot be read")


decoded_layout = functools.lru_cache(4096)(decoded)


def stored_for_people(content: bytes) -> Any:
    """Return a value that `zactor.values.storing.stored` has encoded, as dicts and lists. No class is imported."""
    return stored.loads(content, lambda plain: plain, for_people=True)


def arms_of(layout: Any) -> list[Any]:
    """Return the compound layouts that a value may have: the arms of a union, or the layout itself."""
    if layout.__class__ is not list:
        return []
    arms = layout[1] if layout[0] == "union" else [layout]
    return [arm for arm in arms if arm.__class__ is list]


def item_layout(arms: list[Any]) -> Any:
    """Return the layout of the items of a list, or of the values of a dict. Return None if no arm is of this sort."""
    return next((arm[-1] for arm in arms if arm[0] in ("many", "dict")), None)
