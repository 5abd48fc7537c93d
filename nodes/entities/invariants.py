"""Invariants of the copies of shards. Some hold at every moment, and some when a node is at rest.

See `zactor.judges.invariants`. Comparing copies with each other would miss a mistake that all copies make. So the right
rows are computed here from the committed log, without the code that merges.
"""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from nodes.raft.core import Raft
from nodes.raft.messages import EntryType, LogEntry
from zactor.actor import Actor
from zactor.errors import Corrupt
from zactor.judges.subjects import about
from zactor.replication.members.lineage import Lineage
from zactor.stateful.durable.entries import IDEMPOTENT, PARKED
from zactor.stateful.entities import rows
from zactor.values.wire.codec import decode_any

from .copy import ShardCopy
from .copyfolder import GIVEN_UP
from .heartbeats import BEAT_NS
from .records import PartJoiner
from .reports import number_of

Actors = Mapping[str, Actor]
Rows = dict[bytes, bytes]

OWN_ROWS_MAX = 256
"""Rows of a shard without entities, after a trial with few callers. Idempotency keys and parked messages have limits
of their own."""

SLEEP_ALONE_NS_MAX = 2_200_000_000
"""An election timeout, and time for a heartbeat that is still on its way and for a process that is late."""

_ROW_START = re.compile(rb"\xc4(?P<size>.)(?=[es])", re.DOTALL)
"""The header of a row key in msgpack, as journals and sorted files have it."""

_NAMES_AN_ENTITY = re.compile(rb"e[^\0-\x1f]+\0\0[ -~]*|si\d\d\S* [0-9a-f]{32} .+")
"""A row of an entity, or the entry of an idempotency key whose name was not hashed: see `entities.rows`."""


class _ReadsRows:
    """An invariant that reads the sorted files of copies."""

    def see_files(self, read: Callable[[Actor, str], bytes]) -> None:
        """Take the function that returns a file."""
        self._read = read

    def rows_of(self, copy: ShardCopy) -> Rows:
        """Return all rows of a copy. Raises `Corrupt`."""
        content = self._read(copy, copy.table.file)
        return dict(copy.table.rows(lambda offset, size: content[offset : offset + size]))

    def readable_rows(self, copies: list[ShardCopy]) -> Iterator[Rows]:
        """Yield the rows of each undamaged copy. A copy may not have noticed damage yet."""
        for copy in copies:
            if copy.raft is not None:
                with contextlib.suppress(Corrupt):
                    yield self.rows_of(copy)


class _CommittedLog:
    """The known log of one shard: the leaders, the committed entries, and the rows after each entry."""

    def __init__(self, index: int, first_rows: Rows) -> None:
        self.index = index
        self.leaders: dict[int, str] = {}
        self.entries: dict[int, LogEntry] = {}
        self.rows_at = {index: first_rows}
        self._joiner = PartJoiner()

    def add(self, entry: LogEntry) -> None:
        """Apply the next entry."""
        found = self.rows_at[self.index]
        self.index += 1
        if entry.kind == EntryType.COMMAND and (changes := self._joiner.take(self.index, entry.term, entry.body)):
            found = found.copy()  # `rows_at` keeps the rows of each earlier index
            for row, value in changes.items():
                if value is None:
                    found.pop(row, None)
                else:
                    found[row] = value
        self.entries[self.index] = entry
        self.rows_at[self.index] = found


class _SeenCopy(NamedTuple):
    core: Raft
    term_as_leader: int
    applied_index: int
    file: str | None


