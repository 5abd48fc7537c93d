"""Encodes a numpy array as a dtype, a shape and bytes. numpy is optional, and is imported only to read an array.

In a message, an array is a map with `dtype`, `shape` and `data`. If the bytes travel as bulk beside the body, the map
has `piece` in place of `data`. The decoder then makes a placeholder, which `bulk.unsplit` replaces. `nested_arrays.py`
has a third form, for arrays that are no fields of the message itself.
"""

from __future__ import annotations

import functools
import math
import typing
from typing import Any

from zactor.values.array_pieces import ArrayPiece
from zactor.values.array_pieces import bytes_of as bytes_of
from zactor.values.nested_arrays import OFFSET, current_piece, offset_for
from zactor.values.plain import Unkeepable
from zactor.values.shapes import is_array as is_array
from zactor.values.shapes import is_array_type as is_array_type

_NUMBERS = {"b": "b", "i": "biu", "u": "biu", "f": "biuf", "c": "biufc"}
"""For each declared `dtype.kind`, the kinds that input from outside may have: a float may be written as an integer."""


def header_of(array: Any) -> dict[str, Any]:
    """Return an array's dtype and shape. Raises `Unkeepable` if these and the bytes would not rebuild the array."""
    if not is_array_type(array.__class__):
        more = ", and send its mask beside it" if hasattr(array, "mask") else ""
        raise Unkeepable(f"a {type(array).__name__} is no plain numpy.ndarray: write numpy.asarray(...){more}")
    if array.dtype.hasobject:
        raise Unkeepable("an array of objects has no bytes to send or keep: use .astype(...) or .tolist()")
    if array.dtype.metadata is not None or (dtype := _description(array.dtype)) is None:
        raise Unkeepable(f"the dtype {array.dtype} would not come back: use .astype(...) or .view(...)")
    return {"dtype": dtype, "shape": array.shape}


def as_map(array: Any) -> dict[str, Any]:
    """Return an array as a dict with `dtype`, `shape` and `data`. Raises `Unkeepable`."""
    return header_of(array) | {"data": array.tobytes()}


def as_sent(array: Any) -> dict[str, Any]:
    """Return the map of an array within a message: with its bytes, or with their place in the current piece."""
    header = header_of(array)
    offset = offset_for(array)
    if offset is None:
        return header | {"data": array.tobytes()}
    return header | {OFFSET: (offset, array.nbytes)}


def read_only(array: Any) -> Any:
    """Return an array as a read-only array that no sender can change. Raises `Unkeepable` if it cannot be sent.

    The bytes are copied, unless the array has arrived in a message.
    """
    header_of(array)
    return array.__class__(array.shape, array.dtype, bytes_of(array))


def array_of(header: Any, content: Any) -> Any:
    """Make a read-only array from a header and its bytes, without a copy. Raises ValueError if the two do not fit."""
    import numpy as np

    try:
        dtype = _dtype(header["dtype"])
        shape = tuple(header["shape"])
    except (LookupError, TypeError, ValueError, SyntaxError) as problem:
        raise ValueError(f"an array has a dtype and a shape as numpy knows them: {problem}") from None
    if dtype.hasobject or dtype.shape:
        raise ValueError(f"an array cannot have the dtype {dtype}")
    is_bytes = isinstance(content, bytes | memoryview)
    if not is_bytes or len(shape) > 64 or not all(n.__class__ is int and n >= 0 for n in shape):
        raise ValueError("an array has bytes, and a shape of whole numbers from 0 on")
    if (size := math.prod(shape) * dtype.itemsize) != len(content):
        raise ValueError(f"an array of {dtype} with the shape {shape} has {size} bytes, and {len(content)} came")
    if content.__class__ is memoryview:  # numpy would hold the view's object instead, which may be writeable
        content = np.frombuffer(content, np.uint8)
    return np.ndarray(shape, dtype, content)


def _nested(header: dict[str, Any]) -> Any:
    """Make an array whose bytes are a part of the current piece. Raises ValueError."""
    piece = current_piece.get()
    match header[OFFSET]:
        case [int(start), int(size)] if piece is not None and 0 <= start <= start + size <= len(piece):
            if isinstance(piece, ArrayPiece):  # the sender tries whether its value would come back
                return piece.arrays[start]
            return array_of(header, piece if size == len(piece) else memoryview(piece)[start : start + size])
    raise ValueError("the bytes of an array did not come")


