"""The folder of a copy: the file `copy` that names the owner, and the creation and removal of the other files.

A crash can leave half of a copy's files. By the files alone, a start could not tell an unfinished creation or removal
from damage. So the file `copy` states the intent first, and a start finishes the interrupted work.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Literal

import msgspec
from msgspec.structs import replace

from nodes.raft.core import HardState
from nodes.raft.members import Members
from nodes.raft.storage import RaftDiskState
from zactor.errors import Corrupt
from zactor.replication.log.logfiles import UnusableLog, finding_of
from zactor.replication.members.lineage import Lineage, next_lineage
from zactor.storage.disk import Disk
from zactor.storage.setbacks import Setback

from .notes import read_note, write_note
from .reports import identity_of
from .storage import FIRST_ROWS, READS, ShardStorage

COPY = "copy"
GIVEN_UP = "given-up."
REPLACED = "replaced."
"""The beginning of the names of a damaged or older copy's files, until the copy that replaces it is whole."""

WITHOUT_COPY = ("new", "removed", "given up")
"""The states in which the other files of a folder are unfinished, or about to go."""


class CopyMemory(msgspec.Struct, frozen=True):
    """The file of a copy. It has one of these states:

    `new`: the files are being created. `member`: the copy takes part. `older`: the copy has forgotten promises, and
    waits to be replaced. `alone`: the copy is about to go on without the others. `removed`, `given up`: the files are
    being removed, or moved into a folder `given-up.TOKEN`.
    """

    token: int  # the second part of the copy's identity
    state: Literal["new", "member", "older", "alone", "removed", "given up"]
    lineage: Lineage = ()  # of the copy's log
    restored_ns: int = 0  # the wall time of the last `restore` that is a part of the lineage
    is_replaced: bool = False  # a removal only renames the files


