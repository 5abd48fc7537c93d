"""Bulk: bytes that travel as separate *pieces* beside the body of a message or an answer, so no encoder copies them.

The bulk of a struct is its `Bulk` fields, or else its arrays. An answer that is a long `bytes` or a large array
is bulk as a whole. Large arrays in other places share one further piece (`nested_arrays.py`).

The sender calls `take_apart` and then `copied_pieces`, and the receiver calls `put_together`. `split` is for streams
and other places whose values have at most 8 MiB, and keep their nested arrays in the body.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeAlias

import msgspec

from zactor.errors import TooLarge
from zactor.values.arrays import arrays, tensors
from zactor.values.arrays.array_pieces import ALIGNMENT, ArrayPiece, as_bytes, own_copy
from zactor.values.arrays.nested_arrays import current_piece, mentions_piece
from zactor.values.types.shapes import arms_of, array_fields, bulk_fields, class_of, resolved
from zactor.values.wire.packing import packed
from zactor.values.wire.plain import Pack, Unkeepable, changed, encoded

BULK_BYTES_MAX = 1 << 30
"""The most bytes of the arrays and `Bulk` fields of one message or answer together."""

ARRAY_BYTES_MAX = 8 << 20
"""The most bytes of an array for `split`."""

LETTER_BYTES = 64 << 10
"""A message or answer with more bytes than this takes the bulk lane, since it would delay other messages."""

MANY_ARRAYS = 1000
"""From this number of nested arrays on, a body that is too large is blamed on their headers."""

Piece: TypeAlias = bytes | ArrayPiece
"""A piece of bulk on the sender's side, before it is copied."""


def take_apart(value: Any, known_as: Any = None, *, stays_here: bool = False) -> tuple[Any, tuple[Piece, ...]]:
    """Return the body of a value, and its pieces of bulk, without copying a large array.

    With pieces, the body is encoded already. `known_as` is the type that the reader expects, if that type is not the
    value's class. Raises TypeError if the value cannot be sent, and `TooLarge` unless it `stays_here`, in this process.
    """
    nested = ArrayPiece()
    token = current_piece.set(nested)
    try:
        body, pieces = _fields_apart(value, known_as)
    finally:
        current_piece.reset(token)
    if nested.count >= MANY_ARRAYS and not stays_here:
        body = msgspec.Raw(encoded(body))
        if len(body) > ARRAY_BYTES_MAX:
            found = f"a {type(value).__name__} with {nested.count:,} arrays has {len(body):,} bytes in its body"
            fix = "join the arrays into one, by numpy.stack or numpy.concatenate, or by torch.stack or torch.cat"
            raise TooLarge(f"{found}, of at most {ARRAY_BYTES_MAX:,}, since each array has a header there: {fix}")
    if nested.size:
        pieces = (*pieces, nested)  # always the last piece: `put_together` looks there
    if not pieces:
        return body, ()
    size = sum(map(len, pieces))
    gaps_max = ALIGNMENT * max(0, len(nested.arrays) - 1)  # the gaps between arrays do not count
    if size > BULK_BYTES_MAX + gaps_max and not stays_here:
        found = f"the arrays and Bulk of a {type(value).__name__} have {size:,} bytes"
        raise TooLarge(f"{found}; at most {BULK_BYTES_MAX:,} (1 GiB) travel in one message: send them in slices")
    return msgspec.Raw(encoded(body)), pieces


def copied_pieces(pieces: Sequence[Piece]) -> tuple[bytes, ...]:
    """Return pieces as bytes, which the sender cannot change any more."""
    return tuple([piece.copied() if isinstance(piece, ArrayPiece) else piece for piece in pieces])


def packed_alone(pack: Pack, message: Any) -> Any:
    """Return `pack(message)`, or None if the message has nested arrays for `take_apart`."""
    nested = ArrayPiece()
    token = current_piece.set(nested)
    try:
        body = pack(message)
    finally:
        current_piece.reset(token)
    return None if nested.size or nested.count >= MANY_ARRAYS else body


def split(value: Any, known_as: Any = None) -> tuple[Any, tuple[bytes, ...]]:
    """Return the value to encode as the body, and the pieces of its fields. Raises as `take_apart` does."""
    body, pieces = _fields_apart(value, known_as)
    if not pieces:
        return body, ()
    for piece in pieces:
        if isinstance(piece, ArrayPiece) and piece.size > ARRAY_BYTES_MAX:
            raise TooLarge(f"an array has {piece.size} bytes; at most {ARRAY_BYTES_MAX} travel here: send it in slices")
    return body, copied_pieces(pieces)


def split_answer(value: Any, message: Any) -> tuple[Any, tuple[bytes, ...]]:
    """Split an answer into body and bulk. `message` is the class of the answered message, or None if unknown."""
    return split(value, None if message is None else message.answer)


