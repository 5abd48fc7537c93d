"""The times that fstat(2) has shown for a change stay when the change is stored."""

from __future__ import annotations

import os

import pytest

from nodes.files.mount import change_times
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
    assert (await times(m.b))[0] == before.mtime_ns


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


@with_mounts
async def test_only_the_times_of_the_files_that_were_stored_last_are_remembered(m, monkeypatch):
    monkeypatch.setattr(change_times, "FILES_MAX", 2)
    for path in ("/a", "/b", "/a", "/c"):
        await write(m.a, path, b"x")

    is_own = [await times(m.a, path) != await times(m.b, path) for path in ("/a", "/b", "/c")]
    assert is_own == [True, False, True]
