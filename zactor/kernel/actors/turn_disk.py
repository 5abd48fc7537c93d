"""Lets an ordinary actor write and sync within its turn, which spares it the turn of `on_synced`."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell
    from zactor.world import Write


class TurnDisk:
    """The `QuickDisk` of one actor. Its recording notes which writes were done at once, so a replay does the same."""

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self.folder = cell.folder

    def write_synced(self, write: Write) -> bool:
        """Send the actor's messages so far, and write and sync. Call this in `on_turn_end`.

        After False, write by `Disk`, and do not try again in this turn: a recording has only the writes that were done.
        """
        kernel = self._cell.kernel
        is_done = kernel.surroundings.write_synced(self._cell, write)
        if is_done:
            kernel.observers.operation(self._cell, 0, write)
        return is_done

    def send_now(self) -> None:
        """Send the actor's messages without waiting for the end of the turn. Call this only after a write was done."""
        self._cell.kernel.peers.flush()
