"""The journals of a process's durable actors: `journal.1`, `journal.2`, and so on. Only the last one grows.

A journal must not grow for ever, but a snapshot written in one go would stall all actors. So a snapshot is the
beginning of a new journal: all entries are copied there, a piece beside each batch. Only then are the older journals
removed, the oldest first. Invariant: after a crash at any moment, the remaining journals, read in order, give all
entries.

Checksums cannot show that whole records or files are missing at the end. So the file `length` has the number and size
of the last journal. During a snapshot, `JournalLength.facts` has the same for the journal before.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Iterable, Iterator, Mapping
from typing import Any, TypeAlias, cast

import msgspec
from msgspec import Raw

from zactor.actor import Actor
from zactor.errors import Corrupt, DiskFull
from zactor.message import UNDECODABLE, encode
from zactor.stateful.durable.entries import Changes, apply
from zactor.storage.disk import Disk
from zactor.storage.journal import Journal, LostEnd
from zactor.storage.length import NO_FACTS, JournalLength, LengthFile
from zactor.world import QuickDisk, Write

States: TypeAlias = dict[str, dict[str, Any]]
"""The entries of each actor, by the actor's name."""

Batch: TypeAlias = list[tuple[str, Changes | None]]
"""Changes of actors. None: all entries of that actor go."""

JOURNAL = "journal."

PART_SIZE_MAX = 4 << 20
PIECE_SIZE_MAX = 64 << 10
"""Bytes of a snapshot beside one batch. Such a piece delays the batch by a millisecond or two."""

FULL_S = 0.2
"""Seconds between two attempts to write to a full disk."""


def journals_in(names: Iterable[str]) -> list[str]:
    """Return the journals among the names in a folder, the oldest first."""
    found = [name for name in names if name.startswith(JOURNAL) and name[len(JOURNAL) :].isdecimal()]
    return sorted(found, key=lambda name: (len(name), name))


def read_journals(contents: Mapping[str, bytes], known: JournalLength, states: States, folder: str = "") -> None:
    """Add the entries of a folder's journals, the oldest first, to `states`. Raises `Corrupt`.

    `known` must have been read before the journals, if their process runs.
    """
    files = list(contents)
    for file in files:
        journal = Journal(cast("Disk", None), file)
        try:
            parts = journal.records_in(contents[file], is_closed=file != files[-1], known_size=_known_size(known, file))
        except Corrupt as problem:
            raise type(problem)(f"{folder}{problem}") from None
        read_parts(states, parts, f"{folder}{file}")
    _check_present(files, known, journal.size if files else 0, folder)


def _known_size(known: JournalLength, file: str) -> int:
    older_number, older_size, _, _ = known.facts
    sizes = {f"{JOURNAL}{older_number}": older_size, f"{JOURNAL}{known.number}": known.size}
    return sizes.get(file, 0)


def _check_present(files: list[str], known: JournalLength, last_size: int, folder: str = "") -> None:
    """Raise `LostEnd` if a journal is missing that no snapshot has replaced."""
    last_number = _number_of(files[-1]) if files else 0
    if known.size and last_number < known.number:
        raise LostEnd(f"{folder}{JOURNAL}{known.number} is missing")
    # A journal that has grown since may have the rest of the snapshot: a stored folder may have no `length`.
    older_number, _, _, _ = known.facts
    older = f"{JOURNAL}{older_number}"
    if older_number and older not in files and (last_number, last_size) == (known.number, known.size):
        raise LostEnd(f"{folder}{older} is missing")


def _number_of(file: str) -> int:
    return int(file[len(JOURNAL) :])


