"""The files of a replicated log: journals, and the snapshots that replace them. A crash may come at any line.

To shorten a log in place would leave neither the old state nor the new after a crash. So files are only added and
removed, and no file is removed before its replacement is durable. `journal.N` begins with all entries after
`snapshot.N`, so that pair needs no older file. The file `length` says how long the newest journal was at its last sync.

A member calls the methods in these orders:

- At its start: `recover`, and `begin` if the folder was empty.
- For each save: `save`, a sync, `on_durable`.
- For its own snapshot: `prepare`, `switch`, `write_snapshot`.
- For the leader's snapshot: `take_chunk` for each chunk, `check_taken`, `adopt`, `switch`.

Only one snapshot is in progress at a time, and no save overlaps a `switch`. The subclasses of Raft and Paxos define the
records, and with them `recover`, `begin`, `save` and `switch`.

A subclass's `recover` first reads `_length`. It then calls `_restored` for the snapshot that it has loaded, and `_open`
for each journal, whose size it notes in `_sizes`. Then come `_lost_end`, `_note_doubt`, any repair, and last `_settle`.
Its `begin` and `switch` pass their records to `_begin` and `_switch`. Its `save` appends to `_journal`, and keeps
`_facts` up to date.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, ClassVar, Generic, Protocol, TypeVar

from zactor.errors import Corrupt, DiskFull
from zactor.message import UNDECODABLE, encode
from zactor.replication.log.snapshots import (
    JOURNAL,
    SNAPSHOT,
    UNFINISHED,
    Incoming,
    Snapshot,
    encode_head,
    read_snapshot,
    remove_older,
    write_snapshot,
)
from zactor.storage.disk import Disk
from zactor.storage.journal import RECORD_SIZE_MAX, Journal
from zactor.storage.length import NO_FACTS, EndDoubt, Facts, JournalLength, LengthFile, describe_loss

TAKEN = "snapshot.taken"
"""The file of a leader's snapshot while its chunks arrive."""


PART_SIZE_MAX = RECORD_SIZE_MAX - (1 << 16)
"""The most bytes of entries in one record. The rest of the record is for terms, indices and the like."""

AHEAD = 256 << 10
"""Zeros that are written ahead of small saves: a sync then takes three fifths of the time."""

MEND = "remove this folder, and the peer comes back as a learner that is sent everything"
MEND_ALONE = "put back a whole copy of the folder, or restore a backup with `zactor restore`"


class UnusableLog(Corrupt):
    """A peer cannot start from its files. `finding` is the text without the advice, which needs other peers."""

    def __init__(self, finding: str) -> None:
        super().__init__(f"{finding}; {MEND}")
        self.finding = finding


UnusableLog.wire = Corrupt.wire  # other processes get only the text


def finding_of(error: Corrupt) -> str:
    """Return the description of the damage, without the advice for a peer."""
    return error.finding if isinstance(error, UnusableLog) else str(error)


def describe_missing(number: int, journals: list[int]) -> str:
    """Say that a journal is missing. If only later journals are left, the missing file is probably a snapshot."""
    if journals and min(journals) > number:
        return f"there is no whole {SNAPSHOT}{min(journals)}, and {JOURNAL}{number} is missing"
    return f"{JOURNAL}{number} is missing"


class SnapshotHead(Protocol):
    """The head of a snapshot, which replaces all entries up to `index` of that state machine."""

    @property
    def format(self) -> int:
        """The format of the files."""

    @property
    def machine(self) -> str:
        """The full name of the state machine."""

    @property
    def index(self) -> int:
        """The index of the last entry that the snapshot replaces."""


H = TypeVar("H", bound=SnapshotHead)
T = TypeVar("T")