@about(ShardCopy)
class CopiesAreSafe(_ReadsRows):
    """Each node was founded once, and each shard has one leader in a term and one committed log. After each start,
    merge and received snapshot, a copy has the rows that follow from that log.
    """

    is_local = True

    def __init__(self) -> None:
        self._foundings: dict[str, int] = {}
        self._logs: dict[tuple[str, int, Lineage], _CommittedLog] = {}
        self._seen: dict[str, _SeenCopy] = {}

    def __call__(self, actors: Actors) -> str | None:
        """Describe a violation."""
        for name, copy in actors.items():
            if isinstance(copy, ShardCopy) and (raft := copy.raft) is not None:
                now = _SeenCopy(raft, raft.term if raft.leadership else 0, copy.applied_index, copy.table.file)
                before = self._seen.get(name)
                if now != before and copy.placement.file.memory.is_open:
                    self._seen[name] = now
                    if before is None or before.core is not raft:  # a new start: check its whole log and its file
                        before = _SeenCopy(raft, 0, 0, None)
                    is_new = before.file != now.file
                    if problem := self._founding(copy) or self._check(copy, before.applied_index, is_new_file=is_new):
                        return f"{name} {problem}"
        return None

    def _founding(self, copy: ShardCopy) -> str:
        genesis = copy.placement.file.memory.genesis
        return "" if self._foundings.setdefault(copy.runtime.node, genesis) == genesis else "is of a second founding"

    def _check(self, copy: ShardCopy, checked_index: int, *, is_new_file: bool) -> str:
        raft = copy.core
        key = (copy.runtime.node, copy.shard, copy.lineage)
        # After a gap in the known entries, this copy's rows are taken on trust.
        if key not in self._logs or self._logs[key].index < raft.log.first_index - 1:
            self._logs[key] = _CommittedLog(copy.records.whole_index, self.rows_of(copy))
        known = self._logs[key]
        if raft.leadership is not None and known.leaders.setdefault(raft.term, raft.me) != raft.me:
            return f"leads in term {raft.term}, as {known.leaders[raft.term]} has"
        for index in range(max(checked_index + 1, raft.log.first_index), copy.applied_index + 1):
            entry = raft.log.entry(index)
            if index > known.index:
                known.add(entry)
            elif (other := known.entries.get(index, entry)) != entry:
                return f"has applied an entry {index} of term {entry.term}, and others one of term {other.term}"
        wanted = known.rows_at.get(copy.records.whole_index)
        if not is_new_file or wanted is None:
            return ""
        try:
            return _difference(self.rows_of(copy), wanted, f"its log up to entry {copy.records.whole_index}")
        except Corrupt as error:
            return f"has a file that nobody has damaged: {error}"


class _SleepWithoutLeader(NamedTuple):
    seen_ns: int
    awake_ns: int  # the time for which the copy's process has run since
    heard_ns: int  # the last heartbeat of the leader's process


@about(ShardCopy)
class SleepersNoticeLosses:
    """No follower sleeps on for longer than an election timeout when its leader is silent, or leads no more."""

    def __init__(self) -> None:
        self._alone: dict[ShardCopy, _SleepWithoutLeader] = {}

    def __call__(self, actors: Actors) -> str | None:
        """Describe a violation."""
        copies = [copy for copy in actors.values() if isinstance(copy, ShardCopy) and copy.has_group]
        leaders = {(copy.core.me, copy.core.term) for copy in copies if copy.core.leadership is not None}
        before = self._alone
        self._alone = {}
        for copy in copies:
            if not copy.group_sleep.is_asleep or copy.core.leadership is not None:
                continue
            now_ns = copy._cell.kernel.now_ns
            heard_ns = copy.placement.heartbeats.heard_ns[number_of(copy.core.leader)]
            seen_ns, awake_ns, was_heard_ns = before.get(copy, (now_ns, 0, heard_ns))
            if heard_ns != was_heard_ns and (copy.core.leader, copy.core.term) in leaders:
                continue
            awake_ns += min(now_ns - seen_ns, BEAT_NS)  # a longer step of its clock is a pause of its process
            if awake_ns > SLEEP_ALONE_NS_MAX:
                return f"{copy.ref.name} still sleeps, {awake_ns / 1e9:.1f} s after it has lost its leader"
            self._alone[copy] = _SleepWithoutLeader(now_ns, awake_ns, heard_ns)
        return None


@about(ShardCopy)
class CopiesAreAtRest(_ReadsRows):
    """The layout is reached, the copies of each shard have equal rows, and no message waits in an outbox."""

    def __call__(self, actors: Actors) -> str | None:
        """Describe what is not at rest."""
        shards = list(_shards(actors))
        for name, copies in shards:
            if problem := _misplacement(copies):
                return f"{name} {problem}"
        for name, copies in shards:
            if not (readable := list(self.readable_rows(copies))):
                return f"{name} has only damaged copies"
            first, *others = readable
            for other in others:
                if problem := _difference(other, first, "another copy"):
                    return f"a copy of {name} {problem}"
            if count := sum(1 for row in first if row.startswith(rows.OUTBOX)):
                return f"{name} has {count} messages in its outboxes"
        return None


