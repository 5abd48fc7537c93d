"""Cuts a large message into frames, and puts the message together again. Pure.

A message above 8 MiB fits into no frame. A larger frame would pass the window as a whole, and stop the receiver's loop
while it is copied. So the message travels on the bulk lane as a row of ordinary frames, each with one letter:

    $large      the sizes of the pieces, and the frame that the message would have, without these pieces
    $fragment   the next bytes of a piece, with the checksum of that piece so far
    $abandon    the sender has withdrawn the message, so no further fragment follows

The sender computes the checksums step by step, for the recordings of both sides. The receiver does not check them.
"""

from __future__ import annotations

import io
from collections.abc import Sequence
from typing import Annotated, Any, NamedTuple

import msgspec

from zactor.kernel.formats.wire import FRAME_LETTERS, Frame, Letter, decode_frame
from zactor.message import MESSAGE_SIZE_MAX, UNDECODABLE, decoder, encode
from zactor.system.buffer_pool import BUFFERS
from zactor.system.checksum import crc32c
from zactor.values.wire.bulk import BULK_BYTES_MAX

LARGE = "$large"
FRAGMENT = "$fragment"
ABANDON = "$abandon"
TRANSFER_KINDS = frozenset((LARGE, FRAGMENT, ABANDON))

FRAGMENT_BYTES = 1 << 20
"""The size of a fragment; the last one of a piece is shorter. From this size on, libzmq sends without a copy."""

FRAGMENT_FRAME_BYTES_MAX = 100
"""More than the frame of a fragment has without its blob: five numbers of nine bytes, and a short letter."""

PIECES_BYTES_MAX = BULK_BYTES_MAX + MESSAGE_SIZE_MAX
"""The most bytes that a receiver accepts in the pieces of a message. The gaps between nested arrays come on top."""

Sizes = Annotated[list[Annotated[int, msgspec.Meta(ge=0)]], msgspec.Meta(max_length=4 * FRAME_LETTERS)]
Checksum = Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)]
_head = decoder(tuple[Sizes, bytes])
_checksum = decoder(Checksum)


class WholeMessage(NamedTuple):
    """A large message for a recording: names and letter of its frame, its pieces, and the checksum of each piece."""

    content: bytes
    pieces: Sequence[bytes]
    checksums: Sequence[int]


class TransferBlobs(list[Any]):
    """The blobs of a frame of a transfer, which no recording needs. The last frame has the `whole` message."""

    whole: WholeMessage | None = None
    file: Any = None
    """An object whose `fileno()` has to travel with the frame: see `loans.py`."""


def content_of(kind: str, body: object, blob_count: int = 0) -> bytes:
    """Return names and letter of a frame with one letter of the kernel, as `FrameBuilder.close` does."""
    return encode(([kind, ""], [(0, 1, 1, 0, 0, 0, 0, body, None, blob_count)]))[1:]


def frame_of(content: bytes) -> bytes:
    """Return a frame with these names and letters, which belongs to no session."""
    return b"\x96" + encode((0, 0, 0, (0, 0, 0)))[1:] + content


def is_fragment(frame: bytes) -> bool:
    """Return whether a frame has a fragment. Its blob is copied at once, so a transport may pass a mere view."""
    if len(frame) > FRAGMENT_FRAME_BYTES_MAX or FRAGMENT.encode() not in frame:
        return False
    try:
        return decode_frame(frame).names[:1] == [FRAGMENT]
    except UNDECODABLE:
        return False


class TransferStep(NamedTuple):
    """The next frame of a transfer. `size` is the part of the message's size that the frame carries."""

    content: bytes
    blobs: TransferBlobs
    size: int
    is_last: bool


