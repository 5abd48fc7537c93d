"""The files of a Raft peer. `journal.N` is one ordered stream of hard state and log; `snapshot.N` replaces its
beginning (paper 5.1 "persistent state", 7; the log and the votes in one stream: thesis 10.2).

Each record has the whole hard state. A start uses the newest complete snapshot, and the entries behind it from the
journals. `LogRecovery` interprets the records, also around a hole. The rest is in `zactor.replication.logfiles`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import cast

import msgspec

from zactor.errors import Corrupt
from zactor.message import decoder, encode
from zactor.replication.identity import PeerMemory, write_down
from zactor.replication.logfiles import PART_SIZE_MAX, LogFiles, UnusableLog, describe_missing
from zactor.replication.snapshots import JOURNAL, SNAPSHOT, numbers, read_snapshot
from zactor.storage.disk import Disk
from zactor.storage.journal import DamagedRecord, Hole, LostEnd
from zactor.storage.length import choices_when_alone

from .core import HardState, RaftSave
from .members import Members
from .messages import LogEntry
from .recovery import LogRecovery, RaftRecord, facts_of

FORMAT = 2
"""The version of the format. Since 2, a record of a session may hold several changes."""
ENTRY_OVERHEAD = 32


class RaftJournalHead(msgspec.Struct, frozen=True, array_like=True):
    """The first record of a journal. `members` are those of the very first; later ones are in snapshot and log."""

    format: int
    number: int
    machine: str
    members: Members | None = None


class RaftHead(msgspec.Struct, frozen=True, array_like=True):
    """The head of a snapshot, which replaces all entries up to `index`, of `term`; with the members as of there.

    `applied` and `time_ns` belong to the replica: its count of commands, and the time of the last one.
    """

    format: int
    machine: str
    index: int
    term: int
    members: Members
    applied: int
    time_ns: int


class RaftDiskState(msgspec.Struct, frozen=True):
    """The state found on the disk: the snapshot's head (`index` 0: there is none), the entries behind it, and
    irregularities.
    """

    hard_state: HardState
    head: RaftHead
    entries: list[LogEntry]
    torn_size: int
    damaged: list[str]


_decode_begin = decoder(RaftJournalHead)
_decode_head = decoder(RaftHead)
_decode_written = decoder(RaftRecord)


class RaftStorage(LogFiles[RaftHead]):
    """The files of one peer."""

    format = FORMAT
    writer = "Raft"
    decode_head = _decode_head

    _members: Members | None = None  # that the very first journal begins with
    _is_told = False  # what the newest journal begins with is all there

    def first_record(self, number: int) -> RaftJournalHead:
        """Return the first record of the journal with that number."""
        return RaftJournalHead(FORMAT, number, self._machine, self._members if number == 1 else None)

    # --- after a start
    async def recover(self, restore: Callable[[Iterable[bytes]], None]) -> RaftDiskState | None:
        """Give the newest whole snapshot to `restore` and return what follows on it; None if nothing was begun here.

        All of it is durable then. Raises `Corrupt` where no answer would be safe, and says what to do.
        """
        await self._length.read()
        names = await self._disk.list()
        damaged: list[str] = []
        head = await self._restore(numbers(names, SNAPSHOT), restore, damaged)
        journals = _in_a_row(numbers(names, JOURNAL), self.snapshot_number or 1)
        replay = LogRecovery(head.index, head.term) if head is not None else LogRecovery(0, 0)
        try:
            members, torn_size = await self._read_journals(journals, replay, damaged)
        except LostEnd as error:
            raise Corrupt(f"{error}; {choices_when_alone()}") from None
        except DamagedRecord as error:
            raise UnusableLog(str(error)) from None
        if lost_end := self._lost_end():
            damaged += [lost_end] * (lost_end not in damaged)
            replay.lose_end(self._length.known.facts)
        if replay.begins_behind_snapshot and not damaged:
            damaged.append(f"{SNAPSHOT}{self.snapshot_number} is older than the beginning of its journal")
        if not replay.is_known and head is None and not damaged:
            return None
        if not replay.is_known:
            raise UnusableLog("; ".join(["no journal says what this peer has promised", *damaged]))
        if head is None and members is None:
            raise UnusableLog(f"where the log begins is damaged or gone: {'; '.join(damaged)}")
        if self.is_alone:
            self._refuse_loss(replay, lost_end, damaged)
        head = head or self.head(members=cast("Members", members))
        entries = replay.entries
        self._facts = facts_of(
            replay.hard_state, (entries[-1].term if entries else head.term, head.index + len(entries))
        )
        await self._note_doubt(is_lost=bool(lost_end), is_torn=bool(torn_size))
        if damaged or not self._is_told:
            await self._tell_anew(head, replay)
        await self._settle()
        return RaftDiskState(replay.hard_state, head, entries, torn_size, damaged)

    def _refuse_loss(self, replay: LogRecovery, lost_end: str, damaged: list[str]) -> None:
        """Raise `Corrupt` if entries are lost. A peer without others would wait for ever for a leader to bring them."""
        if lost_end:
            raise Corrupt(f"{lost_end}; {choices_when_alone()}")
        if damaged and not replay.is_whole and self._length.known.size:
            finding = f"damage has cost entries of the log: {'; '.join(damaged)}"
            raise Corrupt(f"{finding}; {choices_when_alone()}, starting the node, and calling `zactor raft recover`")

    async def _restore(
        self, snapshots: list[int], restore: Callable[[Iterable[bytes]], None], damaged: list[str]
    ) -> RaftHead | None:
        for number in reversed(snapshots):
            try:
                snapshot = await read_snapshot(self._disk, f"{SNAPSHOT}{number}")
            except Corrupt as error:
                damaged.append(str(error))
                continue
            head = self._check_head(snapshot, f"{SNAPSHOT}{number}")
            restore(snapshot.hand_over())
            self._restored(number, snapshot.size)
            return head
        return None

    async def _read_journals(
        self, journals: list[int], replay: LogRecovery, damaged: list[str]
    ) -> tuple[Members | None, int]:
        """Replay them. Returns the members that the first of all journals begins with, and the bytes of torn ends."""
        members: Members | None = None
        torn_size = 0
        first = self.snapshot_number or 1
        expected = min(first, *journals) if journals else first
        for number in journals:
            if number != expected:
                damaged.append(describe_missing(expected, journals))
                replay.lose()
            begin = await self._read_journal(number, replay, damaged)
            if begin is not None and number == 1:
                members = begin.members
            torn_size += self._journal.torn_size
            expected = number + 1
        if journals and self.number < first:
            damaged.append(f"{JOURNAL}{first} is missing")
            replay.lose()
        return members, torn_size

    async def _read_journal(self, number: int, replay: LogRecovery, damaged: list[str]) -> RaftJournalHead | None:
        records = await self._open(number).salvage(self._least_size(number))
        self._sizes[number] = self._journal.size
        begin = self._check_begin(records[0], number) if records and isinstance(records[0], bytes) else None
        self._is_told = False
        for each in records if begin is None else records[1:]:
            if isinstance(each, Hole):
                damaged.append(f"{self._journal.file}: {each.size} bytes at offset {each.offset}")
                replay.lose()
            else:
                written: RaftRecord = self._decoded(_decode_written, each, self._journal.file)
                replay.take(written)
                self._is_told = self._is_told or not written.has_more
        return begin

    async def _tell_anew(self, head: RaftHead, replay: LogRecovery) -> None:
        """All that follows on the snapshot, and what is owed: so that what comes now does not follow on a hole."""
        if not self._journal.size:  # its name was durable, and nothing in it
            await self._append_first(self._journal, self.number)
        await self._carry(self._journal, _carried(replay.hard_state, head, replay.entries))

    def _check_begin(self, payload: bytes, number: int) -> RaftJournalHead:
        file = f"{JOURNAL}{number}"
        begin: RaftJournalHead = self._decoded(_decode_begin, payload, file)
        self._check_origin(file, begin.format, begin.machine)
        if begin.number != number:
            raise UnusableLog(f"{file} was written as number {begin.number}")
        return begin

    # --- the log
    async def begin(self, members: Members, hard_state: HardState) -> None:
        """Create the first journal of an empty folder, durably. Raises `DiskFull`."""
        self._members, self._facts = members, facts_of(hard_state, (0, 0))
        await self._begin(_carried(hard_state, self.head(members=members), ()))

    def save(self, hard_state: HardState, save: RaftSave) -> None:
        """Put a save into the page cache, with the whole hard state. A commit makes it last; see `cut`.

        It is one record, unless one cannot hold it: then a crash may keep the first of them. A failure is one.
        """
        records = _records(hard_state, save.first_index - 1, save.previous_term, save.entries, is_carried=False)
        self._journal.append(*map(encode, records))
        self._note_facts(hard_state, save)

    def _note_facts(self, hard_state: HardState, save: RaftSave) -> None:
        last_term = save.entries[-1].term if save.entries else save.previous_term
        self._facts = facts_of(hard_state, (last_term, save.first_index - 1 + len(save.entries)))

    # --- a snapshot of one's own
    def head(self, index: int = 0, term: int = 0, *, members: Members, applied: int = 0, time_ns: int = 0) -> RaftHead:
        """Return the head of a snapshot of this machine."""
        return RaftHead(FORMAT, self._machine, index, term, members, applied, time_ns)

    async def switch(self, head: RaftHead, hard_state: HardState, tail: Sequence[LogEntry]) -> None:
        """Go on in the journal that was prepared. `tail`: all entries behind the snapshot with that head.

        Raises `DiskFull`; then nothing has changed. After `adopt` it is durable when this returns.
        """
        await self._switch(head.index, _carried(hard_state, head, tail))


async def found_alone(
    disk: Disk, machine: str, node: str, token: int, state: Iterator[bytes], applied: int, time_ns: int, number: int = 1
) -> None:
    """Begin a group whose only member is `node` with the parts of a snapshot, which stands for `applied` commands.

    It begins with the snapshot of that number, and not before that one is whole. Raises `DiskFull`.
    """
    await write_down(disk, PeerMemory(token, node, {node: token}))
    storage = RaftStorage(disk, machine)
    storage.number = number - 1
    await storage.prepare()
    head = storage.head(1, 1, members=Members((node,)), applied=applied, time_ns=time_ns)
    await storage.switch(head, HardState(1), ())
    await storage.write_snapshot(head, state)


def _carried(hard_state: HardState, head: RaftHead, tail: Sequence[LogEntry]) -> Iterator[RaftRecord]:
    """Return the first records of a journal that follows on a snapshot with that head."""
    return _records(hard_state, head.index, head.term, tail, is_carried=True)


def _records(
    hard_state: HardState, index: int, term: int, entries: Sequence[LogEntry], *, is_carried: bool
) -> Iterator[RaftRecord]:
    """Yield the records for entries that follow on that index and term: mostly one."""
    begin = 0
    while True:
        end = begin
        size = 0
        while end < len(entries):
            size += len(entries[end].body) + ENTRY_OVERHEAD
            if size > PART_SIZE_MAX and end > begin:
                break
            end += 1
        has_more = end < len(entries)
        yield RaftRecord(hard_state, index + begin, term, tuple(entries[begin:end]), is_carried, has_more)
        if not has_more:
            return
        begin = end
        term = entries[end - 1].term


def _in_a_row(journals: list[int], first: int) -> list[int]:
    """Return the journals without those that no longer lead to `first`: they were about to be removed."""
    needed = first
    while needed - 1 in journals:
        needed -= 1
    return [number for number in journals if number >= needed]


Head = RaftHead  # the former name, which programs may import
