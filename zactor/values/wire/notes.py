"""Removes from an encoded value the *notes* that zactor has added for its reader. This needs none of the classes.

The notes are the set fields of a model (`given_fields.py`), the labels of members (`members.py`), and the
former names of fields. They may take more bytes than the value itself, but the user has not asked for them. So:

- A limit counts only the `own_size` of a value, and the notes are stored on top.
- A frame has no room on top, since its receiver refuses a larger one. So there the notes count.
- A program that is not zactor gets a value `without_notes`.
"""

from __future__ import annotations

import contextlib
import functools
from typing import Any

import msgspec
from msgspec import Raw
from msgspec.msgpack import Ext

from zactor.values.storing import stored
from zactor.values.wire.plain import TYPED, UNDECODABLE, decode_any, encoded, plain_of, unchanged
from zactor.values.wire.reading import DECLARED, OBJECTS

GROWTH_MAX = 16
"""A value counts with at least this fraction of its bytes, so that a limit still bounds the memory."""

CACHED_SIZE_MAX = 4096
"""The most bytes of a value whose size is cached, so that the cache holds at most 1 MiB."""

_NOTES = frozenset(("set", "given", "types", "was", "dump"))
"""The keys of `StoredObject.more` that are notes."""

_OBJECT = Ext(stored.TAG, b"object")
_CLASS = Ext(stored.TAG, b"class")
_SET_FIELDS = b"\xa5given\xa3set"
_decode_flat_model = msgspec.msgpack.Decoder(
    tuple[Raw, Raw, Raw, dict[str, Any], tuple[Raw, tuple[str, ...], Raw]]
).decode
_UNREADABLE = (*UNDECODABLE, TypeError, LookupError, AttributeError)  # another process may send anything


def may_have_notes(content: bytes) -> bool:
    """Return False if an encoded value certainly has no notes. This only searches the bytes."""
    return stored.has_objects(content) and (b"\xa5label" in content or b"\xa3set" in content or b"\xa3was" in content)


def own_size(content: bytes) -> int:
    """Return the bytes of an encoded value without its notes, and without those of values that it holds as bytes."""
    if (b"\x06object" not in content and b"\x06class" not in content) or not may_have_notes(
        content
    ):  # most values need no further call
        return len(content)
    return _size_of_small(content) if len(content) <= CACHED_SIZE_MAX else _size_without_notes(content)


def _size_without_notes(content: bytes) -> int:
    return max(len(_NoteRemover(enters_bytes=True).rewritten(content)), len(content) // GROWTH_MAX)


_size_of_small = functools.lru_cache(maxsize=256)(_size_without_notes)  # an outbox measures a message three times


def without_notes(content: bytes) -> bytes:
    """Return an encoded value without its notes. A model that has an exact dump becomes that dump."""
    return _NoteRemover(enters_bytes=False).rewritten(content)


class _NoteRemover:
    """Rewrites msgpack in the plain and in the stored form. Bytes may be a user's, so only a count `enters_bytes`."""

    def __init__(self, *, enters_bytes: bool) -> None:
        self._entered = {list, dict, Ext, bytes} if enters_bytes else {list, dict, Ext}

    def rewritten(self, content: bytes) -> bytes:
        """Return the content without notes. Damaged content stays as it is, and its reader reports the damage."""
        if may_have_notes(content):
            with contextlib.suppress(*_UNREADABLE):
                return encoded(self._part(msgspec.msgpack.decode(content)))
        return content

    def _part(self, part: Any) -> Any:
        kind = part.__class__
        if kind is Ext:
            return self._extension(part) if part.code in (TYPED, *OBJECTS) else part
        if kind is bytes:
            return self.rewritten(part)
        entered = self._entered
        if entered.isdisjoint(map(type, part.values() if kind is dict else part)):
            return part
        if kind is dict:
            return {key: self._part(item) if item.__class__ in entered else item for key, item in part.items()}
        if part[0] == _OBJECT:
            part = self._object(*part[1:])
        elif part[0] == _CLASS:
            part = part[:4]
        return [self._part(item) if item.__class__ in entered else item for item in part]

    def _object(self, module: str, name: str, fields: Any, packed_more: Any) -> list[Any]:
        more = _entries(packed_more)
        if "member" in more:
            fields = _packed_like(fields, {"value": _entries(fields)["value"]})
        kept = {key: item for key, item in more.items() if key not in _NOTES}
        return [_OBJECT, module, name, fields, _packed_like(packed_more, kept)]

    def _extension(self, extension: Ext) -> Any:
        content = bytes(extension.data)
        if extension.code == DECLARED and _SET_FIELDS in content and b"\xa4dump" not in content:
            with contextlib.suppress(msgspec.ValidationError):  # the fast path, for a model with only plain fields
                _, _, _, fields, (_, keys, _) = _decode_flat_model(content)
                if keys == ("types", "given", "set"):
                    return fields
        if extension.code == DECLARED and (b"\xa5types" in content or b"\xa3set" in content):
            tag, *parts, packed_more = decoded = decode_any(content)
            if tag == _CLASS and len(parts) == 3:  # the stored form is the dump
                return _dump_of(decoded)
            if tag == _OBJECT and "types" in (more := _entries(packed_more)):
                return Raw(more["dump"]) if "dump" in more else _dump_of(decoded)
        return Ext(extension.code, self.rewritten(content))


def _entries(packed: Any) -> dict[Any, Any]:
    """Return a dict of the stored form, whose values stay packed."""
    return packed if packed.__class__ is dict else dict(zip(*packed[1:], strict=True))


def _packed_like(packed: Any, entries: dict[Any, Any]) -> Any:
    """Undo `_entries`."""
    return entries if packed.__class__ is dict or not entries else [packed[0], list(entries), list(entries.values())]


def _dump_of(decoded: Any) -> Any:
    """Return the dump of a model for which `models.has_plain_dump` holds, given the model in the stored form."""
    return msgspec.to_builtins(_fields_of(decoded), str_keys=True, builtin_types=(bytes,), enc_hook=plain_of)


def _fields_of(part: Any) -> Any:
    """Show a decoded part without its classes, as `stored.unpacked` does, but without reading the notes of models."""
    match part:
        case [_, _, _, fields, [_, ["types", "given", "set"], _]]:
            return fields if fields.__class__ is dict else dict(zip(fields[1], map(_fields_of, fields[2]), strict=True))
        case [tag, items] if tag.data == b"list":
            return list(map(_fields_of, items))
    return stored.unpacked(part, unchanged, None)
