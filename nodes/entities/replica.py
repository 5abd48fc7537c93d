"""The seam between a shard and the copy that leads its group: a store that is valid for one Raft term.

A copy replicates effects: its log has changes of rows, and it never runs users' code. That code runs in the shard, at
the leader, and is ahead of the log: its entities have changes in memory that are not committed yet. When the term
ends, those changes may be lost, even if the same copy is elected again. So the term is the fence. Each term has a new
`LeaderStore` and a shard that is loaded anew, and the store of an earlier term does nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from zactor.stateful.entities.store import NotCached, RowChanges, wake

from .interfaces import CopyHost
from .pacing import pacer_of

FULL = "its disk is full; it goes on when there is free space"
STALLED = "its disk has stalled"


class ShardReplica:
    """Begins and ends the shard of one copy. `store` is None while the shard does not run in this process."""

    def __init__(self, copy: CopyHost) -> None:
        self._copy = copy
        self.store: LeaderStore | None = None

    def begin_term(self) -> None:
        """Let the shard run. The copy leads, and has applied all entries of earlier terms."""
        self.store = LeaderStore(self._copy)
        self._copy.runtime.begin(self.store)

    def end_term(self, because: str) -> None:
        """Discard the shard, if it runs, with its records that are not committed."""
        store = self.store
        if store is None:
            return
        self.store = None
        self._copy.records.discard()
        self._copy.table.fetched.clear()
        self._copy.runtime.end(store, because)


class LeaderStore:
    """The `ShardStore` of one term. The shard calls it in the shard's own turns, and not in turns of the copy."""

    def __init__(self, copy: CopyHost) -> None:
        self._copy = copy
        self.shard = copy.shard
        self.term = copy.core.term
        self.scan = copy.table.scan
        self._table = copy.table
        self._pacer = pacer_of(copy.runtime)
        self._is_queued = False  # for a turn to commit
        self._has_turn = False

    @property
    def is_open(self) -> bool:
        """Whether the term lasts, and the copy has not failed. A store that is not open calls no `done`."""
        copy = self._copy
        return copy.replica.store is self and copy._cell.actor is copy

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
        no_space = copy.parts.disk_space.refusal
        if no_space is not None:
            return FULL if copy.parts.disk_space.full_nodes == [copy.own_name] else str(no_space)
        return STALLED if copy.saving.pace.trouble(copy._cell.kernel.now_ns) == "stalled" else ""

    def fetch(self, miss: NotCached, done: Callable[[], None]) -> None:
        """Read the blocks that a `scan` has missed, and keep them until `release`."""
        if self.is_open:
            self._copy.fetcher.request(self, miss, done)

    def release(self) -> None:
        """Free the blocks that were fetched."""
        if self._table.fetched and self.is_open:
            self._table.fetched.clear()

    def ask_to_keep(self, on_turn: Callable[[], None]) -> bool:
        """Return whether it is this shard's turn to commit. If not, queue for a turn, and call `on_turn` then."""
        if self._is_queued:
            return False
        if self._has_turn or not self.is_open:
            return True
        if not self._copy.records.is_idle:  # a further record joins the next batch, and needs no turn
            return True
        self._is_queued = not self._pacer.ask(self._copy._cell.kernel, partial(self._on_turn, on_turn))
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
            self._copy.committer.keep(changes, done)

    def confirm(self, done: Callable[[], None]) -> None:
        """Call `done` when a majority has confirmed, after now, that this process leads."""
        if self.is_open:
            self._copy.committer.confirm(lambda: done() if self.is_open else None)

    def hand_over(self, because: str) -> None:
        """End the term soon, and let another copy lead if there is one."""
        if self.is_open:
            wake(self._copy, lambda: self._copy.wants_other_leader(because) if self.is_open else None)


class AppliedRows:
    """The `CommittedRows` of a copy. The few blocks that it fetches stay until the next merge or term."""

    def __init__(self, copy: CopyHost) -> None:
        self._copy = copy

    @property
    def is_open(self) -> bool:
        """Whether the copy has neither stopped nor failed."""
        cell = self._copy._cell
        return cell is not None and cell.actor is self._copy

    def scan(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` rows from `start` up to before `end`. Raises `NotCached`, `Corrupt`."""
        return self._copy.table.scan(start, end, limit)

    def fetch(self, miss: NotCached, done: Callable[[], None]) -> None:
        """Read the blocks that a `scan` has missed."""
        self._copy.fetcher.request(self, miss, done)
