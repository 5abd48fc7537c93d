"""Seeded random calls from two mounts and a client, with descriptors that stay open, beside a model of the manual.

`python -m tests.nodes.files.mount.model A B SEED STEPS` runs them on two real mounts of the only running topology.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import random
import sys
from collections import Counter
from collections.abc import Awaitable
from dataclasses import dataclass, field
from typing import Any

from nodes.files.clients.client import FilesClient
from nodes.files.clients.connect import AsyncFiles
from nodes.files.messages import BLOCK_SIZE

NAMES = ("a", "b", "d/a")
MODES = {"r": os.O_RDONLY, "r+": os.O_RDWR, "w+": os.O_RDWR | os.O_TRUNC, "a": os.O_WRONLY | os.O_APPEND}
OPEN_MAX = 8


@dataclass(eq=False)
class File:
    id: int
    content: bytes
    puts: int = 0


@dataclass(eq=False)
class View:
    """What the descriptors of one mount share. `seen` has what they may show: a version and its appends."""

    mount: int
    file: File
    puts: int
    seen: list[bytes]
    draft: bytes | None = None
    writer: Opened | None = None
    has_name: bool = True
    has_stored: bool = False
    is_lost: bool = False  # the only copy of its version was a draft, which a failed `close` has discarded
    opened: list[Opened] = field(default_factory=list)

    @property
    def is_current(self) -> bool:
        return self.puts == self.file.puts and self.seen[-1] == self.file.content


@dataclass(eq=False)
class Opened:
    view: View
    handle: int
    mode: str


class Story:
    """Makes one call after another, and compares each result with the model. `marks` counts what has happened."""

    def __init__(self, mounts: list[Any], files: FilesClient, seed: int) -> None:
        self.marks: Counter[str] = Counter()
        self._mounts = mounts
        self._files = files
        self._rng = random.Random(seed)
        self._top = f"/story-{seed}"
        self._named: dict[str, File] = {}
        self._ids: set[int] = set()
        self._views: list[View] = []
        self._opened: list[Opened] = []

    async def run(self, steps: int) -> None:
        await self._files.mkdir(f"{self._top}/d", parents=True)
        by_name = [self._put, self._put, self._append_by_client, self._rename, self._remove, self._open, self._open]
        by_descriptor = [self._check, self._write, self._write, self._sync, self._close, self._lock]
        for _ in range(steps):
            if self._opened and (self._rng.random() < 0.5 or len(self._opened) >= OPEN_MAX):
                await self._rng.choice(by_descriptor)(self._rng.choice(self._opened))
            else:
                await self._rng.choice(by_name)(self._rng.choice(NAMES))
        for opened in list(self._opened):
            await self._check(opened)
            await self._close(opened)
        for name, file in self._named.items():
            assert await self._files.read(self._path(name)) == file.content

    def _path(self, name: str) -> str:
        return f"{self._top}/{name}"

    def _bytes(self) -> bytes:
        return self._rng.randbytes(self._rng.choice((1, 9, 500, BLOCK_SIZE + 1)))

    async def _expect(self, call: Awaitable[object], *, is_stale: bool) -> None:
        try:
            await call
        except OSError as error:
            assert (is_stale, error.errno) == (True, errno.ESTALE), error  # noqa: PT017
            self.marks["stale"] += 1
        else:
            assert not is_stale

    # --- by name
    async def _put(self, name: str) -> None:
        content = self._bytes()
        stat = await self._files.put(content, self._path(name))
        if name not in self._named:
            assert stat.id not in self._ids
            self._ids.add(stat.id)
            self._named[name] = File(stat.id, content)
        file = self._named[name]
        file.content = content
        file.puts += 1
        assert stat.id == file.id

    async def _append_by_client(self, name: str) -> None:
        if name in self._named:
            content = self._bytes()
            assert (await self._files.append(content, self._path(name))).id == self._named[name].id
            self._appended(self._named[name], content)

    def _appended(self, file: File, content: bytes) -> None:
        following = [view for view in self._views if view.file is file and view.is_current and view.draft is None]
        file.content += content
        for view in following:
            view.seen.append(file.content)

    async def _remove(self, name: str) -> None:
        if name in self._named:
            who = self._rng.randrange(3)
            await [*self._mounts, self._files][who].remove(self._path(name))
            self._unname(self._named.pop(name), who)

    def _unname(self, file: File, who: int) -> None:
        file.puts += 1
        for view in self._views:
            if view.file is file and view.mount == who:
                view.has_name = False

    async def _rename(self, name: str) -> None:
        to = self._rng.choice([each for each in NAMES if each != name])
        who = self._rng.randrange(3)
        file = self._named.get(name)
        written = [view for view in self._views if (view.file, view.mount) == (file, who) and view.draft is not None]
        if file is None or len(written) > 1:
            return
        is_stale = any(not view.is_current for view in written)
        renaming = [*self._mounts, self._files][who].rename(self._path(name), self._path(to))
        await self._expect(renaming, is_stale=is_stale)
        if is_stale:
            return
        for view in written:
            self._stored(view)
        if to in self._named:
            self._unname(self._named[to], who)
        self._named[to] = self._named.pop(name)
        self.marks["renamed while open"] += any(view.file is file for view in self._views)

    async def _open(self, name: str) -> None:
        if name not in self._named:
            return
        who = self._rng.randrange(2)
        view = self._newest_view(who, self._named[name])
        mode = self._rng.choice(list(MODES) if view.draft is None else ["r", "r+", "a"])
        opened = Opened(view, await self._mounts[who].open(self._path(name), MODES[mode]), mode)
        self._opened.append(opened)
        self._join(opened, view)
        if mode == "w+":
            view.draft = b""
            view.writer = opened
            await self._write(opened)

    def _newest_view(self, who: int, file: File) -> View:
        for view in reversed(self._views):
            only_appends = view.draft is None and all(each.mode == "a" for each in view.opened)
            if (view.file, view.mount) == (file, who) and (view.is_current or only_appends):
                view.puts = file.puts
                view.seen = [file.content]
                return view
        return View(who, file, file.puts, [file.content])

    def _join(self, opened: Opened, view: View) -> None:
        if not view.opened:
            self._views.append(view)
        view.opened.append(opened)
        opened.view = view

    def _leave(self, opened: Opened) -> None:
        opened.view.opened.remove(opened)
        if not opened.view.opened:
            self._views.remove(opened.view)

    # --- by descriptor
    async def _check(self, opened: Opened) -> None:
        view = opened.view
        if opened.mode == "a":
            return
        mount = self._mounts[view.mount]
        content = b""
        try:
            while piece := await mount.read(opened.handle, len(content), 1 << 20):
                content += piece
        except OSError as error:
            assert (view.is_lost, error.errno) == (True, errno.ESTALE), error  # noqa: PT017
            self.marks["lost"] += 1
            return
        if view.draft is not None:
            assert content == view.draft
        else:
            assert content in (view.seen[-1:] if view.is_current else view.seen)
            self.marks["old version"] += not view.is_current
            self.marks["followed"] += content != view.seen[0]
            view.seen = [content]
        lasting_id, size = await mount.id_and_size(opened.handle)
        is_alone = all(each.view is view for each in self._opened if each.view.file is view.file)
        assert lasting_id == view.file.id
        assert size == len(content) or (self.marks["moved"] and not is_alone), "a lock moves the size of a whole node"

    async def _write(self, opened: Opened) -> None:
        view = opened.view
        mount = self._mounts[view.mount]
        content = self._bytes()
        if opened.mode == "a" and view.draft is None and view.has_name:
            await mount.write(opened.handle, content, None)
            is_gone = view.file not in self._named.values()
            await self._expect(mount.sync(opened.handle), is_stale=is_gone)
            if not is_gone:
                self._appended(view.file, content)
        elif opened.mode in ("r+", "w+") and view.writer in (None, opened) and not view.is_lost:
            await self._check(opened)
            before = view.seen[-1] if view.draft is None else view.draft
            offset = self._rng.randrange(len(before) + 9)
            await mount.write(opened.handle, content, offset)
            view.draft = before[:offset].ljust(offset, b"\0") + content + before[offset + len(content) :]
            view.writer = opened

    def _stored(self, view: View) -> None:
        assert view.draft is not None
        view.file.content = view.draft
        view.file.puts += 1
        view.puts = view.file.puts
        view.seen = [view.draft]
        view.draft = view.writer = None
        view.has_stored = True
        self.marks["stored"] += 1

    async def _sync(self, opened: Opened) -> None:
        view = opened.view
        has_changes = view.draft is not None and view.has_name
        await self._expect(self._mounts[view.mount].sync(opened.handle), is_stale=has_changes and not view.is_current)
        if has_changes and view.is_current:
            self._stored(view)

    async def _close(self, opened: Opened) -> None:
        view = opened.view
        has_changes = view.writer is opened and view.has_name
        closing = self._mounts[view.mount].close_file(opened.handle)
        await self._expect(closing, is_stale=has_changes and not view.is_current)
        if has_changes and view.is_current:
            self._stored(view)
        elif has_changes:
            view.draft = view.writer = None
            view.is_lost = view.has_stored
            if view.puts == view.file.puts:
                view.seen.append(view.file.content)
        self._opened.remove(opened)
        self._leave(opened)

    async def _lock(self, opened: Opened) -> None:
        view = opened.view
        if view.draft is not None or opened.mode == "a" or view.file not in self._named.values():
            return
        newest = view if view.is_current else self._newest_view(view.mount, view.file)
        if newest.draft is not None:
            return
        await self._mounts[view.mount].lock(opened.handle, "shared")
        await self._mounts[view.mount].lock(opened.handle, "none")
        if newest is not view:
            self._leave(opened)
            self._join(opened, newest)
            self.marks["moved"] += 1
        await self._check(opened)


class RealMount:
    """The calls of a `Story`, made by Linux on a mounted folder."""

    def __init__(self, folder: str) -> None:
        self._folder = folder

    async def open(self, path: str, flags: int) -> int:
        return os.open(self._folder + path, flags)

    async def close_file(self, handle: int) -> None:
        os.close(handle)

    async def read(self, handle: int, offset: int, size: int) -> bytes:
        return os.pread(handle, size, offset)

    async def write(self, handle: int, content: bytes, offset: int | None) -> None:
        assert (os.write(handle, content) if offset is None else os.pwrite(handle, content, offset)) == len(content)

    async def sync(self, handle: int) -> None:
        os.fsync(handle)

    async def id_and_size(self, handle: int) -> tuple[int, int]:
        found = os.fstat(handle)
        return found.st_ino, found.st_size

    async def lock(self, handle: int, kind: str) -> None:
        fcntl.flock(handle, fcntl.LOCK_UN if kind == "none" else fcntl.LOCK_SH)

    async def remove(self, path: str) -> None:
        os.remove(self._folder + path)

    async def rename(self, path: str, to: str) -> None:
        os.rename(self._folder + path, self._folder + to)


async def main(first: str, second: str, seed: str, steps: str) -> None:
    async with AsyncFiles() as files:
        story = Story([RealMount(first), RealMount(second)], files, int(seed))
        await story.run(int(steps))
    print(dict(story.marks))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