class Departure:
    """A large message at its sender. `next_step` may be repeated until `advance` says that its frame has left."""

    def __init__(self, content: bytes, pieces: Sequence[bytes], letter_bytes: int) -> None:
        self._content = content
        self._pieces = pieces
        self._letter_bytes = letter_bytes
        self._checksums = [0] * len(pieces)
        self._last = max(index for index, piece in enumerate(pieces) if piece)
        self._index = 0  # the piece of the next fragment
        self._offset = 0
        self._checksum = 0  # of that piece, up to the end of the next fragment
        self.has_begun = False
        self.is_abandoned = False

    def next_step(self) -> TransferStep:
        """Return the next frame."""
        if self.is_abandoned:
            return TransferStep(content_of(ABANDON, None), TransferBlobs(), 0, is_last=True)
        if not self.has_begun:
            head = content_of(LARGE, (list(map(len, self._pieces)), self._content))
            return TransferStep(head, TransferBlobs(), self._letter_bytes, is_last=False)
        piece = self._pieces[self._index]
        end = self._offset + FRAGMENT_BYTES
        fragment = memoryview(piece)[self._offset : end]
        self._checksum = crc32c(fragment, self._checksums[self._index])
        blobs = TransferBlobs([fragment])
        is_last = self._index == self._last and end >= len(piece)
        if is_last:
            checksums = self._checksums.copy()
            checksums[self._index] = self._checksum
            blobs.whole = WholeMessage(self._content, self._pieces, checksums)
        return TransferStep(content_of(FRAGMENT, self._checksum, 1), blobs, len(fragment), is_last)

    def advance(self) -> None:
        """Note that the frame of `next_step` has left, and was not the last one."""
        if self.has_begun:
            self._checksums[self._index] = self._checksum
            self._offset += FRAGMENT_BYTES
        self.has_begun = True
        while self._offset >= len(self._pieces[self._index]):
            self._index += 1
            self._offset = 0

    def abandon(self) -> None:
        """Free the pieces of a message that has begun to leave. The next frame tells the receiver."""
        self.is_abandoned = True
        self._pieces = ()


def frame_of_message(content: bytes, piece_count: int) -> Frame:
    """Decode the frame within the head of a transfer. Raises one of `UNDECODABLE` unless it has one plain letter."""
    frame = decode_frame(frame_of(content))
    if len(frame.letters) != 1:
        raise ValueError("invalid header of a large message: expected exactly one message in the header")
    letter = frame.letters[0]
    if letter.count or letter.calls is not None or letter.answers is not None or letter.blobs != piece_count:
        raise ValueError("the header of a large message does not match the message's parts")
    if max(letter.kind, letter.target, letter.sender) >= len(frame.names):
        raise ValueError("invalid frame: a message refers to a name that is missing from the frame's name table")
    return frame


class Arrival:
    """A large message at its receiver, from the letter `$large` on. Its methods raise one of `UNDECODABLE`."""

    def __init__(self, head: Letter) -> None:
        self._sizes, content = _head(head.body)
        self._missing_bytes = sum(self._sizes)
        if not 0 < self._missing_bytes <= PIECES_BYTES_MAX:
            raise ValueError(
                f"cannot receive a large message: its header announces {self._missing_bytes:,} bytes; "
                f"the limit is {BULK_BYTES_MAX:,}"
            )
        self.frame = frame_of_message(content, len(self._sizes))
        self.pieces: list[bytes] = []
        self.checksums: list[int] = []
        self.held_bytes = len(content)
        self.is_wanted = True
        """False discards the fragments, and leaves the pieces empty."""
        self._buffer: io.BytesIO | None = None
        self._offset = 0  # within the piece that arrives
        self._skip_empty_pieces()

    @property
    def is_whole(self) -> bool:
        """Whether the last fragment has come."""
        return not self._missing_bytes

    def add(self, letter: Letter, blobs: Sequence[bytes]) -> None:
        """Take the next fragment. Also raises MemoryError."""
        checksum = _checksum(letter.body)
        size = self._sizes[len(self.pieces)]
        expected = min(FRAGMENT_BYTES, size - self._offset)
        if list(map(len, blobs)) != [expected]:
            raise ValueError(
                f"cannot receive a large message: a fragment of {expected:,} bytes was expected, "
                "but the one that arrived has the wrong size"
            )
        if self._buffer is None:
            self._buffer = BUFFERS.take(size if self.is_wanted else 0)
        if self.is_wanted:
            self._buffer.write(blobs[0])
            self.held_bytes += expected
        self._offset += expected
        self._missing_bytes -= expected
        if self._offset == size:
            self.pieces.append(BUFFERS.finish(self._buffer))
            self.checksums.append(checksum)
            self._buffer = None
            self._offset = 0
            self._skip_empty_pieces()

    def _skip_empty_pieces(self) -> None:
        while len(self.pieces) < len(self._sizes) and not self._sizes[len(self.pieces)]:
            self.pieces.append(b"")
            self.checksums.append(0)
