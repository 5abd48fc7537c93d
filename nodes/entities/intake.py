"""A process receives one snapshot at a time. Pure.

A new process gets copies of many shards at once. Side by side, all those snapshots would take long, and no copy would
count until the end. One after the other, the first shard is safe early.
"""

from __future__ import annotations

CHUNK_NS = 6 * 10**9
"""The time for which a shard keeps its turn without a further chunk. The sender may have died."""


class SnapshotIntake:
    """Gives the shards of one process their turns. `received_size` counts the bytes of all chunks."""

    def __init__(self) -> None:
        self.received_size = 0
        self._shard: int | None = None
        self._until_ns = 0

    def take_turn(self, shard: int, now_ns: int) -> bool:
        """Give a shard the turn to store chunks, and return True. Return False while another shard has the turn."""
        if self._shard not in (None, shard) and now_ns < self._until_ns:
            return False
        self._shard = shard
        self._until_ns = now_ns + CHUNK_NS
        return True

    def note_chunk(self, shard: int, size: int, *, is_done: bool) -> None:
        """Note that a chunk was stored or refused. The last chunk ends the shard's turn."""
        self.received_size += size
        if is_done and self._shard == shard:
            self._shard = None
