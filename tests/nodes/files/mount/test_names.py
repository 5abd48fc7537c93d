"""The names of open and new files in a mount, with their modes and times."""

from __future__ import annotations

import errno
import os

import pytest

from tests.nodes.files.mount.mounts import close, errno_of, names, with_mounts, write, written
from tests.nodes.files.mount.test_filesystem import LARGE, fill_servers


@with_mounts
async def test_a_rename_onto_itself_or_a_refused_one_leaves_open_files_their_names(m):
    await m.files.put(b"old", "/f")
    await m.files.put(b"old", "/g")
    handles = [await written(m.a, path, path.encode()) for path in ("/f", "/g")]

    await m.a.rename("/f", "/f")
    assert await errno_of(m.a.rename("/f", "/g", replace=False)) == errno.EEXIST
    assert await errno_of(m.a.rename("/none", "/g")) == errno.ENOENT
    for handle in handles:
        await close(m.a, handle)

    assert await m.stored() == {"f": b"/f", "g": b"/g"}


@with_mounts
async def test_a_rename_publishes_no_overwritten_content_and_moves_only_open_folders_below_it(m):
    await m.files.put(b"old", "/d/f", parents=True)
    await m.files.put(b"", "/dd/other", parents=True)
    await written(m.a, "/d/f", b"part")
    neighbour = await m.a.open_folder("/dd")

    await m.a.rename("/d/f", "/f")
    await m.a.rename("/d", "/e")

    assert (await m.stored(), await names(m.a)) == ({"f": b"part"}, ["dd", "e", "f"])
    assert await m.a.list_folder(neighbour) == {"other": "file"}


@with_mounts
async def test_a_new_file_is_listed_only_in_its_folder_and_frees_its_name_when_it_is_discarded(m):
    await m.files.mkdir("/d/e", parents=True)
    handle = await written(m.a, "/d/e/f", LARGE)
    assert (await names(m.a, "/d"), await names(m.a, "/d/e")) == (["e"], ["f"])
    fill_servers(m)

    assert await errno_of(m.a.flush(handle)) == errno.ENOSPC

    assert await errno_of(m.a.status("/d/e/f")) == errno.ENOENT
    await m.a.remove("/d/e")


@with_mounts
async def test_only_the_snapshots_are_read_only_and_only_a_file_without_x_cannot_be_run(m):
    await m.files.mkdir("/d", mode=0o600)
    await m.files.create("/run", mode=0o001)
    await m.snapshot("/", "s")

    await write(m.a, "/.snapshots2", b"x")
    await m.a.check_access("/.snapshots/s/run", os.R_OK | os.X_OK)
    await m.a.check_access("/d", os.W_OK | os.X_OK)
    await m.a.check_access("/.snapshots2", os.R_OK | os.W_OK)
    assert await errno_of(m.a.check_access("/.snapshots", os.W_OK)) == errno.EROFS


@pytest.mark.parametrize("mtime_ns", [5, 1 - (1 << 63)])
@with_mounts
async def test_touch_gives_a_new_empty_file_its_time(m, mtime_ns):
    handle = await m.a.open("/f", os.O_WRONLY | os.O_CREAT)
    await m.a.set_time("/f", mtime_ns)
    assert await m.stored() == {}
    await close(m.a, handle)

    assert (await m.files.stat("/f")).mtime_ns == mtime_ns
