"""Takes the large arrays out of lists, dicts and objects when a message is packed, and puts them back when it is read.

Within the body such an array would be copied eight times, count towards the body's limit, and fill the recording. So
all of them travel in one further piece of bulk, the last one. The body has a map with `dtype`, `shape` and `$offset`
for each.

Packing and decoding pass through many functions, and through users' code. So a context variable has the piece
meanwhile. Without a piece, as for durable state and streams, each array stays in its place.
"""

from __future__ import annotations

import re
from contextvars import ContextVar
from typing import Any

import msgspec
from msgspec.msgpack import Ext

from zactor.values.arrays.array_pieces import ArrayPiece
from zactor.values.wire.plain import encode, encoded

OFFSET = "$offset"

SMALL_BYTES = 64 << 10
"""An array up to this size stays in the body, where a ring recording keeps it."""

BODY_BYTES_MAX = 2 << 20
"""The most bytes of small arrays in one body, since a ring keeps no longer frame. Further arrays go into the piece."""

_EXTENSIONS_WITH_VALUES = (5, 7, 8)  # `TYPED`, `DECLARED` and `LOOSE`, which hold msgpack again

current_piece: ContextVar[ArrayPiece | bytes | memoryview | None] = ContextVar("current_piece", default=None)
"""The piece that collects arrays while a message is packed, or that has their bytes while a message is decoded."""

mentions_piece = re.compile(re.escape(encode(OFFSET))).search
"""Returns a match if an encoded body may have arrays in its last piece. A text of the user may match, too."""


def offset_for(array: Any) -> int | None:
    """Add an array to the current piece, and return its offset. Return None if the array stays in the body."""
    piece = current_piece.get()
    size = array.nbytes
    if not isinstance(piece, ArrayPiece):
        return None
    piece.count += 1
    if not size:
        return None
    if size <= SMALL_BYTES and piece.body_bytes + size <= BODY_BYTES_MAX:
        piece.body_bytes += size
        return None
    return piece.add(array)


def inlined(body: bytes | msgspec.Raw, blobs: tuple[bytes, ...]) -> tuple[msgspec.Raw, tuple[bytes, ...]]:
    """Return body and pieces of a message with its nested arrays within the body, for a plain reader.

    A body that does not fit its last piece stays as it is, for its reader to refuse.
    """
    unchanged = body if isinstance(body, msgspec.Raw) else msgspec.Raw(body), blobs
    if not blobs or not mentions_piece(body):
        return unchanged
    inliner = _Inliner(blobs[-1])
    try:
        content = inliner.rewritten(body)
    except Exception:  # another process may send anything
        return unchanged
    return (msgspec.Raw(content), blobs[:-1]) if inliner.places else unchanged


class _Inliner:
    """Rewrites a body with the bytes of a piece in the place of offsets. It needs neither classes nor numpy."""

    def __init__(self, piece: bytes) -> None:
        self._piece = memoryview(piece)
        self._left = len(piece)  # else a short body could name the same bytes a million times
        self.places = 0

    def rewritten(self, body: bytes | msgspec.Raw) -> bytes:
        return encoded(self._filled(msgspec.msgpack.decode(body)))

    def _filled(self, value: Any) -> Any:
        if value.__class__ is list:
            return [self._filled(item) for item in value]
        if value.__class__ is Ext and value.code in _EXTENSIONS_WITH_VALUES:
            return Ext(value.code, self.rewritten(bytes(value.data)))
        if value.__class__ is not dict:
            return value
        if value.keys() != {"dtype", "shape", OFFSET}:
            return {key: self._filled(item) for key, item in value.items()}
        start, size = value.pop(OFFSET)
        self._left -= size
        if size < 0 or self._left < 0:
            raise ValueError("cannot decode the message: the arrays need more bytes than the message contains")
        self.places += 1
        return value | {"data": self._piece[start : start + size]}
