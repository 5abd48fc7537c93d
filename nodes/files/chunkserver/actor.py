"""The file server: stores chunks on one disk, and verifies each byte against a checksum when writing and when reading.

The server knows chunks only by their ids, and nothing about files. Clients write large chunks along a chain of servers
(`chain.py`), and send small chunks whole to each server. The server never decides that a sealed chunk is garbage: only
the metadata server does. `messages.py` has the contract of each request. The handlers here use these parts:

    store.py           the chunks on the disk
    chain.py           forwards writes to the next server of a chain
    binding.py         which file system the folder belongs to, and which leader may delete chunks
    space.py           the capacity, and full disks
    completeness.py    whether chunks are missing after a lost or older folder
    joining.py         makes one chunk of several, for files that were appended to or written in place
    scrubbing.py       reads all chunks in the background

The handlers interleave, so the state may change at every `await`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import ClassVar

from zactor.actor import Actor, Down, NodeConfig, Up, Zone, on
from zactor.errors import Corrupt
from zactor.message import Envelope, Message
from zactor.units import ByteSize, Duration, format_size

from ..clients.batches import BatchReader, verified
from ..clients.layout import whole_ranges
from ..clients.transfers import TransferWatch
from ..messages import (
    BLOCK_SIZE,
    BUCKETS,
    HOLE,
    JOINED_SIZE_MAX,
    PAGE_SIZE_MAX,
    READ_SIZE,
    SMALL_SIZE_MAX,
    BadFrame,
    CopyBatch,
    CopyChunk,
    DropChunks,
    HeldChunk,
    HeldPage,
    Inventory,
    JoinChunks,
    JoinRanges,
    ListBucket,
    MissingChunk,
    NoRoom,
    Piece,
    ReadChecksums,
    ReadChunk,
    ReadSmall,
    ReopenChunk,
    SealChunk,
    SetAside,
    SourceChunk,
    StaleVersion,
    StoreBatch,
    StoreSmall,
    Survey,
    WriteChunk,
)
from .binding import BindingGuard
from .chain import ChainForwarder
from .completeness import FolderCompleteness
from .copying import fetch
from .joining import join
from .scrubbing import Scrubber
from .segments import RECORD_SIZE_MAX, SEGMENT_SIZE_MAX
from .space import SPARE_PARTS, SpaceGuard
from .store import ChunkStore

SEGMENT_SIZE = 64 << 20

SEGMENT_SIZE_LEAST = 256 << 10
"""The size below which a small `capacity` does not lower `segment_size`."""


class Tend(Message[None]):
    """A file server's message to itself: seal the full segments, and merge the sparse segments."""


class Scrub(Message[None]):
    """A file server's timer message: verify the next few chunks."""


