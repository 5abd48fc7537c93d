"""The store on which a shard runs: its rows, its commits and its read barriers, for one Raft term.

`ShardStore` in `zactor/stateful/entities/store.py` is the contract. The shard calls the store in the shard's own turns,
and may still do so after the term. So each call that has an effect first checks `is_open`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from nodes.raft.core import Raft
from zactor.actor import Actor
from zactor.replication.log.diskspace import DiskSpace
from zactor.replication.member import Member
from zactor.stateful.entities.store import NotCached, RowChanges, wake

from .committing import RecordCommitter
from .fetching import BlockFetcher
from .pacing import CommitPacer
from .records import RecordService
from .replica import ShardReplica
from .table import RowTable

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell

FULL = "its disk is full; it goes on when there is free space"
STALLED = "its disk has stalled"


@dataclass(eq=False, repr=False)
class LeaderStore:
    """The `ShardStore` of one term. It is open from `ShardReplica.begin_term` to `end_term`."""

    _copy: Member[Raft]
    _cell: Cell  # of the copy
    shard: int
    _table: RowTable
    _replica: ShardReplica
    _records: RecordService
    _committer: RecordCommitter
    _fetcher: BlockFetcher
    _disk_space: DiskSpace
    _pacer: CommitPacer  # of the whole process
    _give_up: Callable[[str], None]  # lets another copy lead, for this reason; it needs a turn of the copy

    def __post_init__(self) -> None:
        self.term = self._copy.core.term
        self.scan = self._table.scan
        self._is_queued = False  # for a turn to commit
        self._has_turn = False  # the pacer has given a turn, which the next `keep` uses

    @property
    def is_open(self) -> bool:
        """Whether the term lasts, and the copy has not failed. A store that is not open calls no `done`."""
        return self._replica.store is self and self._cell.actor is self._copy

    @property
    def committed_index(self) -> int:
        """The entry of the log up to which `scan` shows all."""
        return self._copy.applied_index

    @property
    def trouble(self) -> str:
        """The reason why records wait, or ""."""
        copy = self._copy
        if not self.is_open:
            return ""
        no_space = self._disk_space.refusal
        if no_space is not None:
            return FULL if self._disk_space.full_nodes == [copy.own_name] else str(no_space)
        return STALLED if copy.saving.pace.trouble(self._cell.kernel.now_ns) == "stalled" else ""

    def committed_rows(self, read_file: Callable[[Actor, str], bytes]) -> Iterator[tuple[bytes, bytes]]:
        """Yield all rows without the cache of blocks, whose content would change the course of a simulation."""
        content = read_file(self._copy, self._table.file)
        return self._table.rows(lambda offset, size: content[offset : offset + size])

    def fetch(self, miss: NotCached, done: Callable[[], None]) -> None:
        """Read the blocks that a `scan` has missed, and keep them until `release`."""
        if self.is_open:
            self._fetcher.request(self, miss, done)

    def release(self) -> None:
        """Free the blocks that were fetched."""
        if self._table.fetched and self.is_open:
            self._table.release_fetched()

    def ask_to_keep(self, on_turn: Callable[[], None]) -> bool:
        """Return whether it is this shard's turn to commit. If not, queue for a turn, and call `on_turn` then."""
        if self._is_queued:
            return False
        if self._has_turn or not self.is_open:
            return True
        if not self._records.is_idle:  # a further record joins the next batch, and needs no turn
            return True
        self._is_queued = not self._pacer.ask(partial(self._on_turn, on_turn))
        return not self._is_queued

    def _on_turn(self, on_turn: Callable[[], None]) -> None:
        self._is_queued = False
        self._has_turn = True
        if self.is_open:
            on_turn()

    def keep(self, changes: RowChanges, done: Callable[[], None]) -> None:
        """Commit a record. `done` may be called before this returns."""
        self._has_turn = False
        if self.is_open:
            self._committer.keep(changes, done)

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed, after now, that this process leads."""
        if self.is_open:
            self._committer.confirm(lambda: done() if self.is_open else None)

    def hand_over(self, because: str) -> None:
        """End the term soon, and let another copy lead if there is one."""
        if self.is_open:
            wake(self._copy, lambda: self._give_up(because) if self.is_open else None)
