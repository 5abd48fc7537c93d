"""A peer's log in memory: the entries after its snapshot, and the configurations among them (paper 5.3, 7).

A configuration takes effect when its entry is appended, and not when the entry is committed (thesis 4.1). An entry that
is not committed can be overwritten. So the log keeps all its configurations, and `cut` falls back to an earlier one.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence

import msgspec

from zactor.message import decoder, encode
from zactor.replication.members.membership import KeptOut

from .members import Members
from .messages import EntryType, LogEntry


class MembersBody(msgspec.Struct, frozen=True, array_like=True):
    """The body of a configuration's entry. It begins as `Members` does. A stored one may lack `kept_out`."""

    voters: tuple[str, ...]
    learners: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    kept_out: KeptOut | None = None


_decode_body = decoder(MembersBody)


class Configuration(msgspec.Struct, frozen=True):
    """The members of the group from the entry at `index` on, and the nodes that are kept out, if the entry says."""

    index: int
    members: Members
    kept_out: KeptOut | None = None


class RaftLog:
    """The entries from `first_index` to `last_index`, durable or not.

    A snapshot replaces all earlier entries. The log keeps the `index` and `term` of the snapshot's last entry for the
    consistency check of the next entry, and the `members` and `kept_out` as of there. Without a snapshot, both numbers
    are 0.
    """

    def __init__(
        self,
        members: Members,
        index: int = 0,
        term: int = 0,
        entries: Iterable[LogEntry] = (),
        kept_out: KeptOut | None = None,
    ) -> None:
        self.restore(members, index, term, kept_out)
        self.append(entries)

    # --- reading
    @property
    def first_index(self) -> int:
        """The index of the first entry after the snapshot. An empty log has no such entry yet."""
        return self._snapshot_index + 1

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of the snapshot."""
        return self._snapshot_index + len(self._entries)

    @property
    def last_term(self) -> int:
        """The term of the last entry, or of the snapshot."""
        return self._entries[-1].term if self._entries else self._snapshot_term

    @property
    def members(self) -> Members:
        """The latest configuration."""
        return self._configurations[-1].members

    @property
    def members_index(self) -> int:
        """The index of the latest configuration."""
        return self._configurations[-1].index

    @property
    def kept_out(self) -> KeptOut | None:
        """The nodes that the latest configuration keeps out; None if that configuration does not say."""
        return self._configurations[-1].kept_out

    def members_at(self, index: int) -> Members:
        """Return the members as of `index`, which is in the log or is the end of the snapshot."""
        return self.configuration_at(index).members

    def configuration_at(self, index: int) -> Configuration:
        """Return the configuration as of `index`, which is in the log or is the end of the snapshot."""
        count = bisect_right(self._configurations, index, key=lambda each: each.index)
        return self._configurations[count - 1]

    def term(self, index: int) -> int | None:
        """Return the term of the entry at `index`; None if the log ends earlier, or the entry is compacted."""
        if index == self._snapshot_index:
            return self._snapshot_term
        place = index - self._snapshot_index - 1
        return self._entries[place].term if 0 <= place < len(self._entries) else None

    def entry(self, index: int) -> LogEntry:
        """Return the entry at `index`, which must be in the log."""
        return self._entries[index - self._snapshot_index - 1]

    def slice(self, first: int, last: int, size_max: int | None = None) -> tuple[LogEntry, ...]:
        """Return entries from `first` to `last`, both included: as many as `size_max` bytes hold, but at least one."""
        found = self._entries[first - self._snapshot_index - 1 : last - self._snapshot_index]
        if size_max is None:
            return tuple(found)
        size = 0
        for count, each in enumerate(found):
            size += len(each.body)
            if size > size_max and count:
                return tuple(found[:count])
        return tuple(found)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a candidate's log is at least as up to date as this log (paper 5.4.1).

        The term counts before the length: a deposed leader may have a long tail that was never committed.
        """
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def agreement(self, index: int, term: int) -> tuple[int, int]:
        """Return the index and term of the last entry that may match a log which has `term` at `index`.

        Terms never fall along a log. So up to `index` the other log has no later term, and such entries are skipped.
        """
        index = min(index, self.last_index)
        while index > self._snapshot_index:
            found = self.entry(index).term
            if found <= term:
                return index, found
            index -= 1
        return self._snapshot_index, self._snapshot_term

    # --- changing
    def append(self, entries: Iterable[LogEntry]) -> None:
        """Append entries. A configuration among them takes effect at once."""
        for each in entries:
            self._entries.append(each)
            if each.kind is EntryType.MEMBERS:
                body: MembersBody = _decode_body(each.body)
                members = Members(body.voters, body.learners, body.outgoing)
                self._configurations.append(Configuration(self.last_index, members, body.kept_out))

    def cut(self, index: int) -> None:
        """Remove the entry at `index`, and all later entries."""
        place = index - self._snapshot_index - 1
        del self._entries[place:]
        while self._configurations[-1].index >= index:
            self._configurations.pop()

    def merge(self, previous_index: int, entries: Sequence[LogEntry]) -> tuple[int, tuple[LogEntry, ...]]:
        """Cut the log at the first conflict, and append the new entries (Figure 2, AppendEntries, rules 3 and 4).

        Return the index of the first new entry, and the new entries. Without a conflict nothing is cut: the message may
        be a late duplicate, and this peer may have acknowledged later entries since. The caller leaves out the
        committed entries, so none of `entries` is compacted.
        """
        index = previous_index
        for place, each in enumerate(entries):
            index = previous_index + 1 + place
            known = self.term(index)
            if known == each.term:
                continue
            if known is not None:
                self.cut(index)
            new = tuple(entries[place:])
            self.append(new)
            return index, new
        return index + 1, ()

    def compact(self, index: int) -> None:
        """Discard the entries up to `index`, which a snapshot replaces."""
        term = self.term(index)
        assert term is not None, "a snapshot is of entries that were applied"
        last = self.configuration_at(index)
        del self._entries[: index - self._snapshot_index]
        self._snapshot_index: int = index
        self._snapshot_term = term
        later = [each for each in self._configurations if each.index > index]
        self._configurations: list[Configuration] = [Configuration(index, last.members, last.kept_out), *later]

    def restore(self, members: Members, index: int, term: int, kept_out: KeptOut | None = None) -> None:
        """Replace the whole log by a snapshot that ends at `index` and `term`."""
        self._snapshot_index = index
        self._snapshot_term = term
        self._entries: list[LogEntry] = []
        self._configurations = [Configuration(index, members, kept_out)]


def members_entry(term: int, members: Members, kept_out: KeptOut | None = None) -> LogEntry:
    """Return the entry for a new configuration."""
    body = members if kept_out is None else MembersBody(members.voters, members.learners, members.outgoing, kept_out)
    return LogEntry(term, EntryType.MEMBERS, encode(body))
