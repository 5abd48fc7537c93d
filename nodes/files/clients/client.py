"""A file system to its users: put, get, list, rename, remove, from inside an actor or from any program.

It sends through a door (`zactor.replication.client.Caller`): an actor's `self`, or an `AsyncClient`. All changes of
names go through one session, so each happens exactly once, and all that a client holds (puts in progress, pins) is
freed when it is silent for the lease, 8 s. So call `renew` now and then if you keep a `Reader` for long without
reading. Many coroutines may use one client at once.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Iterable, Mapping, Sequence
from typing import Any, Protocol, Self, TypeAlias

from zactor.errors import Failure
from zactor.message import Ref
from zactor.replication.client import Caller
from zactor.replication.messages import Level

from ..chunks import block_checksums, seal_crc, unpack_checksums
from ..messages import READ_SIZE, SMALL_SIZE_MAX, IsAFolder, NotAFolder, NotFound, ReadChecksums, ReadChunk, Replaced
from ..metaserver.health import Health
from ..operations import (
    Abandon,
    Chunk,
    Content,
    Done,
    GetKeys,
    GetPage,
    GetProblems,
    GetSpace,
    GetStat,
    MakeFolder,
    MakeLink,
    Operation,
    Outcome,
    Page,
    Part,
    Pin,
    Problem,
    Problems,
    Remove,
    Rename,
    SetMode,
    SetTime,
    Space,
    Stat,
    Unpin,
)
from .download import Copies, Download, Take
from .metadata import MetadataClient, NewFile
from .small_files import SmallFiles
from .source import Source, SourceReader
from .upload import WINDOW, Progress, Upload
from .windows import SharedWindow

Outcomes: TypeAlias = list[Outcome]

CHECKSUMS_TIMEOUT_S = 10.0


class Writable(Protocol):
    """A file opened for writing, in binary and buffered: it takes all that it is given."""

    def write(self, content: bytes, /) -> object:
        """Take all of it."""


class FilesClient:
    """The files of a metadata server, or of all its replicas.

    Its methods raise the refusals of `nodes.files.messages`. A request without an answer is retried for 30 s; then they
    raise the failure of the last attempt, such as `ConnectionLost`, or `OutcomeUnknown` for a change that may have been
    made. Paths are absolute.

    Names and places are read at a `level`, which is `linearizable` unless another one is chosen; `bound_s`: how old
    they may be at the level `bounded`. At any other than `linearizable` files can be read while nobody leads, and
    `Replaced` is raised if a file of more than one piece goes meanwhile.
    """

    def __init__(
        self,
        door: Caller,
        metadata: Ref[Any] | Sequence[Ref[Any]],
        *,
        level: Level = "linearizable",
        bound_s: float = 0.0,
    ) -> None:
        self._door = door
        self._names = MetadataClient(door, metadata, level, bound_s)
        self._small = SmallFiles(door, self._names)
        self._copies = Copies()
        self._window = SharedWindow(WINDOW, 2 * WINDOW)

    # --- content
    async def put(
        self,
        source: Source,
        path: str,
        *,
        size: int | None = None,
        mode: int | None = None,
        replace: bool = True,
        attributes: Mapping[str, bytes] | None = None,
        expected: int | None = None,
        parents: bool | str = False,
        mtime_ns: int | None = None,
        progress: Progress | None = None,
    ) -> Stat:
        """Store bytes, or what `source` gives, under `path`. It appears whole or not at all, in the place of any file.

        `size` in bytes, if it is known, lets a file that does not fit be refused before it is sent. The put goes on
        when file servers die, as long as a copy of each chunk is left, or `source` can `seek`. An async source that
        has nothing for seconds yields `b""` from time to time, which keeps the put alive. `mode` None: that of the
        file that is replaced, or 0o644. `mtime_ns` None: now.

        `attributes`, up to 4 KiB, are kept with this content and shown by `stat`. They are read when `source` has come
        to its end, so it may still add some, such as a hash. `expected`: the `inode` of the version that is to be
        replaced (`OtherVersion`). With `parents` missing folders are made, and go again with their last entry; a path
        is that of a folder which must be there all the same.

        Raises `NoRoom`, `AlreadyExists` (without `replace`), `NotFound` when its folder is not there, and
        `OutcomeUnknown` when it may have appeared all the same.
        """
        file = NewFile(path, replace, mode, attributes, expected, parents, mtime_ns)
        reader = SourceReader(source, self._names.keep_alive)
        if size is None or size <= SMALL_SIZE_MAX:
            head = await reader.read(SMALL_SIZE_MAX + 1)
            if len(head) <= SMALL_SIZE_MAX:
                stat = await self._small.put(head, file)
                if progress is not None:
                    progress(len(head))
                return stat
            reader.give_back(head)
        begun = await self._names.begin((size,))
        (inode,) = begun.inodes
        upload = Upload(self._door, self._names, begun, size, reader, progress, self._window)
        try:
            with self._window:
                stored = await upload.run()
            return await self._names.change(file.commit(inode, *stored), Stat)
        except Exception as error:
            await self._names.abandon(inode, error)
            raise
        except BaseException:  # cancelled: nothing can be awaited any more
            self._names.later(Abandon(inode))
            raise

    async def compose(
        self,
        parts: Iterable[str | Part],
        path: str,
        *,
        mode: int | None = None,
        replace: bool = True,
        attributes: Mapping[str, bytes] | None = None,
        expected: int | None = None,
        parents: bool | str = False,
        mtime_ns: int | None = None,
    ) -> Stat:
        """Make one file of the contents of others, in their order. They lose their names; no byte is sent or copied.

        All of it is one change: either the file is there and its parts are not, or nothing has happened. One of the
        parts may be `path` itself. A `Part` says which version of it is meant. A file that was composed of several
        parts can be the only part, which gives it new attributes, and not one of several (`BadCommit`). All else is
        as in `put`. Raises `FileTooLarge`, `OtherVersion`, `NotFound`.
        """
        file = NewFile(path, replace, mode, attributes, expected, parents, mtime_ns)
        return await self._names.change(file.compose(parts), Stat)

    async def get(self, path: str, sink: Writable, *, offset: int = 0, progress: Progress | None = None) -> Stat:
        """Write a file from `offset` on to `sink`: only verified bytes, in order, of one version.

        `progress` counts from the file's beginning. Raises `Replaced` when that version went away in the meantime,
        and `Corrupt` when no copy of a chunk is right.
        """
        small = await self._read_small(path)
        if small is not None:
            stat, content = small
            sink.write(content[offset:])
            if progress is not None:
                progress(stat.size)
            return stat
        done = offset

        async def take(piece: bytes) -> None:
            nonlocal done
            sink.write(piece)
            done += len(piece)
            if progress is not None:
                progress(done)

        async with await self.open(path) as reader:
            await reader.stream(offset, reader.stat.size, take)
            return reader.stat

    async def open(self, path: str, *, pin: bool = True) -> Reader:
        """Begin to read a file: its content stays as it is now until the reader is closed.

        Without `pin` that is quicker, and reading raises `Replaced` if the content has gone meanwhile.
        """
        if not pin or self._names.level != "linearizable":
            content = await self._names.content(path)
            return Reader(self._door, self._names, self._copies, path, content, is_pinned=False)
        content = await self._names.change(Pin(path), Content)
        return Reader(self._door, self._names, self._copies, path, content)

    async def read(self, path: str, offset: int = 0, size: int | None = None) -> bytes:
        """Up to `size` bytes of a file from `offset` on; None: all. They are in memory at once."""
        small = await self._read_small(path)
        if small is not None:
            return small[1][offset:] if size is None else small[1][offset : offset + size]
        async with await self.open(path) as reader:
            return await reader.read(offset, reader.stat.size if size is None else size)

    async def _read_small(self, path: str) -> tuple[Stat, bytes] | None:
        """A whole file of one piece, which needs no pin: if it is replaced, the new one is read. None: it is larger."""
        while True:
            content = await self._names.content(path)
            if content.stat.size > READ_SIZE:
                return None
            reader = Reader(self._door, self._names, self._copies, path, content, is_pinned=False)
            try:
                return content.stat, await reader.read(0, content.stat.size)
            except Replaced:
                continue

    async def content(self, path: str) -> Content:
        """A file and where its chunks are. Raises `IsAFolder`."""
        return await self._names.content(path)

    async def held(self, chunk: Chunk) -> dict[str, int | Failure]:
        """For each server that should have a chunk, the checksum of what it has, or why it does not say so."""
        message = ReadChecksums(chunk=chunk.chunk)
        asked = [(each, self._door.ask(Ref(each), message, CHECKSUMS_TIMEOUT_S)) for each in chunk.servers]
        held: dict[str, int | Failure] = {}
        for server, answer in asked:
            try:
                held[server] = seal_crc(unpack_checksums(await answer))
            except Failure as error:
                held[server] = error
        return held

    async def read_copies(self, chunk: Chunk) -> dict[str, int | Failure]:
        """Return the same as `held`, but from reading every copy completely, with each block verified."""
        return {server: await self._read_copy(chunk, server) for server in chunk.servers}

    async def _read_copy(self, chunk: Chunk, server: str) -> int | Failure:
        checksums: tuple[int, ...] = ()
        for offset in range(0, chunk.size, READ_SIZE):
            size = min(READ_SIZE, chunk.size - offset)
            message = ReadChunk(chunk=chunk.chunk, offset=offset, size=size)
            try:
                piece = await self._door.ask(Ref(server), message, CHECKSUMS_TIMEOUT_S)
            except Failure as error:
                return error
            checksums += block_checksums(piece.content)
        return seal_crc(checksums)

    # --- names
    async def stat(self, path: str, follow: bool = True) -> Stat:
        """Return the file, folder or link at a path. With `follow`, return the target of a link."""
        return await self._names.query(GetStat(path, follow), Stat)

    async def list(self, path: str = "/", after: str = "") -> AsyncIterator[Stat]:
        """Yield the entries of a folder behind the name `after`, which need not exist, sorted by the bytes of the
        names.

        A file lists itself. The list never ends early without an error.
        """
        while True:
            page = await self._names.query(GetPage(path, after), Page)
            for item in page.items:
                yield item
            if not page.more:
                return
            after = page.items[-1].name

    async def keys(self, path: str, prefix: str = "", after: str = "", delimiter: str = "", limit: int = 1_000) -> Page:
        """Return a page of all that is below a folder, as an object store lists it: see `GetKeys`."""
        return await self._names.query(GetKeys(path, prefix.encode(), after.encode(), delimiter.encode(), limit), Page)

    async def mkdir(self, path: str, parents: bool = False, mode: int = 0o755) -> None:
        """Make a folder; with `parents` also those above it, and none need be missing."""
        await self._names.change(MakeFolder(path, parents, mode), Done)

    async def symlink(self, path: str, target: str) -> None:
        """Make a symbolic link to `target`, which need not be there."""
        await self._names.change(MakeLink(path, target), Done)

    async def remove(self, path: str) -> None:
        """Remove a file, a link, or a folder that is empty."""
        await self._names.change(Remove(path), Done)

    async def rename(self, path: str, to: str, replace: bool = True) -> None:
        """Rename a file or folder, in one step, as rename(2) does. Raises `AlreadyExists` without `replace`."""
        await self._names.change(Rename(path, to, replace), Done)

    async def chmod(self, path: str, mode: int) -> None:
        """Set the permissions, which are kept for those who care."""
        await self._names.change(SetMode(path, mode), Done)

    async def set_time(self, path: str, mtime_ns: int) -> None:
        """Set the time of the last change of a file or folder, in nanoseconds since 1970."""
        await self._names.change(SetTime(path, mtime_ns), Done)

    async def create(
        self,
        path: str,
        replace: bool = False,
        mode: int | None = None,
        *,
        attributes: Mapping[str, bytes] | None = None,
        expected: int | None = None,
        parents: bool | str = False,
        mtime_ns: int | None = None,
    ) -> Stat:
        """Make an empty file, as `put` does. Raises `AlreadyExists` without `replace`."""
        file = NewFile(path, replace, mode, attributes, expected, parents, mtime_ns)
        return await self._names.change(file.create(), Stat)

    def change(self, operations: Sequence[Operation]) -> Awaitable[Outcomes]:
        """Make several changes, each by itself, in one exchange, exactly once. It is in progress when this returns.

        Refusals are among the outcomes, as `Denied`.
        """
        return self._names.change_all(operations)

    # --- the whole
    async def space(self) -> Space:
        """The file servers, and how full they are."""
        # This waits until a new leader has asked all servers. `GetSpace` does not, since puts ask it, too.
        await self._names.query(GetProblems(limit=1), Problems)
        return await self._names.query(GetSpace(), Space)

    async def health(self) -> Health | None:
        """The state of each file server, and how many chunks lack copies. None from an older metadata server."""
        return await self._names.health()

    async def problems(self) -> AsyncIterator[Problem]:
        """Chunks with fewer copies on servers that are up than they should have."""
        cursor = ""
        while True:
            found = await self._names.query(GetProblems(cursor), Problems)
            for problem in found.problems:
                yield problem
            if not found.cursor:
                return
            cursor = found.cursor

    # --- the session
    async def renew(self) -> None:
        """Keep what this client holds, such as a `Reader` that nobody reads from. To be called every 2 s or so.

        What it only keeps for small files to come is given back when none came since the last time, and what was
        cancelled is given up.
        """
        await self._names.renew()
        await self._small.rest()
        await self._names.catch_up()

    async def close(self) -> None:
        """End the session: what is in progress is given up, and its bytes are free."""
        self._small.clear()
        await self._names.close()


class Reader:
    """A file of which one version can be read, whatever happens to its name. `close` it, or use `async with`.

    When nothing was read for longer than the lease, it goes on if the file is still the same, and else raises
    `Replaced`.
    """

    def __init__(
        self,
        door: Caller,
        names: MetadataClient,
        copies: Copies,
        path: str,
        content: Content,
        *,
        is_pinned: bool = True,
    ) -> None:
        self.stat = content.stat
        self.chunks = content.chunks
        self._door = door
        self._names = names
        self._copies = copies
        self._path = path
        self._content = content
        self._is_pinned = is_pinned
        self._session = names.session

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_error: object) -> None:
        if kind is None or issubclass(kind, Exception):
            await self.close()
        elif self._is_pinned:  # cancelled: nothing can be awaited any more
            self._is_pinned = False
            self._names.later(Unpin(self.stat.inode))

    async def read(self, offset: int, size: int) -> bytes:
        """Up to `size` bytes from `offset` on; none behind the end."""
        parts: list[bytes] = []

        async def take(piece: bytes) -> None:
            parts.append(piece)

        await self.stream(offset, min(offset + size, self.stat.size), take)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    async def stream(self, start: int, end: int, take: Take) -> None:
        """Give the bytes from `start` to `end` to `take`, in order, each verified."""

        async def hold_and_take(piece: bytes) -> None:
            await take(piece)
            await self._hold()

        await self._hold()
        if start < end:
            download = Download(self._door, self._copies, self._locate)
            with self._copies.window:
                await download.run(self._content.chunks, start, end, hold_and_take)

    async def close(self) -> None:
        """Release the version, which need not be kept any longer."""
        if self._is_pinned and self._session == self._names.session:
            self._is_pinned = False
            await self._names.change(Unpin(self.stat.inode), Done)

    async def _hold(self) -> None:
        """Keep the pin, or pin again what was lost with its session."""
        if not self._is_pinned:
            return
        await self._names.keep_alive()
        if self._session != self._names.session:
            content = await self._names.change(Pin(self._path), Content)
            self._session = self._names.session
            if content.stat.inode != self.stat.inode:
                await self._names.change(Unpin(content.stat.inode), Done)
                raise self._replaced()

    async def _locate(self, chunk: Chunk) -> Chunk:
        """Return the present servers of a chunk. If the file no longer has its name, return those of before."""
        try:
            content = await self._names.content(self._path)
        except (NotFound, IsAFolder, NotAFolder):
            content = None
        if content is not None and content.stat.inode == self.stat.inode:
            return next(each for each in content.chunks if each.chunk == chunk.chunk)
        if self._is_pinned:
            return chunk
        raise self._replaced()

    def _replaced(self) -> Replaced:
        return Replaced(f"{self._path} was replaced or removed while it was being read; read it again")
