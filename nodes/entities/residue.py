"""The deadline by which a merge takes erased entities and former values out of the files of one copy.

A journal only grows, and a sorted file never changes. So the bytes of an erased entity stay until the next merge, and a
quiet shard would never make one. To merge after each erasure would write a whole shard for one row. Instead, the first
erasure since a merge sets a deadline, and one merge serves all erasures until then. Any other change may have replaced
a value, and sets a later deadline: most shards merge before that anyway.

No deadline is stored. A copy that starts, or that was away, meets the erasures again when it applies its log.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from nodes.raft.core import Raft
from nodes.raft.storage import RaftHead
from zactor.backoff import Backoff
from zactor.errors import DiskFull
from zactor.replication.log.diskspace import DiskSpace
from zactor.replication.log.snapshot_transfer import Snapshots
from zactor.replication.member import Member
from zactor.stateful.entities.store import Residue
from zactor.stateful.erasing.erasures import AFTER_START_NS, PARTS

from .condition import CopyCondition
from .records import RecordService
from .reserve import DiskReserve
from .storage import ShardStorage

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell

SECOND_NS = 10**9

DELAY_NS_MIN = 30 * SECOND_NS
RATE = 64 << 10
"""Bytes a second. A small shard merges before the deadline: after `DELAY_NS_MIN` plus the size divided by this rate."""

RETRY_PAUSES_NS = Backoff(SECOND_NS // 2, 30 * SECOND_NS)
"""The pauses before a merge is tried again, or the reserve is, after that has failed."""

FULL_NS = SECOND_NS // 2
"""The time between two reviews while a disk is full. A journal tries to write twice meanwhile."""

PAGE_SIZE = 4 << 10
"""File systems count space in pages, so a write may need this many further bytes."""


class MergePlanner(Protocol):
    """Decides which copy of a process merges when. Both methods are called in turns of the copies."""

    def review_at(self, due_ns: int) -> None:
        """Call `plan` of each copy at that time or before, and `start_merge` of a copy that is due."""

    def on_merged(self) -> None:
        """Note that a merge has ended or failed."""


@dataclass(eq=False, repr=False)
class CopyResidue:
    """The deadline of one copy, and the `MergeWatcher` of the copy's files. Create it when the folder has been read."""

    copy: Member[Raft]
    _cell: Cell  # of the copy
    shard: int
    _erase_within_ns: int
    _storage: ShardStorage
    _records: RecordService
    _snapshots: Snapshots[RaftHead]
    _disk_space: DiskSpace
    _condition: CopyCondition
    _reserve: DiskReserve
    _planner: MergePlanner

    def __post_init__(self) -> None:
        self._kernel = self._cell.kernel
        self.folder = self._cell.folder  # the copy's folder, below `state`
        self.is_merging = False
        self.merging = Residue.NONE  # the residue that the running merge removes
        self.merged_index = self._storage.snapshot_index  # the erasures up to this entry have left all files
        self.failure = ""  # of the last merge
        self.planned = Residue.NONE  # the residue of the table at the last `plan`
        self._due_ns: int | None = None  # for the erasures that wait
        self._former_due_ns: int | None = None  # for the values that were replaced since the last merge began
        self._merging_due_ns: int | None = None  # for those that the running merge removes
        self._retry_ns = 0  # no merge is asked for again before this time
        self._pause_ns = 0  # the pause that has led to `_retry_ns`
        self._is_starting = self.copy.has_group  # it has a log from before this start, and has applied none of that
        self._caught_up_ns = 0  # the deadline of the erasures that a copy meets just after its start

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if not self.is_alive:
            return
        assert self.merged_index <= self._storage.snapshot_index, "an erasure counts as merged only in the sorted file"
        if not self.is_merging:
            assert not self.merging, "erasures are being removed only during a merge"
            assert self._reserve.borrower is not self, "a merge gives the reserve back at its end"

    @property
    def is_alive(self) -> bool:
        """Whether the copy has not stopped."""
        return self._cell.actor is self.copy

    @property
    def size(self) -> int:
        """An estimate of the most bytes that the copy's next sorted file can have."""
        return self._storage.snapshot_size + self._storage.grown

    @property
    def is_blocked(self) -> bool:
        """Whether the disk of a member of the copy's group is full."""
        return bool(self._disk_space.full_nodes)

    @property
    def has_waiting_erasure(self) -> bool:
        """Whether the copy leads, and has an erasure that is not committed yet."""
        return self._records.has_erasure

    @property
    def has_damaged_blocks(self) -> bool:
        """Whether the sorted file has blocks that no merge can rewrite now."""
        return bool(self._storage.table.patches)

    def obstacle_to_purge(self, index: int) -> str:
        """Return why the copy may still have bytes that were purged up to an entry, or ""."""
        copy = self.copy
        if not copy.has_group:
            return "is damaged or outdated, and waits to be replaced" if self._condition.has_copy else ""
        if self.merged_index >= index:
            return ""
        if copy.applied_index < index or self._snapshots.is_installing:
            return "has a full disk" if copy.saving.is_full else "has not caught up"
        if self.is_merging or self._storage.table.residue is Residue.PURGED:
            return f"cannot be rewritten: {self.failure}" if self.failure else "is being rewritten"
        return ""

    def plan(self, now_ns: int, *, is_full: bool) -> int | None:
        """Return when the next merge is due; None if none is needed, or one runs."""
        self.planned = self._storage.table.residue  # `on_applied` asks for a review when the residue exceeds this
        if self.is_merging:
            return None
        if not self.planned:
            self._due_ns = None
            if not self._storage.table.changes:
                self._former_due_ns = None
            if self._former_due_ns is None or is_full:  # the reserve is for erasures
                return None
            return max(self._former_due_ns, self._retry_ns)
        part_ns = self._erase_within_ns // PARTS
        deadlines_ns = [now_ns + part_ns, now_ns + DELAY_NS_MIN + self.size * SECOND_NS // RATE]
        if self._due_ns is not None:
            deadlines_ns.append(self._due_ns)
        if self._former_due_ns is not None:
            deadlines_ns.append(self._former_due_ns)
        if now_ns < self._caught_up_ns:
            deadlines_ns.append(self._caught_up_ns)
        if is_full:
            deadlines_ns.append(now_ns + FULL_NS)
        if self.planned >= Residue.OVERDUE:
            deadlines_ns.append(now_ns)
        self._due_ns = min(deadlines_ns)
        return max(self._due_ns, self._retry_ns)

    def start_merge(self, now_ns: int) -> None:
        """Ask the copy for a merge, and plan the next attempt in case that fails."""
        self._pause_ns = RETRY_PAUSES_NS.after(self._pause_ns)
        self._retry_ns = now_ns + self._pause_ns
        is_in_repair = not all(patch.is_final or block.is_lost for block, patch in self._storage.table.patches.items())
        if not (is_in_repair and self.failure):  # else each attempt would leave a journal; the repair ends with a merge
            self._snapshots.rewrite()

    # --- for the files of its copy: see `MergeWatcher`
    def on_applied(self) -> None:
        """Notice a new erasure, the first change since a merge, and that the files have outgrown the reserve."""
        storage = self._storage
        if self._is_starting:
            self._is_starting = False
            self._caught_up_ns = self._kernel.now_ns + AFTER_START_NS
            if storage.table.residue:
                self._due_ns = self._kernel.now_ns
        if self._former_due_ns is None and storage.table.changes:
            self._plan_for_former_values()
        if storage.table.residue > self.planned or storage.snapshot_size + storage.grown > self._reserve.for_merge:
            self._planner.review_at(0)

    def _plan_for_former_values(self) -> None:
        """Set their deadline. The last part of `erase_within` is for the merge itself."""
        part_ns = self._erase_within_ns // PARTS
        self._former_due_ns = self._kernel.now_ns + (PARTS - 1) * part_ns
        self._planner.review_at(self._former_due_ns)

    async def before_merge(self) -> None:
        """Make space for the next journal, if this merge removes an erased entity. Raises `DiskFull`."""
        self.is_merging = True
        self.merging = self._storage.table.residue
        self._merging_due_ns = self._former_due_ns  # `after_merge` puts it back if the merge fails
        self._former_due_ns = None
        if not self.merging:
            return
        reserve = self._reserve
        free = await self.copy.disk.free_bytes()
        if free < self.size + reserve.portion and not self._reserve.lend_to(self):
            raise DiskFull(
                "cannot compact the files of this shard now: the disk has too little free space, and another shard "
                "is using the space that is reserved for compaction"
            )
        await reserve.give(self._cell, reserve.portion - free, keeps=self.size)

    async def make_space(self, size: int) -> bool:
        """Free `size` bytes of the reserve, and return whether there were any. Only erasures may use the margin."""
        keeps = 0 if self.merging else self._reserve.margin
        return self._reserve.lend_to(self) and await self._reserve.give(self._cell, size + PAGE_SIZE, keeps=keeps)

    def after_merge(self, failure: str) -> None:
        """Begin a new deadline, unless the merge has failed."""
        self.is_merging = False
        self.merging = Residue.NONE
        self.failure = failure
        if failure:
            self._former_due_ns = self._merging_due_ns or self._former_due_ns
        else:
            self.merged_index = self._storage.snapshot_index
            self._due_ns = None
            self._retry_ns = 0
            self._pause_ns = 0
        self._reserve.take_back(self)
        self._planner.on_merged()
