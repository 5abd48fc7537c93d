"""Joins the ranges of files that were appended to or written in place, so that reads and space do not get worse.

A log of 100,000 lines must not be 100,000 chunks, and overwritten bytes must be freed. `join_choice.py` says what is
worth a join. A join is a put by the leader, in session 0. No byte passes through the metadata server:

    BeginJoin    in the log: an inode, and the servers for the new chunk; the sources stay from here on
    JoinRanges   to the first of those servers, which reads the ranges and stores them as one chunk
    CopyChunk    to the other servers
    CommitJoin   in the log: the new chunk replaces the ranges, in whichever version the file has by then

Whole chunks go by `JoinChunks`. Until `AllowFormat` the changes in the log are `Begin` and `MergeParts`. A join that
fails, or whose leader is replaced, leaves an open put. The next `look` of any leader abandons that put. While the
servers lack room, the joins of `reclaiming.py` go first.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Failure, Refused
from zactor.message import Ref, encode
from zactor.replication.requests.sessions import LEADER_SESSION

from .. import operations as op
from ..clients.transfers import Transfer, TransferWatch
from ..messages import (
    JOINED_SIZE_MAX,
    PAGE_SIZE_MAX,
    RANGES_MAX,
    CopyChunk,
    FileRange,
    JoinChunks,
    JoinRanges,
    NoRoom,
    SourceChunk,
    StaleVersion,
    chunk_id,
    inode_of,
)
from .actions import RunLater
from .join_choice import BUSY_PRICES, PARTS_LEAST, QUIET_PRICES, ChunkUse, choose_cut_run, choose_run
from .ranges import RangeList
from .reclaiming import RoomOutlook, SpaceReclaimer, overdrawing
from .sweeps import RETRY_NS
from .tables import PART_ID_SIZE, SharedFileInode, unpack_parts

if TYPE_CHECKING:
    from .actor import Metadata

BUSY_PARTS = 256
"""The new ranges at which a file is searched although its changes go on."""

BUSY_NS = 10 * 10**9
"""The time after which such a file is searched for cut chunks in any case. A few ranges may keep many dead bytes."""

QUIET_NS = 10**9
"""The time without a change after which a file is searched."""

SEARCHED_PARTS = 4_096
"""How many ranges of a file one `look` searches, in some milliseconds."""

LOOK_EVERY_S = 0.25
LOOKED_AT_ONCE = 256
"""The most files that one `look` considers."""

RECLAIM_EVERY_S = 0.01
"""The pause between two steps of the reclaimer that begin no join."""

YIELD_NS = 10**9
"""How long joins leave the room of an emptied chunk to the clients that have waited for it."""

JOIN_TIMEOUT_S = 60.0


class _WatchedFile(msgspec.Struct):
    """The leader's notes on a file that was spliced."""

    inode: int  # the version at the last look
    since_ns: int  # when that version was first seen
    searched_ns: int  # when the last search has ended
    is_quiet: bool = False
    cursor: int | None = None  # the index of the range at which a search goes on
    settled: int = 0  # how many ranges need no join while changes go on
    retry_ns: int = 0  # no join begins before this time


class _Merge(msgspec.Struct):
    """A join in progress: the file, its ranges, and the put once it is begun."""

    log_id: int
    ranges: Sequence[FileRange]
    is_emptying: bool = False  # the reclaimer has planned it
    begun: op.Begun | None = None

    @property
    def size(self) -> int:
        return sum(each.size for each in self.ranges)


