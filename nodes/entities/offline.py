"""Reads the rows of shards from folders on this computer, for commands.

No leader runs to say which entries are committed, and any single copy may lag. So the rows come from the most advanced
copy among a majority, as after an election. Reading changes no folder.

Commands find this module by the seam `shard_files`, which also offers `first_rows.py`.
"""

from __future__ import annotations

import heapq
import itertools
import os
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

from nodes.raft.log import RaftLog
from nodes.raft.messages import EntryType
from zactor.errors import Corrupt
from zactor.replication.log.logfiles import finding_of
from zactor.replication.members.lineage import Lineage
from zactor.stateful.entities.rows import OWN, Row, entities_around, owner_of
from zactor.stateful.entities.shard_files import SHARD_FILES
from zactor.stateful.entities.store import DamagedRows
from zactor.system.checksum import crc32c

from .blocks import LOCATOR_SIZE, RowBlock, index_offset_in, read_index
from .copyfolder import COPY, WITHOUT_COPY, CopyMemory
from .first_rows import folder_of, write_first_rows
from .notes import read_note
from .patches import BlockPatch
from .read_only import ReadOnlyDisk, run_at_once
from .records import PartJoiner
from .reports import token_of
from .storage import FIRST_ROWS, ShardStorage, machine_name
from .table import RowTable

_ONES = 0xFFFFFFFF


def read_rows(
    folders: Sequence[Path], shards: int, *, is_keyed: bool, own_first: bool = False, damage: list[str] | None = None
) -> Iterator[Row]:
    """Yield the rows of all shards in order, from the folders of a node's processes at one moment. Raises `Corrupt`.

    With `own_first`, the rows of each shard itself come before its others, and the shards follow on each other. With
    a list `damage`, the entities that no copy has whole are left out, and their blocks are named there.
    """
    stored = _stored_shards(folders, shards, is_keyed=is_keyed)
    shard_rows = [_rows_of(shard, own_first=own_first, damage=damage) for shard in stored]
    return itertools.chain(*shard_rows) if own_first else heapq.merge(*shard_rows)


def read_own_rows(folders: Sequence[Path], shards: int, *, is_keyed: bool, sort: bytes = OWN) -> Iterator[Row]:
    """Yield only the rows of each shard itself, or of another `sort`, but no entities. Raises `Corrupt`."""
    for shard in _stored_shards(folders, shards, is_keyed=is_keyed):
        yield from _rows_of(shard, only=sort)


def damage_in(folders: Sequence[Path], shards: int, *, is_keyed: bool) -> Iterator[str]:
    """Yield what is wrong with each shard of which all copies in the folders of a node's processes are damaged."""
    for shard in _stored_shards(folders, shards, is_keyed=is_keyed):
        found = ""
        for folder in shard.folders:
            try:
                if copy := run_at_once(_open(folder, shard.machine)):
                    deque(_rows_in(folder, copy.table), 0)
                    found = ""
                    break
            except Corrupt as error:
                found = f"shard {shard.number}: {finding_of(error).removeprefix(f'{folder}/')}"
        if found and not _is_whole_together(shard):
            yield found


def verified_snapshot(name: str, pieces: Iterable[bytes]) -> Generator[bytes, None, str]:
    """Yield the pieces of a snapshot, and return a text if a block is damaged. Raises `Corrupt` if it has no index.

    The index comes last, when the blocks have passed. So their checksums are joined, and compared as one.
    """
    size = checksum = 0
    locator = b""
    end = bytearray()  # from the index on
    for piece in pieces:
        yield piece
        locator = locator or piece[:LOCATOR_SIZE]
        before_index = max(0, (index_offset_in(locator) or size + len(piece)) - size)
        checksum = crc32c(memoryview(piece)[:before_index], checksum)
        end += piece[before_index:]
        size += len(piece)
    begin = size - len(end)

    async def read(offset: int, count: int) -> bytes:
        return bytes(end[offset - begin : offset - begin + count]) if offset else locator

    if size and not index_offset_in(locator):
        return f"{name}: the beginning is damaged"
    blocks = run_at_once(read_index(name, size, read)).blocks
    expected = crc32c(locator)
    for _, length, own in sorted((at, each.size, each.checksum) for each in blocks for at in each.offsets):
        expected = crc32c(bytes(length), expected ^ _ONES) ^ _ONES ^ own  # a CRC is linear, as in zlib's crc32_combine
    return "" if expected == checksum and not any(each.is_lost for each in blocks) else f"{name}: a block is damaged"


