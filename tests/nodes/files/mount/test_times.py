"""The times that fstat(2) has shown for a change stay when the change is stored."""

from __future__ import annotations

import os
import time
from types import SimpleNamespace

import pytest

from nodes.files.mount import open_file
from tests.nodes.files.mount.mounts import APPEND, EXCLUSIVE, NEW, close, with_mounts, write, written


async def times(mount, path: str = "/f") -> tuple[int, int]:
    stat = (await mount.walk(path)).stat
    return stat.mtime_ns, stat.ctime_ns


@pytest.mark.parametrize(
    ("old", "flags", "content"),
    [
        (None, NEW, b"new"),
        (None, NEW, b""),
        (None, EXCLUSIVE, b"new"),
        (None, APPEND, b"new"),
        (b"old", os.O_RDWR, b"n"),
        (b"old", APPEND, b"new"),
        (b"old", NEW, b""),
        (b"", NEW, b""),
    ],
)
@with_mounts
async def test_neither_fsync_nor_close_moves_the_times_of_a_file(m, old, flags, content):
    if old is not None:
        await m.files.put(old, "/f")
    handle = await (written(m.a, "/f", content, flags) if content else m.a.open("/f", flags))
    before = (await m.a.fstat(handle)).stat

    await m.a.sync(handle)
    synced = (await m.a.fstat(handle)).stat
    await close(m.a, handle)

    assert (before.mtime_ns, before.ctime_ns) == (synced.mtime_ns, synced.ctime_ns) == await times(m.a)
    assert await times(m.b) == await times(m.a)


@pytest.mark.parametrize("change", ["chmod", "put", "write"])
@with_mounts
async def test_the_next_change_moves_the_ctime(m, change):
    await write(m.a, "/f", b"one")
    _, before_ns = await times(m.a)

    if change == "chmod":
        await m.b.set_mode("/f", 0o600)
    else:
        await (m.files.put(b"two", "/f") if change == "put" else write(m.a, "/f", b"two"))

    assert (await times(m.a))[1] != before_ns


@pytest.mark.parametrize("flags", [os.O_RDWR, APPEND])
@with_mounts
async def test_the_ctime_advances_although_the_clock_of_the_mount_is_behind(m, monkeypatch, flags):
    await write(m.a, "/f", b"one")
    _, before_ns = await times(m.a)
    monkeypatch.setattr(open_file, "time", SimpleNamespace(time_ns=lambda: 5, monotonic=time.monotonic))
    handle = await written(m.b, "/f", b"x", flags)
    shown = (await m.b.fstat(handle)).stat

    await close(m.b, handle)

    assert (shown.mtime_ns, shown.ctime_ns) == await times(m.a) == (5, before_ns + 1)


@with_mounts
async def test_an_append_behind_a_later_one_still_moves_the_ctime(m):
    await write(m.a, "/f", b"one")
    earlier = await written(m.a, "/f", b"a", APPEND)
    await write(m.b, "/f", b"b", APPEND)
    _, before_ns = await times(m.b)

    await close(m.a, earlier)

    assert (await times(m.b))[1] == before_ns + 1


@with_mounts
async def test_the_folder_of_a_new_sparse_file_gets_the_time_of_the_store(m):
    handle = await written(m.a, "/f", b"x", offset=99)

    await close(m.a, handle)

    assert (await m.files.stat("/")).mtime_ns != (await m.files.stat("/f")).ctime_ns
