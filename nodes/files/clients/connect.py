"""Clients for programs outside a topology: `Files` for blocking code, and `AsyncFiles` for asyncio.

Both classes find the running topology, and wrap a `FilesClient`. Background tasks renew the session, so an open reader
may stay unread for any time, and follow the metadata server when its replicas change.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Self, TypeAlias, TypeVar

import msgspec

from zactor.clients.blocking import AsyncClient, Client, ClientClosed
from zactor.errors import Failure, UserError
from zactor.live.home.discovery import find_running
from zactor.live.home.folders import Home
from zactor.message import Ref
from zactor.replication.messages import Level

from ..messages import SMALL_SIZE_MAX
from ..operations import Chunk, Content, Operation, Outcome, Part, Problem, Snapshot, Space, Stat, Usage
from . import trees
from .client import FilesClient, Reader, Writable
from .metadata import RENEW_S
from .source import Source
from .upload import Progress

A = TypeVar("A")

KIND = "files.metadata"


LIST_AT_ONCE = 1_000
"""The most items of a listing that one call to the client's thread fetches."""


class AsyncFiles:
    """Connects to the file system of a running topology. `async with` gives a `FilesClient`:

        async with AsyncFiles("disk") as files:
            await files.put(b"hello", "/a.txt")
            names = [item.name async for item in files.list("/")]

    Args:
        topology: The name or the file of the topology. You may omit it if only one topology is running.
        node: The metadata server, if the topology has several file systems.
        level: The consistency level of metadata reads; see `FilesClient`.
        bound_s: How many seconds out of date the metadata may be at the level `bounded`.

    Raises:
        UserError: The topology is not running, or has no such metadata server. Also raised if the topology has several
            file systems and you did not pass `node`.
    """

    def __init__(
        self,
        topology: str | os.PathLike[str] | Home | None = None,
        *,
        node: str | None = None,
        level: Level = "linearizable",
        bound_s: float = 0.0,
    ) -> None:
        self._home = _home(topology)
        self._node = node
        self._level: Level = level
        self._bound_s = bound_s
        self._client = AsyncClient(self._home)

    async def __aenter__(self) -> FilesClient:
        await self._client.__aenter__()
        try:
            self._session = _Session(self._client, self._node, self._level, self._bound_s)
        except BaseException:
            await self._client.close()
            raise
        return self._session.files

    async def __aexit__(self, *_error: object) -> None:
        try:
            await self._session.close()
        finally:
            await self._client.close()