class _OfflineFiles:
    verified_snapshot = staticmethod(verified_snapshot)
    read_rows = staticmethod(read_rows)
    read_own_rows = staticmethod(read_own_rows)
    damage_in = staticmethod(damage_in)
    write_first_rows = staticmethod(write_first_rows)


FILES = SHARD_FILES.provider(_OfflineFiles())


class _StoredShard(NamedTuple):
    """The folders of a shard in all processes. `machine` is the name that its journals must have."""

    number: int
    machine: str
    folders: list[Path]


def _stored_shards(processes: Sequence[Path], shards: int, *, is_keyed: bool) -> Iterator[_StoredShard]:
    for number in range(shards):
        machine = machine_name(number, shards, is_keyed=is_keyed)
        yield _StoredShard(number, machine, [folder_of(each, number) for each in processes])


def _is_own(row: Row) -> bool:
    """Return whether a row belongs to the shard itself, and to no entity."""
    row_key, _ = row
    return row_key.startswith(OWN)


def _is_whole_together(shard: _StoredShard) -> bool:
    """Return whether each row of a shard is whole in one of its copies."""
    try:
        deque(_rows_of(shard), 0)
    except Corrupt:
        return False
    return True


class _StoredCopy(NamedTuple):
    folder: Path
    token: int
    goes_on_alone: bool  # `state recover` has given up the other copies, and the log may not say so yet
    lineage: Lineage
    log: RaftLog
    table: RowTable

    @property
    def progress(self) -> tuple[Lineage, int, int]:
        return self.lineage, self.log.last_term, self.log.last_index


def _rows_of(
    shard: _StoredShard, *, own_first: bool = False, damage: list[str] | None = None, only: bytes = b""
) -> Iterator[Row]:
    """Yield the rows of the copy with the most up-to-date log (Raft 5.4.1), with all of that log. Adds to `damage`.

    Entries that were not committed yet count, too: this copy could have been elected, and would have committed them.
    """
    copies: list[_StoredCopy] = []
    unreadable = []
    for folder in shard.folders:
        try:
            if copy := run_at_once(_open(folder, shard.machine)):
                copies.append(copy)
        except Corrupt as error:
            unreadable.append(f"{folder}: {finding_of(error)}")
    if not copies and not unreadable:
        for folder in shard.folders:
            if (folder / FIRST_ROWS).exists():  # the node was not founded yet
                storage = ShardStorage(ReadOnlyDisk(folder), shard.machine)
                run_at_once(storage.use_first_rows())
                return _rows_in(folder, storage.table, own_first=own_first, damage=damage, only=only)
    if not copies:
        raise Corrupt("; ".join([f"shard {shard.number} has no copy", *unreadable]))
    best = max(copies, key=lambda copy: (copy.progress, bool(copy.log.members.voters)))  # a new learner loses a tie
    others = [copy for copy in copies if copy is not best and copy.lineage == best.lineage]
    voters = best.log.members.voters
    # A commit needs no learner and no removed copy, so these do not show that `best` has all committed entries.
    present_voters = {copy.token for copy in (best, *others)}.intersection(map(token_of, voters))
    if 2 * len(present_voters) <= len(voters) and not best.goes_on_alone:
        lack = f"has no majority of its {len(voters)} copies" if voters else "has no copy"  # a new learner knows none
        raise Corrupt("; ".join([f"shard {shard.number} {lack}", *unreadable]))
    _apply(best, best.log.last_index)
    helpers = cache(partial(_caught_up, others, best))  # only a damaged block needs them
    return _rows_in(best.folder, best.table, own_first=own_first, helpers=helpers, damage=damage, only=only)