def put_together(
    decode: Callable[[Any], Any],
    body: bytes | msgspec.Raw,
    blobs: tuple[Any, ...],
    places: tuple[int | None, ...] | None = None,
    *,
    owns_blobs: bool = False,
) -> Any:
    """Decode a body with `decode`, and give the value its pieces of bulk. Raises ValueError, and what `decode` raises.

    `places` has the piece for each `Bulk` field, if another version of the class has written the body. With
    `owns_blobs`, nobody else holds the pieces, so large arrays are made of them without a copy.
    """
    has_nested = bool(blobs) and mentions_piece(body) is not None
    token = current_piece.set(_own_piece(blobs, owns_blobs, len(blobs) - 1) if has_nested else None)
    try:
        value = decode(body)
    finally:
        current_piece.reset(token)
    if places:
        blobs = arranged(blobs, places)
    # A user's text may have set `has_nested`, so the last piece goes only if it is one too many.
    elif has_nested and len(blobs) == len(bulk_fields(value.__class__)) + 1 and not arrays.is_array(value):
        blobs = blobs[:-1]
    return unsplit(value, blobs, owns_blobs=owns_blobs)


def arranged(blobs: tuple[bytes, ...], places: tuple[int | None, ...]) -> tuple[bytes, ...]:
    """Return pieces of bulk in the order of this class's fields."""
    return tuple(b"" if place is None else blobs[place] for place in places)


def unsplit(value: Any, blobs: tuple[bytes, ...], *, owns_blobs: bool = False) -> Any:
    """Put the pieces of bulk back into a value that was just decoded. Raises ValueError if the pieces do not fit."""
    kind = value.__class__
    if kind is bytes and len(blobs) == 1:
        return as_bytes(blobs[0])
    fields = bulk_fields(kind)
    take = partial(_own_piece, blobs, owns_blobs)
    if not fields and arrays.is_array(value):
        return arrays.filled(value, take)
    if array_fields(kind):
        blobs = tuple(arrays.filled(getattr(value, name), take) for name in fields)
    elif len(fields) != len(blobs):
        raise ValueError(
            f"cannot decode the message: {type(value).__name__} has {len(fields)} Bulk fields, but data for "
            f"{len(blobs)} arrived"
        )
    else:
        blobs = tuple(map(as_bytes, blobs))
    for name, blob in zip(fields, blobs, strict=True):
        msgspec.structs.force_setattr(value, name, blob)
    return value


def _own_piece(blobs: tuple[Any, ...], owns_blobs: bool, place: Any) -> Any:
    """Return a piece as bytes that only its arrays will hold. Raises ValueError if there is no piece at that place."""
    if place.__class__ is not int or not 0 <= place < len(blobs):
        raise ValueError("the data of an array is missing from the message")
    piece = blobs[place]
    # A short piece may still wait in the recorder, and a single byte is one object for all of Python.
    return piece if owns_blobs and len(piece) > LETTER_BYTES else own_copy(piece)


def _fields_apart(value: Any, known_as: Any) -> tuple[Any, tuple[Piece, ...]]:
    """Return the packed body of a value, and a piece for each field that is bulk."""
    kind = value.__class__
    if kind is bytes and len(value) > LETTER_BYTES:
        return b"", (value,)  # `unsplit` knows this form by a `bytes` with one piece
    fields = bulk_fields(kind)
    if not fields:
        is_array = kind.__name__ == "ndarray" or (kind.__name__ == "Tensor" and tensors.is_plain(value))
        if is_array and value.nbytes > LETTER_BYTES and _is_declared(kind, known_as):
            return arrays.header_of(value) | {"piece": 0}, (ArrayPiece({0: value}, value.nbytes),)
        return packed(value, known_as or kind), ()
    if classes := array_fields(kind):
        return _arrays_apart(value, classes) if _is_declared(kind, known_as) else (packed(value, known_as), ())
    blobs = tuple(getattr(value, name) for name in fields)
    for name, blob in zip(fields, blobs, strict=True):
        if blob.__class__ is not bytes:
            raise TypeError(f"{kind.__name__}.{name} is Bulk, so it is bytes, not {type(blob).__name__}")
    return packed(changed(value, dict.fromkeys(fields, b"")), kind), blobs


def _arrays_apart(value: Any, fields: dict[str, type]) -> tuple[Any, tuple[Piece, ...]]:
    """Split a struct into a body with its arrays' headers, and a piece for each array.

    A field that is None gets a piece, too, so all messages of a class take one lane.
    """
    headers = {}
    pieces: list[Piece] = []
    for place, (name, own) in enumerate(fields.items()):
        array = getattr(value, name)
        try:
            headers[name] = None if array is None else arrays.header_of(array, own) | {"piece": place}
        except Unkeepable as problem:
            raise Unkeepable(f"{type(value).__name__}.{name}: {problem}") from None
        pieces.append(b"" if array is None or not array.nbytes else ArrayPiece({0: array}, array.nbytes))
    without_arrays = packed(changed(value, dict.fromkeys(fields)), value.__class__)
    return changed(without_arrays, headers), tuple(pieces)


def _is_declared(kind: type, known_as: Any) -> bool:
    """Return whether the type that the reader expects is exactly the class `kind`, with or without `| None`."""
    arms = {class_of(resolved(arm)) for arm in arms_of(resolved(known_as or kind))}
    return arms - {type(None)} == {kind}
