"""Two mounts and another client of one file system in memory, without FUSE."""

from __future__ import annotations

import asyncio
import errno
import functools
import inspect
import os
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import pytest

from nodes.files.clients.client import FilesClient
from nodes.files.clients.metadata import raise_if_denied
from nodes.files.metaserver.formats import FORMAT
from nodes.files.metaserver.upgrading import ASK_FORMAT, ASK_IDS, ASK_SHARING
from nodes.files.mount import local_file
from nodes.files.mount.filesystem import MountedFiles, MountOptions
from nodes.files.mount.locking import MountLocks
from nodes.files.mount.names import MountedNames, Shown
from nodes.files.mount.nodes import Node
from nodes.files.mount.page_cache import PageCache
from nodes.files.mount.remote import Remote
from nodes.files.operations import AllowFormat, AllowIds, ContinueSnapshots, FileLock, Settings, Stat, TakeSnapshot
from tests.nodes.files.standins import Cluster
from zactor.message import Ref, encode
from zactor.replication.messages import Query
from zactor.replication.requests.session_records import encode_skip

A = TypeVar("A")

NEW = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
EXCLUSIVE = os.O_WRONLY | os.O_CREAT | os.O_EXCL
APPEND = os.O_WRONLY | os.O_CREAT | os.O_APPEND


class SharingCluster(Cluster):
    """A file system whose leader has allowed appends, snapshots, ids, ranges and links."""

    def __init__(self) -> None:
        super().__init__(latency_turns=1)
        self.own(AllowIds(), AllowFormat(FORMAT))

    def rewind(self) -> None:
        """Put the record into the log with which a restore goes on."""
        self._log(encode_skip())

    def _host(self, message: Any) -> Any:
        is_about_version = isinstance(message, Query) and message.body in (ASK_SHARING, ASK_IDS, ASK_FORMAT)
        return encode("") if is_about_version else super()._host(message)


class Status(NamedTuple):
    kind: str
    size: int
    mode: int
    mtime_ns: int


def status_of(stat: Stat) -> Status:
    return Status(stat.kind, stat.size, stat.mode, stat.mtime_ns)


class SilentChannel:
    """A kernel that has no pages to drop."""

    def refresh(self, node: int, size: int, last_byte: bytes) -> None:
        pass


