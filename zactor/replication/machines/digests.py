"""The digest of a typed machine, whole or in parts. Pure.

A digest of 100 MB would hold its peer for longer than an election timeout. So the peers compare one *part* at a time,
which has one range of each long container. Short containers are in each part. Equal states have their items in the
same order, since a snapshot keeps that order. A set has no order, so it is never divided.

The stored form takes ten times as long for an object as msgpack does, and a digest needs no names of classes.
"""

from __future__ import annotations

import dataclasses
import functools
import operator
from collections import deque
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any

import msgpack  # type: ignore[import-untyped]
import msgspec

from zactor.system.checksum import crc32c
from zactor.values.storing.stored import dumps
from zactor.values.types.classes import field_names, fields_in
from zactor.values.wire.codec import encode

WALKED_MAX = 512
"""About the most values that Python visits one by one. Containers below them are divided, and left to C."""

BLOCK_ITEMS = 256
"""The items that are encoded at once."""

LONG_SIZE = 64 << 10
"""A longer text, or longer bytes, are divided like a container."""


def digest_of(attributes: dict[str, Any], part: int = 0, parts: int = 1) -> int:
    """Return a checksum of one of so many parts of a state. Raises `Unkeepable`."""
    walk = _DigestWalk(part, parts)
    for name in sorted(attributes):
        walk.add(attributes[name], 1)
    return walk.checksum


class _DigestWalk:
    def __init__(self, part: int, parts: int) -> None:
        self._part = part
        self._parts = parts
        self._pack = msgpack.Packer(default=_plain, unicode_errors="surrogatepass").pack
        self.checksum = 0

    def add(self, value: Any, breadth: int) -> None:
        """Add a value. `breadth` estimates how many values stand at its depth."""
        if isinstance(value, dict | list | tuple | deque):
            items = value.values() if isinstance(value, dict) else value
            keys = value if isinstance(value, dict) else ()
            if len(value) >= self._parts and breadth * len(value) >= WALKED_MAX:
                self._add_range(keys)
                self._add_range(items)
            else:
                self._add_all([len(value), *keys])
                for each in items:
                    self.add(each, breadth * len(value))
        elif isinstance(value, str | bytes | bytearray) and len(value) > LONG_SIZE:
            self._add_all([value[slice(*self._range(len(value)))]])
        elif breadth < WALKED_MAX and field_names(value.__class__):
            self.add(fields_in(value), breadth)
        else:
            self._add_all([value])

    def _range(self, length: int) -> tuple[int, int]:
        return length * self._part // self._parts, length * (self._part + 1) // self._parts

    def _add_range(self, items: Any) -> None:
        """Add this part's range of some items. To skip an item costs a fifth of it, so begin at the nearer end."""
        start, end = self._range(len(items))
        behind = len(items) - end
        self._add_all(
            islice(items, start, end) if start <= behind else islice(reversed(items), behind, len(items) - start)
        )

    def _add_all(self, values: Iterable[Any]) -> None:
        remaining = iter(values)
        while block := list(islice(remaining, BLOCK_ITEMS)):
            kind = block[0].__class__
            if field_names(kind) and {kind}.issuperset(map(type, block)):  # saves a Python call for each object
                block = list(map(_plainer_of(kind), block))
            self.checksum = crc32c(self._pack(block), self.checksum)


def _plain(value: Any) -> Any:
    """Return what stands for a value of a type that msgpack lacks."""
    return _plainer_of(value.__class__)(value)


@functools.cache
def _plainer_of(kind: Any) -> Callable[[Any], Any]:
    if issubclass(kind, set | frozenset):
        return _unordered
    if issubclass(kind, msgspec.Struct):
        return msgspec.structs.astuple
    if names := field_names(kind):
        return operator.attrgetter(*names) if dataclasses.is_dataclass(kind) else fields_in
    return list if kind is deque else dumps


def _unordered(values: set[Any]) -> list[int]:
    """Return the sorted checksums of the items of a set."""
    is_simple = {str, bytes}.issuperset(map(type, values))
    return sorted(map(crc32c, map(encode if is_simple else dumps, values)))
