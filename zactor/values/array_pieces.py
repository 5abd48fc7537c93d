"""The piece of bulk that arrays become. The arrays are only noted first, and copied when the destination is known.

A small view may stand for gigabytes, and a message may still be refused. So the sender learns the size before it
copies.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, cast

import msgspec

from zactor.system.memory import HUGE_BYTES_MIN, new_buffer

ALIGNMENT = 16
"""Each array of a piece begins at a multiple of this, which suits every dtype."""


class ArrayPiece(msgspec.Struct, eq=False):
    """Arrays that travel in one piece, by their offsets. The sender may still change them."""

    arrays: dict[int, Any] = {}
    size: int = 0
    body_bytes: int = 0
    """The bytes of further arrays of the message, which stay in its body."""

    def __len__(self) -> int:
        return self.size

    def add(self, array: Any) -> int:
        """Give an array the next place, and return its offset."""
        offset = self.size + -self.size % ALIGNMENT
        self.arrays[offset] = array
        self.size = offset + array.nbytes
        return offset

    def rewind(self, size: int, body_bytes: int) -> None:
        """Forget the arrays that were added since the piece had these sizes."""
        while self.arrays and next(reversed(self.arrays)) >= size:
            self.arrays.popitem()
        self.size = size
        self.body_bytes = body_bytes

    def chunks(self) -> Iterator[bytes]:
        """Yield the content part by part. An array that has arrived in a message is not copied."""
        end = 0
        for offset, array in self.arrays.items():
            yield bytes(offset - end)
            yield bytes_of(array)
            end = offset + array.nbytes

    def copied(self) -> bytes:
        """Return the content as bytes that nobody can change."""
        if len(self.arrays) == 1:
            return bytes_of(self.arrays[0])
        if self.size < HUGE_BYTES_MIN:
            return b"".join(self.chunks())
        return _in_new_buffer(self)

    def write_into(self, target: memoryview) -> None:
        """Copy the content to the start of `target`. Other threads run meanwhile."""
        import numpy as np

        end = 0
        for offset, array in self.arrays.items():
            target[end:offset] = bytes(offset - end)
            items = array.view(f"V{array.itemsize}")  # a copy by fields would leave out the gaps between them
            np.copyto(np.ndarray(items.shape, items.dtype, target, offset), items)
            end = offset + array.nbytes


def bytes_of(array: Any) -> bytes:
    """Return the bytes of an array in C order. The bytes of an array that has arrived in a message are not copied."""
    base = array.base
    is_fixed = isinstance(base, bytes) and not array.flags.writeable  # an unpickled array writes into its `bytes`
    if is_fixed and len(base) == array.nbytes and array.flags.c_contiguous:
        return cast("bytes", base)
    if array.nbytes >= HUGE_BYTES_MIN:
        return _in_new_buffer(ArrayPiece({0: array}, array.nbytes))
    content: bytes = array.tobytes()
    return content


def as_bytes(piece: bytes | memoryview) -> bytes:
    """Return a piece that has arrived as `bytes`. A view of shared memory is copied."""
    if isinstance(piece, bytes):
        return piece
    if len(piece) < HUGE_BYTES_MIN:
        return bytes(piece)
    buffer = new_buffer(len(piece))
    buffer.write(piece)
    return buffer.getvalue()


def _in_new_buffer(piece: ArrayPiece) -> bytes:
    buffer = new_buffer(piece.size)
    with buffer.getbuffer() as target:
        piece.write_into(target)
    return buffer.getvalue()
