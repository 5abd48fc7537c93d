"""Merges the small parts of files that were appended to, so that a log of 100,000 lines is not 100,000 chunks.

A merge is a put by the leader, in session 0. No byte passes through the metadata server:

    Begin        in the log: an inode, and the servers for the new chunk
    JoinChunks   to the first of those servers, which reads the parts and stores them as one chunk
    CopyChunk    to the other servers
    MergeParts   in the log: the new chunk replaces the parts, in whichever version the file has by then

A merge that fails, or whose leader is replaced, leaves an open put. The next `look` of any leader abandons that put.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import groupby, islice
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.errors import Failure
from zactor.message import Ref, encode
from zactor.replication.sessions import LEADER_SESSION

from .. import operations as op
from ..clients.transfers import Transfer, TransferWatch
from ..messages import JOINED_SIZE_MAX, PAGE_SIZE_MAX, CopyChunk, JoinChunks, SourceChunk, chunk_id
from .actions import RunLater
from .sweeps import RETRY_NS
from .tables import PART_ID_SIZE, SharedFileInode, chunks_of, unpack_parts

if TYPE_CHECKING:
    from .actor import Metadata

PARTS_LEAST = 4
"""The fewest parts of a merge. A part is small if so many of its size fit into one joined chunk."""

GROWTH = 4
"""A part joins later parts only if it has at most this many times their bytes. So a byte is rewritten rarely."""

BUSY_PARTS = 256
"""The new parts at which a file is merged although appends go on."""

QUIET_NS = 10**9
"""The time without an append after which a file is merged."""

SEARCHED_PARTS = 4_096
"""How many parts at the end of a file are searched for small parts, in a few milliseconds."""

LOOK_EVERY_S = 0.25
LOOKED_AT_ONCE = 256
"""The most files that one `look` considers."""

JOIN_TIMEOUT_S = 60.0


def choose_run(sizes: Sequence[int], size_max: int) -> range:
    """Return the indices of the first consecutive small parts that are worth a merge, or an empty range.

    The chosen parts have at most `size_max` bytes together.
    """
    for is_small, group in groupby(range(len(sizes)), lambda index: sizes[index] * PARTS_LEAST <= size_max):
        if not is_small:
            continue
        indices = list(group)
        start = indices[0]
        stop = indices[-1] + 1
        total = sum(sizes[start:stop])
        while start < stop and sizes[start] > GROWTH * (total - sizes[start]):
            total -= sizes[start]
            start += 1
        while total > size_max or stop - start > PAGE_SIZE_MAX:
            stop -= 1
            total -= sizes[stop]
        if stop - start >= PARTS_LEAST:
            return range(start, stop)
    return range(0)


class _WatchedFile(msgspec.Struct):
    """The leader's notes on a file that was appended to."""

    inode: int  # the version at the last look
    since_ns: int  # when that version was first seen
    settled: int = 0  # how many of the first parts need no merge while appends go on
    retry_ns: int = 0  # no merge begins before this time


class _Merge(msgspec.Struct):
    """A merge in progress: the file, its parts with their chunks, and the put once it is begun."""

    log_id: int
    parts: tuple[int, ...]
    sources: tuple[SourceChunk, ...]
    size: int
    begun: op.Begun | None = None


