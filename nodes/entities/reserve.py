"""The reserve: a file of zeros whose space lets a process erase entities when its disk is full.

To free space takes space first. An erasure is an entry of the journal, and a merge writes the next file before it
removes the last one. To overwrite rows in place would need none, but a crash could then tear the rows beside them.

The reserve has the size of the process's largest shard, and a margin for journals. Other writers would take a large
free space at once. So the reserve shrinks in small portions, each just before the write that needs the space.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

from zactor.actor import Actor
from zactor.errors import DiskFull
from zactor.world import RESERVE_FILE, Append, DiskOperation, Size, Truncate

MARGIN_MIN = 16 << 10
MARGIN_MAX = 1 << 20
"""The bounds of the margin: the bytes for journals, in addition to the bytes for a merge."""

PORTIONS = 8
"""The parts in which the margin is given to journals. A part of `MARGIN_MAX` holds their zeros ahead twice."""

PIECE_SIZE = 1 << 20
"""Bytes by which the file grows in one write."""


class DiskReserve:
    """The reserve of one process of a node. `for_merge` counts the bytes that are kept for a merge."""

    def __init__(self, owner: Actor, snapshot_bytes: int) -> None:
        self._owner = owner
        self._folder = owner._cell.folder
        self.margin = min(max(snapshot_bytes, MARGIN_MIN), MARGIN_MAX)
        self.portion = self.margin // PORTIONS
        self.for_merge = 0
        self.size = 0
        self._given = 0  # bytes that were given, and not taken back

    async def open(self) -> None:
        """Find the size that the last start has left."""
        self.size = await _operate(self._owner, Size(self._folder, RESERVE_FILE)) or 0

    @property
    def missing(self) -> int:
        """The bytes that the file lacks; negative if the file is too large."""
        return self.for_merge + self.margin - self.size

    @property
    def is_used(self) -> bool:
        """Whether a full disk has needed a part of the file, which has not come back."""
        return self._given > 0 and self.missing > 0

    def cover(self, largest_size: int) -> None:
        """Follow the size of the largest shard, with some slack, so that the file seldom changes."""
        slack = largest_size // PORTIONS + self.portion
        if not largest_size <= self.for_merge <= largest_size + 2 * slack:
            self.for_merge = largest_size + slack

    async def give(self, writer: Actor, size: int, *, keeps: int = 0) -> bool:
        """Free up to `size` bytes of the disk, but none of the last `keeps`. Return whether any were freed."""
        size = min(size, self.size - keeps)
        if size <= 0:
            return False
        self.size -= size
        self._given += size
        await _operate(writer, Truncate(self._folder, RESERVE_FILE, self.size))
        return True

    async def resize(self) -> None:
        """Bring the file to the wanted size, without filling the disk. Of scarce space, only take back given bytes."""
        owner = self._owner
        if self.missing < 0:
            await self.give(owner, -self.missing)
            self._given = 0
            return
        free = await owner.disk.free_bytes()
        left = self.missing
        if free < left + self.portion:
            left = min(left, self._given, free - self.portion)
        while left > 0:
            piece = min(left, PIECE_SIZE)
            left -= piece
            self.size += piece  # before the write, since a `give` meanwhile comes behind it
            self._given = max(0, self._given - piece)
            try:
                await _operate(owner, Append(self._folder, RESERVE_FILE, bytes(piece)))
            except DiskFull:
                await self.open()
                return


def _operate(actor: Actor, operation: DiskOperation) -> Awaitable[Any]:
    """Do an operation on a file of zactor itself, which `actor.disk` would refuse. No sync includes the file."""
    return actor._cell.kernel.waits.operate(actor._cell, operation, None)