class FileServer(Actor):
    """Keeps chunks on its disk, up to `capacity` bytes of content, and verifies all of them once in `scrub_every`.

    `zone` is a name for servers that fail together, such as a rack; by default the zone of the host. `segment_size` is
    the size of the files in which small chunks are packed, at most 1/64 of the capacity. `scrub_every: 0s` means never.
    """

    capacity: ByteSize = 10 << 30
    zone: Zone = ""
    scrub_every: Duration = 7 * 86_400 * 10**9
    segment_size: ByteSize = SEGMENT_SIZE

    repairs_itself: ClassVar[bool] = True

    _store: ChunkStore
    _forwarder: ChainForwarder
    _guard: BindingGuard
    _space: SpaceGuard
    _completeness: FolderCompleteness
    _scrubber: Scrubber
    _copying: dict[int, None]  # the chunks that are being fetched from other servers

    @classmethod
    def disk_bytes(cls, placed: NodeConfig) -> int:
        """Return the disk space that a server needs: `capacity`, and an eighth more for checksums and overhead."""
        return int(placed.settings["capacity"]) * 9 // 8

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse a `capacity` or a `segment_size` beyond its limits."""
        return _wrong_settings(placed.settings["capacity"], placed.settings["segment_size"])

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        """Yield a warning for each setting that is allowed, but cannot have its intended effect."""
        capacity = placed.settings["capacity"]
        segment_size = placed.settings["segment_size"]
        used = _segment_size(capacity, segment_size)
        if capacity < BLOCK_SIZE:
            yield (
                f"a `capacity` of {format_size(capacity)} is too small for almost any file; write it with a unit, "
                "such as 10GiB"
            )
        elif segment_size not in (SEGMENT_SIZE, used):
            yield f"`segment_size` has no effect: with this `capacity` a segment has at most {format_size(used)}"
        if 0 < placed.settings["scrub_every"] < 10**9:
            yield "`scrub_every` below 1s reads the disk without a pause; the default is 7d, and 0s means never"

    async def on_start(self) -> None:
        """Find the chunks on the disk.

        Raises `Corrupt` if the folder has chunks, but its stored identity is unreadable.
        """
        for name, expected in _wrong_settings(self.capacity, self.segment_size):
            raise ValueError(f"{name}: {expected}")
        store = ChunkStore(self, _segment_size(self.capacity, self.segment_size))
        self._store = store
        self._forwarder = ChainForwarder(self)
        self._guard = BindingGuard(self)
        self._space = SpaceGuard(self, store)
        self._completeness = FolderCompleteness(self, store)
        self._copying = {}
        await self._completeness.open()
        await store.open()
        await self._guard.open(store.holdings.count)
        # A random start, so that a server that restarts often still verifies all buckets.
        self._scrubber = Scrubber(store, self._guard, first_bucket=self.rng.randrange(BUCKETS))
        self._scrub_later()
        self._tend()
        self.log.info(
            "chunks_found", sealed=store.holdings.count, partial=len(store.files.partials), bytes=store.holdings.used
        )

    # --- writing a large chunk along its chain
    @on(interleave=True)
    async def write_chunk(self, message: WriteChunk, envelope: Envelope) -> None:
        """Write a frame and forward it to the successor. Acknowledge when this and all later servers are done."""
        self._guard.check_bound()
        files = self._store.files
        chunk = message.chunk
        size = len(message.content)
        if refusal := self._space.refusal(size):
            no_room = NoRoom(refusal)
            await self._space.give_up(chunk, no_room)
            raise no_room
        partial = files.expect(chunk, message.version, message.offset, message.content, message.checksums)
        # GFS 3.2: forward before writing, so that all servers write at the same time. Both begin before the first
        # `await`, so that frames keep their order; a frame that must wait for the successor waits in a queue.
        forwarded = None
        if self._forwarder.can_forward(message.chain, size):
            forwarded = self._forwarder.forward(message, envelope, size)
        write = files.append(partial, message.content, message.checksums)
        if forwarded is None:
            await self._forwarder.wait_for_capacity(message.chain, size)
            forwarded = self._forwarder.forward(message, envelope, size)
        try:
            await self._space.written(write, chunk)
            await forwarded.acknowledged()  # Chain Replication 3: acknowledgements go from the tail to the head
        finally:
            forwarded.release()
        if partial.given_up is not None:
            raise partial.given_up
        is_gone = files.partials.get(chunk) is not partial and self.sealed(chunk) is None
        if is_gone or partial.version != message.version:
            raise StaleVersion(
                f"cannot finish this write: {self._store.name(chunk)} was deleted or reopened by another request in "
                "the meantime"
            )

    @on(interleave=True)
    async def seal_chunk(self, message: SealChunk, envelope: Envelope) -> None:
        """Seal a chunk and forward the request. Acknowledge when the chunk is durable here and on all later servers."""
        self._guard.check_bound()
        files = self._store.files
        chunk = message.chunk
        await files.settled(chunk)
        is_repeated = self.sealed(chunk) == (message.size, message.crc)
        partial = None if is_repeated else files.sealable(chunk, message.version, message.size, message.crc)
        forwarded = self._forwarder.forward(message, envelope)
        if partial is None:
            await self._store.durable()  # the first request may have been cancelled before its last sync
        else:
            await self._space.written(files.seal(partial), chunk)
        await forwarded.acknowledged()

    @on(interleave=True)
    async def reopen_chunk(self, message: ReopenChunk) -> HeldChunk:
        """Cut a chunk to the acknowledged bytes after its chain broke, and give the chunk the new chain's version."""
        self._guard.check_bound()
        files = self._store.files
        chunk = message.chunk
        await files.settled(chunk)
        location = self._store.holdings.get(chunk)
        if location is not None:
            await self._store.durable()
            return HeldChunk(chunk, location.size, location.crc, is_sealed=True)
        partial = await files.reopen(chunk, message.version, message.size)
        return HeldChunk(chunk, partial.size, crc=0, is_sealed=False)

    @on
    def server_down(self, notice: Down) -> None:
        """Note that this server's successor in some chain is down."""
        self._forwarder.on_down(notice)

    @on
    def server_up(self, notice: Up) -> None:
        """Note that this server's successor in some chain is up again."""
        self._forwarder.on_up(notice)

    # --- storing a whole chunk, without a chain
    @on(interleave=True)
    async def store_small(self, message: StoreSmall) -> None:
        """Verify a small chunk, and append it to the open segment. Acknowledge when the chunk is durable."""
        chunk = SourceChunk(message.chunk, len(message.content), message.crc, ())
        await self.store_batch(StoreBatch(chunks=(chunk,), content=message.content))

    @on(interleave=True)
    async def store_batch(self, message: StoreBatch) -> None:
        """Verify small chunks, and append them to the open segment. Acknowledge when all of them are durable."""
        self._guard.check_bound()
        contents = verified(message.chunks, message.content)
        for each in message.chunks:
            if each.size > SMALL_SIZE_MAX:
                name = self._store.name(each.chunk)
                raise BadFrame(f"{name} has {each.size} bytes, but a small chunk may have at most {SMALL_SIZE_MAX}")
            if each.chunk not in contents:
                raise Corrupt(f"{self._store.name(each.chunk)} was damaged in transit: its checksum is wrong")
        await self._keep_small(message.chunks, contents)

    @on(interleave=True)
    async def copy_batch(self, message: CopyBatch) -> tuple[int, ...]:
        """Fetch small chunks from other servers. Return the ids of those that are verified and durable."""
        self._guard.check_bound()
        contents = await BatchReader(TransferWatch(self)).read(message.chunks)
        await self._keep_small([each for each in message.chunks if each.chunk in contents], contents)
        return tuple(contents)

    async def _keep_small(self, chunks: Sequence[SourceChunk], contents: Mapping[int, bytes]) -> None:
        """Make verified small chunks durable. Some may be here already, if the request is repeated."""
        new = {each.chunk: each for each in chunks if self._store.holdings.get(each.chunk) is None}
        if new:
            self._space.check(sum(each.size for each in new.values()))
            records = [(chunk, contents[chunk], each.crc) for chunk, each in new.items()]
            await self._space.written(self._store.segments.store(*records))
        for each in chunks:
            if new.get(each.chunk) is each:
                self._store.stored(each.chunk)
            else:
                await self._store.confirm(each.chunk, each.size, each.crc)
        self._tend()

    @on(interleave=True)
    async def copy_chunk(self, message: CopyChunk) -> None:
        """Fetch a sealed chunk from other servers (GFS 4.3). Acknowledge when the copy is verified and durable."""
        self._guard.check_bound()
        chunk = message.chunk
        if self._store.holdings.get(chunk) is not None:
            await self._store.confirm(chunk, message.size, message.crc)
            return
        if chunk in self._copying:
            raise MissingChunk(f"{self._store.name(chunk)} is already being copied")
        self._space.check(message.size, may_overdraw=message.may_overdraw)
        self._copying[chunk] = None
        try:
            await self._space.written(fetch(self, self._store, message))
        finally:
            del self._copying[chunk]
        self._store.stored(chunk)
        self.log.info("chunk_copied", chunk=f"{chunk:016x}", bytes=message.size)
        self._tend()

    @on(interleave=True)
    async def join_chunks(self, message: JoinChunks) -> int:
        """Store the bytes of several chunks as a new chunk. Return its checksum when the chunk is durable."""
        ranges = whole_ranges(message.sources)
        return await self.join_ranges(JoinRanges(chunk=message.chunk, sources=message.sources, ranges=ranges))

    @on(interleave=True)
    async def join_ranges(self, message: JoinRanges) -> int:
        """Store ranges of several chunks as a new chunk. Return its checksum when the chunk is durable."""
        self._guard.check_bound()
        chunk = message.chunk
        size = sum(each.size for each in message.ranges)
        if not 0 < size <= JOINED_SIZE_MAX:
            raise BadFrame(
                f"cannot join byte ranges into a new chunk: {self._store.name(chunk)} would have {size} bytes, but "
                f"must have 1 to {JOINED_SIZE_MAX} bytes"
            )
        sizes = {source.chunk: source.size for source in message.sources}
        if any(each.chunk != HOLE and each.offset + each.size > sizes.get(each.chunk, -1) for each in message.ranges):
            raise BadFrame(
                f"cannot build {self._store.name(chunk)} from parts of other chunks: a requested range lies outside "
                "of its source chunk"
            )
        location = self._store.holdings.get(chunk)
        if location is not None:
            await self._store.confirm(chunk, size, location.crc)
            return location.crc
        if chunk in self._copying:
            raise MissingChunk(
                f"cannot build {self._store.name(chunk)} from parts of other chunks: another request is already "
                "creating this chunk"
            )
        self._space.check(size, may_overdraw=message.may_overdraw)
        self._copying[chunk] = None
        try:
            await self._space.written(join(self, self._store, message))
        finally:
            del self._copying[chunk]
        self._tend()
        return self._store.location(chunk).crc

    # --- reading
    @on(interleave=True)
    async def read_chunk(self, message: ReadChunk) -> Piece:
        """Return a range of a sealed chunk, after verifying each block against its checksum (GFS 5.2)."""
        self._guard.check_bound()
        size = self._store.location(message.chunk).size
        if message.offset % BLOCK_SIZE or message.offset > size or not 0 < message.size <= READ_SIZE:
            raise BadFrame(
                f"cannot read {message.size} bytes at offset {message.offset} of a chunk. The offset must lie "
                "within the chunk, and be a multiple of the block size (`BLOCK_SIZE`). The size must be at least "
                "1, and at most `READ_SIZE`"
            )
        return await self._store.read(message.chunk, message.offset, message.size)

    @on(interleave=True)
    async def read_small(self, message: ReadSmall) -> Piece:
        """Return the verified contents of several small chunks, one after the other."""
        self._guard.check_bound()
        locations = {chunk: self._store.location(chunk) for chunk in message.chunks}
        size = sum(locations[chunk].size for chunk in message.chunks)
        if size > READ_SIZE or not all(location.segment for location in locations.values()):
            raise BadFrame(
                "cannot read these chunks in one `ReadSmall` request: one of them was not stored as a small chunk, "
                f"or they exceed {READ_SIZE} bytes in total; read each chunk with `ReadChunk`"
            )
        contents = await self._store.segments.contents(locations)
        if message.only_checksums:
            return Piece(b"", tuple([locations[chunk].crc for chunk in message.chunks]))
        return Piece(b"".join([contents[chunk] for chunk in message.chunks]), ())

    @on(interleave=True)
    async def read_checksums(self, message: ReadChecksums) -> bytes:
        """Return the packed checksums of all blocks of a sealed chunk."""
        self._guard.check_bound()
        return await self._store.checksums(message.chunk)

    # --- requests of the metadata server
    @on(interleave=True)
    async def survey(self, message: Survey) -> Inventory:
        """Accept the sender as the leader, make its fence durable, and return a summary of this server's chunks.

        The first survey binds the server's folder to the file system. Each survey also measures the free space.
        """
        guard = self._guard
        holdings = self._store.holdings
        await self._space.written(guard.accept_leader(message))
        if message.store not in (0, guard.binding.store):
            self._completeness.on_other_store()
            if holdings.count:  # the real folder is back, after a run with an empty one; perhaps a disk was not mounted
                guard.change(store=message.store)
                self.log.warning("store_returned", chunks=holdings.count)
        if not guard.is_saved:
            await self._space.written(guard.save())
        await self._space.written(self._completeness.on_survey(message.lacking))
        room = await self._space.measure()
        self._tend()
        return Inventory(
            store=guard.binding.store,
            zone=self.zone,
            capacity=self.capacity,
            used=holdings.used,
            room=room,
            digests=tuple(holdings.digests),
            damaged=tuple(sorted(self._store.damaged)[:PAGE_SIZE_MAX]),
            partials=tuple(sorted(self._store.files.partials)[:PAGE_SIZE_MAX]),
            is_behind=self.is_behind,
        )

    @on
    def list_bucket(self, message: ListBucket) -> HeldPage:
        """Return a page of the sealed chunks in a bucket."""
        self._guard.check_volume(message.volume)
        return self._store.holdings.page(message.bucket, message.after, PAGE_SIZE_MAX)

    @on(interleave=True)
    async def drop_chunks(self, message: DropChunks) -> None:
        """Delete chunks that the leader has found to be garbage."""
        small = self._store.small_among(message.chunks)
        if len(small) > 1:  # after a merge there are hundreds
            self._guard.check_fence(message)
            await self._store.segments.drop(*small)
            others = tuple([chunk for chunk in message.chunks if chunk not in small])
            message = DropChunks(volume=message.volume, chunks=others, fence=message.fence)
        for chunk in message.chunks:
            self._guard.check_fence(message)  # for each chunk, since a new leader may arrive meanwhile
            await self._store.drop(chunk)
        self._tend()

    @on(interleave=True)
    async def set_aside(self, message: SetAside) -> None:
        """Quarantine chunks that the leader cannot explain."""
        for chunk in message.chunks:
            self._guard.check_fence(message)
            await self._store.quarantine(chunk)

    # --- background work
    def _tend(self) -> None:
        """Set a timer that seals full segments and merges sparse segments, if there may be any."""
        if self._store.segments.needs_tending:
            self.after(0, Tend())

    @on(interleave=True)
    async def tend(self, _message: Tend) -> None:
        """Seal the full segments, and merge the sparse segments."""
        await self._store.tend()

    def _scrub_later(self) -> None:
        if self.scrub_every:
            self.after(self._scrubber.pause_s(self.scrub_every), Scrub())

    @on(interleave=True)
    async def scrub(self, _message: Scrub) -> None:
        """Verify the next few MiB of chunks, and set the timer for the next step."""
        await self._scrubber.step()
        self._scrub_later()

    # --- for `zactor ps`
    def status(self) -> str:
        """Return the line for `zactor ps`: the number and size of the chunks, and any trouble."""
        holdings = self._store.holdings
        line = f"chunks: {holdings.count}, {format_size(holdings.used)} of {format_size(self.capacity)}"
        if self._store.damaged:
            line += f", {len(self._store.damaged)} damaged"
        if self._completeness.lacking:
            line += f", {self._completeness.lacking} missing"
        elif self._completeness.setback:
            line += ", its folder is being checked"
        if self._guard.is_swapped:
            line += f", out of service: its folder is that of {self._guard.binding.server}"
        if self._space.is_full:
            line += ", full"
        return line

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn of little free space, and of a wrong or incomplete folder, which makes the server `degraded`."""
        guard = self._guard
        if guard.is_swapped or guard.survey_refusal:
            return self._space.warnings() | {"state_lost": guard.survey_refusal or guard.refusal}
        return self._space.warnings() | self._completeness.warnings()

    # --- for invariants and tests
    @property
    def is_behind(self) -> bool:
        """Whether the server's folder was lost or older, and the server may still lack chunks."""
        return bool(self._completeness.setback)

    def sealed(self, chunk: int) -> tuple[int, int] | None:
        """Return the size and the checksum of a sealed chunk, or None if this server does not have the chunk."""
        location = self._store.holdings.get(chunk)
        return None if location is None else (location.size, location.crc)

    def held(self, bucket: int) -> list[int]:
        """Return the ids of the sealed chunks in a bucket, sorted."""
        return self._store.holdings.ids(bucket, 0, self._store.holdings.count)

    def digests(self) -> tuple[int, ...]:
        """Return the digest of the sealed chunks in each bucket."""
        return tuple(self._store.holdings.digests)

    def store_number(self) -> int:
        """Return the random number that identifies the server's folder; 0 before the first survey."""
        return self._guard.binding.store

    def used(self) -> int:
        """Return the total size of the sealed chunks, in bytes."""
        return self._store.holdings.used

    def partials(self) -> list[int]:
        """Return the ids of the chunks that are partly written and not sealed, sorted."""
        return sorted(self._store.files.partials)

    def damaged(self) -> tuple[int, ...]:
        """Return the ids of the damaged chunks, which are quarantined and wait for a good copy."""
        return tuple(self._store.damaged)


def _segment_size(capacity: int, wanted: int) -> int:
    """Return the size of segments to use. A merge writes up to a segment, which must fit into the spare space."""
    return min(wanted, max(SEGMENT_SIZE_LEAST, capacity // SPARE_PARTS))


def _wrong_settings(capacity: int, segment_size: int) -> Iterator[tuple[str, str]]:
    """Yield the name of each setting that is beyond its limits, with a text about the expected value."""
    if not RECORD_SIZE_MAX <= segment_size <= SEGMENT_SIZE_MAX:
        yield "segment_size", f"expected 65KiB to 128MiB, found {format_size(segment_size)}"
    if not 0 <= capacity < 1 << 63:
        yield "capacity", f"expected less than 2^63 bytes, found {capacity}"
