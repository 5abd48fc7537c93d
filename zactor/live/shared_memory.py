"""Gives the kernel of a live process or client its shared memory: a pool to write, and the blocks of others to read."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import weakref
from collections.abc import Callable

from zactor.kernel.connections.loans import BLOCK_ID_BYTES
from zactor.live.block_pool import IDLE_LOOKS_MAX, LOOK_S, BlockPool, CallLater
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


class BorrowedBlocks:
    """Maps the blocks whose descriptors come to one process or client, and notices when a message in one is gone.

    A block may go back to its sender only when nothing can see it any more. Counting the users' slices and threads by
    hand would miss one. So each message gets a new *holder* of the block's buffer, to which every array and slice
    refers, and Python's own count of references says when the last one is gone.

    That count knows nothing of a forked child. So a block that was held during a fork is returned as not reusable.
    """

    def __init__(self, call_later: CallLater) -> None:
        self._call_later = call_later
        self._mappings: dict[bytes, shared_memory.Mapping] = {}  # by id; the one that came last is last
        self._idle_looks: dict[bytes, int] = {}
        self._is_look_due = False

    def add(self, descriptor: int) -> None:
        """Map the block of a descriptor that has come, and close the descriptor. `read` reports a failure."""
        try:
            block_id = os.pread(descriptor, BLOCK_ID_BYTES, 0)
            mapping = self._mappings.pop(block_id, None) or shared_memory.attach(descriptor)
        except OSError:
            return
        finally:
            os.close(descriptor)
        self._mappings[block_id] = mapping
        self._idle_looks[block_id] = 0
        if len(self._mappings) > MAPPINGS_MAX:
            self._drop(next(iter(self._mappings)))
        self._look_soon()

    def read(self, block_id: bytes, on_gone: Callable[[bool], None]) -> memoryview | None:
        """Return a read-only view of a block, or None if the block could not be mapped.

        When nothing refers to the view any more, `on_gone(is_reusable)` is called, in any thread and at any moment.
        """
        mapping = self._mappings.get(block_id)
        if mapping is None:
            return None
        holder = mapping.new_holder()
        finalizer = weakref.finalize(holder, _gone, on_gone, _FORKS.ended, os.getpid())
        finalizer.atexit = False  # an array may be in use until the very end
        return memoryview(holder).cast("B").toreadonly()

    def clear(self) -> None:
        """Unmap all blocks, each as soon as no array is left in it."""
        self._mappings = {}
        self._idle_looks = {}

    def _drop(self, block_id: bytes) -> None:
        del self._mappings[block_id]
        del self._idle_looks[block_id]

    def _look_soon(self) -> None:
        if self._mappings and not self._is_look_due:
            self._is_look_due = True
            self._call_later(LOOK_S, self._look)

    def _look(self) -> None:
        """Forget the blocks that have brought no message for a while, so that the system can free them."""
        self._is_look_due = False
        for block_id in list(self._mappings):
            self._idle_looks[block_id] += 1
            if self._idle_looks[block_id] >= IDLE_LOOKS_MAX:
                self._drop(block_id)
        self._look_soon()


def _gone(on_gone: Callable[[bool], None], forks_ended: int, pid: int) -> None:
    """Report that a holder is gone. It is reusable if each fork had ended before the holder was made."""
    if os.getpid() == pid:
        on_gone(forks_ended == _FORKS.begun)
