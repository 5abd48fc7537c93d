"""Gives the kernel of a live process or client its shared memory: a pool to write, and the blocks of others to read."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import weakref
from collections import deque
from collections.abc import Callable
from typing import Any

from zactor.kernel.connections.loans import BLOCK_ID_BYTES
from zactor.live.net.block_pool import IDLE_LOOKS_MAX, LOOK_S, BlockPool, CallLater
from zactor.system import shared_memory

SWITCH = "ZACTOR_SHARED_MEMORY"
"""With the value `no` in its environment, a process neither lends nor reads shared memory."""


class LiveSharedMemory:
    """The `SharedMemory` of a live world. `reaches` says whether descriptors can be sent to a process.

    `is_armed` says whether the kernel's next pass is planned or runs, and `run_pass` runs one.
    """

    def __init__(
        self, reaches: Callable[[str], bool], is_armed: Callable[[], bool], run_pass: Callable[[], None]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._is_armed = is_armed
        self._run_pass = run_pass
        self.reaches = reaches
        self.pool = BlockPool(self._loop.call_later)
        self.borrowed = BorrowedBlocks(self._loop.call_later)
        _ALL.add(self)

    def wake(self) -> None:
        """Make sure that the kernel ends a pass soon. Any thread may call this, at any moment."""
        if threading.get_ident() != self._thread or not self._is_armed():
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._run_pass)

    def close(self) -> None:
        """Free all blocks. Arrays that are still in use stay valid, here and in other processes."""
        self.pool.clear()
        self.borrowed.clear()


_ALL: weakref.WeakSet[LiveSharedMemory] = weakref.WeakSet()


def _close_all() -> None:
    """Free the blocks in a forked child, which would else keep them for all its life."""
    for each in list(_ALL):
        each.close()


os.register_at_fork(after_in_child=_close_all)


# --- the blocks of other processes' pools: `block_pool.py` is the senders' side
MAPPINGS_MAX = 1024
"""The most blocks that stay mapped for their next messages. Mapping a block again costs a fault for each 64 KiB."""

WAITING_MAX = 64
"""The most descriptors of a block whose frames have not been read. A block may serve several letters to a process."""


class _Forks:
    """Counts the forks of this process. Another thread may run between the two hooks of a fork."""

    def __init__(self) -> None:
        self.begun = 0
        self.ended = 0

    def begin(self) -> None:
        self.begun += 1

    def end(self) -> None:
        self.ended += 1


_FORKS = _Forks()
os.register_at_fork(before=_FORKS.begin, after_in_parent=_FORKS.end, after_in_child=_FORKS.end)


class _BorrowedBlock:
    """The memory of one block in this process."""

    def __init__(self) -> None:
        self.waiting: deque[shared_memory.Mapping | bytearray] = deque(maxlen=WAITING_MAX)  # for unread messages
        self.used: tuple[shared_memory.Mapping, weakref.ref[Any]] | None = None  # by the last message, and its holder
        self.idle_looks = 0

    def take_used(self) -> shared_memory.Mapping | None:
        """Return the mapping of the last message, if nothing sees it any more and it has no written page."""
        if self.used is None:
            return None
        mapping, holder = self.used
        self.used = None
        return mapping if holder() is None and not mapping.may_be_written() else None


class BorrowedBlocks:
    """Maps the blocks whose descriptors come to one process or client, and notices when a message in one is gone.

    A block may go back to its sender only when nothing can see it any more. Counting the users' slices and threads by
    hand would miss one. So each message gets a new *holder* of the block's buffer, to which every array and slice
    refers, and Python's own count of references says when the last one is gone.

    That count knows nothing of a forked child. So a block that was held during a fork is returned as not reusable.

    C code ignores numpy's flag, and writes. So a mapping is private, and serves one message at a time. A written page
    would hide the block's next message, which therefore gets a new mapping.
    """

    def __init__(self, call_later: CallLater) -> None:
        self._call_later = call_later
        self._blocks: dict[bytes, _BorrowedBlock] = {}  # by id; the one that came last is last
        self._is_look_due = False

    def add(self, descriptor: int) -> None:
        """Map the block of a descriptor that has come, and close the descriptor. `read` reports a failure."""
        try:
            block = self._block(os.pread(descriptor, BLOCK_ID_BYTES, 0))
            block.waiting.append(block.take_used() or shared_memory.attach(descriptor))
        except OSError:
            return
        finally:
            os.close(descriptor)

    def add_copy(self, content: bytearray) -> None:
        """Take the content of a block, which has come in the place of its descriptor."""
        self._block(bytes(content[:BLOCK_ID_BYTES])).waiting.append(content)

    def read(self, block_id: bytes, on_gone: Callable[[bool], None]) -> memoryview | None:
        """Return a view of a block, whose changes nobody else sees; or None if the block could not be mapped.

        When nothing can see the block through it any more, `on_gone(is_reusable)` is called, in any thread and at any
        moment.
        """
        block = self._blocks.get(block_id)
        if block is None:
            return None
        memory = block.waiting.popleft() if block.waiting else block.take_used()  # a descriptor may find no room
        if memory is None:
            return None
        if isinstance(memory, bytearray):
            on_gone(True)
            return memoryview(memory)
        holder = memory.new_holder()
        block.used = memory, weakref.ref(holder)
        finalizer = weakref.finalize(holder, _gone, on_gone, _FORKS.ended, os.getpid())
        finalizer.atexit = False  # an array may be in use until the very end
        return memoryview(holder).cast("B")

    def clear(self) -> None:
        """Unmap all blocks, each as soon as no array is left in it."""
        self._blocks = {}

    def _block(self, block_id: bytes) -> _BorrowedBlock:
        """Return the entry of a block that brings a message now."""
        block = self._blocks.pop(block_id, None) or _BorrowedBlock()
        block.idle_looks = 0
        self._blocks[block_id] = block
        if len(self._blocks) > MAPPINGS_MAX:
            del self._blocks[next(iter(self._blocks))]
        self._look_soon()
        return block

    def _look_soon(self) -> None:
        if self._blocks and not self._is_look_due:
            self._is_look_due = True
            self._call_later(LOOK_S, self._look)

    def _look(self) -> None:
        """Forget the blocks that have brought no message for a while, so that the system can free them."""
        self._is_look_due = False
        for block_id, block in list(self._blocks.items()):
            block.idle_looks += 1
            if block.idle_looks >= IDLE_LOOKS_MAX:
                del self._blocks[block_id]
        self._look_soon()


def _gone(on_gone: Callable[[bool], None], forks_ended: int, pid: int) -> None:
    """Report that a holder is gone. It is reusable if each fork had ended before the holder was made."""
    if os.getpid() == pid:
        on_gone(forks_ended == _FORKS.begun)