class Journals:
    """The journal files of a store, and the `states` in these files. `trouble` says why nothing is written."""

    def __init__(self, store: Actor, snapshot_bytes: int) -> None:
        self._store = store
        self._disk = store.disk
        self.snapshot_bytes = snapshot_bytes
        world = store._cell.kernel.world
        self._folder = store._cell.folder
        self._quick = world if isinstance(world, QuickDisk) else None
        self.states: States = {}
        self.trouble = ""
        self.wants_snapshot = False  # however short the journal is
        self._older: list[str] = []
        self._length = LengthFile(self._disk)
        self._facts = NO_FACTS
        self._uncopied: Iterator[tuple[str, str]] = iter(())
        self._snapshot_size = 0
        self._can_append = False  # whether all batches so far are with the disk

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if not self._can_append:  # the files are being read or switched
            return
        known = self._length.known
        numbers = [*map(_number_of, self._older), self._number]
        assert numbers == sorted(set(numbers)), "only the journal with the highest number grows"
        if known.size:
            assert (known.number, known.size) <= (self._number, self._journal.size), "`length` promises no missing byte"
        older_number, _, _, _ = self._facts
        assert not older_number or older_number in numbers[:-1], "`length` names no journal that was removed"

    @property
    def is_copying(self) -> bool:
        """Whether a snapshot is in progress or wanted, so that `write` has something to do without a batch."""
        return bool(self._older) or self.wants_snapshot

    async def recover(self) -> None:
        """Read all journals. Raises `Corrupt`."""
        await self._length.read()
        known = self._length.known
        files = journals_in(await self._disk.list())
        *self._older, last = files or [f"{JOURNAL}1"]
        for file in self._older:
            content = await self._disk.read(file)
            parts = Journal(self._disk, file).records_in(content, is_closed=True, known_size=_known_size(known, file))
            read_parts(self.states, parts, file)
            self._facts = _number_of(file), len(content), 0, 0
        self._open(last)
        parts = await self._journal.recover(_known_size(known, last) if files else 0)
        _check_present(files, known, self._journal.size)
        read_parts(self.states, parts, f"{last} (try {self._journal.wrote})")
        await self._disk.synced()  # after `kill -9` the last records may be in the page cache alone
        await self._length.write(self._present_length())
        if self._journal.torn_size:
            self._store.log.info("journal_cut", file=last, torn_bytes=self._journal.torn_size)
        self._snapshot_size = 0 if self._older else sum(len(encode(each)) for each in self.states.values())
        self._uncopied = self._all_entries()  # a snapshot that a crash has interrupted begins again
        self._can_append = True

    def _open(self, file: str) -> None:
        self._journal = Journal(self._disk, file, ahead=min(PIECE_SIZE_MAX, self.snapshot_bytes >> 3))
        self._number = _number_of(file)

    def _present_length(self) -> JournalLength:
        return JournalLength(self._number, self._journal.size, self._facts)

    def _all_entries(self) -> Iterator[tuple[str, str]]:
        return ((name, entry) for name in list(self.states) for entry in list(self.states.get(name, ())))

    async def write(self, batch: Batch) -> None:
        """Make a batch durable, with the next piece of a snapshot. Wait while the disk is full."""
        apply_batch(self.states, batch)
        piece = self._piece() if self._older else []
        parts = list(parts_of(batch + piece, min(PART_SIZE_MAX, self.snapshot_bytes >> 2)))
        for part in parts:
            self._can_append = part is parts[-1]
            await self.append(self._journal, part)
        self._length.note(self._present_length())
        if not self._length.is_written:  # the disk was full at the start
            await self._length.write(self._length.known)
        most = max(self.snapshot_bytes, self._snapshot_size)
        if self._older and not piece:
            await self._remove_older()
        elif not self._older and (self.wants_snapshot or self._journal.size - self._snapshot_size > most):
            await self._begin_snapshot()

    def write_now(self, batch: Batch) -> bool:
        """Make a small batch durable before returning, if the world can do that quickly. No other may be pending."""
        journal = self._journal
        if self._quick is None or (content := journal.in_room(whole(batch))) is None:
            return False
        if not self._quick.write_synced(Write(self._folder, journal.file, journal.size, content)):
            return False
        journal.size += len(content)
        self._length.note(self._present_length())
        apply_batch(self.states, batch)
        return True

    async def append(self, journal: Journal, payload: bytes) -> None:
        """Write and sync one record. Wait while the disk is full."""
        size = journal.size
        while True:
            written = journal.append(payload)
            synced = self._disk.synced()
            try:
                await written
                break
            except DiskFull as problem:
                cut = journal.cut(size)
                await self.wait_for_free_space(problem, cut)
        await synced
        self.on_free_space()

    async def wait_for_free_space(self, problem: DiskFull, before: Awaitable[None] | None = None) -> None:
        """Report that the disk is full, and let some time pass."""
        if not self.trouble:
            self._store.log.warning("journal_full", because=str(problem))
        self.trouble = "its disk is full; it goes on when there is free space"
        if before is not None:
            with contextlib.suppress(DiskFull):  # there is no free space for the file itself
                await before
        await self._store.sleep(FULL_S)

    def on_free_space(self) -> None:
        """End the report of a full disk, if there is one."""
        if self.trouble:
            self.trouble = ""
            self._store.log.info("journal_writable")

    def write_last(self, batch: Batch) -> None:
        """Hand a batch to the disk when the process stops, and do not wait."""
        if self._can_append and not self.trouble:
            self._journal.append(*parts_of(batch, PART_SIZE_MAX))

    async def _begin_snapshot(self) -> None:
        # An older journal ends with its last record, so that any other end is known to be damage.
        self._can_append = False
        self.wants_snapshot = False
        await self._journal.cut(self._journal.size)
        await self._disk.synced()
        self._older.append(self._journal.file)
        self._facts = self._number, self._journal.size, 0, 0
        self._open(f"{JOURNAL}{self._number + 1}")
        self._uncopied = self._all_entries()
        self._snapshot_size = 0
        self._can_append = True

    def _piece(self) -> Batch:
        """Return the next entries of the snapshot. The values are the present ones, so a piece undoes no batch."""
        piece: dict[str, Changes] = {}
        enough = self._snapshot_size + min(PIECE_SIZE_MAX, self.snapshot_bytes >> 3)
        for name, entry in self._uncopied:
            value = self.states.get(name, {}).get(entry)
            if value is not None:
                content = encode(value)
                piece.setdefault(name, {})[entry] = Raw(content)
                self._snapshot_size += len(entry) + len(content)
                if self._snapshot_size >= enough:
                    break
        return list(piece.items())

    async def _remove_older(self) -> None:
        self._facts = NO_FACTS
        await self._length.write(self._present_length())
        await self._disk.synced()  # else a power failure could leave a `length` that misses the older journals
        for file in self._older:
            await self._disk.remove(file)
            await self._disk.sync_folder()
        self._older = []
        self._store.log.info("snapshot_taken", file=self._journal.file, size_bytes=self._snapshot_size)


