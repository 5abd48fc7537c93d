"""Tracks whether a file server has all the chunks that it should have, so that `zactor ps` can show a gap.

A server whose folder was lost, or was replaced by an older copy, has had a *setback* (`zactor.storage.setbacks`). The
server cannot know which chunks are missing. The metadata server finds them, has them copied, and reports the remaining
number in each survey. The setback ends when that number is 0.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.storage.setbacks import clear_setback, read_setback

if TYPE_CHECKING:
    from zactor.actor import Actor

    from .store import ChunkStore

_WARNINGS = {"lost": "state_lost", "older": "state_outdated"}
"""The early warning for each setback that makes a server `degraded`. After `restore` no chunk should be missing."""


class FolderCompleteness:
    """A file server's knowledge of whether its folder was lost or older, and of how many chunks are still missing."""

    def __init__(self, actor: Actor, store: ChunkStore) -> None:
        self._actor = actor
        self._store = store
        self.setback = ""  # the cause of the setback, until the server has all its chunks again
        self.lacking = 0  # how many chunks the metadata server misses here
        self._lacks_undamaged = False  # more chunks are missing than are known to be damaged
        self._is_surveyed = False  # a survey has come since the start, or since `on_other_store`

    async def open(self) -> None:
        """Read whether the launcher has found the server's folder lost or older, and log a warning if so."""
        setback = await read_setback(self._actor)
        if setback is not None:
            self.setback = setback.cause
            self._actor.log.warning(
                "folder_behind",
                cause=setback.cause,
                because="the data folder was lost or is outdated; missing chunks will be copied from other servers",
            )

    def on_other_store(self) -> None:
        """Mark the server's folder as lost or older, since the metadata server remembers another folder."""
        self.setback = "older" if self._store.holdings.count else "lost"
        self._is_surveyed = False

    async def on_survey(self, lacking: int | None) -> None:
        """Note how many chunks the metadata server says this server lacks. At 0 the folder counts as complete again.

        The first survey's number is ignored. Raises `DiskFull`.
        """
        is_first = not self._is_surveyed
        self._is_surveyed = True
        if is_first or lacking is None:  # the first survey's number may describe the folder before the setback
            return
        self.lacking = lacking
        self._lacks_undamaged = lacking > len(self._store.damaged)
        if self.setback and not lacking:
            self.setback = ""
            self._actor.log.info("folder_complete", chunks=self._store.holdings.count)
            await clear_setback(self._actor)

    def warnings(self) -> dict[str, str]:
        """Return an early warning if chunks are missing or may be missing, or else nothing."""
        if self.lacking:
            text = (
                f"it lacks {self.lacking} chunks, and copies those that other servers have; for the rest put its "
                "folder back, or remove the files that zactor fs fsck names"
            )
        elif self.setback:
            text = "its folder was lost or older, and the metadata server is checking which chunks it lacks"
        else:
            return {}
        name = _WARNINGS.get(self.setback, "state_outdated" if self._lacks_undamaged else "chunks_missing")
        return {name: text}