@about(ShardCopy)
class EntitiesAreErased(_ReadsRows):
    """The shards of keyed nodes have only their own rows, and not many. It holds when all keys were erased."""

    def __call__(self, actors: Actors) -> str | None:
        """Describe what is left."""
        for name, copies in _shards(actors):
            if copies[0].runtime.is_keyed and (problem := _leftover(next(self.readable_rows(copies), {}))):
                return f"{name} {problem}"
        return None


@about(ShardCopy)
class ErasedBytesAreGone:
    """No file of a keyed node has a row of an erased entity, or an answer that was kept for its idempotency keys.

    It holds when all keys were erased, and `erase_within` has passed. The folders that `state recover` has put aside
    belong to the operator, and do not count. This searches the bytes of all files, whatever their format.
    """

    def see_folders(self, read: Callable[[Actor], dict[str, bytes]]) -> None:
        """Take the function that returns the files of an actor."""
        self._read = read

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        """Describe the first bytes that are left."""
        for name, copy in actors.items():
            if isinstance(copy, ShardCopy) and copy.runtime.is_keyed:
                for file, content in self._read(copy).items():
                    if not file.startswith(GIVEN_UP) and (row := _row_of_an_entity(content)):
                        return f"{name} still has {row!r} in its file {file}"
        return None


def _row_of_an_entity(content: bytes) -> bytes:
    """Return the first row key in some bytes that names an entity, or b""."""
    for start in _ROW_START.finditer(content):
        size = ord(start["size"])
        row = content[start.end() : start.end() + size]
        if _NAMES_AN_ENTITY.fullmatch(row):
            return row
    return b""


def _shards(actors: Actors) -> Iterator[tuple[str, list[ShardCopy]]]:
    """Yield the name of each shard, with its actors in all processes."""
    found: dict[str, list[ShardCopy]] = {}
    for copy in actors.values():
        if isinstance(copy, ShardCopy):
            found.setdefault(f"shard {copy.shard} of {copy.runtime.node}", []).append(copy)
    yield from found.items()


def _misplacement(copies: list[ShardCopy]) -> str:
    """Return how a shard differs from its layout, or ""."""
    census = copies[0].placement.census
    shard = copies[0].shard
    held = [copy for copy in copies if copy.raft is not None]
    leader = next((copy for copy in held if copy.is_serving), None)
    if leader is None or census.wanted is None or len(copies) < len(census.names):
        return "has no leader, or lacks a process"
    wanted = census.wanted[shard]
    members = leader.core.members
    if len(wanted) != leader.runtime.sharding.copies or number_of(leader.core.me) != wanted[0]:
        return f"is led by {leader.core.me}, and its layout is {wanted}"
    names = sorted(copy.core.me for copy in held)
    if names != sorted(members.voters) or members.learners or sorted(map(number_of, names)) != sorted(wanted):
        return f"has the copies {names} and the voters {members.voters}, and its layout is {wanted}"
    if any(copy.applied_index != leader.core.log.last_index for copy in held):
        return "has copies that lag"
    return ""


def _leftover(found: Rows) -> str:
    """Describe the rows that a shard without entities should not have, or return ""."""
    for row, value in found.items():
        counts_entities = row.startswith(rows.OWN + rows.STORED.encode()) and decode_any(value)
        if counts_entities or not row.startswith(rows.OWN):
            return f"still has the row {row!r}"
    sorts = (chr(row[len(rows.OWN)]) for row in found)
    letters = Counter(letter for letter in sorts if letter not in IDEMPOTENT + PARKED)
    return f"has these numbers of own rows: {dict(letters)}" if letters.total() > OWN_ROWS_MAX else ""


def _difference(found: Rows, wanted: Rows, source: str) -> str:
    """Describe the first row that differs, or return ""."""
    if found == wanted:
        return ""
    row = min(row for row in found.keys() | wanted.keys() if found.get(row) != wanted.get(row))
    return f"has {found.get(row)!r:.80} in the row {row!r}, and {source} has {wanted.get(row)!r:.80}"
