"""Rebuilds a peer's log from the records of its journal, also when some records are damaged. Pure, without a disk.

The simple cure for damage is to cut the journal there and go on. But the peer has acknowledged the lost entries, and a
leader may have counted that acknowledgement for a commit. With a shorter log, the peer could elect a leader that lacks
committed entries.

So the peer *owes* the lost entries: its hard state keeps the term and index at which its log once ended. Until the debt
is paid, the peer does not stand for election, takes no commit index from a heartbeat, and votes only for a log that is
at least as up to date as its own log was (paper 5.4.1). Not to vote at all would be safe, too, but the only peer with
the entries may need that vote.

The debt is paid when the log matches a leader's up to that term and index, or beyond. In the same term, the entries
come from the same leader as the lost entries (log matching). In a later term, the entries come from a leader that had
all committed entries (leader completeness).

To find the extent of the debt, the peer reads on after a hole. Each record is like an AppendEntries to oneself: the
record has the whole hard state, and names the entry before its own entries. So the last record says how the log ended,
and any record can be used if it passes the consistency check.

A journal that follows a snapshot begins with *carried* records, which repeat the entries after that snapshot. So the
older journals can be removed; and until that removal, a torn beginning of the new journal loses nothing.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from zactor.storage.length import Facts

from .core import HardState
from .messages import LogEntry

UNKNOWN_VOTE = "?"
"""The `voted_for` of a vote whose record is lost. No member has this name."""


class EntryId(msgspec.Struct, frozen=True, order=True):
    """The name of an entry. Of two logs, the log with the greater last entry is more up to date (paper 5.4.1)."""

    term: int
    index: int


def facts_of(hard_state: HardState, last: tuple[int, int]) -> Facts:
    """Return the facts that the file `length` keeps, in case the journal loses its end.

    `last` is the term and index of the log's last entry.
    """
    last_term, last_index = max(last, (hard_state.owed_term, hard_state.owed_index))
    has_voted = 1 if hard_state.voted_for else 0
    return hard_state.term, has_voted, last_term, last_index


class RaftRecord(msgspec.Struct, frozen=True, array_like=True):
    """One record of a journal: `entries` follow the entry that has `previous_index` and `previous_term`.

    `has_more`: the write was too large for one record, and the next record continues the write.
    """

    hard_state: HardState
    previous_index: int
    previous_term: int
    entries: tuple[LogEntry, ...]
    is_carried: bool = False
    has_more: bool = False

    @property
    def previous(self) -> EntryId:
        """The entry before `entries`."""
        return EntryId(self.previous_term, self.previous_index)

    @property
    def last(self) -> EntryId:
        """The last entry of a log that ends with this record."""
        return _last_of(self.previous, self.entries)


class LogRecovery:
    """The log and the hard state as of the records so far. The snapshot before the log ends at `index` and `term`.

    `is_known`: a record has come after the last hole, so the hard state and the former end of the log are known.
    """

    def __init__(self, index: int, term: int) -> None:
        self._snapshot = EntryId(term, index)
        self._hard_state = HardState()
        self._start: EntryId | None = None  # the entry before `_entries`, which may lie before the snapshot
        self._entries: list[LogEntry] = []
        self._written_end = self._snapshot  # the last entry of the log as it was written
        self.is_known = False

    def lose(self) -> None:
        """Note a hole in the records."""
        self.is_known = False

    def lose_end(self, facts: Facts) -> None:
        """Note that the last records are gone. `facts` are the `facts_of` the last record that was synced.

        The facts do not say for whom a lost vote was, so nobody gets another vote in that term.
        """
        term, has_voted, last_term, last_index = facts
        known = self._hard_state
        voted_for = known.voted_for if term <= known.term else ""
        if has_voted and term >= known.term:
            voted_for = voted_for or UNKNOWN_VOTE
        owed = EntryId(known.owed_term, known.owed_index)
        synced_end = EntryId(last_term, last_index)
        if synced_end > self._written_end:
            owed = max(owed, synced_end)
        self._hard_state = HardState(max(term, known.term), voted_for, owed.term, owed.index)

    def take(self, record: RaftRecord) -> None:
        """Take the hard state of the next record, and its entries if they pass the consistency check."""
        self._hard_state = record.hard_state
        if not (record.is_carried and record.has_more):  # only the last carried record shows the end of the log
            self._written_end = record.last
            self.is_known = True
        previous = record.previous
        if self._start is None:
            self._start = previous
        elif previous == self._snapshot and not self._has(self._snapshot):
            # A leader's snapshot has replaced the whole log (Figure 13, rule 7).
            self._start = self._snapshot
            self._entries = []
        if self._has(previous):
            self._append(record, previous.index - self._start.index)

    def _has(self, entry: EntryId) -> bool:
        if self._start is None:
            return False
        place = entry.index - self._start.index - 1
        if 0 <= place < len(self._entries):
            return self._entries[place].term == entry.term
        return entry == self._start

    def _append(self, record: RaftRecord, first_place: int) -> None:
        if not record.is_carried:
            self._entries[first_place:] = record.entries
            return
        # A carried record cuts only at a conflict: the records that continue it may be torn.
        for place, carried in enumerate(record.entries, first_place):
            if place >= len(self._entries) or self._entries[place].term != carried.term:
                self._entries[place:] = record.entries[place - first_place :]
                return

    @property
    def entries(self) -> list[LogEntry]:
        """The entries after the snapshot. A log without the snapshot's last entry is of no use (Figure 13, rule 7)."""
        if self._start is None or not self._has(self._snapshot):
            return []
        return self._entries[self._snapshot.index - self._start.index :]

    @property
    def hard_state(self) -> HardState:
        """The last hard state, with the entries that the peer owes."""
        known = self._hard_state
        owed = EntryId(known.owed_term, known.owed_index)
        if not self.is_whole:
            owed = max(owed, self._written_end)
        if owed <= self._snapshot:  # the snapshot pays the debt
            return HardState(known.term, known.voted_for)
        return HardState(known.term, known.voted_for, owed.term, owed.index)

    @property
    def begins_behind_snapshot(self) -> bool:
        """Whether entries are missing between the snapshot and the first record."""
        return self._start is not None and self._start.index > self._snapshot.index

    @property
    def is_whole(self) -> bool:
        """Whether this is the log that was written. By log matching, comparing the last entries is enough."""
        if self._start is None or self.begins_behind_snapshot:
            return False
        return _last_of(self._start, self._entries) == self._written_end


def _last_of(previous: EntryId, entries: Sequence[LogEntry]) -> EntryId:
    return EntryId(entries[-1].term, previous.index + len(entries)) if entries else previous
