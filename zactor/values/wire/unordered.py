"""Gives equal values equal bytes, by sorting the sets and dicts within an encoded value. Pure.

The bytes alone do not tell a set from a list, or a dict from a struct. So whoever knows the type lists the *paths* to
its sets and dicts, and a balancer can then sort a value without its class. All other bytes stay as they are.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import TypeAlias

import msgspec

from zactor.values.types.type_descriptions import TYPES_MAX, TypeDescription

UnorderedPath: TypeAlias = tuple[int | str, ...]
"""Steps into a value, and at last `SET`, `DICT` or `ANY`. A step is an index, a field's name, `EACH` or `EACH_KEY`."""

# These numbers travel between processes.
EACH = -1  # each item of a collection, or each value of a dict
EACH_KEY = -2
SET = -3
DICT = -4
ANY = -5  # the type is unknown, so each map counts as a dict

DEPTH_MAX = 16
"""The most steps of a path, since a type may contain itself."""

# The length of msgpack's header, by its first byte.
_ARRAYS = dict.fromkeys(range(0x90, 0xA0), 1) | {0xDC: 3, 0xDD: 5}
_MAPS = dict.fromkeys(range(0x80, 0x90), 1) | {0xDE: 3, 0xDF: 5}

_decode_items = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def unordered_paths(described: TypeDescription) -> Iterator[UnorderedPath]:
    """Yield the paths to the parts of a type whose order does not count for equality."""
    found: list[tuple[UnorderedPath, TypeDescription]] = [((), described)]
    for path, part in islice(found, TYPES_MAX):  # the list grows during the loop
        for arm in part.arms:
            if arm.sort == "any":
                yield (*path, ANY)
            elif arm.sort == "many" and issubclass(arm.own, AbstractSet):
                yield (*path, SET)
            elif arm.sort in ("dict", "typed dict") and arm.own is not OrderedDict:
                yield (*path, DICT)
            if len(path) < DEPTH_MAX:
                found += [((*path, step), inner) for step, inner in _steps(arm)]


def _steps(described: TypeDescription) -> list[tuple[int | str, TypeDescription]]:
    if described.sort == "many":
        return [(EACH, described.parts[0])]
    if described.sort == "dict":
        return list(zip((EACH_KEY, EACH), described.parts, strict=True))
    if described.sort == "tuple":
        return list(enumerate(described.parts))
    if described.is_positional:
        return list(enumerate([field.type for field in described.fields], 0 if described.tag is None else 1))
    return [(field.name, field.type) for field in described.fields]


def sorted_within(value: bytes, paths: Sequence[UnorderedPath], depth: int = 0) -> bytes:
    """Return a valid msgpack value with the sets and dicts at `paths` sorted. A path that does not fit is ignored."""
    header_size = _ARRAYS.get(value[0]) or _MAPS.get(value[0])
    if not paths or header_size is None or depth > DEPTH_MAX:
        return value

    def inner(item: msgspec.Raw, *steps: int | str | None) -> bytes:
        rest = [path if path == (ANY,) else path[1:] for path in paths if path[0] in (ANY, *steps)]
        return sorted_within(bytes(item), rest, depth + 1)

    if value[0] in _ARRAYS:
        items = [inner(item, EACH, index) for index, item in enumerate(_decode_items(value))]
        is_unordered = (SET,) in paths
    else:  # read as an array of keys and values, since a key may be any value
        count = int.from_bytes(value[1:header_size]) if header_size > 1 else value[0] & 0x0F
        flat = _decode_items(b"\xdd" + (2 * count).to_bytes(4) + value[header_size:])
        names = {msgspec.msgpack.encode(step): step for step, *_ in paths if isinstance(step, str)}
        pairs = zip(flat[::2], flat[1::2], strict=True)
        items = [inner(key, EACH_KEY) + inner(item, EACH, names.get(bytes(key))) for key, item in pairs]
        is_unordered = (DICT,) in paths or (ANY,) in paths
    return value[:header_size] + b"".join(sorted(items) if is_unordered else items)