def _apply(copy: _StoredCopy, last_index: int) -> None:
    """Change the table of a copy, in memory, by its log up to this entry."""
    joiner = PartJoiner()
    for index, entry in enumerate(copy.log.slice(copy.log.first_index, last_index), copy.log.first_index):
        if entry.kind is EntryType.COMMAND and (changes := joiner.take(index, entry.term, entry.body)):
            copy.table.apply(changes)


def _caught_up(others: list[_StoredCopy], best: _StoredCopy) -> list[_StoredCopy]:
    """Apply the entries that each copy shares with the best one. Return those whose rows fit now (`patches.py`)."""
    fitting = []
    for copy in others:
        least = max(copy.log.first_index, best.log.first_index) - 1
        for index in range(min(copy.log.last_index, best.log.last_index), least - 1, -1):
            if copy.log.term(index) == best.log.term(index):
                _apply(copy, index)
                fitting.append(copy)
                break
    return fitting


def _read_block(path: Path, block: RowBlock) -> bytes:
    with path.open("rb", buffering=0) as file:
        return next(filter(block.is_in, (os.pread(file.fileno(), block.size, at) for at in block.offsets)), b"")


def _patch(table: RowTable, block: RowBlock, helpers: Iterable[_StoredCopy]) -> None:
    """Give a damaged block the rows that other copies have."""
    patch = BlockPatch({}, [block.span])
    for copy in helpers:
        contents = {each: _read_block(copy.folder / copy.table.file, each) for each in copy.table.blocks_of(block.span)}
        patch = patch.filled(*copy.table.known_rows(block.span, contents))
    table.set_patch(block, patch)


def _whole_entities(rows: Iterable[Row], gaps: list[DamagedRows]) -> Iterator[Row]:
    """Yield the rows without those of entities that touch a gap. `gaps` grows while the rows are read."""
    for _, group in itertools.groupby(rows, owner_of):
        found = list(group)
        first_row_key, _ = found[0]
        if not any(begin <= first_row_key < end for begin, end in map(entities_around, gaps)):
            yield from found


async def _open(folder: Path, machine: str) -> _StoredCopy | None:
    disk = ReadOnlyDisk(folder)
    memory = await read_note(disk, COPY, CopyMemory)
    if memory is None or memory.state in WITHOUT_COPY:
        return None
    storage = ShardStorage(disk, machine)
    found = await storage.open()
    if found is None or found.hard_state.owed_index:
        raise Corrupt("cannot read the shard from this folder: its journal is missing, or has lost entries")
    log = RaftLog(found.head.members, found.head.index, found.head.term, found.entries)
    return _StoredCopy(folder, memory.token, memory.state == "alone", memory.lineage, log, storage.table)


def _rows_in(
    folder: Path,
    table: RowTable,
    *,
    own_first: bool = False,
    helpers: Callable[[], list[_StoredCopy]] = list,
    damage: list[str] | None = None,
    only: bytes = b"",
) -> Iterator[Row]:
    gaps: list[DamagedRows] = []

    def on_gap(gap: DamagedRows) -> None:
        if damage is None:
            raise gap
        gaps.append(gap)
        damage.append(f"{folder}/{gap}")

    with (folder / table.file).open("rb", buffering=0) if table.file else ExitStack() as file:

        def read(offset: int, size: int) -> bytes:
            return os.pread(file.fileno(), size, offset)  # type: ignore[union-attr]

        rows = partial(table.rows, read, on_gap=on_gap, on_damage=lambda block: _patch(table, block, helpers()))
        try:
            if only:
                begun = itertools.dropwhile(lambda row: row[0] < only, rows(only))
                yield from itertools.takewhile(lambda row: row[0].startswith(only), begun)
                return
            rest = rows()
            if own_first:
                yield from filter(_is_own, rows(OWN))
                rest = itertools.filterfalse(_is_own, rest)
            yield from rest if damage is None else _whole_entities(rest, gaps)
        except Corrupt as error:
            raise Corrupt(f"{folder}/{error}") from None
