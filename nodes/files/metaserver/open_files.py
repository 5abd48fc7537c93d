"""The open files of all sessions: puts that are not committed yet, and the pins of readers.

A put is an inode that has no name yet. Each chunk of the put has a *chain* of file servers (`chunkserver/chain.py`),
with space reserved on each server. The namespace plays the master of chain replication: it alone decides the chain.
Every new chain gets a higher version, so that a server that has missed the change is recognised as stale (GFS 4.5).

Frames may still reach a server that has left a chain. So a put remembers every server that a chunk was ever given.
Nothing on those servers is garbage while the put is open, and all surplus copies are freed when the put ends.
"""

from __future__ import annotations

import msgspec

from ..messages import CHUNKS_MAX, BadCommit, FileTooLarge, LeaseExpired, NoRoom, StaleVersion, TooMany, chunk_id
from ..operations import Allocate, Begun, Commit, Placed, Rechain, SealedChunk
from .placement import fits, footprint
from .servers import ServerTable
from .tables import StoredChunk

PUTS_MAX = 4_096
"""The most open puts of a session."""

PINS_MAX = 65_536
"""The most files that a session has pinned at the same time."""


class ChunkPlace(msgspec.Struct, array_like=True):
    """The chain of a chunk of an open put. Servers are given by their numbers in the `ServerTable`."""

    version: int
    servers: tuple[int, ...]  # from head to tail
    given: tuple[int, ...]  # every server that was ever in the chain
    reserved: int  # bytes, on each server of the chain


class OpenPut(msgspec.Struct, array_like=True):
    """A put that is not committed yet, with the settings that held at its `Begin`, and the chunks' chains by index."""

    session: int
    copies: int
    chunk_size: int
    places: dict[int, ChunkPlace]


class FreedChunk(msgspec.Struct, frozen=True):
    """An event of the namespace: the copies of a chunk on `servers` are garbage now, if those copies exist."""

    chunk: int
    servers: tuple[str, ...]


