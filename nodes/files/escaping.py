"""Escapes file names that are not plain text, so that the namespace can store them and clients get them back.

A name is any bytes without a slash. Most names are UTF-8. But a name from an old disk may have another encoding, and
the `Icon\\r` of a Mac has a control character. Python represents each byte that is not UTF-8 as half of a surrogate
pair (PEP 383). The namespace refuses both surrogates and control characters.

So a client *spells* such bytes as private characters of Unicode. A character holds two bytes where possible, since the
namespace allows only 255 bytes for a name. Real characters of the two private planes are escaped, too. Then each name
has exactly one spelling, and each spelling stands for exactly one name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, TypeVar

import msgspec

from . import operations as op
from .messages import BadPath

T = TypeVar("T")

PAIRS = 0x100000
"""The first of the characters that stand for two bytes. These characters fill plane 16."""

SINGLE = 0xF0000
"""The first of the 256 characters that stand for a single byte, at the beginning of plane 15."""

_ODD = re.compile(r"[\x01-\x1f\x7f-\x9f\ud800-\udfff\U000f0000-\U0010ffff]+")
_SPELLED = re.compile(r"[\U000f0000-\U000f00ff\U00100000-\U0010ffff]+")


def spell(text: str) -> str:
    """Escape a name or a path for the namespace. Raises `BadPath` for a text that no file can have as its name."""
    if text.isprintable():
        return text
    try:
        return _ODD.sub(lambda odd: _packed(odd[0].encode("utf-8", "surrogateescape")), text)
    except UnicodeEncodeError:
        raise BadPath(f"{text!r} cannot be a file name, since it is not valid Unicode") from None


def unspell(text: str) -> str:
    """Return the original of a name or a path that `spell` has escaped."""
    return _SPELLED.sub(lambda found: _unpacked(found[0]), text)


def spelled(operation: T) -> T:
    """Return a change or a query with all text fields escaped for the namespace. Raises `BadPath`."""
    if isinstance(operation, op.Compose):
        operation = msgspec.structs.replace(operation, parts=tuple(map(spelled, operation.parts)))
    elif isinstance(operation, op.ChangeById):
        values = {name: getattr(operation, name) for name in operation.__struct_fields__}
        places = {name: spelled(value) for name, value in values.items() if isinstance(value, op.Place)}
        operation = msgspec.structs.replace(operation, **places)
    names = _texts_of(type(operation))
    for name in names:
        if not getattr(operation, name).isprintable():
            escaped = {each: spell(getattr(operation, each)) for each in names}
            return msgspec.structs.replace(operation, **escaped)  # type: ignore[type-var]
    return operation


def unspelled(answer: T) -> T:
    """Return an answer or an outcome with all names unescaped. The attributes of files stay as they are stored."""
    if "".join(_names_of(answer)).isprintable():
        return answer
    original: T = _unspelled(answer)
    return original


def _names_of(answer: Any) -> Iterable[str]:
    """Return the texts of an answer that may be escaped. Every answer passes here, so each type is written out."""
    kind = answer.__class__
    if kind is op.Stat:
        return answer.name, answer.target
    if kind is op.Page:
        return [item.name + item.target for item in answer.items]
    if kind is op.Content:
        return answer.stat.name, answer.stat.target
    if kind is op.Problems:
        return answer.cursor, *[problem.path for problem in answer.problems]
    if kind is op.Snapshots:
        return [item.name + item.source for item in answer.items]
    if kind is op.Found or kind is op.Moved:
        return _names_of(answer.stat)
    if kind is op.Way:
        return [answer.names or "", *(name for step in answer.steps for name in _names_of(step))]
    if kind is op.Entries:
        return *_names_of(answer.found), *_names_of(answer.page)
    if kind is op.LockState:
        return _names_of(answer.found)
    return (answer.text,) if kind is op.Denied else ()


def _unspelled(value: Any) -> Any:
    """Return a copy of a value in which all texts are unescaped, also within tuples and structs."""
    if isinstance(value, str):
        return unspell(value)
    if isinstance(value, tuple):
        return tuple(map(_unspelled, value))
    if isinstance(value, msgspec.Struct):
        fields = {name: _unspelled(getattr(value, name)) for name in value.__struct_fields__ if name != "attributes"}
        return msgspec.structs.replace(value, **fields)
    return value


def _packed(content: bytes) -> str:
    """Encode bytes as private-use characters of Unicode: one for each pair, and another for an odd last byte."""
    codes = [PAIRS + int.from_bytes(content[at : at + 2], "big") for at in range(0, len(content) - 1, 2)]
    if len(content) % 2:
        codes.append(SINGLE + content[-1])
    return "".join(map(chr, codes))


def _unpacked(text: str) -> str:
    """Decode the private-use characters in which `_packed` has written bytes, and return those bytes as a text."""
    content = bytearray()
    for code in map(ord, text):
        if code >= PAIRS:
            content += (code - PAIRS).to_bytes(2, "big")
        else:
            content.append(code - SINGLE)
    return content.decode("utf-8", "surrogateescape")


_texts: dict[type, tuple[str, ...]] = {}


def _texts_of(kind: type) -> tuple[str, ...]:
    """Return the names of the text fields of an operation's class. The result is cached."""
    if kind not in _texts:
        _texts[kind] = tuple(field.name for field in msgspec.structs.fields(kind) if _is_text(field.type))
    return _texts[kind]


def _is_text(annotation: Any) -> bool:
    return annotation is str or getattr(annotation, "__origin__", None) is str
