"""The journals of a process's durable actors: `journal.1`, `journal.2`, and so on. Only the last one grows.

A snapshot is the beginning of a new journal. All entries are copied there, a piece beside each batch, so that nobody
waits for it. Then the older journals go, the oldest first. Invariant: the journals that are there, read in their order,
give all entries.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Iterable, Iterator

from msgspec import Raw

from zactor.actor import Actor
from zactor.durability.batches import Batch, States, apply_batch, parts_of, read_parts, whole
from zactor.durability.entries import Changes
from zactor.errors import DiskFull
from zactor.message import encode
from zactor.storage.journal import Journal
from zactor.world import QuickDisk, Write

JOURNAL = "journal."

PART_SIZE_MAX = 4 << 20
PIECE_SIZE_MAX = 64 << 10
"""Bytes of a snapshot beside one batch: to copy them takes a millisecond or two."""

FULL_S = 0.2
"""Seconds between two attempts to write to a full disk."""


def journals_in(names: Iterable[str]) -> list[str]:
    """Return the journals among the names in a folder, the oldest first."""
    found = [name for name in names if name.startswith(JOURNAL) and name[len(JOURNAL) :].isdecimal()]
    return sorted(found, key=lambda name: (len(name), name))


class Journals:
    """The files on the disk of the store, and the `states` that they have. `trouble` says why nothing is written."""

    def __init__(self, store: Actor, snapshot_bytes: int) -> None:
        self._store, self._disk = store, store.disk
        self.snapshot_bytes = snapshot_bytes
        world, self._folder = store._cell.kernel.world, store._cell.folder
        self._quick = world if isinstance(world, QuickDisk) else None
        self.states: States = {}
        self.trouble = ""
        self._older: list[str] = []
        self._uncopied: Iterator[tuple[str, str]] = iter(())
        self._snapshot_size = 0
        self._can_append = False  # whether all batches so far are with the disk

    @property
    def is_copying(self) -> bool:
        """Whether a snapshot is in progress, so that `write` has something to do without a batch."""
        return bool(self._older)

    async def recover(self) -> None:
        """Read all journals. Raises `Corrupt`."""
        *self._older, last = journals_in(await self._disk.list()) or [f"{JOURNAL}1"]
        for file in self._older:
            parts = Journal(self._disk, file).records_in(await self._disk.read(file), is_closed=True)
            read_parts(self.states, parts, file)
        self._open(last)
        parts = await self._journal.recover()
        read_parts(self.states, parts, f"{last} (try {self._journal.wrote})")
        await self._disk.synced()  # after `kill -9` the last records may be in the page cache alone
        if self._journal.torn_size:
            self._store.log.info("journal_cut", file=last, torn_bytes=self._journal.torn_size)
        self._snapshot_size = 0 if self._older else sum(len(encode(each)) for each in self.states.values())
        self._uncopied, self._can_append = self._all_keys(), True

    def _open(self, file: str) -> None:
        self._journal = Journal(self._disk, file, ahead=min(PIECE_SIZE_MAX, self.snapshot_bytes >> 3))

    def _all_keys(self) -> Iterator[tuple[str, str]]:
        return ((name, key) for name in list(self.states) for key in list(self.states.get(name, ())))

    async def write(self, batch: Batch) -> None:
        """Make a batch durable. It waits while the disk is full."""
        apply_batch(self.states, batch)
        piece = self._piece() if self._older else []
        parts = list(parts_of(batch + piece, min(PART_SIZE_MAX, self.snapshot_bytes >> 2)))
        for part in parts:
            self._can_append = part is parts[-1]
            await self.append(self._journal, part)
        most = max(self.snapshot_bytes, self._snapshot_size)
        if self._older and not piece:
            await self._remove_older()
        elif not self._older and self._journal.size - self._snapshot_size > most:
            await self._begin_snapshot()

    def write_now(self, batch: Batch) -> bool:
        """Make a small batch durable before returning, if the world can do that quickly. No other may be pending."""
        journal = self._journal
        if self._quick is None or (content := journal.in_room(whole(batch))) is None:
            return False
        if not self._quick.write_synced(Write(self._folder, journal.file, journal.size, content)):
            return False
        journal.size += len(content)
        apply_batch(self.states, batch)
        return True

    async def append(self, journal: Journal, payload: bytes) -> None:
        """Write one record and sync it. It waits while the disk is full."""
        size = journal.size
        while True:
            written, synced = journal.append(payload), self._disk.synced()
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
        """Report that the disk is no longer full, if it was."""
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
        await self._journal.cut(self._journal.size)
        await self._disk.synced()
        self._older.append(self._journal.file)
        self._open(f"{JOURNAL}{int(self._journal.file[len(JOURNAL) :]) + 1}")
        self._uncopied, self._snapshot_size, self._can_append = self._all_keys(), 0, True

    def _piece(self) -> Batch:
        """Return the next entries of the snapshot, as they are now."""
        piece: dict[str, Changes] = {}
        enough = self._snapshot_size + min(PIECE_SIZE_MAX, self.snapshot_bytes >> 3)
        for name, key in self._uncopied:
            value = self.states.get(name, {}).get(key)
            if value is not None:
                content = encode(value)
                piece.setdefault(name, {})[key] = Raw(content)
                self._snapshot_size += len(key) + len(content)
                if self._snapshot_size >= enough:
                    break
        return list(piece.items())

    async def _remove_older(self) -> None:
        for file in self._older:
            await self._disk.remove(file)
            await self._disk.sync_folder()
        self._older = []
        self._store.log.info("snapshot_taken", file=self._journal.file, size_bytes=self._snapshot_size)
