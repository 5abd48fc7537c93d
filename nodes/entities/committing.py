"""The way of a shard's records into the log of its copy, with two short cuts.

The usual way of a Raft peer takes several turns: one to propose and begin the save, and one after the sync to apply.
For a call to an entity those turns cost more than a fast sync does. So the only member of a group saves and applies
within the shard's own turn, and a follower saves within the turn that brought the entries. Both take the usual way
whenever another save is in progress, or the storage declines to sync at once.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from nodes.raft.actions import RaftActions
from nodes.raft.core import Raft, RaftReady
from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.member import Member
from zactor.stateful.entities.store import RowChanges, ShardStore, wake
from zactor.world import QuickDisk

from .records import RecordService
from .replica import ShardReplica
from .sleeping import GroupSleep
from .waking import CopyWaker

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell

REST_NS_MAX = 20_000_000
"""The longest rest of a shard. A commit that takes longer has waited for a distant copy, or for a stalled disk."""


@dataclass(eq=False, repr=False)
class RecordCommitter:
    """Commits the records of one copy's shard, and confirms the shard's reads."""

    _copy: Member[Raft]
    _cell: Cell  # of the copy
    _actions: RaftActions
    _timer: CoreTimer
    _records: RecordService
    _replica: ShardReplica
    _sleep: GroupSleep
    _waker: CopyWaker

    def __post_init__(self) -> None:
        self._kernel = self._cell.kernel
        self._folder = self._cell.folder
        self._quick_disk = self._kernel.world if isinstance(self._kernel.world, QuickDisk) else None

    def keep(self, changes: RowChanges, done: Callable[[], None]) -> None:
        """Commit a record: now, or with all that wait for the end of the commit in progress."""
        if self._records.keep(changes, done):
            self._commit()

    def commit_after_rest(self, began_ns: int) -> None:
        """Commit the records that came during the last commit, which lasted from `began_ns` until now.

        A shard that gets records during a commit rests for as long as that commit took. Else its callers would form two
        groups that take turns for ever, and each commit would have half of them. A single caller never meets a rest.
        """
        store = self._replica.store
        assert store is not None, "records are discarded with their store"
        now_ns = self._kernel.now_ns
        rest_ns = min(now_ns - began_ns, REST_NS_MAX)
        self._kernel.waits.at(now_ns + 1 + rest_ns, partial(self._commit_soon, store))

    def _commit_soon(self, store: ShardStore) -> None:
        if self._replica.store is store and not self._waker.is_stopped:
            wake(self._copy, partial(self._end_rest, store))

    def _end_rest(self, store: ShardStore) -> None:
        if self._replica.store is store and not self._waker.is_stopped:
            self._records.close_batch()
            self._commit()

    def _commit(self) -> None:
        """Do the steps of `CoreDriver.carry_out` that a group of one needs, or else leave the commit to that method."""
        raft = self._copy.core
        is_alone = raft.leadership is not None and not raft.leadership.progress
        if not is_alone or raft.log.last_index != self._records.applied_index or not self._is_disk_idle:
            self._waker.wake_copy()
            return
        self._records.propose(self._actions.order, None)
        ready = raft.ready()
        if self._save_now(ready):
            self._actions.apply(raft.ready())
        else:
            self._actions.save(ready)
            self._timer.arm(raft)

    def save(self, ready: RaftReady) -> None:
        """Make hard state and entries durable. A follower syncs at once if it can, since its leader waits."""
        raft = self._copy.core
        is_follower = raft.leadership is None and raft.election is None
        is_saved = is_follower and self._is_disk_idle and self._save_now(ready)
        if not is_saved:
            self._actions.save(ready)

    @property
    def _is_disk_idle(self) -> bool:
        """Whether `_save_now` would overtake no other save, and no snapshot."""
        saving = self._copy.saving
        return not (saving.is_writing or saving.is_held or saving.is_full)

    def _save_now(self, ready: RaftReady) -> bool:
        """Make a save durable before returning, if the world has a fast path for it. Return whether it is done."""
        return self._quick_disk is not None and self._actions.save_synced(ready, self._quick_disk, self._folder)

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed that this copy leads (Raft thesis 6.4)."""
        raft = self._copy.core
        records = self._records
        if raft.leadership is not records.leadership:
            return  # the shard ends in the copy's next turn
        is_only_voter = raft.members.voters == (raft.me,) and not raft.members.outgoing
        if is_only_voter and records.reads.is_idle:
            done()
            return
        records.reads.confirm(self._sleep.on_read(done))
        self._waker.wake_copy()
