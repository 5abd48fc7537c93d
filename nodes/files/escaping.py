"""How the namespace spells names that are no plain text, so that they can be stored and come back.

A name here is bytes without a slash; most are UTF-8, and some are of an old disk, or have a control character, as the
`Icon\\r` of a Mac. Python has them as texts in which a byte that is no UTF-8 is half of a surrogate pair (PEP 383). The
namespace takes neither. So a client writes the bytes of such parts as private characters of Unicode, two bytes in one
where it can, since a name has 255 bytes there. Real private characters of these planes are written so, too: then each
name has one spelling, and each spelling one name.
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
"""The character for two bytes: all of plane 16."""

SINGLE = 0xF0000
"""The character for one byte: the beginning of plane 15."""

_ODD = re.compile(r"[\x01-\x1f\x7f-\x9f\ud800-\udfff\U000f0000-\U0010ffff]+")
_SPELLED = re.compile(r"[\U000f0000-\U000f00ff\U00100000-\U0010ffff]+")


def spell(text: str) -> str:
    """Encode a name for the namespace. Raises `BadPath` for a text that no file can have as its name."""
    if text.isprintable():
        return text
    try:
        return _ODD.sub(lambda odd: _packed(odd[0].encode("utf-8", "surrogateescape")), text)
    except UnicodeEncodeError:
        raise BadPath(f"{text!r} is not valid Unicode, and no name that this computer gives a file") from None


def unspell(text: str) -> str:
    """Decode a name from the namespace."""
    return _SPELLED.sub(lambda found: _unpacked(found[0]), text)


def spelled(operation: T) -> T:
    """Encode the texts in a change or a query for the namespace. Raises `BadPath`."""
    if isinstance(operation, op.Compose):
        operation = msgspec.structs.replace(operation, parts=tuple(map(spelled, operation.parts)))
    names = _texts_of(type(operation))
    for name in names:
        if not getattr(operation, name).isprintable():
            return msgspec.structs.replace(operation, **{each: spell(getattr(operation, each)) for each in names})  # type: ignore[type-var]
    return operation


def unspelled(answer: T) -> T:
    """Decode the names in an answer or an outcome, but not attributes. Nearly always the same object is returned."""
    if "".join(_names_of(answer)).isprintable():
        return answer
    here: T = _unspelled(answer)
    return here


def _names_of(answer: Any) -> Iterable[str]:
    """All names in an answer. Each answer pays for this, so it is written out for each type."""
    kind = answer.__class__
    if kind is op.Stat:
        return answer.name, answer.target
    if kind is op.Page:
        return [item.name + item.target for item in answer.items]
    if kind is op.Content:
        return answer.stat.name, answer.stat.target
    if kind is op.Problems:
        return answer.cursor, *[problem.path for problem in answer.problems]
    return (answer.text,) if kind is op.Denied else ()


def _unspelled(value: Any) -> Any:
    if isinstance(value, str):
        return unspell(value)
    if isinstance(value, tuple):
        return tuple(map(_unspelled, value))
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.replace(
            value,
            **{name: _unspelled(getattr(value, name)) for name in value.__struct_fields__ if name != "attributes"},
        )
    return value


def _packed(content: bytes) -> str:
    pairs = [PAIRS + int.from_bytes(content[at : at + 2], "big") for at in range(0, len(content) - 1, 2)]
    return "".join(map(chr, pairs)) + (chr(SINGLE + content[-1]) if len(content) % 2 else "")


def _unpacked(text: str) -> str:
    found = [
        (ord(each) - PAIRS).to_bytes(2, "big") if ord(each) >= PAIRS else bytes([ord(each) - SINGLE]) for each in text
    ]
    return b"".join(found).decode("utf-8", "surrogateescape")


_texts: dict[type, tuple[str, ...]] = {}


def _texts_of(kind: type) -> tuple[str, ...]:
    """The names of the text fields of an operation. Cached by type."""
    if kind not in _texts:
        _texts[kind] = tuple(field.name for field in msgspec.structs.fields(kind) if _is_text(field.type))
    return _texts[kind]


def _is_text(annotation: Any) -> bool:
    return annotation is str or getattr(annotation, "__origin__", None) is str
