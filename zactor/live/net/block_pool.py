"""The pool of shared memory of a sender: blocks that it writes, and lends to other processes of this computer.

Fresh pages cost more than a copy, so a block is used again. But a receiver may look at its array for as long as it
likes, and a descriptor cannot be taken back. Hence two rules:

- A block is written again only when each reader has returned it. In any doubt the block is *given up*: the pool forgets
  it, and the system frees it when its last reader does.
- A block has the same readers for all its life, so nobody sees bytes that were meant for another process.

Nobody waits for a block: without one, a message travels by the socket. `shared_memory.py` has the readers' side.
"""

from __future__ import annotations

import mmap
import os
import secrets
from collections import Counter
from collections.abc import Callable, Hashable, Sequence

from zactor.kernel.connections.loans import BLOCK_ID_BYTES, HEAD_BYTES
from zactor.system import shared_memory

POOL_BYTES = 512 << 20
"""The most memory in the blocks of one process: two arrays of 256 MB, or twenty frames of 4K."""

LIMIT_SHARE = 8
"""A pool takes at most an eighth of a container's memory, which all its processes share."""

BLOCKS_MAX = 64
"""The most blocks of one process. Each takes a descriptor."""

IDLE_LOOKS_MAX = 5
"""A block that nobody has needed for so many looks is freed."""

LOOK_S = 1.0

SIZE_STEPS = 8
"""Sizes are rounded up to one of so many steps between two powers of two, so that similar arrays share blocks."""

CallLater = Callable[[float, Callable[[], None]], object]


class Block:
    """Shared memory that begins with its random `id`. Its descriptor is closed with this object. Raises OSError."""

    def __init__(self, readers: frozenset[Hashable], size: int) -> None:
        self._descriptor = -1
        self._descriptor, mapping = shared_memory.create(size)
        self.id = secrets.token_bytes(BLOCK_ID_BYTES)
        self.view = memoryview(mapping.new_holder()).cast("B")
        self.view[:BLOCK_ID_BYTES] = self.id
        self.readers = readers
        self.loans: Counter[Hashable] = Counter()  # the messages in it that each reader has not returned
        self.idle_looks = 0

    def __del__(self, close: Callable[[int], None] = os.close) -> None:
        if self._descriptor >= 0:
            close(self._descriptor)

    def fileno(self) -> int:
        """Return the descriptor by which a reader maps the block."""
        return self._descriptor


class BlockPool:
    """The blocks of one process or client. A *reader* is an object that stands for one session with a process."""

    def __init__(self, call_later: CallLater) -> None:
        self._call_later = call_later
        self._blocks: dict[bytes, Block] = {}  # by id; the one that was lent last is last
        self._size_max: int | None = None
        self._is_look_due = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert len(self._blocks) <= BLOCKS_MAX, "the number of blocks is bounded"
        assert self.size <= (self._size_max or 0) + BLOCKS_MAX * mmap.PAGESIZE, "the size of all blocks is bounded"
        for block in self._blocks.values():
            assert block.loans.keys() <= block.readers, "a block is lent only to the readers for which it was made"
            assert block.loans or self._is_look_due, "a check is planned that gives up a free block"

    @property
    def size(self) -> int:
        """The bytes of all blocks."""
        return sum(len(block.view) for block in self._blocks.values())

    def lend(self, readers: Sequence[Hashable], size: int) -> Block | None:
        """Return a block of at least `size` bytes that nobody reads now, lent to these readers; or None."""
        group = frozenset(readers)
        size = _rounded(size)
        free = [block for block in self._blocks.values() if not block.loans]
        fitting = [block for block in free if block.readers == group and size <= len(block.view) < 2 * size]
        block = fitting[-1] if fitting else self._new_block(group, size, free)  # the last one may still be in a cache
        if block is None:
            return None
        self._blocks.pop(block.id, None)
        self._blocks[block.id] = block
        block.loans.update(readers)
        block.idle_looks = 0
        return block

    def _new_block(self, readers: frozenset[Hashable], size: int, free: list[Block]) -> Block | None:
        """Make a block, in the place of the oldest free ones if need be."""
        if self._size_max is None:
            limit = shared_memory.memory_limit_bytes()
            self._size_max = POOL_BYTES if limit is None else min(POOL_BYTES, limit // LIMIT_SHARE)
        room = self._size_max + BLOCKS_MAX * mmap.PAGESIZE - self.size  # the heads of blocks do not count
        if room + sum(len(block.view) for block in free) < size or len(self._blocks) - len(free) >= BLOCKS_MAX:
            return None
        while room < size or len(self._blocks) >= BLOCKS_MAX:
            room += len(self._blocks.pop(free.pop(0).id).view)
        try:
            return Block(readers, size)
        except OSError:  # no memory, no descriptor, or a system that cannot seal
            return None

    def take_back(self, reader: Hashable, block_id: bytes, *, is_reusable: bool) -> None:
        """End one loan of a block. Unless it `is_reusable`, give the block up."""
        block = self._blocks.get(block_id)
        if block is None or reader not in block.loans:
            return
        block.loans -= Counter([reader])
        if not is_reusable:
            del self._blocks[block_id]
        elif not block.loans:
            self._look_soon()

    def forget(self, reader: Hashable) -> None:
        """Give up the blocks of a reader whose session is over. Its process may live on, and still read them."""
        self._blocks = {block.id: block for block in self._blocks.values() if reader not in block.readers}

    def clear(self) -> None:
        """Give up all blocks."""
        self._blocks = {}

    def _look_soon(self) -> None:
        if not self._is_look_due:
            self._is_look_due = True
            self._call_later(LOOK_S, self._look)

    def _look(self) -> None:
        self._is_look_due = False
        for block in [block for block in self._blocks.values() if not block.loans]:
            block.idle_looks += 1
            if block.idle_looks >= IDLE_LOOKS_MAX:
                del self._blocks[block.id]
            else:
                self._look_soon()


def _rounded(size: int) -> int:
    """Return the size of a block for `size` bytes, which include its head."""
    content = max(1, size - HEAD_BYTES)
    step = max(mmap.PAGESIZE, (1 << (content.bit_length() - 1)) // SIZE_STEPS)
    return content + -content % step + mmap.PAGESIZE
