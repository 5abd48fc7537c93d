"""The piece of bulk that arrays become. The arrays are only noted first, and copied when the destination is known.

A small view may stand for gigabytes, and a message may still be refused. So the sender learns the size before it
copies.

C code ignores numpy's flag, and a tensor has none. So each array that zactor makes has bytes of its own, and an array
that is sent on is copied again.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from zactor.system.buffer_pool import BUFFERS
from zactor.system.memory import HUGE_BYTES_MIN
from zactor.values.arrays import tensors
from zactor.values.types.shapes import is_tensor

ALIGNMENT = 16
"""Each array of a piece begins at a multiple of this, which suits every dtype."""


class StandInBytes(bytes):
    """Bytes that a replay feeds in the place of others. They are never copied, since a copy would be mere zeros."""


class ArrayPiece(msgspec.Struct, eq=False):
    """Arrays that travel in one piece, by their offsets. The sender may still change them."""

    arrays: dict[int, Any] = {}
    size: int = 0
    body_bytes: int = 0
    """The bytes of further arrays of the message, which stay in its body."""
    count: int = 0
    """The number of the message's nested arrays, here and in its body."""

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

    def chunks(self) -> Iterator[bytes | memoryview]:
        """Yield the content part by part, for use at once. An array in C order is not copied."""
        end = 0
        for offset, array in self.arrays.items():
            if offset > end:
                yield bytes(offset - end)
            yield _stand_in_of(array) or view_of(array)
            end = offset + array.nbytes

    def copied(self) -> bytes:
        """Return the content as bytes that nobody can change."""
        if len(self.arrays) == 1:
            return bytes_of(self.arrays[0])
        if self.size < HUGE_BYTES_MIN:
            return b"".join(self.chunks())
        return _in_buffer(self)

    def write_into(self, target: memoryview) -> None:
        """Copy the content to the start of `target`. Other threads run meanwhile."""
        end = 0
        for offset, array in self.arrays.items():
            target[end:offset] = bytes(offset - end)
            end = offset + array.nbytes
            if is_tensor(array):
                tensors.write_into(target[offset:end], array)
            else:
                _write_ndarray(target[offset:end], array)


def bytes_of(array: Any) -> bytes:
    """Return a copy of the bytes of an array, in C order."""
    if (stand_in := _stand_in_of(array)) is not None:
        return stand_in
    if array.nbytes >= HUGE_BYTES_MIN:
        return _in_buffer(ArrayPiece({0: array}, array.nbytes))
    content: bytes = tensors.view_of(array).tobytes() if is_tensor(array) else array.tobytes()
    return content if len(content) > 1 else own_copy(content)  # Python has one object for each single byte


def view_of(array: Any) -> bytes | memoryview:
    """Return the bytes of an array in C order, for use at once. They are the array's own, if it has that order."""
    if is_tensor(array):
        return tensors.view_of(array)
    if not array.flags.c_contiguous or not array.nbytes:
        return bytes_of(array)
    view: memoryview = array.reshape(-1).view("u1").data
    return view


def own_copy(content: bytes | memoryview) -> bytes:
    """Return a copy that nobody else holds. `bytes(content)` would make none of `bytes`."""
    if isinstance(content, StandInBytes):
        return content
    view = memoryview(content)
    # Python keeps one shared object for each single byte, and from 3.15 on `bytes(view)` returns that object.
    return b"".join([view]) if len(view) == 1 else as_bytes(view)


def as_bytes(piece: bytes | memoryview) -> bytes:
    """Return a piece that has arrived as `bytes`. A view of shared memory is copied."""
    if isinstance(piece, bytes):
        return piece
    if len(piece) < HUGE_BYTES_MIN:
        return bytes(piece)
    buffer = BUFFERS.take(len(piece))
    buffer.write(piece)
    return BUFFERS.finish(buffer)


def _stand_in_of(array: Any) -> StandInBytes | None:
    """Return the stand-in that is the whole content of an array, or None."""
    base = getattr(array, "base", None)
    if not isinstance(base, StandInBytes) or len(base) != array.nbytes:
        return None
    return base if is_tensor(array) or array.flags.c_contiguous else None


def _write_ndarray(target: memoryview, array: Any) -> None:
    import numpy as np

    items = array.view(f"V{array.itemsize}")  # a copy by fields would leave out the gaps between them
    np.copyto(np.ndarray(items.shape, items.dtype, target), items)


def _in_buffer(piece: ArrayPiece) -> bytes:
    buffer = BUFFERS.take(piece.size)
    with buffer.getbuffer() as target:
        piece.write_into(target)
    return BUFFERS.finish(buffer)
