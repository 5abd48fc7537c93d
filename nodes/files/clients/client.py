"""`FilesClient`, the client of a file system: put, get, list, rename and remove, in an actor or with asyncio.

As in GFS (section 2.4), the client asks the metadata server only for names and places, and exchanges the bytes with the
file servers directly. All changes of names go through one session, so each change happens exactly once. The session
also holds the client's puts and pins: the metadata server frees them when the client is silent for its lease.

Read `FilesClient.put` first. It leads to `small_files` or `upload`, and `open` leads to `reader` and `download`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Protocol, TypeAlias

import msgspec

from zactor.errors import Failure, Forbidden, OutcomeUnknown
from zactor.message import Ref
from zactor.replication.clients.client import Caller, RetryBudget
from zactor.replication.messages import Level, Unavailable

from ..chunks import block_checksums, seal_crc, unpack_checksums
from ..messages import READ_SIZE, SMALL_SIZE_MAX, NotFound, ReadChecksums, ReadChunk, Replaced
from ..metaserver.health import Health
from ..operations import (
    Abandon,
    Begun,
    Chunk,
    Content,
    Done,
    Found,
    GetFile,
    GetKeys,
    GetPage,
    GetProblems,
    GetShares,
    GetSnapshots,
    GetSpace,
    GetStat,
    GetUsage,
    Guard,
    MakeFolder,
    MakeHardLink,
    MakeLink,
    Operation,
    Outcome,
    Page,
    Part,
    Pin,
    PinFile,
    Problem,
    Problems,
    Remove,
    RemoveSnapshot,
    Rename,
    SealedChunk,
    SetMode,
    SetTime,
    SetXattrs,
    Shares,
    Snapshot,
    Snapshots,
    Space,
    Stat,
    StoreFile,
    TakeSnapshot,
    Usage,
    Written,
)
from .download import ReadState
from .metadata import NOT_APPLIED, MetadataClient, NewFile, PutTarget
from .reader import Reader as Reader
from .small_files import SmallFiles
from .source import Source, SourceReader
from .upload import WINDOW, Progress, Upload
from .windows import SharedWindow

Outcomes: TypeAlias = list[Outcome]

CHECKSUMS_TIMEOUT_S = 10.0
"""Seconds that a file server may take for one answer while the copies of a chunk are checked."""

SNAPSHOT_POLL_S = 0.05
"""The longest pause between two queries for the progress of a snapshot."""


class Writable(Protocol):
    """A binary file that is open for writing. The file must be buffered: `write` may not take only a part."""

    def write(self, content: bytes, /) -> object:
        """Write all of `content`."""


class FilesClient:
    """A client of one file system, for actors and for code with asyncio. Many coroutines may use it at once.

    Outside an actor, get a client from `AsyncFiles`. In an actor, create the client in `on_start`:

        self._files = FilesClient(self, self.files)  # `files: Replicated` is a link to the metadata servers
        await self._files.put(b"hello", "/notes/a.txt", parents=True)
        content = await self._files.read("/notes/a.txt")

    Paths are absolute. A request without an answer is retried for 30 s.

    The servers end the session of a client that is silent for too long. So if your actor has a file open but is not
    reading it, call `renew` regularly.

    `level` says how up to date the metadata (such as names and sizes) must be when you read it:

    - `linearizable`: you see every finished change. This needs the metadata servers to have a leader.
    - `bounded`: you may miss the changes of the last `bound_s` seconds. Without a leader, reads work for at most that
      long.
    - `session`: you see at least what this client has seen before. This works without a leader.
    - `eventual`: the metadata may be of any age. This works without a leader.

    If somebody replaces a file while you read it, `linearizable` lets you finish reading the old content. At the other
    levels, the read may raise `Replaced`.

    Args:
        door: The actor or the `AsyncClient` that sends the requests.
        metadata: The metadata server, or all of its replicas.
        level: One of the four levels above.
        bound_s: How many seconds out of date the metadata may be at the level `bounded`.

    Raises:
        BadPath: The path is not valid. Any method can raise this.
        NotFound: A name does not exist. Any method can raise this. If the path has a file where it needs a folder, you
            get `NotAFolder` instead.
        OutcomeUnknown: A change got no answer, and may have been made.
        Failure: The failure of the last attempt, such as `ConnectionLost` or `Unavailable`.
    """

    def __init__(
        self,
        door: Caller,
        metadata: Ref[Any] | Sequence[Ref[Any]],
        *,
        level: Level = "linearizable",
        bound_s: float = 0.0,
    ) -> None:
        self._caller = door
        self._metadata = MetadataClient(door, metadata, level, bound_s)
        self._small_files = SmallFiles(door, self._metadata)
        self._read_state = ReadState()
        self._upload_window = SharedWindow(WINDOW, 2 * WINDOW)

    @property
    def origin(self) -> int | None:
        """A number that identifies the file system, or None if no server has answered this client yet.

        The number changes if the metadata servers begin a new replicated log, for example after their stored state was
        deleted.
        """
        origin: int | None = vars(self).get("origin", self._metadata.origin)
        return origin

    @origin.setter
    def origin(self, origin: int | None) -> None:
        vars(self)["origin"] = origin  # a program may have its own attribute of this name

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
        """Store a file atomically, and return its `Stat` once the data has been written to disk.

        The file is split into chunks, and each chunk is stored on one or more file servers. If some of those servers
        fail, the upload continues on the others. If all of them fail, the client must send the chunk again, which works
        only if `source` supports `seek`.

        Args:
            source: Bytes, a binary file, or a plain or async iterator of bytes. An async iterator that has no data for
                several seconds must yield `b""` now and then, or the upload expires.
            path: The name of the file.
            size: The number of bytes, if it is known. A file that does not fit is then refused before it is sent.
            mode: The permissions. By default, a replaced file keeps its permissions, and a new file gets 0o644.
            replace: Whether an existing file is replaced.
            attributes: Your own metadata for the file: up to 4 KiB of names and values, which `stat` returns. You may
                add to this mapping until `source` is exhausted, for example to store a hash of the content.
            expected: The version (`Stat.inode`) that the existing file must have. Use it to avoid overwriting somebody
                else's change.
            parents: If True, create missing parent folders. Such a folder is removed automatically when it becomes
                empty. You may also pass a path: with `parents="/a"`, `/a` must exist, and only folders inside it are
                created.
            mtime_ns: The modification time, in nanoseconds since 1970. The default is the current time.
            progress: A function that gets the number of bytes stored so far.

        Raises:
            NoRoom: Too few file servers are up, or they lack the free space. Before it raises this error, the call
                waits for the servers to free the space of deleted and overwritten data.
            AlreadyExists: The name exists, and `replace` is False.
            OtherVersion: The `inode` of the file at `path` is not `expected`.
            TypeError: `source` is a `str` or a path.
        """
        return await self._store(
            source, NewFile(path, replace, mode, attributes, expected, parents, mtime_ns), size, progress
        )

    async def append(
        self,
        source: Source,
        path: str,
        *,
        size: int | None = None,
        mode: int | None = None,
        expected: int | None = None,
        parents: bool | str = False,
        mtime_ns: int | None = None,
        progress: Progress | None = None,
    ) -> Stat:
        """Add bytes to the end of a file, and return the new version's `Stat` once the bytes are on the disks.

        The bytes appear in one piece or not at all, even if other clients append at the same time. If the file does not
        exist, it is created with the permissions `mode`. The other arguments and the errors are those of `put`.

        An append removes the custom metadata that was stored with the file by `put(attributes=...)`.

        Raises:
            NotUpgraded: The metadata servers have not enabled this call yet.
        """
        if not self._metadata.can_share:
            await self._metadata.check_sharing()
        file = NewFile(path, True, mode, None, expected, parents, mtime_ns, is_append=True)
        return await self._store(source, file, size, progress)

    async def _store(self, source: Source, file: PutTarget, size: int | None, progress: Progress | None) -> Stat:
        """Write the bytes of a put or an append to the file servers, and commit them as `file`."""
        reader = SourceReader(source, self._metadata.keep_alive)
        if size is None and isinstance(source, bytes | bytearray | memoryview):
            size = memoryview(source).nbytes  # or the put would reserve a whole chunk
        if size is None or size <= SMALL_SIZE_MAX:
            head = await reader.read(SMALL_SIZE_MAX + 1)
            if len(head) <= SMALL_SIZE_MAX:
                stat = await self._small_files.put(head, file, progress)
                if progress is not None:
                    progress(len(head))
                return stat
            reader.give_back(head)  # the file is larger than one record of a segment, and needs chunks
        begun = await self._metadata.begin((size,), progress)
        upload = Upload(self._caller, self._metadata, begun, size, reader, progress, self._upload_window)

        def commit(written: Written) -> Awaitable[Stat]:
            return self._metadata.change(file.commit(written.inode, written.checksum, written.chunks), Stat)

        return await self._upload_then_commit(upload, begun, commit)

    async def _upload_then_commit(
        self, upload: Upload, begun: Begun, commit: Callable[[Written], Awaitable[Stat]]
    ) -> Stat:
        """Send the bytes of a begun put, and commit them. After a failure, abandon the put."""
        (inode,) = begun.inodes
        try:
            with self._upload_window:
                checksum, chunks = await upload.run()
            return await commit(Written(inode, sum(chunk.size for chunk in chunks), checksum, chunks))
        except Exception as error:
            await self._metadata.abandon(inode, error)
            raise
        except BaseException:  # the put was cancelled, and cannot await anything
            self._metadata.later(Abandon(inode))
            raise

    async def copy(
        self,
        source: str | Part,
        path: str,
        *,
        mode: int | None = None,
        replace: bool = True,
        attributes: Mapping[str, bytes] | None = None,
        expected: int | None = None,
        parents: bool | str = False,
        mtime_ns: int | None = None,
    ) -> Stat:
        """Copy the file `source` to `path` atomically, and return the `Stat` of the copy.

        The two files share their stored content, so no data is transferred. The copy gets the original's `mode` and
        `attributes`, unless you pass other values. Extended attributes (see `set_xattrs`) are always copied.

        `source` is usually a path. To copy the file only if it has not changed since you got its `Stat`, pass
        `Part(source_path, stat.inode)` instead. The other arguments are those of `put`.

        Raises:
            IsAFolder: The source or `path` is a folder.
            OtherVersion: The source, or `path`, does not have the expected version.
            NotUpgraded: The metadata servers have not enabled this call yet.
        """
        await self._metadata.check_sharing()
        file = NewFile(path, replace, mode, attributes, expected, parents, mtime_ns)
        return await self._metadata.change(file.copy_of(source), Stat)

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
        """Concatenate files into a new file at `path` atomically, and return its `Stat`. No data is copied.

        `parts` are the paths of the files to join, in order. These files are removed, since their data now belongs to
        the new file. For example, `compose(["/a", "/b"], "/a")` appends `/b` to `/a`, and removes `/b`.

        To make sure that a file has not changed since you got its `Stat`, list it as `Part(its_path, stat.inode)`. The
        other arguments are those of `put`.

        Raises:
            BadCommit: `parts` lists a file twice, or combines the result of an earlier `compose` with other files.
            FileTooLarge: The parts have too many chunks.
            OtherVersion: A part, or `path`, does not have the expected version.
        """
        file = NewFile(path, replace, mode, attributes, expected, parents, mtime_ns)
        return await self._metadata.change(file.compose(parts), Stat)

    async def get(self, path: str, sink: Writable, *, offset: int = 0, progress: Progress | None = None) -> Stat:
        """Download the file at `path` into `sink`, and return the file's `Stat`.

        All bytes come from the same version of the file, and are verified before they are written to `sink`.

        Args:
            path: The name of the file.
            sink: A buffered binary file, or any object whose `write` takes all bytes.
            offset: The position in the file at which the download begins.
            progress: A function that gets the position in the file so far.

        Raises:
            IsAFolder: The path is a folder.
            Corrupt: No copy of a chunk is intact. If no server has the chunk at all, you get `MissingChunk`.
            Replaced: The file was replaced or removed during the read, and the servers did not keep the old version.
                See `open` for when they keep it.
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
        """Open the current version of a file for reading, and return a `Reader`.

            async with await files.open("/video.mp4") as reader:
                head = await reader.read(0, 1024)

        By default, the version is *pinned*: you can read it until you close the reader, even if somebody replaces or
        removes the file meanwhile. If the version is not pinned, reads of a replaced or removed file may raise
        `Replaced`. The version is not pinned in any of these cases:

        - You pass `pin=False`, which saves two writes on the metadata servers.
        - The client's `level` is not `linearizable`.
        - The client has a read-only access key.
        """
        if pin and self._metadata.level == "linearizable":
            with suppress(Forbidden):  # a pin is a change, which the right `read` does not allow
                content = await self._metadata.change(Pin(path, reads_ranges=True), Content)
                return Reader(self._caller, self._metadata, self._read_state, path, content)
        content = await self._metadata.content(path)
        return Reader(self._caller, self._metadata, self._read_state, path, content, is_pinned=False)

    async def read(self, path: str, offset: int = 0, size: int | None = None) -> bytes:
        """Return up to `size` bytes of a file, starting at `offset`. If `size` is None, read to the end of the file.

        Raises the same errors as `get`.
        """
        small = await self._read_small(path)
        if small is not None:
            _, content = small
            return content[offset:] if size is None else content[offset : offset + size]
        async with await self.open(path) as reader:
            return await reader.read(offset, reader.stat.size if size is None else size)

    async def _read_small(self, path: str) -> tuple[Stat, bytes] | None:
        """Return the `Stat` and all bytes of a file with up to `READ_SIZE` bytes. Return None for a larger file.

        A small file needs no pin, which would cost two changes: if the file is replaced, the new version is read.
        A log may be merged again during each attempt. So a file of several chunks gives None after the first.
        """
        while True:
            content = await self._metadata.content(path)
            if content.stat.size > READ_SIZE:
                return None
            reader = Reader(self._caller, self._metadata, self._read_state, path, content, is_pinned=False)
            try:
                return content.stat, await reader.read(0, content.stat.size)
            except Replaced:
                can_pin = self._metadata.level == "linearizable"
                if can_pin and len(content.chunks) > 1:
                    return None

    async def content(self, path: str) -> Content:
        """Return a file's `Stat`, its chunks, and the servers that store each chunk.

        This does not read the file's data. Raises `IsAFolder` if `path` is a folder.

        Chunks are the pieces in which a file is stored. If a file was partly overwritten through a mounted folder, its
        chunks may still contain the old bytes. The result's attribute `ranges` then says which parts of the chunks make
        up the current file.
        """
        return await self._metadata.content(path)

    async def held(self, chunk: Chunk) -> dict[str, int | Failure]:
        """Ask each server that stores `chunk` for the checksum of its copy.

        The result maps each server to its checksum, or to the failure of that request.
        """
        message = ReadChecksums(chunk=chunk.chunk)
        asked = [(each, self._caller.ask(Ref(each), message, CHECKSUMS_TIMEOUT_S)) for each in chunk.servers]
        held: dict[str, int | Failure] = {}
        for server, answer in asked:
            try:
                held[server] = seal_crc(unpack_checksums(await answer))
            except Failure as error:
                held[server] = error
        return held

    async def read_copies(self, chunk: Chunk) -> dict[str, int | Failure]:
        """Read every copy of a chunk completely.

        The result maps each server to the checksum of the bytes that were read, or to the failure of that read.
        """
        return {server: await self._read_copy(chunk, server) for server in chunk.servers}

    async def _read_copy(self, chunk: Chunk, server: str) -> int | Failure:
        checksums: tuple[int, ...] = ()
        for offset in range(0, chunk.size, READ_SIZE):
            size = min(READ_SIZE, chunk.size - offset)
            message = ReadChunk(chunk=chunk.chunk, offset=offset, size=size)
            try:
                piece = await self._caller.ask(Ref(server), message, CHECKSUMS_TIMEOUT_S)
            except Failure as error:
                return error
            checksums += block_checksums(piece.content)
        return seal_crc(checksums)

    # --- names
    async def stat(self, path: str, follow: bool = True) -> Stat:
        """Return the `Stat` of the file, folder or link at a path. With `follow`, a symbolic link is followed."""
        return await self._metadata.query(GetStat(path, follow), Stat)

    async def list(self, path: str = "/", after: str = "") -> AsyncIterator[Stat]:
        """Yield the `Stat` of each entry of a folder, sorted by the bytes of the names.

        If `path` is a file, yield only the `Stat` of that file.

        If you pass `after`, only the names that sort after it are listed. No entry with that name needs to exist. If
        the listing cannot be completed, an error is raised; it is never cut short silently.
        """
        while True:
            page = await self._metadata.query(GetPage(path, after), Page)
            for item in page.items:
                yield item
            if not page.more:
                return
            after = page.items[-1].name

    async def keys(self, path: str, prefix: str = "", after: str = "", delimiter: str = "", limit: int = 1_000) -> Page:
        """Return one page of the paths below a folder, sorted as S3 sorts its keys.

        The paths are called keys. The page has at most `limit` keys, which begin with `prefix` and sort after `after`.
        If the page's attribute `more` is true, call again with the last key as `after`.

        Pass `delimiter="/"` to list only one level. For example, with `prefix="a/"`, the keys `a/b/x` and `a/b/y` are
        then listed as a single folder.

        If a file name has control characters or invalid UTF-8, its key has Unicode private-use characters in their
        place. zactor's S3 gateway shows such names in the same way.
        """
        query = GetKeys(path, prefix.encode(), after.encode(), delimiter.encode(), limit)
        return await self._metadata.query(query, Page)

    async def mkdir(self, path: str, parents: bool = False, mode: int = 0o755) -> None:
        """Make a folder. Raises `AlreadyExists` if the name exists.

        With `parents=True`, missing parent folders are made too, and an existing folder is not an error.
        """
        await self._metadata.change(MakeFolder(path, parents, mode), Done)

    async def symlink(self, path: str, target: str) -> None:
        """Create a symbolic link at `path` that points to `target`.

        `target` need not exist. Raises `AlreadyExists` if `path` exists.
        """
        await self._metadata.change(MakeLink(path, target), Done)

    async def hard_link(self, source: str, path: str, *, replace: bool = False) -> Stat:
        """Create a hard link at `path` to the file or symbolic link `source`, and return its `Stat`.

        Bytes that you `append` under one name are visible under all names of the file. In contrast, `put` stores a new
        file under one name, and the other names keep the old content.

        Raises:
            AlreadyExists: `path` exists, and `replace` is False.
            IsAFolder: The source or `path` is a folder.
            TooManyLinks: The file already has 10,000 hard links, which is the limit.
            NotUpgraded: The metadata servers have not enabled this call yet.
        """
        await self._metadata.check_format()
        return await self._metadata.change(MakeHardLink(source, path, replace), Stat)

    async def remove(self, path: str) -> None:
        """Remove a file, a link, or an empty folder. Raises `NotEmpty` if the folder has entries."""
        await self._metadata.change(Remove(path), Done)

    async def rename(self, path: str, to: str, replace: bool = True) -> None:
        """Rename the file or folder `path` to `to`, atomically.

        If both paths are hard links to the same file, `path` is removed. This differs from `os.rename`, which keeps
        both names in that case.

        Raises:
            AlreadyExists: `to` exists, and `replace` is False.
            IsAFolder: A file would replace a folder. If a folder would replace a file, you get `NotAFolder`.
            NotEmpty: A folder would replace a folder that has entries.
            Loop: A folder would be moved into itself, or into one of its subfolders.
        """
        await self._metadata.change(Rename(path, to, replace), Done)

    async def chmod(self, path: str, mode: int) -> None:
        """Set the permissions of a file or folder. zactor stores them, but does not enforce them."""
        await self._metadata.change(SetMode(path, mode), Done)

    async def set_time(self, path: str, mtime_ns: int) -> None:
        """Set the modification time of a file or folder, in nanoseconds since 1970."""
        await self._metadata.change(SetTime(path, mtime_ns), Done)

    async def set_xattrs(self, path: str, values: Mapping[bytes, bytes | None]) -> Stat:
        """Set extended attributes of a file or folder, and return its `Stat`.

        `values` maps the names of attributes to their new values. To remove an attribute, give it the value None.

        Raises:
            BadPath: A name does not begin with `user.`, or has more than 255 bytes.
            AttributesTooLarge: All names and values together would have more than 4 KiB.
            NotUpgraded: The metadata servers have not enabled this call yet.
        """
        await self._metadata.check_format()
        found = await self._metadata.latest(GetStat(path), Stat)
        return await self._metadata.change(SetXattrs(Guard(), found.id, tuple(values.items())), Stat)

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
        """Make an empty file, and return its `Stat`. The arguments and errors are those of `put`."""
        file = NewFile(path, replace, mode, attributes, expected, parents, mtime_ns)
        return await self._metadata.change(file.create(), Stat)

    def change(self, operations: Sequence[Operation]) -> Awaitable[Outcomes]:
        """Make up to 1,024 changes in one request. They are made in order, and each exactly once.

        The classes for `operations` are in `nodes.files.operations`. The request is sent at once. Await the result to
        get one outcome for each change. The outcome of a refused change is `Denied`. A refusal does not stop the later
        changes. But if the server cannot read the request, as for a path of over 4,096 characters, it refuses them all.
        """
        return self._metadata.change_all(operations)

    # --- snapshots
    async def snapshot(self, path: str, name: str) -> Snapshot:
        """Take an atomic snapshot of a folder, and return a `Snapshot`.

        The read-only copy of the folder is at `Snapshot.path`.

        Raises:
            AlreadyExists: There is a snapshot with this name.
            NotAFolder: The path is a file.
            TooMany: The file system has 1,000 snapshots.
            NotUpgraded: The metadata servers have not enabled this call yet.
        """
        await self._metadata.check_sharing()
        await self._metadata.change(TakeSnapshot(path, name), Done)
        try:
            return await self._completed_snapshot(name)
        except NOT_APPLIED as error:
            raise OutcomeUnknown(
                f"the snapshot {name} is begun, and goes on when the log takes changes: {error}"
            ) from error

    async def _completed_snapshot(self, name: str) -> Snapshot:
        retries = RetryBudget(self._caller, pause_s_max=SNAPSHOT_POLL_S)
        last = None
        while found := (await self._metadata.latest(GetSnapshots(name), Snapshots)).items:
            if found[0].is_complete:
                if self._metadata.level == "session":  # so that later answers have the snapshot
                    await self._metadata.change_all(())
                return found[0]
            if found != last:
                last = found
                retries.progress()
            await retries.pause(Unavailable("it makes no progress"))
        raise NotFound(f"the snapshot {name} was removed before it was complete")

    async def snapshots(self) -> Sequence[Snapshot]:
        """Return all snapshots, the oldest first."""
        return (await self._metadata.query(GetSnapshots(), Snapshots)).items

    async def remove_snapshot(self, name: str) -> None:
        """Remove the snapshot `name`. Raises `NotFound` if there is no such snapshot.

        The space of its files is freed in the background, unless other files share their content.
        """
        await self._metadata.check_sharing()
        await self._metadata.change(RemoveSnapshot(name), Done)

    # --- the whole file system
    async def usage(self) -> Usage:
        """Return the total size of all files. Content that several files share counts once."""
        return await self._metadata.query(GetUsage(), Usage)

    async def shares(self, path: str) -> Shares:
        """Return how many bytes of a file belong to it alone, and how many it shares with other files, such as copies.

        If `path` is a folder, the result covers the files directly in that folder. The result has these attributes:

        - `own` is the number of bytes that are not shared.
        - `shared` is a dict with one entry for each piece of content that is shared. The key is the id (inode) of the
          piece, and the value is its size in bytes.
        """
        own = 0
        shared: dict[int, int] = {}
        cursor = b""
        while True:
            found = await self._metadata.query(GetShares(path, cursor), Shares)
            own += found.own
            shared |= found.shared
            cursor = found.cursor
            if not cursor:
                return Shares(own, shared, b"")

    async def space(self) -> Space:
        """Return the capacity and the free space of each file server, and the numbers of files and folders."""
        # `GetProblems` waits until a new leader has surveyed all servers. `GetSpace` does not wait, since puts use it.
        await self._metadata.query(GetProblems(limit=1), Problems)
        return await self._metadata.query(GetSpace(), Space)

    async def health(self) -> Health:
        """Return the state of each file server, and the number of chunks that have too few copies."""
        return await self._metadata.health()

    async def problems(self) -> AsyncIterator[Problem]:
        """Yield a `Problem` for each chunk that has too few copies.

        Copies on servers that are down are not counted. Each `Problem` includes the path of the chunk's file.
        """
        cursor = ""
        while True:
            found = await self._metadata.query(GetProblems(cursor), Problems)
            for problem in found.problems:
                yield problem
            if not found.cursor:
                return
            cursor = found.cursor

    # --- the session
    def follow(self, metadata: Sequence[Ref[Any]]) -> None:
        """Give the client the new list of the metadata server's replicas. Reads and uploads in progress continue.

        If your actor declares its link to the metadata servers with `follow=True`, it gets the message `LinkChanged`
        when the replicas change. Call this method from the handler of that message.
        """
        self._metadata.follow(metadata)

    async def renew(self) -> None:
        """Keep the client's session alive, so that the files that it has opened stay readable.

        `Files` and `AsyncFiles` call this method for you every 2 s.

        The call also frees disk space that the client no longer needs:

        - The space of cancelled uploads.
        - If the client is idle, the space that it had reserved for future uploads of small files.
        """
        await self._metadata.renew()
        await self._small_files.rest()
        await self._metadata.catch_up()

    async def close(self) -> None:
        """End the client's session. Unfinished calls of `put` fail, and the space that they have used is freed."""
        self._small_files.clear()
        await self._metadata.close()