class PartMerger:
    """A leader's merges, one at a time. `ref_of` returns the reference to a file server."""

    def __init__(self, actor: Metadata, run_later: RunLater, ref_of: Callable[[str], Ref[Any]]) -> None:
        self._actor = actor
        self._namespace = actor.namespace
        self._run_later = run_later
        self._ref_of = ref_of
        self._watched: dict[int, _WatchedFile] = {}  # by `log_id`
        self._merge: _Merge | None = None
        self._is_awake = False  # the timer is set, or a merge is in progress
        self._is_over = False

    def end(self) -> None:
        """Propose nothing more, since the leadership has ended."""
        self._is_over = True

    def wake(self, delay_s: float = LOOK_EVERY_S) -> None:
        """Set the timer for the next `look`, if there may be work."""
        namespace = self._namespace
        if not self._is_awake and (namespace.lifetimes.unmerged or namespace.writes.of_session(LEADER_SESSION)):
            self._is_awake = True
            self._run_later(delay_s, self.look)

    # --- choosing
    async def look(self) -> None:
        """Abandon the puts of failed merges, or else begin the next merge that is due."""
        left_open = self._namespace.writes.of_session(LEADER_SESSION)
        if left_open:
            self._actor.propose(encode(tuple(map(op.Abandon, left_open))), lambda _answer: self._rest())
            return
        unmerged = self._namespace.lifetimes.unmerged
        for log_id in self._watched.keys() - unmerged.keys():
            del self._watched[log_id]
        for log_id in list(islice(unmerged, LOOKED_AT_ONCE)):
            unmerged[log_id] = unmerged.pop(log_id)  # to the end, so that each file gets its turn
            self._merge = self._plan(log_id)
            if self._merge is not None:
                self._actor.propose(encode((op.Begin((self._merge.size,)),)), self._on_begun)
                return
        self._rest()

    def _plan(self, log_id: int) -> _Merge | None:
        """Return the merge that a file is due for, or None. A quiet file that needs no merge leaves `unmerged`."""
        namespace = self._namespace
        now_ns = self._actor.now_ns()
        inode = namespace.lifetimes.logs[log_id]
        file = namespace.tables.leaf(inode)
        assert isinstance(file, SharedFileInode), "the file was appended to"
        watched = self._watched.setdefault(log_id, _WatchedFile(inode, now_ns))
        if watched.inode != inode:
            watched.inode = inode
            watched.since_ns = now_ns
        count = len(file.parts) // PART_ID_SIZE
        if count < PARTS_LEAST:
            del namespace.lifetimes.unmerged[log_id]
            return None
        is_quiet = now_ns - watched.since_ns >= QUIET_NS
        if now_ns < watched.retry_ns or not (is_quiet or count - watched.settled >= BUSY_PARTS):
            return None

        parts = unpack_parts(file.parts[-SEARCHED_PARTS * PART_ID_SIZE :])
        size_max = min(JOINED_SIZE_MAX, namespace.superblock.chunk_size)
        chunks = [chunks_of(namespace.inodes.part(part)) for part in parts]
        run = choose_run([each[0].size if len(each) == 1 else size_max for each in chunks], size_max)
        if not run:
            watched.settled = count
            if is_quiet:
                del namespace.lifetimes.unmerged[log_id]
            return None
        watched.settled = count - len(parts) + run.start + 1
        sources = []
        for index in run:
            (stored,) = chunks[index]
            servers = namespace.servers.names(namespace.servers.up(stored.servers) or stored.servers)
            sources.append(SourceChunk(chunk_id(parts[index], 0), stored.size, stored.crc, servers))
        return _Merge(log_id, parts[run.start : run.stop], tuple(sources), sum(source.size for source in sources))

    # --- the steps of a merge
    def _on_begun(self, answer: bytes | Failure) -> None:
        assert self._merge is not None, "a merge is in progress"
        outcome = answer if isinstance(answer, Failure) else op.decode_outcomes(answer)[0]
        if isinstance(outcome, op.Begun):
            self._merge.begun = outcome
            self._run_later(0.0, self._join)
        else:
            self._fail(outcome)

    async def _join(self) -> None:
        """Have the new chunk written on all its servers, and then propose that it replaces the parts."""
        merge = self._merge
        assert merge is not None, "a merge is in progress"
        assert merge.begun is not None, "its put is begun"
        (inode,) = merge.begun.inodes
        (place,) = merge.begun.places
        chunk = chunk_id(inode, 0)
        first, *others = map(self._ref_of, place.servers)
        watch = TransferWatch(self._actor)
        try:
            join = JoinChunks(chunk=chunk, sources=merge.sources)
            crc = await watch.ask(join, Transfer((first,), chunk, merge.size), JOIN_TIMEOUT_S)
            for server in others:
                copy = CopyChunk(chunk=chunk, size=merge.size, crc=crc, sources=(first,))
                await watch.ask(copy, Transfer((server,), chunk, merge.size), JOIN_TIMEOUT_S)
        except Failure as error:
            self._fail(error)
            return
        if not self._is_over:
            sealed = op.SealedChunk(merge.size, crc, place.version, place.servers)
            self._actor.propose(encode((op.MergeParts(merge.log_id, merge.parts, inode, sealed),)), self._on_merged)

    def _on_merged(self, answer: bytes | Failure) -> None:
        assert self._merge is not None, "a merge is in progress"
        outcome = answer if isinstance(answer, Failure) else op.decode_outcomes(answer)[0]
        if isinstance(outcome, op.Done):
            self._actor.log.info("parts_merged", parts=len(self._merge.parts), bytes=self._merge.size)
            self._rest(0.0)
        else:
            self._fail(outcome)

    def _fail(self, cause: op.Outcome | Failure) -> None:
        """End a merge that has failed, and try its file again later. A file that has gone is no reason to warn."""
        assert self._merge is not None, "a merge is in progress"
        log_id = self._merge.log_id
        if log_id in self._namespace.lifetimes.logs and not self._is_over:
            because = cause.text if isinstance(cause, op.Denied) else str(cause)
            self._actor.log.warning("parts_not_merged", parts=len(self._merge.parts), because=because)
            self._watched[log_id].retry_ns = self._actor.now_ns() + RETRY_NS
        self._rest(0.0)

    def _rest(self, delay_s: float = LOOK_EVERY_S) -> None:
        self._merge = None
        self._is_awake = False
        self.wake(delay_s)
