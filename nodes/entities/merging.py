"""Decides when a copy merges, and sends and receives sorted files. A merge is the copy's way to take a snapshot.

Without snapshots the journal would grow for ever, and each start would read all of it. A Raft peer writes its state
from memory, but a shard may be larger than the memory. So a merge streams the last sorted file through the changes
since, beside all other work. Each merge writes the whole shard, so a larger shard waits for a longer journal.

Damage (`scrubbing.py`) and erased entities (`reclaiming.py`) ask for a merge earlier, by `rewrite`.
"""

from __future__ import annotations

from collections.abc import Iterator

from nodes.raft.snapshots import RaftSnapshots
from nodes.raft.storage import RaftHead
from zactor.errors import Corrupt, DiskFull
from zactor.replication.snapshot_transfer import Snapshots
from zactor.stateful.entities.store import Residue

from .interfaces import CopyHost

SHARE = 16
"""No merge begins before the journal has this part of the file's size. So merges write at most 16 times as much."""

ENTRIES_MAX = 4096
"""Entries after which a journal is merged, even if they are small: a start takes 10 µs for each."""


class ShardCutting(RaftSnapshots):
    """Links the sorted files of one copy with its log."""

    _actor: CopyHost

    def head(self) -> RaftHead:
        """Return the head of a snapshot of the table as it is now."""
        actor = self._actor
        log = self._raft.log
        index = actor.records.whole_index
        term = log.term(index)
        assert term is not None, "what was applied is in the log, or in the snapshot before"
        return self._storage.head(index, term, members=log.members_at(index), applied=actor.applied)

    def restore(self, parts: Iterator[bytes]) -> None:  # noqa: ARG002 - the rows stay in the file
        """Use the rows of the snapshot that was adopted."""
        self._actor.storage.use_adopted()


class ShardSnapshots(Snapshots[RaftHead]):
    """Merges, sends and receives the sorted files of one copy."""

    _actor: CopyHost

    def look(self) -> None:
        """Begin a merge if the journal is long or a rewrite is wanted, unless a snapshot is in progress."""
        watcher = self._actor.storage.watcher
        if watcher is not None:
            watcher.on_applied()
        super().look()

    @property
    def _is_long(self) -> bool:
        actor = self._actor
        storage = actor.storage
        enough = actor.snapshot_bytes
        if storage.grown <= max(self._due, storage.snapshot_size // SHARE):
            return False
        if actor.records.joiner.first_index:  # the next journal would have to carry the parts of an unfinished record
            return False
        if not storage.snapshot_number:
            # Shards grow alike. Without this spread, all journals of a process would peak in memory together.
            enough = enough * (actor.shard + 1) // actor.runtime.sharding.shards
        return storage.grown > enough or actor.applied_index - storage.snapshot_index > ENTRIES_MAX

    async def take(self) -> None:
        """Merge. A copy that can rejoin gives the merge up at a damaged block, until that is repaired."""
        try:
            await super().take()
        except Corrupt as error:
            self._due = self._storage.grown + self._actor.snapshot_bytes
            self._actor.log.warning("snapshot_failed", because=str(error))
        self._actor.block_damage.on_changed()

    async def _write(self) -> int:
        watcher = self._actor.storage.watcher
        if watcher is None:
            return await super()._write()
        try:
            index = await super()._write()
        except (DiskFull, Corrupt) as error:
            watcher.after_merge(str(error))
            raise
        watcher.after_merge("")
        return index

    async def _write_now(self) -> int:
        actor = self._actor
        storage = self._actor.storage
        self._must_rewrite = False
        grown = storage.grown
        table = storage.table
        if storage.watcher is not None:
            await storage.watcher.before_merge()
        await storage.prepare()
        try:
            async with actor.saving.hold():
                residue = table.residue
                head = self._log.head()
                changes, row_keys = table.begin_merge()
                await self._log.switch(head)
            await storage.merge(head, changes, row_keys)
        finally:
            table.give_up_merge()
        if residue is Residue.PURGED:
            # A copy that lags gets the new file. The entries would bring the bytes into its journal and the recordings.
            actor.core.compact(head.index)
        else:
            self._log.compact(head.index)
        because = f"journal of {grown} bytes"
        rule = self._log.rule
        actor.log.info("snapshot_taken", index=head.index, bytes=storage.snapshot_size, because=because, rule=rule)
        return head.index