class CopyFolder:
    """The folder of one copy in the process `number`.

    A start calls `prepare`, and then `read_log`. A copy that takes part calls `hand_over` with the log that was read,
    or with the log that `create` or `begin_empty` returns.
    """

    def __init__(self, disk: Disk, number: int, new_token: Callable[[], int]) -> None:
        self._disk = disk
        self._number = number
        self._new_token = new_token
        self.memory: CopyMemory | None = None  # as the file has it; None without a copy
        self.is_busy = False  # between `begin_change` and `end_change`
        self.found: RaftDiskState | None = None  # the log of a copy that does not take part
        self.damage = ""  # the reason why the files cannot be used
        self.advice = ""  # to follow `damage` in a text for the operator
        self.has_replaced = False  # the files of the copy before this one are still there
        self.has_first_rows = False  # the folder had rows to begin a group with, when this actor started
        self.was_empty = False  # the folder had no file, when this actor started
        self.lost_at_start = ""  # the damage in the journal with which the copy has begun to take part

    @property
    def identity(self) -> str:
        """The copy's name as a member."""
        return identity_of(self._number, self.memory.token if self.memory else 0)

    @property
    def lineage(self) -> Lineage:
        """The lineage of the copy's log."""
        return self.memory.lineage if self.memory else ()

    def begin_change(self) -> None:
        """Note that the copy is going to be created, removed or made the only member. It does not stand meanwhile."""
        assert not self.is_busy, "a copy gets one order at a time"
        self.is_busy = True

    def end_change(self) -> None:
        """Note that the change is done. A change that stops the actor needs no end."""
        self.is_busy = False

    async def prepare(self, setback: Setback | None) -> None:
        """Read the file, finish a removal, and write down what follows from a setback. Raises `DiskFull`."""
        names = await self._disk.list()
        self.has_replaced = any(name.startswith(REPLACED) for name in names)
        self.has_first_rows = FIRST_ROWS in names
        self.was_empty = not names
        if self.was_empty:
            return
        try:
            memory = await read_note(self._disk, COPY, CopyMemory)
            self.memory = memory
        except Corrupt as error:
            self.damage = str(error)
            return
        if memory is None:
            return
        if memory.state in WITHOUT_COPY:
            await self._empty(memory)
            await self._disk.remove(COPY)
            self.memory = None
            return
        await self._disk.remove(FIRST_ROWS)  # a crash may have left it
        if setback is not None and setback.cause == "older":
            await self.mark(replace(memory, state="older"))
        elif setback is not None and setback.cause == "restored" and setback.wall_ns != memory.restored_ns:
            lineage = next_lineage(memory.lineage, setback.wall_ns)
            await self.mark(replace(memory, lineage=lineage, restored_ns=setback.wall_ns))

    async def read_log(self, open_files: Callable[[], Awaitable[None]], *, is_only_copy: bool) -> None:
        """Call `open_files`, which ends in `take`. Only a `Corrupt` that stays is damage, since a read can go wrong."""
        for attempt in range(1, READS + 1):
            try:
                await open_files()
                return
            except Corrupt as error:
                if attempt == READS:
                    self.damage = finding_of(error)
                    if is_only_copy and isinstance(error, UnusableLog):  # one of several is replaced by itself
                        self.advice = "; restore a backup with: zactor restore"

    def take(self, found: RaftDiskState | None) -> None:
        """Note the log that was read."""
        self.found = found
        if (found is None) != (self.memory is None):
            self.damage = self.damage or f"{'its journal' if found is None else f'the file {COPY}'} is missing"

    def hand_over(self, found: RaftDiskState) -> CopyMemory:
        """Note that the core takes this log over, and return the memory of the new member."""
        assert self.memory is not None, "a member has a token"
        self.found = None
        self.lost_at_start = "; ".join(found.damaged)
        return self.memory

    async def end_alone(self) -> None:
        """Note durably that the log names this copy as the only voter. Damaged files were put aside before."""
        assert self.memory is not None, "it was marked"
        await self.mark(replace(self.memory, state="member"))
        self.damage = ""
        self.advice = ""

    async def mark(self, memory: CopyMemory) -> None:
        """Write the file, durably. Raises `DiskFull`."""
        await write_note(self._disk, COPY, memory)
        self.memory = memory

    def fresh(self, lineage: Lineage) -> CopyMemory:
        """Return the memory of a copy that never was a member."""
        return CopyMemory(self._new_token(), "new", lineage)

    async def create(self, storage: ShardStorage, lineage: Lineage, *, is_first: bool) -> RaftDiskState:
        """Create the files of a new group, or of a learner. Raises `DiskFull`, `Corrupt`."""
        memory = self.fresh(lineage)
        await self.mark(memory)
        if is_first:
            found = await storage.found(Members((self.identity,)))
        else:
            await storage.begin(Members(()), HardState())
            found = RaftDiskState(HardState(), storage.head(members=Members(())), [], 0, [])
        await self.mark(replace(memory, state="member"))
        await self._disk.remove(FIRST_ROWS)  # the snapshot has them
        return found

    async def begin_empty(self, storage: ShardStorage) -> RaftDiskState:
        """Put files that cannot be read aside, and begin a new group. Raises `DiskFull`."""
        assert self.memory is not None, "it was marked"
        await self._empty(replace(self.memory, state="given up"))
        storage.forget()
        return await storage.found(Members((self.identity,)))

    async def drop_replaced(self) -> None:
        """Remove the files of the copy before this one."""
        self.has_replaced = False
        for name in await self._disk.list():
            if name.startswith(REPLACED):
                await self._disk.remove(name)

    async def _empty(self, memory: CopyMemory) -> None:
        disk = self._disk
        aside = f"{GIVEN_UP}{memory.token:x}"
        kept = (COPY, FIRST_ROWS) if memory.state == "new" else (COPY,)
        names = [name for name in await disk.list() if name not in kept and not name.startswith(GIVEN_UP)]
        if memory.state == "new" or memory.is_replaced:
            names = [name for name in names if not name.startswith(REPLACED)]
        if memory.is_replaced:
            self.has_replaced = True
            for name in names:
                await disk.rename(name, f"{REPLACED}{name}")
        elif memory.state == "given up" and names:
            await write_note(disk, f"{aside}/{COPY}", memory)
            for name in names:
                await disk.rename(name, f"{aside}/{name}")
            await disk.sync_folder(aside)
        else:
            for name in names:
                await disk.remove(name)
        await disk.sync_folder()