class Writes:
    """The open puts by inode. Chooses and changes the chain of each chunk, and checks commits against the chains."""

    def __init__(self, servers: ServerTable) -> None:
        self.puts: dict[int, OpenPut] = {}
        self._servers = servers
        self._held: dict[int, dict[int, None]] = {}  # the inodes of each session's puts

    def put(self, session: int, inode: int) -> OpenPut:
        """Return the open put with this inode. Raises `LeaseExpired` unless `session` has such a put."""
        put = self.puts.get(inode)
        if put is None or put.session != session:
            raise LeaseExpired(f"this session has no upload in progress for inode {inode}; start the upload again")
        return put

    # --- while a put is open
    def begin(self, session: int, sizes: tuple[int | None, ...], inode: int, copies: int, chunk_size: int) -> Begun:
        """Open a put for each size, with inodes from `inode` on, and place the first chunk of each put.

        Raises `NoRoom`, `FileTooLarge` or `TooMany`, and then opens no put at all.
        """
        if len(self._held.get(session, ())) + len(sizes) > PUTS_MAX:
            raise TooMany(f"too many uploads in progress: a session can have at most {PUTS_MAX}; finish or cancel some")
        self._check_space(sizes, copies, chunk_size)
        places: list[ChunkPlace] = []
        try:
            for offset, size in enumerate(sizes):
                first = chunk_size if size is None else min(size, chunk_size)
                places.append(self._place(chunk_id(inode + offset, 0), first, copies))
        except NoRoom:
            for place in places:
                self._servers.reserve(place.servers, -place.reserved)
            raise
        inodes = tuple(range(inode, inode + len(sizes)))
        for number, place in zip(inodes, places, strict=True):
            self.add(number, OpenPut(session, copies, chunk_size, {0: place}))
        return Begun(inodes, tuple(self._placed(place) for place in places), chunk_size, copies)

    def _check_space(self, sizes: tuple[int | None, ...], copies: int, chunk_size: int) -> None:
        """Refuse puts whose known sizes do not fit as a whole, so that the client learns that before sending a byte."""
        rooms = [self._servers.free(number) for number in self._servers.up(range(len(self._servers.table)))]
        total = 0
        for size in sizes:
            chunks = -(-(size or 0) // chunk_size)
            if chunks > CHUNKS_MAX:
                raise FileTooLarge(
                    f"cannot store a file of {size} bytes: a file can have at most {CHUNKS_MAX} chunks of "
                    f"{chunk_size} bytes each"
                )
            total += footprint(size or 0) + chunks * footprint(0)
        if not fits(rooms, total, copies):
            raise self._servers.no_room(copies, total)

    def add(self, inode: int, put: OpenPut) -> None:
        """Register an open put. The caller reserves the put's space."""
        self.puts[inode] = put
        self._held.setdefault(put.session, {})[inode] = None

    def _place(self, chunk: int, size: int, copies: int) -> ChunkPlace:
        """Choose the first chain of a chunk, and reserve the chunk's space on each server. Raises `NoRoom`."""
        room = footprint(size)
        servers = self._servers.place(chunk, room, copies, (), ())
        self._servers.reserve(servers, room)
        return ChunkPlace(version=1, servers=servers, given=servers, reserved=room)

    def _placed(self, place: ChunkPlace) -> Placed:
        return Placed(place.version, self._servers.names(place.servers))

    def allocate(self, session: int, change: Allocate) -> Placed:
        """Return the chain of a put's chunk. The first request for an index chooses the chain."""
        put = self.put(session, change.inode)
        place = put.places.get(change.index)
        if place is None:
            if change.index >= CHUNKS_MAX:
                raise FileTooLarge(f"the file is too large: the limit is {CHUNKS_MAX} chunks of {put.chunk_size} bytes")
            size = min(change.size, put.chunk_size)
            place = self._place(chunk_id(change.inode, change.index), size, put.copies)
            put.places[change.index] = place
        return self._placed(place)

    def rechain(self, session: int, change: Rechain) -> Placed:
        """Give a chunk a new chain under the next version, and move the reserved space to the new chain.

        Servers that are not kept leave the chain, and new servers are added at the tail (Chain Replication 3,
        "Coping with Server Failures"). Raises `StaleVersion`, `NoRoom`, `LeaseExpired`.
        """
        place = self.put(session, change.inode).places.get(change.index)
        if place is None or place.version != change.version:
            at = "was not allocated" if place is None else f"is at version {place.version}"
            raise StaleVersion(
                f"cannot assign new file servers to chunk {change.index} of inode {change.inode}: the chunk {at}, but "
                f"the request expects it to be at version {change.version}"
            )
        wanted = {self._servers.number(name) for name in change.keep}
        keep = tuple([number for number in place.servers if number in wanted])
        if len(keep) != len(wanted):
            raise StaleVersion(
                "cannot assign new file servers to a chunk: the request asks to keep a server that is not "
                "assigned to the chunk. The field `keep` may list only "
                f"{', '.join(self._servers.names(place.servers))}"
            )
        avoid = [self._servers.numbers[name] for name in change.avoid if name in self._servers.numbers]
        room = place.reserved
        added = self._servers.place(chunk_id(change.inode, change.index), room, change.add, keep, avoid)
        self._servers.reserve(place.servers, -room)
        place.version += 1
        place.servers = keep + added
        place.given += tuple([number for number in added if number not in place.given])
        self._servers.reserve(place.servers, room)
        return self._placed(place)

    # --- the end of a put
    def check(self, session: int, commit: Commit) -> tuple[StoredChunk, ...]:
        """Check a commit against its put, and return the chunks to store. Raises `LeaseExpired`, `BadCommit`."""
        put = self.put(session, commit.inode)
        if sum(chunk.size for chunk in commit.chunks) != commit.size:
            raise BadCommit(
                f"cannot finish the upload: the chunks do not add up to {commit.size} bytes, the declared size of the "
                "file"
            )
        last = len(commit.chunks) - 1
        return tuple(
            [self._check_chunk(put, index, chunk, is_last=index == last) for index, chunk in enumerate(commit.chunks)]
        )

    def _check_chunk(self, put: OpenPut, index: int, chunk: SealedChunk, *, is_last: bool) -> StoredChunk:
        """Check that a chunk has the right size, and is sealed on `copies` servers of the chunk's latest chain."""
        place = put.places.get(index)
        if place is None:
            raise BadCommit(f"cannot finish the upload: chunk {index} was not allocated by the metadata server")
        if chunk.version != place.version:
            raise BadCommit(
                f"cannot finish the upload: chunk {index} is at version {place.version}, but the client reports "
                f"version {chunk.version}"
            )
        if chunk.size != put.chunk_size and not (is_last and 0 < chunk.size < put.chunk_size):
            raise BadCommit(
                f"cannot finish the upload: chunk {index} has {chunk.size} bytes; expected {put.chunk_size} (the last "
                "chunk may be smaller, but not empty)"
            )
        servers = tuple([self._servers.number(name) for name in chunk.servers])
        if len(set(servers)) != len(servers) or len(servers) < put.copies:
            raise BadCommit(
                f"cannot finish the upload: the request lists the servers {chunk.servers} for chunk {index}, but "
                f"it must list at least {put.copies} servers, without duplicates"
            )
        if any(number not in place.servers for number in servers):
            raise BadCommit(
                f"cannot finish the upload: chunk {index} was written to the servers {chunk.servers}, but was "
                f"assigned to {self._servers.names(place.servers)}"
            )
        return StoredChunk(chunk.size, chunk.crc, servers)

    def end(self, inode: int, kept: tuple[StoredChunk, ...] = ()) -> list[FreedChunk]:
        """Close a put, release its reserved space, and return the copies that are garbage now.

        `kept` has the chunks of the committed file, and is empty for an abandoned put.
        """
        put = self.puts.pop(inode)
        held = self._held[put.session]
        del held[inode]
        if not held:
            del self._held[put.session]
        freed = []
        for index, place in sorted(put.places.items()):
            self._servers.reserve(place.servers, -place.reserved)
            stay = kept[index].servers if index < len(kept) else ()
            gone = [number for number in place.given if number not in stay]
            if gone:
                freed.append(FreedChunk(chunk_id(inode, index), self._servers.names(gone)))
        return freed

    def of_session(self, session: int) -> list[int]:
        """Return the inodes of a session's open puts, sorted."""
        return sorted(self._held.get(session, ()))

    def reserve_all(self) -> None:
        """Reserve the space of all open puts. Call this once after loading a snapshot, which has no reservations."""
        for put in self.puts.values():
            for place in put.places.values():
                self._servers.reserve(place.servers, place.reserved)


class Pins:
    """The files that sessions have pinned for reading. A pinned file keeps its chunks even after losing its name."""

    def __init__(self) -> None:
        self.counts: dict[int, int] = {}  # the pins of all sessions, by inode
        self.held: dict[int, dict[int, int]] = {}  # the pins by session, and then by inode

    def add(self, session: int, inode: int, times: int = 1) -> None:
        """Add `times` pins of a session on a file. Raises `TooMany`."""
        held = self.held.get(session, {})
        if inode not in held and len(held) >= PINS_MAX:
            raise TooMany(f"too many open files: a session can read at most {PINS_MAX} at once; close some")
        held[inode] = held.get(inode, 0) + times
        self.held[session] = held
        self.counts[inode] = self.counts.get(inode, 0) + times

    def remove(self, session: int, inode: int, times: int = 1) -> bool:
        """Remove `times` pins of a session on a file, if the session has any. Return whether the last pin has gone."""
        held = self.held.get(session, {})
        if inode not in held:
            return False
        held[inode] -= times
        if not held[inode]:
            del held[inode]
        if not held:
            del self.held[session]
        self.counts[inode] -= times
        if self.counts[inode]:
            return False
        del self.counts[inode]
        return True
