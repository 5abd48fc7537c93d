"""Encodes an array as a dtype, a shape and bytes. An *array* is a `numpy.ndarray`, or a `torch.Tensor` (`tensors.py`).

Both libraries are optional. The type that the reader declares decides which of the two an array becomes.

In a message, an array is a map with `dtype`, `shape` and `data`. If the bytes travel as bulk beside the body, the map
has `piece` in place of `data`. The decoder then makes a placeholder, which `bulk.unsplit` replaces. `nested_arrays.py`
has a third form, for arrays that are no fields of the message itself.
"""

from __future__ import annotations

import functools
import math
import typing
from collections.abc import Callable
from typing import Any

from zactor.system.memory import writeable_view
from zactor.values.arrays import tensors
from zactor.values.arrays.array_pieces import ArrayPiece, StandInBytes, bytes_of, own_copy
from zactor.values.arrays.nested_arrays import OFFSET, current_piece, offset_for
from zactor.values.types.shapes import class_of, is_tensor_type
from zactor.values.types.shapes import is_array as is_array
from zactor.values.types.shapes import is_array_type as is_array_type
from zactor.values.types.shapes import is_tensor as is_tensor
from zactor.values.wire.plain import Unkeepable, way_for

_NUMBERS = {"b": "b", "i": "biu", "u": "biu", "f": "biuf", "c": "biufc"}
"""For each declared `dtype.kind`, the kinds that input from outside may have: a float may be written as an integer."""


def header_of(array: Any, own: type | None = None) -> dict[str, Any]:
    """Return an array's dtype and shape. Raises `Unkeepable` if these and the bytes would not rebuild the array.

    `own` is the class of arrays that the reader expects. By default that is the array's own library.
    """
    if is_tensor(array) if own is None else is_tensor_type(own):
        if not is_tensor(array):
            call = "torch.from_numpy(...)" if is_array(array) else "torch.tensor(...)"
            raise Unkeepable(f"a {type(array).__name__} is no torch.Tensor: {way_for(type(array)) or f'write {call}'}")
        if because := tensors.objection(array):
            raise Unkeepable(because)
        return tensors.header_of(array)
    if not is_array_type(array.__class__) or is_tensor(array):
        more = ", and send its mask beside it" if is_array(array) and hasattr(array, "mask") else ""
        if is_tensor(array):
            more = ", or declare a torch.Tensor"
        raise Unkeepable(f"a {type(array).__name__} is no plain numpy.ndarray: write numpy.asarray(...){more}")
    if array.dtype.hasobject:
        raise Unkeepable("an array of objects has no bytes to send or keep: use .astype(...) or .tolist()")
    if array.dtype.metadata is not None or (dtype := _description(array.dtype)) is None:
        raise Unkeepable(f"the dtype {array.dtype} would not come back: use .astype(...) or .view(...)")
    return {"dtype": dtype, "shape": array.shape}


def as_map(array: Any) -> dict[str, Any]:
    """Return an array as a dict with `dtype`, `shape` and `data`. Raises `Unkeepable`."""
    return header_of(array) | {"data": _data_of(array)}


def as_sent(array: Any, own: type | None = None) -> dict[str, Any]:
    """Return the map of an array within a message: with its bytes, or with their place in the current piece."""
    header = header_of(array, own)
    offset = offset_for(array)
    if offset is None:
        return header | {"data": _data_of(array)}
    return header | {OFFSET: (offset, array.nbytes)}


def _data_of(array: Any) -> bytes:
    return tensors.view_of(array).tobytes() if is_tensor(array) else array.tobytes()


def received(array: Any, own: type | None = None) -> Any:
    """Return a copy of an array as a receiver gets it: read-only, unless it is a tensor. Raises `Unkeepable`."""
    header = header_of(array, own)
    if is_tensor(array):
        return array_of(header, bytes_of(array), as_tensor=True)
    return array.__class__(array.shape, array.dtype, bytes_of(array))


def array_of(header: Any, content: Any, *, as_tensor: bool = False) -> Any:
    """Make a read-only array or a tensor from a header and its bytes. Raises ValueError if the two do not fit.

    The bytes are not copied, so nobody else may hold them.
    """
    try:
        dtype = header["dtype"] if as_tensor else _dtype(header["dtype"])
        shape = tuple(header["shape"])
    except (LookupError, TypeError, ValueError, SyntaxError) as problem:
        raise ValueError(f"an array has a dtype and a shape as numpy knows them: {problem}") from None
    is_bytes = isinstance(content, bytes | memoryview)
    if not is_bytes or len(shape) > 64 or not all(n.__class__ is int and n >= 0 for n in shape):
        raise ValueError("an array has bytes, and a shape of whole numbers from 0 on")
    if not as_tensor:
        return _ndarray_of(dtype, shape, content)
    tensor = tensors.tensor_of(dtype, shape, content)
    if isinstance(content, StandInBytes):
        tensor.base = content  # as numpy has it
    return tensor


