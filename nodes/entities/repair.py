"""The repair of damaged blocks: a copy asks the others for the missing rows, and the next merge writes those rows.

Replacing a damaged copy as a whole is simpler, but turns two flipped bits, in two copies, into a lost majority. And it
fails when each copy has a bad block somewhere: no copy is a whole source, although every row exists. So the copy stays
a member, and a leader goes on leading. Scans of a damaged block wait for the first answers. No merge ends while a copy
that may have a missing row has not answered. `patches.py` says why the rows of another copy fit.
`damage.py` decides when a repair begins, and `giving.py` is the side that answers.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from nodes.raft.core import Raft
from nodes.raft.storage import RaftHead
from zactor.errors import Failure, Refused
from zactor.message import Message
from zactor.replication.consensus.inflight import slowest_ns
from zactor.replication.log.snapshot_transfer import Snapshots
from zactor.replication.member import Member
from zactor.replication.members.lineage import Lineage
from zactor.replication.members.roster import Roster

from .blocks import RowBlock, describe_damage
from .census import Census
from .patches import RowSpan
from .records import RecordService
from .reports import number_of
from .storage import ShardStorage

SLICE_SIZE = 1 << 20
"""Bytes of rows in one answer."""

ANSWER_S = 3.0
"""Seconds for one answer. They include the other copy's `CATCH_UP_NS`, but not the time of the rows on their way."""

CATCH_UP_NS = 10**9
"""The time for which a copy waits to apply an entry that the other copy has."""

LOOK_S = 0.02

RETRY_S = 1.0
"""Seconds between two rounds, while a block is not repaired."""

BEHIND_NS = 30 * 10**9
"""The time after which a copy that stays behind this one's file counts as having answered. It needs that file."""

DAMAGE_SIZE_MAX = 64 << 20
"""Bytes of damaged blocks that are repaired in memory. A copy with more is replaced."""

BEHIND = "is behind"
"""The end of the refusal of a copy that lacks an entry. It is sent, and `_fetch` recognises the refusal by it."""


class SpanRows(msgspec.Struct, frozen=True, array_like=True):
    """The rows of a span in one copy, and the unreadable parts of the span."""

    rows: dict[bytes, bytes]
    gaps: list[RowSpan]


class RowSlice(msgspec.Struct, frozen=True, array_like=True):
    """Bytes of an encoded `SpanRows` of `size` bytes, with all entries up to `index`."""

    index: int
    size: int
    content: bytes


class FetchRows(Message[RowSlice], wire="entities.FetchRows", repeated=True):
    """Asks a copy for its rows from `first` to `last`, both included. Raises `Refused`."""

    first: bytes
    last: bytes
    index: int  # the rows must have the entries up to this one, and may have later ones
    offset: int = 0  # if not 0, this asks for the next slice of the answer before, whose `index` it repeats
    lineage: Lineage = ()  # the stamp of the message: see `CopyRoster`


class RepairBlocks(Message[None]):
    """A timer message: ask the other copies for the rows of damaged blocks."""


_decode_rows = msgspec.msgpack.Decoder(SpanRows).decode


def _timeout_s(size: int) -> float:
    """Return the seconds for the next slice of `size` bytes, on the slowest allowed path."""
    return ANSWER_S + slowest_ns(min(size, SLICE_SIZE)) / 1e9


async def await_applied(copy: Member[Raft], records: RecordService, index: int) -> bool:
    """Wait up to `CATCH_UP_NS` for a copy to apply an entry, and return whether it has."""
    until_ns = copy.now_ns() + CATCH_UP_NS
    while records.whole_index < index and copy.now_ns() < until_ns:
        await copy.sleep(LOOK_S)
    return records.whole_index >= index


