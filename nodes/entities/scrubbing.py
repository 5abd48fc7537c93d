"""Scrubbing: each copy reads all its files in the background.

Checksums find damage only when a block is read. Rows that nobody reads for months could rot in one copy after the
other, until no copy is whole. Scrubbing finds the first damage while the other copies still have the rows.

A damaged block goes to `damage.py`. Everything else is also in memory or in a twin, so a merge repairs the damage by a
new file and a new journal. The copies of a process share one bounded rate.

At that rate a process with 100,000 waiting runs would scrub most of the time, at four times the CPU of an idle one.
So a pass reads only its first bytes so fast, and spreads the rest over up to an hour.
"""

from __future__ import annotations

from dataclasses import dataclass

from nodes.raft.storage import RaftHead
from zactor.actor import Actor
from zactor.errors import Corrupt, DiskFull
from zactor.message import Message
from zactor.replication.log.snapshot_transfer import Snapshots
from zactor.replication.log.snapshots import JOURNAL
from zactor.storage.journal import HEADER, RECORD_SIZE_MAX, origin_of, scan

from .blocks import is_frame_whole
from .copyfolder import COPY, CopyFolder, CopyMemory
from .damage import BlockDamage
from .notes import read_note
from .storage import WINDOW_SIZE, ShardStorage

RATE = 4 << 20
"""Bytes a second that the copies of one process read together, at most."""

QUICK_SIZE = 256 << 10
"""Bytes of each pass that a copy reads at the full rate."""

CALM_RATE = 32 << 10
"""Bytes a second for the rest of a pass, for the copies of one process together."""

PASS_S = 3600
"""A copy that would need longer for a pass reads faster, up to `RATE`. A restart begins the pass again."""

READ_COST = 64 << 10
"""Bytes that each read counts in addition: a read costs as much time of the processor."""

RECORD_COST = 1 << 10
"""Bytes that each record of a journal counts in addition, for the same reason."""

FIRST_S = 5.0
"""Seconds from a start to the first pass."""

PAUSE_S = 30.0
"""Seconds between two passes."""


class Scrub(Message[None]):
    """A timer message: read all files once."""


@dataclass(eq=False, repr=False)
class Scrubber:
    """Reads the files of one copy, again and again. The copy answers `Scrub` with `run`."""

    _copy: Actor
    _shard: int
    _shards: int  # of the node, which share the rates
    _folder: CopyFolder
    _storage: ShardStorage
    _snapshots: Snapshots[RaftHead]
    _damage: BlockDamage

    def __post_init__(self) -> None:
        self._disk = self._copy.disk
        self._read_size = 0  # in this pass

    def begin(self) -> None:
        """Plan the first pass. Call this once, when the copy takes part in its group."""
        self._copy.after(FIRST_S * (1 + self._shard / self._shards), Scrub())

    async def run(self) -> None:
        """Do one pass, and plan the next."""
        copy = self._copy
        self._read_size = 0
        file = self._storage.table.file
        flaws = [await self._check_rows(file) if file else "", await self._check_journal()]
        if any(flaws) and self._storage.table.file == file:  # else a merge has replaced both files meanwhile
            copy.log.error(
                "file_damaged",
                shard=self._shard,
                because=max(flaws),
                rule="zactor starts a compaction, which writes a new file to replace the damaged file",
            )
            self._snapshots.rewrite()
        await self._check_note()
        copy.log.debug("files_scrubbed", shard=self._shard)
        self._damage.ask_again()
        copy.after(PAUSE_S, Scrub())

    @property
    def _rate(self) -> float:
        """The bytes a second for this copy, at this point of its pass."""
        if self._read_size <= QUICK_SIZE:
            return RATE / self._shards
        needed = (self._storage.snapshot_size + self._storage.durable_length.size) / PASS_S
        return min(max(needed, CALM_RATE / self._shards), RATE / self._shards)

    async def _read(self, file: str, offset: int, size: int) -> bytes:
        await self._copy.sleep((size + READ_COST) / self._rate)
        self._read_size += size
        return await self._disk.read(file, offset, size)

    async def _check_rows(self, file: str) -> str:
        """Check each block of the sorted file, and its index. Describe a flaw that costs no row, or return ""."""
        table = self._storage.table
        size = self._storage.snapshot_size
        flaw = ""
        begin = 0
        window = b""
        places = sorted((offset, number) for number, each in enumerate(table.blocks) for offset in each.offsets)
        for offset, block in [(offset, table.blocks[number]) for offset, number in places]:
            if block.is_lost:
                continue
            if offset + block.size > begin + len(window):
                begin = offset
                window = await self._read(file, offset, min(max(block.size, WINDOW_SIZE), size - offset))
            is_whole = block.is_in(window[offset - begin : offset - begin + block.size])
            is_readable = is_whole or block.is_in(await self._storage.reader(file).read(block))
            is_whole = is_whole or (is_readable and block.is_in(await self._disk.read(file, offset, block.size)))
            if table.file != file:
                return ""
            if not is_readable:
                self._damage.on_found(block)
            elif not is_whole:
                flaw = f"{file}: one of the two copies of the block at offset {block.offset} is damaged"
            elif block in table.patches:
                flaw = f"{file}: the block at offset {block.offset} could not be read for a while"
        # Twice, since a read can go wrong.
        if not flaw and not (await self._has_whole_frame(file, size) or await self._has_whole_frame(file, size)):
            flaw = f"{file} is missing or has another size, or one of its two indexes is damaged"
        return flaw

    async def _has_whole_frame(self, file: str, size: int) -> bool:
        return await self._disk.size(file) == size and await is_frame_whole(size, lambda *at: self._read(file, *at))

    async def _check_journal(self) -> str:
        """Check the records of the newest journal, as far as they are synced. Describe a flaw, or return ""."""
        storage = self._storage
        known = storage.durable_length
        file = f"{JOURNAL}{known.number}"
        offset = 0
        wanted = WINDOW_SIZE
        is_there = (await self._disk.size(file) or 0) >= known.size
        while is_there and offset < known.size and storage.number == known.number:
            size = min(wanted, known.size - offset)
            found = scan(await self._read(file, offset, size), origin_of(file) + offset)
            if not found.size and wanted > HEADER.size + RECORD_SIZE_MAX:
                break
            # Without a whole record, the next one is larger than the window, or the read has gone wrong.
            offset = offset + found.size
            wanted = WINDOW_SIZE if found.size else 4 * wanted
            await self._copy.sleep(len(found.records) * RECORD_COST / self._rate)
        is_damaged = offset < known.size and storage.number == known.number
        return f"{file}: the record at offset {offset} is damaged or missing" if is_damaged else ""

    async def _check_note(self) -> None:
        copy = self._copy
        folder = self._folder
        try:
            found = await read_note(self._disk, COPY, CopyMemory) if await self._disk.size(COPY) else None
        except Corrupt:
            found = None
        assert folder.memory is not None, "only a member scrubs"
        if found != folder.memory and not folder.is_busy:
            because = f"the file `{COPY}` is damaged or missing"
            copy.log.error(
                "file_damaged",
                shard=self._shard,
                because=because,
                rule="zactor writes the file again from the data in memory",
            )
            try:
                await folder.mark(folder.memory)
            except DiskFull as error:
                copy.log.error("copy_not_changed", shard=self._shard, because=str(error))
