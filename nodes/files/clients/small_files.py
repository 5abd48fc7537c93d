"""The put of a small file, in two round trips: `StoreSmall` to the file servers, and `Commit` to the metadata server.

A put also needs an inode and servers, from `Begin`. A third round trip for that would cost as much as the file itself.
So each commit takes the `Begin` of a later put along, and the client keeps such begun puts in a *stash*.

The client sends a small file to all its servers at once, and uses no chain. A chain would save the client a few bytes,
but each server in the chain would add a turn before the file is durable. A new server replaces each server that fails.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

import msgspec

from zactor.replication.clients.client import Caller, RetryBudget

from ..chunks import block_checksums, file_checksum, seal_crc
from ..messages import SMALL_SIZE_MAX, LeaseExpired, NotFound, StoreSmall, chunk_id
from ..operations import Abandon, Begin, Begun, GetStat, Operation, Placed, Rechain, SealedChunk, Stat
from .asks import send_to_each
from .metadata import MetadataClient, NewFile, PutTarget, refusal

STASH_MAX = 16
"""The most puts that are begun before they are needed. Together they reserve up to 1 MiB on a server."""

STORE_TIMEOUT_S = 2.0
"""Seconds for the answer to `StoreSmall`, besides the time of the bytes. A slower server is replaced."""


class StashedPut(msgspec.Struct, frozen=True):
    """A put that was opened in advance, for a future small file: its inode and its servers.

    It ends with its `session`.
    """

    session: int
    inode: int
    place: Placed
    copies: int


class SmallFiles:
    """Puts files of up to `SMALL_SIZE_MAX` bytes for one client. Any number of puts may run at once."""

    def __init__(self, caller: Caller, names: MetadataClient) -> None:
        self._caller = caller
        self._metadata = names
        self._stash: deque[StashedPut] = deque()
        self._miss_count = 0  # how often a put has found the stash empty
        self._was_used = False  # a file was put since the last call of `rest`

    async def put(self, content: bytes, file: PutTarget, progress: Callable[[int], None] | None = None) -> Stat:
        """Store `content` on the file servers, commit it as `file`, and return the new `Stat`.

        `progress` is called only during a wait for room, as in `MetadataClient.begin`.
        """
        if not content and isinstance(file, NewFile) and file.is_append:
            return await self._append_nothing(file)
        if not content:
            return await self._metadata.change(file.create(), Stat)
        self._was_used = True
        while True:
            was_stashed = bool(self._stash)
            put = await self._take_or_begin(progress)
            try:
                sealed = await self._store(put, content)
                return await self._commit(file.commit(put.inode, file_checksum((sealed.crc,)), (sealed,)))
            except LeaseExpired:
                # Nothing was committed, so another attempt is safe. It helps if the session was lost, or if
                # `zactor raft recover` or `zactor restore` has ended the puts in the stash.
                if put.session == self._metadata.session and not was_stashed:
                    raise
            except Exception as error:
                await self._metadata.abandon(put.inode, error)
                raise
            except BaseException:  # the put was cancelled, and cannot await anything
                self._metadata.later(Abandon(put.inode))
                raise

    async def _append_nothing(self, file: NewFile) -> Stat:
        """Make a missing file, as `>>` of a shell does. An existing file keeps its version."""
        try:
            found = await self._metadata.latest(GetStat(file.path), Stat)
        except NotFound:
            pass
        else:
            if found.kind == "file" and file.expected in (None, found.inode):
                return found
        (inode,) = (await self._metadata.begin((0,))).inodes
        try:
            return await self._metadata.change(file.commit(inode, 0, ()), Stat)
        except Exception as error:
            await self._metadata.abandon(inode, error)
            raise

    def clear(self) -> None:
        """Forget the puts that were opened in advance, without a request.

        Call this when the session ends, which frees their space.
        """
        self._stash.clear()

    async def rest(self) -> None:
        """Abandon the puts that were opened in advance, to free space, unless a file was put since the last call."""
        if not self._was_used and self._stash:
            changes = tuple(Abandon(put.inode) for put in self._stash)
            self._stash.clear()
            self._miss_count = 0
            await self._metadata.change_all(changes)
        self._was_used = False

    @property
    def _wanted_stash_size(self) -> int:
        """How many puts to keep open in advance: 0 at first, then 1, and twice as many each time that none was left."""
        return min((1 << self._miss_count) // 4, STASH_MAX)

    async def _take_or_begin(self, progress: Callable[[int], None] | None) -> StashedPut:
        """Take a put that was opened in advance in the present session. If there is none, begin a put now."""
        while self._stash:
            put = self._stash.popleft()
            if put.session == self._metadata.session:
                return put
        self._miss_count += 1
        self._add_to_stash(await self._metadata.begin((SMALL_SIZE_MAX,), progress))
        return self._stash.pop()

    def _add_to_stash(self, begun: Begun) -> None:
        session = self._metadata.session
        for inode, place in zip(begun.inodes, begun.places, strict=True):
            self._stash.append(StashedPut(session, inode, place, begun.copies))

    async def _store(self, put: StashedPut, content: bytes) -> SealedChunk:
        """Send a small file's content to its servers, and return the chunk's record for the commit.

        Failed servers are replaced until there are enough copies.
        """
        crc = seal_crc(block_checksums(content))
        message = StoreSmall(chunk=chunk_id(put.inode, 0), content=content, crc=crc)
        retries = RetryBudget(self._caller)
        place = put.place
        stored_on: tuple[str, ...] = ()
        while True:
            await self._metadata.hold(put.session)
            asked = tuple(server for server in place.servers if server not in stored_on)
            failures = await send_to_each(self._metadata.transfers, asked, message, len(content), STORE_TIMEOUT_S)
            stored_on += tuple(server for server in asked if server not in failures)
            missing = put.copies - len(stored_on)
            if not missing:
                return SealedChunk(len(content), crc, place.version, stored_on)
            if failures:
                self._abandon_stashed_on(failures)
                await retries.pause(next(iter(failures.values())))
            rechain = Rechain(put.inode, 0, place.version, keep=stored_on, add=missing, avoid=tuple(failures))
            place = await self._metadata.replace(rechain)

    def _abandon_stashed_on(self, failed_servers: Iterable[str]) -> None:
        """Abandon the puts that were opened in advance on a failed server.

        Otherwise each would fail when it is used.
        """
        affected = [put for put in self._stash if not set(failed_servers).isdisjoint(put.place.servers)]
        for put in affected:
            self._stash.remove(put)
            self._metadata.later(Abandon(put.inode))

    async def _commit(self, commit: Operation) -> Stat:
        """Commit a put.

        The same request opens a put in advance if too few are left, and takes postponed changes along.
        """
        refill = (Begin((SMALL_SIZE_MAX,)),) if len(self._stash) < self._wanted_stash_size else ()
        committed, *others = await self._metadata.change_all((commit, *refill, *self._metadata.left_over()))
        for outcome in others:
            if isinstance(outcome, Begun):  # if `Begin` was refused for lack of space, the next put is refused, too
                self._add_to_stash(outcome)
        if not isinstance(committed, Stat):
            raise refusal(committed)
        return committed