@dataclass(eq=False, repr=False)
class BlockRepair:
    """Asks the other copies for the rows of one copy's damaged blocks. The copy answers `RepairBlocks` with `run`."""

    _copy: Member[Raft]
    _shard: int
    _census: Census
    _roster: Roster
    _storage: ShardStorage
    _records: RecordService
    _snapshots: Snapshots[RaftHead]
    _after_round: Callable[[], None]  # hears that patches may have changed, before a merge is asked for

    def __post_init__(self) -> None:
        self._timer = 0
        self._is_running = False
        self._behind_ns: dict[str, int] = {}  # since when a member refuses, as it is behind

    def begin(self) -> bool:
        """Repair the damaged blocks soon. Return False if the damage is too large, or no other copy can help."""
        others = [each for number, each in self._census.copies_of(self._shard).items() if number != self._census.me]
        if sum(block.size for block in self._storage.table.patches) > DAMAGE_SIZE_MAX:
            return False
        if others and not any(each.gives_rows for each in others):
            return False
        if not self._is_running:
            self._plan(0.0)
        return True

    def _plan(self, delay_s: float) -> None:
        if self._timer:
            self._copy.cancel(self._timer)
        self._timer = self._copy.after(delay_s, RepairBlocks())

    async def run(self) -> None:
        """Do one round for each damaged block, and merge if all are settled."""
        self._timer = 0
        if self._is_running:
            return
        self._is_running = True
        try:
            file = self._storage.table.file
            tried: set[RowBlock] = set()
            while self._storage.table.file == file and (block := self._next_block(tried)) is not None:
                tried.add(block)
                await self._repair(block, file)
        finally:
            self._is_running = False
        self._after_round()
        patches = self._storage.table.patches
        unwritten = [patch for block, patch in patches.items() if not block.is_lost or patch.gaps != [block.span]]
        if unwritten and all(patch.is_final for patch in unwritten):
            self._snapshots.rewrite()
        if unwritten or any(patch.is_awaited for patch in patches.values()):
            self._plan(RETRY_S)

    def _next_block(self, tried: set[RowBlock]) -> RowBlock | None:
        patches = self._storage.table.patches.items()
        return next((block for block, patch in patches if not patch.is_final and block not in tried), None)

    async def _repair(self, block: RowBlock, file: str) -> None:
        copy = self._copy
        raft = self._copy.core
        table = self._storage.table
        patch = table.patches[block]
        is_final = True
        for name in sorted(set(raft.members.all) - {raft.me}, key=lambda name: (name != raft.leader, name)):
            if not patch.gaps:
                break
            found = await self._fetch(name, RowSpan(patch.gaps[0].first, patch.gaps[-1].last), block.size)
            if table.file != file or block not in table.patches:
                return  # a new file has replaced the block, or it has been read after all
            if found is not None:
                patch = patch.filled(found.rows, found.gaps)
            elif raft.members.is_voter(name) and not self._needs_this_file(name):
                is_final = False  # this voter may still have the rows, so no merge may give them up
        table.set_patch(block, replace(patch, is_awaited=False, is_final=is_final or not patch.gaps))
        if not patch.gaps:
            because = describe_damage(file, block)
            copy.log.info("block_repaired", shard=self._shard, because=because, rows=len(patch.rows))

    def _needs_this_file(self, name: str) -> bool:
        now_ns = self._copy.now_ns()
        return now_ns - self._behind_ns.get(name, now_ns) >= BEHIND_NS

    async def _fetch(self, name: str, span: RowSpan, size: int) -> SpanRows | None:
        """Return the rows that a member has, once this copy has applied as much; None if that is not possible now.

        `size` is about the bytes of the rows.
        """
        copy = self._copy
        census = self._census
        if census.state_of(self._shard, name) or not census.copies_of(self._shard)[number_of(name)].gives_rows:
            return None
        asked = FetchRows(first=span.first, last=span.last, index=self._storage.snapshot_index)
        try:
            index, content = await self._slices(name, self._roster.stamped(asked), size)
        except Failure as error:
            if isinstance(error, Refused) and str(error).endswith(BEHIND):
                self._behind_ns.setdefault(name, copy.now_ns())
            return None
        self._behind_ns.pop(name, None)
        return _decode_rows(content) if await await_applied(copy, self._records, index) else None

    async def _slices(self, name: str, asked: FetchRows, size: int) -> tuple[int, bytes]:
        copy = self._copy
        target = self._roster.ref_of(self._roster.node_of(name))
        first = await copy.ask(target, asked, timeout_s=_timeout_s(size))
        content = bytearray(first.content)
        while len(content) < first.size:
            more = FetchRows(
                first=asked.first, last=asked.last, index=first.index, offset=len(content), lineage=asked.lineage
            )
            content += (await copy.ask(target, more, timeout_s=_timeout_s(first.size - len(content)))).content
        return first.index, bytes(content)
