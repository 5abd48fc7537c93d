"""The read of a file's chunks: the client asks the file servers for pieces, several at a time, and verifies each block.

A file server may return wrong bytes, even with matching checksums of its own. So the client trusts only the metadata
server. The metadata server has one checksum for each chunk, computed over the checksums of the chunk's blocks. The
client verifies the block checksums of a file server against that value, and each block against its block checksum.

If a copy fails or is wrong, the client asks the next copy (GFS 5.2). When all copies have failed, the client asks the
metadata server where the chunk is now, and waits for absent servers, until no piece has come for 30 s.

A range of a file may begin and end anywhere in a chunk. The client fetches whole blocks, and delivers *slices* of them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from zactor.errors import Corrupt, Failure, Refused
from zactor.message import Ref
from zactor.replication.clients.client import Caller, RetryBudget, forget

from ..chunks import bad_block, block_count, seal_crc, unpack_checksums
from ..messages import BLOCK_SIZE, HOLE, READ_SIZE, FileRange, Piece, ReadChecksums, ReadChunk
from ..operations import Chunk
from .asks import succeeds
from .transfers import Transfer, TransferWatch
from .windows import SharedWindow

WINDOW = 8
"""The most pieces in flight for one read, 8 MiB. A window of 1 is half as fast, and a larger window gains nothing."""

READ_TIMEOUT_S = 5.0

KNOWN_MAX = 256
"""The most chunks whose block checksums are cached, at up to 4 KiB each. Reads of several ranges then ask only once."""

RECENT_MAX = 8
"""The most chunks whose last piece a read keeps. So a block with many ranges of a file is fetched once."""

Locate = Callable[[Chunk], Awaitable[Chunk]]
"""A function that looks up a chunk's present servers, after all known servers have failed. May raise `Replaced`."""

Take = Callable[[bytes], Awaitable[None]]
"""A function that gets the verified bytes of a read, piece by piece and in order."""


class ReadState:
    """The state that all reads of a client share: the limit on requests in flight, failed servers, cached checksums."""

    def __init__(self) -> None:
        self.window = SharedWindow(WINDOW, 4 * WINDOW)
        self.suspects: dict[str, None] = {}  # the servers whose last read failed
        self._checksums: dict[int, tuple[int, ...]] = {}

    def choose(self, servers: Sequence[str], turn: int) -> int:
        """Return the index of the server to ask: the first from `turn` on, in a circle, that has not failed lately."""
        for step in range(len(servers)):
            index = (turn + step) % len(servers)
            if servers[index] not in self.suspects:
                return index
        return turn % len(servers)

    def checksums(self, chunk: int) -> tuple[int, ...] | None:
        """Return the verified checksums of a chunk's blocks, or None if they are not cached."""
        return self._checksums.get(chunk)

    def learn(self, chunk: int, checksums: tuple[int, ...]) -> None:
        """Cache the verified checksums of a chunk's blocks. A full cache drops its oldest entry."""
        self._checksums[chunk] = checksums
        while len(self._checksums) > KNOWN_MAX:
            del self._checksums[next(iter(self._checksums))]


class PieceRequest(msgspec.Struct, eq=False):
    """The read of up to `READ_SIZE` bytes of one chunk, with the answers that the client waits for."""

    chunk: Chunk
    offset: int  # the offset of the piece in its chunk
    size: int
    copy: int = 0  # the index in `chunk.servers` of the server that was asked
    answer: Awaitable[Piece] | None = None
    checksums: Awaitable[bytes] | None = None  # the answer to `ReadChecksums`, for the first piece of a chunk
    content: bytes | None = None  # once it is verified

    @property
    def server(self) -> str:
        """The name of the server that was asked."""
        return self.chunk.servers[self.copy]

    @property
    def is_whole(self) -> bool:
        """Whether the piece is the whole chunk. Its answer then has all block checksums, and needs no others."""
        return self.size == self.chunk.size


