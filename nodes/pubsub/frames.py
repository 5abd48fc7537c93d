"""The form of a message for plain ZeroMQ clients: a frame with the key, and a frame with the fields as JSON."""

from __future__ import annotations

import functools
from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec import UNSET

from zactor.kernel.contracts.inputs import check_finite
from zactor.kernel.contracts.outputs import rendered
from zactor.kernel.formats.layouts import layout_of, reading
from zactor.message import Message, Opaque, decoder
from zactor.topics import key_of
from zactor.values.input import words
from zactor.values.wire.codec import encoded, read

_decode_fields = words.decoder(dict[str, Any])  # numbers keep their digits


def frames_of(message: Opaque, kind: type[Message[Any]]) -> list[bytes]:
    """Return the two frames of a message, even from another version of the class `kind`. Raises for a misfit."""
    if message.name.rpartition(".")[2] != kind.wire.rpartition(".")[2]:
        raise ValueError(f"expected {kind.__name__}, found {message.name}")
    body = bytes(message.body)
    if message.layout is not None and message.layout.mark != layout_of(kind).mark:
        convert = reading(kind, message.layout.text).map  # from the sender's version of the class
        if convert is not None:
            body = encoded(convert(msgspec.msgpack.decode(body)))
    value = read(decoder(kind), kind, body)
    try:
        fields = words.encode(words.plain(value))
    except TypeError:  # a model, a path or a secret: the fields get the form that the other gateways give them
        types = _types_of(kind)
        given = msgspec.structs.asdict(value)
        fields = words.encode({name: rendered(item, types[name]) for name, item in given.items() if item is not UNSET})
    return [key_of(value).encode(), fields]


def message_of(frames: Sequence[bytes], kind: Any) -> Any:
    """Return the message of the class `kind` in a client's two frames. Raises if the frames do not fit the class."""
    if len(frames) != 2:
        raise ValueError(f"expected 2 frames (a key and a JSON object), found {len(frames)}")
    fields = _decode_fields(frames[1])
    types = _types_of(kind)
    if "key" in types:
        fields.setdefault("key", frames[0].decode())
    if unknown := fields.keys() - types.keys():
        raise ValueError(f"{kind.__name__} has no field {min(unknown)!r}")
    if any(isinstance(value, dict) and "zactor.value" in value for value in fields.values()):
        raise ValueError(
            "a field must be plain JSON; the key `zactor.value` is not allowed"
        )  # that would import classes and skip validators
    values = {name: words.typed(each, types[name], is_code=True) for name, each in fields.items()}
    message = kind(**values)
    check_finite(message)
    return message


@functools.cache
def _types_of(kind: Any) -> dict[str, Any]:
    return {field.name: field.type for field in msgspec.structs.fields(kind)}
