"""Scrubbing: a file server reads all its chunks in the background, to find damage in files that nobody reads (GFS 5.2).

Unnoticed damage is dangerous: the metadata server counts the bad copy, while the good copies may fail one by one. The
scrubber only reads. `ChunkStore.read` quarantines a damaged chunk, and the next survey reports the chunk for a heal.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..messages import BLOCK_SIZE, BUCKETS, PAGE_SIZE_MAX, READ_SIZE

if TYPE_CHECKING:
    from .binding import BindingGuard
    from .store import ChunkStore

SCRUB_SIZE = 4 << 20
"""The bytes that a step of scrubbing verifies."""

SCRUB_PAUSE_MAX_S = 3_600.0
"""The longest pause between two steps, so that an almost empty server notices in time that it has got more chunks."""


class Scrubber:
    """Verifies all chunks of a store in an endless round of small steps: by bucket, then by id, then by offset."""

    def __init__(self, store: ChunkStore, guard: BindingGuard, first_bucket: int) -> None:
        self._store = store
        self._guard = guard
        # The next step begins in this bucket, at the first chunk with this id or a higher id, and at this offset.
        self._bucket = first_bucket
        self._chunk = 0
        self._offset = 0

    def pause_s(self, round_ns: int) -> float:
        """Return the pause before the next step, such that a round over all chunks takes at most `round_ns`."""
        holdings = self._store.holdings
        steps = 1 + (holdings.used + holdings.count * BLOCK_SIZE) // SCRUB_SIZE
        return min(round_ns / steps / 1e9, SCRUB_PAUSE_MAX_S)

    async def step(self) -> None:
        """Read and verify about the next `SCRUB_SIZE` bytes of stored chunks. The store quarantines a damaged chunk.

        After each round over all chunks, the files with the folder's identity are written again.
        """
        left = SCRUB_SIZE
        for _ in range(BUCKETS + 1):
            for chunk in self._store.holdings.ids(self._bucket, self._chunk - 1, PAGE_SIZE_MAX):
                left -= await self._verify(chunk, left)
                if left <= 0:
                    return
            self._bucket = (self._bucket + 1) % BUCKETS
            self._chunk = 0
            if self._bucket == 0 and not self._guard.refusal:
                await self._guard.save()  # the files of the binding can rot, too

    async def _verify(self, chunk: int, left: int) -> int:
        """Verify about `left` bytes of a chunk, from where the last step ended. Return the cost in bytes."""
        if chunk != self._chunk:
            self._offset = 0
        location = self._store.holdings.get(chunk)
        cost = 0
        while location is not None and self._offset < location.size:
            if cost >= left:
                self._chunk = chunk
                return cost
            if not await self._store.verify(chunk, self._offset):
                break
            # A chunk must cost at most its size and a block, as `pause_s` assumes, or a round would take too long.
            cost += max(BLOCK_SIZE, min(READ_SIZE, location.size - self._offset))
            self._offset += READ_SIZE
        self._chunk = chunk + 1
        self._offset = 0
        return cost