class _Slice(NamedTuple):
    """The bytes of a piece from `start` to `end`, or without a piece so many zeros."""

    request: PieceRequest | None
    start: int
    end: int


class Download:
    """Reads ranges of a file from the file servers. Several pieces are in flight, and are delivered in order."""

    def __init__(self, caller: Caller, copies: ReadState, locate: Locate, watch: TransferWatch | None = None) -> None:
        self._watch = watch or TransferWatch(caller)
        self._caller = caller
        self._state = copies
        self._locate = locate
        self._retries = RetryBudget(caller)

    async def run(self, chunks: Mapping[int, Chunk], ranges: Iterable[FileRange], take: Take) -> None:
        """Give the bytes of `ranges` to `take`; `chunks` is by id. Raises `Corrupt` if no copy of a chunk is right."""
        window: deque[_Slice] = deque()
        begun: set[int] = set()  # the chunks whose checksums were asked for
        try:
            for each in _slices(chunks, ranges):
                while len(window) >= self._state.window.size:
                    await self._deliver_oldest(window, take)
                request = each.request
                if request is not None and request.answer is None:
                    chunk = request.chunk.chunk
                    if chunk not in begun and not request.is_whole:
                        begun.add(chunk)
                        self._ask_checksums(request)
                    self._ask(request, turn=chunk)  # the id spreads the chunks of a file over their servers
                window.append(each)
            while window:
                await self._deliver_oldest(window, take)
        except Exception:
            for request in _in_flight(window):
                await succeeds(request.answer)
                await succeeds(request.checksums)
            raise
        except BaseException:  # the read was cancelled, and cannot await anything
            for request in _in_flight(window):
                forget(request.answer)
                forget(request.checksums)
            raise

    async def _deliver_oldest(self, window: deque[_Slice], take: Take) -> None:
        """Wait for the piece of the oldest slice, and give `take` the bytes of the slice."""
        request, start, end = window[0]
        if request is None:
            if end - start == READ_SIZE:  # a large hole needs no server, and would keep all other tasks waiting
                await self._caller.sleep(0)
            content = bytes(end - start)
        else:
            request.content = request.content or await self._await_verified(request)
            content = request.content[start:end]
        window.popleft()
        await take(content)

    def _ask(self, request: PieceRequest, turn: int) -> None:
        if not request.chunk.servers:
            return
        request.copy = self._state.choose(request.chunk.servers, turn)
        message = ReadChunk(chunk=request.chunk.chunk, offset=request.offset, size=request.size)
        transfer = Transfer((Ref(request.server),), request.chunk.chunk, request.size)
        request.answer = self._watch.ask(message, transfer, READ_TIMEOUT_S)

    def _ask_checksums(self, request: PieceRequest) -> None:
        if request.chunk.servers and self._state.checksums(request.chunk.chunk) is None:
            request.copy = self._state.choose(request.chunk.servers, request.chunk.chunk)
            message = ReadChecksums(chunk=request.chunk.chunk)
            request.checksums = self._caller.ask(Ref(request.server), message, READ_TIMEOUT_S)

    async def _await_verified(self, request: PieceRequest) -> bytes:
        """Return the verified bytes of a piece. After each failure or wrong answer, ask another copy."""
        failures: list[Failure] = []
        while True:
            try:
                if not request.chunk.servers:
                    raise Corrupt(f"chunk {request.chunk.chunk:016x} has no copy on any file server")
                loaded = await self._load_checksums(request)
                assert request.answer is not None, "a chunk with servers was asked for"
                content = self._check(request, await request.answer, loaded)
            except Failure as error:
                await self._try_another(request, failures, error)
            else:
                self._state.suspects.pop(request.server, None)
                self._retries.progress()
                return content

    async def _load_checksums(self, request: PieceRequest) -> tuple[int, ...] | None:
        """Return the verified block checksums of the piece's chunk, and cache them. A whole chunk may get None."""
        chunk = request.chunk
        answer = request.checksums
        request.checksums = None
        cached = self._state.checksums(chunk.chunk)
        if request.is_whole or cached is not None:
            await succeeds(answer)  # another read was faster, and this answer is not needed
            return cached
        if answer is None:
            answer = self._caller.ask(Ref(request.server), ReadChecksums(chunk=chunk.chunk), READ_TIMEOUT_S)
        checksums = unpack_checksums(await answer)
        if len(checksums) != block_count(chunk.size) or seal_crc(checksums) != chunk.crc:
            raise Corrupt(
                f"chunk {chunk.chunk:016x} from {request.server}: its checksum does not match the file's metadata"
            )
        self._state.learn(chunk.chunk, checksums)
        return checksums

    def _check(self, request: PieceRequest, piece: Piece, loaded: tuple[int, ...] | None) -> bytes:
        """Return the content of a piece if its size and all its blocks are right. Otherwise raise `Corrupt`."""
        chunk = request.chunk
        first_block = request.offset // BLOCK_SIZE
        where = f"chunk {chunk.chunk:016x} from {request.server}"
        if len(piece.content) != request.size:
            raise Corrupt(
                f"{where}: got {len(piece.content)} bytes at offset {request.offset}; expected {request.size}"
            )
        if loaded is not None:
            expected = loaded[first_block : first_block + block_count(request.size)]
        else:  # the piece is a whole chunk, and brings all block checksums itself
            expected = piece.checksums
            if seal_crc(expected) != chunk.crc:
                raise Corrupt(f"{where}: its checksum does not match the file's metadata")
        wrong = bad_block(piece.content, expected)
        if wrong is not None:
            raise Corrupt(f"{where}: block {first_block + wrong} is damaged: its checksum is wrong")
        return piece.content

    async def _try_another(self, request: PieceRequest, failures: list[Failure], error: Failure) -> None:
        """Mark the server that failed as a suspect, and ask the next copy for the piece.

        When all copies have failed, look up the chunk's servers again, and pause. Raise the failure if the same servers
        have all refused, or if the time for retries is over.
        """
        failures.append(error)
        if request.chunk.servers:
            self._state.suspects[request.server] = None
        if len(failures) >= len(request.chunk.servers):
            located = await self._locate(request.chunk)
            if located == request.chunk and all(isinstance(each, Refused) for each in failures):
                # The chunk has not moved, and every server has answered. So waiting cannot help.
                raise next((each for each in failures if isinstance(each, Corrupt)), error)
            await self._retries.pause(error)
            failures.clear()
            request.chunk = located
        self._ask(request, request.copy + 1)