class Files:
    """A blocking client of the file system of a running topology. `close` it, or use `with`:

        with Files("disk") as files:
            files.put(b"hello", "/notes/a.txt", parents=True)
            print(files.read("/notes/a.txt"), [item.name for item in files.list("/notes")])

    The methods have the same arguments and errors as the async methods of the same names in `FilesClient`. The
    attribute `topology` is the name of the topology.

    Several threads may use the client at once. Transfers run in a background thread. So if you pass a file object or a
    `progress` function to `put` or `get`, it is used from that thread.

    Args:
        topology: The name or the file of the topology. You may omit it if only one topology is running.
        node: The metadata server, if the topology has several file systems.
        level: The consistency level of metadata reads; see `FilesClient`.
        bound_s: How many seconds out of date the metadata may be at the level `bounded`.
        may_block: Allow calls from a thread that runs an asyncio event loop, although each call blocks that loop.
            `zactor.Client` has the same argument.

    Raises:
        UserError: The topology is not running, or has no such metadata server. Also raised if the topology has several
            file systems and you did not pass `node`.
    """

    def __init__(
        self,
        topology: str | os.PathLike[str] | Home | None = None,
        *,
        node: str | None = None,
        level: Level = "linearizable",
        bound_s: float = 0.0,
        may_block: bool = False,
    ) -> None:
        home = _home(topology)
        self.topology = home.name
        self._client = Client(home, may_block=may_block)

        async def connect(client: AsyncClient) -> _Session:
            return _Session(client, node, level, bound_s)

        try:
            self._session = self._client.run(connect)
        except BaseException:
            self._client.close()
            raise
        self._files = self._session.files

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """End the session and disconnect. Calls in other threads fail."""
        try:
            with suppress(ClientClosed):
                self._client.run(lambda _client: self._session.close())
        finally:
            self._client.close()

    def run(self, work: Callable[[FilesClient], Coroutine[Any, Any, A]]) -> A:
        """Call the async function `work`, wait until it has finished, and return its result.

        `work` gets the underlying `FilesClient` as its argument, and runs in this object's background thread.
        """
        return self._client.run(lambda _client: work(self._files))

    # --- content
    def put(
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
        """Store bytes, a binary file or an iterator of bytes as a file, atomically. See `FilesClient.put`."""
        return self.run(
            lambda files: files.put(
                source, path, size=size, mode=mode, replace=replace, attributes=attributes, expected=expected,
                parents=parents, mtime_ns=mtime_ns, progress=progress,
            )
        )  # fmt: skip

    def append(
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
        """Add bytes to the end of a file, atomically. See `FilesClient.append`."""
        return self.run(
            lambda files: files.append(
                source, path, size=size, mode=mode, expected=expected, parents=parents, mtime_ns=mtime_ns,
                progress=progress,
            )
        )  # fmt: skip

    def compose(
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
        """Join files into one new file, without copying a byte. See `FilesClient.compose`."""
        return self.run(
            lambda files: files.compose(
                parts, path, mode=mode, replace=replace, attributes=attributes, expected=expected, parents=parents,
                mtime_ns=mtime_ns,
            )
        )  # fmt: skip

    def get(self, path: str, sink: Writable, *, offset: int = 0, progress: Progress | None = None) -> Stat:
        """Download the file at `path` into the binary file `sink`, and return its `Stat`. See `FilesClient.get`."""
        return self.run(lambda files: files.get(path, sink, offset=offset, progress=progress))

    def open(self, path: str) -> FileReader:
        """Open the present version of a file for reading. That version stays readable until you close the reader."""
        return FileReader(self, self.run(lambda files: files.open(path)))

    def read(self, path: str, offset: int = 0, size: int | None = None) -> bytes:
        """Return up to `size` bytes of a file, starting at `offset`. If `size` is None, read to the end of the file.

        See `FilesClient.read`.
        """
        return self.run(lambda files: files.read(path, offset, size))

    def content(self, path: str) -> Content:
        """Return a file's `Stat`, its chunks, and the servers that store each chunk.

        This does not read the file's data. Raises `IsAFolder` if `path` is a folder.
        """
        return self.run(lambda files: files.content(path))

    def held(self, chunk: Chunk) -> dict[str, int | Failure]:
        """Ask each server that stores `chunk` for the checksum of its copy.

        The result maps each server to its checksum, or to the failure of that request.
        """
        return self.run(lambda files: files.held(chunk))

    # --- names
    def stat(self, path: str, follow: bool = True) -> Stat:
        """Return the `Stat` of a file, folder or link.

        With `follow`, a symbolic link is followed. Raises `NotFound`.
        """
        return self.run(lambda files: files.stat(path, follow))

    def list(self, path: str = "/", after: str = "") -> Iterator[Stat]:
        """Yield the `Stat` of each entry of a folder, sorted by the bytes of the names.

        If you pass `after`, only the names that sort after it are listed.
        """
        return self._iterate(lambda files: files.list(path, after))

    def mkdir(self, path: str, parents: bool = False, mode: int = 0o755) -> None:
        """Make a folder. Raises `AlreadyExists` if the name exists.

        With `parents=True`, missing parent folders are made too, and an existing folder is not an error.
        """
        self.run(lambda files: files.mkdir(path, parents, mode))

    def symlink(self, path: str, target: str) -> None:
        """Create a symbolic link at `path` that points to `target`.

        `target` need not exist. Raises `AlreadyExists` if `path` exists.
        """
        self.run(lambda files: files.symlink(path, target))

    def hard_link(self, source: str, path: str, *, replace: bool = False) -> Stat:
        """Create a hard link at `path` to the file `source`. See `FilesClient.hard_link`."""
        return self.run(lambda files: files.hard_link(source, path, replace=replace))

    def remove(self, path: str) -> None:
        """Remove a file, a link, or an empty folder.

        Raises `NotFound` if `path` does not exist, and `NotEmpty` if it is a folder that has entries.
        """
        self.run(lambda files: files.remove(path))

    def rename(self, path: str, to: str, replace: bool = True) -> None:
        """Rename a file or folder in one step, as rename(2) does. See `FilesClient.rename`."""
        self.run(lambda files: files.rename(path, to, replace))

    def chmod(self, path: str, mode: int) -> None:
        """Set the permissions of a file or folder. zactor stores them, but does not enforce them."""
        self.run(lambda files: files.chmod(path, mode))

    def set_time(self, path: str, mtime_ns: int) -> None:
        """Set the modification time of a file or folder, in nanoseconds since 1970."""
        self.run(lambda files: files.set_time(path, mtime_ns))

    def set_xattrs(self, path: str, values: Mapping[bytes, bytes | None]) -> Stat:
        """Set extended attributes of a file or folder, and return its `Stat`.

        To remove an attribute, give it the value None. See `FilesClient.set_xattrs`.
        """
        return self.run(lambda files: files.set_xattrs(path, values))

    def create(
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
        return self.run(
            lambda files: files.create(
                path, replace, mode, attributes=attributes, expected=expected, parents=parents, mtime_ns=mtime_ns
            )
        )

    def change(self, operations: Sequence[Operation]) -> Sequence[Outcome]:
        """Make several changes in one request, and return the outcome of each. See `FilesClient.change`."""

        async def change(files: FilesClient) -> Sequence[Outcome]:
            return await files.change(operations)

        return self.run(change)

    # --- snapshots
    def snapshot(self, path: str, name: str) -> Snapshot:
        """Take a snapshot of a folder, and return a `Snapshot`.

        The read-only copy of the folder is at `Snapshot.path`. See `FilesClient.snapshot`.
        """
        return self.run(lambda files: files.snapshot(path, name))

    def snapshots(self) -> Sequence[Snapshot]:
        """Return all snapshots, the oldest first."""
        return self.run(lambda files: files.snapshots())

    def remove_snapshot(self, name: str) -> None:
        """Remove the snapshot `name`. Raises `NotFound` if there is no such snapshot.

        The space of its files is freed in the background, unless other files share their content.
        """
        self.run(lambda files: files.remove_snapshot(name))

    # --- the whole file system
    def usage(self) -> Usage:
        """Return the total size of all files. Content that several files share counts once."""
        return self.run(lambda files: files.usage())

    def space(self) -> Space:
        """Return the capacity and the free space of each file server, and the numbers of files and folders."""
        return self.run(lambda files: files.space())

    def problems(self) -> Iterator[Problem]:
        """Yield a `Problem` for each chunk that has too few copies.

        Copies on servers that are down are not counted. Each `Problem` includes the path of the chunk's file.
        """
        return self._iterate(lambda files: files.problems())

    # --- folders
    def copy(self, source: str, to: str, *, progress: Progress | None = None) -> Stat:
        """Copy a file atomically, with its attributes, and return the `Stat` of the copy.

        The two files share their stored content. A replaced file keeps its mode, and a new file gets the source's.
        """
        return self.run(lambda files: trees.copy(files, source, to, progress=progress))

    def copy_tree(self, source: str, to: str, *, progress: trees.TreeProgress | None = None) -> trees.TreeReport:
        """Copy a file, or a folder with its whole content, to the name `to`. Links are copied as links.

        If a file cannot be copied, the other files are still copied. The returned report lists each such path with its
        error in `problems`. `progress` is called with the numbers of files and bytes copied so far. Raises `BadPath` if
        you try to copy a folder into itself.
        """
        return self.run(lambda files: trees.copy_tree(files, source, to, progress=progress))

    def put_tree(
        self, local: Path, path: str, *, resume: bool = False, progress: trees.TreeProgress | None = None
    ) -> trees.TreeReport:
        """Upload the local file or folder `local` to `path`. Links are kept, and modes are set as by `cp`.

        Return a report, as `copy_tree` does. With `resume=True`, skip the files that are already stored with the same
        size and checksum.
        """
        return self.run(lambda files: trees.put_tree(files, local, path, resume=resume, progress=progress))

    def get_tree(
        self, path: str, local: Path, *, resume: bool = False, progress: trees.TreeProgress | None = None
    ) -> trees.TreeReport:
        """Download the file or folder `path` to the local path `local`. Links are kept, and modes are set as by `cp`.

        Return a report, as `copy_tree` does. `resume=True` has two effects:

        - Files that already exist locally with the same size and checksum are skipped.
        - A partly downloaded file is continued where it stopped, if the interrupted call also had `resume=True`.
        """
        return self.run(lambda files: trees.get_tree(files, path, local, resume=resume, progress=progress))

    def remove_tree(self, path: str) -> int:
        """Remove a file, or a folder with its contents. Return how many entries were removed. Raises `NotFound`."""
        return self.run(lambda files: trees.remove_tree(files, path))

    def walk(self, path: str) -> Iterator[tuple[str, Stat]]:
        """Yield `path` and all paths below it, each with its `Stat`.

        A folder comes before its entries. Links are not followed.
        """
        return self._iterate(lambda files: trees.walk(files, path))

    def _iterate(self, begin: Callable[[FilesClient], AsyncIterator[A]]) -> Iterator[A]:
        """Yield the items of an async iterator, fetched in batches, since a call to the client's thread is slow."""
        items = begin(self._files)
        while batch := self.run(lambda _files: _next_batch(items)):
            yield from batch


class FileReader:
    """Reads one version of a file, even if the file is replaced or removed. Call `close`, or use `with`.

    The attribute `stat` describes the version.
    """

    def __init__(self, files: Files, reader: Reader) -> None:
        self.stat = reader.stat
        self._files = files
        self._reader = reader

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def read(self, offset: int, size: int) -> bytes:
        """Return up to `size` verified bytes from `offset` on; b"" behind the end. Raises what `Files.get` raises."""
        return self._files.run(lambda _files: self._reader.read(offset, size))

    def close(self) -> None:
        """Release the version, so that its chunks can be freed."""
        self._files.run(lambda _files: self._reader.close())


async def _next_batch(items: AsyncIterator[A]) -> Sequence[A]:
    taken = []
    async for item in items:
        taken.append(item)
        if len(taken) == LIST_AT_ONCE:
            break
    return taken


async def keep_renewing(files: FilesClient) -> None:
    """Renew the session of a client every `RENEW_S` seconds, until the task is cancelled."""
    while True:
        await asyncio.sleep(RENEW_S)
        try:
            await files.renew()
        except Failure:  # the next request fails likewise, and tells its caller
            continue


_Target: TypeAlias = tuple[str, int | None, bool | str]
"""The arguments `path`, `mode` and `parents`, which all appends of a group have in common."""


class _AppendGroup(msgspec.Struct):
    """The bytes of some appends, in order, and the task that appends all of them as one."""

    content: bytearray
    task: asyncio.Task[Stat]


class GatheringClient(FilesClient):
    """A `FilesClient` in which small appends to one file that begin in the same turn of the event loop travel together.

    Many tasks or threads that write one log then cost one chunk and one commit, and not one each. They succeed or fail
    together, with the same `Stat`. An append that comes alone does not wait. An actor has no tasks, and cannot do this.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._groups: dict[_Target, _AppendGroup] = {}  # the groups that still take appends
        self._tasks: set[asyncio.Task[Stat]] = set()  # the event loop keeps no task alive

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
        """Add bytes to the end of a file, atomically. See `FilesClient.append`."""
        is_plain = expected is None and mtime_ns is None and progress is None
        if not (is_plain and isinstance(source, bytes) and len(source) <= SMALL_SIZE_MAX):
            return await super().append(
                source, path, size=size, mode=mode, expected=expected, parents=parents, mtime_ns=mtime_ns,
                progress=progress,
            )  # fmt: skip
        target = (path, mode, parents)
        group = self._groups.get(target)
        if group is None or len(group.content) + len(source) > SMALL_SIZE_MAX:
            content = bytearray()
            group = _AppendGroup(content, asyncio.create_task(self._send(target, content)))
            self._groups[target] = group
            self._tasks.add(group.task)
            group.task.add_done_callback(self._forget)
        group.content += source
        return await asyncio.shield(group.task)  # the cancellation of one caller must not reach the others

    async def _send(self, target: _Target, content: bytearray) -> Stat:
        """Append the bytes of a group. The task begins in the next turn, and from then on the group takes no more."""
        self._groups.pop(target, None)  # a later group of the same target begins in this turn, too
        path, mode, parents = target
        return await super().append(bytes(content), path, mode=mode, parents=parents)

    def _forget(self, task: asyncio.Task[Stat]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # all callers may have been cancelled; any other caller raises the error itself


@asynccontextmanager
async def files_of(client: AsyncClient) -> AsyncIterator[FilesClient]:
    """Give a `FilesClient` for the only file system of a connected client's topology. Raises `UserError`."""
    session = _Session(client, None, "linearizable", 0.0)
    try:
        yield session.files
    finally:
        await session.close()


class _Session:
    """A `FilesClient`, with the tasks that renew its session and follow the replicas of the metadata server.

    The constructor raises `UserError` unless it finds exactly one metadata server.
    """

    def __init__(self, client: AsyncClient, node: str | None, level: Level, bound_s: float) -> None:
        # `node` may be of a user's own kind, and may name a single replica, such as `metadata/0`.
        named = node and node.partition("/")[0]
        hint = f"of kind {KIND}; add such a node and some file servers to the topology"
        first, *_ = client.replicas("file system", hint, lambda each: each.kind == KIND or each.node == named, named)
        self._client = client
        self._node = node or first.name.partition("/")[0]
        self.files: FilesClient = GatheringClient(client, self._replicas(), level=level, bound_s=bound_s)
        self._tasks = [asyncio.create_task(keep_renewing(self.files)), asyncio.create_task(self._follow())]

    def _replicas(self) -> list[Ref[Any]]:
        return [Ref(name) for name in self._client.names(self._node)]

    async def _follow(self) -> None:
        """Give the client the present replicas whenever the address book changes."""
        while True:
            with suppress(UserError):  # while the node is not in the topology, its old replicas are asked
                self.files.follow(self._replicas())
            await self._client._new_book.wait()

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await self.files.close()


def _home(topology: str | os.PathLike[str] | Home | None) -> Home:
    if isinstance(topology, Home):
        return topology
    written = None if topology is None else os.fspath(topology)
    return find_running(written, None, "its NAME or its FILE")[0]