class LogFiles(Generic[H]):
    """The files in which one member stores its log: journals with the entries, and snapshots of the state.

    `machine` is the name of the state machine. Files that were written for a different machine are refused.

    A subclass defines the method `first_record`, and sets three class attributes: `format` is the version of its file
    format, `writer` is the name of its algorithm, and `decode_head` decodes the header of a snapshot.
    """

    format: ClassVar[int]
    writer: ClassVar[str]
    decode_head: ClassVar[Callable[[bytes], Any]]
    ahead = AHEAD
    is_alone = False  # the member sets this before `recover`
    """Whether this is the only member of its group.

    A member without peers cannot get lost records back. So its method `recover` raises an error if the journal is
    truncated.
    """
    has_origin = False  # `recover` reads this from the files, and `Founding.begin` sets it for an empty folder
    """Whether the group has a cluster id (a random number that identifies the group, also called its origin).

    If so, the files are written with a higher format version.
    """

    def __init__(self, disk: Disk, machine: str) -> None:
        self._disk = disk
        self._machine = machine
        self.forget()

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if self._next is not None:
            assert self._next.file == f"{JOURNAL}{self.number + 1}", "the prepared journal follows the present one"
        if self._adopted_index:
            assert self.snapshot_number - self.number in (0, 1), "an adopted snapshot belongs to the newest journal"
        assert bool(self.snapshot_number) == bool(self.snapshot_size), (
            "the size is known exactly if there is a snapshot"
        )
        if self._switched is not None:
            assert self._switched.number == self.number, "the last switch has led to the present journal"

    def forget(self) -> None:
        """Reset this object as if the folder were empty. No file is changed."""
        self.number = 0
        self.snapshot_number = 0
        """The number of the newest complete snapshot; 0 if there is none."""
        self.snapshot_size = 0
        self._older_size = 0  # of journals before this one, since the last snapshot was begun
        self._journal = Journal(self._disk, "")
        self._next: Journal | None = None
        self._prepared_size = 0  # of `_next`, before a switch writes to it
        self._incoming = Incoming(self._disk, TAKEN)
        self._incoming_size = 0
        self._incoming_index = 0
        self._adopted_index = 0  # of a snapshot from a leader that no journal has begun with yet
        self._length = LengthFile(self._disk)
        self._facts: Facts = NO_FACTS  # as of the last save
        self._switched: JournalLength | None = None  # of a journal with nothing but its beginning
        self._sizes: dict[int, int] = {}  # of the journals that a start has read

    @property
    def written_format(self) -> int:
        """The version of the file format in which this member writes new files.

        This is `self.format + 1` if the group has a cluster id, as every new group does, and `self.format` otherwise.
        """
        return self.format + 1 if self.has_origin else self.format

    def first_record(self, number: int) -> object:
        """Return the record to write at the start of the journal file with the given `number`."""
        raise NotImplementedError

    # --- after a start
    @contextmanager
    def advising(self) -> Iterator[None]:
        """A context manager that corrects the advice in errors about damaged files, if the member has no peers.

        Read the log files inside `with log_files.advising():`. An error about a damaged file normally tells the
        operator to remove the member's folder, because the peers have a copy of the data. Without peers, that would
        destroy the only copy. In that case, the error tells the operator to restore a backup instead.
        """
        try:
            yield
        except UnusableLog as error:
            if self.is_alone:
                raise Corrupt(f"{error.finding}; {MEND_ALONE}") from None
            raise

    def _open(self, number: int) -> Journal:
        """Make the journal `number` the present journal, for reading. Journals are opened in ascending order."""
        if self.number >= (self.snapshot_number or 1):
            self._older_size += self._journal.size
        self.number = number
        self._journal = Journal(self._disk, f"{JOURNAL}{number}", ahead=self.ahead)
        return self._journal

    def _least_size(self, number: int) -> int:
        """Return the size below which a journal is refused. A member with peers takes any size, and catches up."""
        known = self._length.known
        return known.size if self.is_alone and known.number == number else 0

    def _lost_end(self) -> str:
        """After all journals were read: describe a journal that is shorter than at its last sync, or return ""."""
        known = self._length.known
        file = f"{JOURNAL}{known.number}"
        size = self._sizes.get(known.number)
        if size is None:
            return f"{file} is missing" if known.size and known.number >= self.snapshot_number else ""
        return describe_loss(file, size, known.size) if size < known.size else ""

    async def _note_doubt(self, *, is_lost: bool, is_torn: bool) -> None:
        """Write down a lost or torn end, before a repair makes the journal look whole to the next start."""
        found = EndDoubt.NONE
        if is_lost:
            found = EndDoubt.LOST
        elif is_torn and not self.is_alone:
            found = EndDoubt.TORN
        if found > self._length.doubt:
            await self._length.begin_doubt(found)

    @property
    def doubt(self) -> EndDoubt:
        """Whether data may have been lost from the end of the journal file, as a value of the enum `EndDoubt`.

        The member checks its journal when it starts, with one of these results:

        - `NONE`: No problem was found.
        - `LOST`: The journal is shorter than it was at its last sync.
        - `TORN`: The last write to the journal is incomplete. A member without peers ignores this case.

        `LOST` and `TORN` persist across restarts. Call `end_doubt` to clear them once you have rewritten the data.
        """
        return self._length.doubt

    def end_doubt(self) -> None:
        """Declare that the journal is complete again, by resetting the property `doubt` to `NONE`.

        Call this once you have rewritten and synced all records that may have been lost.
        """
        if self._length.doubt:
            self._length.end_doubt()

    def _restored(self, number: int, size: int) -> None:
        """Note that the state machine has loaded the snapshot `number`."""
        self.number = number
        self.snapshot_number = number
        self.snapshot_size = size

    def _decoded(self, decode: Callable[[bytes], T], payload: bytes, file: str) -> T:
        try:
            return decode(payload)
        except UNDECODABLE as error:
            raise UnusableLog(f"{file} was not written by a {self.writer} peer ({error})") from None

    def _check_head(self, snapshot: Snapshot, file: str) -> H:
        head: H = self._decoded(type(self).decode_head, snapshot.head, file)
        self._check_origin(file, head.format, head.machine)
        return head

    def _check_origin(self, file: str, written_format: int, machine: str) -> None:
        if written_format not in (self.format, self.format + 1):
            raise Corrupt(
                f"{file} has format {written_format}, but this zactor uses format {self.format + 1}: "
                f"start {self._journal.wrote}"
            )
        self.has_origin = written_format != self.format
        if machine != self._machine:
            raise Corrupt(
                f"{file} belongs to the state machine {machine}, but this peer runs {self._machine}: "
                "correct the setting `machine`"
            )

    async def _settle(self) -> None:
        """Sync the files that a start has read, which may be only in the page cache. Then remove the older files."""
        await self._disk.synced()
        await self._disk.sync_folder()
        await self._length.write(self.length)
        await self._remove_older()

    async def _remove_older(self) -> None:
        switched = self._switched
        self._switched = None
        if switched is not None and switched.number > self._length.known.number:
            self._length.note(switched)  # the sync of the snapshot has made it durable
        await remove_older(self._disk, self.snapshot_number)
        await self._incoming.give_up()  # a transfer in progress must not go on behind the removed chunks

    # --- the log
    async def _begin(self, records: Iterable[object]) -> None:
        """Create the first journal of an empty folder, durably. Raises `DiskFull`."""
        self._journal = await self._make_journal(1)
        await self._carry(self._journal, records)
        self.number = 1
        await self._disk.synced()
        await self._disk.sync_folder()
        self._length.note(self.length)

    @property
    def length(self) -> JournalLength:
        """The length of the current journal, including writes that are not synced yet."""
        return JournalLength(self.number, self._journal.size, self._facts)

    @property
    def durable_length(self) -> JournalLength:
        """The length that the journal had at its last sync."""
        return self._length.known

    def on_durable(self, length: JournalLength) -> None:
        """Record that the journal is synced up to `length`. Call this before you acknowledge those writes."""
        self._length.note(length)

    @property
    def size(self) -> int:
        """The size of the current journal, in bytes."""
        return self._journal.size

    def cut(self, size: int) -> None:
        """Truncate the current journal to `size` bytes, to remove the partial data of a failed write."""
        self._journal.cut(size)

    @property
    def grown(self) -> int:
        """The number of bytes that were added to the journals since the last snapshot began."""
        return self._older_size + self._journal.size

    async def _make_journal(self, number: int) -> Journal:
        journal = Journal(self._disk, f"{JOURNAL}{number}", ahead=self.ahead)
        await self._disk.remove(journal.file)  # an earlier attempt may have left the file
        await self._append_first(journal, number)
        if not self._length.is_written:
            await self._length.write(self._length.known)
        return journal

    async def _append_first(self, journal: Journal, number: int) -> None:
        await journal.append(encode(self.first_record(number)))

    async def _carry(self, journal: Journal, records: Iterable[object]) -> None:
        """Append records that repeat the state of older journals. A full disk leaves none of them."""
        size = journal.size
        try:
            for record in records:
                await journal.append(encode(record))
        except DiskFull:
            await journal.cut(size)
            raise

    # --- the member's own snapshot
    async def prepare(self) -> None:
        """Prepare for a snapshot: create and sync the journal file that will hold the entries after the snapshot.

        If this method raises `DiskFull`, nothing has changed.
        """
        if self._next is not None:
            return  # an earlier attempt has prepared the journal, and a snapshot may refer to it by now
        number = self.number + 1
        try:
            journal = await self._make_journal(number)
        except DiskFull:
            await self._disk.remove(f"{JOURNAL}{number}")
            raise
        await self._disk.synced()
        await self._disk.sync_folder()
        self._next = journal  # not before it is durable: a stop may end this call, and then take a snapshot
        self._prepared_size = journal.size

    @property
    def is_half_switched(self) -> bool:
        """Whether a `switch` has written to the prepared journal, and has not ended."""
        return self._next is not None and self._next.size > self._prepared_size

    async def _switch(self, index: int, records: Iterable[object]) -> None:
        """Go on in the prepared journal. `records` carry the state after the snapshot at `index` into that journal.

        After `adopt`, the new journal is durable when this returns. Raises `DiskFull`; then nothing has changed.
        """
        assert self._next is not None, "there is no journal to switch to"
        await self._carry(self._next, records)
        self._journal = self._next
        self._next = None
        self.number += 1
        self._older_size = 0
        self._switched = self.length
        if self._adopted_index == index:
            await self._disk.synced()
            await self._remove_older()
        self._adopted_index = 0

    async def write_snapshot(self, head: H, parts: Iterator[bytes]) -> None:
        """Write a snapshot to disk, and then remove the older files that it replaces.

        `head` is the snapshot's header, and `parts` are the bytes of the state. Both must describe the state as it was
        when the member switched to the current journal file. The member can keep appending entries during the call.
        Raises `DiskFull` if there is no space for the snapshot.
        """
        number = self.number
        self.snapshot_size = await write_snapshot(self._disk, number, encode_head(head), parts)
        self.snapshot_number = number
        await self._remove_older()

    async def read_stored(self) -> tuple[H | None, list[bytes]]:
        """Return the header and the parts of the newest snapshot, or None and no parts. Raises `Corrupt`."""
        if not self.snapshot_number:
            return None, []
        file = f"{SNAPSHOT}{self.snapshot_number}"
        snapshot = await read_snapshot(self._disk, file)
        return self._decoded(type(self).decode_head, snapshot.head, file), list(snapshot.hand_over())

    async def give_up_snapshot(self) -> None:
        """Remove the file of an unfinished snapshot. No data is lost, since the journals are still there."""
        await self._disk.remove(UNFINISHED)
        await self._incoming.give_up()

    # --- the leader's snapshot
    async def read_chunk(self, number: int, offset: int, size: int) -> bytes:
        """Read up to `size` bytes from the snapshot file `number`, starting at `offset`.

        Return b"" if a newer snapshot has replaced that file.
        """
        return await self._disk.read(f"{SNAPSHOT}{number}", offset, size)

    async def take_chunk(self, source: object, offset: int, chunk: bytes) -> int:
        """Store a chunk of a snapshot that the leader is sending, and return the offset of the next chunk to send.

        `source` identifies the snapshot. The chunks received so far are discarded when a different snapshot begins, and
        when this method raises `DiskFull`.
        """
        return await self._incoming.take(source, offset, chunk)

    async def check_taken(
        self, read: Callable[[], Awaitable[tuple[H, int]]] | None = None
    ) -> tuple[H, Iterator[bytes]]:
        """Verify and sync a snapshot whose last chunk has arrived, and return its header and its parts.

        This does not change the member's state yet. Raises `Corrupt` if the file is damaged, is incomplete, or belongs
        to a different state machine.

        If your snapshots have a format of their own, pass `read`, which verifies the file `snapshot.taken` and returns
        its header and its size. Then there are no parts.
        """
        self._incoming.end()
        parts: Iterator[bytes] = iter(())
        if read is not None:
            head, size = await read()
        else:
            try:
                snapshot = await read_snapshot(self._disk, TAKEN)
            except Corrupt:  # a read that went wrong must not cost the whole transfer
                snapshot = await read_snapshot(self._disk, TAKEN, is_careful=True)
            head = self._check_head(snapshot, TAKEN)
            size = snapshot.size
            parts = snapshot.hand_over()
        await self._disk.synced()
        self._incoming_size = size
        self._incoming_index = head.index
        return head, parts

    async def adopt(self) -> None:
        """Accept a snapshot that the leader has sent, so that this member will load it after a restart.

        When the last chunk of the snapshot has arrived, take these steps:

        1. Call `check_taken` to verify the snapshot.
        2. Call `adopt`. If it raises `DiskFull`, nothing has changed.
        3. Install the snapshot in your consensus algorithm.
        4. Call `switch` to continue in a new journal file.
        """
        await self.prepare()
        number = self.number + 1
        await self._disk.rename(TAKEN, f"{SNAPSHOT}{number}")
        await self._disk.sync_folder()
        self.snapshot_number = number
        self.snapshot_size = self._incoming_size
        self._adopted_index = self._incoming_index