def _slices(chunks: Mapping[int, Chunk], ranges: Iterable[FileRange]) -> Iterator[_Slice]:
    """Yield the slices of these ranges. Their pieces are whole blocks, to be verified."""
    recent: dict[int, PieceRequest] = {}  # by chunk, the least recently used first
    for each in ranges:
        if each.chunk == HOLE:
            yield from (_Slice(None, 0, min(READ_SIZE, each.size - done)) for done in range(0, each.size, READ_SIZE))
            continue
        chunk = chunks[each.chunk]
        start = each.offset
        end = start + each.size
        request = recent.pop(each.chunk, None)
        while start < end:
            if request is None or not request.offset <= start < request.offset + request.size:
                offset = start // BLOCK_SIZE * BLOCK_SIZE
                piece_end = min(offset + READ_SIZE, block_count(end) * BLOCK_SIZE, chunk.size)
                request = PieceRequest(chunk, offset, piece_end - offset)
            yield _Slice(request, start - request.offset, end - request.offset)
            start = request.offset + request.size
        if request is not None:
            recent[each.chunk] = request
        if len(recent) > RECENT_MAX:
            del recent[next(iter(recent))]


def _in_flight(window: Iterable[_Slice]) -> list[PieceRequest]:
    """Return the pieces of these slices that have not come yet, each once."""
    requests = dict.fromkeys(each.request for each in window)
    return [request for request in requests if request is not None and request.content is None]