def from_plain(annotation: Any, plain: Any) -> Any:
    """Make an array from a message's map, or from nested lists. Raises ValueError.

    For a map whose bytes travel as bulk, return a placeholder.
    """
    if not isinstance(plain, dict):
        return _from_lists(annotation, plain)
    if OFFSET in plain:
        return _nested(plain)
    if "piece" not in plain:
        return array_of(plain, plain.get("data"))
    placeholder = _placeholder_class()(0)  # an empty array, since msgspec checks the class of its hook's result
    placeholder.header = plain
    return placeholder


def from_stored(plain: dict[str, Any], is_writeable: bool) -> Any:
    """Make an array from its map in the stored form. Raises ValueError."""
    array = _nested(plain) if OFFSET in plain else array_of(plain, plain["data"])
    return array.copy() if is_writeable else array


def filled(value: Any, pieces: tuple[bytes | memoryview, ...]) -> Any:
    """Turn the placeholder of a decoded numpy array into the array, with its bytes from `pieces`.

    Other values stay unchanged. Raises ValueError.
    """
    if not is_array(value) or value.__class__ is not _placeholder_class():
        return value
    place = value.header["piece"]
    if place.__class__ is not int or not 0 <= place < len(pieces):
        raise ValueError("the bytes of an array did not come")
    return array_of(value.header, pieces[place])


def as_lists(array: Any) -> Any:
    """Return an array as nested lists, for JSON. Times become texts."""
    return (array.astype(str) if array.dtype.kind in "Mm" else array).tolist()


def _from_lists(annotation: Any, plain: Any) -> Any:
    """Make an array from nested lists from outside. Raises ValueError unless the declared dtype holds the items."""
    import numpy as np

    if not isinstance(plain, list):
        raise ValueError("expected an array as nested lists")
    declared = [each for part in typing.get_args(annotation)[1:] for each in typing.get_args(part)]
    try:
        dtype = np.dtype(declared[0]) if declared and declared[0] in np.sctypeDict.values() else None
        array = np.array(plain, dtype=object)  # only for the checks: else numpy would turn `[1, "a"]` into texts
        kinds = set(map(type, array.flat))
        if not _SCALARS.issuperset(kinds) or (str in kinds and len(kinds) > 1):
            raise ValueError("its lists have equal lengths, and only numbers or only texts")
        if str in kinds and array.size * max(map(len, array.flat)) > _TEXT_LENGTH_MAX:
            raise ValueError("its texts are too long")
        array = np.array(plain)
        if dtype is not None and array.size and array.dtype.kind not in _NUMBERS.get(dtype.kind, "U"):
            raise ValueError(f"its items are no {dtype}")
        if dtype is not None:
            given = array
            with np.errstate(over="raise"):
                array = given.astype(dtype)
            if dtype.kind in "iu" and not np.array_equal(array, given):
                raise ValueError(f"a number is beyond {dtype}")
        return read_only(array)
    except (ValueError, TypeError, ArithmeticError) as problem:
        raise ValueError(f"this is no array: {problem}") from None


_SCALARS = frozenset((bool, int, float, str))

_TEXT_LENGTH_MAX = 2 << 20
"""The most characters in an array of texts from outside. numpy pads each text to the longest, in UTF-32."""


@functools.cache
def _placeholder_class() -> Any:
    import numpy as np

    return type("ArrayPlaceholder", (np.ndarray,), {})


@functools.lru_cache(maxsize=256)
def _description(dtype: Any) -> Any:
    """Describe a dtype as `.npy` files do. Return None if the description would be read as another dtype."""
    try:
        description = dtype.str if dtype.names is None else dtype.descr
        return description if _dtype(description) == dtype else None
    except (TypeError, ValueError):
        return None


def _dtype(description: Any) -> Any:
    from numpy.lib.format import descr_to_dtype

    return descr_to_dtype(_with_tuples(description))


def _with_tuples(description: Any) -> Any:
    """Restore the tuples in the description of a dtype, which msgpack has turned into lists."""
    if isinstance(description, str):
        return description
    return [
        (name if isinstance(name, str) else tuple(name), _with_tuples(inner), *map(tuple, shape))
        for name, inner, *shape in description
    ]
