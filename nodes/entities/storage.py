"""The files of a copy: the journals of a Raft peer, and snapshots that are sorted files. DESIGN.md has the format.

A Raft peer loads its snapshot at each start. For a shard that would take too long, and too much memory. So a start
reads only the index, and the `table` reads blocks from the newest snapshot while it runs. Therefore a merge syncs and
renames the next file, then switches the table to that file, and only then removes the older files.

A read may go wrong while the file is whole. To call that damage could cost rows, so each failed read is repeated.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Protocol

from nodes.raft.core import HardState
from nodes.raft.members import Members
from nodes.raft.storage import RaftDiskState, RaftHead, RaftStorage
from zactor.errors import Corrupt, DiskFull, UserError
from zactor.message import encode
from zactor.replication.log.logfiles import TAKEN
from zactor.replication.log.snapshots import SNAPSHOT, UNFINISHED
from zactor.storage.disk import Disk
from zactor.world import QuickReads, Read

from .blocks import BLOCK_SIZE, LOCATOR_SIZE, BlockIndex, BlockMerge, BlockWriter, RowBlock, describe_damage, read_index
from .table import RowTable, TableMerge, cleared_in, rows_known_in

MACHINE = "entities.rows"

FIRST_ROWS = "first.rows"
"""A sorted file with the rows that a shard begins with. The founder removes it when the group has them."""

AHEAD_MAX = 64 << 10
"""Bytes of zeros that are written ahead of small records, so that those can be synced in their own turn."""

WINDOW_SIZE = 256 << 10
"""Bytes that are read at a time to go through a whole file."""

READS = 16
"""Reads before a file counts as damaged, and equal ones before a block does. Bad reads must lose nothing."""


def machine_name(shard: int, shards: int, *, is_keyed: bool) -> str:
    """Return the name of the state machine that the files of a shard are written with."""
    return f"{MACHINE} {shard}/{shards} {'keyed' if is_keyed else 'single'}"


class MergeWatcher(Protocol):
    """Follows the merges of one copy, and finds space for them: see `residue.py`."""

    def on_applied(self) -> None:
        """Note that the table has changed."""

    async def before_merge(self) -> None:
        """Note that a merge begins. Raises `DiskFull` if it should not."""

    async def make_space(self, size: int) -> bool:
        """Free so many bytes of a full disk, and return whether any were freed."""

    def after_merge(self, failure: str) -> None:
        """Note that a merge has ended; `failure` is "" if the older files are gone."""


class ShardStorage(RaftStorage):
    """The files of one copy. `world` may have a short path to the page cache, on which `disk` is named `folder`.

    `RaftStorage` owns the journals and the numbers of the files. This class owns `table` and the content of snapshots,
    and uses only the extension points that the base names.

    `on_damage` hears of each damaged block that a merge finds. It raises `Corrupt` if the block may be repaired.
    """

    def __init__(
        self,
        disk: Disk,
        machine: str,
        snapshot_bytes: int = 4 << 20,
        world: object = None,
        on_damage: Callable[[RowBlock], None] = lambda _block: None,
        folder: str = "",
    ) -> None:
        self._files = disk
        self._own_machine = machine
        self._folder = folder
        self._quick_reads = world if isinstance(world, QuickReads) else None
        self._on_damage = on_damage
        self.watcher: MergeWatcher | None = None
        self.ahead = min(AHEAD_MAX, snapshot_bytes >> 1)
        self._block_size = min(BLOCK_SIZE, max(snapshot_bytes >> 3, 64))  # tiny snapshots still have several blocks
        super().__init__(disk, machine)

    def forget(self) -> None:
        """Begin with an empty folder and a new `table`. Only a copy that takes no part yet may call this."""
        super().forget()
        self.table = RowTable(self._read_cached)
        self.snapshot_index = 0  # the last entry of the log that the table's file has
        self._taken: Sequence[RowBlock] = ()  # the blocks of a received file, from `check_taken` to `use_adopted`
        self._taken_index = 0

    def report_to(self, watcher: MergeWatcher) -> None:
        """Give the merges their watcher. Until then, and in commands, they run without one."""
        assert self.watcher is None, "a copy enrols once"
        self.watcher = watcher

    def check_machine(self, machine: str) -> None:
        """Raise `UserError` for the files of another sharding: they are not damaged, and must not be given up."""
        if machine != self._own_machine and machine.startswith(MACHINE):
            _, place, sort = machine.split()
            _, wanted_place, wanted_sort = self._own_machine.split()
            shard, shards = place.split("/")
            wanted_shard, wanted = wanted_place.split("/")
            where = f"state/{self._folder}"
            if sort != wanted_sort:
                was = "with keyed=True" if sort == "keyed" else "without keyed=True"
                raise UserError(
                    f"cannot load {where}: it was written by a class {was}, but the class's option `keyed` has "
                    "changed since then; change `keyed` back, or give the node a new name to start with an empty "
                    "state"
                )
            if shards != wanted:
                raise UserError(
                    f"{where} was written with `shards: {shards}`, and the topology says {wanted}; set `shards` "
                    "back to the stored number. To change the number of shards, use `zactor save` and "
                    "`zactor restore`"
                )
            raise UserError(
                f"{where} should contain shard {wanted_shard}, but contains shard {shard}; "
                "move the files back to their own folder"
            )

    # --- after a start
    async def open(self) -> RaftDiskState | None:
        """Open the table, and return the log behind it; None if nothing was begun here. Raises `Corrupt`."""
        return await self.recover(lambda _parts: None)

    async def load_snapshot(
        self,
        file: str,
        restore: Callable[[Iterable[bytes]], None],  # noqa: ARG002 - the rows stay in the file
        damaged: list[str],
    ) -> tuple[RaftHead, int] | None:
        """Give the table the index of a sorted file, and return its head and size. Add a damaged one to `damaged`."""
        try:
            index, size = await self._read_index(file)
        except Corrupt as error:
            damaged.append(str(error))
            return None
        head = self.checked_head(index.head, file)
        self.table.replace(file, index.blocks)
        self.snapshot_index = head.index
        return head, size

    async def _read_index(self, file: str) -> tuple[BlockIndex, int]:
        """Return the index of a file, and its size. Raises `Corrupt`."""
        for _ in range(READS // 2 - 1):  # each attempt reads the index and its twin
            with suppress(Corrupt):
                return await self._find_index(file)
        return await self._find_index(file)

    async def _find_index(self, file: str) -> tuple[BlockIndex, int]:
        size = await self._files.size(file) or 0
        return await read_index(file, size, partial(self._files.read, file)), size

    # --- a new group
    async def found(self, members: Members) -> RaftDiskState:
        """Begin the files of a new group, with `FIRST_ROWS` if that is there. Raises `DiskFull`, `Corrupt`.

        After a failure, the caller removes journal and snapshot before the folder is used again.
        """
        self.forget()
        if await self._files.size(FIRST_ROWS) is None:
            await self.begin(members, HardState())
            return RaftDiskState(HardState(), self.head(members=members), [], 0, [])
        await self.use_first_rows()
        head = self.head(1, 1, members=members)
        hard_state = HardState(1)
        await self.prepare()
        await self.switch(head, hard_state, ())
        await self.merge(head, self.table.begin_merge())
        return RaftDiskState(hard_state, head, [], 0, [])

    async def use_first_rows(self) -> None:
        """Give the table the rows of `FIRST_ROWS`. Raises `Corrupt`."""
        index, _ = await self._read_index(FIRST_ROWS)
        self.table.replace(FIRST_ROWS, index.blocks)

    # --- blocks
    def _read_cached(self, file: str, offset: int, size: int) -> bytes | None:
        if self._quick_reads is None:
            return None
        return self._quick_reads.read_cached(Read(self._folder, file, offset, size))

    def reader(self, file: str, window_size: int = 0) -> BlockReader:
        """Return a reader for blocks of a file, which reads at least so many bytes at a time."""

        async def read(offset: int, size: int) -> bytes:
            return self._read_cached(file, offset, size) or await self._files.read(file, offset, size)

        return BlockReader(read, window_size)

    # --- a snapshot of one's own
    async def merge(self, head: RaftHead, pending: TableMerge) -> None:
        """Write the snapshot for the last `switch`: the table's file with `pending`. The log goes on meanwhile.

        `pending` has to have exactly the entries up to `head`. Raises `DiskFull`, and the `Corrupt` of `on_damage`;
        then the caller has to call `RowTable.give_up_merge`.
        """
        disk = self._files
        table = self.table
        number = self.number
        writer = BlockWriter(self._block_size)
        reader = self.reader(table.file, WINDOW_SIZE)
        merge = BlockMerge(pending.changes, pending.keys, writer)
        await disk.remove(UNFINISHED)
        patches = pending.patches
        cleared = pending.cleared
        unsettled: Corrupt | None = None
        for block in table.blocks:
            content = await reader.read(block)
            is_whole = block.is_in(content)
            if not (is_whole or block.is_lost or (block in patches and patches[block].is_final)):
                try:
                    self._on_damage(block)
                except Corrupt as error:
                    unsettled = unsettled or error  # the merge reads on, so that all damage is repaired at once
            if unsettled is not None:
                continue
            if is_whole and not (cleared and cleared_in(block, cleared)):
                pieces = merge.through(block, content)
            else:
                pieces = merge.through_known(block, *rows_known_in(block, content, patches, cleared), content)
            for piece in pieces:
                await self._append(piece)
        if unsettled is not None:
            await disk.remove(UNFINISHED)
            raise unsettled
        for piece in merge.rest():
            await self._append(piece)
        piece, index = writer.finish(encode(head))
        await self._append(piece)
        await disk.write(UNFINISHED, 0, piece[-LOCATOR_SIZE:])
        await disk.synced()
        await disk.rename(UNFINISHED, f"{SNAPSHOT}{number}")
        await disk.sync_folder()
        table.end_merge(f"{SNAPSHOT}{number}", index.blocks)
        self.snapshot_index = head.index
        await self.finish_snapshot(number, writer.size)

    async def _append(self, piece: bytes) -> None:
        """Write a piece of the next file, on a full disk into the space of the reserve. Raises `DiskFull`."""
        while True:
            try:
                await self._files.append(UNFINISHED, piece)
            except DiskFull:
                if self.watcher is None or not await self.watcher.make_space(len(piece)):
                    raise
            else:
                return

    # --- a snapshot from another copy
    async def check_taken(
        self, read: Callable[[], Awaitable[tuple[RaftHead, int]]] | None = None
    ) -> tuple[RaftHead, Iterator[bytes]]:
        """Check and sync a received snapshot. Raises `Corrupt`. No parts are returned: the rows stay in the file."""
        return await super().check_taken(read or self._read_taken)

    async def _read_taken(self) -> tuple[RaftHead, int]:
        index, size = await self._read_index(TAKEN)
        head = self.checked_head(index.head, TAKEN)
        reader = BlockReader(partial(self._files.read, TAKEN), WINDOW_SIZE)
        for block in index.blocks:
            if not block.is_lost and not block.is_in(await reader.read(block)):
                raise Corrupt(describe_damage(TAKEN, block))
        self._taken = index.blocks
        self._taken_index = head.index
        return head, size

    def use_adopted(self) -> None:
        """Give the table the rows of the snapshot that was adopted."""
        self.table.replace(f"{SNAPSHOT}{self.snapshot_number}", self._taken)
        self._taken = ()
        self.snapshot_index = self._taken_index


class BlockReader:
    """Reads blocks of one file, which are mostly asked for in their order."""

    def __init__(self, read: Callable[[int, int], Awaitable[bytes]], window_size: int) -> None:
        self._read = read
        self._window_size = window_size
        self._offset = 0
        self._window = b""

    async def read(self, block: RowBlock) -> bytes:
        """Return the bytes of a block, or of its twin. If both are damaged, return the bytes of the last read."""
        if not self._offset <= block.offset <= self._offset + len(self._window) - block.size:
            self._window = await self._read(block.offset, max(block.size, self._window_size))
            self._offset = block.offset
        begin = block.offset - self._offset
        content = self._window[begin : begin + block.size]
        same = 0  # damage reads alike each time, and reads that go wrong do not
        for _ in range(0 if block.is_lost or block.is_in(content) else READS * READS):
            before = content
            for offset in block.offsets:
                if block.is_in(content := await self._read(offset, block.size)):
                    return content
            same = same + 1 if content == before else 0
            if same == READS:
                break
        return content