# --- batches. A batch has the records that one sync makes durable
IS_FIRST = 1
IS_LAST = 2
"""The bits of the first byte of a part. Other bits are for other formats."""

_WHOLE = bytes((IS_FIRST | IS_LAST,))

_decode = msgspec.msgpack.Decoder(Batch).decode


def parts_of(batch: Batch, size: int) -> Iterator[bytes]:
    """Yield a batch in parts of about that size."""
    content = encode(batch)
    for offset in range(0, len(content), size):
        flags = IS_FIRST if offset == 0 else 0
        if offset + size >= len(content):
            flags |= IS_LAST
        yield bytes((flags,)) + content[offset : offset + size]


def whole(batch: Batch) -> bytes:
    """Return a batch in one part."""
    return _WHOLE + encode(batch)


def apply_batch(states: States, batch: Batch) -> None:
    """Make the changes of a batch."""
    for name, changes in batch:
        if changes is None:
            states.pop(name, None)
        else:
            apply(states.get(name) or states.setdefault(name, {}), changes)


def read_parts(states: States, parts: Iterable[bytes], where: str) -> None:
    """Make the changes of all whole batches in a journal. Raises `Corrupt`.

    A long batch takes several records of the journal, and a crash may come between two parts. Half a batch could be
    half a transaction, so a batch counts only when the last part is there.
    """
    begun: list[bytes] = []
    try:
        for part in parts:
            flags = part[0]
            if flags > IS_FIRST | IS_LAST:
                raise ValueError("the record has a newer format than this zactor can read")
            if flags & IS_FIRST:
                begun = []  # a crash came before the last part of that one
            begun.append(part[1:])
            if flags & IS_LAST:
                apply_batch(states, _decode(b"".join(begun)))
    except (*UNDECODABLE, IndexError) as problem:
        raise Corrupt(f"{where}: a record cannot be read: {problem}") from None
