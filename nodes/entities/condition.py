"""The condition of one copy, which the placement reports to the other processes and to operators."""

from __future__ import annotations

from dataclasses import dataclass

from nodes.raft.core import Raft
from nodes.raft.messages import EntryType
from zactor.replication.log.diskpace import DiskTrouble
from zactor.replication.log.snapshots import JOURNAL
from zactor.replication.member import Member
from zactor.storage.length import EndDoubt
from zactor.units import format_size

from .copyfolder import CopyFolder
from .reports import CopyReport, Flaw, LeaderReport
from .reviews import ReviewSchedule
from .storage import ShardStorage

UNFIT_NS = 10 * 10**9
"""The time for which a copy avoids leading after its shard could not run in this process."""

SHARD_SIZE_MAX = 1 << 30
"""The advised bound of a shard's sorted file and journal together.

With a larger file, the journal in memory exceeds 64 MiB, and moves take long.
"""


@dataclass(eq=False, repr=False)
class CopyCondition:
    """Collects and describes the flaws of one copy."""

    _copy: Member[Raft]
    _shard: int
    _reviews: ReviewSchedule
    _folder: CopyFolder
    _storage: ShardStorage

    def __post_init__(self) -> None:
        self.flaw: Flaw = ""  # once set, it stays until the copy is replaced
        self.disk_trouble: DiskTrouble = ""  # as of the last `note_disk`
        self.unfit_until_ns = 0  # the shard could not run in this process, so the copy avoids leading; or 0

    @property
    def has_copy(self) -> bool:
        """Whether the folder has a copy: one that takes part, or one that a flaw keeps out of the group."""
        return self._copy.has_group or bool(self.flaw)

    def summary(self, leader: LeaderReport | None) -> CopyReport | None:
        """Return the copy's part of its process's report, with its report as a leader; None without a copy."""
        copy = self._copy
        if not copy.has_group:
            return self._summary_of_files() if self.flaw else None
        raft = copy.core
        takes_part = raft.is_whole or len(raft.members.voters) > 1  # else no leader can bring the lost entries
        return CopyReport(
            raft.me,
            self._folder.lineage,
            (raft.log.last_term, raft.log.last_index),
            raft.members.voters,
            flaw=self.flaw or ("" if takes_part else "damaged"),
            takes_part=takes_part,
            is_unfit=bool(self.unfit_until_ns),
            leader=leader,
            loss=self._loss,
            disk=self._reported_disk(),
            gives_rows=True,
        )

    def judge_folder(self) -> Flaw:
        """After a start: note and return the flaw that keeps the copy out of its group, or ""."""
        folder = self._folder
        if folder.damage:
            self.flaw = "damaged"
            self._copy.log.error("copy_damaged", shard=self._shard, because=folder.damage + folder.advice)
        elif folder.memory is not None and folder.memory.state == "older":
            self.flaw = "older"
        return self.flaw

    def note_damage(self) -> None:
        """Have this copy replaced: it has a damaged block that cannot be repaired."""
        self.flaw = "damaged"

    def note_unfit(self) -> None:
        """Avoid leading for `UNFIT_NS`. Call `review_fitness` after that time."""
        self.unfit_until_ns = self._copy.now_ns() + UNFIT_NS

    def review_fitness(self) -> None:
        """Offer to lead again, if the time is over."""
        if self.unfit_until_ns and self._copy.now_ns() >= self.unfit_until_ns:
            self.unfit_until_ns = 0
            self._reviews.note_change()

    def note_disk(self, trouble: DiskTrouble) -> None:
        """Note how this copy finds the disk. A stall concerns its shard, and slowness the whole process."""
        if trouble:
            self._reviews.note_slow_disk()
        if (trouble == "stalled") != (self.disk_trouble == "stalled"):
            self._reviews.note_change()
        self.disk_trouble = trouble

    def _reported_disk(self) -> DiskTrouble:
        if self._copy.saving.is_full:
            return "full"
        if self.disk_trouble == "stalled":
            return "stalled"
        return "slow" if self._reviews.has_slow_disk else ""

    def _summary_of_files(self) -> CopyReport:
        """Describe a copy that cannot join the group because of a flaw."""
        folder = self._folder
        found = folder.found
        if found is None:
            loss = folder.damage
            return CopyReport(folder.identity, folder.lineage, (-1, 0), flaw=self.flaw, takes_part=False, loss=loss)
        last_term = found.entries[-1].term if found.entries else found.head.term
        last_index = found.head.index + len(found.entries)
        return CopyReport(folder.identity, folder.lineage, (last_term, last_index), flaw=self.flaw, takes_part=False)

    def damage(self, of_blocks: str) -> str:
        """Return why the files, or some entities in them, cannot be read; or "". `of_blocks` names damaged blocks."""
        if self._folder.damage or not self._copy.has_group:
            return self._folder.damage + self._folder.advice
        return of_blocks or self._loss

    @property
    def _loss(self) -> str:
        """The reason why the log may lack entries that the copy has acknowledged; or ""."""
        if self._copy.core.is_whole and self._storage.doubt is not EndDoubt.LOST:
            return ""
        return self._folder.lost_at_start or f"{JOURNAL}{self._storage.number} has lost entries"

    @property
    def has_rows(self) -> bool:
        """Whether the copy has rows. A copy whose files were not read may have some."""
        copy = self._copy
        if not copy.has_group or self._storage.table.blocks:
            return True
        log = copy.core.log
        return any(entry.kind is EntryType.COMMAND for entry in log.slice(log.first_index, log.last_index))

    @property
    def oversize(self) -> str:
        """The warning for files above `SHARD_SIZE_MAX`, or "". Nothing is refused for the size."""
        storage = self._storage
        size = storage.snapshot_size + storage.grown  # a burst of writes may end long before the next merge
        if size <= SHARD_SIZE_MAX:
            return ""
        limit = format_size(SHARD_SIZE_MAX)
        fix = "erase entities, or spread the keys over more shards with `zactor save` and `zactor restore`"
        return f"shard {self._shard} has {format_size(size)}, and should have {limit} at most; {fix}"
