"""The recorded form of the pieces of bulk of a message: the bytes, or only their length and checksum.

However large a message is, its pieces must fit into one record. And a recording may name thousands of large pieces, so
a reader makes zeros for one only when a replay feeds it to an actor.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.msgpack import Ext

from zactor.message import MESSAGE_SIZE_MAX
from zactor.recording.values import (
    LONG_PIECE,
    PIECE,
    PIECE_BYTES,
    PIECE_FORMAT,
    ElidedBytes,
    ElidedPiece,
    checksum_of,
    keep,
    recent_checksum_of,
)
from zactor.system.checksum import crc32c
from zactor.values.arrays.array_pieces import ArrayPiece
from zactor.values.wire.bulk import Piece

LONG_BYTES = 1 << 20
"""Above this size, a reader gets an `ElidedPiece` for a piece, and no zeros."""

RING_KEPT_BYTES = 1 << 20
"""The most bytes of short pieces that a ring keeps of one frame or message: half of its longest record."""

FULL_KEPT_BYTES = MESSAGE_SIZE_MAX
"""A full recording keeps the pieces of a message up to this size, and treats those of a larger one as a ring does."""

gaps: list[int] = []
"""The size of a message whose pieces a full recording has not kept. The recorder logs it, and clears the list."""


def keep_pieces(pieces: Sequence[Piece], full: bool, checksums: Sequence[int] = (), others_bytes: int = 0) -> list[Any]:
    """Return the pieces of a message in their recorded form. `checksums` has theirs, if they are known.

    For the pieces of a frame, `others_bytes` of them may belong to further messages.
    """
    if full and (size := sum(map(len, pieces))) > FULL_KEPT_BYTES + others_bytes:
        gaps[:] = [size]  # for `Recorder.flush`, which logs only once, so one size is enough
        full = False
    kept: list[Any] = []
    room = RING_KEPT_BYTES
    for index, piece in enumerate(pieces):
        size = len(piece)
        if full or size <= min(PIECE_BYTES, room):
            room -= size
            # The bytes are kept. Each other branch gives an `Ext` with length and checksum, read by `values.extension`.
            kept.append(piece.copied() if isinstance(piece, ArrayPiece) else piece)
        elif checksums:
            kept.append(_elided(size, checksums[index]))
        elif isinstance(piece, ArrayPiece) and len(piece.arrays) == 1 and PIECE_BYTES < size <= LONG_BYTES:
            kept.append(keep(piece.copied(), False))  # it loses nothing if it ends with zeros
        elif size <= PIECE_BYTES or isinstance(piece, ArrayPiece):
            kept.append(_elided(size, checksum_of_piece(piece)))
        else:
            kept.append(keep(piece, False) if size <= LONG_BYTES else _elided(size, recent_checksum_of(piece)))
    return kept


def checksum_of_piece(piece: Piece | ElidedPiece) -> int:
    """Return the CRC32C of a piece, or of its original."""
    if isinstance(piece, ElidedPiece):
        return piece.checksum
    if not isinstance(piece, ArrayPiece):
        return checksum_of(piece)
    if len(piece.arrays) == 1:
        return checksum_of(next(piece.chunks()))
    checksum = 0
    for chunk in piece.chunks():
        checksum = crc32c(chunk, checksum)
    return checksum


def with_zeros(pieces: Sequence[bytes | ElidedPiece]) -> tuple[bytes, ...]:
    """Return the recorded pieces of a message as bytes, with zeros for those that the recording lacks."""
    return tuple(
        ElidedBytes.of(piece.length, piece.checksum) if isinstance(piece, ElidedPiece) else piece for piece in pieces
    )


def _elided(size: int, checksum: int) -> Ext:
    return Ext(LONG_PIECE if size > LONG_BYTES else PIECE, PIECE_FORMAT.pack(size, checksum))
