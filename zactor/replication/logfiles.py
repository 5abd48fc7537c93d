"""The files of a member with a log: `journal.N` is a part of the log, `snapshot.N` replaces its beginning.

A snapshot is durable before anything refers to it, and no file is removed before its replacement is durable. A journal
begins with all entries behind the snapshot of the same number. The file `length` says how long the newest one was.

What is in the records, and how they are read, is up to who orders the log: see `LogFiles`. It is used so: recover,
and begin if the folder was empty; then append what is to be saved, which a commit makes durable, and say so by
`on_durable`. A snapshot of one's own is `prepare`, `switch`, `write_snapshot`; another's is `take_chunk` ...,
`check_taken`, `adopt`, `switch`. One of both at a time. From before a `switch` is called until it has ended no save is
in progress and none is made.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, ClassVar, Generic, Protocol, TypeVar

import msgspec

from zactor.errors import Corrupt, DiskFull
from zactor.message import encode
from zactor.storage.disk import Disk
from zactor.storage.journal import RECORD_SIZE_MAX, Journal
from zactor.storage.length import NO_FACTS, EndDoubt, Facts, JournalLength, LengthFile, describe_loss

from .snapshots import (
    JOURNAL,
    SNAPSHOT,
    UNFINISHED,
    Incoming,
    Snapshot,
    read_snapshot,
    remove_older,
    write_snapshot,
)

TAKEN = "snapshot.taken"

PART_SIZE_MAX = RECORD_SIZE_MAX - (1 << 16)
"""Bytes of what is replicated in one record; the rest is for numbers."""

AHEAD = 256 << 10
"""Zeros that are written ahead of small saves: a sync then takes three fifths of the time."""

MEND = "remove this folder, and the peer comes back as a learner that is sent everything"
MEND_ALONE = "put back a whole copy of the folder, or bring back a save with `zactor restore`"


class UnusableLog(Corrupt):
    """A peer cannot start from its files. `finding` is the text without the advice, which needs other peers."""

    def __init__(self, finding: str) -> None:
        super().__init__(f"{finding}; {MEND}")
        self.finding = finding


UnusableLog.wire = Corrupt.wire  # other processes get only the text


def finding_of(error: Corrupt) -> str:
    """Return what is damaged, without the advice for a peer."""
    return error.finding if isinstance(error, UnusableLog) else str(error)


def describe_missing(number: int, journals: list[int]) -> str:
    """Say that a journal is missing. If only later journals are left, a snapshot had probably replaced it."""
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
        """Its full name."""

    @property
    def index(self) -> int:
        """In the log."""


H = TypeVar("H", bound=SnapshotHead)


class LogFiles(Generic[H]):
    """The files of one member. `machine`: the name of the state machine; the state of another one is refused.

    A subclass has the `format` of the files, the name of who wrote them, and says how a journal and a snapshot begin.
    """

    format: ClassVar[int]
    writer: ClassVar[str]
    decode_head: ClassVar[Callable[[Any], Any]]
    ahead = AHEAD
    is_alone = False
    """No peer could bring a lost end back. So `recover` refuses such a journal, and leaves it as it is."""

    def __init__(self, disk: Disk, machine: str) -> None:
        self._disk = disk
        self._machine = machine
        self.forget()

    def forget(self) -> None:
        """Begin with an empty folder: its files were not read yet, or were moved away."""
        self.number = 0
        self.snapshot_number = 0
        """The number of the newest complete snapshot; 0 if there is none."""
        self.snapshot_size = 0
        self._older_size = 0  # of journals before this one, since the last snapshot was begun
        self._journal = Journal(self._disk, "")
        self._next: Journal | None = None
        self._incoming = Incoming(self._disk, TAKEN)
        self._incoming_size = self._incoming_index = 0
        self._adopted_index = 0  # of a snapshot from a leader that no journal has begun with yet
        self._length = LengthFile(self._disk)
        self._facts: Facts = NO_FACTS  # as of the last save
        self._switched: JournalLength | None = None  # of a journal with nothing but its beginning
        self._sizes: dict[int, int] = {}  # of the journals that a start has read

    def first_record(self, number: int) -> Any:
        """Return the first record of the journal with that number."""
        raise NotImplementedError

    # --- after a start
    @contextmanager
    def advising(self) -> Iterator[None]:
        """Change the advice of an `UnusableLog` if this member is alone: its folder has the only data."""
        try:
            yield
        except UnusableLog as error:
            if self.is_alone:
                raise Corrupt(f"{error.finding}; {MEND_ALONE}") from None
            raise

    def _open(self, number: int) -> Journal:
        """The next journal to be read."""
        if self.number >= (self.snapshot_number or 1):
            self._older_size += self._journal.size
        self.number, self._journal = number, Journal(self._disk, f"{JOURNAL}{number}", ahead=self.ahead)
        return self._journal

    def _least_size(self, number: int) -> int:
        """Return the `known_size` with which a journal is read."""
        known = self._length.known
        return known.size if self.is_alone and known.number == number else 0

    def _lost_end(self) -> str:
        """After all journals were read: describe the one that is shorter than it was, or return ""."""
        known = self._length.known
        file = f"{JOURNAL}{known.number}"
        size = self._sizes.get(known.number)
        if size is None:
            return f"{file} is missing" if known.size and known.number >= self.snapshot_number else ""
        return describe_loss(file, size, known.size) if size < known.size else ""

    async def _note_doubt(self, *, is_lost: bool, is_torn: bool) -> None:
        """Write down what was found, before a repair makes the journal look whole."""
        found = EndDoubt.LOST if is_lost else EndDoubt.TORN if is_torn and not self.is_alone else EndDoubt.NONE
        if found > self._length.doubt:
            self._length.doubt = found
            await self._length.write(self._length.known)
            await self._disk.synced()

    @property
    def doubt(self) -> EndDoubt:
        """Whether the journal may lack records that were acknowledged. It outlives restarts, until `end_doubt`."""
        return self._length.doubt

    def end_doubt(self) -> None:
        """Note that the journal durably has all that it may have lost."""
        if self._length.doubt:
            self._length.doubt = EndDoubt.NONE
            self._length.note(self._length.known)

    def _restored(self, number: int, size: int) -> None:
        """Note that the state is that of this snapshot."""
        self.number = self.snapshot_number = number
        self.snapshot_size = size

    def _decoded(self, decode: Callable[[Any], Any], payload: bytes, file: str) -> Any:
        try:
            return decode(payload)
        except msgspec.MsgspecError as error:
            raise UnusableLog(f"{file} was not written by a {self.writer} peer ({error})") from None

    def _check_head(self, snapshot: Snapshot, file: str) -> H:
        head: H = self._decoded(type(self).decode_head, snapshot.head, file)
        self._check_origin(file, head.format, head.machine)
        return head

    def _check_origin(self, file: str, written_format: int, machine: str) -> None:
        if written_format != self.format:
            raise Corrupt(f"{file} has format {written_format}, this is {self.format}: start {self._journal.wrote}")
        if machine != self._machine:
            raise Corrupt(f"{file} is of the machine {machine}, this peer hosts {self._machine}: set `machine` to that")

    async def _settle(self) -> None:
        """Make all files that were read durable, and remove those that they replace."""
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
        await self._disk.remove(TAKEN)

    # --- the log
    async def _begin(self, records: Iterable[Any]) -> None:
        """Create the first journal of an empty folder, durably. Raises `DiskFull`."""
        self._journal = await self._make_journal(1)
        await self._carry(self._journal, records)
        self.number = 1
        await self._disk.synced()
        await self._disk.sync_folder()
        self._length.note(self.length)

    @property
    def length(self) -> JournalLength:
        """The length of the present journal, with all saves so far."""
        return JournalLength(self.number, self._journal.size, self._facts)

    @property
    def durable_length(self) -> JournalLength:
        """The length as of the last sync."""
        return self._length.known

    def on_durable(self, length: JournalLength) -> None:
        """Note that the saves up to an earlier `length` are durable. Call it before they are acknowledged."""
        self._length.note(length)

    @property
    def size(self) -> int:
        """Bytes of the present journal."""
        return self._journal.size

    def cut(self, size: int) -> None:
        """Remove the rest of a failed save behind `size`, the value of `size` before it, and all after it."""
        self._journal.cut(size)

    @property
    def grown(self) -> int:
        """Bytes in the journals since the last snapshot was begun."""
        return self._older_size + self._journal.size

    async def _make_journal(self, number: int) -> Journal:
        journal = Journal(self._disk, f"{JOURNAL}{number}", ahead=self.ahead)
        await self._disk.remove(journal.file)  # of an attempt before this one
        await self._append_first(journal, number)
        if not self._length.is_written:
            await self._length.write(self._length.known)
        return journal

    async def _append_first(self, journal: Journal, number: int) -> None:
        await journal.append(encode(self.first_record(number)))

    async def _carry(self, journal: Journal, records: Iterable[Any]) -> None:
        """Write records from other journals into one: all, or none."""
        size = journal.size
        try:
            for record in records:
                await journal.append(encode(record))
        except DiskFull:
            await journal.cut(size)
            raise

    # --- a snapshot of one's own
    async def prepare(self) -> None:
        """Create the next journal, durably. Raises `DiskFull`; then nothing has changed."""
        if self._next is not None:
            return  # an attempt before this one came no further; a snapshot may refer to it by now
        number = self.number + 1
        try:
            self._next = await self._make_journal(number)
        except DiskFull:
            await self._disk.remove(f"{JOURNAL}{number}")
            raise
        await self._disk.synced()
        await self._disk.sync_folder()

    async def _switch(self, index: int, records: Iterable[Any]) -> None:
        """Go on in the next journal, which was prepared. It begins with these records, which follow on the snapshot.

        Raises `DiskFull`; then nothing has changed. After `adopt` it is durable when this returns.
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
        """Write the snapshot for the last `switch`, and remove the files that it replaces. Raises `DiskFull`.

        The log goes on meanwhile.
        """
        number = self.number
        self.snapshot_size = await write_snapshot(self._disk, number, encode(head), parts)
        self.snapshot_number = number
        await self._remove_older()

    async def give_up_snapshot(self) -> None:
        """Remove a snapshot that could not be written or received. The journals have all that is needed."""
        await self._disk.remove(UNFINISHED)
        await self._incoming.give_up()

    # --- a snapshot for a member that lags, and from one
    async def read_chunk(self, number: int, offset: int, size: int) -> bytes:
        """Return bytes of a complete snapshot file; none if there is a newer one by now."""
        return await self._disk.read(f"{SNAPSHOT}{number}", offset, size)

    async def take_chunk(self, source: object, offset: int, chunk: bytes) -> int:
        """Take bytes of a snapshot; those of another `source` before are forgotten. Returns how many there are now.

        So the next ones are wanted from there. Raises `DiskFull`; then there are none.
        """
        return await self._incoming.take(source, offset, chunk)

    async def check_taken(self) -> tuple[H, Iterator[bytes]]:
        """Read a received snapshot. Raises `Corrupt` if it is no complete snapshot of this machine.

        It is durable then, and what it says is not done yet. The parts can be read once.
        """
        self._incoming.end()
        snapshot = await read_snapshot(self._disk, TAKEN)
        head = self._check_head(snapshot, TAKEN)
        await self._disk.synced()
        self._incoming_size = snapshot.size
        self._incoming_index = head.index
        return head, snapshot.hand_over()

    async def adopt(self) -> None:
        """Make the snapshot that was checked the newest, durably. It goes beyond what is committed here.

        From here on a start begins with it, and with what of the log follows on its last entry (Raft 7, steps 6, 7).
        Let the core do the same, and call `switch`. Raises `DiskFull`; then nothing has changed.
        """
        await self.prepare()
        number = self.number + 1
        await self._disk.rename(TAKEN, f"{SNAPSHOT}{number}")
        await self._disk.sync_folder()
        self.snapshot_number = number
        self.snapshot_size = self._incoming_size
        self._adopted_index = self._incoming_index
