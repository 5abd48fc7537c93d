"""The backlog: the last changes of the store in order, from which watches are answered.

A watcher that reconnects must miss no change, but the store cannot keep all history. So the backlog is bounded in
number and in bytes, and its oldest changes are *compacted*, as in etcd. A watch from a compacted revision is refused.
The backlog is part of every snapshot, so all replicas can answer the same watches.

A change is the `Item` that the put has made, or a tombstone. The object is shared with the store's items, and so costs
only a reference. The backlog has either all changes of a revision, or none.

A single revision may be larger than the whole backlog. The next batch would drop it before any watcher has read it. So
a replica keeps such changes until the next compaction, outside of the replicated state (`Backlog.spilled`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable

from .operations import Item

CHANGES_MAX = 65_536
CHANGES_SIZE_MAX = 64 << 20
"""The largest size of the backlog in bytes. A batch of entries may exceed the limits until the next `trim`."""

CHANGE_SIZE = 100
"""The approximate bytes of a change besides its key and value."""

KEEP_SHARE = 16
"""A full backlog drops 1/16 of its limit at once, since each compaction moves all other changes in memory."""

STRIDE = 256
"""The number of changes that `trim` drops in a step, rounded up to a whole revision."""


class Backlog:
    """The last changes of a store, in the order of their revisions.

    `compacted` is the last revision whose changes were dropped. `first` is the number of all dropped changes.
    `spilled` has the changes of the last compaction, if that has dropped more than half of a full backlog.
    """

    def __init__(self, changes: Iterable[Item] = (), compacted: int = 0, first: int = 0) -> None:
        self.changes = list(changes)
        self.compacted = compacted
        self.first = first
        self.size = _size(self.changes)
        self.spilled: Backlog | None = None
        self._is_frozen = False  # a caller of `freeze` reads the list

    @property
    def end(self) -> int:
        """The number of all changes since the store began, including the dropped changes."""
        return self.first + len(self.changes)

    @property
    def is_overfull(self) -> bool:
        """Whether the changes are too many or too large, so that `trim` drops some."""
        return self.size > CHANGES_SIZE_MAX or len(self.changes) > CHANGES_MAX

    def add(self, item: Item) -> None:
        """Append the new item or the tombstone of a key."""
        self.changes.append(item)
        self.size += len(item.key) + len(item.value) + CHANGE_SIZE

    def trim(self) -> None:
        """Drop the oldest changes if they are too many or too large.

        Every replica calls this between the same batches.
        """
        if not self.is_overfull:
            return
        size_max = CHANGES_SIZE_MAX - CHANGES_SIZE_MAX // KEEP_SHARE
        count_max = CHANGES_MAX - CHANGES_MAX // KEEP_SHARE
        gone = 0
        size = self.size
        while size > size_max or len(self.changes) - gone > count_max:
            end = self.revision_end(min(gone + STRIDE, len(self.changes)) - 1)
            size -= _size(self.changes[gone:end])
            gone = end
        is_large = gone > CHANGES_MAX // 2 or self.size - size > CHANGES_SIZE_MAX // 2
        self.spilled = Backlog(self.changes[:gone], self.compacted, self.first) if is_large else None
        self.compacted = self.changes[gone - 1].modified
        if self._is_frozen:
            self.changes = self.changes[gone:]
            self._is_frozen = False
        else:
            del self.changes[:gone]
        self.first += gone
        self.size = size

    def freeze(self) -> list[Item]:
        """Return the list of changes without a copy. The list may grow later, but `trim` removes nothing from it."""
        self._is_frozen = True
        return self.changes

    def revision_end(self, index: int) -> int:
        """Return the index behind the last change that has the same revision as `changes[index]`."""
        changes = self.changes
        revision = changes[index].modified
        while index < len(changes) and changes[index].modified == revision:
            index += 1
        return index

    def find(self, revision: int) -> int:
        """Return the index of the first change whose revision is at least `revision`."""
        return bisect_left(self.changes, revision, key=_modified)


def _size(changes: list[Item]) -> int:
    return sum([len(item.key) + len(item.value) + CHANGE_SIZE for item in changes])


def _modified(item: Item) -> int:
    return item.modified