class _Target(msgspec.Struct, frozen=True):
    """The `PutTarget` of a `StoreFile`. Its guard is made at the commit, since locks may be lost during the upload."""

    change: StoreFile
    guard: Callable[[], Guard]

    def create(self) -> StoreFile:
        return msgspec.structs.replace(self.change, guard=self.guard())

    def commit(self, inode: int, checksum: int, chunks: tuple[SealedChunk, ...]) -> StoreFile:
        written = Written(inode, sum(chunk.size for chunk in chunks), checksum, chunks)
        return msgspec.structs.replace(self.change, guard=self.guard(), written=written)


class IdClient:
    """Stores and reads content by id, for a mount, with the session of a client. `metadata` takes other requests."""

    def __init__(self, files: FilesClient) -> None:
        self.metadata = files._metadata
        self._files = files

    async def store(
        self, source: Source, size: int, change: StoreFile, guard: Callable[[], Guard], progress: Progress
    ) -> Stat:
        """Put `source`, and make `change` with that content."""
        return await self._files._store(source, _Target(change, guard), size, progress)

    async def upload(
        self, source: Source, begun: Begun, size_max: int, commit: Callable[[Written], Awaitable[Stat]]
    ) -> Stat:
        """Send at most `size_max` bytes to a begun put, and `commit` them. A chunk is begun even with little room."""
        files = self._files
        reader = SourceReader(source, self.metadata.keep_alive)
        window = files._upload_window
        upload = Upload(files._caller, self.metadata, begun, size_max, reader, None, window, may_be_shorter=True)
        return await files._upload_then_commit(upload, begun, commit)

    async def open(self, era: int, lasting_id: int, version: int | None, *, pin: bool) -> tuple[Found, Reader]:
        """Open a version of a file, or with None the present one. Raises `FileGone`."""
        if pin:
            try:
                found = await self.metadata.change(PinFile(Guard(era), lasting_id, version, reads_ranges=True), Found)
            except Forbidden:  # a pin is a change, which the right `read` does not allow
                return await self.open(era, lasting_id, version, pin=False)
        else:
            found = await self.metadata.query(GetFile(era, lasting_id, version, reads_ranges=True), Found)
        stat = found.stat
        assert stat is not None, "a missing file is refused"
        files = self._files
        again = PinFile(Guard(found.era), lasting_id, stat.inode, reads_ranges=True)
        content = Content(stat, found.chunks, found.ranges)
        reader = Reader(files._caller, self.metadata, files._read_state, stat.name, content, is_pinned=pin, by_id=again)
        return found, reader
