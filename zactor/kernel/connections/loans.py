"""The letters by which a message travels in a block of shared memory, and what a kernel needs of that memory. Pure.

    $shared    on the bulk lane, with the block's descriptor beside its frame: the block's id, the sizes and checksums
               of the pieces in the block, and the frame that the message would have without these pieces
    $release   on the control lane: nothing at the receiver can see that message any more

A `$shared` without a message is returned at once. The first one of a session tries whether the receiver can read
blocks.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Annotated, Protocol

import msgspec

from zactor.kernel.connections.fragments import Checksum, Sizes, TransferBlobs, TransferStep, WholeMessage, content_of

SHARED = "$shared"
RELEASE = "$release"

REUSABLE, HELD_BY_FORK, UNREADABLE = range(3)
"""The states in which a `$release` returns a block."""

BLOCK_ID_BYTES = 16

HEAD_BYTES = 64
"""A block begins with its id. Its first piece begins here, and each further one at a multiple of this."""


class SharedHead(msgspec.Struct, array_like=True):
    """The body of a `$shared`. `content` is empty if the block has no message."""

    block_id: Annotated[bytes, msgspec.Meta(max_length=BLOCK_ID_BYTES)]
    sizes: Sizes = []
    checksums: list[Checksum] = []
    content: bytes = b""


class LentBlock(Protocol):
    """A block of this process's pool."""

    id: bytes
    view: memoryview

    def fileno(self) -> int: ...


class Lender(Protocol):
    """The pool of this process: `zactor/live/net/block_pool.py`."""

    def lend(self, readers: Sequence[Hashable], size: int) -> LentBlock | None: ...
    def take_back(self, reader: Hashable, block_id: bytes, *, is_reusable: bool) -> None: ...
    def forget(self, reader: Hashable) -> None: ...


class Borrower(Protocol):
    """The blocks of other processes: `zactor/live/net/shared_memory.py`."""

    def read(self, block_id: bytes, on_gone: Callable[[bool], None]) -> memoryview | None: ...


class SharedMemory(Protocol):
    """The shared memory of a world that has any: `zactor/live/net/shared_memory.py`."""

    reaches: Callable[[str], bool]

    @property
    def pool(self) -> Lender: ...
    @property
    def borrowed(self) -> Borrower: ...
    def wake(self) -> None: ...


def places_of(sizes: Iterable[int]) -> list[slice]:
    """Return where pieces of these sizes lie in a block."""
    places = []
    end = HEAD_BYTES
    for size in sizes:
        start = end + -end % HEAD_BYTES
        end = start + size
        places.append(slice(start, end))
    return places


class SharedPieces(tuple[bytes, ...]):
    """The pieces of a message as views of the `block` into which they were copied."""

    block: LentBlock
    checksums: list[int]


class SharedDeparture:
    """A message in a block at its sender, used like a `Departure`. Its only frame counts with its whole size."""

    has_begun = True  # the block is lent, so a frame has to leave in any case

    def __init__(self, block: LentBlock, message: WholeMessage | None = None, size: int = 0) -> None:
        self._block = block
        self._message = message
        self._size = size

    @property
    def is_abandoned(self) -> bool:
        """Whether the block goes without a message."""
        return self._message is None

    def next_step(self) -> TransferStep:
        """Return the frame."""
        blobs = TransferBlobs()
        blobs.whole = self._message
        blobs.file = self._block
        head = SharedHead(self._block.id)
        if self._message is not None:
            content, pieces, checksums = self._message
            head = SharedHead(self._block.id, list(map(len, pieces)), list(checksums), content)
        return TransferStep(content_of(SHARED, head), blobs, self._size, is_last=True)

    def abandon(self) -> None:
        """Withdraw the message."""
        self._message = None
        self._size = 0
