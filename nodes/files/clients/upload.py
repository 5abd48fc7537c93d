"""The put of a large file: the client cuts the file into chunks, and sends each chunk down a chain of file servers.

Each chunk must reach several servers, but the client should send each byte only once, and no byte should pass through
the metadata server. So the metadata server only chooses a *chain* of servers for each chunk. The client sends the chunk
in *frames* to the first server, the *head*. Each server writes a frame, and forwards it to its successor. The
acknowledgement returns from the last server, the *tail*, through the head to the client.

    FilesClient.put     Begin        to the metadata server: a hidden inode, and the chain of the first chunk
    Upload.run          Allocate     to the metadata server: the chain of each further chunk
                        WriteChunk   down the chain, for each frame
                        SealChunk    down the chain, when all frames are acknowledged: each server syncs the chunk
    FilesClient.put     Commit       to the metadata server: the file gets its name

Sources: "The Google File System" (GFS), sections 2.4 and 3.2, and van Renesse and Schneider, "Chain Replication",
section 3. `nodes/files/DESIGN.md` lists the differences.

Two invariants make the repair of a broken chain possible (`chain_repair`):

- Every server of a chain has written all acknowledged bytes of the chunk.
- The client keeps each unacknowledged frame in its *window*. The window has at most `WINDOW` frames over all chunks,
  so the client's memory does not depend on the size of the file.

Read `Upload._send_all` first, and then `Upload._recover`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from zactor.errors import AskTimeout, Failure
from zactor.replication.clients.client import Caller, RetryBudget, forget

from ..chunks import block_checksums, file_checksum
from ..messages import FRAME_SIZE, NoRoom, chunk_id
from ..operations import Allocate, Begun, Outcome, Placed, Rechain, SealedChunk
from .asks import succeeds
from .chain_repair import ChainRepair, CopiesLost
from .chunk_write import FRAME_TIMEOUT_S, SEAL_TIMEOUT_S, ChunkWrite, PendingFrame
from .metadata import MetadataClient
from .source import SourceReader
from .transfers import Transfer
from .windows import SharedWindow

WINDOW = 32
"""The most unacknowledged frames of one put, 8 MiB. On a real disk 16 frames are a tenth slower, and 64 gain little."""

SEALING_MAX = 2
"""The most chunks that may wait for their seal while a new chunk is sent. So a slow disk slows the source down."""

SEAL_GIVE_UP_S = 60.0
"""Seconds for which a seal is repeated after timeouts. On a busy disk the sync of a chunk waits behind other syncs."""

GO_BACK_S = 5.0
"""Seconds to wait for a chain whose servers are all away, if the chunk can be read again and sent to other servers."""

Progress: TypeAlias = Callable[[int], None]
"""A callback that gets the number of bytes so far: acknowledged bytes in a put, and verified bytes in a get."""


class Upload:
    """Writes the content of one begun put to the file servers. The caller commits the put afterwards.

    Args:
        begun: The answer to `Begin`: the inode, the first chain, the size of chunks and the number of copies.
        size: The expected size of the file, if known. It only decides how much space is reserved.
        share: The limit on frames in flight, which all puts of the client share.
        may_be_shorter: The source may end long before `size`. So a chunk is begun with less room than it may need.
    """

    def __init__(
        self,
        caller: Caller,
        names: MetadataClient,
        begun: Begun,
        size: int | None,
        reader: SourceReader,
        progress: Progress | None,
        share: SharedWindow,
        *,
        may_be_shorter: bool = False,
    ) -> None:
        self._caller = caller
        self._metadata = names
        self._session = names.session  # the put lives as long as this session
        self._begun = begun
        self._reader = reader
        self._progress = progress
        self._window_limit = share
        self._allocator = ChainAllocator(names, begun, size, may_be_shorter)
        self._repair = ChainRepair(caller, names, begun)
        self._retries = RetryBudget(caller)  # ends the put after 30 s without progress
        self._window: deque[PendingFrame] = deque()  # the unacknowledged frames, the oldest first
        self._chunks: list[ChunkWrite] = []
        self._unfinished: deque[ChunkWrite] = deque()  # the chunks that `_finish_oldest` has not waited for yet
        self._acknowledged_max = 0  # the highest offset in the file that was ever acknowledged

    async def run(self) -> tuple[int, tuple[SealedChunk, ...]]:
        """Send the whole source, and wait until each chunk is sealed on enough servers.

        Returns the checksum of the file and its chunks, as `Commit` needs them.
        """
        try:
            while True:
                try:
                    await self._send_all()
                    break
                except CopiesLost as lost:
                    await self._restart_from(lost)
        except Exception:
            await self._drain_requests(0)
            raise
        except BaseException:  # the put was cancelled, and cannot await anything
            for answer in self._answers_in_flight(0):
                forget(answer)
            raise
        # The request for one more chunk was not needed. An unawaited request takes a place in the session's window for
        # as long as the request object lives, and a stored traceback may keep this upload alive.
        self._allocator.prefetched = None
        chunks = tuple(SealedChunk(chunk.size, chunk.crc, chunk.version, chunk.servers) for chunk in self._chunks)
        return file_checksum([chunk.crc for chunk in chunks]), chunks

    # --- while no server fails
    async def _send_all(self) -> None:
        """Send the rest of the source, and wait until each chunk is sealed and has all its copies.

        The frames of a chunk flow while the chunks before it are being sealed.
        """
        chunk_size = self._begun.chunk_size
        while content := await self._reader.read(min(FRAME_SIZE, chunk_size)):
            chunk = await self._begin_chunk()
            while content:
                await self._send_frame(chunk, content)
                content = await self._reader.read(min(FRAME_SIZE, chunk_size - chunk.size))
                if 2 * chunk.size >= chunk_size:
                    self._allocator.prefetch(chunk.index + 1)
            chunk.fill()
            self._seal_if_acknowledged(chunk)
        while self._window:
            await self._await_oldest_frame()
        while self._unfinished:
            await self._finish_oldest()

    async def _begin_chunk(self) -> ChunkWrite:
        """Get the servers for the next chunk, and return its new record. Wait if too many chunks are unfinished."""
        index = len(self._chunks)
        place = await self._allocator.chain_for(index)
        start = index * self._begun.chunk_size
        chunk = ChunkWrite(chunk_id(self._begun.inodes[0], index), index, start, place.version, place.servers)
        if len(self._unfinished) > SEALING_MAX:
            await self._finish_oldest()
        self._chunks.append(chunk)
        self._unfinished.append(chunk)
        return chunk

    async def _send_frame(self, chunk: ChunkWrite, content: bytes) -> None:
        """Send the next bytes of a chunk as soon as the window has a free place. Do not wait for their answer."""
        while len(self._window) >= self._window_limit.size:
            await self._await_oldest_frame()
        frame = PendingFrame(chunk, chunk.size, content, block_checksums(content))
        chunk.size = frame.end
        chunk.checksums += frame.checksums
        self._send_to_head(frame)
        self._window.append(frame)

    def _send_to_head(self, frame: PendingFrame) -> None:
        # GFS 3.2: the bytes flow along a chain, so the client sends them only once.
        head, successors = frame.chunk.chain()
        transfer = Transfer((head, *successors), frame.chunk.id, len(frame.content))
        frame.answer = self._metadata.transfers.ask(frame.write_message(successors), transfer, FRAME_TIMEOUT_S)

    async def _await_oldest_frame(self) -> None:
        """Wait for the acknowledgement of the oldest piece in flight. If its write fails, repair the chunk's chain."""
        frame = self._window[0]
        assert frame.answer is not None, "each frame in the window was sent"
        try:
            await frame.answer
        except Failure as error:
            await self._recover(frame.chunk, error)
            return
        self._window.popleft()
        await self._on_acknowledged(frame.chunk, frame.end)

    async def _on_acknowledged(self, chunk: ChunkWrite, end: int) -> None:
        """Note that all servers of a chunk have its bytes up to `end`, and send the seal if the chunk is complete.

        Also reports the progress, and renews the session if that is due.
        """
        chunk.acknowledged = max(chunk.acknowledged, end)
        offset = chunk.start + chunk.acknowledged
        if offset > self._acknowledged_max:  # bytes that are sent a second time are no progress
            self._acknowledged_max = offset
            self._retries.progress()
            if self._progress is not None:
                self._progress(offset)
        await self._metadata.hold(self._session)
        self._seal_if_acknowledged(chunk)

    def _seal_if_acknowledged(self, chunk: ChunkWrite) -> None:
        """Send a chunk's seal when all its frames are acknowledged. An earlier seal could overtake the large frames."""
        is_complete = chunk.is_full and chunk.acknowledged == chunk.size
        if is_complete and chunk.sealing is None and not chunk.is_sealed:
            self._send_seal(chunk)

    def _send_seal(self, chunk: ChunkWrite) -> None:
        head, successors = chunk.chain()
        chunk.sealing = self._caller.ask(head, chunk.seal_message(successors), SEAL_TIMEOUT_S)

    async def _finish_oldest(self) -> None:
        """Wait until the oldest unfinished chunk is sealed. Then replace the servers that its chain has lost."""
        chunk = self._unfinished[0]
        while not chunk.is_sealed:
            if chunk.sealing is None:
                await self._await_oldest_frame()
            else:
                await self._await_seal(chunk)
        await self._metadata.hold(self._session)
        await self._repair.re_replicate(chunk)
        self._unfinished.popleft()

    async def _await_seal(self, chunk: ChunkWrite) -> None:
        """Wait for the answer to a chunk's seal. Repeat the seal after a timeout; repair the chain after a failure."""
        retries = RetryBudget(self._caller, SEAL_GIVE_UP_S)
        while chunk.sealing is not None:
            try:
                await chunk.sealing
            except AskTimeout as error:
                await self._metadata.hold(self._session)
                if retries.left_s:
                    self._send_seal(chunk)  # the disk may only be slow, and a second seal does no harm
                else:
                    await self._recover(chunk, error)
                    return
            except Failure as error:
                await self._recover(chunk, error)
                return
            else:
                chunk.sealing = None
                chunk.is_sealed = True

    # --- when a server fails
    async def _recover(self, chunk: ChunkWrite, because: Failure) -> None:
        """Repair the broken chain of a chunk, and send the unacknowledged frames again. Raises `CopiesLost`."""
        chunk.sealing = None
        frames = await self._withdraw_frames(chunk)
        retries = RetryBudget(self._caller, GO_BACK_S) if self._reader.can_go_back else self._retries
        if not frames:
            await self._repair.rechain(chunk, None, because, retries)
            await self._on_acknowledged(chunk, chunk.acknowledged)
            return
        first, *others = frames
        await self._repair.rechain(chunk, first, because, retries)  # each server that stays has written `first`
        for frame in others:
            self._send_to_head(frame)
        self._window.extendleft(reversed(others))
        await self._on_acknowledged(chunk, first.end)

    async def _withdraw_frames(self, chunk: ChunkWrite) -> list[PendingFrame]:
        """Wait for the answers to a chunk's pieces in flight, and stop tracking them.

        Return the unacknowledged pieces.
        """
        frames = [frame for frame in self._window if frame.chunk is chunk]
        self._window = deque(frame for frame in self._window if frame.chunk is not chunk)
        for frame in frames:
            # An acknowledgement is cumulative: it also covers earlier frames whose answers were lost.
            if await succeeds(frame.answer):
                chunk.acknowledged = max(chunk.acknowledged, frame.end)
        return [frame for frame in frames if frame.end > chunk.acknowledged]

    async def _restart_from(self, lost: CopiesLost) -> None:
        """Discard a lost chunk and all later chunks, and seek the source back to the lost chunk's first byte.

        If the source cannot seek, raise the failure that lost the chunk.
        """
        first_index = lost.chunk.index
        await self._drain_requests(first_index)
        if not self._reader.can_go_back:
            raise lost.because
        await self._retries.pause(lost.because)
        for chunk in self._chunks[first_index:]:
            self._allocator.give_back(chunk)
        del self._chunks[first_index:]
        self._unfinished = deque(chunk for chunk in self._unfinished if chunk.index < first_index)
        self._reader.go_back(lost.chunk.start)

    async def _drain_requests(self, first_index: int) -> None:
        """Wait until no request for the chunks from `first_index` on is in flight. Discard the answers."""
        answers = self._answers_in_flight(first_index)
        self._window = deque()
        self._allocator.prefetched = None
        for answer in answers:
            await succeeds(answer)

    def _answers_in_flight(self, first_index: int) -> list[Awaitable[Any] | None]:
        """Return the pending answers for the chunks from `first_index` on: of an allocation, of frames, of seals."""
        frames = [frame.answer for frame in self._window]  # a chunk is lost only when no earlier one has frames here
        seals = [chunk.sealing for chunk in self._unfinished if chunk.index >= first_index]
        return [self._allocator.prefetched, *frames, *seals]


