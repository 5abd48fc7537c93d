"""Gives the kernel of a live process or client its shared memory: a pool to write, and the blocks of others to read."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import weakref
from collections.abc import Callable

from zactor.live.block_pool import BlockPool
from zactor.live.borrowed_blocks import BorrowedBlocks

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