class Kernel:
    """Makes the requests that Linux makes for a system call with a path. Thread n belongs to process n // 10."""

    def __init__(self, files: MountedFiles) -> None:
        self.files = files
        self.remote = files.remote
        self.refreshed: list[Node] = []
        self.names = MountedNames(files, lambda thread: thread // 10)
        self.cache = PageCache(SilentChannel(), files, lambda descriptor: self.locks.is_holder(descriptor))
        self.locks = MountLocks(files, self._refresh, self.cache.collect, lambda thread: thread // 10)
        self.after_lookup: Callable[[], Awaitable[object]] | None = None
        self.after_miss: Callable[[], Awaitable[object]] | None = None
        self.read = files.read
        self.write = files.write
        self.sync = files.sync
        self.truncate_open = files.truncate
        self.release = self.locks.release
        self.space = self.names.space

    async def _refresh(self, node: Node) -> None:
        self.refreshed.append(node)
        await self.cache.refresh(node)

    async def read_for_cache(self, handle: int, offset: int, size: int) -> bytes:
        """Read as `sendfile` does in a process without a mapping."""
        return await self.cache.read(handle, offset, size, os.getpid())

    async def close(self) -> None:
        self.locks.stop()
        await self.files.close()

    async def walk(self, path: str, thread: int = 0, start: Node | None = None) -> Shown:
        root = self.files.nodes.root
        shown = await self.names.status(start or root) if path in ("/", "") else Shown(start or root, root.stat)
        for index, name in enumerate(filter(None, path.split("/"))):
            if shown.node.stat.kind != "folder":
                raise OSError(errno.ENOTDIR, path)
            shown = await self.names.lookup(shown.node, name, thread, is_in_walk=index > 0)
        return shown

    async def _place(self, path: str, thread: int = 0) -> tuple[Node, str]:
        folder, name = os.path.split(path)
        return self.files.nodes.root if folder == "/" else (await self.walk(folder, thread)).node, name

    @staticmethod
    async def _twice(call: Callable[[], Awaitable[A]]) -> A:
        try:
            return await call()
        except OSError as error:
            if error.errno != errno.ESTALE:
                raise
        return await call()

    async def open(self, path: str, flags: int, mode: int = 0o644, thread: int = 0) -> int:
        async def attempt() -> int:
            folder, name = await self._place(path, thread)
            try:
                shown = await self.names.lookup(folder, name, thread, is_in_walk=folder.parent is not None)
            except FileNotFoundError:
                if not flags & os.O_CREAT:
                    raise
                if self.after_miss is not None:
                    await self.after_miss()
                return await self.names.create(folder, name, flags, Settings(mode), thread, lambda _stat: True)
            if flags & os.O_CREAT and flags & os.O_EXCL:
                raise OSError(errno.EEXIST, path)
            if shown.stat.kind != "file":
                raise OSError(errno.EISDIR, path)
            if self.after_lookup is not None:
                await self.after_lookup()
            return await self.files.open(shown.node, flags, thread)

        return await self._twice(attempt)

    async def flush(self, handle: int, thread: int = 0) -> None:
        await self.locks.flush(handle, thread // 10, thread)

    async def lock(self, handle: int, kind: Any, *ends: int, thread: int = 0, waits: bool = False) -> None:
        """Call fcntl(2) for the bytes between two `ends`, or without them flock(2)."""
        owner = thread // 10 if ends else 1_000 + handle
        lock = FileLock(owner, kind, *ends, is_flock=not ends, process=thread // 10)
        await self.locks.set(handle, lock, (lambda: False) if waits else None)

    async def status(self, path: str) -> Status:
        return status_of((await self._twice(lambda: self.walk(path))).stat)

    async def fstat(self, handle: int, thread: int = 0) -> Shown:
        return await self.names.status(self.files.descriptors[handle].node, None, thread)

    async def id_and_size(self, handle: int) -> tuple[int, int]:
        stat = (await self.fstat(handle)).stat
        return stat.id, stat.size

    async def close_file(self, handle: int) -> None:
        await close(self, handle)

    async def status_open(self, handle: int) -> Status:
        return status_of((await self.fstat(handle)).stat)

    async def check_access(self, path: str, wanted: int) -> None:
        await self.names.check_access((await self.walk(path)).node, wanted)

    async def truncate(self, path: str, size: int) -> None:
        await self.names.truncate((await self.walk(path)).node, size)

    async def open_folder(self, path: str) -> Node:
        return (await self.walk(path)).node

    async def list_folder(self, folder: Node) -> dict[str, str]:
        return {stat.name: stat.kind for stat in (await self.names.entries(folder))[2:]}

    async def make_folder(self, path: str, mode: int) -> None:
        await self.names.make(*await self._place(path), "folder", Settings(mode))

    async def make_link(self, path: str, target: str) -> None:
        await self.names.make(*await self._place(path), "link", Settings(), target=target)

    async def link(self, path: str, to: str) -> Shown:
        return await self.names.link((await self.walk(path)).node, *await self._place(to))

    async def set_xattr(self, path: str, name: bytes, value: bytes | None, must_exist: bool | None = None) -> None:
        await self.names.set_xattr((await self.walk(path)).node, name, value, must_exist)

    async def xattrs(self, path: str) -> dict[bytes, bytes]:
        return dict(await self.names.xattrs((await self.walk(path)).node, is_in_walk=True))

    async def remove(self, path: str) -> None:
        is_folder = (await self.walk(path)).stat.kind == "folder"
        await self.names.remove(*await self._place(path), is_folder=is_folder)

    async def rename(self, path: str, to: str, *, replace: bool = True) -> None:
        await self.walk(path)
        await self.names.rename(*await self._place(path), *await self._place(to), may_replace=replace)

    async def set_mode(self, path: str, mode: int) -> None:
        await self.names.set((await self.walk(path)).node, Settings(mode))

    async def set_time(self, path: str, mtime_ns: int) -> None:
        await self.names.set((await self.walk(path)).node, Settings(mtime_ns=mtime_ns))


class Mounts:
    """`a` and `b` are mounts, and `files` is a plain client. `holders` are the threads that keep a duplicate open."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.cluster = SharingCluster()
        self.files = FilesClient(self.cluster, Ref("metadata"))
        self.said: list[str] = []
        self.holders: set[int] = set()
        self.a = self.mount()
        self.b = self.mount()

    def remote(self, timeout_s: float = 30.0) -> Remote:
        return Remote(FilesClient(self.cluster, Ref("metadata")), self.said.append, timeout_s)

    def mount(self, timeout_s: float = 30.0, **options: Any) -> Kernel:
        return Kernel(MountedFiles(self.remote(timeout_s), self.folder, self._still_writes, MountOptions(**options)))

    async def stored(self, path: str = "/") -> dict[str, bytes]:
        """Return the files of a folder, as the servers have them."""
        names = [item.name async for item in self.files.list(path) if item.kind == "file"]
        return {name: await self.files.read(os.path.join(path, name)) for name in names}

    async def snapshot(self, path: str, name: str) -> None:
        """Take a snapshot of a few files, with the step that a leader would propose."""
        raise_if_denied(await self.files.change((TakeSnapshot(path, name),)))
        self.cluster.own(ContinueSnapshots())

    def count(self, kind: type) -> int:
        return sum(isinstance(message, kind) for _, message in self.cluster.asked)

    async def _still_writes(self, thread: int, _id: int, _name: str) -> bool:
        return thread in self.holders


def with_mounts(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Make a test of a coroutine whose first argument is `Mounts`. The mounts end with it."""

    async def run(folder: Path, arguments: dict[str, Any]) -> None:
        mounts = Mounts(folder)
        await test(mounts, **arguments)
        await mounts.a.close()
        await mounts.b.close()

    @functools.wraps(test)
    def plain(tmp_path: Path, **arguments: Any) -> None:
        asyncio.run(run(tmp_path, arguments))

    first, *others = inspect.signature(test).parameters.values()
    plain.__signature__ = inspect.Signature([first.replace(name="tmp_path"), *others])  # type: ignore[attr-defined]
    del plain.__wrapped__
    return plain


async def close(mount: Kernel, handle: int) -> None:
    """Do what the kernel does at the last close(2)."""
    try:
        await mount.flush(handle)
    finally:
        await mount.release(handle)


async def written(mount: Kernel, path: str, content: bytes, flags: int = NEW, offset: int = 0) -> int:
    """Open and write a file, and return its handle."""
    handle = await mount.open(path, flags)
    await mount.write(handle, content, None if flags & os.O_APPEND else offset)
    return handle


async def write(mount: Kernel, path: str, content: bytes, flags: int = NEW, offset: int = 0) -> None:
    await close(mount, await written(mount, path, content, flags, offset))


async def read(mount: Kernel, path: str) -> bytes:
    handle = await mount.open(path, os.O_RDONLY)
    content = await mount.read(handle, 0, 1 << 30)
    await close(mount, handle)
    return content


async def names(mount: Kernel, path: str = "/") -> list[str]:
    return sorted(await mount.list_folder(await mount.open_folder(path)))


def fill_local_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let each further write go to the local disk, and fail there."""

    def is_full(*_arguments: object) -> int:
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(local_file, "PIECES_MAX", 0)
    monkeypatch.setattr(os, "pwrite", is_full)


async def errno_of(call: Awaitable[object]) -> int | None:
    """Return the number of the error with which a call must fail."""
    with pytest.raises(OSError) as raised:
        await call
    return raised.value.errno
