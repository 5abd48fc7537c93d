"""Two mounts and another client of one file system in memory, without FUSE."""

from __future__ import annotations

import asyncio
import functools
import inspect
import os
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from nodes.files.clients.client import FilesClient
from nodes.files.clients.metadata import raise_if_denied
from nodes.files.metaserver.upgrading import ASK_SHARING
from nodes.files.mount.filesystem import MountedFiles
from nodes.files.mount.remote import Remote
from nodes.files.operations import AllowSharing, ContinueSnapshots, TakeSnapshot
from tests.nodes.files.standins import Cluster
from zactor.message import Ref, encode
from zactor.replication.messages import Query

NEW = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
EXCLUSIVE = os.O_WRONLY | os.O_CREAT | os.O_EXCL
APPEND = os.O_WRONLY | os.O_CREAT | os.O_APPEND


class SharingCluster(Cluster):
    """A file system whose leader has allowed appends and snapshots."""

    def __init__(self) -> None:
        super().__init__(latency_turns=1)
        self.own(AllowSharing())

    def _host(self, message: Any) -> Any:
        return encode("") if isinstance(message, Query) and message.body == ASK_SHARING else super()._host(message)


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

    def mount(self, timeout_s: float = 30.0) -> MountedFiles:
        return MountedFiles(self.remote(timeout_s), self.folder, self._still_writes)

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

    async def _still_writes(self, thread: int, _path: str) -> bool:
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


async def close(mount: MountedFiles, handle: int) -> None:
    """Do what the kernel does at the last close(2)."""
    try:
        await mount.flush(handle)
    finally:
        await mount.release(handle)


async def written(mount: MountedFiles, path: str, content: bytes, flags: int = NEW, offset: int = 0) -> int:
    """Open and write a file, and return its handle."""
    handle = await mount.open(path, flags)
    await mount.write(handle, content, None if flags & os.O_APPEND else offset)
    return handle


async def write(mount: MountedFiles, path: str, content: bytes, flags: int = NEW, offset: int = 0) -> None:
    await close(mount, await written(mount, path, content, flags, offset))


async def read(mount: MountedFiles, path: str) -> bytes:
    handle = await mount.open(path, os.O_RDONLY)
    content = await mount.read(handle, 0, 1 << 30)
    await close(mount, handle)
    return content


async def names(mount: MountedFiles, path: str = "/") -> list[str]:
    handle = await mount.open_folder(path)
    found = sorted(await mount.list_folder(handle))
    await mount.release_folder(handle)
    return found


async def errno_of(call: Awaitable[object]) -> int | None:
    """Return the number of the error with which a call must fail."""
    with pytest.raises(OSError) as raised:
        await call
    return raised.value.errno
