"""The file system of a running topology for any program: `Files` for plain code, `AsyncFiles` for asyncio.

    with Files("quickstart") as files:
        files.put(open("report.pdf", "rb"), "/docs/report.pdf")

Both keep the session alive, so a reader may lie unread for as long as one likes.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

from zactor.clients.blocking import AsyncClient, Client
from zactor.errors import Failure, UserError
from zactor.home.folders import Home, find_running
from zactor.replication.messages import Level

from ..operations import Chunk, Content, Operation, Outcome, Part, Problem, Space, Stat
from . import trees
from .client import FilesClient, Reader, Writable
from .metadata import RENEW_S
from .source import Source
from .upload import Progress

A = TypeVar("A")

KIND = "files.metadata"

LIST_AT_ONCE = 1_000
"""Items that one call to the client's thread fetches."""


class AsyncFiles:
    """`async with AsyncFiles("quickstart") as files` gives a `FilesClient`.

    `topology` is its name or its file, None for the only one that runs. `node` is its metadata server; it has to be
    said when there are several. `level` and `bound_s` are as for `FilesClient`. Raises UserError, also when
    nothing runs.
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
        self._level, self._bound_s = level, bound_s
        self._client = AsyncClient(self._home)
        self._files: FilesClient | None = None
        self._renewing: asyncio.Task[None] | None = None

    async def __aenter__(self) -> FilesClient:
        await self._client.__aenter__()
        try:
            files = self._files = await _join(self._client, self._home, self._node, self._level, self._bound_s)
        except BaseException:
            await self._client.close()
            raise
        self._renewing = asyncio.get_running_loop().create_task(keep_renewing(files))
        return files

    async def __aexit__(self, *_error: object) -> None:
        if self._renewing is not None:
            self._renewing.cancel()
        try:
            if self._files is not None:
                await self._files.close()
        finally:
            await self._client.close()


class Files:
    """The client for code without asyncio: the methods of `FilesClient` and of `folders`, which block here.

    It may be used from several threads at once. What a source or a sink does is done in the client's thread. `close`
    it, or use `with`. `may_block` is as for `zactor.Client`; `topology` is the name of the one that it talks to.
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
        self._renewing: asyncio.Task[None] | None = None
        try:
            self._files = self._client.run(lambda client: self._enter(client, home, node, level, bound_s))
        except BaseException:
            self._client.close()
            raise

    async def _enter(
        self, client: AsyncClient, home: Home, node: str | None, level: Level, bound_s: float
    ) -> FilesClient:
        files = await _join(client, home, node, level, bound_s)
        self._renewing = asyncio.get_running_loop().create_task(keep_renewing(files))
        return files

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """End the session and leave. What is in progress in other threads fails."""
        try:
            self.run(self._leave)
        finally:
            self._client.close()

    async def _leave(self, files: FilesClient) -> None:
        if self._renewing is not None:
            self._renewing.cancel()
        await files.close()

    def run(self, work: Callable[[FilesClient], Coroutine[Any, Any, A]]) -> A:
        """Run a coroutine function of the `FilesClient`, in the client's thread, and wait for it."""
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
        """As `FilesClient.put`."""
        return self.run(
            lambda files: files.put(
                source, path, size=size, mode=mode, replace=replace, attributes=attributes, expected=expected,
                parents=parents, mtime_ns=mtime_ns, progress=progress,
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
        """As `FilesClient.compose`."""
        return self.run(
            lambda files: files.compose(
                parts, path, mode=mode, replace=replace, attributes=attributes, expected=expected, parents=parents,
                mtime_ns=mtime_ns,
            )
        )  # fmt: skip

    def get(self, path: str, sink: Writable, *, offset: int = 0, progress: Progress | None = None) -> Stat:
        """As `FilesClient.get`."""
        return self.run(lambda files: files.get(path, sink, offset=offset, progress=progress))

    def open(self, path: str) -> FileReader:
        """Begin to read a file: its content stays as it is now until the reader is closed."""
        return FileReader(self, self.run(lambda files: files.open(path)))

    def read(self, path: str, offset: int = 0, size: int | None = None) -> bytes:
        """As `FilesClient.read`."""
        return self.run(lambda files: files.read(path, offset, size))

    def content(self, path: str) -> Content:
        """As `FilesClient.content`."""
        return self.run(lambda files: files.content(path))

    def held(self, chunk: Chunk) -> dict[str, int | Failure]:
        """As `FilesClient.held`."""
        return self.run(lambda files: files.held(chunk))

    # --- names
    def stat(self, path: str, follow: bool = True) -> Stat:
        """As `FilesClient.stat`."""
        return self.run(lambda files: files.stat(path, follow))

    def list(self, path: str = "/", after: str = "") -> Iterator[Stat]:
        """As `FilesClient.list`."""
        return self._each(lambda files: files.list(path, after))

    def mkdir(self, path: str, parents: bool = False, mode: int = 0o755) -> None:
        """As `FilesClient.mkdir`."""
        self.run(lambda files: files.mkdir(path, parents, mode))

    def symlink(self, path: str, target: str) -> None:
        """As `FilesClient.symlink`."""
        self.run(lambda files: files.symlink(path, target))

    def remove(self, path: str) -> None:
        """As `FilesClient.remove`."""
        self.run(lambda files: files.remove(path))

    def rename(self, path: str, to: str, replace: bool = True) -> None:
        """As `FilesClient.rename`."""
        self.run(lambda files: files.rename(path, to, replace))

    def chmod(self, path: str, mode: int) -> None:
        """As `FilesClient.chmod`."""
        self.run(lambda files: files.chmod(path, mode))

    def set_time(self, path: str, mtime_ns: int) -> None:
        """As `FilesClient.set_time`."""
        self.run(lambda files: files.set_time(path, mtime_ns))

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
        """As `FilesClient.create`."""
        return self.run(
            lambda files: files.create(
                path, replace, mode, attributes=attributes, expected=expected, parents=parents, mtime_ns=mtime_ns
            )
        )

    def change(self, operations: Sequence[Operation]) -> Sequence[Outcome]:
        """As `FilesClient.change`."""

        async def change(files: FilesClient) -> Sequence[Outcome]:
            return await files.change(operations)

        return self.run(change)

    # --- the whole
    def space(self) -> Space:
        """As `FilesClient.space`."""
        return self.run(lambda files: files.space())

    def problems(self) -> Iterator[Problem]:
        """As `FilesClient.problems`."""
        return self._each(lambda files: files.problems())

    # --- folders
    def copy(self, source: str, to: str, *, progress: Progress | None = None) -> Stat:
        """As `folders.copy`."""
        return self.run(lambda files: trees.copy(files, source, to, progress=progress))

    def copy_tree(self, source: str, to: str, *, progress: trees.TreeProgress | None = None) -> trees.TreeReport:
        """As `folders.copy_tree`."""
        return self.run(lambda files: trees.copy_tree(files, source, to, progress=progress))

    def put_tree(
        self, local: Path, path: str, *, resume: bool = False, progress: trees.TreeProgress | None = None
    ) -> trees.TreeReport:
        """As `folders.put_tree`."""
        return self.run(lambda files: trees.put_tree(files, local, path, resume=resume, progress=progress))

    def get_tree(
        self, path: str, local: Path, *, resume: bool = False, progress: trees.TreeProgress | None = None
    ) -> trees.TreeReport:
        """As `folders.get_tree`."""
        return self.run(lambda files: trees.get_tree(files, path, local, resume=resume, progress=progress))

    def remove_tree(self, path: str) -> int:
        """As `folders.remove_tree`."""
        return self.run(lambda files: trees.remove_tree(files, path))

    def walk(self, path: str) -> Iterator[tuple[str, Stat]]:
        """As `folders.walk`."""
        return self._each(lambda files: trees.walk(files, path))

    def _each(self, begin: Callable[[FilesClient], AsyncIterator[A]]) -> Iterator[A]:
        """Yield the items of an async iterator. They come in batches, since each call to its thread is expensive."""
        items = begin(self._files)
        while some := self.run(lambda _files: _take(items)):
            yield from some


class FileReader:
    """A file of which one version can be read, whatever happens to its name. `close` it, or use `with`."""

    def __init__(self, files: Files, reader: Reader) -> None:
        self.stat = reader.stat
        self._files = files
        self._reader = reader

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def read(self, offset: int, size: int) -> bytes:
        """Up to `size` bytes from `offset` on; none behind the end. Raises what `FilesClient.get` does."""
        return self._files.run(lambda _files: self._reader.read(offset, size))

    def close(self) -> None:
        """End reading: the version need not be kept any longer."""
        self._files.run(lambda _files: self._reader.close())


async def _take(items: AsyncIterator[A]) -> Sequence[A]:
    taken = []
    async for item in items:
        taken.append(item)
        if len(taken) == LIST_AT_ONCE:
            break
    return taken


async def keep_renewing(files: FilesClient) -> None:
    """Renew the session of a client until cancelled."""
    while True:
        await asyncio.sleep(RENEW_S)
        try:
            await files.renew()
        except Failure:  # the next request fails likewise, and tells its caller
            continue


async def _join(client: AsyncClient, home: Home, node: str | None, level: Level, bound_s: float) -> FilesClient:
    """A client of the topology's metadata server, or of its replicas. Raises UserError when it has none, or several."""
    instances = [each for process in home.read_run(client.book.run).processes for each in process.instances]
    if node is None:
        found = list(dict.fromkeys(each.node for each in instances if each.kind == KIND))
        if not found:
            raise UserError(f"{home.name} has no node of kind {KIND}, so it has no files; add one, and file servers")
        if len(found) > 1:
            raise UserError(f"{home.name} has {len(found)} nodes of kind {KIND}; say which: node={found[0]!r}")
        node = found[0]
    names = [each.name for each in instances if node in (each.node, each.name)]
    if not names:
        known = ", ".join(dict.fromkeys(each.node for each in instances if each.kind == KIND)) or "none"
        raise UserError(f"{home.name} has no node {node}; its nodes of kind {KIND}: {known}")
    return FilesClient(client, [client.ref(name) for name in names], level=level, bound_s=bound_s)


def _home(topology: str | os.PathLike[str] | Home | None) -> Home:
    if isinstance(topology, Home):
        return topology
    written = None if topology is None else os.fspath(topology)
    return find_running(written, None, "its NAME or its FILE")[0]
