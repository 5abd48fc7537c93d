"""The part of a process in a purge: reports when the copies are clean, and removes recordings.

The log of a shard tells the copies to merge. But a process without a copy may have recorded the entity too, as a former
leader or by passing a message on. So the order to remove recordings does not travel in a log. Each process reports the
stamp of the last purge, and a process that was away finds a higher stamp in the reports of others.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from zactor.actor import Actor
from zactor.errors import Corrupt, DiskFull
from zactor.message import Message
from zactor.replication.log.logfiles import TAKEN
from zactor.stateful.entities.store import recordings_of
from zactor.stateful.erasing.messages import CheckPurge, PurgeProgress, PurgeRecordings
from zactor.stateful.erasing.recordings import remove_other_recordings
from zactor.world import List

from .copyfolder import GIVEN_UP, REPLACED
from .notes import read_note, write_note
from .placement_file import PlacementFile
from .reclaiming import Reclaimer
from .reviews import ReviewSchedule

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell

PURGED = "purged"
"""The file with the stamp of the last purge."""

CATCH_UP_S = 2.0
"""The delay before a missed purge is made up. A process that was paused first records the frames that have waited."""


class CatchUpOnPurge(Message[None]):
    """A timer message: other processes have reported this stamp. A process that `is_new` has nothing from before."""

    stamp: int
    is_new: bool


@dataclass(eq=False, repr=False)
class ProcessPurges:
    """The purges of one process. Call `open` first. The placement answers `CatchUpOnPurge` with `catch_up`."""

    _placement: Actor
    _cell: Cell  # of the placement
    _node: str
    _file: PlacementFile
    _reviews: ReviewSchedule
    _reclaimer: Reclaimer

    def __post_init__(self) -> None:
        self.stamp = 0  # of the last purge for which the recordings were removed; the process reports it
        self._heard = 0  # the highest stamp for which a `CatchUpOnPurge` was set

    async def open(self) -> None:
        """Read the stamp. With a damaged stamp the process purges once too often, which does no harm."""
        with suppress(Corrupt):
            self.stamp = await read_note(self._placement.disk, PURGED, int) or 0

    def hear(self, stamp: int) -> None:
        """Take the stamp from the report of another process."""
        file = self._file
        if stamp > max(self.stamp, self._heard):
            self._heard = stamp
            is_new = not file.memory.genesis and not file.memory.is_lost and file.setback is None
            self._placement.after(CATCH_UP_S, CatchUpOnPurge(stamp=stamp, is_new=is_new))

    async def catch_up(self, message: CatchUpOnPurge) -> None:
        """Make up for a purge whose caller has not reached this process."""
        if message.stamp <= self.stamp:
            return
        if message.is_new:
            await self._remember(message.stamp)
        else:
            await self._purge_recordings(message.stamp)

    async def serve(self, message: CheckPurge | PurgeRecordings) -> PurgeProgress:
        """Answer the caller of a purge."""
        if isinstance(message, CheckPurge):
            return await self._check(message.indexes)
        failures = await remove_other_recordings(self._cell, self._node) if message.is_for_all else []
        own = await self._purge_recordings(max(message.stamp, self.stamp + 1))  # the caller's clock may be behind
        return msgspec.structs.replace(own, blocked=(*own.blocked, *failures))

    async def _purge_recordings(self, stamp: int) -> PurgeProgress:
        placement = self._placement
        recordings = recordings_of(placement)
        failures: list[str] = []
        aside: list[str] = []
        if recordings is not None:
            failures += recordings.begin_anew()
            failures += await placement.in_thread(recordings.remove_all)
            aside = await placement.in_thread(recordings.states_aside, self._node)
        if failures:
            placement.log.error("recordings_not_purged", because=failures[0])
        else:
            placement.log.info("recordings_purged")
            await self._remember(stamp)
        return PurgeProgress(blocked=tuple(failures), elsewhere=tuple(aside))

    async def _remember(self, stamp: int) -> None:
        self.stamp = max(self.stamp, stamp)
        self._reviews.note_change()
        with suppress(DiskFull):  # the reports still have it, until this process ends
            await write_note(self._placement.disk, PURGED, self.stamp)

    async def _check(self, indexes: dict[int, int]) -> PurgeProgress:
        cell = self._cell
        waits = []
        blocked = []
        elsewhere = []
        for shard, index in indexes.items():
            residue = self._reclaimer.residue_of(shard)
            if residue is None:
                waits.append(f"its copy of shard {shard} starts")
                continue
            listing = List(residue.folder, "")
            folder = f"state/{listing.folder}"
            because = residue.obstacle_to_purge(index)
            if residue.has_damaged_blocks:
                elsewhere.append(f"the damaged blocks in {folder}, which cannot be rewritten")
            for name in await cell.kernel.waits.operate(cell, listing, None):
                if name.startswith(GIVEN_UP):
                    blocked.append(f"{folder}/{name} is a copy that was given up; remove that folder")
                elif name.startswith(REPLACED) or name == TAKEN:
                    because = because or "is being replaced"
            if because:
                waits.append(f"its copy of shard {shard} {because}")
        return PurgeProgress(tuple(waits), tuple(blocked), tuple(elsewhere))
