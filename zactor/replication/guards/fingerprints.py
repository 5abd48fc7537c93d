"""Marks by which zactor tells a harmless difference of two digests from a real one.

Digests of different code mean nothing to each other, so each digest travels with a mark of the code
(`zactor.topology.plugins.machines`). And a digest may be *unstable*: `hash` of a text differs from process to process,
and so does the order of a set. So a digest of a user's machine also travels with `fingerprint`, which is equal if the
machines have equal attributes.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Collection, Iterator
from hashlib import blake2b
from operator import mul
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import NamedTuple
from zlib import crc32

WALKED_SIZE_MAX = 4 << 20
"""Bytes of plain values beyond which a machine has no fingerprint. The walk takes about 30 ms then."""

OBJECT_SIZE = 512
"""Any other object counts as so many bytes, since it takes as long."""

_PLAIN = frozenset({int, float, str, bytes, bool, type(None)})
_CODE = (type, FunctionType, BuiltinFunctionType, MethodType, ModuleType)


class MachineCode(NamedTuple):
    """The `mark` of a machine's code. A machine that `is_shipped` with zactor has a stable and quick digest.

    `source` leaves out zactor's version, and the installed libraries that are only imported.
    """

    mark: int
    is_shipped: bool
    source: int = 0


def fingerprint(machine: object) -> int | None:
    """Return 63 bits of a machine's attributes, whatever the order of their sets and dicts.

    Return None if the machine is too large, has no attributes, or has one that Python cannot look into.
    """
    of_class = {}
    for kind in reversed(type(machine).__mro__):
        for name, value in vars(kind).items():
            if isinstance(value, list | dict | set) and not name.startswith("__"):
                of_class[name] = value
    try:
        attributes = object.__getstate__(machine)
        return _Walk(machine).mark((attributes, of_class)) if attributes or of_class else None
    except Exception:  # also whatever the `__reduce_ex__` of a user's class raises
        return None


class _Walk:
    """One walk over the objects that a machine holds."""

    def __init__(self, machine: object) -> None:
        self._left_size = WALKED_SIZE_MAX
        self._path = {id(machine)}

    def mark(self, value: object) -> int:
        """Return the mark of any value. Raises `OverflowError` when the walk has become too long."""
        self._spend(OBJECT_SIZE)
        if type(value) in _PLAIN:
            self._spend(sys.getsizeof(value))
            return _mixed(value)
        if isinstance(value, _CODE) or id(value) in self._path:
            return 0
        self._path.add(id(value))
        mark = _mixed(type(value).__name__, self._content(value))
        self._path.remove(id(value))
        return mark

    def _content(self, value: object) -> object:
        if isinstance(value, dict):
            if self._walk_if_plain(value.keys()) and self._walk_if_plain(value.values()):
                return _unordered(value.items())
            return sum(map(self.mark, value.items()))
        if isinstance(value, set | frozenset):
            return _unordered(value) if self._walk_if_plain(value) else sum(map(self.mark, value))
        if isinstance(value, list | tuple | deque):
            return list(value) if self._walk_if_plain(value) else list(map(self.mark, value))
        # Python's protocol for copies takes any other object apart.
        pieces = value.__reduce_ex__(4)
        return [self.mark(list(piece) if isinstance(piece, Iterator) else piece) for piece in pieces]

    def _walk_if_plain(self, values: Collection[object]) -> bool:
        """Count the values as walked, if all are numbers and texts, which need no call each. Return whether so."""
        self._spend(len(values) * 16)  # a large container ends the walk before anything has read it
        if not _PLAIN.issuperset(map(type, values)):
            return False
        self._spend(sum(map(sys.getsizeof, values)))
        return True

    def _spend(self, size: int) -> None:
        self._left_size -= size
        if self._left_size < 0:
            raise OverflowError


def _unordered(values: Collection[object]) -> int:
    """Add up squared checksums. Plain checksums are linear, so two changes could cancel each other out."""
    checksums = list(map(crc32, map(str.encode, map(ascii, values))))
    return sum(map(mul, checksums, checksums))


def _mixed(*values: object) -> int:
    return int.from_bytes(blake2b(ascii(values).encode(), digest_size=8).digest(), "big") >> 1