class ChainAllocator:
    """Gets the chain for each chunk of one put from the metadata server, which also reserves the chunk's space."""

    def __init__(
        self, metadata: MetadataClient, begun: Begun, file_size: int | None, may_be_shorter: bool = False
    ) -> None:
        self.prefetched: Awaitable[list[Outcome]] | None = None
        """The pending answer to the `Allocate` that was sent ahead."""
        self._metadata = metadata
        self._begun = begun
        self._inode = begun.inodes[0]
        self._file_size = file_size
        self._may_be_shorter = may_be_shorter
        self._places: dict[int, Placed] = {0: begun.places[0]}  # by the index of the chunk
        self._used: set[int] = set()  # the indexes that `chain_for` has served

    def prefetch(self, index: int) -> None:
        """Ask ahead for the chain of a chunk that will probably be needed, so that the frames need not pause."""
        is_likely = self._file_size is None or self._file_size > index * self._begun.chunk_size
        if is_likely and index not in self._places and self.prefetched is None:
            self.prefetched = self._metadata.change_all((self._allocation(index),))

    async def chain_for(self, index: int) -> Placed:
        """Return the version and the servers for a chunk that is written from its first byte."""
        if self.prefetched is not None:
            answer = self.prefetched
            self.prefetched = None
            (outcome,) = await answer
            if isinstance(outcome, Placed):  # after a refusal, `place` asks again, and waits for servers
                self._places[index] = outcome
        if index not in self._places:
            self._places[index] = await self._allocate(index)
        if index in self._used:
            # The chunk is written a second time. A higher version makes the bytes of the first time stale (GFS 4.5).
            rechain = Rechain(self._inode, index, self._places[index].version, keep=(), add=self._begun.copies)
            self._places[index] = await self._metadata.place(rechain)
        self._used.add(index)
        return self._places[index]

    async def _allocate(self, index: int) -> Placed:
        try:
            return await self._metadata.place(self._allocation(index))
        except NoRoom:
            if not self._may_be_shorter:
                raise
        # The file servers themselves refuse the bytes that do not fit.
        return await self._metadata.place(Allocate(self._inode, index, FRAME_SIZE))

    def give_back(self, chunk: ChunkWrite) -> None:
        """Note the latest version of a discarded chunk. `chain_for` must name that version to get a new chain."""
        self._places[chunk.index] = Placed(chunk.version, chunk.servers)

    def _allocation(self, index: int) -> Allocate:
        """Return the change that reserves a whole chunk, or less for the last chunk of a file of known size."""
        size = self._begun.chunk_size
        if self._file_size is not None:
            remaining = self._file_size - index * size
            if remaining > 0:  # otherwise the source has grown beyond its expected size
                size = min(size, remaining)
        return Allocate(self._inode, index, size)