def _ndarray_of(dtype: Any, shape: tuple[int, ...], content: Any) -> Any:
    import numpy as np

    if dtype.hasobject or dtype.shape:
        raise ValueError(f"an array cannot have the dtype {dtype}")
    if (size := math.prod(shape) * dtype.itemsize) != len(content):
        raise ValueError(f"an array of {dtype} with the shape {shape} has {size} bytes, and {len(content)} came")
    if content.__class__ is memoryview:  # numpy would hold the view's object instead, which is writeable
        content = np.frombuffer(content.toreadonly(), np.uint8)
    return np.ndarray(shape, dtype, content)


def _content_of(plain: dict[str, Any], *, as_tensor: bool = False) -> Any:
    """Return the bytes of an array that is no piece by itself: from its map, or from the current piece."""
    if OFFSET not in plain:
        content = plain.get("data")
        return own_copy(content) if isinstance(content, bytes | memoryview) else content
    piece = current_piece.get()
    match plain[OFFSET]:
        case [int(start), int(size)] if isinstance(piece, bytes | memoryview) and min(start, size) >= 0:
            if size == len(piece) and not start:
                return piece
            if start + size <= len(piece):
                return (writeable_view(piece) if as_tensor else memoryview(piece))[start : start + size]
    raise ValueError("the data of an array is missing from the message")


def from_map(plain: dict[str, Any], *, as_tensor: bool = False) -> Any:
    """Make an array from a map that has its bytes, or their place in the current piece. Raises ValueError."""
    piece = current_piece.get()
    if OFFSET in plain and isinstance(piece, ArrayPiece):  # the sender tries whether its value would come back
        start, _ = plain[OFFSET]
        return piece.arrays[start]
    return array_of(plain, _content_of(plain, as_tensor=as_tensor), as_tensor=as_tensor)


def from_plain(annotation: Any, plain: Any) -> Any:
    """Make an array from a message's map, or from nested lists. Raises ValueError.

    For a map whose bytes travel as bulk, return a placeholder.
    """
    as_tensor = is_tensor_type(annotation)
    if isinstance(plain, list):
        return tensors.from_lists(plain) if as_tensor else _from_lists(annotation, plain)
    if not isinstance(plain, dict):
        raise ValueError("expected an array as nested lists")
    if OFFSET in plain or "piece" not in plain:
        return from_map(plain, as_tensor=as_tensor)
    placeholder = _placeholder_class(class_of(annotation))(0)
    placeholder.header = plain
    return placeholder


def from_stored(plain: dict[str, Any], is_writeable: bool) -> Any:
    """Make a numpy array from its map in the stored form. Raises ValueError."""
    if is_writeable and OFFSET not in plain:
        return array_of(plain, plain["data"]).copy()
    return from_map(plain)


def tensor_for_people(plain: dict[str, Any]) -> Any:
    """Show a tensor from its map in the stored form, without torch. Raises ValueError."""
    return tensors.for_people(plain, _content_of(plain))


def filled(value: Any, take: Callable[[Any], bytes | memoryview]) -> Any:
    """Turn the placeholder of a decoded array into the array. `take` returns the piece with a number.

    Other values stay unchanged. Raises ValueError.
    """
    if not isinstance(value, _Placeholder):
        return value
    return array_of(value.header, take(value.header["piece"]), as_tensor=is_tensor_type(value.own))


def as_lists(array: Any) -> Any:
    """Return an array as nested lists, for JSON. Times become texts, and so does a tensor that has no such lists."""
    if not is_tensor(array):
        return (array.astype(str) if array.dtype.kind in "Mm" else array).tolist()
    if tensors.lacks_memory(array):
        return f"<a tensor of the shape {tuple(array.shape)} whose storage was freed>"
    try:
        return array.tolist()
    except RuntimeError:  # a log event may have any tensor, such as a sparse one
        return str(array)


def _from_lists(annotation: Any, plain: Any) -> Any:
    """Make an array from nested lists from outside. Raises ValueError unless the declared dtype holds the items."""
    import numpy as np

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
        return received(array)
    except (ValueError, TypeError, ArithmeticError) as problem:
        raise ValueError(f"this is no array: {problem}") from None


_SCALARS = frozenset((bool, int, float, str))

_TEXT_LENGTH_MAX = 2 << 20
"""The most characters in an array of texts from outside. numpy pads each text to the longest, in UTF-32."""


class _Placeholder:
    """An empty array in the place of one whose bytes are still to come. msgspec checks the class of a hook's result."""

    own: type
    header: dict[str, Any]


@functools.cache
def _placeholder_class(own: type) -> Any:
    """Return the class of the placeholders for `numpy.ndarray` or `torch.Tensor`."""
    return type("ArrayPlaceholder", (own, _Placeholder), {"own": own})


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
