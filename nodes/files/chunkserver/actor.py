"""A file server: chunks on one disk, written along a chain of servers, each verified before it is called safe.

A frame that comes is refused, or passed on to the next server of the chain before it is written here, so that all work
at the same time; it is answered when it is done here and behind. A chunk belongs to the version of its chain, and older
ones are refused. Small chunks come whole, from the client to each server. The server never decides that a chunk is
garbage: the metadata server does. It works for one volume alone, written to its disk before the first chunk together
with its own name: so neither another metadata server nor a disk that was swapped can have chunks dropped that they know
nothing of.

`chunkserver/store.py` is all that it has on its disk; begin there.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterator
from contextlib import suppress
from typing import ClassVar

import msgspec

from zactor.actor import Actor, Down, NodeConfig, Up, Zone, on
from zactor.errors import Corrupt, DiskFull
from zactor.message import UNDECODABLE, Envelope, Message, decoder, encode
from zactor.storage.journal import record, scan
from zactor.storage.setbacks import clear_setback, read_setback
from zactor.units import ByteSize, Duration, format_size

from ..chunks import content_crc
from ..messages import (
    BLOCK_SIZE,
    BUCKETS,
    PAGE_SIZE_MAX,
    READ_SIZE,
    SMALL_SIZE_MAX,
    BadFrame,
    CopyChunk,
    DropChunks,
    HeldChunk,
    HeldPage,
    Inventory,
    ListBucket,
    MissingChunk,
    NoRoom,
    Piece,
    ReadChecksums,
    ReadChunk,
    ReopenChunk,
    SealChunk,
    SetAside,
    StaleVersion,
    StoreSmall,
    Superseded,
    Survey,
    WriteChunk,
    WrongVolume,
)
from ..metaserver.health import NEARLY_USED
from .chain import Chaining
from .copying import fetch
from .segments import RECORD_SIZE_MAX, SEGMENT_SIZE_MAX
from .store import ChunkStore

ROOM_AGAIN = 1 << 20
"""Free bytes with which a server that was full accepts chunks again: a few frames."""

SPARE_PARTS = 64
"""Beside `capacity`, one such part of it may go to records and to deleted content, and one to a segment that is being
merged. So a segment is no larger than that, unless it would be below `SEGMENT_SIZE_LEAST`."""

SEGMENT_SIZE_LEAST = 256 << 10
SEGMENT_SIZE = 64 << 20

SCRUB_SIZE = 4 << 20
"""Bytes that are verified together, now and then."""

SCRUB_PAUSE_MAX_S = 3_600.0
"""The longest pause between two scrubs of an almost empty server, so that new chunks are also checked in time."""

VOLUME_FILES = ("volume", "volume.again")
"""The files with the binding. Both have the same content, so that the loss of a single block does not make all chunks
useless."""


BINDING_SIZE = 512
"""The size of such a file, whatever its content: so it can be written again on a full disk."""


class Binding(msgspec.Struct, frozen=True, array_like=True):
    """The identity of a disk: the volume whose chunks it keeps, its own number, and its server.

    `fence`: that of the last metadata server that it accepted (see `metaserver/actor.py`).
    """

    volume: int
    store: int
    server: str
    fence: int = 0


class Tend(Message[None]):
    """A message to oneself: there are segments to seal or to merge."""


class Scrub(Message[None]):
    """A timer message: verify some more chunks."""


_decode_binding = decoder(Binding)

_WARNINGS = {"lost": "state_lost", "older": "state_outdated"}
"""The warning for each setback that makes the server `degraded`. After `restore` it has what the metadata expects."""


class FileServer(Actor):
    """Keeps chunks on its disk, up to `capacity` bytes of content, and verifies all of them once in `scrub_every`.

    `zone`: servers that fail together, such as those in a rack; by default the zone of its host. `segment_size`: the
    size of files for small chunks, up to 1/64 of the capacity. `scrub_every` 0s: no verification.
    """

    capacity: ByteSize = 10 << 30
    zone: Zone = ""
    scrub_every: Duration = 7 * 86_400 * 10**9
    segment_size: ByteSize = SEGMENT_SIZE

    repairs_itself: ClassVar[bool] = True

    _store: ChunkStore
    _is_swapped: bool
    _setback: str  # the cause, until it has all of its chunks again
    _is_surveyed: bool
    _lacking: int
    _is_short: bool  # it lacks more than its damaged chunks
    _other_volume: str  # why it has refused the last survey
    _leader_since_ns: int
    _index: int  # the last change that any leader has had
    _binding: Binding
    _wrong: str
    _is_bound: bool
    _is_full: bool
    _copying: dict[int, None]
    _chaining: Chaining
    _scrub_bucket: int
    _scrub_after: int
    _scrub_offset: int

    @classmethod
    def disk_bytes(cls, placed: NodeConfig) -> int:
        """Return its capacity, and an eighth more for checksums and the file system below."""
        return int(placed.settings["capacity"]) * 9 // 8

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse sizes with which it cannot work."""
        return _wrong_settings(placed.settings["capacity"], placed.settings["segment_size"])

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        """Yield a line for each setting that is allowed, but cannot do what it is meant to."""
        capacity, segment_size = placed.settings["capacity"], placed.settings["segment_size"]
        if capacity < BLOCK_SIZE:
            yield f"a `capacity` of {format_size(capacity)} takes hardly any file; write it with a unit, such as 10GiB"
        elif segment_size not in (SEGMENT_SIZE, used := _segment_size(capacity, segment_size)):
            yield f"`segment_size` has no effect: with this `capacity` a segment has at most {format_size(used)}"
        if 0 < placed.settings["scrub_every"] < 10**9:
            yield "`scrub_every` below 1s reads the disk without a pause; the default is 7d, and 0s means never"

    async def on_start(self) -> None:
        """Learn what the disk holds. Raises `Corrupt` for chunks of which it does not say whose they are."""
        for name, expected in _wrong_settings(self.capacity, self.segment_size):
            raise ValueError(f"{name}: {expected}")
        self._store = ChunkStore(self, _segment_size(self.capacity, self.segment_size))
        setback = await read_setback(self)
        self._setback, self._is_surveyed = "" if setback is None else setback.cause, False
        self._lacking, self._is_short, self._other_volume = 0, False, ""
        self._leader_since_ns = self._index = 0
        if setback is not None:
            self.log.warning(
                "folder_behind", cause=setback.cause, because="missing chunks are copied from other servers"
            )
        self._is_full, self._copying, self._chaining = False, {}, Chaining(self)
        self._wrong = f"{self.ref.name} has had no survey from its metadata server yet"
        await self._store.open()
        self._binding, self._is_bound = await self._read_binding(), False
        self._is_swapped = self._binding.server not in ("", self.ref.name)
        if self._is_swapped:
            self._wrong = (
                f"the disk of {self.ref.name} is that of {self._binding.server}: "
                "its state folder was swapped or copied; put each back to where it was"
            )
            self.log.error("wrong_store", server=self._binding.server)
        elif self._binding.volume:
            await self._keep_binding()
        self._scrub_bucket, self._scrub_after, self._scrub_offset = self.rng.randrange(BUCKETS), 0, 0
        self._scrub_later()
        self._tend()
        holdings, files = self._store.holdings, self._store.files
        self.log.info("chunks_found", sealed=holdings.count, partial=len(files.partials), bytes=holdings.used)

    # --- what one may see of it
    def status(self) -> str:
        """Show the number and the size of its chunks."""
        holdings = self._store.holdings
        line = f"chunks: {holdings.count}, {format_size(holdings.used)} of {format_size(self.capacity)}"
        if self._store.damaged:
            line += f", {len(self._store.damaged)} damaged"
        if self._lacking or self._setback:
            line += f", {self._lacking} missing" if self._lacking else ", its folder is being checked"
        if self._is_swapped:
            line += f", out of service: its folder is that of {self._binding.server}"
        return line + (", full" if self._is_full else "")

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn when its capacity is nearly used. With a wrong or incomplete folder the server is `degraded`."""
        found, used = {}, self._store.holdings.used
        if self._is_full or used >= NEARLY_USED * self.capacity:
            amount = f"{format_size(used)} of {format_size(self.capacity)} are used"
            hint = (
                "its disk is full: free some space"
                if self._is_full
                else "raise `capacity`, add a server, or remove files"
            )
            found["capacity_nearly_used"] = f"{amount}; {hint}"
        if self._is_swapped or self._other_volume:
            found["state_lost"] = self._other_volume or self._wrong
        elif self._lacking or self._setback:
            name = _WARNINGS.get(self._setback, "state_outdated" if self._is_short else "chunks_missing")
            found[name] = (
                f"it lacks {self._lacking} chunks, and copies those that other servers have; for the rest put its "
                "folder back, or remove the files that zactor fs fsck names"
                if self._lacking
                else "its folder was lost or older, and the metadata server is checking which chunks it lacks"
            )
        return found

    @property
    def is_behind(self) -> bool:
        """Whether its folder was lost or older, and it may still lack chunks."""
        return bool(self._setback)

    def sealed(self, chunk: int) -> tuple[int, int] | None:
        """Size and checksum of a sealed chunk; None when it is not here."""
        place = self._store.holdings.get(chunk)
        return None if place is None else (place.size, place.crc)

    def held(self, bucket: int) -> list[int]:
        """Return the sealed chunks of one bucket."""
        return self._store.holdings.ids(bucket, 0, self._store.holdings.count)

    def digests(self) -> tuple[int, ...]:
        """By bucket, the digest of its sealed chunks."""
        return tuple(self._store.holdings.digests)

    def store_number(self) -> int:
        """The number of its disk; 0 before it belongs to a volume."""
        return self._binding.store

    def used(self) -> int:
        """Bytes of all sealed chunks."""
        return self._store.holdings.used

    def partials(self) -> list[int]:
        """Return the chunks that are not sealed."""
        return sorted(self._store.files.partials)

    def damaged(self) -> tuple[int, ...]:
        """Return the damaged chunks that were quarantined, and wait for a copy."""
        return tuple(self._store.damaged)

    # --- along the chain
    @on(interleave=True)
    async def write_chunk(self, message: WriteChunk, envelope: Envelope) -> None:
        """Take a frame and pass it on; see the message."""
        self._check_bound()
        files, chunk, chain, content = self._store.files, message.chunk, message.chain, message.content
        lack = self._lack(len(content))
        if lack:
            raise await self._give_up(NoRoom(lack), chunk)
        partial = files.expect(chunk, message.version, message.offset, content, message.checksums)
        # Passed on before it is written, so that all write at once, and before anything is awaited, so that the
        # order stays.
        passed = self._chaining.pass_on(chain, message, envelope, len(content)) if self._is_open(message) else None
        written = files.append(partial, content, message.checksums)
        if passed is None:
            await self._chaining.wait_for_capacity(chain, len(content))
            passed = self._chaining.pass_on(chain, message, envelope, len(content))
        try:
            await self._written(written, chunk)
            await passed.done()
        finally:
            passed.settle()
        if partial.given_up is not None:
            raise partial.given_up
        is_gone = files.partials.get(chunk) is not partial and self.sealed(chunk) is None
        if is_gone or partial.version != message.version:
            raise StaleVersion(f"{self._store.name(chunk)} was dropped or reopened meanwhile")

    def _is_open(self, message: WriteChunk) -> bool:
        return self._chaining.is_open(message.chain, len(message.content))

    async def _written(self, written: Awaitable[None], chunk: int = 0) -> None:
        """Wait for the disk. If it is full, the server is full, too, and the partial chunk is deleted."""
        try:
            await written
        except DiskFull as error:
            raise await self._full(error, chunk) from error

    @on(interleave=True)
    async def seal_chunk(self, message: SealChunk, envelope: Envelope) -> None:
        """Make a chunk durable here and behind; see the message."""
        self._check_bound()
        files, chunk = self._store.files, message.chunk
        await files.settled(chunk)
        is_done = self.sealed(chunk) == (message.size, message.crc)
        partial = None if is_done else files.sealable(chunk, message.version, message.size, message.crc)
        passed = self._chaining.pass_on(message.chain, message, envelope)
        if partial is None:
            await self._store.durable()  # whoever had it sealed may not have waited for the end
        else:
            await self._written(files.seal(partial), chunk)
        await passed.done()

    @on(interleave=True)
    async def reopen_chunk(self, message: ReopenChunk) -> HeldChunk:
        """Let a chunk go on under a higher version; see the message."""
        self._check_bound()
        files, chunk = self._store.files, message.chunk
        await files.settled(chunk)
        sealed = self.sealed(chunk)
        if sealed is not None:
            await self._store.durable()
            return HeldChunk(chunk, *sealed, True)
        partial = await files.reopen(chunk, message.version, message.size)
        return HeldChunk(chunk, partial.size, 0, False)

    @on
    def server_down(self, notice: Down) -> None:
        """Note that a server behind this one is gone."""
        self._chaining.on_down(notice)

    @on
    def server_up(self, notice: Up) -> None:
        """Note that a server is there again."""
        self._chaining.on_up(notice)

    # --- small ones
    @on(interleave=True)
    async def store_small(self, message: StoreSmall) -> None:
        """Keep a small chunk; see the message."""
        self._check_bound()
        content, chunk, crc = message.content, message.chunk, message.crc
        if len(content) > SMALL_SIZE_MAX:
            raise BadFrame(f"{self._store.name(chunk)}: {len(content)} bytes; a small one has {SMALL_SIZE_MAX}")
        if content_crc(content) != crc:
            raise Corrupt(f"{self._store.name(chunk)} changed in transit")
        there = self.sealed(chunk)
        if there not in (None, (len(content), crc)):
            raise BadFrame(f"{self._store.name(chunk)} is there, with another content")
        if there is not None:
            await self._store.durable()
            self._store.place(chunk)  # unless it was being written, and the disk was full
            return
        self._check_space(len(content))
        await self._written(self._store.segments.store(chunk, content, crc))
        self._store.repaired(chunk)
        self._tend()

    # --- reading
    @on(interleave=True)
    async def read_chunk(self, message: ReadChunk) -> Piece:
        """Return a verified piece; see the message."""
        self._check_bound()
        size = self._store.place(message.chunk).size
        if message.offset % BLOCK_SIZE or message.offset > size or not 0 < message.size <= READ_SIZE:
            raise BadFrame(f"{message.size} bytes at {message.offset} are not whole blocks of one piece")
        return await self._store.read(message.chunk, message.offset, message.size)

    @on(interleave=True)
    async def read_checksums(self, message: ReadChecksums) -> bytes:
        """Return the checksums of all blocks; see the message."""
        self._check_bound()
        return await self._store.checksums(message.chunk)

    @on(interleave=True)
    async def copy_chunk(self, message: CopyChunk) -> None:
        """Fetch a chunk from another server; see the message."""
        self._check_bound()
        chunk, size, crc = message.chunk, message.size, message.crc
        if self.sealed(chunk) == (size, crc):
            await self._store.durable()
            self._store.place(chunk)  # unless it was being written, and the disk was full
            return
        if self.sealed(chunk) is not None:
            raise BadFrame(f"{self._store.name(chunk)} is there, with another content")
        if chunk in self._copying:
            raise MissingChunk(f"{self._store.name(chunk)} is being copied already")
        self._check_space(size)
        self._copying[chunk] = None
        try:
            await self._written(fetch(self, self._store, message))
        finally:
            del self._copying[chunk]
        self._store.repaired(chunk)
        self.log.info("chunk_copied", chunk=f"{chunk:016x}", bytes=size)
        self._tend()

    # --- by the metadata server
    @on(interleave=True)
    async def survey(self, message: Survey) -> Inventory:
        """Return the inventory; the first survey binds the server to its volume. See the message."""
        if not self._binding.volume:
            store = self.rng.getrandbits(62) + 1
            self._binding = Binding(message.volume, store, self.ref.name)
            self.log.info("volume_adopted", volume=f"{message.volume:016x}")
        await self._check_leader(message)
        if message.fence > self._binding.fence:  # from here on an older leader is refused
            self._binding, self._is_bound = msgspec.structs.replace(self._binding, fence=message.fence), False
        if message.store not in (0, self._binding.store):
            self._note_other_store(message.store)
        if not self._is_bound:
            await self._written(self._keep_binding())
        await self._note_lacking(message.lacking)
        free = await self.disk.free_bytes()
        if self._is_full and free >= ROOM_AGAIN:
            self._is_full = False
            self.log.info("room_again", free=free)
        holdings, partials, segments = self._store.holdings, self._store.files.partials, self._store.segments
        segments.try_again(room=min(self.capacity - holdings.used, free), size=min(self.capacity, holdings.used + free))
        self._tend()
        excess = max(0, segments.overhead - self.capacity // SPARE_PARTS)
        on_disk = free + self._store.files.partial_size - segments.reserve
        room = 0 if self._is_full else min(self.capacity - holdings.used - excess, on_disk)
        return Inventory(
            store=self._binding.store,
            zone=self.zone,
            capacity=self.capacity,
            used=holdings.used,
            room=max(0, room),
            digests=tuple(holdings.digests),
            damaged=tuple(sorted(self._store.damaged)[:PAGE_SIZE_MAX]),
            partials=tuple(sorted(partials)[:PAGE_SIZE_MAX]),
            is_behind=self.is_behind,
        )

    async def _check_leader(self, message: Survey) -> None:
        """Refuse the survey of another volume, of a deposed leader, and of a leader whose log is an older copy."""
        try:
            self._check_volume(message.volume)
        except WrongVolume as error:
            self._other_volume = str(error)
            raise
        self._other_volume = ""
        is_new = message.since_ns not in (0, self._leader_since_ns)
        if is_new and self._binding.fence <= message.fence <= self._index:
            # A right log has its `Lead` behind all that an earlier leader has applied. This one would call the chunks
            # of all later files garbage.
            self.log.error("metadata_went_back", index=message.fence, known=self._index)
            self._binding, self._is_bound = msgspec.structs.replace(self._binding, fence=self._index + 1), False
            await self._written(self._keep_binding())
        self._check_fence(message)
        self._leader_since_ns, self._index = message.since_ns, max(self._index, message.index)

    def _note_other_store(self, store: int) -> None:
        """Note that the namespace knows this server with another folder. This one has its name and volume, too."""
        self._setback, self._is_surveyed = "older" if self._store.holdings.count else "lost", False
        if self._store.holdings.count:  # it ran with an empty folder meanwhile, as when a disk was not mounted
            self._binding, self._is_bound = msgspec.structs.replace(self._binding, store=store), False
            self.log.warning("store_returned", chunks=self._store.holdings.count)

    async def _note_lacking(self, lacking: int | None) -> None:
        """Note how many chunks the metadata server misses here. Its first survey may be from before this start."""
        is_first, self._is_surveyed = not self._is_surveyed, True
        if is_first or lacking is None:
            return
        self._lacking, self._is_short = lacking, lacking > len(self._store.damaged)
        if self._setback and not lacking:
            self._setback = ""
            self.log.info("folder_complete", chunks=self._store.holdings.count)
            await self._written(clear_setback(self))

    @on
    def list_bucket(self, message: ListBucket) -> HeldPage:
        """Return a page of the sealed chunks of one bucket."""
        self._check_volume(message.volume)
        return self._store.holdings.page(message.bucket, message.after, PAGE_SIZE_MAX)

    @on(interleave=True)
    async def drop_chunks(self, message: DropChunks) -> None:
        """Remove chunks that no file has."""
        for chunk in message.chunks:
            self._check_fence(message)  # each time: another one may lead meanwhile
            await self._store.drop(chunk)
        self._tend()

    @on(interleave=True)
    async def set_aside(self, message: SetAside) -> None:
        """Quarantine chunks."""
        for chunk in message.chunks:
            self._check_fence(message)
            await self._store.quarantine(chunk)

    # --- whose it is
    def _check_bound(self) -> None:
        if self._wrong:
            raise WrongVolume(self._wrong)

    def _check_volume(self, volume: int) -> None:
        if self._is_swapped:
            raise WrongVolume(self._wrong)
        if volume != self._binding.volume:
            raise WrongVolume(
                f"{self.ref.name} keeps chunks of volume {self._binding.volume:016x}, not of {volume:016x}: "
                "bring back the state of its metadata server, or give the server an empty folder"
            )

    def _check_fence(self, message: Survey | DropChunks | SetAside) -> None:
        self._check_volume(message.volume)
        if message.fence < self._binding.fence:
            raise Superseded(f"{self.ref.name} knows a later leader or a later state of the metadata server")

    async def _read_binding(self) -> Binding:
        for file in VOLUME_FILES:
            with suppress(IndexError, *UNDECODABLE):
                found: Binding = _decode_binding(scan(await self.disk.read(file)).records[0])
                return found
        count = self._store.holdings.count
        if count:
            raise Corrupt(
                f"{self.ref.name} has {count} chunks, but its files {' and '.join(VOLUME_FILES)} are lost or damaged: "
                "bring one back, or move its state folder away, so that it is filled again from the other copies"
            )
        return Binding(0, 0, "")

    async def _keep_binding(self) -> None:
        """Write down whose chunks these are; again at each start, since it may not have been synced, and as it rots."""
        binding = self._binding
        for file in VOLUME_FILES:
            await self.disk.write(file, 0, record(encode(binding)).ljust(BINDING_SIZE, b"\0"))
        await self.disk.synced()
        await self.disk.sync_folder()
        self._wrong, self._is_bound = "", self._binding == binding

    # --- free space
    def _lack(self, size: int) -> str:
        """Return why the server may not accept so many bytes, or ""."""
        if self._is_full:
            return f"the disk of {self.ref.name} is full"
        if self._store.holdings.used + self._store.files.partial_size + size > self.capacity:
            return f"{self.ref.name} is full: it may use {format_size(self.capacity)}"
        return ""

    def _check_space(self, size: int) -> None:
        lack = self._lack(size)
        if lack:
            raise NoRoom(lack)

    async def _full(self, error: DiskFull, partial: int = 0) -> NoRoom:
        """Note that the disk is full: nothing more is accepted until it has free space again."""
        if not self._is_full:
            self._is_full = True
            self.log.warning("no_room", error=str(error))
        return await self._give_up(NoRoom(f"the disk of {self.ref.name} is full: {error}"), partial)

    async def _give_up(self, because: NoRoom, chunk: int) -> NoRoom:
        """Delete a chunk that is partly written, to free its space for others."""
        partial = self._store.files.partials.get(chunk)
        if partial is not None:
            partial.given_up = because
            await self._store.drop(chunk)
        return because

    # --- what it does for itself
    def _tend(self) -> None:
        if self._store.segments.needs_tending:
            self.after(0, Tend())

    @on(interleave=True)
    async def tend(self, _message: Tend) -> None:
        """Seal and merge segments."""
        await self._store.tend()

    @on(interleave=True)
    async def scrub(self, _message: Scrub) -> None:
        """Verify the next few MiB. Damaged chunks are quarantined by the reading itself."""
        left = SCRUB_SIZE
        for _ in range(BUCKETS + 1):
            holdings = self._store.holdings
            for chunk in holdings.ids(self._scrub_bucket, self._scrub_after - 1, PAGE_SIZE_MAX):
                left -= await self._scrub_chunk(chunk, left)
                if left <= 0:
                    break
            else:
                self._scrub_bucket, self._scrub_after = (self._scrub_bucket + 1) % BUCKETS, 0
                if not self._scrub_bucket and self._binding.volume and not self._wrong:
                    await self._keep_binding()
            if left <= 0:
                break
        self._scrub_later()

    async def _scrub_chunk(self, chunk: int, left: int) -> int:
        """Verify a chunk from where the last scrub ended. Return the bytes that were read, and note where to go on."""
        if chunk != self._scrub_after:
            self._scrub_offset = 0
        place = self._store.holdings.get(chunk)
        read = 0
        while place is not None and self._scrub_offset < place.size and read < left:
            if not await self._store.is_whole(chunk, self._scrub_offset):
                break
            self._scrub_offset += READ_SIZE
            read += READ_SIZE if not place.segment else BLOCK_SIZE
        else:
            if place is not None and self._scrub_offset < place.size:
                self._scrub_after = chunk
                return read
        self._scrub_after, self._scrub_offset = chunk + 1, 0
        return read

    def _scrub_later(self) -> None:
        if self.scrub_every:
            holdings = self._store.holdings
            scrubs = 1 + holdings.used // SCRUB_SIZE + holdings.count * BLOCK_SIZE // SCRUB_SIZE
            self.after(min(self.scrub_every / scrubs / 1e9, SCRUB_PAUSE_MAX_S), Scrub())


def _segment_size(capacity: int, wanted: int) -> int:
    return min(wanted, max(SEGMENT_SIZE_LEAST, capacity // SPARE_PARTS))


def _wrong_settings(capacity: int, segment_size: int) -> Iterator[tuple[str, str]]:
    if not RECORD_SIZE_MAX <= segment_size <= SEGMENT_SIZE_MAX:
        yield "segment_size", f"expected 65KiB to 128MiB, found {format_size(segment_size)}"
    if not 0 <= capacity < 1 << 63:
        yield "capacity", f"expected less than 2^63 bytes, found {capacity}"
