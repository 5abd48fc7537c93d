"""Decides when a copy merges, and sends and receives sorted files. A merge is the copy's way to take a snapshot.

Without snapshots the journal would grow for ever, and each start would read all of it. A Raft peer writes its state
from memory, but a shard may be larger than the memory. So a merge streams the last sorted file through the changes
since, beside all other work. Each merge writes the whole shard, so a larger shard waits for a longer journal.

Damage (`scrubbing.py`) and erased entities (`residue.py`) ask for a merge earlier, by `rewrite`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from nodes.raft.core import Raft
from nodes.raft.snapshots import RaftSnapshots
from nodes.raft.storage import RaftHead
from zactor.errors import Corrupt, DiskFull
from zactor.replication.log.snapshot_transfer import Cutting, Snapshots
from zactor.replication.member import Member
from zactor.stateful.entities.store import Residue

from .records import RecordService
from .storage import ShardStorage

SHARE = 16
"""No merge begins before the journal has this part of the file's size. So merges write at most 16 times as much."""

ENTRIES_MAX = 4096
"""Entries after which a journal is merged, even if they are small: a start takes 10 µs for each."""


class ShardCutting(RaftSnapshots):
    """Links the sorted files of one copy with its log."""

    def __init__(self, copy: Member[Raft], storage: ShardStorage, records: RecordService) -> None:
        super().__init__(copy, storage)
        self._copy = copy
        self._files = storage
        self._records = records

    def head(self) -> RaftHead:
        """Return the head of a snapshot of the table as it is now."""
        log = self._copy.core.log
        index = self._records.whole_index
        term = log.term(index)
        assert term is not None, "what was applied is in the log, or in the snapshot before"
        return self._files.head(index, term, members=log.members_at(index), applied=self._copy.applied)

    def restore(self, parts: Iterator[bytes]) -> None:  # noqa: ARG002 - the rows stay in the file
        """Use the rows of the snapshot that was adopted."""
        self._files.use_adopted()


class ShardSnapshots(Snapshots[RaftHead]):
    """Merges, sends and receives the sorted files of one copy.

    `Snapshots` owns all state: whether a merge runs, is wanted, or waits after a failure. This class only fills the
    extension points that the base names.
    """

    retried_errors = (DiskFull, Corrupt)

    def connect(
        self,
        copy: Member[Raft],
        shard: int,
        shards: int,
        storage: ShardStorage,
        records: RecordService,
        after_merge: Callable[[], None],
    ) -> None:
        """Take the collaborators, before any other call: `MemberParts` creates this object without them."""
        self._copy = copy
        self._files = storage
        self._records = records
        self._shard = shard
        self._shards = shards  # of the node
        self._after_merge = after_merge  # hears of the end of each `take`, also of one that has failed

    def look(self) -> None:
        """Begin a merge if the journal is long or a rewrite is wanted, unless a snapshot is in progress."""
        watcher = self._files.watcher
        if watcher is not None:
            watcher.on_applied()
        super().look()

    @property
    def is_journal_long(self) -> bool:
        """Whether the journal is worth a merge, and ends with a whole record."""
        storage = self._files
        if storage.grown <= storage.snapshot_size // SHARE:
            return False
        if self._records.joiner.first_index:  # the next journal would have to carry the parts of an unfinished record
            return False
        enough = self._copy.snapshot_bytes
        if not storage.snapshot_number:
            # Shards grow alike. Without this spread, all journals of a process would peak in memory together.
            enough = enough * (self._shard + 1) // self._shards
        return storage.grown > enough or self._records.applied_index - storage.snapshot_index > ENTRIES_MAX

    async def take(self) -> None:
        """Merge. A copy that can rejoin gives the merge up at a damaged block, until that is repaired."""
        await super().take()
        self._after_merge()

    def on_written(self, failure: str) -> None:
        """Tell the watcher that a merge has ended."""
        watcher = self._files.watcher
        if watcher is not None:
            watcher.after_merge(failure)

    async def write_state(self, log: Cutting[RaftHead]) -> int:
        """Merge the table's changes into the next sorted file, and return its index. Raises `DiskFull`, `Corrupt`."""
        storage = self._files
        self.take_over_rewrites()
        table = storage.table
        if storage.watcher is not None:
            await storage.watcher.before_merge()
        await storage.prepare()
        try:
            async with self._copy.saving.hold():  # nothing is applied meanwhile, so the head fits the table
                head = log.head()
                pending = table.begin_merge()
                await log.switch(head)
            await storage.merge(head, pending)
        finally:
            table.give_up_merge()  # this does nothing after a merge that has ended
        if pending.residue is Residue.PURGED:
            # A copy that lags gets the new file. The entries would bring the bytes into its journal and the recordings.
            self._copy.core.compact(head.index)
        else:
            log.compact(head.index)
        return head.index