class PartMerger:
    """A leader's joins, one at a time. `ref_of` returns the reference to a file server."""

    def __init__(self, actor: Metadata, run_later: RunLater, ref_of: Callable[[str], Ref[Any]]) -> None:
        self._actor = actor
        self._namespace = actor.namespace
        self._run_later = run_later
        self._ref_of = ref_of
        self._watched: dict[int, _WatchedFile] = {}  # by `log_id`
        self._merge: _Merge | None = None
        self._reclaimer = SpaceReclaimer(actor.namespace)
        self._is_room_wanted = False  # while a join was in progress
        self._is_awake = False  # the timer is set, or a join is in progress
        self._is_over = False

    def end(self) -> None:
        """Propose nothing more, since the leadership has ended."""
        self._is_over = True

    def wake(self, delay_s: float = LOOK_EVERY_S) -> None:
        """Set the timer for the next `look`, if there may be work."""
        namespace = self._namespace
        if self._is_awake:
            return
        is_reclaiming = self._is_room_wanted or self._reclaimer.is_busy
        if is_reclaiming or namespace.lifetimes.unmerged or namespace.writes.of_session(LEADER_SESSION):
            self._is_awake = True
            self._run_later(delay_s, self.look)

    def check_overdraft(self) -> None:
        """Free overwritten bytes if a server has more than its capacity."""
        if self._reclaimer.is_overdrawn(self._actor.now_ns()):
            self.want_room(is_freeing=False)

    def want_room(self, *, is_freeing: bool) -> RoomOutlook:
        """Begin to free overwritten bytes, since room is lacking, and return what a client can hope for.

        `is_freeing` says that the servers are deleting chunks, or have not yet reported the space of deleted ones.
        """
        if is_freeing and self._reclaimer.has_emptied(YIELD_NS, self._actor.now_ns()):
            return "reclaiming"
        if self._namespace.writes.of_session(LEADER_SESSION) and not self._reclaimer.is_busy:
            self._is_room_wanted = True  # a search would take the sources of that put for shared chunks
            self.wake(0.0)
            return "reclaiming"  # on busy servers a join outlasts the wait for "soon"
        is_promising = self._reclaimer.want(self._actor.now_ns())
        self.wake(0.0)
        if is_promising:
            return "reclaiming"
        return "soon" if is_freeing else "none"

    # --- choosing
    async def look(self) -> None:
        """Abandon the puts of failed joins, or else begin the next join that is due."""
        left_open = self._namespace.writes.of_session(LEADER_SESSION)
        if left_open:
            self._actor.propose(encode(tuple(map(op.Abandon, left_open))), lambda _answer: self._rest())
            return
        if self._is_room_wanted:
            self._is_room_wanted = False
            self._reclaimer.want(self._actor.now_ns())
        if self._reclaimer.is_busy:
            self._reclaim()
            return
        if self._reclaimer.has_emptied(YIELD_NS, self._actor.now_ns()):
            self._rest()
            return
        unmerged = self._namespace.lifetimes.unmerged
        for log_id in self._watched.keys() - unmerged.keys():
            del self._watched[log_id]
        for log_id in list(islice(unmerged, LOOKED_AT_ONCE)):
            unmerged[log_id] = unmerged.pop(log_id)  # to the end, so that each file gets its turn
            self._merge = self._plan(log_id)
            if self._merge is not None:
                self._actor.propose(encode((self._beginning(self._merge),)), self._on_begun)
                return
        self._rest()

    def _reclaim(self) -> None:
        """Let the reclaimer take a step, and begin its join if it has one."""
        join = self._reclaimer.next_join(self._actor.now_ns())
        if join is None:
            self._rest(RECLAIM_EVERY_S)
            return
        self._merge = _Merge(join.log_id, join.ranges, is_emptying=True)
        begin = op.BeginJoin(join.log_id, join.ranges[0].start, join.ranges[-1].end, self._merge.size)
        changes = overdrawing(self._namespace, begin, join.servers)
        self._actor.propose(encode(changes), partial(self._on_begun, index=changes.index(begin)))

    def _plan(self, log_id: int) -> _Merge | None:
        """Return the join that a file is due for, or None. A quiet file that needs no join leaves `unmerged`."""
        namespace = self._namespace
        unmerged = namespace.lifetimes.unmerged
        now_ns = self._actor.now_ns()
        inode = namespace.lifetimes.logs[log_id]
        file = namespace.tables.leaf(inode)
        assert isinstance(file, SharedFileInode), "the file was spliced"
        count = len(file.parts) // PART_ID_SIZE
        if count < PARTS_LEAST and not namespace.inodes.version(inode).ranges:
            del unmerged[log_id]
            return None
        watched = self._watch(log_id, inode, count)
        has_grown = count - watched.settled >= BUSY_PARTS
        if now_ns < watched.retry_ns or not (watched.is_quiet or has_grown or now_ns - watched.searched_ns >= BUSY_NS):
            return None

        ranges = namespace.inodes.ranges(inode, file)
        if watched.cursor is None:
            watched.cursor = max(0, ranges.index_at(unmerged[log_id]) - PAGE_SIZE_MAX)
        searched = [ranges[index] for index in range(watched.cursor, min(watched.cursor + SEARCHED_PARTS, len(ranges)))]
        run = self._whole_chunks(file, searched) if watched.is_quiet or has_grown else []
        run = run or self._cut_chunks(ranges, searched, is_quiet=watched.is_quiet)
        if run:
            return _Merge(log_id, run)
        if watched.cursor + SEARCHED_PARTS < len(ranges):
            watched.cursor += SEARCHED_PARTS * 3 // 4  # a run may lie across the end of this step
        elif watched.is_quiet:
            del unmerged[log_id]
        else:
            watched.cursor = None
            watched.searched_ns = now_ns
            watched.settled = count if has_grown else watched.settled
        return None

    def _watch(self, log_id: int, inode: int, count: int) -> _WatchedFile:
        """Bring the notes on a file up to its present version, which has `count` ranges."""
        now_ns = self._actor.now_ns()
        watched = self._watched.setdefault(log_id, _WatchedFile(inode, now_ns, now_ns))
        if watched.inode != inode:
            watched.inode = inode
            watched.since_ns = now_ns
        is_quiet = now_ns - watched.since_ns >= QUIET_NS
        if is_quiet != watched.is_quiet:  # what was searched so far had other prices
            watched.is_quiet = is_quiet
            watched.cursor = None
        watched.settled = min(watched.settled, count)
        return watched

    @property
    def _size_max(self) -> int:
        return min(JOINED_SIZE_MAX, self._namespace.superblock.chunk_size)

    def _whole_chunks(self, file: SharedFileInode, searched: list[FileRange]) -> list[FileRange]:
        """Return the first small, whole chunks among some ranges of a file that are worth a join."""
        inodes = self._namespace.inodes
        sizes = {chunk: stored.size for chunk, stored in inodes.chunks_in(searched).items()}
        if not self._namespace.superblock.allowed_format:  # `MergeParts` replaces only parts that are one chunk
            parts = set(unpack_parts(file.parts))
            sizes = {chunk_id(part, 0): inodes.part(part).size for part in map(inode_of, sizes) if part in parts}
        size_max = self._size_max
        run = choose_run([each.size if sizes.get(each.chunk) == each.size else size_max for each in searched], size_max)
        return searched[run.start : run.stop]

    def _cut_chunks(self, ranges: RangeList, searched: list[FileRange], *, is_quiet: bool) -> list[FileRange]:
        """Return the first ranges among the `searched` ones of a file that overwrites have made worth a join."""
        used = ranges.used_sizes()
        chunks = self._namespace.inodes.chunks_in(searched)
        uses = {chunk: ChunkUse(stored.size, used[chunk]) for chunk, stored in chunks.items()}
        prices = QUIET_PRICES if is_quiet else BUSY_PRICES
        if len(ranges) >= RANGES_MAX:  # a join that only frees bytes may split a range, and would be refused for ever
            prices = prices._replace(per_freed_byte=0)
        return choose_cut_run(searched, uses, self._size_max, prices)

    # --- the steps of a join
    def _beginning(self, merge: _Merge) -> op.Begin | op.BeginJoin:
        if not self._namespace.superblock.allowed_format:
            return op.Begin((merge.size,))
        return op.BeginJoin(merge.log_id, merge.ranges[0].start, merge.ranges[-1].end, merge.size)

    def _on_begun(self, answer: bytes | Failure, index: int = 0) -> None:
        assert self._merge is not None, "a join is in progress"
        outcome = answer if isinstance(answer, Failure) else op.decode_outcomes(answer)[index]
        if isinstance(outcome, op.Begun):
            self._merge.begun = outcome
            self._run_later(0.0, self._join)
        else:
            self._fail(outcome)

    async def _join(self) -> None:
        """Have the new chunk written on all its servers, and then propose that it replaces the ranges."""
        merge = self._merge
        assert merge is not None, "a join is in progress"
        assert merge.begun is not None, "its put is begun"
        (inode,) = merge.begun.inodes
        (place,) = merge.begun.places
        chunk = chunk_id(inode, 0)
        first, *others = map(self._ref_of, place.servers)
        watch = TransferWatch(self._actor)
        merge.ranges = self._left_of(merge)
        if not merge.ranges:
            self._rest(0.0)
            return
        try:
            join = self._join_message(chunk, merge)
            crc = await watch.ask(join, Transfer((first,), chunk, merge.size), JOIN_TIMEOUT_S)
            for server in others:
                copy = CopyChunk(
                    chunk=chunk, size=merge.size, crc=crc, sources=(first,), may_overdraw=merge.is_emptying
                )
                await watch.ask(copy, Transfer((server,), chunk, merge.size), JOIN_TIMEOUT_S)
        except Failure as error:
            self._fail(error)
            return
        if not self._is_over:
            sealed = op.SealedChunk(merge.size, crc, place.version, place.servers)
            self._actor.propose(encode((self._commit(merge, inode, sealed),)), self._on_merged)

    def _left_of(self, merge: _Merge) -> list[FileRange]:
        """Return what the file still has of the ranges of a join. The rest may have been freed already."""
        inodes = self._namespace.inodes
        inode = self._namespace.lifetimes.logs.get(merge.log_id)
        ranges = RangeList() if inode is None else inodes.ranges(inode, inodes.part(inode))
        return [each for planned in merge.ranges for each in ranges.left_of(planned)][:PAGE_SIZE_MAX]

    def _join_message(self, chunk: int, merge: _Merge) -> JoinChunks | JoinRanges:
        servers = self._namespace.servers
        chunks, ranges = self._namespace.inodes.layout(merge.ranges)
        sources = []
        for each in chunks:
            up = servers.names(servers.up([servers.number(name) for name in each.servers]))
            sources.append(SourceChunk(each.chunk, each.size, each.crc, up or each.servers))
        if ranges:
            return JoinRanges(chunk=chunk, sources=tuple(sources), ranges=ranges, may_overdraw=merge.is_emptying)
        return JoinChunks(chunk=chunk, sources=tuple(sources))

    def _commit(self, merge: _Merge, inode: int, sealed: op.SealedChunk) -> op.MergeParts | op.CommitJoin:
        if not self._namespace.superblock.allowed_format:
            return op.MergeParts(merge.log_id, tuple([inode_of(each.chunk) for each in merge.ranges]), inode, sealed)
        return op.CommitJoin(merge.log_id, tuple(merge.ranges), inode, sealed)

    def _on_merged(self, answer: bytes | Failure) -> None:
        assert self._merge is not None, "a join is in progress"
        outcome = answer if isinstance(answer, Failure) else op.decode_outcomes(answer)[0]
        if isinstance(outcome, op.Done):
            self._actor.log.info("parts_merged", parts=len(self._merge.ranges), bytes=self._merge.size)
            if not self._merge.is_emptying:
                self._watched[self._merge.log_id].settled += 1
            self._rest(0.0)
        else:
            self._fail(outcome)

    def _fail(self, cause: op.Outcome | Failure) -> None:
        """End a join that has failed, and try its file again later. One that has gone or changed needs no warning."""
        assert self._merge is not None, "a join is in progress"
        merge = self._merge
        now_ns = self._actor.now_ns()
        error = cause.error if isinstance(cause, op.Denied) else ""
        if self._is_over or merge.log_id not in self._namespace.lifetimes.logs or error == StaleVersion.wire:
            if merge.is_emptying:
                self._reclaimer.skip()
        elif error == NoRoom.wire and not merge.is_emptying and self._reclaimer.want(now_ns):
            self._watched[merge.log_id].retry_ns = now_ns + QUIET_NS
        else:
            because = cause.text if isinstance(cause, op.Denied) else str(cause)
            self._actor.log.warning("parts_not_merged", parts=len(merge.ranges), because=because)
            if merge.is_emptying:
                self._reclaimer.failed(now_ns, is_passing=not isinstance(cause, op.Denied | Refused))
            else:
                self._watched[merge.log_id].retry_ns = now_ns + RETRY_NS
        self._rest(0.0)

    def _rest(self, delay_s: float = LOOK_EVERY_S) -> None:
        self._merge = None
        self._is_awake = False
        self.wake(delay_s)
